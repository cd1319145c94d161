//! `kuorum consume -G`: consumes as a member of a consumer group.
//!
//! Invariant: an offset is committed only after its record was written to stdout. The member leaves
//! the group however the command ends.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Write};
use std::time::{Duration, Instant};

use kuorum_client::{
    ConsumerConfig, ConsumerRecord, GroupConsumer, PartitionChange, TopicPartition,
};
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::{Consume, POLL_TIMEOUT, Render, describe_notice, names, partitions_of};
use crate::failure::{Failure, STATUS_HINT};
use crate::output::{note, stdout_closed};
use crate::{Global, waiting};

/// Timeout for the final commit and for leaving the group.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a member may have no partitions before a note explains why.
const UNASSIGNED_NOTE_DELAY: Duration = Duration::from_secs(5);

/// If a group member was killed, a rebalance cannot finish until that member's session expires.
/// This is how much longer than the session timeout the command waits for the rebalance.
const REBALANCE_GRACE: Duration = Duration::from_secs(15);

/// What a member without partitions waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WaitReason {
    /// The rebalance has not finished.
    ForGroup,
    /// All partitions are assigned to other members.
    ForPartition,
}

impl WaitReason {
    fn of(consumer: &GroupConsumer) -> Option<Self> {
        match (consumer.assignment().next(), consumer.is_rebalancing()) {
            (Some(_), _) => None,
            (None, true) => Some(Self::ForGroup),
            (None, false) => Some(Self::ForPartition),
        }
    }

    /// Explains why the member has nothing to read. `trouble` is the latest error, if any.
    fn why(self, trouble: Option<&str>) -> String {
        match (self, trouble) {
            (Self::ForPartition, _) => "all partitions are assigned to other members".to_owned(),
            (Self::ForGroup, Some(trouble)) => format!("{trouble}; {STATUS_HINT}"),
            (Self::ForGroup, None) => {
                let killed = "a killed member remains for up to 45 s by default";
                format!("the group waits for its other members; {killed}")
            }
        }
    }

    /// Returns how long this group member waits for partitions before giving up. Normally that is
    /// the `idle` timeout. During a rebalance the wait is longer, because the group may first have
    /// to wait for a dead member's session to expire. `session` is the session timeout.
    fn limit(self, idle: Duration, session: Duration) -> Duration {
        match self {
            Self::ForGroup => idle.max(session + REBALANCE_GRACE),
            Self::ForPartition => idle,
        }
    }
}

/// Why the reading ended.
enum End {
    /// The requested records were read, or a signal arrived.
    Done,
    /// No record came for too long.
    Idle(Duration),
    /// The reader of stdout closed the pipe.
    StdoutClosed,
}

/// The reading progress of one `consume` command.
struct Progress {
    left: u64,
    /// Set if only part of the last poll was printed. Holds the first unprinted offset of each
    /// partition, so that the final commit does not cover unprinted records.
    cut: Option<BTreeMap<TopicPartition, i64>>,
    /// Each partition's end offset when it was first seen. `--exit` stops at these offsets, even if
    /// the log grows afterwards.
    ends: BTreeMap<TopicPartition, i64>,
    /// The last printed reason why this member has no partitions. It is kept so that the same
    /// reason is not printed twice in a row.
    reported: Option<WaitReason>,
}

