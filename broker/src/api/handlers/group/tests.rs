//! Tests of the group APIs, against a real partition of `__consumer_offsets` that one broker leads.

mod consumer;
mod transactions;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kuorum_metadata::MetadataRecord;
use kuorum_metadata::record::{PartitionChange, PartitionRecord};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::consumer_group_describe::ConsumerGroupDescribeRequest;
use kuorum_protocol::messages::delete_groups::DeleteGroupsRequest;
use kuorum_protocol::messages::describe_groups::DescribeGroupsRequest;
use kuorum_protocol::messages::heartbeat::HeartbeatRequest;
use kuorum_protocol::messages::join_group::{
    JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse,
};
use kuorum_protocol::messages::leave_group::{LeaveGroupRequest, MemberIdentity};
use kuorum_protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kuorum_protocol::messages::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kuorum_protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic};
use kuorum_protocol::messages::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};
use kuorum_protocol::{LeaderEpoch, PartitionEpoch, TopicId};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::consumer_group_describe::consumer_group_describe;
use super::delete_groups::delete_groups;
use super::describe_groups::describe_groups;
use super::heartbeat::heartbeat;
use super::join_group::join_group;
use super::leave_group::leave_group;
use super::offset_commit::offset_commit;
use super::offset_delete::offset_delete;
use super::offset_fetch::offset_fetch;
use super::sync_group::sync_group;
use crate::api::context::Context;
use crate::testing::{ME, TestBroker, Topic, topic_id};

const GROUP: &str = "billing";
const OFFSETS: &str = "__consumer_offsets";

