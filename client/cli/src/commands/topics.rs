//! `kuorum topics`: creates, lists, describes and deletes topics, and adds partitions. Irreversible
//! changes need confirmation or `--yes`.

mod brokers;
mod from_archive;
mod replicate;
mod restore;
mod verify;

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use kuorum_admin_api::durability::{ACKS_DURABILITY, survives_in_racks};
use kuorum_admin_api::{
    AddPartitions, AddPartitionsReport, ConfigEntry, ConfigSource, CreateTopic, Epoch, EpochPage,
    Partition, PartitionPage, Quorum, Topic,
};
use kuorum_metadata::image::MIN_INSYNC_RACKS;
use reqwest::Method;
use serde_json::json;

use crate::Global;
use crate::admin::{Admin, percent_encoded};
use crate::failure::{Exit, Failure};
use crate::kafka_admin::{KafkaAdmin, already_exists};
use crate::key_values;
use crate::output::{
    Output, confirm, confirm_with, counted, json, list, note, or_dash, print_line, table,
};
use crate::time;

/// Create, list, describe, delete and grow topics
#[derive(Debug, Args)]
pub(crate) struct Topics {
    /// Use the Kafka protocol with these brokers instead of the admin API. It is also used if no
    /// admin address is set and none responds on localhost
    #[arg(short, long, global = true, value_name = "HOST:PORT")]
    bootstrap_server: Option<String>,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Create a topic
    Create(Create),
    /// List topics
    List(List),
    /// Show a topic's partitions and settings
    Describe(Describe),
    /// Show a partition's leader epochs: leader, offsets, start time and cause
    Epochs(Epochs),
    /// Raise topics' number of replicas, or set it for each rack, which can remove replicas. With three or more, also raise min.insync.replicas to 2
    Replicate(replicate::Replicate),
    /// Delete topics with all their records
    Delete(Delete),
    /// Add partitions to a topic; this changes which partition keys map to
    AddPartitions(Add),
    /// Check all replicas of a topic for damage now, and compare their records
    Verify(verify::Verify),
    /// Bring back a topic from the archive, or with --from the records in a partition's directory
    Restore(restore::Restore),
}

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// The topic's name
    name: String,
    /// How many partitions; the cluster's num.partitions by default
    #[arg(long)]
    partitions: Option<i32>,
    /// How many replicas; the cluster's default.replication.factor by default
    #[arg(long)]
    replication_factor: Option<i16>,
    /// A topic setting. Separate list values with commas, as in cleanup.policy=compact,delete
    #[arg(long, value_name = "NAME=VALUE")]
    config: Vec<String>,
    /// Validate without creating the topic
    #[arg(long)]
    dry_run: bool,
    /// Succeed if the topic already exists
    #[arg(long)]
    if_not_exists: bool,
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Include internal topics
    #[arg(long)]
    internal: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Describe {
    /// The topic's name
    name: String,
}

#[derive(Debug, Args)]
pub(crate) struct Epochs {
    /// The topic's name
    name: String,
    /// The partition
    #[arg(short, long)]
    partition: i32,
}

#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// The topics' names
    #[arg(required = true)]
    names: Vec<String>,
    /// Delete an archived topic even if no restore point can be taken of its newest records
    #[arg(long)]
    without_point: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Add {
    /// The topic's name
    name: String,
    /// The new total number of partitions
    #[arg(long, visible_alias = "partitions")]
    count: i32,
    /// Only show what would happen
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

impl Topics {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        let (servers, output) = (self.bootstrap_server.as_deref(), global.output);
        let backend = Box::pin(Backend::choose(servers, global));
        let admin = || match servers {
            None => Admin::new(global),
            Some(_) => Err(Failure::usage(
                "this command needs the admin API: give --admin instead of --bootstrap-server",
            )),
        };
        match self.action {
            Action::Create(command) => command.run(&backend.await?, output).await,
            Action::List(command) => match backend.await? {
                Backend::Controllers(admin) => command.run(&admin, output).await,
                Backend::Brokers(kafka) => {
                    brokers::show_all(&kafka, command.internal, output).await
                }
            },
            Action::Describe(command) => match backend.await? {
                Backend::Controllers(admin) => command.run(&admin, output).await,
                Backend::Brokers(kafka) => brokers::describe(&kafka, &command.name, output).await,
            },
            Action::Delete(command) => command.run(&backend.await?).await,
            Action::AddPartitions(command) => command.run(&backend.await?, global).await,
            Action::Epochs(command) => command.run(&admin()?, output).await,
            Action::Replicate(command) => command.run(&admin()?, output).await,
            Action::Verify(command) => command.run(&admin()?, global).await,
            Action::Restore(command) if command.reads_archive() => {
                Box::pin(command.run(&admin()?, global)).await
            }
            Action::Restore(command) => Box::pin(command.run(&Admin::new(global)?, global)).await,
        }
    }
}

