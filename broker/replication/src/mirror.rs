//! The rules by which a partition's leader copies it from another cluster, the source: what to ask
//! next, where the log starts, and when to stop.
//!
//! Invariant: a mirror never truncates. It appends only what is known to continue its log, and
//! otherwise stops. Before it appends a batch, the controllers have committed a [`CopiedEpoch`]
//! that covers it, so that any later leader can check its own log against the source.
//!
//! Invariant: it skips records that the source has deleted only after deleting all of its own, so
//! that no reader finds records on both sides of the missing ones.

pub mod compare;
mod recheck;
mod rejoin;
mod stop;
mod tail_check;
#[cfg(test)]
mod tests;

use kuorum_metadata::image::{MetadataImage, MirrorPhase};
use kuorum_metadata::rpc::mirror::MirrorChange;
use kuorum_protocol::record::{BatchError, batches};
use kuorum_protocol::{LeaderEpoch, Offset, PartitionIndex, Timestamp, TopicId};

pub use kuorum_metadata::mirror::CopiedEpoch;
pub use recheck::Reread;
pub use rejoin::Rejoin;
pub use stop::Stop;
pub use tail_check::SourceConnection;

use compare::Unreadable;
use recheck::Recheck;
use tail_check::{Phase, TailCheck};

/// The leader stops fetching while its followers lack this many bytes, so that a fast source cannot
/// push them out of the ISR.
const MAX_UNREPLICATED_BYTES: u64 = 32 << 20;

/// How long a partition still counts as caught up after an answer said so. This is longer than the
/// time for which the source holds a fetch that finds no records.
const CAUGHT_UP_MS: i64 = 2_000;

/// Where a partition's records come from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum MirrorMode {
    /// From producers.
    #[default]
    Off,
    /// From the source. `own_retention` means that the log start does not follow the source's.
    Following {
        own_retention: bool,
        epochs: Vec<CopiedEpoch>,
    },
    /// From nobody, until the leader has prepared the log for producers. Batches of the leader
    /// epochs before `since` are copies. With `defers`, the first local write forgets the source's
    /// producers, so that opening takes no offset.
    Opening { since: LeaderEpoch, defers: bool },
    /// From producers, after the copies of the leader epochs before `since`, which ended at `end`.
    Open { since: LeaderEpoch, end: Offset },
}

impl MirrorMode {
    /// Extracts a partition's mode from the image.
    #[must_use]
    pub fn of(image: &MetadataImage, topic_id: TopicId, index: PartitionIndex) -> Self {
        if let Some((since, end)) = image.end_of_copy(topic_id, index) {
            return Self::Open { since, end };
        }
        let Some(topic) = image.mirror_topic(topic_id) else {
            return Self::Off;
        };
        match topic.phase(index) {
            MirrorPhase::Following | MirrorPhase::Stopped => Self::Following {
                own_retention: image
                    .mirror(&topic.mirror)
                    .is_some_and(|it| it.own_retention),
                epochs: topic.epochs(index).to_vec(),
            },
            MirrorPhase::Opening { since } => Self::Opening {
                since,
                defers: image.defers_forgetting_producers(),
            },
            MirrorPhase::Open => Self::Off,
        }
    }
}

/// The state of the local log that the rules depend on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MirrorView {
    pub log_start: Offset,
    /// The log start that a restart would find.
    pub durable_start: Offset,
    /// Whether every in-sync follower has reached `log_start`.
    pub is_start_replicated: bool,
    pub own_retention: bool,
    pub open_transactions: usize,
    pub log_end: Offset,
    /// Our leader epoch in which the last batch was appended, if the log still knows it.
    pub last_epoch: Option<LeaderEpoch>,
    /// The timestamp of the last records.
    pub latest_timestamp: Option<Timestamp>,
    /// The bytes above the high watermark.
    pub unreplicated_bytes: u64,
    /// `delete.retention.ms`, if the topic is compacted.
    pub delete_retention_ms: Option<i64>,
}

