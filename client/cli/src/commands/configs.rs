//! `kuorum configs`: describes and alters configs, with the options of kafka-configs.
//!
//! Uses the admin API, or the Kafka protocol if `--bootstrap-server` is given or the entity is a
//! broker or group. Both give the same result.

mod retention;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};

use clap::{Args, ValueEnum};
use kuorum_admin_api::{
    ConfigEntry, ConfigPatch, ConfigReport, ConfigSource, RetentionPreview, Topic,
};
use kuorum_client::{ClientError, Cluster};
use kuorum_protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
    DescribeConfigsResponse,
};
use kuorum_protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use kuorum_protocol::messages::list_config_resources::ListConfigResourcesRequest;
use kuorum_protocol::{ErrorCode, RequestMessage};
use reqwest::Method;

use super::topics;
use crate::Global;
use crate::admin::{Admin, percent_encoded};
use crate::failure::Failure;
use crate::key_values;
use crate::output::{Output, confirm, json, note, or_dash, print_line, table};
use crate::waiting;

/// Kafka's config resource types.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;

/// Show and change settings, with the options of kafka-configs
#[derive(Debug, Args)]
pub(crate) struct Configs {
    /// Use the Kafka protocol with these brokers instead of the admin API. Settings of a single
    /// broker or group always use the Kafka protocol, by default with the brokers of the profile,
    /// KUORUM_BOOTSTRAP or the local cluster
    #[arg(short, long, value_name = "HOST:PORT")]
    bootstrap_server: Option<String>,
    /// The type of entity
    #[arg(long, value_enum)]
    entity_type: EntityType,
    /// The topic name, group name or broker id
    #[arg(long, conflicts_with = "entity_default")]
    entity_name: Option<String>,
    /// Select the cluster-wide defaults for brokers and topics
    #[arg(long)]
    entity_default: bool,
    /// Show settings
    #[arg(long, conflicts_with = "alter", required_unless_present = "alter")]
    describe: bool,
    /// With --describe: show all settings, including defaults
    #[arg(long, requires = "describe")]
    all: bool,
    /// Change settings
    #[arg(long)]
    alter: bool,
    // A `help` string instead of a doc comment, because rustdoc would parse the brackets as a link.
    #[arg(
        long,
        requires = "alter",
        value_name = "NAME=VALUE,…",
        help = "Settings to set; a list may be in brackets: cleanup.policy=[compact,delete]"
    )]
    add_config: Vec<String>,
    /// Settings to remove; each reverts to the fallback value that --describe shows
    #[arg(long, requires = "alter", value_delimiter = ',', value_name = "NAME,…")]
    delete_config: Vec<String>,
    /// With --alter: validate without changing anything
    #[arg(long, requires = "alter")]
    dry_run: bool,
    /// With --alter: lower retention without the prompt that a terminal gets
    #[arg(long, requires = "alter")]
    yes: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum EntityType {
    Topics,
    Brokers,
    Groups,
}

/// The entity whose configs are described or altered.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Entity {
    Topic(String),
    AllTopics,
    Group(String),
    /// Every consumer group that has at least one config set on it.
    AllGroups,
    Broker(i32),
    ClusterDefault,
}

impl Entity {
    fn shown(&self) -> String {
        match self {
            Self::Topic(name) => format!("topic {name}"),
            Self::AllTopics => "all topics".to_owned(),
            Self::Group(name) => format!("group {name}"),
            Self::AllGroups => "all groups".to_owned(),
            Self::Broker(id) => format!("broker {id}"),
            Self::ClusterDefault => "the cluster's default".to_owned(),
        }
    }

    /// Returns the `ConfigSource` that marks a value as set directly on this topic, broker or
    /// group, rather than inherited.
    fn own_source(&self) -> ConfigSource {
        match self {
            Self::Topic(_) | Self::AllTopics => ConfigSource::Topic,
            Self::Group(_) | Self::AllGroups => ConfigSource::Group,
            Self::Broker(_) => ConfigSource::Broker,
            Self::ClusterDefault => ConfigSource::ClusterDefault,
        }
    }

