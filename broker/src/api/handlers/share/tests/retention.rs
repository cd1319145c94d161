//! Tests that retention keeps failed records until they are written to the dead-letter topic.

use kuorum_protocol::Now;

use super::*;
use crate::replicas::hosted::Hosted;

const LETTERS: (&str, &str) = ("errors.deadletterqueue.topic.name", "dlq.missing");
const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// Returns a queue with one record and no members. The record has been acknowledged with the
/// acknowledgement type `kind`.
async fn queue_after(kind: i8, group_configs: &[(&str, &str)]) -> Queue {
    let queue = Queue::new("", group_configs).await;
    queue.produce(0, "a");
    let mut worker = queue.worker("one");
    assert_eq!(worker.fetch(&[]).await, [(0, 0, 1)]);
    assert_eq!(worker.fetch(&[(0, 0, kind)]).await, NOTHING);
    worker.close().await;
    queue
}

fn orders_log(queue: &Queue) -> Arc<Hosted> {
    let replicas = &queue.broker.services.replicas;
    replicas.get(topic_id("orders"), 0).unwrap()
}

/// Applies retention as if the records were a year old. Returns whether it has deleted any.
fn deletes(queue: &Queue) -> bool {
    let now = queue.broker.services.clock.now();
    let later = Now {
        wall: (now + YEAR).wall,
        ..now
    };
    orders_log(queue).with(|log, fx| log.delete_expired(later, fx).is_some())
}

#[tokio::test]
async fn a_new_leader_keeps_a_blocked_record_for_its_letter() {
    let queue = queue_after(REJECT, &[ORDERED, LETTERS]).await;
    queue.elect("orders", Some(1), 1).await;
    // Imitate a replica that was a follower until now, and so does not know which records retention
    // must keep.
    orders_log(&queue).with(|log, _| log.hold_retention(None));
    assert!(!deletes(&queue), "deleted before the state was loaded");
    sleep(Duration::from_secs(3)).await;
    assert!(!deletes(&queue), "deleted before its letter was attempted");
    sleep(Duration::from_secs(30)).await;
    let statuses = queue.broker.services.shares.statuses();
    assert_eq!(statuses[0].status.letters_due, 1);
    assert!(deletes(&queue), "its letter cannot be written");
}

#[cfg(feature = "mutations")]
#[test]
#[ignore = "a mutation: `make sim-mutations` runs it"]
#[should_panic(expected = "deleted before the state was loaded")]
fn mutation_of_the_wait_for_stored_states_is_caught() {
    kuorum_mutations::without(
        Some(kuorum_mutations::Mutation::ShareRetentionIgnoresStoredState),
        a_new_leader_keeps_a_blocked_record_for_its_letter,
    );
}

#[tokio::test]
async fn retention_goes_on_where_no_letter_is_owed() {
    for row @ (kind, configs, seconds) in [
        (REJECT, &[ORDERED][..], 0),
        (ACCEPT, &[ORDERED, LETTERS], 3),
    ] {
        let queue = queue_after(kind, configs).await;
        queue.elect("orders", Some(1), 1).await;
        sleep(Duration::from_secs(seconds)).await;
        assert!(deletes(&queue), "{row:?}");
        assert!(queue.broker.services.shares.statuses().is_empty());
        tokio::time::resume();
    }
}

#[tokio::test]
async fn retention_waits_five_minutes_for_a_share_coordinator_that_is_away() {
    let queue = queue_after(REJECT, &[ORDERED, LETTERS]).await;
    queue.elect(SHARE_GROUP_STATE, None, 1).await;
    // The leader unloads the share-partition when it next tries to compare it with the share
    // coordinator's stored state.
    sleep(Duration::from_secs(60)).await;
    assert!(queue.broker.services.shares.statuses().is_empty());
    assert!(!deletes(&queue));
    sleep(Duration::from_secs(200)).await;
    assert!(!deletes(&queue));
    sleep(Duration::from_secs(100)).await;
    assert!(deletes(&queue));
}