/// Identifies a request to the source. The caller passes it back with the answer, so that stale
/// answers can be recognized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MirrorTicket {
    /// Our leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The request must carry this as its current leader epoch, so that the source refuses it after
    /// an election.
    pub source_epoch: LeaderEpoch,
    /// The next offset to fetch.
    pub offset: Offset,
    /// Whether the fetched records are only examined, and not appended.
    pub rereads: bool,
}

/// The next request to send to the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MirrorStep {
    /// Send nothing for now.
    Wait,
    /// Write the log start to disk.
    PersistStart,
    /// Ask for newer metadata. This leader is from before the last records were written, so it
    /// lacks them without having lost them.
    Outdated,
    /// Send `ListOffsets` for the earliest and the latest offset.
    Offsets { ticket: MirrorTicket },
    /// Send `OffsetsForLeaderEpoch` to find where `epoch` ends.
    EpochEnd {
        epoch: LeaderEpoch,
        ticket: MirrorTicket,
    },
    /// Fetch from `offset`, including uncommitted transactions.
    Fetch {
        offset: Offset,
        ticket: MirrorTicket,
    },
    /// Send nothing any more, and tell the controllers why.
    Stopped(Stop),
    /// Tell the controllers the outcome of a [`Rejoin`].
    Report(MirrorChange),
}

