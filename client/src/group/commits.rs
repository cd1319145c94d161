//! Tracking of pending and completed offset commits.
//!
//! Invariant: only one commit request is in flight, so an older offset never overwrites a newer
//! one.

use std::collections::BTreeMap;

use kuorum_protocol::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse,
};
use kuorum_protocol::{ErrorCode, LeaderEpoch, TopicId};

use crate::consumer::TopicPartition;
use crate::coordinator::worst;

/// A consumer's position in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    /// The offset of the next record.
    pub(crate) offset: i64,
    /// The leader epoch of the record before `offset`, or −1.
    pub(crate) epoch: LeaderEpoch,
    /// The id of the topic that the offset belongs to, or zero if it is unknown.
    pub(crate) topic_id: TopicId,
}

pub(crate) type Positions = BTreeMap<TopicPartition, Position>;

/// The sequence number of a commit call.
pub(super) type Number = u64;

#[derive(Debug, Default)]
pub(super) struct Commits {
    /// The offsets to send in the next request.
    wanted: Positions,
    /// The offsets of the in-flight request.
    in_flight: Option<Positions>,
    /// The last known committed offsets.
    kept: Positions,
    last: Number,
    /// Calls that request an offset commit are numbered in order. This is the number of the latest
    /// call whose offsets have been sent in an OffsetCommit request.
    sent: Number,
    /// Commit calls are numbered in order. All those up to this number have completed, successfully
    /// or not.
    settled: Number,
    /// The result of the commit calls that completed most recently. `ErrorCode::None` means
    /// success.
    outcome: ErrorCode,
}

impl Commits {
    /// Queues offsets for commit, replacing any queued offsets of the same partitions. Returns the
    /// number of this call.
    pub(super) fn want(&mut self, positions: Positions) -> Number {
        self.last += 1;
        for (partition, position) in positions {
            let in_flight = self.in_flight.as_ref();
            let latest = in_flight
                .and_then(|positions| positions.get(&partition))
                .or(self.kept.get(&partition));
            if latest == Some(&position) {
                self.wanted.remove(&partition);
            } else {
                self.wanted.insert(partition, position);
            }
        }
        if self.is_idle() {
            self.settle(ErrorCode::None);
        }
        self.last
    }

    /// Remembers the offset that the group has committed for a partition, as fetched from the
    /// coordinator. `None` means that the group has no committed offset for it.
    pub(super) fn know(&mut self, partition: &TopicPartition, position: Option<Position>) {
        match position {
            Some(position) => self.kept.insert(partition.clone(), position),
            None => self.kept.remove(partition),
        };
    }

    /// Returns whether no commit is queued or in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.wanted.is_empty() && self.in_flight.is_none()
    }

    /// Returns whether a commit for this partition is queued or in flight.
    pub(super) fn is_pending(&self, partition: &TopicPartition) -> bool {
        let mut pending = self.in_flight.iter().chain([&self.wanted]);
        pending.any(|positions| positions.contains_key(partition))
    }

    /// Returns the number of the latest commit call whose offsets were sent. This number also
    /// identifies the latest OffsetCommit request.
    pub(super) fn sent(&self) -> Number {
        self.sent
    }

    /// Returns whether the OffsetCommit request that covers the commit calls up to number `sent` is
    /// still in flight.
    pub(super) fn awaits(&self, sent: Number) -> bool {
        self.in_flight.is_some() && self.sent == sent
    }

    /// Returns the result of a commit call, or `None` while it is pending.
    pub(super) fn outcome(&self, number: Number) -> Option<Result<(), ErrorCode>> {
        (self.settled >= number).then_some(match self.outcome {
            ErrorCode::None => Ok(()),
            code => Err(code),
        })
    }

    fn settle(&mut self, outcome: ErrorCode) {
        self.settled = match self.wanted.is_empty() {
            true => self.last,
            false => self.sent,
        };
        self.outcome = outcome;
    }

    /// Marks the queued offsets as in flight and returns them. Returns `None` if none are queued or
    /// a request is already in flight.
    pub(super) fn send(&mut self) -> Option<Vec<OffsetCommitRequestTopic>> {
        if self.wanted.is_empty() || self.in_flight.is_some() {
            return None;
        }
        let positions = std::mem::take(&mut self.wanted);
        let all: Vec<_> = positions.iter().collect();
        let topics = all
            .chunk_by(|(one, first), (two, second)| {
                (&one.topic, first.topic_id) == (&two.topic, second.topic_id)
            })
            .map(|of_topic| OffsetCommitRequestTopic {
                name: of_topic[0].0.topic.to_string(),
                partitions: of_topic
                    .iter()
                    .map(|(at, position)| part(at, **position))
                    .collect(),
                topic_id: of_topic[0].1.topic_id.0,
            })
            .collect();
        self.in_flight = Some(positions);
        self.sent = self.last;
        Some(topics)
    }

    /// Completes the in-flight request successfully.
    pub(super) fn done(&mut self) {
        self.kept.extend(self.in_flight.take().unwrap_or_default());
        self.settle(ErrorCode::None);
    }

    /// Requeues the in-flight offsets for a retry, except where newer ones are queued.
    pub(super) fn again(&mut self) {
        let newer = std::mem::take(&mut self.wanted);
        self.wanted = self.in_flight.take().unwrap_or_default();
        self.wanted.extend(newer);
    }

    /// Fails the in-flight request with `code`.
    pub(super) fn refuse(&mut self, code: ErrorCode) {
        self.in_flight = None;
        self.settle(code);
    }

    /// Fails all queued and in-flight commits with `code`, and forgets the known committed offsets.
    pub(super) fn give_up(&mut self, code: ErrorCode) {
        let failed = !self.is_idle();
        self.wanted.clear();
        self.in_flight = None;
        self.kept.clear();
        if failed {
            self.settle(code);
        }
    }
}

