//! Snapshots that are taken while the parts of a decision are held.

use super::*;

fn part(index: u64, part: usize) -> Entry {
    let mut entry = topic(index);
    if let EntryPayload::Normal(batch) = &mut entry.payload {
        let marker = MetadataRecord::Part {
            index: part,
            count: 2,
        };
        Arc::make_mut(batch).records.insert(0, marker);
    }
    entry
}

#[tokio::test]
async fn a_snapshot_amid_a_decision_ends_before_its_first_part() {
    let open = |dir: &SimDir| StateMachine::open(dir.clone(), Supervisor::new(), 10).unwrap();
    let topics = |machine: &StateMachine| machine.published().image().topic_count();
    let dir = fresh(1);
    let mut machine = open(&dir);
    let begun = [activation(), topic(1), part(2, 0), blank(1, 3)];
    machine.apply_entries(begun.clone()).await;
    assert_eq!(
        (topics(&machine), machine.published().applied_end()),
        (1, 4)
    );
    let mut builder = machine.get_snapshot_builder().await;
    let amid = builder.build_snapshot().await.unwrap();
    assert_eq!(amid.meta.last_log_id, Some(id(1, 1)));
    drop(machine);
    dir.crash();

    let mut machine = open(&dir);
    machine
        .apply_entries([part(2, 0), blank(1, 3), part(4, 1)])
        .await;
    assert_eq!(topics(&machine), 3);
    assert_eq!(told(&machine), ["0@1000", "1@1001", "4@1004", "4@1004"]);
    let mut builder = machine.get_snapshot_builder().await;
    let after = builder.build_snapshot().await.unwrap();
    assert_eq!(after.meta.last_log_id, Some(id(1, 4)));

    // A member that is sent a snapshot forgets the parts that it holds.
    let mut other = open(&fresh(2));
    other.apply_entries(begun).await;
    other
        .install_snapshot(&after.meta, after.snapshot)
        .await
        .unwrap();
    assert!(other.apply_entries([part(5, 1)]).await[0].skipped);
    assert_eq!(topics(&other), 3);
}
