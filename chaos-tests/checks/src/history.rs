//! The events of a run in the order in which they were observed, saved as one JSON line each.
//! Checkers and reports read nothing else.
//!
//! Outcomes are never guessed: a write that timed out is recorded as unknown.

use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

/// The longest delay between an event and its recording, in milliseconds.
const NOTED_LATE: f64 = 5_000.0;

/// An event and its time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// Milliseconds since the run began.
    pub at: f64,
    #[serde(flatten)]
    pub event: Event,
}

/// How a write ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The record was acknowledged, with its offset.
    Acked,
    /// The record was definitely not written.
    Failed,
    /// The record may have been written.
    Unknown,
}

/// An observation made during a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "what", rename_all = "snake_case")]
pub enum Event {
    /// The run began.
    Began {
        scenario: String,
        seed: u64,
        scale: u64,
        /// Whether each node is a host of its own.
        hosts: bool,
    },
    /// A description of the scenario's next step.
    Step { text: String },
    /// A fault was injected or healed.
    Fault {
        fault: String,
        target: String,
        begins: bool,
    },
    /// A write completed, with any outcome.
    Wrote {
        stream: Arc<str>,
        topic: Arc<str>,
        partition: i32,
        id: u64,
        /// When it was handed to the producer, in milliseconds since the run began.
        sent: f64,
        outcome: Outcome,
        /// The offset in the response. With acks=1 there is one, although the outcome is `Unknown`.
        offset: Option<i64>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        error: Option<String>,
    },
    /// A consumer got a new position, so its next offset need not follow its previous one.
    Assigned { reader: Arc<str>, topic: Arc<str> },
    /// A reader received a record.
    Polled {
        reader: Arc<str>,
        topic: Arc<str>,
        partition: i32,
        offset: i64,
        leader_epoch: i32,
        id: u64,
    },
    /// A consumer was told that records it had read were truncated.
    Told {
        reader: Arc<str>,
        topic: Arc<str>,
        partition: i32,
        position: i64,
        /// The offset at which the log was truncated, if known.
        end: Option<i64>,
    },
    /// A client received a partition's latest offset.
    Latest {
        topic: Arc<str>,
        partition: i32,
        offset: i64,
    },
    /// A partition's observed state has changed.
    Partition {
        topic: Arc<str>,
        partition: i32,
        leader: Option<i32>,
        leader_epoch: i32,
        isr: Vec<i32>,
        elr: Vec<i32>,
        /// As reported by the leader.
        high_watermark: Option<i64>,
    },
    /// A broker logged that it became leader.
    Led {
        broker: i32,
        topic: Arc<str>,
        partition: i32,
        leader_epoch: i32,
    },
    /// The metadata log recorded a change to a partition.
    Decided {
        topic: Arc<str>,
        partition: i32,
        leader: Option<i32>,
        leader_epoch: i32,
        partition_epoch: i32,
        isr: Vec<i32>,
        cause: String,
    },
    /// A hash of one process's metadata image at the end of the run.
    Digest { process: String, digest: String },
    /// The batches of a replica, read from a stopped broker's disk at the end of the run.
    Replica {
        broker: i32,
        topic: Arc<str>,
        partition: i32,
        high_watermark: i64,
        batches: Vec<Batch>,
    },
    /// An event of the bank transfer workload, whose accounts are in `topic`.
    Accounts {
        topic: Arc<str>,
        #[serde(flatten)]
        happened: Booking,
    },
    /// A consumer group event.
    Group {
        group: Arc<str>,
        #[serde(flatten)]
        happened: Membership,
    },
    /// What happened to the record `id` in the run's share group, which keeps order per key.
    Share {
        id: u64,
        #[serde(flatten)]
        step: ShareStep,
    },
    /// A third-party client reported that the partitions of a consumer group member have changed.
    Rebalanced {
        group: Arc<str>,
        member: Arc<str>,
        change: Ownership,
        partitions: Vec<i32>,
    },
    /// A write to the run's compacted topic completed. After an error, its outcome is unknown.
    Updated {
        producer: Arc<str>,
        key: String,
        id: u64,
        /// Whether the written record was a tombstone.
        deletes: bool,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        error: Option<String>,
    },
    /// The key and id of each record in the compacted topic at the end of the run, in log order. A
    /// tombstone has no id.
    Table { rows: Vec<(String, Option<u64>)> },
}

/// What a rebalance did with some of a member's partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ownership {
    Assigned,
    Revoked,
    /// The member has lost its session, so other members may already own the partitions.
    Lost,
}

/// A step of one record through a share group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "happened", rename_all = "snake_case")]
pub enum ShareStep {
    /// A worker's poll returned it.
    Delivered {
        worker: Arc<str>,
        key: String,
        offset: i64,
        /// Whether the previous poll returned this record too. If so, the client may have fetched
        /// this copy before it acknowledged the previous copy.
        #[serde(default)]
        prefetched: bool,
    },
    /// A worker has processed it, and is about to accept it.
    Accepting,
    /// The broker confirmed its accept or reject.
    Confirmed,
    /// Its dead letter was read.
    Letter,
}

