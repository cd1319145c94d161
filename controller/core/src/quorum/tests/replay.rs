//! Tests that the controller does not block its tokio runtimes while it replays the metadata log
//! after a restart, or while it sends that log to brokers.
//!
//! After a restart of the whole cluster, the new active controller sends the whole log to every
//! broker. It must keep answering link checks meanwhile, or the other controllers will elect a new
//! leader.

use std::future::poll_fn;
use std::pin::pin;

use futures_util::StreamExt;
use kuorum_transport::Clock;
use tokio_util::sync::CancellationToken;

use super::members::Members;
use super::*;
use crate::feed;
use crate::quorum::{Next, QuorumConfig};

/// Returns the future's output, and how often it yielded.
async fn count_yields<F: Future>(future: F) -> (F::Output, usize) {
    let (mut future, mut polls) = (pin!(future), 0);
    let output = poll_fn(|cx| {
        polls += 1;
        future.as_mut().poll(cx)
    })
    .await;
    (output, polls - 1)
}

/// Entries of about 1 KiB, each with one record.
fn entries(count: u64) -> Vec<Entry> {
    (0..count).map(|index| decision(1, index, 1_000)).collect()
}

#[tokio::test]
async fn a_long_range_is_read_in_parts() {
    let (dir, written) = (fresh(1), entries(1_000));
    let mut store = open(&dir);
    store.save_vote(&Vote::new(1, 1)).await.unwrap();
    store.blocking_append(written.clone()).await.unwrap();
    // The first store reads from memory, and the reopened store reads from the disk.
    for source in ["memory", "disk"] {
        for (range, expected, is_split) in [
            (0..u64::MAX, &written[..], true),
            (100..900, &written[100..900], true),
            (100..110, &written[100..110], false),
            (990..u64::MAX, &written[990..], false),
            (1_000..u64::MAX, &[], false),
        ] {
            let what = format!("{range:?} from {source}");
            let (read, yields) = count_yields(store.try_get_log_entries(range)).await;
            assert!(read.unwrap() == expected, "{what}");
            assert_eq!(yields > 0, is_split, "{what}");
        }
        drop(store);
        dir.crash();
        store = open(&dir);
    }
}

/// Returns log entries: a controller's activation, followed by topic creations that are
/// `interval_ms` apart. Each entry adds one event to the event history.
fn topics(count: u64, interval_ms: i64) -> impl Iterator<Item = Entry> {
    let topics = (1..count).map(move |index| {
        let mut entry = topic(index);
        if let EntryPayload::Normal(batch) = &mut entry.payload {
            Arc::make_mut(batch).decided_at = Timestamp(1_000 + index as i64 * interval_ms);
        }
        entry
    });
    [activation()].into_iter().chain(topics)
}

fn machine() -> StateMachine {
    StateMachine::open(fresh(1), Supervisor::new(), 10_000).unwrap()
}

#[tokio::test]
async fn many_small_entries_are_applied_in_parts() {
    for (count, expected_yields) in [(100, 0), (1_000, 9)] {
        let mut machine = machine();
        let (outcomes, yields) = count_yields(machine.apply_entries(topics(count, 1))).await;
        assert_eq!(outcomes.len() as u64, count);
        assert_eq!(machine.published().image().topic_count() as u64, count - 1);
        assert_eq!(yields, expected_yields, "{count} entries");
    }
}

#[tokio::test]
async fn a_replay_keeps_the_same_entries_and_events_as_a_running_controller() {
    let oldest_kept = |machine: &StateMachine| {
        let published = machine.published();
        (0..).find(|offset| matches!(published.next(*offset, 1), Next::Entries(..)))
    };
    // The test applies 2,500 entries that were created `interval_ms` apart. Recent entries stay in
    // memory for brokers to fetch. `expected` is the offset of the oldest entry that stays.
    for (interval_ms, expected) in [(1, 0), (60_000, 1_500)] {
        let (mut running, mut restarted) = (machine(), machine());
        for entry in topics(2_500, interval_ms) {
            running.apply_entries([entry]).await;
        }
        restarted.apply_entries(topics(2_500, interval_ms)).await;
        let found = [&running, &restarted].map(oldest_kept);
        assert_eq!(found, [Some(expected); 2], "{interval_ms} ms");
        assert_eq!(told(&restarted).len(), 2_500);
        assert!(told(&restarted) == told(&running), "{interval_ms} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_feed_yields_while_a_fast_reader_catches_up() {
    let members = Members::bootstrap(1, &QuorumConfig::default(), &[]).await;
    let quorum = members.quorum(members.active(&[1, 2, 3]).await);
    let from = quorum.published().applied_end();
    // Each of these entries is large enough to fill one chunk of the metadata stream that brokers
    // read.
    for _ in 0..3 {
        let record = MetadataRecord::FeatureLevel {
            name: "x".to_owned(),
            level: 0,
        };
        let batch = RecordBatch {
            controller_epoch: quorum.image().controller_epoch(),
            decided_at: Timestamp::NONE,
            records: vec![record; 1_024],
        };
        assert!(!quorum.propose(batch).await.unwrap().skipped);
    }
    let lines = feed::lines(quorum, Clock::seeded(1), from, CancellationToken::new());
    assert_eq!(count_yields(lines.take(3).count()).await, (3, 2));
}
