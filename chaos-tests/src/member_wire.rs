//! Sends a group member's requests, in protocol versions that Kafka 4 serves too, and returns the
//! response or error unchanged.

use std::time::Duration;

use kuorum_coordinator::{Committer, Joined, Outcome, Response, Synced};
use kuorum_protocol::ErrorCode;
use kuorum_protocol::messages::heartbeat::HeartbeatRequest;
use kuorum_protocol::messages::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use kuorum_protocol::messages::leave_group::{LeaveGroupRequest, MemberIdentity};
use kuorum_protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kuorum_protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic};
use kuorum_protocol::messages::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};
use kuorum_transport::{CallError, Connection};
use tokio::time::Instant;

use kuorum_checks::member::{MemberRequest, MemberResponse, Subscription};

const JOIN_GROUP: i16 = 7;
/// The last one that need not name the group's protocol.
const SYNC_GROUP: i16 = 4;
const OFFSET_FETCH: i16 = 7;
const HEARTBEAT: i16 = 4;
const OFFSET_COMMIT: i16 = 8;
const LEAVE_GROUP: i16 = 4;

fn millis(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}

/// Asks the coordinator over `link`, which has so long for what it need not wait for itself.
///
/// # Errors
/// As [`Connection::call`].
pub async fn ask(
    link: &Connection,
    of: &Subscription,
    ask: &MemberRequest,
    patience: Duration,
) -> Result<MemberResponse, CallError> {
    let group_id = of.group.to_string();
    let outcome: Outcome = match ask {
        MemberRequest::Join(join) => {
            let protocols = join.protocols.iter();
            let request = JoinGroupRequest {
                group_id,
                session_timeout_ms: millis(join.session_timeout),
                rebalance_timeout_ms: millis(join.rebalance_timeout),
                member_id: join.member_id.clone(),
                protocol_type: join.protocol_type.clone(),
                protocols: protocols
                    .map(|protocol| JoinGroupRequestProtocol {
                        name: protocol.name.clone(),
                        metadata: protocol.metadata.clone(),
                    })
                    .collect(),
                ..JoinGroupRequest::default()
            };
            let deadline = Instant::now() + patience + of.rebalance_timeout;
            let answer = link.call(JOIN_GROUP, &request, deadline).await?;
            let members = answer.members.into_iter();
            match ErrorCode::from(answer.error_code) {
                ErrorCode::None => Ok(Response::Joined(Joined {
                    member_id: answer.member_id,
                    generation: answer.generation_id,
                    leader: answer.leader,
                    members: members
                        .map(|one| (one.member_id, one.group_instance_id, one.metadata))
                        .collect(),
                    ..Joined::default()
                })),
                ErrorCode::MemberIdRequired => Ok(Response::MemberIdRequired(answer.member_id)),
                error => Err(error),
            }
        }
        MemberRequest::Sync(sync) => {
            let assignments = sync.assignments.iter();
            let request = SyncGroupRequest {
                group_id,
                generation_id: sync.generation,
                member_id: sync.member_id.clone(),
                assignments: assignments
                    .map(|(member_id, assignment)| SyncGroupRequestAssignment {
                        member_id: member_id.clone(),
                        assignment: assignment.clone(),
                    })
                    .collect(),
                ..SyncGroupRequest::default()
            };
            let deadline = Instant::now() + patience + of.rebalance_timeout;
            let answer = link.call(SYNC_GROUP, &request, deadline).await?;
            done(answer.error_code).map(|_| {
                Response::Synced(Synced {
                    assignment: answer.assignment,
                    ..Synced::default()
                })
            })
        }
        MemberRequest::Offsets(partitions) => {
            return offsets(link, of, partitions.clone(), patience).await;
        }
        MemberRequest::Heartbeat(who) => {
            let request = HeartbeatRequest {
                group_id,
                generation_id: who.generation,
                member_id: who.member_id.clone(),
                ..HeartbeatRequest::default()
            };
            done(
                link.call(HEARTBEAT, &request, Instant::now() + patience)
                    .await?
                    .error_code,
            )
        }
        MemberRequest::Commit(who, offsets) => {
            commit(
                link,
                &commit_of(&group_id, &of.topic, who, offsets),
                patience,
            )
            .await?
        }
        MemberRequest::Leave(who) => {
            let request = LeaveGroupRequest {
                group_id,
                members: vec![MemberIdentity {
                    member_id: who.member_id.clone(),
                    ..MemberIdentity::default()
                }],
                ..LeaveGroupRequest::default()
            };
            let answer = link
                .call(LEAVE_GROUP, &request, Instant::now() + patience)
                .await?;
            let member = answer.members.first().map_or(0, |member| member.error_code);
            done(match answer.error_code {
                0 => member,
                whole => whole,
            })
        }
    };
    Ok(MemberResponse::Outcome(outcome))
}

fn done(error_code: i16) -> Outcome {
    match ErrorCode::from(error_code) {
        ErrorCode::None => Ok(Response::Done),
        error => Err(error),
    }
}

/// Where the group goes on; at the beginning where it has committed nothing.
async fn offsets(
    link: &Connection,
    of: &Subscription,
    partitions: Vec<i32>,
    patience: Duration,
) -> Result<MemberResponse, CallError> {
    let request = OffsetFetchRequest {
        group_id: of.group.to_string(),
        topics: Some(vec![OffsetFetchRequestTopic {
            name: of.topic.to_string(),
            partition_indexes: partitions,
        }]),
        require_stable: true,
        ..OffsetFetchRequest::default()
    };
    let answer = link
        .call(OFFSET_FETCH, &request, Instant::now() + patience)
        .await?;
    let partitions = answer.topics.into_iter().flat_map(|topic| topic.partitions);
    let partitions: Vec<_> = partitions.collect();
    let errors = partitions.iter().map(|partition| partition.error_code);
    let refused = errors.chain([answer.error_code]).find(|error| *error != 0);
    if let Some(error) = refused {
        return Ok(MemberResponse::Outcome(done(error)));
    }
    let partitions = partitions.into_iter();
    let offsets = partitions.map(|one| (one.partition_index, one.committed_offset.max(0)));
    Ok(MemberResponse::Offsets(offsets.collect()))
}

/// A commit of these partitions.
#[must_use]
pub fn commit_of(
    group: &str,
    topic: &str,
    who: &Committer,
    offsets: &[(i32, i64)],
) -> OffsetCommitRequest {
    let partitions = offsets.iter();
    OffsetCommitRequest {
        group_id: group.to_owned(),
        generation_id_or_member_epoch: who.generation,
        member_id: who.member_id.clone(),
        topics: vec![OffsetCommitRequestTopic {
            name: topic.to_owned(),
            partitions: partitions
                .map(|(partition, offset)| OffsetCommitRequestPartition {
                    partition_index: *partition,
                    committed_offset: *offset,
                    committed_metadata: Some(String::new()),
                    ..OffsetCommitRequestPartition::default()
                })
                .collect(),
            ..OffsetCommitRequestTopic::default()
        }],
        ..OffsetCommitRequest::default()
    }
}

/// Commits; the first partition that is refused speaks for all.
///
/// # Errors
/// As [`Connection::call`].
pub async fn commit(
    link: &Connection,
    request: &OffsetCommitRequest,
    patience: Duration,
) -> Result<Outcome, CallError> {
    let answer = link
        .call(OFFSET_COMMIT, request, Instant::now() + patience)
        .await?;
    let mut partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
    let refused = partitions.find(|partition| partition.error_code != 0);
    Ok(done(refused.map_or(0, |partition| partition.error_code)))
}
