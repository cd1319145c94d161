//! Administrative requests over the Kafka protocol, for where the admin API cannot be reached.
//!
//! Invariant: a request that is not idempotent is sent once, so that a retry cannot report the
//! command's own change as a conflict.

use std::collections::BTreeMap;
use std::time::Duration;

use kuorum_admin_api::{ConfigEntry, ConfigPatch, ConfigSource, CreateTopic};
use kuorum_client::{ClientError, Cluster, Consumer};
use kuorum_protocol::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsTopic,
};
use kuorum_protocol::messages::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreatableTopicResult, CreateTopicsRequest,
};
use kuorum_protocol::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use kuorum_protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
};
use kuorum_protocol::messages::describe_topic_partitions::{
    Cursor, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponseTopic, TopicRequest,
};
use kuorum_protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use kuorum_protocol::messages::list_config_resources::ListConfigResourcesRequest;
use kuorum_protocol::messages::metadata::{
    MetadataRequest, MetadataResponse, MetadataResponseBroker,
};
use kuorum_protocol::{ErrorCode, RequestMessage};

use crate::failure::Failure;
use crate::{Global, waiting};

pub(crate) type TopicDescription = DescribeTopicPartitionsResponseTopic;

/// Kafka's config resource types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resource {
    Topic = 2,
    Broker = 4,
    Group = 32,
}

impl Resource {
    pub(crate) fn noun(self) -> &'static str {
        match self {
            Self::Topic => "topic",
            Self::Broker => "broker",
            Self::Group => "group",
        }
    }

    fn shown(self, name: &str) -> String {
        match (self, name) {
            (Self::Broker, "") => "the cluster's default".to_owned(),
            _ => format!("{} {name}", self.noun()),
        }
    }
}

/// Uses the bootstrap addresses wherever any broker can answer, so it also works through a port
/// that the brokers do not advertise.
pub(crate) struct KafkaAdmin {
    cluster: Cluster,
    timeout: Duration,
}

impl KafkaAdmin {
    pub(crate) fn new(servers: &str, global: &Global) -> Result<Self, Failure> {
        let config = global.consumer_config(servers, "kuorum-cli")?;
        Ok(Self {
            cluster: Consumer::new(config).cluster().clone(),
            timeout: global.timeout(),
        })
    }

    /// Waits until at least `count` brokers are up, and returns all that are.
    pub(crate) async fn brokers(
        &self,
        count: usize,
    ) -> Result<Vec<MetadataResponseBroker>, ClientError> {
        let request = MetadataRequest {
            topics: Some(Vec::new()),
            ..MetadataRequest::default()
        };
        let too_few = |response: &MetadataResponse| {
            // While all brokers are fenced, the Metadata response still lists them, but its
            // `controller_id` is negative. Count no broker as up in that case.
            let found = match response.controller_id {
                ..0 => 0,
                _ => response.brokers.len(),
            };
            (found < count).then(|| format!("{found} of {count} brokers are up"))
        };
        let deadline = self.cluster.deadline(self.timeout);
        let asking = Box::pin(self.cluster.ask_any(&request, deadline, too_few));
        Ok(waiting::for_brokers(&self.cluster, asking).await?.brokers)
    }

    /// Sends an idempotent request until a broker responds.
    pub(crate) async fn ask<Q: RequestMessage>(
        &self,
        request: &Q,
    ) -> Result<Q::Response, ClientError> {
        let deadline = self.cluster.deadline(self.timeout);
        let asking = Box::pin(self.cluster.ask_any(request, deadline, |_| None));
        waiting::for_brokers(&self.cluster, asking).await
    }

    /// Sends a request once, to the address that a broker advertises.
    pub(crate) async fn ask_broker<Q: RequestMessage>(
        &self,
        id: i32,
        request: &Q,
    ) -> Result<Q::Response, ClientError> {
        let deadline = self.cluster.deadline(self.timeout);
        let asking = Box::pin(async {
            self.cluster.refresh(0, deadline).await?;
            let link = self.cluster.link(id, deadline).await?;
            link.call(request, deadline).await
        });
        waiting::for_brokers(&self.cluster, asking).await
    }

    /// Waits until a bootstrap address responds, and sends it a request once.
    pub(crate) async fn send<Q: RequestMessage>(
        &self,
        request: &Q,
    ) -> Result<Q::Response, ClientError> {
        self.brokers(1).await?;
        let silent = self.cluster.silent();
        let addresses = self.cluster.config().bootstrap_servers.iter();
        let address = only(addresses.min_by_key(|it| silent.contains_key(*it)))?;
        let deadline = self.cluster.deadline(self.timeout);
        let link = Box::pin(self.cluster.connect(address, deadline)).await?;
        link.call(request, deadline).await
    }

    fn timeout_ms(&self) -> i32 {
        i32::try_from(self.timeout.as_millis()).unwrap_or(i32::MAX)
    }

