//! The output of `kuorum topics` over the Kafka protocol. What only the admin API reports is left
//! out; the other JSON fields have the same names.

use kuorum_admin_api::{ConfigSource, CreateTopic};
use kuorum_protocol::messages::create_topics::CreatableTopicResult;
use serde::Serialize;
use serde_json::json;

use super::{partitions_of, settings, surviving, topic_table};
use crate::failure::Failure;
use crate::kafka_admin::{
    KafkaAdmin, Resource, TopicDescription, config_entry, replication_factor,
};
use crate::output::{Output, counted, json, list, or_dash, print_line, table};

#[derive(Debug, Serialize)]
struct Summary {
    name: String,
    topic_id: String,
    partitions: usize,
    replication_factor: usize,
    internal: bool,
    leaderless: usize,
    under_replicated: usize,
}

impl Summary {
    fn new(name: &str, topic: &TopicDescription) -> Self {
        let all = topic.partitions.iter();
        Self {
            name: name.to_owned(),
            topic_id: topic.topic_id.to_string(),
            partitions: all.len(),
            replication_factor: replication_factor(topic),
            internal: topic.is_internal,
            leaderless: all.clone().filter(|it| it.leader_id < 0).count(),
            under_replicated: all
                .filter(|it| it.leader_id < 0 || it.isr_nodes.len() < it.replica_nodes.len())
                .count(),
        }
    }
}

pub(super) fn show_created(
    request: &CreateTopic,
    topic: &CreatableTopicResult,
    output: Output,
) -> Result<(), Failure> {
    // The counts are -1 for a user who may create the topic but not read its configs.
    let partitions = u32::try_from(topic.num_partitions).ok();
    let replicas = u32::try_from(topic.replication_factor).ok();
    let (name, id) = (&topic.name, topic.topic_id.to_string());
    let size = partitions
        .zip(replicas)
        .map_or(String::new(), |(partitions, replicas)| {
            let partitions = counted(partitions, "partition", "partitions");
            format!(
                ": {partitions}, {} each",
                counted(replicas, "replica", "replicas")
            )
        });
    match output {
        Output::Json => json(&json!({
            "name": name, "topic_id": id, "partitions": partitions, "replication_factor": replicas,
        })),
        Output::Table if request.dry_run => print_line(&format!("{name} could be created{size}")),
        Output::Table => print_line(&format!("{name} created{size}, id {id}")),
    }
}

pub(super) async fn show_all(
    brokers: &KafkaAdmin,
    internal: bool,
    output: Output,
) -> Result<(), Failure> {
    let topics = brokers.topics(None).await?;
    let topics = topics.iter().map(|(name, topic)| Summary::new(name, topic));
    let topics: Vec<Summary> = topics.filter(|it| internal || !it.internal).collect();
    match output {
        Output::Json => json(&topics),
        Output::Table => topic_table(
            &[],
            topics.into_iter().map(|topic| {
                vec![
                    topic.name,
                    topic.partitions.to_string(),
                    topic.replication_factor.to_string(),
                    topic.leaderless.to_string(),
                    topic.under_replicated.to_string(),
                ]
            }),
        ),
    }
}

pub(super) async fn describe(
    brokers: &KafkaAdmin,
    name: &str,
    output: Output,
) -> Result<(), Failure> {
    let topic = brokers.topic(name).await?;
    let summary = Summary::new(name, &topic);
    let configs = brokers.configs(Resource::Topic, name).await?.into_iter();
    let configs: Vec<_> = configs
        .map(|it| config_entry(it, ConfigSource::Topic))
        .collect();
    let replicas = topic.partitions.iter().map(|it| it.replica_nodes.len());
    let fewest = replicas.min().unwrap_or(0);
    let leader = |id: i32| (id >= 0).then_some(id);
    if output == Output::Json {
        let partitions = topic.partitions.iter().map(|it| {
            json!({
                "topic": name,
                "partition": it.partition_index,
                "leader": leader(it.leader_id),
                "leader_epoch": it.leader_epoch,
                "replicas": it.replica_nodes,
                "isr": it.isr_nodes,
            })
        });
        return json(&json!({
            "topic": summary,
            "partitions": partitions.collect::<Vec<_>>(),
            "configs": configs,
            "acknowledged_records_survive": surviving(&configs, fewest),
        }));
    }
    print_line(&format!(
        "{name}  id {}  {}  {} each",
        summary.topic_id,
        partitions_of(summary.partitions),
        counted(summary.replication_factor as u64, "replica", "replicas"),
    ))?;
    for line in settings(&configs, fewest) {
        print_line(&format!("  {line}"))?;
    }
    print_line("")?;
    table(
        &["PARTITION", "LEADER", "EPOCH", "REPLICAS", "ISR"],
        topic.partitions.iter().map(|it| {
            vec![
                it.partition_index.to_string(),
                or_dash(leader(it.leader_id)),
                it.leader_epoch.to_string(),
                list(&it.replica_nodes),
                list(&it.isr_nodes),
            ]
        }),
    )
}
