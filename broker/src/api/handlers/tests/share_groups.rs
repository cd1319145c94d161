//! Share groups' offsets and settings, with real coordinators.

use kuorum_coordinator::share::settings::ShareSettings;
use kuorum_metadata::config_def::group::{
    DEAD_LETTER_COPY, DEAD_LETTER_OWNER, DEAD_LETTER_TOPIC, ORDERING,
};
use kuorum_metadata::record::ConfigResource;

use super::*;
use crate::coordinators::group_configs::share_settings;
use crate::coordinators::shares::dead_letters::Source;
use crate::coordinators::shares::letter_owner::authorize_copy;
use ErrorCode::{GroupIdNotFound, InvalidConfig, NonEmptyGroup};

const LETTERS: Resource<'_> = Resource::topic("dlq.orders");

/// Sends the API's sample request, and returns the first error in the response.
async fn error_of(cx: &Context, api: ApiKey) -> Option<ErrorCode> {
    let sample = sample(api);
    let body = exchange(cx, sample.request, sample.version).await;
    let mut errors = (sample.errors)(sample.version, body).into_iter();
    errors.find(|it| *it != ErrorCode::None)
}

async fn beat(
    cx: &Context,
    member_epoch: i32,
) -> m::share_group_heartbeat::ShareGroupHeartbeatResponse {
    let request = m::share_group_heartbeat::ShareGroupHeartbeatRequest {
        group_id: GROUP.name.to_owned(),
        member_id: "worker".to_owned(),
        member_epoch,
        rack_id: None,
        subscribed_topic_names: Some(vec![TOPIC.name.to_owned()]),
    };
    let response = send(cx, request, 1).await;
    assert_eq!(response.error_message, None);
    response
}

/// The group's start offset and lag in the topic.
async fn position(cx: &Context) -> (i64, i64) {
    let mut request = m::describe_share_group_offsets::DescribeShareGroupOffsetsRequest::default();
    let group = add(&mut request.groups);
    group.group_id = GROUP.name.to_owned();
    let topic = add(group.topics.insert(Vec::new()));
    (topic.topic_name, topic.partitions) = (TOPIC.name.to_owned(), vec![0]);
    let response = send(cx, request, 1).await;
    let partition = &response.groups[0].topics[0].partitions[0];
    assert_eq!(partition.error_message, None);
    (partition.start_offset, partition.lag)
}

/// Sets a config with IncrementalAlterConfigs and with AlterConfigs. Returns the error of each, or
/// `None` if the change reached the controller.
async fn set(fixture: &Fixture, cx: &Context, name: &str, value: &str) -> [Option<ErrorCode>; 2] {
    forward_config(fixture, cx, name, value)
        .await
        .map(Result::err)
}

/// Like [`set`], but also returns the commands that reached the controller.
async fn forward_config(
    fixture: &Fixture,
    cx: &Context,
    name: &str,
    value: &str,
) -> [Result<Command, ErrorCode>; 2] {
    macro_rules! attempt {
        ($type:ty) => {{
            let mut request = <$type>::default();
            let resource = add(&mut request.resources);
            resource.resource_type = resource_type::GROUP;
            resource.resource_name = GROUP.name.to_owned();
            let config = add(&mut resource.configs);
            (config.name, config.value) = (name.to_owned(), Some(value.to_owned()));
            let code = send(cx, request, 1).await.responses[0].error_code;
            let received = fixture.commands.lock().await.try_recv();
            received.map(|it| it.0).map_err(|_| ErrorCode::from(code))
        }};
    }
    [
        attempt!(m::incremental_alter_configs::IncrementalAlterConfigsRequest),
        attempt!(m::alter_configs::AlterConfigsRequest),
    ]
}

async fn store(fixture: &Fixture, name: &str, value: &str) {
    let record = MetadataRecord::Config {
        resource: ConfigResource::Group(GROUP.name.to_owned()),
        name: name.to_owned(),
        value: Some(value.to_owned()),
    };
    fixture.broker.apply_metadata(vec![record]).await;
}

