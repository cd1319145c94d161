//! DescribeConfigs (API 32): the effective values and sources of a topic's, group's or broker's
//! configs.
//!
//! Invariant: unless the request names keys, all known keys are returned. Clients of the legacy
//! AlterConfigs API depend on this, because they read the whole set, modify it and write it back.

use std::collections::BTreeMap;

use kuorum_metadata::MetadataImage;
use kuorum_metadata::config_def::{ConfigKey, Scope};
use kuorum_metadata::image::{ConfigSource, EffectiveValue};
use kuorum_metadata::mirror::FOLLOWED_CLUSTER;
use kuorum_metadata::record::ConfigResource;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
    DescribeConfigsResponse, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kuorum_protocol::wire::MAX_STRING_BYTES;

use super::{new_topics, view};
use crate::api::authorizer::{Operation, Resource};
use crate::api::context::{Allowed, Context};
use crate::api::handlers::resource_type;
use crate::loggers::Loggers;

/// The config source id of logger levels.
const LOGGER_SOURCE: i8 = 6;

/// Responds from the latest metadata image and this broker's config file.
pub async fn describe_configs(
    cx: &Context,
    request: DescribeConfigsRequest,
    _version: i16,
) -> DescribeConfigsResponse {
    let topics = request
        .resources
        .iter()
        .filter(|resource| resource.resource_type == resource_type::TOPIC)
        .map(|resource| resource.resource_name.as_str())
        .collect();
    new_topics::wait_until_created(cx, Operation::DescribeConfigs, topics).await;
    let image = cx.metadata.image();
    let this = ThisBroker {
        id: cx.membership.id.0,
        file: &cx.config.given,
        loggers: &cx.loggers,
    };
    DescribeConfigsResponse {
        results: request
            .resources
            .iter()
            .map(|resource| {
                let (kind, name) = (resource.resource_type, &resource.resource_name);
                match cx.authorize(Operation::DescribeConfigs, acl_resource(kind, name)) {
                    Ok(allowed) => describe(&image, &this, allowed.with(resource), &request),
                    Err(error) => DescribeConfigsResult {
                        error_code: error.code(),
                        error_message: Some("Authorization failed.".to_owned()),
                        resource_type: kind,
                        resource_name: name.clone(),
                        configs: Vec::new(),
                    },
                }
            })
            .collect(),
        ..Default::default()
    }
}

/// Returns the resource whose ACLs apply to a config resource.
pub(super) fn acl_resource(kind: i8, name: &str) -> Resource<'_> {
    match kind {
        resource_type::TOPIC => Resource::topic(name),
        resource_type::GROUP => Resource::group(name),
        _ => Resource::CLUSTER,
    }
}

/// The inputs of DescribeConfigs that are local to this broker and not in the metadata image: its
/// id, its config file and its logger levels.
struct ThisBroker<'a> {
    id: i32,
    file: &'a BTreeMap<String, String>,
    loggers: &'a Loggers,
}

fn describe(
    image: &MetadataImage,
    this: &ThisBroker<'_>,
    resource: Allowed<&DescribeConfigsResource>,
    request: &DescribeConfigsRequest,
) -> DescribeConfigsResult {
    let blank = DescribeConfigsResult {
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        ..Default::default()
    };
    let is_asked = |name: &str| match &resource.configuration_keys {
        None => true,
        Some(keys) => keys.is_empty() || keys.iter().any(|key| key == name),
    };
    let configs = match resource.resource_type {
        resource_type::BROKER_LOGGER => this.levels(&resource.resource_name),
        _ => values(image, this, *resource).map(|values| {
            values
                .into_iter()
                .map(|value| entry(value, request))
                .chain(followed_cluster(image, *resource))
                .collect()
        }),
    };
    match configs {
        Err((error, message)) => DescribeConfigsResult {
            error_code: error.code(),
            error_message: Some(message),
            ..blank
        },
        Ok(mut configs) => {
            configs.retain(|config: &DescribeConfigsResourceResult| is_asked(&config.name));
            DescribeConfigsResult { configs, ..blank }
        }
    }
}

/// Returns [`FOLLOWED_CLUSTER`] only if the request names it, because tools write back or copy the
/// configs that they list.
fn followed_cluster(
    image: &MetadataImage,
    resource: &DescribeConfigsResource,
) -> Option<DescribeConfigsResourceResult> {
    let keys = resource.configuration_keys.as_ref()?;
    if resource.resource_type != resource_type::TOPIC
        || !keys.iter().any(|key| key == FOLLOWED_CLUSTER)
    {
        return None;
    }
    let topic = image.topic(&resource.resource_name)?;
    let mirrored = image
        .mirror_topic(topic.id)
        .filter(|it| it.is_following())?;
    Some(DescribeConfigsResourceResult {
        name: FOLLOWED_CLUSTER.to_owned(),
        value: Some(image.mirror(&mirrored.mirror)?.source_cluster_id.clone()),
        read_only: true,
        config_source: ConfigSource::Topic as i8,
        ..Default::default()
    })
}

impl ThisBroker<'_> {
    fn levels(
        &self,
        broker: &str,
    ) -> Result<Vec<DescribeConfigsResourceResult>, (ErrorCode, String)> {
        if broker.parse() != Ok(self.id) {
            return Err(self.another(broker));
        }
        let loggers = self.loggers.list().into_iter();
        let entries = loggers.map(|(name, level)| DescribeConfigsResourceResult {
            name,
            value: Some(level.to_owned()),
            config_source: LOGGER_SOURCE,
            ..Default::default()
        });
        Ok(entries.collect())
    }

    fn another(&self, broker: &str) -> (ErrorCode, String) {
        let sentence = format!(
            "this is broker {}, which cannot describe broker {broker}",
            self.id
        );
        (ErrorCode::InvalidRequest, sentence)
    }
}

