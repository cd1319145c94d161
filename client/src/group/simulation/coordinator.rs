//! The real coordinator, with an in-memory log and the broker's message conversions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kuorum_coordinator::group::consumer::topics::Topics;
use kuorum_coordinator::{
    Commit, Committer, Effects, FoundOffsets, Heartbeat, Join, Leaving, Machine, OffsetsQuery,
    Outcome, Partitions, Protocol, Response as Decided, Settings, Shard, Sync,
    TransactionalProducer, Write,
};
use kuorum_protocol::messages::consumer_group_heartbeat::{
    Assignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicPartitions,
};
use kuorum_protocol::messages::describe_groups::{
    DescribeGroupsResponse, DescribedGroup, DescribedGroupMember,
};
use kuorum_protocol::messages::heartbeat::HeartbeatResponse;
use kuorum_protocol::messages::join_group::{
    JoinGroupRequest, JoinGroupResponse, JoinGroupResponseMember,
};
use kuorum_protocol::messages::leave_group::LeaveGroupResponse;
use kuorum_protocol::messages::offset_commit::{
    OffsetCommitResponse, OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kuorum_protocol::messages::offset_fetch::{
    OffsetFetchResponse, OffsetFetchResponsePartition, OffsetFetchResponseTopic,
};
use kuorum_protocol::messages::sync_group::SyncGroupResponse;
use kuorum_protocol::{ErrorCode, LeaderEpoch, Now, Offset, ProducerEpoch, ProducerId, TopicId};
use uuid::Uuid;

use super::{GROUP, HEARTBEAT, MAX_POLL, SESSION, TOPICS};
use crate::group::membership::{GroupRequest, GroupResponse, millis};

pub(super) fn topic_id(name: &str) -> TopicId {
    TopicId(Uuid::from_u128(name.as_bytes()[0].into()))
}

/// How many partitions each topic has.
#[derive(Clone, Debug)]
pub(super) struct Catalogue(pub(super) BTreeMap<&'static str, i32>);

impl Topics for Catalogue {
    fn find(&self, name: &str) -> Option<(TopicId, i32)> {
        Some((topic_id(name), *self.0.get(name)?))
    }

    fn name(&self, id: TopicId) -> Option<&str> {
        self.0.keys().copied().find(|name| topic_id(name) == id)
    }

    fn each(&self, tell: &mut dyn FnMut(&str)) {
        self.0.keys().for_each(|name| tell(name));
    }
}

pub(super) struct Coordinator {
    pub(super) topics: Catalogue,
    /// The real group coordinator's state machine for one partition of `__consumer_offsets`. The
    /// simulation gives each request a `u64` id, which the coordinator returns with the response.
    shard: Shard<u64>,
    fx: Effects<u64>,
    log: Vec<Write>,
}

impl Coordinator {
    /// Creates a coordinator that knows the first topic in `TOPICS`, with four partitions. The
    /// second topic does not exist yet.
    pub(super) fn new(now: Now) -> Self {
        let topics = Catalogue([(TOPICS[0], 4)].into());
        Self {
            shard: shard(&topics, now),
            topics,
            fx: Effects::default(),
            log: Vec::new(),
        }
    }

    pub(super) fn grow(&mut self, topic: &'static str) {
        *self.topics.0.entry(topic).or_default() += 1;
        self.shard.learn(Arc::new(self.topics.clone()));
    }

    /// Treats the log writes since the last tick as replicated, and advances the coordinator's
    /// timers. Returns the responses that are now ready, each with its call id.
    pub(super) fn tick(&mut self, now: Now) -> Vec<(u64, Outcome)> {
        for write in std::mem::take(&mut self.fx.writes) {
            self.shard.written(write.number, Ok(()), now, &mut self.fx);
            self.log.push(write);
        }
        self.shard.tick(now, &mut self.fx);
        std::mem::take(&mut self.fx.responses)
    }

    /// Simulates a move of the coordinator to another broker. Of the log writes that were not
    /// replicated yet, only the first `kept` survive.
    pub(super) fn fail_over(&mut self, kept: usize, now: Now) {
        self.log.extend(self.fx.writes.drain(..).take(kept));
        std::mem::replace(&mut self.shard, shard(&self.topics, now)).resign(&mut self.fx);
        for (key, value) in self.log.iter().flat_map(|write| &write.records) {
            self.shard.replay(key, value.as_ref(), now).unwrap();
        }
        self.shard.loaded(now, &mut self.fx);
    }

    /// Whether this member could commit offsets in a transaction.
    pub(super) fn would_accept(&self, member_id: &str, generation: i32, now: Now) -> bool {
        let who = committer(member_id, None, generation);
        let producer = TransactionalProducer {
            id: ProducerId(1),
            epoch: ProducerEpoch(0),
        };
        let (commits, mut fx) = (vec![commit(TOPICS[0], 0, 0)], Effects::default());
        self.shard
            .clone()
            .commit_in_transaction(GROUP, &who, producer, commits, 0, now, &mut fx);
        !fx.writes.is_empty()
    }

    pub(super) fn receive(&mut self, call: u64, group_request: &GroupRequest, now: Now) {
        let Self { shard, fx, .. } = self;
        match group_request {
            GroupRequest::Count(_) | GroupRequest::Describe(_) | GroupRequest::Names(_) => {
                fx.responses.push((call, Ok(Decided::Done)))
            }
            GroupRequest::Join(request) => {
                shard.join(GROUP, join(request.clone(), call), call, now, fx)
            }
            GroupRequest::Sync(request) => {
                let request = request.clone();
                let shares = request.assignments.into_iter();
                let sync = Sync {
                    member_id: request.member_id,
                    instance_id: request.group_instance_id,
                    generation: request.generation_id,
                    protocol_type: request.protocol_type,
                    protocol: request.protocol_name,
                    assignments: shares
                        .map(|share| (share.member_id, share.assignment))
                        .collect(),
                };
                shard.sync(GROUP, sync, call, now, fx);
            }
            GroupRequest::Heartbeat(request) => {
                let instance = request.group_instance_id.clone();
                let who = committer(&request.member_id, instance, request.generation_id);
                let outcome = shard.heartbeat(GROUP, &who, now);
                fx.responses.push((call, outcome.map(|()| Decided::Done)));
            }
            GroupRequest::Leave(request) => {
                let leaving = Leaving {
                    member_id: request.member_id.clone(),
                    instance_id: None,
                };
                let outcome = shard.leave(GROUP, &[leaving], now, fx)[0];
                fx.responses.push((call, outcome.map(|()| Decided::Done)));
            }
            GroupRequest::ConsumerHeartbeat(request) => {
                let beat = heartbeat(request.clone());
                match beat.check() {
                    Ok(()) => shard.consumer_heartbeat(GROUP, beat, call, now, fx),
                    Err(_) => fx.responses.push((call, Err(ErrorCode::InvalidRequest))),
                }
            }
            GroupRequest::Commit(request) => {
                let instance = request.group_instance_id.clone();
                let generation = request.generation_id_or_member_epoch;
                let who = committer(&request.member_id, instance, generation);
                let commits = request.topics.iter().flat_map(|topic| {
                    let parts = topic.partitions.iter();
                    parts.map(|at| commit(&topic.name, at.partition_index, at.committed_offset))
                });
                shard.commit(GROUP, &who, commits.collect(), call, now, fx);
            }
            GroupRequest::OffsetFetch(request) => {
                let topics = request.topics.iter().flatten().cloned();
                let topics = topics.map(|topic| (topic.name, topic.partition_indexes));
                let wanted = OffsetsQuery {
                    member_id: None,
                    member_epoch: -1,
                    topics: Some(topics.collect()),
                    stable: request.require_stable,
                };
                shard.fetch_offsets(GROUP, wanted, call, fx);
            }
        }
    }

    fn describe(&self) -> DescribeGroupsResponse {
        let members = self
            .shard
            .describe(GROUP)
            .into_iter()
            .flat_map(|group| group.members);
        let members = members.map(|member| DescribedGroupMember {
            member_assignment: member.assignment,
            ..Default::default()
        });
        DescribeGroupsResponse {
            groups: vec![DescribedGroup {
                members: members.collect(),
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    /// Builds the member's response. A call without an outcome has timed out.
    pub(super) fn answer(
        &self,
        group_request: &GroupRequest,
        outcome: Option<Outcome>,
    ) -> GroupResponse {
        let (error_code, decided) = match outcome {
            Some(Ok(decided)) => (0, Ok(decided)),
            Some(Err(code)) => (code.code(), Ok(Decided::Done)),
            None => (0, Err("no answer in time".to_owned())),
        };
        match group_request {
            GroupRequest::Count(topics) => {
                let count = |name: &str| self.topics.0.get(name).copied().unwrap_or(0);
                let counts = topics.iter().map(|name| (name.clone(), count(name)));
                GroupResponse::Count(decided.map(|_| counts.collect()))
            }
            GroupRequest::Names(topics) => {
                let names = topics
                    .iter()
                    .map(|name| (topic_id(name), name.as_str().into()));
                GroupResponse::Names(decided.map(|_| names.collect()))
            }
            GroupRequest::Describe(_) => GroupResponse::Describe(decided.map(|_| self.describe())),
            GroupRequest::Join(_) => {
                GroupResponse::Join(decided.map(|decided| joined(decided, error_code)))
            }
            GroupRequest::Sync(_) => GroupResponse::Sync(decided.map(|decided| match decided {
                Decided::Synced(synced) => SyncGroupResponse {
                    assignment: synced.assignment,
                    ..Default::default()
                },
                _ => SyncGroupResponse {
                    error_code,
                    ..Default::default()
                },
            })),
            GroupRequest::Heartbeat(_) => {
                GroupResponse::Heartbeat(decided.map(|_| HeartbeatResponse {
                    error_code,
                    ..Default::default()
                }))
            }
            GroupRequest::Leave(_) => GroupResponse::Leave(decided.map(|_| LeaveGroupResponse {
                error_code,
                ..Default::default()
            })),
            GroupRequest::ConsumerHeartbeat(_) => GroupResponse::ConsumerHeartbeat(
                decided.map(|decided| member_state(decided, error_code)),
            ),
            GroupRequest::Commit(_) => {
                GroupResponse::Commit(decided.map(|_| OffsetCommitResponse {
                    topics: vec![OffsetCommitResponseTopic {
                        partitions: vec![OffsetCommitResponsePartition {
                            error_code,
                            ..Default::default()
                        }],
                        ..Default::default()
                    }],
                    ..Default::default()
                }))
            }
            GroupRequest::OffsetFetch(_) => {
                GroupResponse::OffsetFetch(decided.map(|decided| match decided {
                    Decided::Offsets(found) => offsets(found),
                    _ => OffsetFetchResponse {
                        error_code,
                        ..Default::default()
                    },
                }))
            }
        }
    }
}

fn shard(topics: &Catalogue, now: Now) -> Shard<u64> {
    let mut settings = Settings {
        initial_rebalance_delay: Duration::ZERO,
        ..Settings::default()
    };
    settings.consumer.session_timeout = SESSION;
    let mut shard = Shard::new(settings, now);
    shard.learn(Arc::new(topics.clone()));
    shard
}

fn committer(member_id: &str, instance_id: Option<String>, generation: i32) -> Committer {
    Committer {
        member_id: member_id.to_owned(),
        instance_id,
        generation,
        ..Committer::default()
    }
}

fn commit(topic: &str, partition: i32, offset: i64) -> Commit {
    Commit {
        topic: topic.to_owned(),
        partition,
        offset: Offset(offset),
        leader_epoch: LeaderEpoch::UNKNOWN,
        metadata: String::new(),
        retention_ms: None,
    }
}

fn join(request: JoinGroupRequest, call: u64) -> Join {
    let protocols = request.protocols.into_iter().map(|protocol| Protocol {
        name: protocol.name,
        metadata: protocol.metadata,
    });
    Join {
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        client_id: String::new(),
        client_host: String::new(),
        session_timeout: SESSION,
        rebalance_timeout: MAX_POLL,
        protocol_type: request.protocol_type,
        protocols: protocols.collect(),
        id_required: true,
        may_skip_assignment: true,
        unique: call.to_string(),
    }
}

fn joined(decided: Decided, error_code: i16) -> JoinGroupResponse {
    let member = |(member_id, group_instance_id, metadata)| JoinGroupResponseMember {
        member_id,
        group_instance_id,
        metadata,
    };
    match decided {
        Decided::Joined(joined) => JoinGroupResponse {
            generation_id: joined.generation,
            protocol_name: joined.protocol,
            leader: joined.leader,
            skip_assignment: joined.skip_assignment,
            member_id: joined.member_id,
            members: joined.members.into_iter().map(member).collect(),
            ..Default::default()
        },
        Decided::MemberIdRequired(member_id) => JoinGroupResponse {
            error_code: ErrorCode::MemberIdRequired.code(),
            member_id,
            ..Default::default()
        },
        _ => JoinGroupResponse {
            error_code,
            ..Default::default()
        },
    }
}

fn heartbeat(request: ConsumerGroupHeartbeatRequest) -> Heartbeat {
    let owned = request.topic_partitions.map(|topics| {
        let mut owned = Partitions::new();
        for topic in topics {
            owned
                .entry(TopicId(topic.topic_id))
                .or_default()
                .extend(topic.partitions);
        }
        owned
    });
    Heartbeat {
        member_id: request.member_id,
        epoch: request.member_epoch,
        instance_id: request.instance_id,
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|millis| *millis >= 0),
        topics: request.subscribed_topic_names,
        assignor: request.server_assignor,
        owned,
        ..Heartbeat::default()
    }
}

fn member_state(decided: Decided, error_code: i16) -> ConsumerGroupHeartbeatResponse {
    let mut response = ConsumerGroupHeartbeatResponse {
        error_code,
        heartbeat_interval_ms: millis(HEARTBEAT),
        ..Default::default()
    };
    if let Decided::Heartbeat(member_state) = decided {
        response.member_epoch = member_state.epoch;
        response.assignment = member_state.assignment.map(|topics| {
            let topics = topics.into_iter().map(|(id, partitions)| TopicPartitions {
                topic_id: id.0,
                partitions: partitions.into_iter().collect(),
            });
            Assignment {
                topic_partitions: topics.collect(),
            }
        });
    }
    response
}

fn offsets(found: FoundOffsets) -> OffsetFetchResponse {
    let topics = found.topics.into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter();
        let partitions = partitions.map(|(partition_index, found)| OffsetFetchResponsePartition {
            partition_index,
            committed_offset: found.map_or(-1, |found| found.offset.0),
            ..Default::default()
        });
        OffsetFetchResponseTopic {
            name,
            partitions: partitions.collect(),
        }
    });
    OffsetFetchResponse {
        topics: topics.collect(),
        ..Default::default()
    }
}