    /// Returns the Kafka resource type and name.
    fn resource(&self) -> (i8, String) {
        match self {
            Self::Topic(name) => (TOPIC, name.clone()),
            Self::AllTopics => (TOPIC, String::new()),
            Self::Group(name) => (GROUP, name.clone()),
            Self::AllGroups => (GROUP, String::new()),
            Self::Broker(id) => (BROKER, id.to_string()),
            Self::ClusterDefault => (BROKER, String::new()),
        }
    }
}

impl Configs {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        let entity = self.entity()?;
        let patch = self.patch()?;
        let backend = match (&self.bootstrap_server, &entity) {
            (Some(servers), _) => Backend::Brokers(Box::new(KafkaBackend::new(servers, global)?)),
            // Ask a broker instead of a controller. Broker configs and the limits on group configs
            // depend on the broker's own config file, which the controllers cannot see.
            (None, Entity::Broker(_) | Entity::Group(_) | Entity::AllGroups) => {
                Backend::Brokers(Box::new(KafkaBackend::new(global.bootstrap()?, global)?))
            }
            (None, _) => Backend::Controllers(Box::new(Admin::new(global)?)),
        };
        if let Some(patch) = patch {
            if let Some(warning) = backend.retention_warning(&entity, &patch).await? {
                let is_interactive = io::stdin().is_terminal() && io::stderr().is_terminal();
                match is_interactive && !self.yes && !self.dry_run {
                    true => confirm(&warning, false)?,
                    false => note(&warning),
                }
            }
            backend.alter(&entity, &patch).await?;
            let replicas = match &entity {
                Entity::Topic(name) if patch.set.contains_key("min.insync.replicas") => {
                    backend.replicas(name).await
                }
                _ => None,
            };
            topics::note_of_settings(&patch.set, replicas);
            let done = if self.dry_run {
                "could be changed"
            } else {
                "changed"
            };
            return print_line(&format!("{} {done}", entity.shown()));
        }
        let mut shown = BTreeMap::new();
        for entity in backend.entities(entity).await? {
            let mut entries = backend.describe(&entity).await?;
            entries.retain(|entry| self.all || entry.source == entity.own_source());
            shown.insert(entity.shown(), entries);
        }
        match global.output {
            Output::Json => json(&shown),
            Output::Table if shown.values().all(Vec::is_empty) => {
                note("nothing is set; --all shows the effective values");
                Ok(())
            }
            Output::Table => table(
                &["OF", "NAME", "VALUE", "SOURCE", "FALLS BACK TO"],
                shown.into_iter().flat_map(|(of, entries)| {
                    entries.into_iter().map(move |entry| {
                        vec![
                            of.clone(),
                            entry.name,
                            or_dash(entry.value),
                            match (self.entity_type, entry.source) {
                                // Show the source as just "file", because DescribeConfigs does not
                                // say whether the value came from the broker's config file or from
                                // that of the controllers.
                                (
                                    EntityType::Brokers | EntityType::Groups,
                                    ConfigSource::ControllerFile,
                                ) => "file",
                                (_, source) => topics::source(source),
                            }
                            .to_owned(),
                            or_dash(entry.fallback),
                        ]
                    })
                }),
            ),
        }
    }

    fn entity(&self) -> Result<Entity, Failure> {
        match (self.entity_type, &self.entity_name, self.entity_default) {
            (EntityType::Topics, Some(name), _) => Ok(Entity::Topic(name.clone())),
            (EntityType::Topics, None, false) if self.describe => Ok(Entity::AllTopics),
            (EntityType::Topics, None, true) => Err(Failure::usage(
                "topics take their defaults from --entity-type brokers --entity-default",
            )),
            (EntityType::Groups, Some(name), _) => Ok(Entity::Group(name.clone())),
            (EntityType::Groups, None, false) if self.describe => Ok(Entity::AllGroups),
            (EntityType::Groups, None, true) => Err(Failure::usage(
                "groups take their defaults from group.consumer.* in the brokers' files",
            )),
            (EntityType::Topics | EntityType::Groups, None, false) => {
                Err(Failure::usage("--alter needs --entity-name"))
            }
            (EntityType::Brokers, Some(id), _) => id
                .parse()
                .map(Entity::Broker)
                .map_err(|_| Failure::usage(format!("{id:?} is not a broker id"))),
            (EntityType::Brokers, None, _) => Ok(Entity::ClusterDefault),
        }
    }

    fn patch(&self) -> Result<Option<ConfigPatch>, Failure> {
        if !self.alter {
            return Ok(None);
        }
        let mut patch = ConfigPatch {
            dry_run: self.dry_run,
            ..ConfigPatch::default()
        };
        patch.set.extend(key_values::settings(&self.add_config)?);
        patch.unset.extend(self.delete_config.iter().cloned());
        if patch.set.is_empty() && patch.unset.is_empty() {
            return Err(Failure::usage(
                "--alter needs --add-config or --delete-config",
            ));
        }
        Ok(Some(patch))
    }
}