/// What to do with the records of a fetch.
#[must_use]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CopyAction<'a> {
    /// Drop them, because the answer is stale or another step must come first.
    Ignore,
    /// Have the controllers commit this entry, and then ask again.
    Commit(CopiedEpoch),
    /// Append these whole batches, if there are any, and call [`Mirror::on_appended`].
    Append(&'a [u8]),
    /// Like `Append`, but first abort the open transactions. Their records are deleted, and their
    /// markers may be among the offsets that are skipped. The new markers take those offsets.
    Skip(&'a [u8]),
}

/// One mirrored partition, under one of our leader epochs.
#[derive(Clone, Debug)]
pub struct Mirror {
    leader_epoch: LeaderEpoch,
    began: Timestamp,
    /// The source's log start when the copy began, once that is committed.
    first: Option<Offset>,
    /// The source's log start, as last reported.
    source_start: Option<Offset>,
    source_end: Option<Offset>,
    /// The entry that covers the end of the log.
    covering: Option<CopiedEpoch>,
    /// The source's leader epoch whose leader is known to have all of this log.
    checked_in: Option<LeaderEpoch>,
    is_out_of_range: bool,
    /// The source's log start when it last passed the end of this log.
    skip_to: Offset,
    /// The records below this offset must be deleted as soon as they are committed.
    min_start: Offset,
    recheck: Option<Recheck>,
    tail: Option<TailCheck>,
    caught_up_at: Option<Timestamp>,
    /// An end that the source had at a certain time, and that the log has not reached yet.
    target: Option<(Offset, Timestamp)>,
    error: Option<String>,
    stop: Option<Stop>,
}

impl Mirror {
    /// Starts copying as the leader of `leader_epoch`. `epochs` are the committed entries, oldest
    /// first.
    #[must_use]
    pub fn new(
        leader_epoch: LeaderEpoch,
        epochs: &[CopiedEpoch],
        log: &MirrorView,
        now: Timestamp,
    ) -> Self {
        // Skip the entries for records that earlier leaders appended but that this log lacks.
        let covering = epochs.iter().rfind(|entry| {
            entry.start < log.log_end && log.last_epoch.is_none_or(|it| entry.leader_epoch <= it)
        });
        Self {
            leader_epoch,
            began: now,
            first: epochs.first().map(|entry| entry.start),
            source_start: None,
            source_end: None,
            covering: covering.copied(),
            checked_in: None,
            is_out_of_range: false,
            skip_to: Offset::ZERO,
            min_start: Offset::ZERO,
            recheck: None,
            tail: None,
            caught_up_at: covering.or(epochs.first()).map(|entry| entry.caught_up_at),
            target: None,
            error: None,
            stop: None,
        }
    }

    /// Returns the next request for the source's leader of `source_epoch`.
    #[must_use]
    pub fn next_step(&self, source_epoch: LeaderEpoch, log: &MirrorView) -> MirrorStep {
        if let Some(stop) = &self.stop {
            return MirrorStep::Stopped(stop.clone());
        }
        let ticket = self.ticket(source_epoch, log);
        let offset = ticket.offset;
        if self.is_checking_tail() {
            return match ticket.rereads {
                true => MirrorStep::Fetch { offset, ticket },
                false => MirrorStep::Offsets { ticket },
            };
        }
        match self.epoch_to_check(source_epoch, log) {
            Some(epoch) if source_epoch < epoch => MirrorStep::Outdated,
            Some(epoch) => MirrorStep::EpochEnd { epoch, ticket },
            None if self.is_out_of_range || self.first.or(self.source_start).is_none() => {
                MirrorStep::Offsets { ticket }
            }
            None if log.unreplicated_bytes > MAX_UNREPLICATED_BYTES => MirrorStep::Wait,
            None if self.must_empty(log) && self.min_start >= log.log_end => {
                match log.durable_start < log.log_start {
                    true => MirrorStep::PersistStart,
                    false => MirrorStep::Wait,
                }
            }
            None => MirrorStep::Fetch { offset, ticket },
        }
    }

    fn ticket(&self, source_epoch: LeaderEpoch, log: &MirrorView) -> MirrorTicket {
        let cursor = match self.tail.as_ref().map(|it| &it.phase) {
            None | Some(Phase::Passed) => self.recheck(source_epoch).and_then(Recheck::cursor),
            Some(Phase::Comparing(epoch, left)) if *epoch == source_epoch => Some(left.start),
            Some(_) => None,
        };
        let skip_to = self.is_skipping(log).then_some(self.skip_to);
        MirrorTicket {
            leader_epoch: self.leader_epoch,
            source_epoch,
            offset: cursor.or(skip_to).unwrap_or_else(|| self.position(log)),
            rereads: cursor.is_some(),
        }
    }

    fn recheck(&self, source_epoch: LeaderEpoch) -> Option<&Recheck> {
        self.recheck
            .as_ref()
            .filter(|it| it.source_epoch == source_epoch)
    }

    /// Returns the first offset that the source deleted before it was copied, until it is skipped.
    #[must_use]
    pub fn skips_from(&self, log_end: Offset) -> Option<Offset> {
        Some(self.first?.max(log_end)).filter(|it| *it < self.skip_to)
    }

    fn is_skipping(&self, log: &MirrorView) -> bool {
        !log.own_retention && self.skips_from(log.log_end).is_some()
    }

    /// Whether the copy cannot skip ahead yet, because a restart or an election could bring its
    /// records back.
    fn must_empty(&self, log: &MirrorView) -> bool {
        self.is_skipping(log) && (log.durable_start < log.log_end || !log.is_start_replicated)
    }

    /// Returns the first offset that the copy lacks.
    fn position(&self, log: &MirrorView) -> Offset {
        let first = self.first.or(self.source_start);
        first.map_or(log.log_end, |first| first.max(log.log_end))
    }

    fn has_copied(&self, log: &MirrorView) -> bool {
        self.first.is_some_and(|first| first < log.log_end)
    }

    /// Returns the epoch of the last records, unless the source's current leader is known to have
    /// them. A source without leader epochs cannot be checked.
    #[cfg_attr(feature = "mutations", without(MirrorSkipsEpochCheck => None))]
    fn epoch_to_check(&self, source_epoch: LeaderEpoch, log: &MirrorView) -> Option<LeaderEpoch> {
        let epoch = self.covering?.source_epoch;
        let has_epochs = epoch.0 >= 0 && source_epoch.0 >= 0;
        let is_checked = self.checked_in == Some(source_epoch);
        (has_epochs && !is_checked && self.has_copied(log)).then_some(epoch)
    }

    fn is_current(&self, ticket: &MirrorTicket, log: &MirrorView) -> bool {
        self.stop.is_none() && *ticket == self.ticket(ticket.source_epoch, log)
    }

    /// Compares the id that the source's topic had when the mirror began with its current one. An
    /// id of zero is unknown.
    #[cfg_attr(feature = "mutations", without(MirrorIgnoresTopicId => {}))]
    pub fn on_topic(&mut self, recorded: TopicId, found: TopicId) {
        if recorded != found && recorded != TopicId::ZERO && found != TopicId::ZERO {
            self.stop.get_or_insert(Stop::Recreated);
        }
    }

    /// Notes that the next request goes over `connection`.
    pub fn use_connection(&mut self, connection: SourceConnection, now: Timestamp) {
        if self
            .tail
            .as_ref()
            .is_none_or(|it| it.connection != connection)
        {
            self.tail = Some(TailCheck::new(connection, now));
        }
    }

    fn is_checking_tail(&self) -> bool {
        self.tail
            .as_ref()
            .is_some_and(|it| it.phase != Phase::Passed)
    }

    fn check_tail_again(&mut self) {
        if let Some(tail) = &mut self.tail {
            tail.phase = Phase::Due;
        }
    }

    /// Stops because the source lacks our record at `from`. If the source has no topic ids and has
    /// had no election that could explain the loss, its topic must have been recreated.
    fn stop_at_tail(&mut self, from: Offset, ticket: &MirrorTicket, log: &MirrorView) {
        let copied_in = self.covering.map(|it| it.source_epoch);
        let by_name = self.tail.as_ref().is_some_and(|it| !it.connection.by_id);
        self.stop = Some(match by_name && Some(ticket.source_epoch) <= copied_in {
            true => Stop::Recreated,
            false => Stop::LostRecords {
                from: Some(from),
                end: log.log_end,
            },
        });
    }

    /// Stops for a reason that the caller has found.
    pub fn stop(&mut self, stop: Stop) {
        self.stop.get_or_insert(stop);
    }

    /// Handles the answer to [`MirrorStep::EpochEnd`]: the source's newest epoch that is not above
    /// the requested one and its end, or `None` if it has none.
    pub fn on_epoch_end(
        &mut self,
        ticket: &MirrorTicket,
        answer: Option<(LeaderEpoch, Offset)>,
        log: &MirrorView,
    ) {
        let asked = self.epoch_to_check(ticket.source_epoch, log);
        let Some(asked) = asked.filter(|_| self.is_current(ticket, log)) else {
            return;
        };
        match answer {
            Some((epoch, end)) if epoch == asked && end >= log.log_end => {
                self.checked_in = Some(ticket.source_epoch);
            }
            _ => {
                let same_until = answer.filter(|(epoch, _)| *epoch == asked);
                self.stop = Some(Stop::LostRecords {
                    from: same_until.map(|(_, end)| end),
                    end: log.log_end,
                });
            }
        }
    }

    /// Handles OFFSET_OUT_OF_RANGE, which does not say on which side of its log the offset is.
    pub fn on_out_of_range(&mut self, ticket: &MirrorTicket, log: &MirrorView) {
        if self.is_current(ticket, log) {
            (self.is_out_of_range, self.recheck) = (true, None);
            self.check_tail_again();
        }
    }

    /// Handles the answer to [`MirrorStep::Offsets`].
    #[cfg_attr(feature = "mutations", without(
        MirrorSkipsLostStart => before self.first = self.first.map(|first| first.max(start))
    ))]
    pub fn on_offsets(
        &mut self,
        ticket: &MirrorTicket,
        start: Offset,
        end: Offset,
        log: &MirrorView,
    ) {
        if !self.is_current(ticket, log) {
            return;
        }
        if let Some(tail) = self.tail.as_mut().filter(|it| it.phase != Phase::Passed) {
            tail.begin(ticket.source_epoch, start..end, log.log_start..log.log_end);
            let is_outdated = self
                .covering
                .is_some_and(|it| ticket.source_epoch < it.source_epoch);
            // With ids, the next fetch tells a new topic from one that has lost records.
            if end < log.log_end && !is_outdated && !tail.connection.by_id {
                self.stop_at_tail(end, ticket, log);
            }
            return;
        }
        self.is_out_of_range = false;
        if self.first.is_none() {
            self.source_start = Some(start);
        } else if start > ticket.offset && may_skip(log) {
            // Nothing is deleted before a fetch succeeds, since only that checks the topic's id.
            self.skip_to = start;
        } else if start > ticket.offset {
            let end = ticket.offset;
            self.stop = Some(Stop::RanAhead { end, start });
        } else if end < ticket.offset {
            self.stop = Some(Stop::LostRecords {
                from: Some(end),
                end: ticket.offset,
            });
        }
    }

    /// Decides what to do with the `records` of a fetch, which may end in a partial batch.
    pub fn on_fetched<'a>(
        &mut self,
        ticket: &MirrorTicket,
        records: &'a [u8],
        log: &MirrorView,
        now: Timestamp,
    ) -> CopyAction<'a> {
        if ticket.rereads
            || !self.is_current(ticket, log)
            || self
                .tail
                .as_mut()
                .is_some_and(|it| !it.admits(records, now))
        {
            return CopyAction::Ignore;
        }
        self.copy(ticket, records, log, now).unwrap_or_else(|stop| {
            self.stop = Some(stop);
            CopyAction::Ignore
        })
    }

    fn copy<'a>(
        &mut self,
        ticket: &MirrorTicket,
        records: &'a [u8],
        log: &MirrorView,
        now: Timestamp,
    ) -> Result<CopyAction<'a>, Stop> {
        let found = NewBatches::of(records, ticket.offset, log.log_end)?;
        let skips = self.is_skipping(log) && log.log_end < found.base;
        if skips && found.base < log.log_end.plus(log.open_transactions as i64) {
            let (end, start) = (log.log_end, ticket.offset);
            return Err(Stop::RanAhead { end, start });
        }
        if self.must_empty(log) {
            self.min_start = log.log_end;
            return Ok(CopyAction::Ignore);
        }
        if !skips && self.may_miss_tombstones(ticket, &found, log, now) {
            self.recheck = Some(Recheck::new(ticket.source_epoch, ticket.offset));
            return Ok(CopyAction::Ignore);
        }
        if !self.is_covered(found.last_epoch) {
            return Ok(CopyAction::Commit(CopiedEpoch {
                leader_epoch: self.leader_epoch,
                source_epoch: found.last_epoch.unwrap_or(LeaderEpoch::UNKNOWN),
                start: ticket.offset,
                caught_up_at: self.complete_as_of(log, now).unwrap_or(now),
            }));
        }
        if skips {
            self.min_start = ticket.offset;
            return Ok(CopyAction::Skip(found.bytes));
        }
        Ok(CopyAction::Append(found.bytes))
    }

    /// Whether the source may have compacted away a tombstone or marker that applies to records
    /// already copied. It keeps tombstones and markers for `delete.retention.ms`.
    #[cfg_attr(feature = "mutations", without(MirrorIgnoresCompactionLag => false))]
    fn may_miss_tombstones(
        &self,
        ticket: &MirrorTicket,
        found: &NewBatches,
        log: &MirrorView,
        now: Timestamp,
    ) -> bool {
        let Some((gaps_until, retention_ms)) = found.gaps_until.zip(log.delete_retention_ms) else {
            return false;
        };
        let is_late = |at| now.millis_since(at) > retention_ms;
        let allows = |it: &Recheck| it.allows(found.bytes, ticket.offset..gaps_until);
        self.has_copied(log)
            && self.complete_as_of(log, now).is_some_and(is_late)
            && !self.recheck(ticket.source_epoch).is_some_and(allows)
    }

    /// Handles the answer to a fetch whose ticket `rereads`.
    ///
    /// # Errors
    /// If a batch is damaged. The fetch is then repeated.
    #[cfg_attr(feature = "mutations", without(
        MirrorStopsWithoutComparing => before self.stop = Some(Stop::Vanished { offset: log.log_start })
    ))]
    pub fn on_reread(
        &mut self,
        ticket: &MirrorTicket,
        read: &Reread<'_>,
        log: &MirrorView,
    ) -> Result<(), Unreadable> {
        let is_current = ticket.rereads && self.is_current(ticket, log);
        if let Some(tail) = self
            .tail
            .as_mut()
            .filter(|it| is_current && it.phase != Phase::Passed)
        {
            if let Some(offset) = tail.on_reread(read.ours, read.theirs, log.log_start)? {
                self.stop_at_tail(offset, ticket, log);
            }
            return Ok(());
        }
        let Some(recheck) = self.recheck.as_mut().filter(|_| is_current) else {
            return Ok(());
        };
        if !log.own_retention {
            self.min_start = self.min_start.max(read.source_start.min(log.log_end));
        }
        let start = log
            .log_start
            .max(self.min_start)
            .max(self.first.unwrap_or_default());
        self.stop = recheck.on_reread(read, start..log.log_end)?;
        (self.source_end, self.error) = (Some(read.source_end.max(log.log_end)), None);
        Ok(())
    }

    /// Returns the offset to which the log start must rise together with the high watermark, while
    /// this replica leads in `leader_epoch`.
    #[must_use]
    pub fn min_start(&self, leader_epoch: LeaderEpoch) -> Option<Offset> {
        (leader_epoch == self.leader_epoch).then_some(self.min_start)
    }

    /// Returns a time before which none of the records that the log lacks was written. The last
    /// record's timestamp counts too, since a new leader knows only the time in its entry.
    fn complete_as_of(&self, log: &MirrorView, now: Timestamp) -> Option<Timestamp> {
        let latest = log.latest_timestamp.filter(|latest| *latest <= now);
        self.caught_up_at.max(latest)
    }

    /// Whether the committed entries allow appending batches up to the source's epoch `last`.
    #[cfg_attr(feature = "mutations", without(
        MirrorAppendsBeforeEpoch if self.first.is_some() => true
    ))]
    fn is_covered(&self, last: Option<LeaderEpoch>) -> bool {
        let Some(last) = last else {
            return self.first.is_some();
        };
        let own = self
            .covering
            .filter(|it| it.leader_epoch == self.leader_epoch);
        own.is_some_and(|entry| entry.source_epoch >= last)
    }

    /// Notes that the controllers have committed `entry`.
    pub fn on_committed(&mut self, entry: &CopiedEpoch) {
        if entry.leader_epoch != self.leader_epoch {
            return;
        }
        self.first.get_or_insert(entry.start);
        self.caught_up_at.get_or_insert(entry.caught_up_at);
        if !self.is_covered(Some(entry.source_epoch)) {
            self.covering = Some(*entry);
        }
    }

    /// Notes the source's log start and high watermark from a fetch, once its records are appended.
    pub fn on_appended(
        &mut self,
        ticket: &MirrorTicket,
        (source_start, source_end): (Offset, Offset),
        log_end: Offset,
        now: Timestamp,
    ) {
        self.checked_in = Some(ticket.source_epoch);
        self.error = None;
        self.recheck
            .take_if(|it| it.source_epoch != ticket.source_epoch || it.is_exhausted(log_end));
        self.source_start = Some(source_start);
        // A new leader of the source may report a lower high watermark than its predecessor did.
        self.source_end = Some(source_end.max(log_end));
        if let Some((_, at)) = self.target.take_if(|(end, _)| *end <= log_end) {
            self.caught_up_at = Some(at);
        }
        if source_end <= log_end {
            (self.caught_up_at, self.target) = (Some(now), None);
        } else {
            self.target.get_or_insert((source_end, now));
        }
    }

    /// Returns the offset to which the log start should rise. Only replicated records are deleted,
    /// so it does not exceed the high watermark.
    #[must_use]
    #[cfg_attr(feature = "mutations", without(MirrorKeepsLogStart => let own_retention = true))]
    pub fn log_start(&self, own_retention: bool, high_watermark: Offset) -> Offset {
        let followed = self.source_start.filter(|_| !own_retention);
        let start = self.first.max(followed).unwrap_or(Offset::ZERO);
        start.min(high_watermark)
    }

    /// Notes why a request to the source failed, until a fetch succeeds.
    pub fn on_error(&mut self, cause: &str) {
        self.error = Some(cause.to_owned());
        self.check_tail_again();
    }

    /// Returns why the partition is not being copied.
    #[must_use]
    pub fn error(&self) -> Option<String> {
        let stop = self.stop.as_ref().map(Stop::to_string);
        stop.or_else(|| self.error.clone())
    }

    /// Returns the source's high watermark, once a fetch has succeeded in this leader epoch.
    #[must_use]
    pub fn source_end(&self) -> Option<Offset> {
        self.source_end
    }

    /// Returns the time since the log last had all that the source had. It is 0 while the partition
    /// keeps up, and grows while the source is away.
    #[must_use]
    pub fn lag_ms(&self, log: &MirrorView, now: Timestamp) -> u64 {
        // A new leader of an idle partition knows only when its last record was written, which is
        // not a lag unless the source turns out to be ahead or away.
        let has_asked = self.source_end.is_some() || self.error.is_some();
        let as_of = self.complete_as_of(log, now).filter(|_| has_asked);
        let lag = now.millis_since(as_of.unwrap_or(self.began));
        match self.source_end == Some(log.log_end) && lag <= CAUGHT_UP_MS {
            true => 0,
            false => lag.max(0).unsigned_abs(),
        }
    }
}

