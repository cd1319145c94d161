//! The follower's state for one partition: truncate to where the log diverges from the leader's,
//! compare the last batch if the log was just opened, then fetch. After a successful fetch, the
//! follower may [stream](crate::stream).
//!
//! Invariant: every new leader epoch starts in the `Truncating` phase, even under the same leader
//! (KAFKA-7164). A response is ignored if the leader epoch or the log end has changed, or the log
//! has been truncated, since its request was sent.

#[cfg(test)]
mod tests;

use std::time::Duration;

use kuorum_protocol::{BrokerId, LeaderEpoch, Monotonic, Offset};

use crate::assignment::Durability;
use crate::stream::StreamId;

/// The state of the local log that the follower's decisions depend on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogView {
    pub log_start: Offset,
    pub log_end: Offset,
    pub flushed_end: Offset,
    pub high_watermark: Offset,
    /// The newest leader epoch in the log, or `None` if it has none.
    pub latest_epoch: Option<LeaderEpoch>,
}

/// Identifies one request from a follower to its leader. The caller passes it back with the
/// response, so that stale responses can be recognized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    pub leader_epoch: LeaderEpoch,
    /// A counter that is incremented whenever the follower's log is truncated or discarded, or its
    /// stream ends, so that responses to earlier requests can be recognized as stale.
    pub generation: u64,
    /// The log end at the time of a fetch, or −1 for an `OffsetsForLeaderEpoch` request.
    pub offset: Offset,
    /// Whether the fetch asks for the log's last batch again, to compare it with the leader's.
    pub compares: bool,
    /// The epoch that an `OffsetsForLeaderEpoch` request asks about, or the last fetched epoch that
    /// a fetch carries; −1 if there is none.
    pub epoch: LeaderEpoch,
}

impl Ticket {
    /// Returns the ticket for records that the leader streamed without a request. `offset` is where
    /// the leader began reading them.
    #[must_use]
    pub fn of_frame(stream: StreamId, offset: Offset) -> Self {
        Self {
            leader_epoch: stream.leader_epoch,
            generation: stream.generation,
            offset,
            compares: false,
            epoch: LeaderEpoch::UNKNOWN,
        }
    }

    /// Returns the id of the replication stream that this ticket belongs to.
    #[must_use]
    pub fn stream(&self) -> StreamId {
        StreamId {
            leader_epoch: self.leader_epoch,
            generation: self.generation,
        }
    }
}

/// The next request to send to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FollowerStep {
    /// Send `OffsetsForLeaderEpoch` to find where `epoch` ends in the leader's log.
    EpochEnd {
        leader: BrokerId,
        epoch: LeaderEpoch,
        current_leader_epoch: LeaderEpoch,
        ticket: Ticket,
    },
    /// Fetch from `offset`. This also tells the leader that the follower has all earlier records.
    Fetch {
        leader: BrokerId,
        offset: Offset,
        last_fetched_epoch: Option<LeaderEpoch>,
        current_leader_epoch: LeaderEpoch,
        log_start: Offset,
        ticket: Ticket,
    },
    /// The follower sends no request for now, because there is no leader, its fetched records are
    /// not flushed yet, or it is backing off after an error.
    Nothing,
}

impl FollowerStep {
    /// Returns the ticket of the request, if there is a request.
    #[must_use]
    pub fn ticket(&self) -> Option<Ticket> {
        match self {
            Self::EpochEnd { ticket, .. } | Self::Fetch { ticket, .. } => Some(*ticket),
            Self::Nothing => None,
        }
    }
}

/// The truncation that a response requires.
#[must_use]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TruncationAction {
    /// Leave the log as it is, for example because the leader's response is stale, or because
    /// another request is needed to find where the logs diverge.
    None,
    /// Truncate the log and its leader epoch entries to this offset. Do so even if the log already
    /// ends there, because an epoch entry may still need to be removed.
    To(Offset),
    /// Discard the log and restart it at this offset, moving the high watermark there too
    /// (KAFKA-9491). Used when the log shares nothing with the leader's, or ends before the
    /// leader's starts.
    Restart(Offset),
}

