//! `kuorum configs`: describes and alters configs, with the options of kafka-configs.
//!
//! Uses the admin API, or the Kafka protocol if `--bootstrap-server` is given or the entity is a
//! broker or group. Both give the same result.

mod retention;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};

use clap::{Args, ValueEnum};
use kuorum_admin_api::{
    ConfigEntry, ConfigPatch, ConfigReport, ConfigSource, Health, RetentionPreview, Topic,
};
use kuorum_metadata::health::HealthCode;
use kuorum_metadata::image::MIN_INSYNC_RACKS;
use reqwest::Method;

use super::{status, topics};
use crate::Global;
use crate::admin::{Admin, percent_encoded};
use crate::failure::Failure;
use crate::kafka_admin::{KafkaAdmin, Resource, config_entry};
use crate::key_values;
use crate::output::{Output, confirm, json, note, or_dash, print_line, table};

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
    fn resource(&self) -> (Resource, String) {
        match self {
            Self::Topic(name) => (Resource::Topic, name.clone()),
            Self::AllTopics => (Resource::Topic, String::new()),
            Self::Group(name) => (Resource::Group, name.clone()),
            Self::AllGroups => (Resource::Group, String::new()),
            Self::Broker(id) => (Resource::Broker, id.to_string()),
            Self::ClusterDefault => (Resource::Broker, String::new()),
        }
    }
}

impl Configs {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        let entity = self.entity()?;
        let patch = self.patch()?;
        let backend = match (&self.bootstrap_server, &entity) {
            (Some(servers), _) => Backend::Brokers(Box::new(KafkaAdmin::new(servers, global)?)),
            // Ask a broker instead of a controller. Broker configs and the limits on group configs
            // depend on the broker's own config file, which the controllers cannot see.
            (None, Entity::Broker(_) | Entity::Group(_) | Entity::AllGroups) => {
                Backend::Brokers(Box::new(KafkaAdmin::new(global.bootstrap()?, global)?))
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
            if entity == Entity::ClusterDefault
                && requires_racks(&patch)
                && let Some(warning) = backend.too_few_racks_warning().await
            {
                note(&warning);
            }
            let done = if self.dry_run {
                "could be changed"
            } else {
                "changed"
            };
            return match global.output {
                // The values are left out, because they may be passwords.
                Output::Json => json(&serde_json::json!({
                    "entity": entity.shown(),
                    "set": Vec::from_iter(patch.set.keys()),
                    "unset": patch.unset,
                    "dry_run": self.dry_run,
                })),
                Output::Table => print_line(&format!("{} {done}", entity.shown())),
            };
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
                "groups take their defaults from group.consumer.* and group.share.* in the brokers' files",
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

/// Whether `patch` really sets `min.insync.racks` above 1.
fn requires_racks(patch: &ConfigPatch) -> bool {
    let value = patch.set.get(MIN_INSYNC_RACKS);
    let racks = value.and_then(|value| value.trim().parse::<usize>().ok());
    !patch.dry_run && racks.is_some_and(|racks| racks > 1)
}

/// Where config requests are sent.
enum Backend {
    Controllers(Box<Admin>),
    Brokers(Box<KafkaAdmin>),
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
            (Entity::AllGroups, Self::Brokers(wire)) => {
                let groups = wire.resources(Resource::Group).await?;
                Ok(groups.into_iter().map(Entity::Group).collect())
            }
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

    /// Names the topics whose replicas are in too few racks. Returns `None` if there are none, if
    /// this command is not using the admin API, or if the request fails.
    async fn too_few_racks_warning(&self) -> Option<String> {
        let Self::Controllers(admin) = self else {
            return None;
        };
        let health: Health = admin.get_now("/cluster/health").await.ok()?;
        let code = HealthCode::TopicsTooFewRacks.name();
        let reason = health.reasons.iter().find(|reason| reason.code == code)?;
        Some(format!(
            "warning: these topics now refuse writes with acks=all ({code}): {}\n  {}",
            status::sample(&reason.sample, reason.count),
            reason.cure
        ))
    }

    async fn describe(&self, entity: &Entity) -> Result<Vec<ConfigEntry>, Failure> {
        match self {
            Self::Controllers(admin) => admin.list(&path(entity)?).await,
            Self::Brokers(wire) => {
                let (resource, name) = entity.resource();
                let configs = wire.configs(resource, &name).await?.into_iter();
                Ok(configs
                    .map(|it| config_entry(it, entity.own_source()))
                    .collect())
            }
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
            Self::Brokers(wire) => {
                let (resource, name) = entity.resource();
                wire.alter_configs(resource, &name, patch).await?;
                Ok(None)
            }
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
