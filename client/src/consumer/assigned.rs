//! What the consumer knows of one assigned partition.

use std::time::Duration;

use kuorum_protocol::{LeaderEpoch, TopicId};
use kuorum_transport::Instant;

use super::TopicPartition;
use super::batches::{Fetched, Handout};
use super::position::Place;
use crate::cluster::View;
use crate::error::{ClientError, ConsumeError};

#[derive(Debug)]
pub(super) struct Assigned {
    pub(super) place: Place,
    /// The topic that the position is in; zero until it is known.
    pub(super) topic_id: TopicId,
    /// The deleted topic of the same name that was read before.
    pub(super) former_topic_id: Option<TopicId>,
    /// The application has had an error that says that the topic was created again.
    pub(super) recreation_reported: bool,
    /// What is under way for an older one is ignored when it comes.
    pub(super) generation: u64,
    /// Who is being asked, and since when.
    pub(super) asking: Option<(i32, Instant)>,
    /// Whether whoever leads it answered the last question.
    pub(super) answers: bool,
    /// Since when the metadata says that there is no such partition.
    pub(super) missing_since: Option<Instant>,
    pub(super) paused: bool,
    /// Not asked before.
    pub(super) retry_at: Instant,
    /// The epoch of the log just before the position, or −1.
    pub(super) last_epoch: LeaderEpoch,
    /// The end of what may be read, as last heard.
    pub(super) readable_end: Option<i64>,
    /// Nothing more is fetched until this is handed out.
    pub(super) fetched: Option<Fetched>,
    /// The lowest is handed out first. The partitions of one response have the same.
    pub(super) turn: u64,
    pub(super) read_replica: Option<ReadReplica>,
}

/// The follower that a leader has sent this consumer to (KIP-392).
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadReplica {
    pub(super) broker: i32,
    /// It is read from while that leader epoch lasts, and for `metadata.max.age.ms`.
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) until: Instant,
}

impl Assigned {
    /// The broker to ask next: the leader, or the follower that it has named.
    pub(super) fn source(&self, at: &TopicPartition, view: &View, now: Instant) -> Option<i32> {
        let (leader, epoch) = view.leader(&at.topic, at.partition)?;
        let holds = |it: &ReadReplica| it.leader_epoch == epoch && now < it.until;
        Some(
            self.read_replica
                .filter(holds)
                .map_or(leader, |it| it.broker),
        )
    }

    /// Whether the name now belongs to another topic. The first id that is heard is adopted.
    pub(super) fn is_replaced(&mut self, current: TopicId) -> bool {
        if self.topic_id.is_zero() {
            self.topic_id = current;
        }
        !current.is_zero() && current != self.topic_id
    }

    pub(super) fn position(&self) -> Option<i64> {
        match self.place {
            Place::At(offset) => Some(offset),
            Place::Unknown(_) => None,
        }
    }

    /// Whether to report a partition that is not there: once per `patience`, and not at first,
    /// because a new topic takes a moment to reach every broker.
    pub(super) fn stays_missing(
        &mut self,
        why: &ClientError,
        now: Instant,
        patience: Duration,
    ) -> bool {
        let since = self.missing_since.take().unwrap_or(now);
        if why.is_retriable() {
            return false;
        }
        let is_due = now >= since + patience;
        self.missing_since = Some(if is_due { now } else { since });
        is_due
    }

    pub(super) fn has_records(&self) -> bool {
        self.fetched.is_some() && !self.paused
    }

    pub(super) fn has_open_batch(&self) -> bool {
        self.fetched.as_ref().is_some_and(Fetched::is_open)
    }

    /// After an error the rest is dropped, to be fetched again.
    pub(super) fn hand_out(
        &mut self,
        at: &TopicPartition,
        out: &mut Handout,
    ) -> Result<(), ConsumeError> {
        let Some(mut fetched) = self.fetched.take_if(|_| !self.paused) else {
            return Ok(());
        };
        let read = fetched.read(at, self.topic_id, out);
        self.place = Place::At(fetched.next);
        self.last_epoch = fetched.epoch.unwrap_or(self.last_epoch);
        self.fetched = (read.is_ok() && !fetched.is_empty()).then_some(fetched);
        read
    }
}