/// The kind of error that a fetch returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchFailure {
    /// OFFSET_OUT_OF_RANGE, with the leader's log start offset if the response included it.
    OutOfRange { leader_log_start: Option<Offset> },
    /// OFFSET_MOVED_TO_TIERED_STORAGE: the leader has the records only in the archive.
    MovedToArchive,
    /// FENCED_LEADER_EPOCH, NOT_LEADER_OR_FOLLOWER or `UNKNOWN_TOPIC_*`: wait for newer metadata.
    WaitForMetadata,
    /// Any other error: retry.
    Retry,
}

impl FetchFailure {
    /// Classifies a partition's error code in a `Fetch` or `OffsetForLeaderEpoch` response.
    #[must_use]
    pub fn from_error(code: i16, leader_log_start: Option<Offset>) -> Self {
        match code {
            1 => Self::OutOfRange { leader_log_start },
            3 | 6 | 74 | 100 => Self::WaitForMetadata,
            109 => Self::MovedToArchive,
            _ => Self::Retry,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Truncating,
    Fetching,
}

/// Whether the local log has the same records as the leader's log wherever their leader epochs
/// agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum History {
    /// The log was just opened, and may have been restored from a disk snapshot.
    Unchecked,
    /// Records that differed from the leader's were truncated, and earlier records may differ too.
    Differs,
    Same,
}

/// The state of one follower replica during one leader epoch.
#[derive(Clone, Debug)]
pub struct Follower {
    leader: BrokerId,
    leader_epoch: LeaderEpoch,
    last_unclean_epoch: Option<LeaderEpoch>,
    phase: Phase,
    history: History,
    generation: u64,
    /// The generation of the last successful fetch, or `None` after a failure. Streaming is allowed
    /// only while this equals `generation`.
    fetched_in: Option<u64>,
    not_before: Monotonic,
}

/// The backoff before retrying after an error.
const BACKOFF: Duration = Duration::from_millis(100);
/// The backoff after an error that only newer metadata can resolve.
const METADATA_BACKOFF: Duration = Duration::from_millis(500);

impl Follower {
    /// Starts following `leader` in `leader_epoch`. `generation` is the truncation counter of the
    /// previous `Follower`. The new `Follower` continues with the next value, so that responses to
    /// its predecessor's requests are recognized as stale.
    #[must_use]
    pub fn new(leader: BrokerId, leader_epoch: LeaderEpoch, generation: u64) -> Self {
        Self {
            leader,
            leader_epoch,
            last_unclean_epoch: None,
            phase: Self::first_phase(),
            history: History::Same,
            generation: generation + 1,
            fetched_in: None,
            not_before: Monotonic::default(),
        }
    }