/// Where the requests are sent.
enum Backend {
    Controllers(Box<Admin>),
    Brokers(KafkaAdmin),
}

impl Backend {
    async fn choose(servers: Option<&str>, global: &Global) -> Result<Self, Failure> {
        let target = &global.target.settings;
        let names_admin = global.admin.is_some() || target.admin.is_some();
        if let Some(servers) = servers {
            return Ok(Self::Brokers(KafkaAdmin::new(servers, global)?));
        }
        if names_admin {
            return Ok(Self::Controllers(Box::new(Admin::new(global)?)));
        }
        // A profile has no default admin address.
        let local = match Admin::new(global) {
            Ok(admin) if admin.is_listening().await? => Box::new(admin),
            _ => return Ok(Self::Brokers(KafkaAdmin::new(global.bootstrap()?, global)?)),
        };
        // If brokers are named, an admin API on localhost may belong to another cluster.
        if let Some(servers) = &target.bootstrap_server {
            let kafka = KafkaAdmin::new(servers, global)?;
            let quorum = local.get::<Quorum>("/quorum").await.ok();
            if quorum.map(|it| it.cluster_id) != Some(kafka.cluster_id().await?) {
                return Ok(Self::Brokers(kafka));
            }
        }
        Ok(Self::Controllers(local))
    }

    async fn delete(&self, name: &str, require_point: bool) -> Result<(), Failure> {
        match self {
            Self::Controllers(admin) => {
                let path = format!("/topics/{}", percent_encoded(name));
                if require_point {
                    match admin.delete(&format!("{path}?require_point=true")).await {
                        // Older controllers reject the parameter `require_point`, so retry without
                        // it.
                        Err(failure) if failure.message.starts_with("INVALID_QUERY") => {}
                        result => return result,
                    }
                }
                admin.delete(&path).await
            }
            Self::Brokers(kafka) => Ok(kafka.delete_topic(name, require_point).await?),
        }
    }
}

fn partitions_of(count: usize) -> String {
    counted(count as u64, "partition", "partitions")
}

/// Formats the replica count as `3 replicas`, or as `2–3 replicas` if the partitions differ.
fn replicas_of(topic: &Topic) -> String {
    match (topic.fewest_replicas, topic.most_replicas) {
        (Some(fewest), Some(most)) => format!("{fewest}–{most} replicas"),
        _ => counted(topic.replication_factor as u64, "replica", "replicas"),
    }
}

impl Create {
    async fn run(self, backend: &Backend, output: Output) -> Result<(), Failure> {
        let configs = key_values::settings(&self.config)?;
        let set = configs.clone();
        let request = CreateTopic {
            name: self.name.clone(),
            partitions: self.partitions,
            replication_factor: self.replication_factor,
            configs,
            dry_run: self.dry_run,
        };
        let exists = || {
            note(&format!("topic {} already exists", self.name));
            Ok(())
        };
        let admin = match backend {
            Backend::Controllers(admin) => admin,
            Backend::Brokers(kafka) => {
                let topic = match kafka.create_topic(&request).await {
                    Err(error) if self.if_not_exists && already_exists(&error) => return exists(),
                    result => result?,
                };
                note_of_settings(&set, topic.replication_factor.try_into().ok());
                return brokers::show_created(&request, &topic, output);
            }
        };
        let topic: Topic = match admin.send(Method::POST, "/topics", &request).await {
            Ok(topic) => topic,
            Err(failure)
                if self.if_not_exists
                    && failure.exit == Exit::Refused
                    && failure.message.starts_with("TOPIC_ALREADY_EXISTS") =>
            {
                return exists();
            }
            Err(failure) => return Err(failure),
        };
        note_of_settings(&set, Some(topic.replication_factor));
        match output {
            Output::Json => json(&topic),
            Output::Table => print_line(&format!(
                "{} {}: {}, {} each{}",
                topic.name,
                if self.dry_run {
                    "could be created"
                } else {
                    "created"
                },
                partitions_of(topic.partitions),
                replicas_of(&topic),
                match self.dry_run {
                    true => String::new(),
                    false => format!(", id {}", topic.topic_id),
                },
            )),
        }
    }
}

