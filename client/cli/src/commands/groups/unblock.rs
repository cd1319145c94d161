//! `kuorum groups retry` and `skip`: resolves the blocked keys of an ordered share group.

use clap::{ArgGroup, Args};
use kuorum_admin_api::{KeysUnblocked, UnblockKeys};
use reqwest::Method;

use crate::Global;
use crate::admin::{Admin, percent_encoded};
use crate::failure::Failure;
use crate::output::{Output, confirm, counted, json, note, print_line};

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("which").required(true).args(["offset", "all"])))]
pub(crate) struct Blocked {
    /// The share group's name
    group: String,
    /// The record's topic
    #[arg(short, long)]
    topic: Option<String>,
    /// The record's partition
    #[arg(short, long, requires = "topic")]
    partition: Option<i32>,
    /// The record's offset, as `kuorum groups describe` shows it
    #[arg(long, requires = "partition")]
    offset: Option<i64>,
    /// All blocked records, within --topic and --partition if those are given
    #[arg(long)]
    all: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Skip {
    #[command(flatten)]
    records: Blocked,
    /// With --all: do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

impl Skip {
    pub(super) async fn run(&self, global: &Global) -> Result<(), Failure> {
        if self.records.all {
            let group = &self.records.group;
            confirm(
                &format!("Group {group} will never process the skipped records."),
                self.yes,
            )?;
        }
        self.records.send(global, "skip", "skipped").await
    }
}

impl Blocked {
    pub(super) async fn retry(&self, global: &Global) -> Result<(), Failure> {
        self.send(global, "retry", "will be delivered again").await
    }

    async fn send(&self, global: &Global, route: &str, done: &str) -> Result<(), Failure> {
        let body = UnblockKeys {
            topic: self.topic.clone(),
            partition: self.partition,
            offset: self.offset,
            all: self.all,
        };
        let path = format!("/groups/{}/{route}", percent_encoded(&self.group));
        let result: KeysUnblocked = Admin::new(global)?.send(Method::POST, &path, &body).await?;
        match global.output {
            Output::Json => json(&result)?,
            Output::Table if result.items.is_empty() => note("no key is blocked"),
            Output::Table => {
                for item in &result.items {
                    let outcome = match item.records {
                        Some(count) => format!("{} {done}", counted(count, "record", "records")),
                        None => item.error.clone().unwrap_or_default(),
                    };
                    print_line(&format!("{}-{}: {outcome}", item.topic, item.partition))?;
                }
            }
        }
        match result.items.iter().any(|item| item.error.is_some()) {
            true => Err(Failure::partial("not all partitions confirmed the change")),
            false => Ok(()),
        }
    }
}
