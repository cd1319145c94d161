//! Replaying the log after a restart must leave Raft's runtime free for other tasks.
//!
//! A controller that stopped checking its links during a replay kept reporting a voter as
//! unreachable long after that had started.

use std::future::poll_fn;
use std::pin::pin;

use kuorum_process::Supervisor;
use openraft::RaftLogReader;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine};

use super::super::state_machine::StateMachine;
use super::super::types::{Entry, Vote};
use super::{decision, fresh, open};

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
    // The first store reads from memory, and the reopened one from the disk.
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

#[tokio::test]
async fn many_small_entries_are_applied_in_parts() {
    for (count, expected_yields) in [(100, 0), (1_000, 9)] {
        let mut machine = StateMachine::open(fresh(1), Supervisor::new(), 10).unwrap();
        let (outcomes, yields) = count_yields(machine.apply(entries(count))).await;
        assert_eq!(outcomes.unwrap().len() as u64, count);
        assert_eq!(machine.published().applied_end() as u64, count);
        assert_eq!(yields, expected_yields, "{count} entries");
    }
}