impl List {
    async fn run(self, admin: &Admin, output: Output) -> Result<(), Failure> {
        let mut topics: Vec<Topic> = admin.list("/topics").await?;
        topics.retain(|topic| self.internal || !topic.internal);
        match output {
            Output::Json => json(&topics),
            Output::Table => topic_table(
                &["UNDER-MIN-ISR"],
                topics.into_iter().map(|topic| {
                    vec![
                        topic.name,
                        topic.partitions.to_string(),
                        match (topic.fewest_replicas, topic.most_replicas) {
                            (Some(fewest), Some(most)) => format!("{fewest}–{most}"),
                            _ => topic.replication_factor.to_string(),
                        },
                        topic.leaderless.to_string(),
                        topic.under_replicated.to_string(),
                        topic.under_min_isr.to_string(),
                    ]
                }),
            ),
        }
    }
}

/// Prints a list of topics. `more` names the columns that only the admin API can fill.
fn topic_table(
    more: &[&str],
    rows: impl ExactSizeIterator<Item = Vec<String>>,
) -> Result<(), Failure> {
    if rows.len() == 0 {
        note("there are no topics");
        return Ok(());
    }
    let common = [
        "TOPIC",
        "PARTITIONS",
        "REPLICAS",
        "LEADERLESS",
        "UNDER-REPLICATED",
    ];
    table(&[&common[..], more].concat(), rows)
}

impl Describe {
    async fn run(self, admin: &Admin, output: Output) -> Result<(), Failure> {
        let path = format!("/topics/{}", percent_encoded(&self.name));
        let topic: Topic = admin.get(&path).await?;
        let (partitions, unreachable) = partitions(admin, &path).await?;
        let configs: Vec<ConfigEntry> = admin.list(&format!("{path}/configs")).await?;
        let fewest = topic.fewest_replicas.unwrap_or(topic.replication_factor);
        match output {
            Output::Json => json(&json!({
                "topic": topic,
                "partitions": partitions,
                "configs": configs,
                "acknowledged_records_survive": surviving(&configs, fewest),
                "unreachable_brokers": unreachable,
            }))?,
            Output::Table => {
                print_line(&format!(
                    "{}  id {}  {}  {} each",
                    topic.name,
                    topic.topic_id,
                    partitions_of(topic.partitions),
                    replicas_of(&topic)
                ))?;
                for line in settings(&configs, fewest) {
                    print_line(&format!("  {line}"))?;
                }
                print_line("")?;
                let (columns, rows) = rows(&partitions, is_compacted(&configs), &unreachable);
                table(&columns, rows)?;
            }
        }
        warn(
            &configs,
            topic.most_replicas.unwrap_or(topic.replication_factor),
        );
        warn_of_refusals(&topic, &configs, &partitions);
        if unreachable.is_empty() {
            return Ok(());
        }
        let brokers = list(&unreachable);
        Err(Failure::partial(format!(
            "no answer from broker {brokers}: the details that it reports are missing"
        )))
    }
}

