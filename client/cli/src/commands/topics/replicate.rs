//! `kuorum topics replicate`: adds replicas to topics, then raises their `min.insync.replicas`.
//!
//! Invariant: the minimum rises only once the new replicas are in sync, so no write is refused.
//! Repeating the command finishes an interrupted run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use kuorum_admin_api::{
    ConfigEntry, ConfigPatch, ConfigReport, CreateTopic, Reassignment, ReassignmentReport,
    ReassignmentRequest, Topic,
};
use kuorum_metadata::image::is_internal_topic;
use reqwest::Method;

use crate::admin::{Admin, percent_encoded};
use crate::failure::{Exit, Failure};
use crate::output::{Output, counted, json, note, print_line};

const MIN_ISR: &str = "min.insync.replicas";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the command waits while no new replica makes progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Args)]
pub(crate) struct Replicate {
    /// The topics' names. An internal topic that does not exist yet is created
    #[arg(required = true)]
    names: Vec<String>,
    /// How many replicas each partition gets at least
    #[arg(long, default_value_t = 3)]
    replication_factor: usize,
    /// Replication throttle in bytes per second, per broker and direction
    #[arg(long, value_parser = clap::value_parser!(i64).range(1..))]
    throttle: Option<i64>,
}

impl Replicate {
    pub(super) async fn run(self, admin: &Admin, output: Output) -> Result<(), Failure> {
        let (mut existing, mut missing) = (Vec::new(), BTreeSet::new());
        for name in &self.names {
            if is_internal_topic(name) && !exists(admin, name).await? {
                missing.insert(name);
            } else {
                existing.push(name.clone());
            }
        }
        // This comes first, so that a misspelled name is refused before anything changes.
        if !existing.is_empty() {
            self.start_copies(admin, existing).await?;
        }
        for name in missing {
            self.create(admin, name).await?;
        }
        self.await_copies(admin).await?;
        let mut topics = Vec::new();
        for name in &self.names {
            let (topic, min_isr) = self.raise_minimum(admin, name).await?;
            if matches!(output, Output::Table) {
                let replicas = super::replicas_of(&topic);
                print_line(&format!("{name}: {replicas}, {MIN_ISR}={min_isr}"))?;
            }
            topics.push(topic);
        }
        match output {
            Output::Json => json(&topics),
            Output::Table => Ok(()),
        }
    }

    async fn start_copies(&self, admin: &Admin, names: Vec<String>) -> Result<(), Failure> {
        let request = ReassignmentRequest {
            topics: Some(names),
            replication_factor: Some(self.replication_factor),
            throttle: self.throttle,
            ..ReassignmentRequest::default()
        };
        let report: ReassignmentReport =
            admin.send(Method::POST, "/reassignments", &request).await?;
        if !report.items.is_empty() {
            let partitions = counted(report.items.len() as u64, "partition", "partitions");
            note(&format!(
                "copying {partitions}; if this is interrupted, run it again"
            ));
        }
        Ok(())
    }

    /// Creates an internal topic. Left to its first client, it would get the configured number of
    /// replicas, which is one in a cluster that has grown from one node.
    async fn create(&self, admin: &Admin, name: &str) -> Result<(), Failure> {
        let mut request = CreateTopic {
            name: name.to_owned(),
            partitions: None,
            replication_factor: None,
            configs: BTreeMap::new(),
            dry_run: true,
        };
        // A higher configured number wins, unless there are too few brokers for it.
        let configured = match admin.send::<Topic>(Method::POST, "/topics", &request).await {
            Ok(topic) => topic.replication_factor,
            Err(failure) if failure.exit == Exit::Refused => 0,
            Err(failure) => return Err(failure),
        };
        let factor = configured.max(self.replication_factor);
        request.replication_factor = Some(factor.try_into().unwrap_or(i16::MAX));
        request.dry_run = false;
        let _: Topic = admin.send(Method::POST, "/topics", &request).await?;
        note(&format!("created {name}, which no client had needed yet"));
        Ok(())
    }

    async fn await_copies(&self, admin: &Admin) -> Result<(), Failure> {
        let (mut last, mut stalled) = (Vec::new(), Duration::ZERO);
        while stalled < STALL_TIMEOUT {
            let mut moving: Vec<Reassignment> = admin.list("/reassignments").await?;
            moving.retain(|it| self.names.contains(&it.topic));
            if moving.is_empty() {
                return Ok(());
            }
            let behind = moving
                .iter()
                .flat_map(|it| &it.progress)
                .filter(|it| !it.in_sync);
            let offsets: Vec<_> = behind.map(|it| it.log_end_offset).collect();
            stalled = if offsets == last {
                stalled + POLL_INTERVAL
            } else {
                Duration::ZERO
            };
            last = offsets;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(Failure::partial(
            "the new replicas make no progress: see `kuorum reassignments list`, then run this again",
        ))
    }

    /// Returns the topic and its resulting `min.insync.replicas`.
    async fn raise_minimum(&self, admin: &Admin, name: &str) -> Result<(Topic, String), Failure> {
        let path = format!("/topics/{}", percent_encoded(name));
        let topic: Topic = admin.get(&path).await?;
        let replicas = topic.fewest_replicas.unwrap_or(topic.replication_factor);
        if replicas < self.replication_factor {
            return Err(Failure::partial(format!(
                "a reassignment of {name} was cancelled or replaced"
            )));
        }
        let path = format!("{path}/configs");
        let mut configs: Vec<ConfigEntry> = admin.list(&path).await?;
        if replicas >= 3 && super::value(&configs, MIN_ISR) == Some("1") {
            let patch = ConfigPatch {
                set: [(MIN_ISR.to_owned(), "2".to_owned())].into(),
                ..ConfigPatch::default()
            };
            let report: ConfigReport = admin.send(Method::PATCH, &path, &patch).await?;
            configs = report.items;
        }
        Ok((
            topic,
            super::value(&configs, MIN_ISR)
                .unwrap_or_default()
                .to_owned(),
        ))
    }
}

async fn exists(admin: &Admin, name: &str) -> Result<bool, Failure> {
    let path = format!("/topics?name={}", percent_encoded(name));
    let topics: Vec<Topic> = admin.list(&path).await?;
    Ok(topics.iter().any(|it| it.name == name))
}
