//! `kafka-consumer-groups`, over the requests of `kuorum groups`.

use std::collections::{BTreeMap, BTreeSet};

use clap::{ArgGroup, Args};
use kuorum_client::TopicPartition;
use kuorum_protocol::messages::describe_groups::DescribedGroup;

use super::connection::{Connection, native};
use crate::Bootstrap;
use crate::commands::groups::members::{self, Member};
use crate::commands::groups::requests::Brokers;
use crate::commands::groups::reset::{Kinds, Report, Reset};
use crate::failure::Failure;
use crate::output::{note, or_dash, print_line, print_raw};

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("action").required(true)), group(ArgGroup::new("which")))]
pub(crate) struct Groups {
    #[command(flatten)]
    connection: Connection,
    /// List groups
    #[arg(long, group = "action")]
    list: bool,
    /// Show offsets and lag
    #[arg(long, group = "action", requires = "which")]
    describe: bool,
    /// Delete groups that have no members
    #[arg(long, group = "action", requires = "which")]
    delete: bool,
    /// Change the offsets of groups that have no members
    #[arg(long, group = "action", requires = "which")]
    reset_offsets: bool,
    /// A group
    #[arg(long, group = "which")]
    group: Vec<String>,
    /// All groups
    #[arg(long, group = "which")]
    all_groups: bool,
    /// Describe the offsets, which is the default
    #[arg(long, group = "view")]
    offsets: bool,
    /// Describe the members instead
    #[arg(long, group = "view")]
    members: bool,
    /// Describe or list the state
    #[arg(long, group = "view")]
    state: bool,
    /// The timeout, rounded up to seconds
    #[arg(long, value_name = "MS", default_value_t = 30_000)]
    timeout: u64,
    #[command(flatten)]
    reset: ResetOptions,
}

#[derive(Debug, Args)]
#[group(multiple = true, conflicts_with_all = ["list", "describe", "delete"])]
struct ResetOptions {
    /// Reset a topic, or some of its partitions: payments:0,1
    #[arg(long)]
    topic: Vec<String>,
    /// Reset all topics with committed offsets
    #[arg(long)]
    all_topics: bool,
    /// Reset to the earliest offset
    #[arg(long)]
    to_earliest: bool,
    /// Reset to the end
    #[arg(long)]
    to_latest: bool,
    /// Reset to this offset
    #[arg(long, value_name = "OFFSET")]
    to_offset: Option<i64>,
    /// Reset to this time: 2026-01-31T12:00:00.000
    #[arg(long, value_name = "TIME")]
    to_datetime: Option<String>,
    /// Move by this many records
    #[arg(long, value_name = "RECORDS", allow_negative_numbers = true)]
    shift_by: Option<i64>,
    /// Apply the reset
    #[arg(long)]
    execute: bool,
    /// Only show the reset, which is the default
    #[arg(long)]
    dry_run: bool,
}

impl Groups {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let mut global = self.connection.global()?;
        global.timeout = Some(self.timeout.div_ceil(1000));
        let brokers = Brokers::new(
            &Bootstrap {
                bootstrap_server: None,
            },
            &global,
        )?;
        let mut names = self.group.clone();
        if self.list || self.all_groups {
            let (groups, silent) = brokers.list().await?;
            if let Some((id, why)) = silent.first_key_value() {
                return Err(Failure::unreachable(format!("broker {id}: {why}")));
            }
            let groups = groups.into_iter();
            let groups = groups.filter(|it| matches!(it.protocol_type.as_str(), "" | "consumer"));
            if self.list && self.state {
                let rows = groups.map(|it| vec![it.group, it.state]);
                return table(&[("GROUP", 25), ("STATE", 0)], rows);
            }
            names = groups.map(|it| it.group).collect();
        }
        if self.delete {
            return delete(&brokers, &names).await;
        }
        for name in &names {
            if self.list {
                print_line(name)?;
            } else if self.reset_offsets {
                Box::pin(self.reset.run(&brokers, name)).await?;
            } else {
                Box::pin(self.show(&brokers, name)).await?;
            }
        }
        Ok(())
    }

    async fn show(&self, brokers: &Brokers, name: &str) -> Result<(), Failure> {
        let found = brokers.describe(name).await?;
        print_line("")?;
        let Some((coordinator, group)) = found else {
            // Kafka exits with 0, and scripts that wait for a group rely on it.
            return print_line(&format!("Error: Consumer group '{name}' does not exist."));
        };
        match group.group_state.as_str() {
            "Stable" => {}
            "Empty" => note(&format!("\nConsumer group '{name}' has no active members.")),
            _ => note(&format!(
                "\nWarning: Consumer group '{name}' is rebalancing."
            )),
        }
        if self.state {
            return self.show_state(coordinator, group).await;
        }
        let (members, _) = members::of(&group);
        if self.offsets || !self.members {
            return show_offsets(brokers, name, &members).await;
        }
        let rows = members.iter().map(|it| {
            let [id, host, client] = identity(Some(it));
            vec![
                name.to_owned(),
                id,
                host,
                client,
                it.partitions.len().to_string(),
            ]
        });
        let columns = ["GROUP", "CONSUMER-ID", "HOST", "CLIENT-ID", "#PARTITIONS"];
        table(&columns.map(|title| (title, 15)), rows)
    }

    async fn show_state(&self, coordinator: i32, group: DescribedGroup) -> Result<(), Failure> {
        let brokers = self.connection.admin()?.brokers(1).await?;
        let broker = brokers.iter().find(|it| it.node_id == coordinator);
        let address = or_dash(broker.map(|it| format!("{}:{}", it.host, it.port)));
        let columns = [
            ("GROUP", 15),
            ("COORDINATOR (ID)", 25),
            ("ASSIGNMENT-STRATEGY", 20),
            ("STATE", 20),
            ("#MEMBERS", 0),
        ];
        let row = vec![
            group.group_id,
            format!("{address}  ({coordinator})"),
            or_dash(Some(group.protocol_data).filter(|it| !it.is_empty())),
            group.group_state,
            group.members.len().to_string(),
        ];
        table(&columns, [row])
    }
}