impl Epochs {
    async fn run(self, admin: &Admin, output: Output) -> Result<(), Failure> {
        let list = format!(
            "/topics/{}/partitions/{}/epochs",
            percent_encoded(&self.name),
            self.partition
        );
        let mut epochs: Vec<Epoch> = Vec::new();
        let mut token: Option<String> = None;
        let unreachable = loop {
            let path = match &token {
                None => list.clone(),
                Some(token) => format!("{list}?page_token={}", percent_encoded(token)),
            };
            let page: EpochPage = admin.get(&path).await?;
            epochs.extend(page.items);
            token = page.next_page_token;
            if token.is_none() {
                break page.unreachable_brokers;
            }
        };
        match output {
            Output::Json => json(&epochs)?,
            Output::Table => table(
                &["EPOCH", "LEADER", "START", "END", "SINCE", "CAUSE", "EVENT"],
                epochs.into_iter().map(|epoch| {
                    vec![
                        epoch.epoch.to_string(),
                        or_dash(epoch.leader),
                        or_dash(epoch.start_offset),
                        or_dash(epoch.end_offset),
                        or_dash(epoch.since_ms.map(time::text)),
                        or_dash(epoch.cause.map(|cause| cause_of(cause, epoch.unclean))),
                        or_dash(epoch.event_id),
                    ]
                }),
            )?,
        }
        match unreachable.as_slice() {
            [] => Ok(()),
            brokers => Err(Failure::partial(format!(
                "no answer from broker {}: the epochs' start offsets are missing",
                crate::output::list(brokers)
            ))),
        }
    }
}

/// Returns `cause`, the reason why a leader epoch began. Appends `, unclean` if the election was
/// unclean and `cause` does not already say so.
fn cause_of(cause: String, unclean: Option<bool>) -> String {
    match unclean {
        Some(true) if !cause.contains("unclean") => cause + ", unclean",
        _ => cause,
    }
}

/// Prints caveats about newly set configs. `replicas` is the replication factor, if known.
pub(crate) fn note_of_settings(set: &BTreeMap<String, String>, replicas: Option<usize>) {
    for text in notes_of_settings(set, replicas) {
        note(&format!("note: {text}"));
    }
}

fn notes_of_settings(set: &BTreeMap<String, String>, replicas: Option<usize>) -> Vec<String> {
    let mut notes = Vec::new();
    let min_isr = set.get("min.insync.replicas");
    if let Some(min_isr) = min_isr.and_then(|value| value.trim().parse::<usize>().ok())
        && let Some(replicas) = replicas
    {
        notes.extend(capped(min_isr, replicas));
    }
    let min_racks = set.get(MIN_INSYNC_RACKS);
    if let Some(min_racks) = min_racks.and_then(|value| value.trim().parse::<usize>().ok())
        && let Some(replicas) = replicas
    {
        notes.extend(without_spare_replica(min_racks, replicas));
    }
    notes
}

/// Returns a note if `min.insync.racks` needs all of a topic's replicas, or is capped at their number.
fn without_spare_replica(min_racks: usize, replicas: usize) -> Option<String> {
    (min_racks > 1 && min_racks >= replicas).then(|| match replicas {
        1 => format!(
            "{MIN_INSYNC_RACKS}={min_racks} on 1 replica means 1: the records are in one rack only"
        ),
        _ => format!(
            "{MIN_INSYNC_RACKS}={min_racks} on {replicas} replicas needs all of them: acks=all is refused as soon as one of them is out of sync"
        ),
    })
}

/// Returns a note if `min.insync.replicas` exceeds the replication factor.
fn capped(min_isr: usize, replicas: usize) -> Option<String> {
    (min_isr > replicas).then(|| {
        let all = counted(replicas as u64, "replica", "replicas");
        format!(
            "min.insync.replicas={min_isr} on {all} means {replicas}: acks=all is refused as soon as one of them is out of sync"
        )
    })
}

