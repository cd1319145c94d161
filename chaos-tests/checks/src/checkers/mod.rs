//! Properties of a history, one per file: Jepsen's log anomalies, and rules for groups,
//! transactions, replicas, leaders and metadata.
//!
//! A checker sees only the history and the losses that the run permits. Each is tested with a
//! history that it must reject.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;

use super::history::{Booking, Entry, Event, Membership, Outcome, ShareStep};

mod aborted_read;
mod accepted_or_letter;
mod acked_is_read;
mod all_or_nothing;
mod audits_agree;
mod begins_where_committed;
mod booked_in_order;
mod booked_once;
mod commits_stay;
mod committed_is_read;
mod confirmed_is_final;
mod documented_errors;
mod duplicate;
mod heard_members_stay;
mod ids_ascend;
mod inconsistent_offsets;
mod keys_in_order;
mod leader_in_isr;
mod lost_write;
mod metadata_digests;
mod monotone_end;
mod nobody_waits_on;
mod offset_immutable;
mod one_leader_per_epoch;
mod one_owner_at_a_time;
mod one_owner_per_generation;
mod poll_order;
mod read_stays;
mod reads_from_zero;
mod replicas_identical;
mod right_partition;
mod send_order;
mod table_is_current;
mod totals_stay;

/// The name of the consumer that reads all records after the cluster has recovered.
pub const FINAL: &str = "final";

/// Offsets of a partition that an unclean election may lose, even if they were acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    pub topic: Arc<str>,
    pub partition: i32,
    pub offsets: Range<i64>,
}

/// A history and the anomalies that its scenario permits.
#[derive(Debug)]
pub struct Run<'a> {
    pub entries: &'a [Entry],
    pub allowed: &'a [Loss],
    /// Streams whose producers are not idempotent, so that retries may duplicate or reorder
    /// records.
    pub repeating: &'a [Arc<str>],
}

impl Run<'_> {
    /// Whether the record at this offset may be lost.
    #[must_use]
    pub fn may_lose(&self, topic: &str, partition: i32, offset: i64) -> bool {
        self.allowed.iter().any(|loss| {
            &*loss.topic == topic && loss.partition == partition && loss.offsets.contains(&offset)
        })
    }

    /// Whether any record of this partition may be lost.
    #[must_use]
    pub fn may_lose_of(&self, topic: &str, partition: i32) -> bool {
        let mut losses = self.allowed.iter();
        losses.any(|loss| &*loss.topic == topic && loss.partition == partition)
    }

    /// Whether this stream's producer may duplicate or reorder records.
    #[must_use]
    pub fn may_repeat(&self, stream: &str) -> bool {
        self.repeating.iter().any(|one| &**one == stream)
    }

    /// Every record that was read: reader, topic, partition, offset, epoch, id.
    pub(crate) fn polls(&self) -> impl Iterator<Item = Poll<'_>> {
        self.entries.iter().filter_map(|entry| match &entry.event {
            Event::Polled {
                reader,
                topic,
                partition,
                offset,
                leader_epoch,
                id,
            } => Some(Poll {
                reader,
                topic,
                partition: *partition,
                offset: *offset,
                leader_epoch: *leader_epoch,
                id: *id,
            }),
            _ => None,
        })
    }

    /// Returns the topics that were read in full at the end of the run. The set is empty if the run
    /// ended early.
    pub(crate) fn finally_read(&self) -> HashSet<&str> {
        let topics = self.entries.iter().filter_map(|entry| match &entry.event {
            Event::Assigned { reader, topic } if &**reader == FINAL => Some(&**topic),
            _ => None,
        });
        topics.collect()
    }

    /// Returns the output topics of the read-process-write loops. A loop is included only if the
    /// history has its committed offsets.
    pub(crate) fn processed_topics(&self) -> HashSet<&str> {
        self.accounts()
            .filter(|(_, happened)| matches!(happened, Booking::Consumed { .. }))
            .map(|(topic, _)| topic)
            .collect()
    }

    /// The consumer group events, each with its time and group id.
    pub(crate) fn groups(&self) -> impl Iterator<Item = (f64, &str, &Membership)> {
        self.entries.iter().filter_map(|entry| match &entry.event {
            Event::Group { group, happened } => Some((entry.at, &**group, happened)),
            _ => None,
        })
    }

    /// The events of the bank transfer workload, each with its topic.
    pub(crate) fn accounts(&self) -> impl Iterator<Item = (&str, &Booking)> {
        self.entries.iter().filter_map(|entry| match &entry.event {
            Event::Accounts { topic, happened } => Some((&**topic, happened)),
            _ => None,
        })
    }

    /// The share group's events, each with its record's id.
    pub(crate) fn shares(&self) -> impl Iterator<Item = (u64, &ShareStep)> {
        self.entries.iter().filter_map(|entry| match &entry.event {
            Event::Share { id, step } => Some((*id, step)),
            _ => None,
        })
    }

    /// The injected faults. A fault that was never healed lasts until infinity.
    pub(crate) fn faults(&self) -> Vec<Broken<'_>> {
        let mut all: Vec<Broken<'_>> = Vec::new();
        for entry in self.entries {
            let Event::Fault {
                fault,
                target,
                begins,
            } = &entry.event
            else {
                continue;
            };
            if *begins {
                all.push(Broken {
                    fault,
                    target,
                    from: entry.at,
                    until: f64::INFINITY,
                });
            } else if let Some(open) = all
                .iter_mut()
                .rev()
                .find(|one| one.until.is_infinite() && (one.fault, one.target) == (fault, target))
            {
                open.until = entry.at;
            }
        }
        all
    }

    /// Every completed write, whatever its outcome.
    pub(crate) fn writes(&self) -> impl Iterator<Item = Wrote<'_>> {
        self.entries.iter().filter_map(|entry| match &entry.event {
            Event::Wrote {
                stream,
                topic,
                partition,
                id,
                outcome,
                offset,
                error,
                ..
            } => Some(Wrote {
                stream,
                topic,
                partition: *partition,
                id: *id,
                outcome: *outcome,
                offset: offset.unwrap_or(-1),
                error: error.as_deref(),
            }),
            _ => None,
        })
    }
}