/// Where config requests are sent.
enum Backend {
    Controllers(Box<Admin>),
    Brokers(Box<KafkaBackend>),
}

impl Backend {
    /// Expands `AllTopics` and `AllGroups` into individual entities.
    async fn entities(&self, entity: Entity) -> Result<Vec<Entity>, Failure> {
        match (entity, self) {
            (Entity::AllTopics, Self::Controllers(admin)) => {
                let topics: Vec<Topic> = admin.list("/topics").await?;
                Ok(topics
                    .into_iter()
                    .map(|topic| Entity::Topic(topic.name))
                    .collect())
            }
            (Entity::AllTopics, Self::Brokers(_)) => Err(Failure::usage(
                "--describe over --bootstrap-server needs --entity-name",
            )),
            (Entity::AllGroups, Self::Brokers(wire)) => wire.configured_groups().await,
            (entity, _) => Ok(vec![entity]),
        }
    }

    /// Returns the largest number of replicas that any partition of `topic` has. Returns `None` if
    /// this command is not using the admin API, or if the request fails.
    async fn replicas(&self, topic: &str) -> Option<usize> {
        let Self::Controllers(admin) = self else {
            return None;
        };
        let path = format!("/topics/{}", percent_encoded(topic));
        let topic: Topic = admin.get_now(&path).await.ok()?;
        Some(topic.most_replicas.unwrap_or(topic.replication_factor))
    }

    async fn describe(&self, entity: &Entity) -> Result<Vec<ConfigEntry>, Failure> {
        match self {
            Self::Controllers(admin) => admin.list(&path(entity)?).await,
            Self::Brokers(wire) => wire.describe(entity).await,
        }
    }

    /// Says what a change would delete, if it lowers retention.
    async fn retention_warning(
        &self,
        entity: &Entity,
        patch: &ConfigPatch,
    ) -> Result<Option<String>, Failure> {
        if retention::keys(patch).next().is_none() {
            return Ok(None);
        }
        let trial = ConfigPatch {
            dry_run: true,
            ..patch.clone()
        };
        if let Some(preview) = self.alter(entity, &trial).await? {
            return Ok(retention::counted_warning(&preview));
        }
        Ok(retention::uncounted_warning(
            patch,
            &self.describe(entity).await?,
        ))
    }

    /// Sends a change. A dry run through the admin API returns what the change would delete.
    async fn alter(
        &self,
        entity: &Entity,
        patch: &ConfigPatch,
    ) -> Result<Option<RetentionPreview>, Failure> {
        match self {
            Self::Controllers(admin) => {
                let report: ConfigReport = admin.send(Method::PATCH, &path(entity)?, patch).await?;
                Ok(report.retention)
            }
            Self::Brokers(wire) => wire.alter(entity, patch).await.map(|()| None),
        }
    }
}

fn path(entity: &Entity) -> Result<String, Failure> {
    match entity {
        Entity::Topic(name) => Ok(format!("/topics/{}/configs", percent_encoded(name))),
        Entity::ClusterDefault => Ok("/cluster/configs".to_owned()),
        Entity::Broker(_) | Entity::AllTopics | Entity::Group(_) | Entity::AllGroups => Err(
            Failure::usage("the settings of one broker or group need --bootstrap-server"),
        ),
    }
}

