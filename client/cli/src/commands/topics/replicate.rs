//! `kuorum topics replicate`: adds replicas to topics or spreads them over the racks, then raises
//! the topics' `min.insync.replicas`.
//!
//! Invariant: the minimum rises only once the new replicas are in sync, so no write is refused.
//! The command asks before it lowers a partition's number of replicas. Repeating the command
//! finishes an interrupted run.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::time::Duration;

use clap::{ArgGroup, Args};
use kuorum_admin_api::{
    Broker, ConfigEntry, ConfigPatch, ConfigReport, CreateTopic, PlannedReassignment, Reassignment,
    ReassignmentReport, ReassignmentRequest, Topic,
};
use kuorum_metadata::image::configs::{
    CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE, is_internal_topic,
    replication_factor_key,
};
use reqwest::Method;

use crate::admin::{Admin, percent_encoded};
use crate::commands::status;
use crate::failure::{Exit, Failure};
use crate::output::{Output, confirm, counted, json, note, print_line};

const MIN_ISR: &str = "min.insync.replicas";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the command waits while no new replica makes progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// How many topics one request names. Even with the longest names, its body stays below 1 MiB.
const TOPICS_PER_REQUEST: usize = 1_000;
/// How many partitions move at a time. The controllers refuse a request with more than 10,000
/// changes, and a throttled move takes three.
const PARTITIONS_PER_ROUND: usize = 1_000;
/// The maximum number of topics named in a warning.
const NAMED: usize = 20;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("which").required(true).args(["names", "all"])))]
pub(crate) struct Replicate {
    /// The topics' names. An internal topic that does not exist yet is created
    names: Vec<String>,
    /// All topics that exist, including the internal ones
    #[arg(long)]
    all: bool,
    /// How many replicas each partition gets at least
    #[arg(long, default_value_t = 3)]
    replication_factor: usize,
    /// Instead of --replication-factor, give each partition exactly this many replicas in every
    /// rack. Replicas beyond that number are removed. Asks first if a partition ends up with fewer
    #[arg(long, value_name = "N", conflicts_with = "replication_factor")]
    per_rack: Option<NonZeroUsize>,
    /// Replication throttle in bytes per second, per broker and direction
    #[arg(long, value_parser = clap::value_parser!(i64).range(1..))]
    throttle: Option<i64>,
    /// Skip the confirmation prompt when partitions get fewer replicas than they have
    #[arg(long)]
    yes: bool,
}

impl Replicate {
    pub(super) async fn run(self, admin: &Admin, output: Output) -> Result<(), Failure> {
        let factor = self.factor(admin).await?;
        let mut names = match self.all {
            true => Vec::from_iter(topic_names(admin).await?),
            false => self.names.clone(),
        };
        self.confirm_reduction(admin, factor).await?;
        let (mut existing, mut missing) = (Vec::new(), BTreeSet::new());
        for name in &names {
            if is_internal_topic(name) && !exists(admin, name).await? {
                missing.insert(name.clone());
            } else {
                existing.push(name.clone());
            }
        }
        // This comes first, so that a misspelled name is refused before anything changes.
        for some in existing.chunks(TOPICS_PER_REQUEST) {
            self.copy(admin, some.to_vec()).await?;
        }
        for name in &missing {
            Self::create(admin, name, factor).await?;
        }
        if self.per_rack.is_some() {
            self.copy(admin, Vec::from_iter(missing)).await?;
        }
        self.drop_deleted(admin, &mut names).await?;
        let mut topics = Vec::new();
        for name in &names {
            let (topic, min_isr) = Self::raise_minimum(admin, name, factor).await?;
            if matches!(output, Output::Table) {
                let replicas = super::replicas_of(&topic);
                print_line(&format!("{name}: {replicas}, {MIN_ISR}={min_isr}"))?;
            }
            topics.push(topic);
        }
        if names.is_empty() {
            note("there are no topics");
        }
        // The work is done, so a caller who may not read the cluster's settings just gets no note.
        if (self.all || self.per_rack.is_some())
            && let Ok(configs) = admin.list("/cluster/configs").await
            && let Some(text) = lower_defaults(&configs, factor)
        {
            note(&text);
        }
        match output {
            Output::Json => json(&topics),
            Output::Table => Ok(()),
        }
    }