fn values(
    image: &MetadataImage,
    this: &ThisBroker<'_>,
    resource: &DescribeConfigsResource,
) -> Result<Vec<EffectiveValue>, (ErrorCode, String)> {
    let name = resource.resource_name.as_str();
    match resource.resource_type {
        resource_type::TOPIC if image.topic(name).is_some() => Ok(image.describe_topic(name)),
        resource_type::TOPIC if view::is_valid_topic_name(name) => Err((
            ErrorCode::UnknownTopicOrPartition,
            format!("there is no topic {name}"),
        )),
        resource_type::TOPIC => Err((
            ErrorCode::InvalidTopicException,
            format!("{name} is not a valid topic name"),
        )),
        // An empty broker name selects the cluster-wide defaults for all brokers. Of those, return
        // only the values that were explicitly set.
        resource_type::BROKER if name.is_empty() => {
            let set = image.configs_of(&ConfigResource::ClusterDefault);
            Ok(image
                .describe_cluster()
                .into_iter()
                .filter(|value| set.is_some_and(|set| set.contains_key(value.key.name)))
                .collect())
        }
        resource_type::BROKER if name.parse() == Ok(this.id) => {
            let mut values = image.describe_broker(kuorum_protocol::BrokerId(this.id), this.file);
            // Like Kafka, omit the replication throttle settings unless they have been set.
            let is_throttle = |key: &ConfigKey| key.scope == Scope::Cluster && key.is_per_broker();
            values.retain(|value| value.source != ConfigSource::BuiltIn || !is_throttle(value.key));
            Ok(values)
        }
        resource_type::BROKER => Err(this.another(name)),
        resource_type::GROUP if name.is_empty() => Err((
            ErrorCode::InvalidRequest,
            "the group name must not be empty".to_owned(),
        )),
        resource_type::GROUP => {
            Ok(image.describe_group(name, kuorum_protocol::BrokerId(this.id), this.file))
        }
        // Client metrics cannot be configured yet.
        resource_type::CLIENT_METRICS => Ok(Vec::new()),
        other => Err((
            ErrorCode::InvalidRequest,
            format!("resources of type {other} have no configuration here"),
        )),
    }
}

fn entry(value: EffectiveValue, request: &DescribeConfigsRequest) -> DescribeConfigsResourceResult {
    let is_sensitive = value.key.is_sensitive();
    // A value from a file, or a list of throttled replicas, can be too long for the protocol. Such
    // a value is hidden instead of truncated, because tools write back what they have read.
    let is_shown = |value: &String| !is_sensitive && value.len() <= MAX_STRING_BYTES;
    // A topic config can have several broker-level synonyms, each with a built-in default. Like
    // Kafka, list only the default of the first synonym.
    let first = value.key.synonyms.first().map(|synonym| synonym.name);
    let synonyms = value.synonyms.iter().filter(|synonym| {
        value.key.scope != Scope::Topic
            || synonym.source != ConfigSource::BuiltIn
            || Some(synonym.name) == first
    });
    let synonyms = synonyms.map(|synonym| DescribeConfigsSynonym {
        name: synonym.name.to_owned(),
        value: is_shown(&synonym.value).then(|| synonym.value.clone()),
        source: synonym.source as i8,
    });
    DescribeConfigsResourceResult {
        name: value.key.name.to_owned(),
        read_only: value.read_only,
        config_source: value.source as i8,
        is_sensitive,
        synonyms: if request.include_synonyms {
            synonyms.collect()
        } else {
            Vec::new()
        },
        config_type: value.key.kind.wire_type(),
        documentation: request
            .include_documentation
            .then(|| value.key.doc.to_owned()),
        value: value.value.filter(is_shown),
    }
}

/// One topic config in a CreateTopics response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicValue {
    pub name: String,
    pub value: Option<String>,
    pub read_only: bool,
    pub source: i8,
}

/// Returns all configs of a topic with these `overrides`. The topic need not be in the image yet.
pub fn topic_values(
    image: &MetadataImage,
    topic: &str,
    overrides: &BTreeMap<String, String>,
) -> Vec<TopicValue> {
    image
        .describe_topic(topic)
        .into_iter()
        .map(|value| {
            let own = overrides.get(value.key.name).filter(|_| !value.read_only);
            TopicValue {
                name: value.key.name.to_owned(),
                source: own.map_or(value.source, |_| ConfigSource::Topic) as i8,
                value: own.cloned().or(value.value),
                read_only: value.read_only,
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use kuorum_metadata::record::MetadataRecord;

    use super::*;

    #[test]
    fn a_value_that_the_protocol_cannot_carry_is_described_as_null() {
        let request = DescribeConfigsRequest {
            include_synonyms: true,
            ..DescribeConfigsRequest::default()
        };
        for (bytes, is_shown) in [(MAX_STRING_BYTES, true), (MAX_STRING_BYTES + 1, false)] {
            let (mut image, name) = (MetadataImage::default(), "topic.floor.exempt");
            let record = MetadataRecord::Config {
                resource: ConfigResource::ControllerFile,
                name: name.to_owned(),
                value: Some("a".repeat(bytes)),
            };
            image.apply_records(image.offset(), &[record]);
            let mut values = image.describe_cluster().into_iter();
            let described = entry(values.find(|it| it.key.name == name).unwrap(), &request);
            assert_eq!(described.value.is_some(), is_shown);
            assert_eq!(described.synonyms[0].value.is_some(), is_shown);
        }
    }
}
