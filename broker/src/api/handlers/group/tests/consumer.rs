//! Tests of groups whose partitions the coordinator assigns (KIP-848).

use std::collections::BTreeMap;

use kuorum_coordinator::subscription;
use kuorum_metadata::image::KUORUM_VERSION;
use kuorum_metadata::record::ConfigResource;
use kuorum_protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicPartitions,
};
use kuorum_protocol::messages::list_groups::ListGroupsRequest;
use kuorum_protocol::messages::offset_fetch::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};

use super::*;
use crate::api::handlers::group::consumer_group_heartbeat::consumer_group_heartbeat;
use crate::api::handlers::group::list_groups::list_groups;

fn joins(id: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: id.to_owned(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["orders".to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..ConsumerGroupHeartbeatRequest::default()
    }
}

fn stays(id: &str, epoch: i32) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: id.to_owned(),
        member_epoch: epoch,
        ..ConsumerGroupHeartbeatRequest::default()
    }
}

impl Fixture {
    /// Sends a heartbeat, retrying until the groups are loaded.
    async fn beat(&self, request: ConsumerGroupHeartbeatRequest) -> ConsumerGroupHeartbeatResponse {
        loop {
            let answer = consumer_group_heartbeat(&self.client(), request.clone(), 1).await;
            if answer.error_code != ErrorCode::CoordinatorLoadInProgress.code() {
                return answer;
            }
            tokio::task::yield_now().await;
        }
    }