/// A broker that coordinates groups until it is dropped.
struct Fixture {
    broker: TestBroker,
    stop: CancellationToken,
    coordinates: JoinHandle<()>,
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl Fixture {
    async fn open() -> Self {
        let internal = |name| Topic {
            name,
            ..Topic::default()
        };
        let topics = [
            Topic::default(),
            internal(OFFSETS),
            internal("__transaction_state"),
        ];
        let broker = TestBroker::with(&topics).await;
        let (stop, coordinates) = Self::coordinate(&broker);
        Self {
            broker,
            stop,
            coordinates,
        }
    }

    fn coordinate(broker: &TestBroker) -> (CancellationToken, JoinHandle<()>) {
        let stop = CancellationToken::new();
        let coordinators = Arc::clone(&broker.services.coordinators);
        (stop.clone(), tokio::spawn(coordinators.run(stop)))
    }

    /// Applies these metadata records while the coordinator is not running.
    async fn miss(&mut self, records: Vec<MetadataRecord>) {
        self.stop.cancel();
        (&mut self.coordinates).await.expect("it ended");
        self.broker.apply_metadata(records).await;
        (self.stop, self.coordinates) = Self::coordinate(&self.broker);
    }

    fn client(&self) -> Context {
        self.broker.client()
    }

    /// Joins until the groups are loaded, as clients do.
    async fn join(&self, member_id: &str) -> JoinGroupResponse {
        let loaded = async {
            loop {
                let joined = join_group(&self.client(), joining(member_id), 3).await;
                if joined.error_code != ErrorCode::CoordinatorLoadInProgress.code() {
                    return joined;
                }
                tokio::task::yield_now().await;
            }
        };
        let joined = tokio::time::timeout(Duration::from_secs(30), loaded).await;
        joined.expect("the groups are loaded in time")
    }

    /// A member alone in its group, with an assignment.
    async fn member(&self) -> JoinGroupResponse {
        let joined = self.join("").await;
        assert_eq!(joined.error_code, 0);
        let request = SyncGroupRequest {
            group_id: GROUP.to_owned(),
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            assignments: vec![SyncGroupRequestAssignment {
                member_id: joined.member_id.clone(),
                assignment: Bytes::from_static(b"all"),
            }],
            ..SyncGroupRequest::default()
        };
        let synced = sync_group(&self.client(), request, 3).await;
        assert_eq!(
            (synced.error_code, &synced.assignment[..]),
            (0, &b"all"[..])
        );
        joined
    }

    async fn commit(&self, member_id: &str, generation: i32, note: &str) -> i16 {
        let request = OffsetCommitRequest {
            group_id: GROUP.to_owned(),
            member_id: member_id.to_owned(),
            generation_id_or_member_epoch: generation,
            topics: vec![OffsetCommitRequestTopic {
                name: "orders".to_owned(),
                partitions: vec![OffsetCommitRequestPartition {
                    committed_offset: 42,
                    committed_metadata: Some(note.to_owned()),
                    ..OffsetCommitRequestPartition::default()
                }],
                ..OffsetCommitRequestTopic::default()
            }],
            ..OffsetCommitRequest::default()
        };
        let answer = offset_commit(&self.client(), request, 9).await;
        answer.topics[0].partitions[0].error_code
    }

    async fn committed(&self) -> (i16, Option<i64>) {
        let request = OffsetFetchRequest {
            group_id: GROUP.to_owned(),
            topics: Some(vec![OffsetFetchRequestTopic {
                name: "orders".to_owned(),
                partition_indexes: vec![0],
            }]),
            ..OffsetFetchRequest::default()
        };
        let answer = offset_fetch(&self.client(), request, 7).await;
        let topic = answer.topics.first();
        let offset = topic.map(|topic| topic.partitions[0].committed_offset);
        (answer.error_code, offset)
    }
}

fn leaving(member_id: &str) -> LeaveGroupRequest {
    LeaveGroupRequest {
        group_id: GROUP.to_owned(),
        member_id: member_id.to_owned(),
        ..LeaveGroupRequest::default()
    }
}

fn joining(member_id: &str) -> JoinGroupRequest {
    JoinGroupRequest {
        group_id: GROUP.to_owned(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        member_id: member_id.to_owned(),
        protocol_type: "consumer".to_owned(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".to_owned(),
            metadata: Bytes::new(),
        }],
        ..JoinGroupRequest::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_commits_and_a_new_leader_epoch_knows_it() {
    let fixture = Fixture::open().await;
    let member = fixture.member().await;
    let (id, generation) = (member.member_id.as_str(), member.generation_id);
    assert_eq!(fixture.committed().await, (0, Some(-1)));
    assert_eq!(fixture.commit(id, generation, "").await, 0);
    assert_eq!(fixture.committed().await, (0, Some(42)));

    let change = PartitionChange {
        leader_epoch: Some(LeaderEpoch(1)),
        leader: Some(Some(ME)),
        ..PartitionChange::of(topic_id(OFFSETS), 0, PartitionEpoch(1), "a test")
    };
    fixture
        .broker
        .apply_metadata(vec![MetadataRecord::PartitionChange(change)])
        .await;
    let beat = || HeartbeatRequest {
        group_id: GROUP.to_owned(),
        generation_id: generation,
        member_id: id.to_owned(),
        ..HeartbeatRequest::default()
    };
    let mut seen = fixture.committed().await;
    while seen.0 != 0 {
        assert_ne!(seen.1, Some(-1), "a client that hears it begins anew");
        tokio::task::yield_now().await;
        seen = fixture.committed().await;
    }
    assert_eq!(seen, (0, Some(42)));
    assert_eq!(heartbeat(&fixture.client(), beat(), 3).await.error_code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_topic_is_read_from_its_beginning() {
    let mut fixture = Fixture::open().await;
    let member = fixture.member().await;
    let (id, generation) = (member.member_id.as_str(), member.generation_id);
    assert_eq!(fixture.commit(id, generation, "").await, 0);
    assert_eq!(fixture.committed().await, (0, Some(42)));
    let again = TopicId(Uuid::from_u128(7));
    let records = vec![
        MetadataRecord::RemoveTopic {
            topic_id: topic_id("orders"),
        },
        MetadataRecord::Topic {
            name: "orders".to_owned(),
            topic_id: again,
        },
        MetadataRecord::Partition(PartitionRecord::of(again, 0, vec![ME])),
    ];
    fixture.miss(records).await;
    let mut seen = fixture.committed().await;
    while seen.0 != 0 {
        tokio::task::yield_now().await;
        seen = fixture.committed().await;
    }
    assert_eq!(seen, (0, Some(-1)));
    assert_eq!(fixture.commit(id, generation, "").await, 0);
    assert_eq!(fixture.committed().await, (0, Some(42)));
}

/// OffsetCommit must return the right error for a wrong member id, a wrong generation and oversized
/// offset metadata.
#[tokio::test(flavor = "multi_thread")]
async fn rejected_commits_get_the_right_error() {
    let fixture = Fixture::open().await;
    let member = fixture.member().await;
    let (id, generation) = (member.member_id.as_str(), member.generation_id);
    let long = "x".repeat(4097);
    for (member_id, generation, note, expected) in [
        (id, generation, "", ErrorCode::None),
        (id, generation, &"ä".repeat(4096), ErrorCode::None),
        (
            id,
            generation,
            &"𝄞".repeat(2049),
            ErrorCode::OffsetMetadataTooLarge,
        ),
        (
            id,
            generation,
            long.as_str(),
            ErrorCode::OffsetMetadataTooLarge,
        ),
        (id, generation + 1, "", ErrorCode::IllegalGeneration),
        (id, generation + 1, &long, ErrorCode::IllegalGeneration),
        ("nobody", generation, "", ErrorCode::UnknownMemberId),
        ("", -1, "", ErrorCode::UnknownMemberId),
    ] {
        let heard = ErrorCode::from(fixture.commit(member_id, generation, note).await);
        assert_eq!(heard, expected, "{member_id:?} in {generation}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_need_a_group_id() {
    let fixture = Fixture::open().await;
    let _loaded = fixture.member().await;
    let cx = fixture.client();
    let leaving = LeaveGroupRequest {
        members: vec![MemberIdentity::default()],
        ..LeaveGroupRequest::default()
    };
    let described = ConsumerGroupDescribeRequest {
        group_ids: vec![String::new()],
        ..ConsumerGroupDescribeRequest::default()
    };
    let described = consumer_group_describe(&cx, described, 1).await;
    for (api, heard) in [
        (
            "Heartbeat",
            heartbeat(&cx, HeartbeatRequest::default(), 4)
                .await
                .error_code,
        ),
        (
            "SyncGroup",
            sync_group(&cx, SyncGroupRequest::default(), 4)
                .await
                .error_code,
        ),
        ("LeaveGroup", leave_group(&cx, leaving, 5).await.error_code),
        (
            "OffsetDelete",
            offset_delete(&cx, OffsetDeleteRequest::default(), 0)
                .await
                .error_code,
        ),
        ("ConsumerGroupDescribe", described.groups[0].error_code),
    ] {
        assert_eq!(ErrorCode::from(heard), ErrorCode::InvalidGroupId, "{api}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offset_of_a_partition_that_is_not_there_cannot_be_deleted() {
    let fixture = Fixture::open().await;
    let member = fixture.member().await;
    leave_group(&fixture.client(), leaving(&member.member_id), 2).await;
    assert_eq!(fixture.commit("", -1, "").await, 0);
    let topics = [("orders", 0), ("orders", 7), ("nothing", 0)];
    let request = OffsetDeleteRequest {
        group_id: GROUP.to_owned(),
        topics: topics
            .iter()
            .map(|(name, partition_index)| OffsetDeleteRequestTopic {
                name: (*name).to_owned(),
                partitions: vec![OffsetDeleteRequestPartition {
                    partition_index: *partition_index,
                }],
            })
            .collect(),
    };
    let answer = offset_delete(&fixture.client(), request, 0).await;
    let heard = answer
        .topics
        .iter()
        .map(|topic| topic.partitions[0].error_code);
    let heard: Vec<_> = heard.map(ErrorCode::from).collect();
    let missing = ErrorCode::UnknownTopicOrPartition;
    assert_eq!(heard, [ErrorCode::None, missing, missing]);
    assert_eq!(fixture.committed().await, (0, Some(-1)));
}

/// From version 5 on, SyncGroup must fail unless it names both the protocol type and the protocol.
#[tokio::test(flavor = "multi_thread")]
async fn the_protocol_is_required_in_versions_that_have_it() {
    let fixture = Fixture::open().await;
    let member = fixture.member().await;
    let both = (Some("consumer"), Some("range"));
    for (version, (protocol_type, name), expected) in [
        (4, (None, None), ErrorCode::None),
        (5, both, ErrorCode::None),
        (5, (None, None), ErrorCode::InconsistentGroupProtocol),
        (5, (both.0, None), ErrorCode::InconsistentGroupProtocol),
        (5, (None, both.1), ErrorCode::InconsistentGroupProtocol),
    ] {
        let request = SyncGroupRequest {
            group_id: GROUP.to_owned(),
            generation_id: member.generation_id,
            member_id: member.member_id.clone(),
            protocol_type: protocol_type.map(str::to_owned),
            protocol_name: name.map(str::to_owned),
            ..SyncGroupRequest::default()
        };
        let answer = sync_group(&fixture.client(), request, version).await;
        let heard = ErrorCode::from(answer.error_code);
        assert_eq!(heard, expected, "{version} {protocol_type:?} {name:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_described_and_an_unknown_one_is_dead() {
    let fixture = Fixture::open().await;
    let member = fixture.member().await;
    for (group, version, error, state, members) in [
        (GROUP, 5, ErrorCode::None, "Stable", 1),
        ("nobody's", 5, ErrorCode::None, "Dead", 0),
        ("nobody's", 6, ErrorCode::GroupIdNotFound, "Dead", 0),
    ] {
        let request = DescribeGroupsRequest {
            groups: vec![group.to_owned()],
            ..DescribeGroupsRequest::default()
        };
        let mut answer = describe_groups(&fixture.client(), request, version).await;
        let described = answer.groups.remove(0);
        assert_eq!(
            ErrorCode::from(described.error_code),
            error,
            "{group} {version}"
        );
        assert_eq!(described.group_state, state, "{group} {version}");
        assert_eq!(described.members.len(), members, "{group} {version}");
        if let Some(only) = described.members.first() {
            assert_eq!(only.member_id, member.member_id);
            assert_eq!(only.client_host, "/127.0.0.1");
        }
    }
}

#[tokio::test]
async fn a_group_can_be_deleted_as_soon_as_its_last_session_has_expired() {
    let fixture = Fixture::open().await;
    fixture.member().await;
    tokio::time::pause();
    let session = Duration::from_millis(joining("").session_timeout_ms as u64);
    tokio::time::sleep(session).await;
    tokio::time::resume();
    let request = DeleteGroupsRequest {
        groups_names: vec![GROUP.to_owned()],
    };
    let response = delete_groups(&fixture.client(), request, 3).await;
    assert_eq!(response.results[0].error_code, 0);
}