    pub(crate) async fn topic(&self, name: &str) -> Result<TopicDescription, ClientError> {
        only(self.topics(Some(name)).await?.into_values())
    }

    /// Describes the named topic, or else all.
    pub(crate) async fn topics(
        &self,
        name: Option<&str>,
    ) -> Result<BTreeMap<String, TopicDescription>, ClientError> {
        self.brokers(1).await?;
        let mut request = DescribeTopicPartitionsRequest {
            topics: Vec::from_iter(name.map(|it| TopicRequest { name: it.into() })),
            ..DescribeTopicPartitionsRequest::default()
        };
        let mut topics = BTreeMap::<String, TopicDescription>::new();
        loop {
            let page = self.ask(&request).await?;
            for mut topic in page.topics {
                let name = topic.name.take().unwrap_or_default();
                check(format!("topic {name}"), topic.error_code, None)?;
                let partitions = std::mem::take(&mut topic.partitions);
                topics
                    .entry(name)
                    .or_insert(topic)
                    .partitions
                    .extend(partitions);
            }
            let Some(next) = page.next_cursor else {
                return Ok(topics);
            };
            request.cursor = Some(Cursor {
                topic_name: next.topic_name,
                partition_index: next.partition_index,
            });
        }
    }

    pub(crate) async fn create_topic(
        &self,
        topic: &CreateTopic,
    ) -> Result<CreatableTopicResult, ClientError> {
        let configs = topic
            .configs
            .iter()
            .map(|(name, value)| CreatableTopicConfig {
                name: name.clone(),
                value: Some(value.clone()),
            });
        let request = CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: topic.name.clone(),
                num_partitions: topic.partitions.unwrap_or(-1),
                replication_factor: topic.replication_factor.unwrap_or(-1),
                assignments: Vec::new(),
                configs: configs.collect(),
            }],
            timeout_ms: self.timeout_ms(),
            validate_only: topic.dry_run,
        };
        let mut result = only(self.send(&request).await?.topics)?;
        let doing = format!("topic {}", topic.name);
        check(doing, result.error_code, result.error_message.take())?;
        Ok(result)
    }

    pub(crate) async fn cluster_id(&self) -> Result<String, Failure> {
        let request = MetadataRequest {
            topics: Some(Vec::new()),
            ..MetadataRequest::default()
        };
        let id = self.ask(&request).await?.cluster_id;
        id.ok_or_else(|| Failure::usage("the broker gives no cluster id"))
    }

    pub(crate) async fn delete_topic(
        &self,
        name: &str,
        require_point: bool,
    ) -> Result<(), ClientError> {
        let request = DeleteTopicsRequest {
            topics: vec![DeleteTopicState {
                name: Some(name.to_owned()),
                ..DeleteTopicState::default()
            }],
            topic_names: vec![name.to_owned()],
            timeout_ms: self.timeout_ms(),
            require_point,
        };
        let result = only(self.send(&request).await?.responses)?;
        check(
            format!("topic {name}"),
            result.error_code,
            result.error_message,
        )
    }

    /// Raises a topic's number of partitions to `count`.
    pub(crate) async fn add_partitions(
        &self,
        name: &str,
        count: i32,
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let request = CreatePartitionsRequest {
            topics: vec![CreatePartitionsTopic {
                name: name.to_owned(),
                count,
                assignments: None,
            }],
            timeout_ms: self.timeout_ms(),
            validate_only,
        };
        let result = only(self.send(&request).await?.results)?;
        check(
            format!("topic {name}"),
            result.error_code,
            result.error_message,
        )
    }

    /// Returns the names of all topics, of all brokers, or of the groups that have a config.
    pub(crate) async fn resources(&self, resource: Resource) -> Result<Vec<String>, ClientError> {
        let request = ListConfigResourcesRequest {
            resource_types: vec![resource as i8],
        };
        let response = self.ask(&request).await?;
        check(
            format!("all {}s", resource.noun()),
            response.error_code,
            None,
        )?;
        let found = response.config_resources.into_iter();
        Ok(found.map(|it| it.resource_name).collect())
    }

    pub(crate) async fn configs(
        &self,
        resource: Resource,
        name: &str,
    ) -> Result<Vec<DescribeConfigsResourceResult>, ClientError> {
        let request = DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type: resource as i8,
                resource_name: name.to_owned(),
                configuration_keys: None,
            }],
            include_synonyms: true,
            include_documentation: false,
        };
        let result = only(self.ask_about(resource, name, &request).await?.results)?;
        check(
            resource.shown(name),
            result.error_code,
            result.error_message,
        )?;
        Ok(result.configs)
    }

    pub(crate) async fn alter_configs(
        &self,
        resource: Resource,
        name: &str,
        patch: &ConfigPatch,
    ) -> Result<(), ClientError> {
        let change = |name: &String, config_operation, value| AlterableConfig {
            name: name.clone(),
            config_operation,
            value,
        };
        let set = patch
            .set
            .iter()
            .map(|(name, value)| change(name, 0, Some(value.clone())));
        let unset = patch.unset.iter().map(|name| change(name, 1, None));
        let request = IncrementalAlterConfigsRequest {
            resources: vec![AlterConfigsResource {
                resource_type: resource as i8,
                resource_name: name.to_owned(),
                configs: set.chain(unset).collect(),
            }],
            validate_only: patch.dry_run,
        };
        let result = only(self.ask_about(resource, name, &request).await?.responses)?;
        check(
            resource.shown(name),
            result.error_code,
            result.error_message,
        )
    }

    /// Sends a request to the broker whose configs it concerns, or else to any broker.
    async fn ask_about<Q: RequestMessage>(
        &self,
        resource: Resource,
        name: &str,
        request: &Q,
    ) -> Result<Q::Response, ClientError> {
        match (resource, name.parse()) {
            (Resource::Broker, Ok(id)) => self.ask_broker(id, request).await,
            _ => self.ask(request).await,
        }
    }
}