/// A client for config requests over the Kafka protocol.
struct KafkaBackend {
    cluster: Cluster,
    timeout: std::time::Duration,
}

impl KafkaBackend {
    fn new(servers: &str, global: &Global) -> Result<Self, Failure> {
        let config = global.consumer_config(servers, "kuorum-cli")?;
        let cluster = kuorum_client::Consumer::new(config).cluster().clone();
        Ok(Self {
            cluster,
            timeout: global.timeout(),
        })
    }

    /// Sends a request to the broker that `entity` names, or else to any broker.
    async fn request<Q: RequestMessage>(
        &self,
        entity: &Entity,
        request: &Q,
    ) -> Result<Q::Response, ClientError> {
        let deadline = self.cluster.deadline(self.timeout);
        let asking = async {
            // Fetch metadata first, to find a reachable broker.
            self.cluster.refresh(0, deadline).await?;
            match entity {
                Entity::Broker(id) => {
                    let link = self.cluster.link(*id, deadline).await?;
                    link.call(request, deadline).await
                }
                _ => self.cluster.ask_any(request, deadline, |_| None).await,
            }
        };
        waiting::for_brokers(&self.cluster, asking).await
    }

    async fn configured_groups(&self) -> Result<Vec<Entity>, Failure> {
        let request = ListConfigResourcesRequest {
            resource_types: vec![GROUP],
        };
        let response = self.request(&Entity::AllGroups, &request).await?;
        check(&Entity::AllGroups, response.error_code, None)?;
        let groups = response.config_resources.into_iter();
        Ok(groups.map(|it| Entity::Group(it.resource_name)).collect())
    }

    async fn describe(&self, entity: &Entity) -> Result<Vec<ConfigEntry>, Failure> {
        let (resource_type, resource_name) = entity.resource();
        let request = DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type,
                resource_name,
                configuration_keys: None,
            }],
            include_synonyms: true,
            include_documentation: false,
        };
        let response: DescribeConfigsResponse = self.request(entity, &request).await?;
        let result = response.results.into_iter().next().ok_or_else(empty)?;
        check(entity, result.error_code, result.error_message)?;
        let own = entity.own_source();
        let configs = result.configs.into_iter();
        Ok(configs.map(|config| entry(config, own)).collect())
    }

    async fn alter(&self, entity: &Entity, patch: &ConfigPatch) -> Result<(), Failure> {
        let (resource_type, resource_name) = entity.resource();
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
                resource_type,
                resource_name,
                configs: set.chain(unset).collect(),
            }],
            validate_only: patch.dry_run,
        };
        let response: IncrementalAlterConfigsResponse = self.request(entity, &request).await?;
        let result = response.responses.into_iter().next().ok_or_else(empty)?;
        check(entity, result.error_code, result.error_message)
    }
}

fn empty() -> Failure {
    Failure::refused("the broker's response is empty")
}

fn check(entity: &Entity, code: i16, message: Option<String>) -> Result<(), Failure> {
    match ErrorCode::from(code) {
        ErrorCode::None => Ok(()),
        code => {
            let doing = entity.shown();
            let message = message.unwrap_or_default();
            Err(ClientError::Refused {
                doing,
                code,
                message,
            }
            .into())
        }
    }
}

/// Converts Kafka's config source id.
fn source(number: i8) -> ConfigSource {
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
fn entry(config: DescribeConfigsResourceResult, own: ConfigSource) -> ConfigEntry {
    let default = config.synonyms.iter().find(|synonym| synonym.source == 5);
    let mut weaker = config.synonyms.iter();
    let weaker = weaker.find(|synonym| source(synonym.source) != own);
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
        source: source(config.config_source),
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
            let found = entry(config, ConfigSource::Topic).fallback;
            assert_eq!(found.as_deref(), Some(expected), "{synonyms:?}");
        }
    }
}