    /// Returns the number of replicas that each partition has at least in the end.
    async fn factor(&self, admin: &Admin) -> Result<usize, Failure> {
        let Some(per_rack) = self.per_rack else {
            return Ok(self.replication_factor);
        };
        let brokers: Vec<Broker> = admin.list("/brokers").await?;
        let staying = brokers.iter().filter(|broker| !broker.decommissioning);
        match BTreeSet::from_iter(staying.filter_map(|broker| broker.rack.as_ref())).len() {
            0 | 1 => Err(Failure::refused(
                "--per-rack needs brokers in several racks: set broker.rack on every broker",
            )),
            racks => Ok(racks.saturating_mul(per_rack.get())),
        }
    }

    /// Warns and asks if a partition has more than the `factor` replicas that `--per-rack` gives it.
    async fn confirm_reduction(&self, admin: &Admin, factor: usize) -> Result<(), Failure> {
        if self.per_rack.is_none() {
            return Ok(());
        }
        let mut topics: Vec<Topic> = admin.list("/topics").await?;
        topics.retain(|topic| self.all || self.names.contains(&topic.name));
        // Internal topics come last, so that the warning names the user's own topics first.
        topics.sort_by_key(|topic| topic.internal);
        let replicas = Vec::from_iter(topics.iter().map(|topic| {
            let most = topic.most_replicas.unwrap_or(topic.replication_factor);
            (topic.name.as_str(), most)
        }));
        let Some(warning) = reduction_warning(&replicas, factor) else {
            return Ok(());
        };
        note(&warning);
        confirm("Replicas will be removed.", self.yes)
    }

    /// With `--all`, removes the topics that have been deleted since the command began.
    async fn drop_deleted(&self, admin: &Admin, names: &mut Vec<String>) -> Result<(), Failure> {
        if self.all {
            let existing = topic_names(admin).await?;
            names.retain(|name| existing.contains(name));
        }
        Ok(())
    }

    /// Moves the partitions of some topics, in as many rounds as it takes, and waits for each round.
    async fn copy(&self, admin: &Admin, mut names: Vec<String>) -> Result<(), Failure> {
        // Controllers that know neither of these options would reject the limit.
        let limit = (self.all || self.per_rack.is_some()).then_some(PARTITIONS_PER_ROUND);
        let mut previous = Vec::new();
        loop {
            self.drop_deleted(admin, &mut names).await?;
            if names.is_empty() {
                return Ok(());
            }
            let request = ReassignmentRequest {
                topics: Some(names.clone()),
                replication_factor: self.per_rack.is_none().then_some(self.replication_factor),
                replicas_per_rack: self.per_rack.map(NonZeroUsize::get),
                max_partitions: limit,
                throttle: self.throttle,
                ..ReassignmentRequest::default()
            };
            let ReassignmentReport { items, .. } =
                admin.send(Method::POST, "/reassignments", &request).await?;
            if items.is_empty() {
                return Ok(());
            }
            if items == previous {
                return Err(Failure::partial(
                    "the reassignments were cancelled, and have been started once more: see `kuorum reassignments list`",
                ));
            }
            note(&progress(&items));
            Self::await_copies(admin, &items).await?;
            if Some(items.len()) != limit {
                return Ok(());
            }
            previous = items;
        }
    }

    /// Creates an internal topic. Left to its first client, it would get the configured number of
    /// replicas, which is one in a cluster that has grown from one node.
    async fn create(admin: &Admin, name: &str, factor: usize) -> Result<(), Failure> {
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
        let factor = configured.max(factor);
        request.replication_factor = Some(factor.try_into().unwrap_or(i16::MAX));
        request.dry_run = false;
        let _: Topic = admin.send(Method::POST, "/topics", &request).await?;
        note(&format!("created {name}, which no client had needed yet"));
        Ok(())
    }