fn part(at: &TopicPartition, position: Position) -> OffsetCommitRequestPartition {
    OffsetCommitRequestPartition {
        partition_index: at.partition,
        committed_offset: position.offset,
        committed_leader_epoch: position.epoch.0,
        committed_metadata: Some(String::new()),
    }
}

/// Returns one error code for a whole OffsetCommit response. Among the partitions' codes, a
/// non-retriable error takes precedence over a retriable one.
pub(super) fn code_of(response: &OffsetCommitResponse) -> ErrorCode {
    let parts = response.topics.iter().flat_map(|topic| &topic.partitions);
    match worst(parts.map(|part| part.error_code)) {
        // Treat a missing topic alike whether the request used its name or its id.
        ErrorCode::UnknownTopicId => ErrorCode::UnknownTopicOrPartition,
        code => code,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(partition: i32, offset: i64) -> Positions {
        let epoch = LeaderEpoch(2);
        [(
            TopicPartition::new("t", partition),
            Position {
                offset,
                epoch,
                topic_id: TopicId::ZERO,
            },
        )]
        .into()
    }

    /// Returns the next request's contents as (partition, offset).
    fn sent(commits: &mut Commits) -> Vec<(i32, i64)> {
        let topics = commits.send().unwrap_or_default();
        let parts = topics.iter().flat_map(|topic| &topic.partitions);
        parts
            .map(|part| (part.partition_index, part.committed_offset))
            .collect()
    }

    #[test]
    fn only_changed_offsets_are_sent_one_request_at_a_time() {
        let mut commits = Commits::default();
        let first = commits.want(at(0, 5));
        assert_eq!(
            (sent(&mut commits), commits.outcome(first)),
            (vec![(0, 5)], None)
        );
        let second = commits.want([at(0, 5), at(1, 7)].into_iter().flatten().collect());
        assert_eq!(sent(&mut commits), [], "one is under way");
        commits.done();
        assert_eq!(
            (commits.outcome(first), commits.outcome(second)),
            (Some(Ok(())), None)
        );
        assert_eq!(sent(&mut commits), [(1, 7)], "5 is committed");
        commits.done();
        let third = commits.want(at(1, 7));
        assert_eq!(
            (commits.is_idle(), commits.outcome(third)),
            (true, Some(Ok(())))
        );
        // After a backward seek, the lower offset is committed.
        commits.want(at(1, 3));
        assert_eq!(sent(&mut commits), [(1, 3)]);
    }

    #[test]
    fn what_failed_is_sent_again_unless_there_is_something_newer() {
        let mut commits = Commits::default();
        commits.want([at(0, 5), at(1, 5)].into_iter().flatten().collect());
        commits.send();
        let last = commits.want(at(0, 9));
        commits.again();
        assert_eq!(sent(&mut commits), [(0, 9), (1, 5)]);
        commits.refuse(ErrorCode::TopicAuthorizationFailed);
        assert_eq!(
            commits.outcome(last),
            Some(Err(ErrorCode::TopicAuthorizationFailed))
        );
        commits.want(at(0, 9));
        let given_up = commits.want(at(0, 10));
        commits.give_up(ErrorCode::UnknownMemberId);
        assert!(commits.is_idle());
        assert_eq!(
            commits.outcome(given_up),
            Some(Err(ErrorCode::UnknownMemberId))
        );
    }

    #[test]
    fn the_most_significant_error_is_reported() {
        use ErrorCode::{IllegalGeneration, None, NotCoordinator};
        use kuorum_protocol::messages::offset_commit::{
            OffsetCommitResponsePartition, OffsetCommitResponseTopic,
        };
        for (codes, expected) in [
            (&[None, None][..], None),
            (&[None, NotCoordinator], NotCoordinator),
            (
                &[NotCoordinator, IllegalGeneration, None],
                IllegalGeneration,
            ),
        ] {
            let partitions = codes.iter().map(|code| OffsetCommitResponsePartition {
                error_code: code.code(),
                ..OffsetCommitResponsePartition::default()
            });
            let topic = OffsetCommitResponseTopic {
                partitions: partitions.collect(),
                ..OffsetCommitResponseTopic::default()
            };
            let response = OffsetCommitResponse {
                topics: vec![topic],
                ..OffsetCommitResponse::default()
            };
            assert_eq!(code_of(&response), expected);
        }
    }
}