#[tokio::test]
async fn the_first_member_is_called_back_at_once_for_its_partitions() {
    let fixture = Fixture::new("group.share.max.size=1").await;
    let (_stop, cx) = (fixture.coordinate().await, fixture.broker.client());
    for (epoch, interval, topics) in [(0, 100, 0), (2, 5000, 1)] {
        let response = beat(&cx, epoch).await;
        assert_eq!(response.heartbeat_interval_ms, interval);
        assert_eq!(response.assignment.unwrap().topic_partitions.len(), topics);
    }
    let second = error_of(&cx, ApiKey::ShareGroupHeartbeat).await;
    assert_eq!(second, Some(ErrorCode::GroupMaxSizeReached));
}

#[tokio::test]
async fn offsets_survive_a_join_and_change_only_while_the_group_is_empty() {
    let fixture = Fixture::new("").await;
    let (_stop, cx) = (fixture.coordinate().await, fixture.broker.client());
    let mut produce = samples::produce(testing::batch(&["a", "b"]));
    (produce.acks, produce.timeout_ms) = (-1, 30_000);
    send(&cx, produce, 12).await;
    for deletion in [ApiKey::DeleteShareGroupOffsets, ApiKey::DeleteGroups] {
        assert_eq!(error_of(&cx, ApiKey::AlterShareGroupOffsets).await, None);
        beat(&cx, 0).await;
        for api in [ApiKey::AlterShareGroupOffsets, deletion] {
            assert_eq!(error_of(&cx, api).await, Some(NonEmptyGroup), "{api}");
        }
        assert_eq!(position(&cx).await, (0, 2));
        beat(&cx, -1).await;
        assert_eq!(error_of(&cx, deletion).await, None);
        assert_eq!(position(&cx).await, (-1, -1));
    }
    assert_eq!(
        error_of(&cx, ApiKey::ShareGroupDescribe).await,
        Some(GroupIdNotFound)
    );
}

#[tokio::test]
async fn nobody_joins_until_a_reset_ends_or_is_cancelled() {
    let fixture = Fixture::new("").await;
    let (_stop, cx) = (fixture.coordinate().await, fixture.broker.client());
    tokio::select! {
        biased;
        _ = error_of(&cx, ApiKey::AlterShareGroupOffsets) => panic!("nothing can have committed"),
        error = error_of(&cx, ApiKey::ShareGroupHeartbeat) => {
            assert_eq!(error, Some(ErrorCode::CoordinatorLoadInProgress));
        }
    }
    beat(&cx, 0).await;
}

#[tokio::test]
async fn offsets_and_assignments_need_permissions_on_their_topics() {
    let fixture = Fixture::new(ENFORCE).await;
    let (_stop, node) = (fixture.coordinate().await, fixture.broker.internal());
    let cx = fixture.user("alice", &[(Operation::All, GROUP)]).await;
    assert_eq!(error_of(&node, ApiKey::AlterShareGroupOffsets).await, None);
    for api in [
        ApiKey::AlterShareGroupOffsets,
        ApiKey::DeleteShareGroupOffsets,
    ] {
        assert_eq!(error_of(&cx, api).await, Some(TopicAuthorizationFailed));
    }
    assert_eq!(position(&node).await, (0, 0));
    beat(&node, 0).await;
    assert_eq!(
        error_of(&cx, ApiKey::ShareGroupDescribe).await,
        Some(TopicAuthorizationFailed)
    );
}

#[tokio::test]
async fn settings_keep_their_limits_and_ordering_changes_only_without_members() {
    const LOCK: &str = "share.record.lock.duration.ms";
    let fixture = Fixture::new("").await;
    let (_stop, cx) = (fixture.coordinate().await, fixture.broker.client());
    let settings = || share_settings(&cx.config.share, &cx.metadata.image(), GROUP.name);
    assert_eq!(settings(), ShareSettings::default());
    assert_eq!(
        set(&fixture, &cx, LOCK, "14999").await,
        [Some(InvalidConfig); 2]
    );
    beat(&cx, 0).await;
    assert_eq!(set(&fixture, &cx, ORDERING, "none").await, [None; 2]);
    assert_eq!(
        set(&fixture, &cx, ORDERING, " key").await,
        [Some(NonEmptyGroup); 2]
    );
    store(&fixture, ORDERING, "key").await;
    assert_eq!(settings().retry_backoff.as_millis(), 1000);
    // AlterConfigs unsets what it does not name.
    assert_eq!(
        set(&fixture, &cx, LOCK, "15000").await,
        [None, Some(NonEmptyGroup)]
    );
    beat(&cx, -1).await;
    assert_eq!(set(&fixture, &cx, ORDERING, "none").await, [None; 2]);
    store(&fixture, LOCK, "2000").await;
    assert_eq!(settings().lock_duration.as_secs(), 15);
}

