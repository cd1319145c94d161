//! Tests of consumer groups. The fixture chooses the group protocol.

use std::ops::Range;
use std::sync::Arc;

use anyhow::{Result, bail};
use kuorum_client::{
    ConsumeError, ConsumerRecord, GroupConsumer, OrderedProcessor, PartitionChange,
    TransactionError,
};
use tokio::sync::watch;

use super::fixture::{Fixture, PARTITIONS, POLL, Settings, TIMEOUT, places};

const MANUAL: (&str, &str) = ("enable.auto.commit", "false");
const STATIC: Settings = &[("group.instance.id", "one")];

/// Polls until the members have equal shares, and have read exactly these offsets between them.
async fn read(members: &mut [&mut GroupConsumer], offsets: Range<i64>) -> Result<()> {
    let (expected, mut read) = (places(offsets), Vec::new());
    let share = PARTITIONS as usize / members.len();
    let is_settled = |member: &&mut GroupConsumer| {
        member.assignment().count() == share && !member.is_rebalancing()
    };
    while read.len() < expected.len() || !members.iter().all(is_settled) {
        for member in &mut *members {
            let records = member.poll(POLL).await?;
            read.extend(
                records
                    .iter()
                    .map(|record| (record.partition, record.offset)),
            );
        }
    }
    read.sort_by_key(|(partition, _)| *partition);
    assert_eq!(read, expected);
    Ok(())
}

/// How many partitions last changed in this way.
fn changed(member: &mut GroupConsumer, how: PartitionChange) -> usize {
    member
        .take_changes()
        .into_values()
        .filter(|change| *change == how)
        .count()
}

async fn assert_committed(fixture: &Fixture, offset: Option<i64>) -> Result<()> {
    let committed = fixture
        .member(&[])?
        .committed(&fixture.partitions(), TIMEOUT)
        .await?;
    assert_eq!(Vec::from_iter(committed.into_values()), [offset; 4]);
    Ok(())
}

pub async fn partitions_change_hands_without_repeats(fixture: Fixture) -> Result<()> {
    // Only a revocation commits by itself.
    let settings = &[("auto.commit.interval.ms", "3600000")];
    let (mut one, mut two) = (fixture.member(settings)?, fixture.member(settings)?);
    fixture.write(0..10).await?;
    read(&mut [&mut one], 0..10).await?;
    assert_eq!(changed(&mut one, PartitionChange::Assigned), 4);
    read(&mut [&mut one, &mut two], 0..0).await?;
    assert_eq!(changed(&mut one, PartitionChange::Revoked), 2);
    fixture.write(10..20).await?;
    read(&mut [&mut one, &mut two], 10..20).await?;
    one.commit(TIMEOUT).await?;
    one.close(TIMEOUT).await?;
    fixture.write(20..30).await?;
    read(&mut [&mut two], 20..30).await?;
    two.commit(TIMEOUT).await?;
    assert_committed(&fixture, Some(30)).await
}

pub async fn a_static_member_restarts_without_a_rebalance(fixture: Fixture) -> Result<()> {
    let (mut one, mut other) = (fixture.member(STATIC)?, fixture.member(&[])?);
    // In a classic group the first member leads.
    read(&mut [&mut one], 0..0).await?;
    read(&mut [&mut one, &mut other], 0..0).await?;
    let generation = other.generation();
    other.take_changes();
    one.close(TIMEOUT).await?;
    let mut one = fixture.member(STATIC)?;
    fixture.write(0..10).await?;
    read(&mut [&mut one, &mut other], 0..10).await?;
    assert_eq!(
        (one.generation(), other.take_changes().len()),
        (generation, 0)
    );
    Ok(())
}

pub async fn a_member_that_does_not_poll_loses_its_partitions(fixture: Fixture) -> Result<()> {
    let mut producer = fixture.transactional().await?;
    let mut slow = fixture.member(&[MANUAL, ("max.poll.interval.ms", "4000")])?;
    fixture.write(0..10).await?;
    read(&mut [&mut slow], 0..10).await?;
    let before = slow.group_metadata();
    let mut other = fixture.member(&[])?;
    read(&mut [&mut other], 0..10).await?;

    assert!(slow.commit(TIMEOUT).await.is_err());
    let transaction = producer.begin().await?;
    let sent = transaction.send_offsets(&before, slow.positions()).await;
    assert!(
        matches!(sent, Err(TransactionError::Abortable(_))),
        "{sent:?}"
    );
    transaction.abort().await?;

    slow.poll(POLL).await?;
    assert_eq!(changed(&mut slow, PartitionChange::Lost), 4);
    read(&mut [&mut slow, &mut other], 0..0).await
}

pub async fn offsets_count_with_their_transaction(fixture: Fixture) -> Result<()> {
    let mut producer = fixture.transactional().await?;
    let mut member = fixture.member(&[MANUAL])?;
    fixture.write(0..10).await?;
    read(&mut [&mut member], 0..10).await?;
    for commits in [false, true] {
        let transaction = producer.begin().await?;
        transaction
            .send_offsets(&member.group_metadata(), member.positions())
            .await?;
        match commits {
            true => transaction.commit().await?,
            false => transaction.abort().await?,
        }
        assert_committed(&fixture, commits.then_some(10)).await?;
    }
    member.close(TIMEOUT).await?;
    fixture.write(10..20).await?;
    read(&mut [&mut fixture.member(&[])?], 10..20).await
}

pub async fn ordered_processors_keep_key_order_through_a_rebalance(fixture: Fixture) -> Result<()> {
    let handled = Arc::new(watch::Sender::new(Vec::new()));
    let (mut running, mut written) = (Vec::new(), 0);
    for who in 0..2 {
        let log = Arc::clone(&handled);
        let handler = move |record: ConsumerRecord| {
            let log = Arc::clone(&log);
            async move {
                // Work of unequal length, which would let later records overtake.
                tokio::time::sleep(POLL / (1 + record.offset as u32 % 5)).await;
                log.send_modify(|log| log.push((who, (record.partition, record.offset))));
                Ok::<(), ConsumeError>(())
            }
        };
        let mut processor = OrderedProcessor::builder().process(handler)?;
        let (handle, member) = (processor.handle(), fixture.member(&[])?);
        running.push((
            handle,
            tokio::spawn(async move { processor.run(member).await }),
        ));
        // Records keep coming until this processor has its share.
        while !handled.borrow().iter().any(|(by, _)| *by == who) {
            fixture.write(written..written + 30).await?;
            written += 30;
            let count = places(0..written).len();
            handled
                .subscribe()
                .wait_for(|log| log.len() >= count)
                .await?;
        }
    }
    for (handle, task) in running {
        handle.stop();
        task.await??;
    }
    let by_key = |mut places: Vec<(i32, i64)>| {
        places.sort_by_key(|(partition, offset)| (*partition, offset % 3));
        places
    };
    let found = handled.borrow().iter().map(|(_, place)| *place).collect();
    assert_eq!(by_key(found), by_key(places(0..written)));
    assert_committed(&fixture, Some(written)).await
}

pub async fn refusals_name_the_setting(fixture: Fixture) -> Result<()> {
    let mut first = fixture.member(&[
        ("group.instance.id", "one"),
        ("group.remote.assignor", "range"),
    ])?;
    read(&mut [&mut first], 0..0).await?;
    for settings in [STATIC, &[("group.remote.assignor", "lottery")]] {
        match fixture.member(settings)?.poll(TIMEOUT).await {
            Err(error) if error.to_string().contains(settings[0].0) => {}
            other => bail!("{settings:?}: {other:?}"),
        }
    }
    Ok(())
}