/// Returns the result in a response to a request about one thing.
pub(crate) fn only<T>(results: impl IntoIterator<Item = T>) -> Result<T, ClientError> {
    results
        .into_iter()
        .next()
        .ok_or_else(|| ClientError::Refused {
            doing: "the request".to_owned(),
            code: ErrorCode::UnknownServerError,
            message: "the broker's response is empty".to_owned(),
        })
}

pub(crate) fn check(doing: String, code: i16, message: Option<String>) -> Result<(), ClientError> {
    match ErrorCode::from(code) {
        ErrorCode::None => Ok(()),
        code => Err(ClientError::Refused {
            doing,
            code,
            message: message.unwrap_or_default(),
        }),
    }
}

pub(crate) fn already_exists(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Refused {
            code: ErrorCode::TopicAlreadyExists,
            ..
        }
    )
}

/// Returns the number of replicas of the first partition, as Kafka's tools do.
pub(crate) fn replication_factor(topic: &TopicDescription) -> usize {
    topic
        .partitions
        .first()
        .map_or(0, |it| it.replica_nodes.len())
}

/// Converts Kafka's config source id.
pub(crate) fn config_source(number: i8) -> ConfigSource {
    match number {
        1 => ConfigSource::Topic,
        2 => ConfigSource::Broker,
        3 => ConfigSource::ClusterDefault,
        4 => ConfigSource::ControllerFile,
        8 => ConfigSource::Group,
        _ => ConfigSource::Default,
    }
}

/// Converts a DescribeConfigs result. `own` is the source of values set directly on the entity.
pub(crate) fn config_entry(
    config: DescribeConfigsResourceResult,
    own: ConfigSource,
) -> ConfigEntry {
    let default = config.synonyms.iter().find(|synonym| synonym.source == 5);
    let mut weaker = config.synonyms.iter();
    let weaker = weaker.find(|synonym| config_source(synonym.source) != own);
    let fallback = weaker.and_then(|synonym| {
        let value = synonym.value.clone()?;
        // If the fallback value comes from a config with another name, show that name too, because
        // its unit may differ: `log.retention.hours` for `retention.ms`, for example.
        Some(match synonym.name == config.name {
            true => value,
            false => format!("{}={value}", synonym.name),
        })
    });
    ConfigEntry {
        default: default.and_then(|synonym| synonym.value.clone()),
        fallback,
        name: config.name,
        value: config.value,
        source: config_source(config.config_source),
        read_only: config.read_only,
        doc: config.documentation.unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::messages::describe_configs::DescribeConfigsSynonym;

    use super::*;

    #[test]
    fn a_value_falls_back_to_the_next_source() {
        let synonym = |name: &str, value: &str, source| DescribeConfigsSynonym {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            source,
        };
        let min = "min.insync.replicas";
        let rows = [
            (
                min,
                vec![
                    synonym(min, "3", 1),
                    synonym(min, "2", 3),
                    synonym(min, "1", 5),
                ],
                "2",
            ),
            (min, vec![synonym(min, "3", 1), synonym(min, "1", 5)], "1"),
            (min, vec![synonym(min, "1", 5)], "1"),
            (
                "retention.ms",
                vec![
                    synonym("retention.ms", "1", 1),
                    synonym("log.retention.hours", "168", 5),
                ],
                "log.retention.hours=168",
            ),
        ];
        for (name, synonyms, expected) in rows {
            let config = DescribeConfigsResourceResult {
                name: name.to_owned(),
                synonyms: synonyms.clone(),
                ..DescribeConfigsResourceResult::default()
            };
            let found = config_entry(config, ConfigSource::Topic).fallback;
            assert_eq!(found.as_deref(), Some(expected), "{synonyms:?}");
        }
    }
}