    async fn await_copies(admin: &Admin, items: &[PlannedReassignment]) -> Result<(), Failure> {
        let topics = BTreeSet::from_iter(items.iter().map(|item| &item.topic));
        let (mut last, mut stalled) = (Vec::new(), Duration::ZERO);
        while stalled < STALL_TIMEOUT {
            let mut moving: Vec<Reassignment> = admin.list("/reassignments").await?;
            moving.retain(|it| topics.contains(&it.topic));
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
    async fn raise_minimum(
        admin: &Admin,
        name: &str,
        factor: usize,
    ) -> Result<(Topic, String), Failure> {
        let path = format!("/topics/{}", percent_encoded(name));
        let topic: Topic = admin.get(&path).await?;
        let replicas = topic.fewest_replicas.unwrap_or(topic.replication_factor);
        if replicas < factor {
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

async fn topic_names(admin: &Admin) -> Result<BTreeSet<String>, Failure> {
    let topics: Vec<Topic> = admin.list("/topics").await?;
    Ok(topics.into_iter().map(|topic| topic.name).collect())
}

/// Returns a warning if any of `topics` has more than `factor` replicas. Each topic comes with the
/// highest replica count of its partitions.
fn reduction_warning(topics: &[(&str, usize)], factor: usize) -> Option<String> {
    let reduced = topics.iter().filter(|(_, most)| *most > factor);
    let names = Vec::from_iter(reduced.map(|(name, most)| format!("{name} ({most} now)")));
    (!names.is_empty()).then(|| {
        format!(
            "warning: these topics will have only {factor} replicas of each partition: {}",
            status::sample(&names[..names.len().min(NAMED)], names.len())
        )
    })
}

/// Describes a round of reassignments that has just started.
fn progress(items: &[PlannedReassignment]) -> String {
    let partitions = counted(items.len() as u64, "partition", "partitions");
    let shrinking = items
        .iter()
        .filter(|it| it.replicas.len() < it.before.len());
    let fewer = match shrinking.count() {
        0 => String::new(),
        count => format!(", {count} of them to fewer replicas than before"),
    };
    format!("copying {partitions}{fewer}; if this is interrupted, run it again")
}

/// Returns a note if the cluster's `configs` give a topic that is created later fewer than `factor`
/// replicas.
fn lower_defaults(configs: &[ConfigEntry], factor: usize) -> Option<String> {
    // The empty name stands for any topic that is not internal.
    let keys = ["", CONSUMER_OFFSETS, TRANSACTION_STATE, SHARE_GROUP_STATE];
    let lower = keys.into_iter().filter_map(|topic| {
        let key = replication_factor_key(topic);
        let value: usize = super::value(configs, key)?.parse().ok()?;
        (value < factor).then(|| (format!("{key}={value}"), format!("{key}={factor}")))
    });
    let (current, raised): (Vec<_>, Vec<_>) = lower.unzip();
    (!current.is_empty()).then(|| {
        format!(
            "note: topics that are created later still get fewer replicas ({}). To change that:\n  \
             kuorum configs --entity-type brokers --entity-default --alter --add-config {}",
            current.join(", "),
            raised.join(",")
        )
    })
}

#[cfg(test)]
mod tests {
    use kuorum_admin_api::ConfigSource;

    use super::*;

    #[test]
    fn only_topics_that_lose_replicas_are_warned_of() {
        let topics = [("payments", 4), ("logs", 3)];
        for (factor, expected) in [
            (4, None),
            (3, Some("payments (4 now)")),
            (2, Some("payments (4 now), logs (3 now)")),
        ] {
            let text = reduction_warning(&topics, factor);
            let names = text.as_deref().and_then(|text| text.rsplit(": ").next());
            assert_eq!(names, expected, "{text:?}");
        }
    }

    #[test]
    fn only_defaults_below_the_new_factor_are_named() {
        let configs = [
            ("default.replication.factor", Some("4")),
            ("offsets.topic.replication.factor", Some("3")),
            ("share.coordinator.state.topic.replication.factor", None),
            ("topic.floor.replication.factor", Some("1")),
        ];
        let configs = configs.map(|(name, value)| ConfigEntry {
            name: name.to_owned(),
            value: value.map(str::to_owned),
            source: ConfigSource::Default,
            default: None,
            fallback: None,
            read_only: false,
            doc: String::new(),
        });
        for (factor, expected) in [
            (3, None),
            (4, Some("offsets.topic.replication.factor=4")),
            (
                6,
                Some("default.replication.factor=6,offsets.topic.replication.factor=6"),
            ),
        ] {
            let text = lower_defaults(&configs, factor);
            let settings = text.as_deref().and_then(|text| text.rsplit(' ').next());
            assert_eq!(settings, expected, "{text:?}");
        }
    }
}