#[tokio::test]
async fn dead_letters_need_the_rights_that_the_broker_uses_for_them() {
    let fixture = Fixture::new(ENFORCE).await;
    let _stop = fixture.coordinate().await;
    beat(&fixture.broker.internal(), 0).await;
    let (topic, group) = (
        Some(TopicAuthorizationFailed),
        Some(GroupAuthorizationFailed),
    );
    // Each row adds a permission.
    for (grant, to_name, to_copy) in [
        ((AlterConfigs, GROUP), topic, group),
        ((Write, LETTERS), None, group),
        ((Read, GROUP), None, topic),
        ((Read, TOPIC), None, None),
    ] {
        let cx = fixture.user("alice", &[grant]).await;
        assert_eq!(
            set(&fixture, &cx, DEAD_LETTER_TOPIC, LETTERS.name).await,
            [to_name; 2]
        );
        assert_eq!(
            set(&fixture, &cx, DEAD_LETTER_COPY, "True").await,
            [to_copy; 2]
        );
    }
    // Redirecting the copies that someone else turned on also reads them.
    store(&fixture, DEAD_LETTER_COPY, "true").await;
    let cx = fixture
        .user("bob", &[(Operation::All, GROUP), (Write, LETTERS)])
        .await;
    assert_eq!(
        set(&fixture, &cx, DEAD_LETTER_TOPIC, LETTERS.name).await,
        [topic, None]
    );
}

#[tokio::test]
async fn whoever_names_a_dead_letter_setting_becomes_its_owner() {
    let fixture = Fixture::new(ENFORCE).await;
    let _stop = fixture.coordinate().await;
    let cx = fixture
        .user("alice", &[(Operation::All, GROUP), (Write, LETTERS)])
        .await;
    let alice = format!("User:alice@{}", cx.address);
    for (name, value, is_owner) in [
        (DEAD_LETTER_TOPIC, LETTERS.name, true),
        (DEAD_LETTER_COPY, "true", true),
        (DEAD_LETTER_OWNER, "User:admin@127.0.0.1", true),
        (DEAD_LETTER_TOPIC, "", false),
        (DEAD_LETTER_COPY, "false", false),
        (ORDERING, "none", false),
    ] {
        for forwarded in forward_config(&fixture, &cx, name, value).await {
            let text = serde_json::to_string(&forwarded.unwrap()).unwrap();
            assert_eq!(text.contains(&alice), is_owner, "{text}");
            assert!(!text.contains("User:admin"), "{text}");
        }
    }
}

#[tokio::test]
async fn only_records_that_the_owner_may_read_are_copied() {
    let fixture = Fixture::new(ENFORCE).await;
    let cx = fixture.user("a@b", &[(Read, TOPIC)]).await;
    store(&fixture, DEAD_LETTER_TOPIC, LETTERS.name).await;
    for (owner, topic, target, expected) in [
        ("User:a@b@::1", TOPIC.name, LETTERS.name, "Ok"),
        ("User:a@b@::1", "payroll", LETTERS.name, "may not read"),
        ("User:a@b@::1", TOPIC.name, "dlq.former", "just changed"),
        ("User:a@::1", TOPIC.name, LETTERS.name, "may not read"),
        ("User:a@b", TOPIC.name, LETTERS.name, "is not set"),
    ] {
        store(&fixture, DEAD_LETTER_OWNER, owner).await;
        let source = Source {
            group: GROUP.name,
            topic,
            partition: 0,
        };
        let result = authorize_copy(&cx.config.security, &cx.metadata.image(), source, target);
        assert!(
            format!("{result:?}").contains(expected),
            "{owner} {topic}: {result:?}"
        );
    }
}