/// A fault with its start and end, in milliseconds since the run began.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Broken<'a> {
    pub fault: &'a str,
    pub target: &'a str,
    pub from: f64,
    pub until: f64,
}

/// A record that was read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Poll<'a> {
    pub reader: &'a str,
    pub topic: &'a str,
    pub partition: i32,
    pub offset: i64,
    pub leader_epoch: i32,
    pub id: u64,
}

/// A completed write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wrote<'a> {
    pub stream: &'a str,
    pub topic: &'a str,
    pub partition: i32,
    pub id: u64,
    pub outcome: Outcome,
    /// The record's offset, or −1 if the record was not acknowledged. An acknowledged record can
    /// have −1 too: when a later batch succeeds, librdkafka reports the earlier batches as
    /// delivered without knowing their offsets.
    pub offset: i64,
    pub error: Option<&'a str>,
}

/// A property of a history: its name, its description and the function that checks it.
#[derive(Clone, Copy, Debug)]
pub struct Checker {
    pub name: &'static str,
    pub says: &'static str,
    /// Returns the violations of the property.
    pub check: fn(&Run<'_>) -> Vec<String>,
}

/// The checkers that judge every scenario.
pub const ALL: &[Checker] = &[
    acked_is_read::CHECKER,
    lost_write::CHECKER,
    duplicate::CHECKER,
    aborted_read::CHECKER,
    inconsistent_offsets::CHECKER,
    offset_immutable::CHECKER,
    poll_order::CHECKER,
    send_order::CHECKER,
    monotone_end::CHECKER,
    one_leader_per_epoch::CHECKER,
    leader_in_isr::CHECKER,
    replicas_identical::CHECKER,
    metadata_digests::CHECKER,
    documented_errors::CHECKER,
    one_owner_per_generation::CHECKER,
    committed_is_read::CHECKER,
    commits_stay::CHECKER,
    begins_where_committed::CHECKER,
    nobody_waits_on::CHECKER,
    heard_members_stay::CHECKER,
    totals_stay::CHECKER,
    booked_once::CHECKER,
    all_or_nothing::CHECKER,
    keys_in_order::CHECKER,
    accepted_or_letter::CHECKER,
    confirmed_is_final::CHECKER,
    booked_in_order::CHECKER,
    audits_agree::CHECKER,
    one_owner_at_a_time::CHECKER,
    table_is_current::CHECKER,
];

/// The checkers for plain writes in a run that may lose nothing and whose readers start at offset 0.
/// The last three rely on that, and so are not in [`ALL`].
pub const OF_LOSSLESS_RUNS: &[Checker] = &[
    acked_is_read::CHECKER,
    lost_write::CHECKER,
    duplicate::CHECKER,
    aborted_read::CHECKER,
    inconsistent_offsets::CHECKER,
    offset_immutable::CHECKER,
    poll_order::CHECKER,
    send_order::CHECKER,
    read_stays::CHECKER,
    reads_from_zero::CHECKER,
    right_partition::CHECKER,
];

/// A further checker for runs in which one producer at a time writes.
pub const OF_ONE_PRODUCER: Checker = ids_ascend::CHECKER;

/// The names of the checkers for transactions.
pub const OF_TRANSACTIONS: &[&str] = &["totals-stay", "booked-once", "all-or-nothing"];

/// The names of the checkers for consumer groups.
pub const OF_GROUPS: &[&str] = &[
    "one-owner-per-generation",
    "committed-is-read",
    "commits-stay",
    "begins-where-committed",
    "nobody-waits-on",
    "heard-members-stay",
];

/// The result of one checker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    pub name: &'static str,
    pub says: &'static str,
    pub wrong: Vec<String>,
}

/// The checkers of [`OF_GROUPS`].
pub fn of_groups() -> impl Iterator<Item = &'static Checker> {
    let named = |checker: &&Checker| OF_GROUPS.contains(&checker.name);
    ALL.iter().filter(named)
}

/// Runs every checker in [`ALL`].
#[must_use]
pub fn check(run: &Run<'_>) -> Vec<Verdict> {
    ALL.iter()
        .map(|checker| Verdict {
            name: checker.name,
            says: checker.says,
            wrong: (checker.check)(run),
        })
        .collect()
}

#[cfg(test)]
mod tests;