impl Consume {
    pub(super) async fn read_as_member(
        &self,
        config: ConsumerConfig,
        topics: &[&str],
        format: Render<'_>,
        global: &Global,
    ) -> Result<(), Failure> {
        let commits = config.own.enable_auto_commit;
        let session = config.own.session_timeout;
        let mut consumer = GroupConsumer::new(config)?;
        let cluster = consumer.cluster().clone();
        let are_there = async {
            for topic in topics {
                partitions_of(&cluster, topic, global.timeout()).await?;
            }
            Ok::<_, Failure>(())
        };
        waiting::for_brokers(&cluster, are_there).await?;
        consumer.subscribe(topics.iter().copied())?;

        let mut progress = Progress {
            left: self.count.unwrap_or(u64::MAX),
            cut: None,
            ends: BTreeMap::new(),
            reported: None,
        };
        let (mut interrupt, mut terminate) = (
            signal(SignalKind::interrupt())?,
            signal(SignalKind::terminate())?,
        );
        let end = tokio::select! {
            end = self.follow(&mut consumer, &mut progress, session, format, global) => end,
            () = termination_signal(&mut interrupt, &mut terminate) => Ok(End::Done),
            () = stdout_closed() => Ok(End::StdoutClosed),
        };
        let silent = names(consumer.unreadable());
        let waits = WaitReason::of(&consumer);
        let (is_out, trouble) = (consumer.generation().is_none(), consumer.trouble());
        let is_written = matches!(end, Ok(End::Done | End::Idle(_)));
        let leaving = async {
            let committed = match progress.cut {
                _ if !commits || !is_written => Ok(()),
                Some(next) => consumer.commit_offsets(next, LEAVE_TIMEOUT).await,
                None => consumer.commit(LEAVE_TIMEOUT).await,
            };
            committed.and(consumer.close(LEAVE_TIMEOUT).await)
        };
        let left = tokio::select! {
            left = leaving => left,
            // A second SIGINT or SIGTERM makes the command exit at once, without waiting for the
            // group coordinator to respond.
            () = termination_signal(&mut interrupt, &mut terminate) => Ok(()),
        };
        match end? {
            End::Idle(limit) if is_out => {
                let why = WaitReason::ForGroup.why(trouble.as_deref());
                let message = format!("could not join the group within {limit:?}: {why}");
                return Err(Failure::unreachable(message));
            }
            End::Idle(limit) => {
                if let Some(waits) = waits.filter(|_| progress.reported != waits) {
                    note(&without_partition(waits, trouble.as_deref()));
                }
                self.idle(&silent, limit, progress.left)?;
            }
            End::Done | End::StdoutClosed => {}
        }
        left.map_err(|error| {
            let Failure { exit, message } = error.into();
            let message = format!("{message}; some records will be read again");
            Failure { exit, message }
        })
    }

    /// Polls and prints records until a stop condition is met.
    async fn follow(
        &self,
        consumer: &mut GroupConsumer,
        progress: &mut Progress,
        session: Duration,
        format: Render<'_>,
        global: &Global,
    ) -> Result<End, Failure> {
        let mut last_progress = Instant::now();
        let (mut waits_for, mut since) = (None, last_progress);
        while progress.left > 0 {
            if self.exit && is_at_end(consumer, &mut progress.ends)? {
                break;
            }
            let records = consumer.poll(POLL_TIMEOUT).await?;
            for (partition, reset) in consumer.take_resets() {
                note(&describe_notice(&partition, reset));
                if reset.recreated {
                    progress.ends.remove(&partition);
                }
            }
            let changes = consumer.take_changes();
            if !changes.is_empty() {
                progress
                    .ends
                    .retain(|partition, _| !changes.contains_key(partition));
                note(&describe_changes(&changes));
            }
            let waits = WaitReason::of(consumer);
            if waits != waits_for {
                (waits_for, since, progress.reported) = (waits, Instant::now(), None);
                last_progress = since;
            }
            let limit = match (waits, global.explicit_timeout()) {
                (Some(waits), None) => {
                    let idle = self.idle_limit(global);
                    idle.map(|idle| waits.limit(idle, session))
                }
                _ => self.idle_limit(global),
            };
            if !records.is_empty() || !changes.is_empty() {
                last_progress = Instant::now();
            } else if let Some(limit) = limit
                && last_progress.elapsed() > limit
            {
                return Ok(End::Idle(limit));
            }
            if let Some(waits) = waits
                && progress.reported.is_none()
                && since.elapsed() > UNASSIGNED_NOTE_DELAY
            {
                progress.reported = Some(waits);
                note(&without_partition(waits, consumer.trouble().as_deref()));
            }
            if let Err(error) = self.write(&records, progress, format, global).await {
                return match error.kind() {
                    ErrorKind::BrokenPipe => Ok(End::StdoutClosed),
                    _ => Err(error.into()),
                };
            }
        }
        Ok(End::Done)
    }