async fn show_offsets(brokers: &Brokers, name: &str, members: &[Member]) -> Result<(), Failure> {
    let readers: BTreeMap<&TopicPartition, &Member> = members
        .iter()
        .flat_map(|member| member.partitions.iter().map(move |at| (at, member)))
        .collect();
    let committed = brokers.committed(name).await?;
    let all = committed.keys().chain(readers.keys().copied());
    let all: BTreeSet<TopicPartition> = all.cloned().collect();
    let (logs, missing) = brokers.logs(all.clone()).await?;
    let rows = all.iter().map(|at| {
        let (offset, end) = (committed.get(at).copied(), logs.get(at).map(|it| it.end));
        let lag = end.zip(offset).map(|(end, offset)| end - offset);
        let mut row = vec![
            name.to_owned(),
            at.topic.to_string(),
            at.partition.to_string(),
        ];
        row.extend([offset, end, lag].map(or_dash));
        row.extend(identity(readers.get(at).copied()));
        row
    });
    let columns = [
        ("GROUP", 15),
        ("TOPIC", 15),
        ("PARTITION", 10),
        ("CURRENT-OFFSET", 15),
        ("LOG-END-OFFSET", 15),
        ("LAG", 15),
        ("CONSUMER-ID", 15),
        ("HOST", 15),
        ("CLIENT-ID", 0),
    ];
    table(&columns, rows)?;
    missing.map_or(Ok(()), |error| Err(error.into()))
}

fn identity(member: Option<&Member>) -> [String; 3] {
    match member {
        Some(it) => [
            it.member_id.clone(),
            format!("/{}", it.host),
            it.client_id.clone(),
        ],
        None => ["-"; 3].map(str::to_owned),
    }
}

/// Fails only if a group remains. Kafka's tool exits with 0 even then.
async fn delete(brokers: &Brokers, names: &[String]) -> Result<(), Failure> {
    let (mut problems, mut result) = (Vec::new(), Ok(()));
    for name in names {
        let why = match brokers.describe(name).await? {
            None => "GroupIdNotFoundException: The group id does not exist.",
            Some((_, group)) if group.members.is_empty() => {
                brokers.delete(name).await?;
                continue;
            }
            Some(_) => {
                result = Err(Failure::refused(""));
                "GroupNotEmptyException: The group is not empty."
            }
        };
        problems.push(format!(
            "* Group '{name}' could not be deleted due to: org.apache.kafka.common.errors.{why}"
        ));
    }
    if problems.is_empty() {
        let names = names.join("', '");
        return print_line(&format!(
            "Deletion of requested consumer groups ('{names}') was successful."
        ));
    }
    print_raw("\nError: Deletion of some consumer groups failed:")?;
    problems.iter().try_for_each(|it| print_line(it))?;
    result
}

impl ResetOptions {
    async fn run(&self, brokers: &Brokers, group: &str) -> Result<(), Failure> {
        let flags = [
            ("--all-topics", self.all_topics),
            ("--to-earliest", self.to_earliest),
            ("--to-latest", self.to_latest),
            ("--execute", self.execute),
            ("--dry-run", self.dry_run),
        ];
        let given = flags.into_iter().filter(|(_, is_given)| *is_given);
        let mut arguments: Vec<String> = given.map(|(flag, _)| flag.to_owned()).collect();
        arguments.extend(self.topic.iter().map(|it| format!("--topic={it}")));
        arguments.extend(self.to_offset.map(|it| format!("--to-offset={it}")));
        arguments.extend(self.to_datetime.iter().map(|it| format!("--to-time={it}")));
        arguments.extend(self.shift_by.map(|it| format!("--shift-by={it}")));
        arguments.extend(["--", group].map(str::to_owned));
        let print = |report: &Report| {
            let rows = report.partitions.iter().map(|it| {
                vec![
                    group.to_owned(),
                    it.topic.clone(),
                    it.partition.to_string(),
                    or_dash(it.new),
                ]
            });
            print_line("")?;
            table(
                &[
                    ("GROUP", 15),
                    ("TOPIC", 15),
                    ("PARTITION", 10),
                    ("NEW-OFFSET", 0),
                ],
                rows,
            )
        };
        native::<Reset>(arguments)?
            .run_with(brokers, Kinds::Consumer, print)
            .await
    }
}

/// Writes a table. Each column has a title and a minimum width.
fn table(
    columns: &[(&str, usize)],
    rows: impl IntoIterator<Item = Vec<String>>,
) -> Result<(), Failure> {
    let (titles, mut widths): (Vec<String>, Vec<usize>) = columns
        .iter()
        .map(|&(title, width)| (title.to_owned(), width))
        .unzip();
    let rows: Vec<Vec<String>> = std::iter::once(titles).chain(rows).collect();
    for row in &rows {
        for (cell, width) in row.iter().zip(&mut widths) {
            *width = cell.chars().count().max(*width);
        }
    }
    for row in &rows {
        let cells = row
            .iter()
            .zip(&widths)
            .map(|(cell, &width)| format!("{cell:width$}"));
        print_line(Vec::from_iter(cells).join(" ").trim_end())?;
    }
    Ok(())
}
