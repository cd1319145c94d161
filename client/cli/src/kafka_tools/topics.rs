//! `kafka-topics`.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use clap::{ArgGroup, Args};
use kuorum_admin_api::{ConfigSource, CreateTopic};
use kuorum_client::ClientError;
use kuorum_protocol::messages::describe_topic_partitions::DescribeTopicPartitionsResponsePartition;
use regex::bytes::{Regex, RegexBuilder};

use super::connection::{Connection, property};
use crate::failure::Failure;
use crate::kafka_admin::{
    KafkaAdmin, Resource, TopicDescription, already_exists, config_source, replication_factor,
};
use crate::output::print_raw;

// Kafka accepts any unambiguous prefix of an option, and `--partition 1` is common in scripts.
#[derive(Debug, Args)]
#[command(infer_long_args = true, group(ArgGroup::new("action").required(true)))]
pub(crate) struct Topics {
    #[command(flatten)]
    connection: Connection,
    /// List topics
    #[arg(long, group = "action")]
    list: bool,
    /// Show topics' partitions and settings
    #[arg(long, group = "action")]
    describe: bool,
    /// Create a topic
    #[arg(long, group = "action", requires = "topic")]
    create: bool,
    /// Raise the number of partitions
    #[arg(long, group = "action", requires_all = ["topic", "partitions"])]
    alter: bool,
    /// Delete topics
    #[arg(long, group = "action", requires = "topic")]
    delete: bool,
    /// The topic; a regular expression, except with --create
    #[arg(long)]
    topic: Option<String>,
    /// How many partitions
    #[arg(long, conflicts_with_all = ["list", "describe", "delete"])]
    partitions: Option<i32>,
    /// How many replicas
    #[arg(long, conflicts_with_all = ["list", "describe", "delete", "alter"])]
    replication_factor: Option<i16>,
    /// A setting of the new topic
    #[arg(long, value_name = "NAME=VALUE", value_parser = property)]
    #[arg(conflicts_with_all = ["list", "describe", "delete", "alter"])]
    config: Vec<(String, String)>,
    /// Succeed if the topic does not exist
    #[arg(long)]
    if_exists: bool,
    /// Succeed if the topic already exists
    #[arg(long)]
    if_not_exists: bool,
    /// Leave out internal topics
    #[arg(long)]
    exclude_internal: bool,
    /// Describe only partitions with a replica out of sync
    #[arg(long, conflicts_with_all = ["list", "create", "delete", "alter"])]
    under_replicated_partitions: bool,
    /// Describe only partitions without a leader
    #[arg(long, conflicts_with_all = ["list", "create", "delete", "alter"])]
    unavailable_partitions: bool,
}

impl Topics {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let result = self.execute().await;
        if let Err(Failure { message, .. }) = &result {
            print_raw(&format!("Error while executing topic command : {message}"))?;
        }
        result
    }

    async fn execute(&self) -> Result<(), Failure> {
        let admin = self.connection.admin()?;
        let wanted = self.topic.as_deref().unwrap_or(".*");
        if self.create {
            return self.create_topic(&admin, wanted).await;
        }
        let pattern = pattern(wanted)?;
        let mut topics = admin.topics(None).await?;
        topics.retain(|name, topic| {
            pattern.is_match(name.as_bytes()) && !(self.exclude_internal && topic.is_internal)
        });
        if self.list {
            return print_raw(&Vec::from_iter(topics.into_keys()).join("\n"));
        }
        if topics.is_empty() && self.topic.is_some() && !self.if_exists {
            return Err(Failure::refused(format!(
                "Topic '{wanted}' does not exist as expected"
            )));
        }
        for (name, topic) in &topics {
            match self.partitions {
                Some(count) => admin
                    .add_partitions(name, count, false)
                    .await
                    .map_err(refusal)?,
                None if self.delete => admin.delete_topic(name, false).await.map_err(refusal)?,
                None => self.describe_topic(&admin, name, topic).await?,
            }
        }
        Ok(())
    }

    async fn create_topic(&self, admin: &KafkaAdmin, name: &str) -> Result<(), Failure> {
        let request = CreateTopic {
            name: name.to_owned(),
            partitions: self.partitions,
            replication_factor: self.replication_factor,
            configs: self.config.iter().cloned().collect(),
            dry_run: false,
        };
        match admin.create_topic(&request).await {
            Ok(_) => print_raw(&format!("Created topic {name}.")),
            Err(error) if self.if_not_exists && already_exists(&error) => Ok(()),
            Err(error) => Err(refusal(error)),
        }
    }

    async fn describe_topic(
        &self,
        admin: &KafkaAdmin,
        name: &str,
        topic: &TopicDescription,
    ) -> Result<(), Failure> {
        let shows_all = !self.under_replicated_partitions && !self.unavailable_partitions;
        if shows_all {
            let configs = admin.configs(Resource::Topic, name).await?.into_iter();
            let configs: Vec<String> = configs
                .filter(|it| config_source(it.config_source) != ConfigSource::Default)
                .map(|it| format!("{}={}", it.name, it.value.unwrap_or_default()))
                .collect();
            print_raw(&format!(
                "Topic: {name}\tTopicId: {}\tPartitionCount: {}\tReplicationFactor: {}\t\
                 Configs: {}",
                BASE64_URL_SAFE_NO_PAD.encode(topic.topic_id.as_bytes()),
                topic.partitions.len(),
                replication_factor(topic),
                configs.join(","),
            ))?;
        }
        for partition in &topic.partitions {
            let is_under_replicated = partition.isr_nodes.len() < partition.replica_nodes.len();
            if shows_all
                || (self.under_replicated_partitions && is_under_replicated)
                || (self.unavailable_partitions && partition.leader_id < 0)
            {
                print_raw(&partition_line(name, partition))?;
            }
        }
        Ok(())
    }
}

/// Compiles the value of `--topic`, which must match a whole name. Commas separate alternatives.
pub(super) fn pattern(text: &str) -> Result<Regex, Failure> {
    let alternatives = text.replace(',', "|").replace(' ', "");
    let whole = format!("^(?:{})$", alternatives.trim_matches(['"', '\'']));
    let compiled = RegexBuilder::new(&whole).unicode(false).build();
    compiled.map_err(|_| Failure::usage(format!("{text} is an invalid regex.")))
}

/// Keeps only the broker's own message, which scripts search for.
fn refusal(error: ClientError) -> Failure {
    match error {
        ClientError::Refused { message, .. } if !message.is_empty() => Failure::refused(message),
        error => error.into(),
    }
}

fn partition_line(topic: &str, partition: &DescribeTopicPartitionsResponsePartition) -> String {
    let ids = |ids: &[i32]| Vec::from_iter(ids.iter().map(i32::to_string)).join(",");
    let leader = match partition.leader_id {
        ..0 => "none".to_owned(),
        id => id.to_string(),
    };
    format!(
        "\tTopic: {topic}\tPartition: {}\tLeader: {leader}\tReplicas: {}\tIsr: {}\tElr: {}\t\
         LastKnownElr: {}",
        partition.partition_index,
        ids(&partition.replica_nodes),
        ids(&partition.isr_nodes),
        ids(partition
            .eligible_leader_replicas
            .as_deref()
            .unwrap_or_default()),
        ids(partition.last_known_elr.as_deref().unwrap_or_default()),
    )
}