/// Returns the column headers and one row per partition. `DIRTY-BYTES` and `DIRTY-RATIO` appear
/// only for compacted topics.
fn rows(
    partitions: &[Partition],
    is_compacted: bool,
    unreachable: &[i32],
) -> (Vec<&'static str>, Vec<Vec<String>>) {
    let mut columns = vec![
        "PARTITION",
        "LEADER",
        "EPOCH",
        "REPLICAS",
        "ISR",
        "OUT-OF-SYNC",
        "ELR",
        "START",
        "HIGH-WATERMARK",
        "END",
    ];
    if is_compacted {
        columns.extend(["DIRTY-BYTES", "DIRTY-RATIO"]);
    }
    columns.push("");
    let row = |partition: &Partition| {
        let mut row = vec![
            partition.partition.to_string(),
            or_dash(partition.leader),
            partition.leader_epoch.to_string(),
            list(&partition.replicas),
            list(&partition.isr),
            list(&partition.osr),
            list(&partition.elr),
            or_dash(partition.log_start_offset),
            or_dash(partition.high_watermark),
            or_dash(partition.log_end_offset),
        ];
        if is_compacted {
            let ratio = partition.dirty_ratio.map(|ratio| format!("{ratio:.2}"));
            row.extend([or_dash(partition.dirty_bytes), or_dash(ratio)]);
        }
        row.push(remarks(partition, unreachable).join("; "));
        row
    };
    (columns, partitions.iter().map(row).collect())
}

fn is_compacted(configs: &[ConfigEntry]) -> bool {
    let policy = value(configs, "cleanup.policy").unwrap_or_default();
    policy.split(',').any(|policy| policy.trim() == "compact")
}

fn remarks(partition: &Partition, unreachable: &[i32]) -> Vec<String> {
    let mut remarks = Vec::new();
    if partition
        .leader
        .is_some_and(|leader| unreachable.contains(&leader))
    {
        remarks.push("its leader does not answer".to_owned());
    }
    if !partition.adding_replicas.is_empty() {
        remarks.push(format!("adding {}", list(&partition.adding_replicas)));
    }
    if !partition.removing_replicas.is_empty() {
        remarks.push(format!("removing {}", list(&partition.removing_replicas)));
    }
    if let Some(rack) = &partition.waived_rack {
        remarks.push(format!("rack {rack} is given up"));
    }
    if partition.stale {
        remarks.push(match partition.known_ms_ago {
            Some(ms) => format!("as last known {} ago", time::span(ms)),
            None => "as last known".to_owned(),
        });
    }
    remarks
}

/// All pages of a topic's partitions, and the brokers that did not answer.
async fn partitions(admin: &Admin, topic: &str) -> Result<(Vec<Partition>, Vec<i32>), Failure> {
    let (mut items, mut unreachable) = (Vec::new(), Vec::new());
    let mut token: Option<String> = None;
    loop {
        let path = match &token {
            None => format!("{topic}/partitions"),
            Some(token) => format!("{topic}/partitions?page_token={}", percent_encoded(token)),
        };
        let page: PartitionPage = admin.get(&path).await?;
        items.extend(page.items);
        unreachable.extend(page.unreachable_brokers);
        token = page.next_page_token;
        if token.is_none() {
            unreachable.sort_unstable();
            unreachable.dedup();
            return Ok((items, unreachable));
        }
    }
}

pub(crate) fn source(source: ConfigSource) -> &'static str {
    match source {
        ConfigSource::Topic => "topic",
        ConfigSource::Group => "group",
        ConfigSource::Broker => "broker",
        ConfigSource::ClusterDefault => "cluster default",
        ConfigSource::BrokerFile => "broker's file",
        ConfigSource::ControllerFile => "controllers' file",
        ConfigSource::Default => "default",
    }
}

/// Configs that affect durability and availability. Others are shown only if they were set
/// explicitly.
const ALWAYS_SHOWN: [&str; 3] = [
    ACKS_DURABILITY,
    "min.insync.replicas",
    "unclean.leader.election.enable",
];

/// Formats the notable configs and the resulting durability, one per line.
fn settings(configs: &[ConfigEntry], replicas: usize) -> Vec<String> {
    let line = |entry: &ConfigEntry| {
        let value = or_dash(entry.value.as_ref());
        format!("{} = {value}  ({})", entry.name, source(entry.source))
    };
    let is_set = |entry: &&ConfigEntry| entry.source != ConfigSource::Default;
    let racks = configs.iter().find(|entry| entry.name == MIN_INSYNC_RACKS);
    let durability = ALWAYS_SHOWN
        .iter()
        .filter_map(|name| configs.iter().find(|entry| entry.name == *name))
        .chain(racks.filter(is_set))
        .map(line);
    let survival = surviving(configs, replicas)
        .map(|survives| format!("an acknowledged record (acks=all) survives {survives}"));
    let others = configs.iter().filter(is_set).filter(|entry| {
        entry.name != MIN_INSYNC_RACKS && !ALWAYS_SHOWN.contains(&entry.name.as_str())
    });
    durability.chain(survival).chain(others.map(line)).collect()
}