/// An event of the bank transfer workload. Each transfer has two sides: a debit and a credit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "happened", rename_all = "snake_case")]
pub enum Booking {
    /// A producer began the transaction of the transfer `id`. The matching `Booked` event is
    /// recorded only when the topic is read at the end of the run.
    Began { producer: Arc<str>, id: u64 },
    /// An error made a producer give up its transaction.
    ForcedAbort { producer: Arc<str>, error: String },
    /// An additional `read_committed` consumer received the debit or the credit of a transfer.
    Audited {
        reader: Arc<str>,
        partition: i32,
        offset: i64,
        id: u64,
    },
    /// The `read_committed` consumer received one side of a transfer.
    Booked {
        partition: i32,
        offset: i64,
        id: u64,
        amount: i64,
    },
    /// The `read_committed` consumer has read all committed records of a partition up to `offset`.
    Settled { partition: i32, offset: i64 },
    /// A transaction ended after writing `sides` records with this `id`.
    Ended {
        id: u64,
        sides: usize,
        outcome: Outcome,
    },
    /// The committed offset of an input partition at the end of the run.
    Consumed {
        from: Arc<str>,
        partition: i32,
        offset: i64,
    },
}

/// A consumer group event. A member has the same name here as in its `Polled` events.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "happened", rename_all = "snake_case")]
pub enum Membership {
    /// The group begins to read a topic, with these timeouts in milliseconds.
    Subscribes {
        topic: Arc<str>,
        session_timeout: f64,
        rebalance_timeout: f64,
    },
    /// A member begins to join, and has no partitions until its next `Owns`.
    Joins { member: Arc<str> },
    /// A member received its assignment for this generation.
    Owns {
        member: Arc<str>,
        generation: i32,
        partitions: Vec<i32>,
    },
    /// A member received the committed offsets at which it resumes. It requested them at `asked`.
    Begins {
        member: Arc<str>,
        asked: f64,
        offsets: Vec<(i32, i64)>,
    },
    /// A member left the group or died.
    Left { member: Arc<str> },
    /// A broker rejected a member that had partitions as unknown. The same broker last accepted a
    /// request of that member at `heard`.
    Expelled {
        member: Arc<str>,
        broker: i32,
        heard: f64,
    },
    /// An offset commit was acknowledged.
    Committed {
        member: Arc<str>,
        generation: i32,
        partition: i32,
        offset: i64,
    },
    /// An offset commit read from `__consumer_offsets` at the end of the run, in log order.
    Logged { partition: i32, offset: i64 },
}

/// A record batch in a replica's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    pub first: i64,
    /// The offset after the last record.
    pub end: i64,
    pub leader_epoch: i32,
    /// A hash of the whole batch.
    pub hash: u64,
}

/// The history of a run that is under way. Clones share it.
#[derive(Clone, Debug)]
pub struct History {
    start: Instant,
    entries: Arc<Mutex<Vec<Entry>>>,
}

impl Default for History {
    fn default() -> Self {
        Self {
            start: Instant::now(),
            entries: Arc::default(),
        }
    }
}

impl History {
    /// Milliseconds since the run began.
    #[must_use]
    pub fn now(&self) -> f64 {
        self.start.elapsed().as_secs_f64() * 1e3
    }

    /// Records an event at the current time.
    pub fn note(&self, event: Event) {
        let entry = Entry {
            at: self.now(),
            event,
        };
        self.lock().push(entry);
    }

    /// Records an event at the time `at`.
    pub fn note_at(&self, at: f64, event: Event) {
        self.lock().push(Entry { at, event });
    }

    /// Returns the entries so far, sorted by time.
    #[must_use]
    pub fn entries(&self) -> Vec<Entry> {
        let mut entries = self.lock().clone();
        entries.sort_by(|a, b| a.at.total_cmp(&b.at));
        entries
    }

    /// Calls `look` with the entries so far, in the order in which they were recorded.
    pub fn look<R>(&self, look: impl FnOnce(&[Entry]) -> R) -> R {
        look(&self.lock())
    }

    /// Returns the time of the first matching event at or after `since`.
    #[must_use]
    pub fn first(&self, since: f64, matches: impl Fn(&Event) -> bool) -> Option<f64> {
        let entries = self.lock();
        let near = entries.iter().rev();
        near.take_while(|entry| entry.at >= since - NOTED_LATE)
            .filter(|entry| entry.at >= since && matches(&entry.event))
            .map(|entry| entry.at)
            .min_by(f64::total_cmp)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Vec<Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Writes a history, one entry a line.
///
/// # Errors
/// When the file cannot be written.
pub fn save(entries: &[Entry], path: &Path) -> Result<()> {
    let mut file = BufWriter::new(File::create(path)?);
    for entry in entries {
        serde_json::to_writer(&mut file, entry)?;
        file.write_all(b"\n")?;
    }
    Ok(file.flush()?)
}

/// Reads a history that was saved.
///
/// # Errors
/// When the file cannot be read, or a line is not an entry.
pub fn load(path: &Path) -> Result<Vec<Entry>> {
    let file = BufReader::new(File::open(path)?);
    let lines = file.lines().zip(1..);
    lines
        .map(|(line, number)| {
            serde_json::from_str(&line?)
                .with_context(|| format!("line {number} of {}", path.display()))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_history_is_read_back_as_it_was() {
        let history = History::default();
        history.note(Event::Step {
            text: "one".to_owned(),
        });
        history.note(Event::Wrote {
            stream: "s".into(),
            topic: "t".into(),
            partition: 0,
            id: 7,
            sent: 1.5,
            outcome: Outcome::Unknown,
            offset: None,
            error: Some("timed out".to_owned()),
        });
        history.note_at(
            0.0,
            Event::Latest {
                topic: "t".into(),
                partition: 0,
                offset: 3,
            },
        );
        let latest = |event: &Event| matches!(event, Event::Latest { .. });
        assert_eq!(history.first(0.0, latest), Some(0.0));
        assert_eq!(history.first(0.1, latest), None, "it happened before");
        let entries = history.entries();
        assert!(matches!(entries[0].event, Event::Latest { .. }), "by time");
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("history.jsonl");
        save(&entries, &path).unwrap();
        assert_eq!(load(&path).unwrap(), entries);
    }
}