    /// Prints records up to the remaining `--count`.
    async fn write(
        &self,
        records: &[ConsumerRecord],
        progress: &mut Progress,
        format: Render<'_>,
        global: &Global,
    ) -> io::Result<()> {
        let mut out = Vec::new();
        let wanted = usize::try_from(progress.left)
            .unwrap_or(usize::MAX)
            .min(records.len());
        let (wanted, others) = records.split_at(wanted);
        // A signal may end the wait for a schema, when none of these records is printed yet.
        progress.cut = Some(first_offsets(records));
        for record in wanted {
            self.write_record(record, format, global.output, &mut out)
                .await;
        }
        progress.cut = None;
        let mut stdout = io::stdout().lock();
        stdout.write_all(&out)?;
        stdout.flush()?;
        progress.left -= wanted.len() as u64;
        if !others.is_empty() {
            let mut next = first_offsets(others);
            for record in wanted.iter().rev() {
                next.entry(place(record)).or_insert(record.offset + 1);
            }
            progress.cut = Some(next);
        }
        Ok(())
    }
}

fn without_partition(waits: WaitReason, trouble: Option<&str>) -> String {
    let why = waits.why(trouble);
    format!("this member has no partition: {why}")
}

fn first_offsets(records: &[ConsumerRecord]) -> BTreeMap<TopicPartition, i64> {
    let mut first = BTreeMap::new();
    for record in records {
        first.entry(place(record)).or_insert(record.offset);
    }
    first
}

fn place(record: &ConsumerRecord) -> TopicPartition {
    TopicPartition::new(record.topic.clone(), record.partition)
}

async fn termination_signal(interrupt: &mut Signal, terminate: &mut Signal) {
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
}

/// Whether every assigned partition has been read up to its first reported end offset. Returns
/// false while no partitions are assigned.
fn is_at_end(
    consumer: &GroupConsumer,
    ends: &mut BTreeMap<TopicPartition, i64>,
) -> Result<bool, Failure> {
    let mut is_at_end = None;
    for partition in consumer.assignment() {
        let Some(end) = consumer.readable_end(partition)? else {
            return Ok(false);
        };
        let end = *ends.entry(partition.clone()).or_insert(end);
        let position = consumer.position(partition)?;
        is_at_end = Some(is_at_end.unwrap_or(true) && position.is_some_and(|at| at >= end));
    }
    Ok(is_at_end.unwrap_or(false))
}

/// Formats assignment changes: `assigned: payments-0, payments-1; given back: payments-2`.
fn describe_changes(changes: &BTreeMap<TopicPartition, PartitionChange>) -> String {
    let words = [
        (PartitionChange::Assigned, "assigned"),
        (PartitionChange::Revoked, "given back"),
        (PartitionChange::Lost, "lost to others"),
    ];
    let of = |change| changes.iter().filter(move |(_, found)| **found == change);
    let parts = words.into_iter().filter_map(|(change, word)| {
        let partitions = names(of(change).map(|(partition, _)| partition));
        (!partitions.is_empty()).then(|| format!("{word}: {partitions}"))
    });
    parts.collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_killed_member_is_waited_for_until_its_session_expires() {
        let seconds = Duration::from_secs;
        for (waits, idle, session, limit) in [
            (WaitReason::ForGroup, 30, 45, 60),
            (WaitReason::ForGroup, 30, 10, 30),
            (WaitReason::ForPartition, 30, 45, 30),
        ] {
            let found = waits.limit(seconds(idle), seconds(session));
            assert_eq!(found, seconds(limit), "{waits:?} {session}");
        }
    }

    #[test]
    fn assignment_changes_are_grouped_by_kind() {
        let at = |partition| TopicPartition::new("t", partition);
        let changes = [
            (at(0), PartitionChange::Assigned),
            (at(1), PartitionChange::Revoked),
            (at(2), PartitionChange::Assigned),
        ];
        let shown = describe_changes(&BTreeMap::from(changes));
        assert_eq!(shown, "assigned: t-0, t-2; given back: t-1");
    }
}