/// Describes which broker failures a record written with `acks=all` survives. `replicas` is the
/// lowest replica count among the topic's partitions.
fn surviving(configs: &[ConfigEntry], replicas: usize) -> Option<String> {
    let unclean = value(configs, "unclean.leader.election.enable") == Some("true");
    let min_isr = min_isr(configs).min(replicas);
    let min_racks = min_racks(configs).min(replicas);
    survives_in_racks(
        value(configs, ACKS_DURABILITY)?,
        min_isr,
        min_racks,
        unclean,
    )
}

pub(crate) fn value<'a>(configs: &'a [ConfigEntry], name: &str) -> Option<&'a str> {
    let entry = configs.iter().find(|entry| entry.name == name)?;
    entry.value.as_deref()
}

fn min_isr(configs: &[ConfigEntry]) -> usize {
    minimum(configs, "min.insync.replicas")
}

fn min_racks(configs: &[ConfigEntry]) -> usize {
    minimum(configs, MIN_INSYNC_RACKS)
}

fn minimum(configs: &[ConfigEntry], name: &str) -> usize {
    value(configs, name)
        .and_then(|value| value.parse().ok())
        .unwrap_or(1)
}

/// Warns about partitions that have a leader but are below `min.insync.replicas` or
/// `min.insync.racks`.
fn warn_of_refusals(topic: &Topic, configs: &[ConfigEntry], partitions: &[Partition]) {
    let wanted = min_isr(configs);
    // Only the controllers know the replicas' racks, so this starts from their count. That count
    // covers both settings, and includes the partitions without a leader.
    let mut in_too_few_racks = topic.under_min_isr.saturating_sub(topic.leaderless);
    for partition in partitions {
        let min_isr = wanted.min(partition.replicas.len());
        if partition.leader.is_some() && partition.isr.len() < min_isr {
            note(&format!(
                "note: partition {} refuses acks=all (NOT_ENOUGH_REPLICAS): {} of {min_isr} replicas are in sync",
                partition.partition,
                partition.isr.len()
            ));
            in_too_few_racks = in_too_few_racks.saturating_sub(1);
        }
    }
    if let (min_racks @ 2.., 1..) = (min_racks(configs), in_too_few_racks) {
        note(&format!(
            "note: acks=all is refused (NOT_ENOUGH_REPLICAS) in {} whose in-sync replicas are in too few racks for \
             {MIN_INSYNC_RACKS}={min_racks}; `kuorum status` says why",
            partitions_of(in_too_few_racks)
        ));
    }
}

/// Warns about misleading combinations of configs.
fn warn(configs: &[ConfigEntry], replicas: usize) {
    let wanted = min_isr(configs);
    if let Some(text) = capped(wanted, replicas) {
        note(&format!("note: {text}"));
    }
    if let Some(text) = without_spare_replica(min_racks(configs), replicas) {
        note(&format!("note: {text}"));
    }
    let needed = match (wanted.min(replicas), min_racks(configs).min(replicas)) {
        (min_isr, racks @ 2..) => format!(
            "{} replicas in sync, in {racks} racks (min.insync.replicas, {MIN_INSYNC_RACKS})",
            min_isr.max(racks)
        ),
        (min_isr @ 2.., _) => format!("{min_isr} replicas in sync (min.insync.replicas)"),
        _ => return,
    };
    if value(configs, "unclean.leader.election.enable") == Some("true") {
        note(&format!(
            "note: an unclean election may give this topic a leader, but writes with acks=all still wait for {needed}"
        ));
    }
}

/// Returns an extra warning for deleting an internal topic.
fn also_lost(topic: &str) -> String {
    let lost = match topic {
        "__consumer_offsets" => "every consumer group loses its committed offsets",
        "__share_group_state" => "every share group loses its position",
        "__transaction_state" => {
            "open transactions will hang, and producers with a transactional.id must be restarted"
        }
        _ => return String::new(),
    };
    format!(" With {topic} {lost}.")
}