    /// Returns the initial phase. In a new leader epoch the follower checks for divergence before
    /// it fetches.
    #[cfg_attr(feature = "mutations", without(
        // Mutation tests inject the bugs named here on purpose. With each of them, the follower
        // starts fetching without first checking for divergence. `DivergenceIsProgress` is a bug in
        // how the leader handles a fetch from a diverged log. It is listed here because a correct
        // follower repairs its log first, and would never send the fetch that triggers the bug.
        NoTruncation | NoTruncatingPhase | DivergenceIsProgress => Phase::Fetching
    ))]
    fn first_phase() -> Phase {
        Phase::Truncating
    }

    /// Sets the leader epoch of the partition's last unclean election. If the local log's latest
    /// epoch is older than that, the log may still hold records that the election discarded.
    #[must_use]
    pub fn after_unclean(mut self, last_unclean_epoch: Option<LeaderEpoch>) -> Self {
        self.last_unclean_epoch = last_unclean_epoch;
        self
    }

    /// Makes the follower compare its last batch with the leader's before it appends.
    #[must_use]
    pub fn unchecked(mut self) -> Self {
        self.history = History::Unchecked;
        self
    }

    /// Returns the truncation needed before the first request to the leader.
    ///
    /// A log that has no records and no epochs, but a non-zero start offset, took that offset from
    /// an earlier leader. After an unclean election, the new leader may hold records before that
    /// offset, and there are no epochs to detect this with. Such a log therefore restarts at zero
    /// and learns its start offset from the current leader.
    ///
    /// `counted_on` is true if the replica is in the ISR or among the eligible leader replicas
    /// (ELR). Its log is then known to match the current leader's history, and is left alone.
    pub fn initial_truncation(&mut self, log: &LogView, counted_on: bool) -> TruncationAction {
        let holds_nothing = log.latest_epoch.is_none() && log.log_start == log.log_end;
        if holds_nothing
            && log.log_start > Offset::ZERO
            && self.last_unclean_epoch.is_some()
            && !counted_on
        {
            self.generation += 1;
            return TruncationAction::Restart(Offset::ZERO);
        }
        TruncationAction::None
    }

    #[must_use]
    pub fn leader(&self) -> BrokerId {
        self.leader
    }

    #[must_use]
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// Returns the counter that marks responses from before a truncation as stale. Pass it to
    /// `Follower::new` when this follower is replaced.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Returns whether the follower has yet to finish checking for divergence in this epoch.
    #[must_use]
    pub fn is_truncating(&self) -> bool {
        self.phase == Phase::Truncating
    }

    /// Returns whether the log was found to hold different records from the leader's under the same
    /// leader epoch, as after a restore from a disk snapshot. Records truncated from such a log may
    /// have been committed.
    #[must_use]
    pub fn has_other_history(&self) -> bool {
        self.history == History::Differs
    }

    /// Returns the next request to send. With `Flushed` durability the follower does not fetch
    /// until everything fetched so far is flushed, because the leader takes the next fetch as
    /// confirmation that those records are stored.
    #[must_use]
    pub fn next_step(&self, log: &LogView, durability: Durability, now: Monotonic) -> FollowerStep {
        if now < self.not_before {
            return FollowerStep::Nothing;
        }
        match (self.phase, log.latest_epoch) {
            (Phase::Truncating, Some(epoch)) => FollowerStep::EpochEnd {
                leader: self.leader,
                epoch,
                current_leader_epoch: self.leader_epoch,
                ticket: self.ticket(Offset::UNKNOWN, Some(epoch)),
            },
            // A log with no leader epochs has nothing to compare with the leader's log, so the
            // follower skips the divergence check and starts fetching.
            (Phase::Truncating, None) | (Phase::Fetching, _) => {
                if Self::awaits_flush(log, durability) {
                    return FollowerStep::Nothing;
                }
                let last_fetched_epoch = self.last_fetched_epoch(log);
                let compares = self.must_compare(log);
                FollowerStep::Fetch {
                    leader: self.leader,
                    offset: log.log_end.plus(-i64::from(compares)),
                    last_fetched_epoch,
                    current_leader_epoch: self.leader_epoch,
                    log_start: log.log_start,
                    ticket: Ticket {
                        compares,
                        ..self.ticket(log.log_end, last_fetched_epoch)
                    },
                }
            }
        }
    }

    /// Returns the progress report that starts or continues streaming from the leader. The report
    /// has the form of a fetch. Its offset is the end of the stored records, which is before the
    /// log end while a required flush is pending.
    ///
    /// Returns `None` until an ordinary fetch has succeeded, which shows that this log has not
    /// diverged from the leader's.
    #[must_use]
    pub fn next_report(&self, log: &LogView, durability: Durability) -> Option<FollowerStep> {
        let offset = match Self::awaits_flush(log, durability) {
            true => log.flushed_end,
            false => log.log_end,
        };
        let last_fetched_epoch = self.last_fetched_epoch(log);
        (self.fetched_in == Some(self.generation)).then(|| FollowerStep::Fetch {
            leader: self.leader,
            offset,
            last_fetched_epoch,
            current_leader_epoch: self.leader_epoch,
            log_start: log.log_start,
            ticket: self.ticket(offset, last_fetched_epoch),
        })
    }

    /// Ends the current stream, unless `ticket` belongs to an earlier one. Responses that still
    /// arrive for the ended stream are ignored. A new stream can start only after a successful
    /// fetch.
    pub fn end_stream(&mut self, ticket: &Ticket) {
        if ticket.leader_epoch == self.leader_epoch && ticket.generation == self.generation {
            self.generation += 1;
        }
    }

    fn must_compare(&self, log: &LogView) -> bool {
        self.history != History::Same && log.log_start < log.log_end
    }

    #[cfg_attr(feature = "mutations", without(FollowerReportsUnflushed => false))]
    fn awaits_flush(log: &LogView, durability: Durability) -> bool {
        durability == Durability::Flushed && log.flushed_end < log.log_end
    }

    /// Returns the newest leader epoch in the local log, which the follower sends in a fetch so
    /// that the leader can detect divergence (KIP-595). Returns `None` while the follower is still
    /// looking for where to truncate.
    #[cfg_attr(feature = "mutations", without(
        NoTruncation | StaleAnswersAppended | StaleFramesAppended => None
    ))]
    fn last_fetched_epoch(&self, log: &LogView) -> Option<LeaderEpoch> {
        match self.phase {
            Phase::Fetching => log.latest_epoch,
            Phase::Truncating => None,
        }
    }

    /// Returns whether a response answers the request that the follower would send now, and so is
    /// not stale. `ticket` identifies the request that the response belongs to.
    #[must_use]
    #[cfg_attr(feature = "mutations", without(
        StaleAnswersAppended => ticket.offset == Offset::UNKNOWN || ticket.offset == log.log_end
    ))]
    pub fn is_current(&self, ticket: &Ticket, log: &LogView) -> bool {
        ticket.leader_epoch == self.leader_epoch
            && ticket.generation == self.generation
            && (ticket.offset == Offset::UNKNOWN || ticket.offset == log.log_end)
    }

    /// Handles an `OffsetsForLeaderEpoch` response. The caller must first check `ticket` with
    /// `is_current`.
    ///
    /// `response` holds the leader's newest epoch that is not above the requested one, and that
    /// epoch's end offset. It is `None` if the leader has no such epoch. `own_end_of` performs the
    /// same lookup in the local log.
    pub fn on_epoch_end(
        &mut self,
        ticket: &Ticket,
        response: Option<(LeaderEpoch, Offset)>,
        log: &LogView,
        own_end_of: impl Fn(LeaderEpoch) -> Option<(LeaderEpoch, Offset)>,
    ) -> TruncationAction {
        if ticket.offset == Offset::UNKNOWN && self.phase != Phase::Truncating {
            return TruncationAction::None; // This duplicates a response that was already handled.
        }
        if log.latest_epoch > Some(self.leader_epoch) {
            // The log has a leader epoch that the controllers have not started yet. So its latest
            // records were written before the cluster was restored to an earlier state.
            let end = own_end_of(self.leader_epoch).map_or(log.log_start, |(_, end)| end);
            return self.on_other_history(end, log);
        }
        self.generation += 1;
        self.truncation_by_epochs(response, log, own_end_of)
    }

    /// Handles proof that the records from offset `start` on are not the leader's, whatever their
    /// leader epochs say. Returns how to truncate them. The remaining log is then checked against
    /// the leader's again.
    pub fn on_other_history(&mut self, start: Offset, log: &LogView) -> TruncationAction {
        self.generation += 1;
        (self.phase, self.history) = (Phase::Truncating, History::Differs);
        match start > log.log_start {
            true => TruncationAction::To(start),
            false => TruncationAction::Restart(Offset::ZERO),
        }
    }

    /// Ends the comparison of this log's last batch with the leader's copy, because the two are
    /// equal or cannot be compared.
    pub fn on_same_history(&mut self) {
        self.generation += 1;
        self.history = History::Same;
    }

    /// Invalidates the requests in flight, because the log is being discarded. The log never
    /// received some tombstones or transaction markers that the leader has since removed: it has
    /// [missed a purge](crate::history::Source).
    pub fn on_outdated(&mut self) {
        self.generation += 1;
    }

    /// Finds the truncation point from leader epochs, because the high watermark does not show
    /// where logs diverge (KIP-101).
    #[cfg_attr(feature = "mutations", without(
        TruncateToHighWatermark => { self.phase = Phase::Fetching; TruncationAction::To(log.high_watermark) }
    ))]
    fn truncation_by_epochs(
        &mut self,
        response: Option<(LeaderEpoch, Offset)>,
        log: &LogView,
        own_end_of: impl Fn(LeaderEpoch) -> Option<(LeaderEpoch, Offset)>,
    ) -> TruncationAction {
        let Some((epoch, leader_end)) = response else {
            // The leader's log has no leader epoch at or below the one that the follower asked
            // about, so epochs cannot show where the logs diverge. Truncate to the high watermark,
            // because only the records below it are known to match.
            self.phase = Phase::Fetching;
            return TruncationAction::To(log.high_watermark.max(log.log_start));
        };
        match own_end_of(epoch) {
            Some((own, own_end)) if own == epoch => {
                self.phase = Phase::Fetching;
                self.truncation_to(own_end.min(leader_end), log)
            }
            // The local log has no records of the epoch that the leader returned. Truncate to the
            // end of the closest older epoch in the local log, and then ask the leader where that
            // older epoch ends (KIP-279).
            Some((_, own_end)) => {
                self.phase = Phase::Truncating;
                self.truncation_to(own_end, log)
            }
            None => {
                self.phase = Phase::Fetching;
                self.truncation_to(leader_end, log)
            }
        }
    }

    /// Handles a fetch response that reports a diverging epoch, by returning to the truncation
    /// phase. The caller must first check with `is_current` that the response is not stale.
    pub fn on_diverging(
        &mut self,
        ticket: &Ticket,
        response: (LeaderEpoch, Offset),
        log: &LogView,
        own_end_of: impl Fn(LeaderEpoch) -> Option<(LeaderEpoch, Offset)>,
    ) -> TruncationAction {
        self.phase = Phase::Truncating;
        self.on_epoch_end(ticket, Some(response), log, own_end_of)
    }

    /// Handles a fetch response without divergence, whether or not it has records.
    pub fn on_fetched(&mut self) {
        (self.phase, self.history) = (Phase::Fetching, History::Same);
        self.fetched_in = Some(self.generation);
    }

    /// Handles a failed request to the leader. The caller must first check with `is_current` that
    /// the response is not stale.
    pub fn on_failure(
        &mut self,
        failure: FetchFailure,
        log: &LogView,
        now: Monotonic,
    ) -> TruncationAction {
        self.fetched_in = None;
        match failure {
            FetchFailure::OutOfRange {
                leader_log_start: Some(start),
            } if start > log.log_end => {
                self.generation += 1;
                self.phase = Phase::Fetching;
                TruncationAction::Restart(start)
            }
            // The leader no longer has its copy of this log's last batch on disk, so skip the
            // comparison.
            FetchFailure::OutOfRange {
                leader_log_start: Some(start),
            } if start == log.log_end && self.must_compare(log) => {
                self.on_same_history();
                TruncationAction::None
            }
            FetchFailure::MovedToArchive if self.must_compare(log) => {
                self.on_same_history();
                TruncationAction::None
            }
            // The fetch offset is out of range, either because the local log is longer than the
            // leader's or for an unknown reason. Ask the leader again where the two logs diverge.
            FetchFailure::OutOfRange { .. } => {
                self.generation += 1;
                self.restart_truncation();
                self.not_before = now + BACKOFF;
                TruncationAction::None
            }
            // The load that follows replaces the log, so responses still on their way are stale.
            FetchFailure::MovedToArchive => {
                self.generation += 1;
                self.not_before = now + BACKOFF;
                TruncationAction::None
            }
            FetchFailure::WaitForMetadata => {
                self.not_before = now + METADATA_BACKOFF;
                TruncationAction::None
            }
            FetchFailure::Retry => {
                self.not_before = now + BACKOFF;
                TruncationAction::None
            }
        }
    }

    #[cfg_attr(feature = "mutations", without(NoTruncation => {}))]
    fn restart_truncation(&mut self) {
        self.phase = Phase::Truncating;
    }

    /// Returns how to truncate the local log, given that it diverges from the leader's at offset
    /// `end`.
    ///
    /// After an unclean election, `end` may be at or before the local log start, because the leader
    /// may retain records that this replica has deleted. No local record is then known to match, so
    /// the whole log is discarded. It restarts at zero rather than at `end`, so that the follower
    /// learns the leader's start offset and fetches the earlier records too.
    ///
    /// This never discards the log of an in-sync or eligible leader replica, because an unclean
    /// election leaves only the new leader in the ISR.
    fn truncation_to(&self, end: Offset, log: &LogView) -> TruncationAction {
        if self.shares_nothing(end, log) {
            return TruncationAction::Restart(Offset::ZERO);
        }
        TruncationAction::To(end.min(log.log_end).max(log.log_start))
    }

    #[cfg_attr(feature = "mutations", without(CutStopsAtLogStart => false))]
    fn shares_nothing(&self, end: Offset, log: &LogView) -> bool {
        let was_compared = log.latest_epoch >= self.last_unclean_epoch;
        end < log.log_start || end == log.log_start && log.log_start > Offset::ZERO && !was_compared
    }

    fn ticket(&self, offset: Offset, epoch: Option<LeaderEpoch>) -> Ticket {
        Ticket {
            leader_epoch: self.leader_epoch,
            generation: self.generation,
            offset,
            compares: false,
            epoch: epoch.unwrap_or(LeaderEpoch::UNKNOWN),
        }
    }
}
