//! The consumer's state for one assigned partition.

use std::time::Duration;

use kuorum_protocol::{LeaderEpoch, TopicId};
use kuorum_transport::Instant;

use super::TopicPartition;
use super::batches::{Fetched, PollBatch};
use super::position::FetchPosition;
use crate::cluster::View;
use crate::error::{ClientError, ConsumeError};

#[derive(Debug)]
pub(super) struct Assigned {
    pub(super) fetch_position: FetchPosition,
    /// The id of the topic that the position belongs to, or zero until it is known.
    pub(super) topic_id: TopicId,
    /// If the topic was deleted and recreated while it was being consumed, the id of the deleted
    /// topic.
    pub(super) former_topic_id: Option<TopicId>,
    /// Whether `TopicRecreated` has been reported to the application.
    pub(super) recreation_reported: bool,
    /// A counter that changes whenever this partition's in-flight requests become obsolete, for
    /// example after a seek. Responses to requests that were sent under an older value are ignored.
    pub(super) generation: u64,
    /// The broker and the send time of the in-flight request.
    pub(super) in_flight: Option<(i32, Instant)>,
    /// Whether the last fetch succeeded.
    pub(super) is_responding: bool,
    /// When the partition was first found missing from the metadata.
    pub(super) missing_since: Option<Instant>,
    pub(super) paused: bool,
    /// No request is sent before this time.
    pub(super) retry_at: Instant,
    /// The leader epoch of the record before the position, or −1.
    pub(super) last_epoch: LeaderEpoch,
    /// The high watermark or last stable offset from the last fetch.
    pub(super) readable_end: Option<i64>,
    /// Fetched records that have not been returned to the application yet. The partition is not
    /// fetched again until they all have been.
    pub(super) fetched: Option<Fetched>,
    /// The arrival number of the fetch response that the buffered data came from. Data with the
    /// lowest number is delivered first.
    pub(super) turn: u64,
    pub(super) read_replica: Option<ReadReplica>,
}

/// The preferred read replica to which the leader redirected this consumer (KIP-392).
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadReplica {
    pub(super) broker: i32,
    /// The leader epoch in which the leader named this read replica. The replica is used only
    /// during that epoch, and for at most `metadata.max.age.ms`.
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) until: Instant,
}

impl Assigned {
    /// Returns the broker to fetch from: the preferred read replica if valid, otherwise the leader.
    pub(super) fn source(&self, at: &TopicPartition, view: &View, now: Instant) -> Option<i32> {
        let (leader, epoch) = view.leader(&at.topic, at.partition)?;
        let holds = |it: &ReadReplica| it.leader_epoch == epoch && now < it.until;
        Some(
            self.read_replica
                .filter(holds)
                .map_or(leader, |it| it.broker),
        )
    }

    /// Returns whether the topic was recreated, which is the case if its id in the metadata
    /// (`current`) differs from the stored id. If no id is stored yet, stores `current`.
    pub(super) fn is_replaced(&mut self, current: TopicId) -> bool {
        if self.topic_id.is_zero() {
            self.topic_id = current;
        }
        !current.is_zero() && current != self.topic_id
    }

    pub(super) fn position(&self) -> Option<i64> {
        match self.fetch_position {
            FetchPosition::At(offset) => Some(offset),
            FetchPosition::Unknown(_) => None,
        }
    }

    /// Returns whether to report to the application now that this partition does not exist. The
    /// first report comes only after the partition has been missing for `stall_timeout`, because a
    /// new topic takes a moment to reach every broker. The report is then repeated once per
    /// `stall_timeout`.
    pub(super) fn stays_missing(
        &mut self,
        why: &ClientError,
        now: Instant,
        stall_timeout: Duration,
    ) -> bool {
        let since = self.missing_since.take().unwrap_or(now);
        if why.is_retriable() {
            return false;
        }
        let is_due = now >= since + stall_timeout;
        self.missing_since = Some(if is_due { now } else { since });
        is_due
    }

    pub(super) fn has_records(&self) -> bool {
        self.fetched.is_some() && !self.paused
    }

    pub(super) fn has_open_batch(&self) -> bool {
        self.fetched.as_ref().is_some_and(Fetched::is_open)
    }

    /// Moves buffered records into `out`. On error, the remaining data is dropped and fetched
    /// again.
    pub(super) fn drain_into(
        &mut self,
        at: &TopicPartition,
        out: &mut PollBatch,
    ) -> Result<(), ConsumeError> {
        let Some(mut fetched) = self.fetched.take_if(|_| !self.paused) else {
            return Ok(());
        };
        let read = fetched.read(at, self.topic_id, out);
        self.fetch_position = FetchPosition::At(fetched.next);
        self.last_epoch = fetched.epoch.unwrap_or(self.last_epoch);
        self.fetched = (read.is_ok() && !fetched.is_empty()).then_some(fetched);
        read
    }
}