impl Delete {
    async fn delete(&self, backend: &Backend, name: &str) -> Result<(), Failure> {
        match backend.delete(name, !self.without_point).await {
            Err(failure) if !self.without_point && failure.message.contains("POLICY_VIOLATION") => {
                note(&format!("{name}: {}", failure.message));
                let prompt = "The topic can be deleted without a restore point.";
                confirm_with(prompt, "--without-point")?;
                backend.delete(name, false).await
            }
            result => result,
        }
    }

    async fn run(self, backend: &Backend) -> Result<(), Failure> {
        let names = self.names.join(", ");
        let mut prompt = format!("All records of {names} will be deleted.");
        for name in &self.names {
            prompt.push_str(&also_lost(name));
        }
        confirm(&prompt, self.yes)?;
        let mut failures = Vec::new();
        for name in &self.names {
            match self.delete(backend, name).await {
                Ok(()) => print_line(&format!("{name} deleted"))?,
                Err(failure) => {
                    note(&format!("{name}: {}", failure.message));
                    failures.push(failure.exit);
                }
            }
        }
        match failures.as_slice() {
            [] => Ok(()),
            [exit, ..] if failures.len() == self.names.len() => Err(Failure {
                exit: *exit,
                message: String::new(),
            }),
            _ => Err(Failure::partial("not all topics were deleted")),
        }
    }
}

impl Add {
    async fn send(
        &self,
        backend: &Backend,
        dry_run: bool,
        global: &Global,
    ) -> Result<AddPartitionsReport, Failure> {
        if let Backend::Brokers(kafka) = backend {
            let before = kafka.topic(&self.name).await?.partitions.len() as i32;
            kafka
                .add_partitions(&self.name, self.count, dry_run)
                .await?;
            return Ok(AddPartitionsReport {
                topic: self.name.clone(),
                partitions_before: before,
                partitions_after: self.count,
                keys_moved: AddPartitionsReport::keys_moved(before, self.count),
                dry_run,
            });
        }
        let path = format!("/topics/{}/partitions", percent_encoded(&self.name));
        let request = AddPartitions {
            count: self.count,
            dry_run,
            confirm: (!dry_run).then(|| self.name.clone()),
        };
        // Restart the timeout, because a prompt may have taken a long time.
        Admin::new(global)?
            .send(Method::POST, &path, &request)
            .await
    }