    async fn fetch_as(&self, id: &str, epoch: i32) -> (i16, Option<i64>) {
        let request = OffsetFetchRequest {
            groups: vec![OffsetFetchRequestGroup {
                group_id: GROUP.to_owned(),
                member_id: Some(id.to_owned()),
                member_epoch: epoch,
                topics: Some(vec![OffsetFetchRequestTopics {
                    name: "orders".to_owned(),
                    partition_indexes: vec![0],
                    ..OffsetFetchRequestTopics::default()
                }]),
            }],
            ..OffsetFetchRequest::default()
        };
        let answer = offset_fetch(&self.client(), request, 9).await;
        let group = &answer.groups[0];
        let topic = group.topics.first();
        let offset = topic.map(|topic| topic.partitions[0].committed_offset);
        (group.error_code, offset)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_has_its_own_heartbeat_interval_within_the_limits() {
    let fixture = Fixture::open().await;
    for (group, value, expected) in [
        ("other", Some("7000"), 5000),
        (GROUP, Some("8000"), 8000),
        (GROUP, Some("90000"), 15_000),
        (GROUP, None, 5000),
    ] {
        let set = MetadataRecord::Config {
            resource: ConfigResource::Group(group.to_owned()),
            name: "consumer.heartbeat.interval.ms".to_owned(),
            value: value.map(str::to_owned),
        };
        fixture.broker.apply_metadata(vec![set]).await;
        let joined = fixture.beat(joins("a")).await;
        assert_eq!(joined.heartbeat_interval_ms, expected, "{group} {value:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_coordinator_assigns_and_everybody_can_see_it() {
    let fixture = Fixture::open().await;
    let joined = fixture.beat(joins("a")).await;
    assert_eq!(joined.error_code, 0, "{:?}", joined.error_message);
    assert_eq!(joined.member_id.as_deref(), Some("a"));
    assert_eq!(joined.heartbeat_interval_ms, 5000);
    let all = vec![TopicPartitions {
        topic_id: topic_id("orders").0,
        partitions: vec![0],
    }];
    let given = joined.assignment.expect("it joined");
    assert_eq!(given.topic_partitions, all);
    let epoch = joined.member_epoch;
    assert_eq!(fixture.beat(stays("a", epoch)).await.assignment, None);
    assert_eq!(fixture.commit("a", epoch, "").await, 0);
    assert_eq!(fixture.fetch_as("a", epoch).await, (0, Some(42)));

    let request = ConsumerGroupDescribeRequest {
        group_ids: vec![GROUP.to_owned(), "nobody's".to_owned()],
        ..ConsumerGroupDescribeRequest::default()
    };
    let described = consumer_group_describe(&fixture.client(), request, 1).await;
    let [group, unknown] = &described.groups[..] else {
        panic!("{described:?}");
    };
    assert_eq!(
        (group.group_state.as_str(), group.assignor_name.as_str()),
        ("Stable", "uniform")
    );
    let has = &group.members[0].assignment.topic_partitions[0];
    assert_eq!(
        (has.topic_name.as_str(), &has.partitions[..]),
        ("orders", &[0][..])
    );
    assert_eq!(unknown.error_code, ErrorCode::GroupIdNotFound.code());

    for (types, listed) in [(vec![], 1), (vec!["Consumer"], 1), (vec!["classic"], 0)] {
        let request = ListGroupsRequest {
            types_filter: types.iter().map(|name| (*name).to_owned()).collect(),
            ..ListGroupsRequest::default()
        };
        let answer = list_groups(&fixture.client(), request, 5).await;
        assert_eq!(answer.groups.len(), listed, "{types:?}");
    }
    let request = DescribeGroupsRequest {
        groups: vec![GROUP.to_owned()],
        ..DescribeGroupsRequest::default()
    };
    let described = describe_groups(&fixture.client(), request, 5).await;
    assert_eq!(
        described.groups[0].members.len(),
        1,
        "older tools see it too"
    );
}

/// Heartbeats with a wrong member id, member epoch or instance id must each get the right error.
/// The group has a dynamic member `a`, and a static member `s` with the instance id `one`.
#[tokio::test(flavor = "multi_thread")]
async fn fenced_members_get_the_right_error() {
    let fixture = Fixture::open().await;
    let named =
        |request: ConsumerGroupHeartbeatRequest, instance: &str| ConsumerGroupHeartbeatRequest {
            instance_id: Some(instance.to_owned()),
            ..request
        };
    let a = fixture.beat(joins("a")).await;
    let s = fixture.beat(named(joins("s"), "one")).await;
    assert_eq!((a.error_code, s.error_code), (0, 0));
    let e = fixture.beat(stays("a", a.member_epoch)).await.member_epoch;
    for (request, expected) in [
        (stays("a", e), ErrorCode::None),
        (stays("nobody", e), ErrorCode::UnknownMemberId),
        (stays("nobody", -1), ErrorCode::UnknownMemberId),
        (stays("a", e + 7), ErrorCode::FencedMemberEpoch),
        (named(joins("b"), "one"), ErrorCode::UnreleasedInstanceId),
        (named(stays("a", e), "one"), ErrorCode::FencedInstanceId),
        (named(stays("a", -2), "two"), ErrorCode::UnknownMemberId),
        (
            ConsumerGroupHeartbeatRequest {
                server_assignor: Some("mine".to_owned()),
                ..stays("a", e)
            },
            ErrorCode::UnsupportedAssignor,
        ),
        (
            ConsumerGroupHeartbeatRequest {
                subscribed_topic_regex: Some("orders(".to_owned()),
                ..stays("a", e)
            },
            ErrorCode::InvalidRegularExpression,
        ),
        (joins("b"), ErrorCode::GroupMaxSizeReached),
        (joins(""), ErrorCode::InvalidRequest),
        (stays("a", -3), ErrorCode::InvalidRequest),
        (
            ConsumerGroupHeartbeatRequest {
                group_id: " ".to_owned(),
                ..joins("a")
            },
            ErrorCode::InvalidRequest,
        ),
        (
            ConsumerGroupHeartbeatRequest {
                subscribed_topic_names: None,
                ..joins("a")
            },
            ErrorCode::InvalidRequest,
        ),
    ] {
        let heard = fixture.beat(request.clone()).await;
        assert_eq!(ErrorCode::from(heard.error_code), expected, "{request:?}");
        assert_eq!(heard.error_message.is_some(), expected != ErrorCode::None);
    }
    for (id, epoch, expected) in [
        ("a", e, ErrorCode::None),
        ("a", e + 1, ErrorCode::StaleMemberEpoch),
        ("nobody", e, ErrorCode::UnknownMemberId),
        ("", -1, ErrorCode::UnknownMemberId),
    ] {
        let heard = ErrorCode::from(fixture.commit(id, epoch, "").await);
        assert_eq!(heard, expected, "{id:?} commits in {epoch}");
        if !id.is_empty() {
            let heard = ErrorCode::from(fixture.fetch_as(id, epoch).await.0);
            assert_eq!(heard, expected, "{id:?} fetches in {epoch}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn protocols_mix_once_the_feature_level_allows_it() {
    let fixture = Fixture::open().await;
    let level = |level| {
        let name = KUORUM_VERSION.to_owned();
        vec![MetadataRecord::FeatureLevel { name, level }]
    };
    fixture.broker.apply_metadata(level(0)).await;
    let epoch = fixture.beat(joins("a")).await.member_epoch;
    let mut request = joining("");
    request.protocols[0].metadata = subscription::of_topics(["orders".to_owned()].iter()).unwrap();
    let refused = join_group(&fixture.client(), request.clone(), 3).await;
    let inconsistent = ErrorCode::InconsistentGroupProtocol;
    assert_eq!(ErrorCode::from(refused.error_code), inconsistent);
    assert_eq!(fixture.beat(stays("a", epoch)).await.error_code, 0);
    assert_eq!(fixture.beat(stays("a", -1)).await.error_code, 0);
    let classic = join_group(&fixture.client(), request, 3).await;
    assert_eq!(classic.error_code, 0);
    let refused = fixture.beat(joins("a")).await;
    assert_eq!(refused.error_code, ErrorCode::GroupIdNotFound.code());
    let message = refused.error_message.unwrap();
    assert!(message.contains("kuorum features upgrade"), "{message}");

    fixture.broker.apply_metadata(level(1)).await;
    assert_eq!(fixture.beat(joins("a")).await.error_code, 0);
    let request = ConsumerGroupDescribeRequest {
        group_ids: vec![GROUP.to_owned()],
        ..ConsumerGroupDescribeRequest::default()
    };
    let described = consumer_group_describe(&fixture.client(), request, 1).await;
    let members = described.groups[0].members.iter();
    let types: BTreeMap<_, _> = members.map(|m| (&*m.member_id, m.member_type)).collect();
    assert_eq!(types, BTreeMap::from([("a", 1), (&*classic.member_id, 0)]));
    let listed = async || {
        let mut answer = list_groups(&fixture.client(), ListGroupsRequest::default(), 5).await;
        answer.groups.remove(0).group_type
    };
    assert_eq!(listed().await, "consumer");
    assert_eq!(fixture.beat(stays("a", -1)).await.error_code, 0);
    assert_eq!(listed().await, "classic");
}

/// From version 10 on, topics are identified by id.
#[tokio::test(flavor = "multi_thread")]
async fn offsets_are_committed_and_found_by_topic_id() {
    let fixture = Fixture::open().await;
    let epoch = fixture.beat(joins("a")).await.member_epoch;
    let known = topic_id("orders").0;
    let unknown = topic_id("nobody's").0;
    let topic = |topic_id| OffsetCommitRequestTopic {
        topic_id,
        partitions: vec![OffsetCommitRequestPartition {
            committed_offset: 42,
            ..OffsetCommitRequestPartition::default()
        }],
        ..OffsetCommitRequestTopic::default()
    };
    let request = OffsetCommitRequest {
        group_id: GROUP.to_owned(),
        member_id: "a".to_owned(),
        generation_id_or_member_epoch: epoch,
        topics: vec![topic(known), topic(unknown)],
        ..OffsetCommitRequest::default()
    };
    let answer = offset_commit(&fixture.client(), request, 10).await;
    let heard = answer.topics.iter();
    let heard: Vec<_> = heard
        .map(|topic| (topic.topic_id, topic.partitions[0].error_code))
        .collect();
    let refused = ErrorCode::UnknownTopicId.code();
    assert_eq!(heard, [(known, 0), (unknown, refused)]);

    let named = [known, unknown].map(|topic_id| OffsetFetchRequestTopics {
        topic_id,
        partition_indexes: vec![0],
        ..OffsetFetchRequestTopics::default()
    });
    for (topics, expected) in [
        (
            Some(named.to_vec()),
            vec![(known, 42, 0), (unknown, -1, refused)],
        ),
        (None, vec![(known, 42, 0)]),
    ] {
        let request = OffsetFetchRequest {
            groups: vec![OffsetFetchRequestGroup {
                group_id: GROUP.to_owned(),
                topics,
                ..OffsetFetchRequestGroup::default()
            }],
            ..OffsetFetchRequest::default()
        };
        let answer = offset_fetch(&fixture.client(), request, 10).await;
        let found = answer.groups[0].topics.iter().map(|topic| {
            let only = &topic.partitions[0];
            (topic.topic_id, only.committed_offset, only.error_code)
        });
        assert_eq!(found.collect::<Vec<_>>(), expected);
    }
}
