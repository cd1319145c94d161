//! Delays requests that describe a topic whose logs this broker is still creating.
//!
//! A broker publishes a topic only after creating its logs, and another broker with a faster disk
//! may have confirmed the creation by then. Consumers and admin clients do not retry an unknown
//! topic, but report it to the application.

use crate::api::authorizer::{Operation, Resource};
use crate::api::context::Context;
use crate::api::handlers::forward;

/// Waits until the broker has applied its pending metadata change, if that change creates one of
/// the topics in `names`.
///
/// Topics on which the caller may not perform `operation` are ignored. Otherwise the delay would
/// reveal to an unauthorized caller that the topic exists.
pub(super) async fn wait_until_created(cx: &Context, operation: Operation, names: Vec<&str>) {
    let Some(pending) = cx.metadata.pending() else {
        return;
    };
    let published = cx.metadata.image();
    let names_new_topic = names.iter().any(|name| {
        published.topic(name).is_none()
            && pending.topic(name).is_some()
            && cx.may(operation, Resource::topic(name))
    });
    if names_new_topic {
        forward::wait_until_shown(cx, |image| image.offset() >= pending.offset()).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use kuorum_metadata::MetadataImage;
    use kuorum_protocol::api_key::ApiKey;
    use kuorum_protocol::error_code::ErrorCode;
    use kuorum_protocol::messages::describe_configs::{
        DescribeConfigsRequest, DescribeConfigsResource,
    };
    use kuorum_protocol::messages::describe_topic_partitions::{
        DescribeTopicPartitionsRequest, TopicRequest,
    };
    use kuorum_protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};
    use tokio::time::{Instant, sleep};

    use crate::api::handlers::resource_type;
    use crate::testing::client::Client;
    use crate::testing::{TestBroker, Topic, records_of};

    async fn describe(broker: &TestBroker, api: ApiKey, name: &str) -> ErrorCode {
        let (mut client, name) = (Client::new(broker, "CLIENT", "test"), name.to_owned());
        ErrorCode::from(match api {
            ApiKey::Metadata => {
                let request = MetadataRequest {
                    topics: Some(vec![MetadataRequestTopic {
                        name: Some(name),
                        ..Default::default()
                    }]),
                    allow_auto_topic_creation: false,
                    ..Default::default()
                };
                client.call(12, &request).await.unwrap().topics[0].error_code
            }
            ApiKey::DescribeTopicPartitions => {
                let request = DescribeTopicPartitionsRequest {
                    topics: vec![TopicRequest { name }],
                    ..Default::default()
                };
                client.call(0, &request).await.unwrap().topics[0].error_code
            }
            _ => {
                let request = DescribeConfigsRequest {
                    resources: vec![DescribeConfigsResource {
                        resource_type: resource_type::TOPIC,
                        resource_name: name,
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                client.call(4, &request).await.unwrap().results[0].error_code
            }
        })
    }

    #[tokio::test]
    async fn only_a_request_for_the_new_topic_waits_for_its_logs() {
        const DENY_ALL: &str =
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        // Each case is `(settings, name, creation_seconds, result, delay)`. A broker with
        // `settings` needs `creation_seconds` to create the topic "new". Meanwhile a client asks
        // for the topic `name`. The client should get `result` after `delay` seconds.
        let cases = [
            ("", "new", 2, ErrorCode::None, 2),
            ("", "new", 60, ErrorCode::UnknownTopicOrPartition, 5),
            ("", "orders", 2, ErrorCode::None, 0),
            ("", "absent", 2, ErrorCode::UnknownTopicOrPartition, 0),
            (DENY_ALL, "new", 2, ErrorCode::TopicAuthorizationFailed, 0),
        ];
        for api in [
            ApiKey::Metadata,
            ApiKey::DescribeTopicPartitions,
            ApiKey::DescribeConfigs,
        ] {
            for (settings, name, creation_seconds, result, delay) in cases {
                let broker = TestBroker::configured(settings, &[Topic::default()]).await;
                let cache = &broker.services.metadata;
                let mut next = MetadataImage::clone(&cache.image());
                let offset = next.offset() + 1;
                let topic = Topic {
                    name: "new",
                    ..Topic::default()
                };
                next.apply_records(offset, &records_of(&topic));
                let next = Arc::new(next);
                cache.set_pending(Arc::clone(&next));

                tokio::time::pause();
                let start = Instant::now();
                let creation = async {
                    sleep(Duration::from_secs(creation_seconds)).await;
                    cache.publish(next, offset);
                };
                let request = async {
                    let result = describe(&broker, api, name).await;
                    (result, start.elapsed().as_secs())
                };
                let (seen, ()) = tokio::join!(request, creation);
                tokio::time::resume();
                assert_eq!(seen, (result, delay), "{api:?} of {name} with {settings:?}");
            }
        }
    }
}