/// Whether the mirror would have deleted the records below the source's start anyway.
#[cfg_attr(feature = "mutations", without(MirrorStopsAtRetention => false))]
fn may_skip(log: &MirrorView) -> bool {
    !log.own_retention
}

/// The whole batches of a fetch that the log does not have yet.
struct NewBatches<'a> {
    bytes: &'a [u8],
    /// The source's leader epoch of the last batch.
    last_epoch: Option<LeaderEpoch>,
    /// The offset that was fetched, or the base of a batch with records that contains it.
    base: Offset,
    /// An offset above the last gap in these batches, or `None` if they have no gap.
    gaps_until: Option<Offset>,
}

impl<'a> NewBatches<'a> {
    /// Reads the batch headers in the answer to a fetch from `from`.
    fn of(records: &'a [u8], from: Offset, log_end: Offset) -> Result<Self, Stop> {
        let (mut begin, mut end, mut next) = (0, 0, from);
        let (mut last_epoch, mut base, mut gaps_until) = (None, from, None);
        for batch in batches(records) {
            let batch = match batch {
                Ok(batch) => batch,
                Err(BatchError::BadMagic(magic)) if last_epoch.is_none() => {
                    return Err(Stop::UnsupportedFormat {
                        offset: from,
                        magic,
                    });
                }
                // The next fetch begins with this batch.
                Err(_) => break,
            };
            end += batch.size();
            if last_epoch.is_none() && batch.next_offset() <= from {
                begin = end;
                continue;
            }
            if batch.base_offset() < log_end && batch.record_count() > 0 {
                return Err(Stop::LostRecords {
                    from: Some(batch.base_offset()),
                    end: log_end,
                });
            }
            if batch.record_count() > 0 {
                base = base.min(batch.base_offset());
            }
            if batch.record_count() <= batch.last_offset_delta() {
                gaps_until = Some(batch.next_offset().max(from));
            } else if batch.base_offset() > next {
                gaps_until = Some(batch.base_offset().max(from));
            }
            (next, last_epoch) = (batch.next_offset(), Some(batch.leader_epoch()));
        }
        Ok(Self {
            bytes: &records[begin..end],
            last_epoch,
            base,
            gaps_until,
        })
    }
}