    async fn run(self, backend: &Backend, global: &Global) -> Result<(), Failure> {
        let plan = self.send(backend, true, global).await?;
        note(&format!(
            "{}: from {} to {}. {:.0} % of all keys will go to another partition than before and lose their \
             order with earlier records. Kuorum's own producer with a PinnedPartitioner of {} keeps every key in place.",
            plan.topic,
            partitions_of(plan.partitions_before.unsigned_abs() as usize),
            plan.partitions_after,
            plan.keys_moved * 100.0,
            counted(plan.partitions_before.unsigned_abs(), "bucket", "buckets"),
        ));
        let report = if self.dry_run {
            plan
        } else {
            confirm("This cannot be undone.", self.yes)?;
            self.send(backend, false, global).await?
        };
        match (global.output, report.dry_run) {
            (Output::Json, _) => json(&report),
            (Output::Table, true) => print_line("nothing was changed"),
            (Output::Table, false) => print_line(&format!(
                "{} has {}",
                report.topic,
                partitions_of(report.partitions_after.unsigned_abs() as usize)
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misleading_settings_get_a_note() {
        for (key, value, replicas, words) in [
            ("cleanup.policy", "compact", Some(3), None),
            (
                "min.insync.replicas",
                "5",
                Some(3),
                Some("on 3 replicas means 3"),
            ),
            ("min.insync.replicas", "3", Some(3), None),
            ("min.insync.replicas", "5", None, None),
            ("min.insync.racks", "1", Some(1), None),
            ("min.insync.racks", "2", Some(1), Some("in one rack only")),
            ("min.insync.racks", "2", Some(2), Some("needs all of them")),
            ("min.insync.racks", "2", Some(4), None),
        ] {
            let set = BTreeMap::from([(key.to_owned(), value.to_owned())]);
            let notes = notes_of_settings(&set, replicas);
            match words {
                Some(words) => assert!(notes.len() == 1 && notes[0].contains(words), "{notes:?}"),
                None => assert!(notes.is_empty(), "{notes:?}"),
            }
        }
    }

    #[test]
    fn durability_settings_are_always_shown() {
        let entry = |name: &str, value: &str, source| ConfigEntry {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            source,
            default: None,
            fallback: None,
            read_only: false,
            doc: String::new(),
        };
        let rows = [
            (
                "flushed",
                ConfigSource::Default,
                "(default)",
                "the power failing everywhere at once, and the loss of any one disk",
            ),
            (
                "page.cache",
                ConfigSource::Topic,
                "(topic)",
                "not the power failing everywhere at once",
            ),
        ];
        for (value, source, from, words) in rows {
            let configs = [
                entry("acks.durability", value, source),
                entry("min.insync.replicas", "2", ConfigSource::ControllerFile),
                entry("retention.ms", "604800000", ConfigSource::Default),
                entry("segment.bytes", "1048576", ConfigSource::Topic),
                entry(
                    "unclean.leader.election.enable",
                    "false",
                    ConfigSource::Default,
                ),
            ];
            let lines = settings(&configs, 3);
            assert_eq!(lines.len(), 5, "{lines:?}");
            assert_eq!(lines[0], format!("acks.durability = {value}  {from}"));
            assert_eq!(lines[1], "min.insync.replicas = 2  (controllers' file)");
            assert_eq!(
                lines[2],
                "unclean.leader.election.enable = false  (default)"
            );
            assert!(
                lines[3].contains("acks=all") && lines[3].contains(words),
                "{lines:?}"
            );
            assert_eq!(lines[4], "segment.bytes = 1048576  (topic)");
        }
    }

    #[test]
    fn compacted_topics_say_how_dirty_their_logs_are() {
        let partition = |more: serde_json::Value| -> Partition {
            let mut partition = json!({
                "topic": "t", "partition": 0, "leader": 1, "leader_epoch": 2, "partition_epoch": 3, "replicas": [1], "isr": [1],
                "osr": [], "elr": [], "log_start_offset": 0, "high_watermark": 9, "last_stable_offset": 9, "log_end_offset": 9,
                "stale": false, "replica_states": [],
            });
            let fields = partition.as_object_mut().expect("an object");
            fields.extend(more.as_object().expect("an object").clone());
            serde_json::from_value(partition).expect("a partition")
        };
        let partitions = [
            partition(json!({ "dirty_bytes": 512, "dirty_ratio": 0.333_333 })),
            partition(json!({})),
        ];
        let entry = |policy: &str| ConfigEntry {
            name: "cleanup.policy".to_owned(),
            value: Some(policy.to_owned()),
            source: ConfigSource::Topic,
            default: None,
            fallback: None,
            read_only: false,
            doc: String::new(),
        };
        for (policy, expected) in [
            ("delete", ["9 ", "9 "]),
            ("compact", ["9 512 0.33 ", "9 - - "]),
            ("compact,delete", ["9 512 0.33 ", "9 - - "]),
        ] {
            let (columns, rows) = rows(&partitions, is_compacted(&[entry(policy)]), &[]);
            let ends: Vec<String> = rows.iter().map(|row| row[9..].join(" ")).collect();
            assert_eq!(ends, expected, "{policy}");
            assert!(rows.iter().all(|row| row.len() == columns.len()));
        }
    }

    #[test]
    fn an_unclean_cause_is_said_once() {
        for (cause, unclean, expected) in [
            ("unclean election", Some(true), "unclean election"),
            (
                "reassignment cancelled",
                Some(true),
                "reassignment cancelled, unclean",
            ),
            ("broker fenced", Some(false), "broker fenced"),
            ("broker fenced", None, "broker fenced"),
        ] {
            assert_eq!(cause_of(cause.to_owned(), unclean), expected);
        }
    }
}
