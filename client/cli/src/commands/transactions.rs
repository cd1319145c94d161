//! `kuorum transactions`: lists, describes and aborts transactions, and finds hanging ones.
//!
//! Invariant: an abort normally covers all of a transaction's partitions. The only exception is a
//! hanging transaction that is still open in a partition although no coordinator tracks it. It is
//! aborted in that partition alone.

use std::collections::BTreeSet;

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args, Subcommand};
use kuorum_admin_api::{
    HangingTransaction, HangingTransactions, Transaction, TransactionDetail, TransactionPage,
};
use reqwest::Method;

use crate::Global;
use crate::admin::{Admin, percent_encoded};
use crate::failure::Failure;
use crate::output::{
    Output, confirm, counted, json, list, note, or_dash, print_line, shortened, table,
};
use crate::time;

/// List, describe and abort transactions, and find hanging ones
#[derive(Debug, Subcommand)]
pub(crate) enum Transactions {
    /// List the transactions that are open
    List(List),
    /// Show a transactional id, and which partitions its transaction has written to
    Describe(Describe),
    /// Find hanging transactions, which block read_committed consumers
    FindHanging,
    /// Abort an open transaction everywhere, or a hanging one in its partition
    Abort(Abort),
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Include transactional ids whose last transaction has ended
    #[arg(long, conflicts_with = "open_for")]
    all: bool,
    /// Only transactions open for at least this long: 90s, 10m, 2h
    #[arg(long, value_name = "TIME", value_parser = time::length)]
    open_for: Option<u64>,
    /// Only transactions in this state, even if they have ended: Ongoing, PrepareCommit,
    /// CompleteAbort, …
    #[arg(long)]
    state: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Describe {
    /// The producer's transactional.id
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    id: String,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("which").required(true).args(["id", "topic"]))]
pub(crate) struct Abort {
    /// The transactional.id of the transaction to abort. Its producer will be fenced
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    id: Option<String>,
    /// The topic of a hanging transaction, as shown by `find-hanging`
    #[arg(short, long, requires = "partition", requires = "start_offset")]
    topic: Option<String>,
    /// The partition
    #[arg(short, long, requires = "topic")]
    partition: Option<i32>,
    /// The first offset of the transaction in this partition
    #[arg(long, requires = "topic")]
    start_offset: Option<i64>,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

impl Transactions {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        match self {
            Self::List(command) => command.run(global).await,
            Self::Describe(command) => command.run(global).await,
            Self::FindHanging => find_hanging(global).await,
            Self::Abort(command) => command.run(global).await,
        }
    }
}

/// Returns an error with the partial-success exit code if any coordinator was unreachable.
fn partial(unreachable: &[i32], missing: &[i32]) -> Result<(), Failure> {
    let silent = match unreachable {
        [] => String::new(),
        brokers => format!("no answer from broker {}; ", list(brokers)),
    };
    match missing {
        [] if silent.is_empty() => Ok(()),
        [] => Err(Failure::partial(format!("{silent}some may be missing"))),
        partitions => Err(Failure::partial(format!(
            "{silent}what belongs to partition {} of __transaction_state is not known",
            list(partitions)
        ))),
    }
}

fn span(ms: i64) -> String {
    time::span(ms.max(0).unsigned_abs())
}

impl List {
    /// Returns the URL query parameters that filter the admin API's list of transactions by age and
    /// state. The page token is not included.
    fn query(&self) -> String {
        let is_open = !self.all && self.state.is_none();
        let open_for = self.open_for.or(is_open.then_some(0));
        let open_for = open_for.map(|ms| format!("&open_for_ms={ms}"));
        let state = self.state.as_deref();
        let state = state.map(|state| format!("&state={}", percent_encoded(state)));
        [open_for, state].into_iter().flatten().collect()
    }

    fn nothing(&self) -> &'static str {
        match (&self.state, self.open_for) {
            (None, None) if self.all => "there are no transactions",
            (None, None) => "no transaction is open",
            _ => "there is no such transaction",
        }
    }

    async fn run(&self, global: &Global) -> Result<(), Failure> {
        let admin = Admin::new(global)?;
        let query = self.query();
        let mut items: Vec<Transaction> = Vec::new();
        let (mut unreachable, mut missing) = (BTreeSet::new(), BTreeSet::new());
        let mut token = String::new();
        loop {
            let path = format!("/transactions?{token}{query}");
            let page: TransactionPage = admin.get(&path).await?;
            items.extend(page.items);
            unreachable.extend(page.unreachable_brokers);
            missing.extend(page.missing_partitions);
            match page.next_page_token {
                Some(next) => token = format!("page_token={}", percent_encoded(&next)),
                None => break,
            }
        }
        match global.output {
            Output::Json => json(&items)?,
            Output::Table if items.is_empty() => note(self.nothing()),
            Output::Table => table(
                &[
                    "TRANSACTIONAL ID",
                    "STATE",
                    "OPEN FOR",
                    "TIMEOUT",
                    "PARTITIONS",
                    "PRODUCER",
                    "EPOCH",
                    "COORDINATOR",
                ],
                items.into_iter().map(|item| {
                    vec![
                        shortened(&item.id),
                        item.state,
                        or_dash(item.open_ms.map(span)),
                        span(item.timeout_ms),
                        item.partitions.to_string(),
                        item.producer_id.to_string(),
                        item.producer_epoch.to_string(),
                        or_dash(item.coordinator),
                    ]
                }),
            )?,
        }
        let unreachable: Vec<i32> = unreachable.into_iter().collect();
        partial(&unreachable, &missing.into_iter().collect::<Vec<_>>())
    }
}

/// Formats the heading, such as `transfers-1  Ongoing for 12 s, at most 60 s`, followed by the
/// producer and the coordinator.
fn title(item: &Transaction) -> String {
    let open = match item.open_ms {
        Some(ms) => format!(" for {}, at most {}", span(ms), span(item.timeout_ms)),
        None => String::new(),
    };
    format!(
        "{}  {}{open}  producer {}, epoch {}  coordinator {}",
        item.id,
        item.state,
        item.producer_id,
        item.producer_epoch,
        or_dash(item.coordinator)
    )
}

impl Describe {
    async fn run(&self, global: &Global) -> Result<(), Failure> {
        let path = format!("/transactions/{}", percent_encoded(&self.id));
        let detail: TransactionDetail = Admin::new(global)?.get(&path).await?;
        if global.output == Output::Json {
            return json(&detail);
        }
        print_line(&title(&detail.transaction))?;
        if detail.topics.is_empty() {
            return Ok(());
        }
        print_line("")?;
        let rows = detail.topics.iter();
        table(
            &["TOPIC", "PARTITIONS"],
            rows.map(|topic| vec![topic.topic.clone(), list(&topic.partitions)]),
        )
    }
}

async fn find_hanging(global: &Global) -> Result<(), Failure> {
    let found: HangingTransactions = Admin::new(global)?.get("/hanging-transactions").await?;
    match global.output {
        Output::Json => json(&found.items)?,
        Output::Table if found.items.is_empty() => note("no transaction hangs"),
        Output::Table => {
            table(
                &[
                    "TOPIC",
                    "PARTITION",
                    "FROM",
                    "PRODUCER",
                    "EPOCH",
                    "SILENT FOR",
                    "WHY IT HANGS",
                ],
                found.items.iter().map(row),
            )?;
            print_line("")?;
            print_line("To unblock the consumers, run:")?;
            let cures: BTreeSet<&str> = found.items.iter().map(|item| &*item.cure).collect();
            for cure in cures {
                print_line(&format!("  {cure}"))?;
            }
        }
    }
    partial(&found.unreachable_brokers, &found.missing_partitions)
}

fn row(item: &HangingTransaction) -> Vec<String> {
    vec![
        item.topic.clone(),
        item.partition.to_string(),
        item.start_offset.to_string(),
        item.producer_id.to_string(),
        item.producer_epoch.to_string(),
        span(item.idle_ms),
        item.cause.clone(),
    ]
}

impl Abort {
    async fn run(&self, global: &Global) -> Result<(), Failure> {
        let (prompt, path, done) = match (&self.id, &self.topic) {
            (Some(id), _) => {
                let transactions = format!("/transactions/{}", percent_encoded(id));
                let detail: TransactionDetail = Admin::new(global)?.get(&transactions).await?;
                let count = detail.transaction.partitions as u64;
                let partitions = counted(count, "partition", "partitions");
                (
                    format!(
                        "What {id} has written to {partitions} in its open transaction will be aborted, and its \
                         producer will be fenced."
                    ),
                    format!("{transactions}/abort"),
                    format!("the transaction of {id} is aborted"),
                )
            }
            (None, Some(topic)) => {
                // The partition and the start offset are always set here, because clap requires
                // both whenever `--topic` is given.
                let (partition, start) = (
                    self.partition.unwrap_or_default(),
                    self.start_offset.unwrap_or_default(),
                );
                let place = format!("/topics/{}/partitions/{partition}", percent_encoded(topic));
                (
                    format!(
                        "What the transaction has written to {topic}-{partition} from offset {start} on will be aborted."
                    ),
                    format!("{place}/transactions/{start}/abort"),
                    format!("the transaction is aborted in {topic}-{partition}"),
                )
            }
            (None, None) => return Err(Failure::usage("a transaction is named by its id")),
        };
        confirm(&prompt, self.yes)?;
        // Restart the timeout, because the prompt may have taken a long time.
        Admin::new(global)?.execute(Method::POST, &path).await?;
        match global.output {
            Output::Json => json(&serde_json::json!({ "aborted": true })),
            Output::Table => print_line(&done),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_is_one_line() {
        let item = |open_ms| Transaction {
            id: "transfers-1".to_owned(),
            state: "Ongoing".to_owned(),
            coordinator: Some(1),
            producer_id: 4_000,
            producer_epoch: 3,
            timeout_ms: 60_000,
            started_at_ms: None,
            open_ms,
            partitions: 2,
            updated_at_ms: 5,
        };
        let rest = "producer 4000, epoch 3  coordinator 1";
        for (open, between) in [(Some(12_000), " for 12 s, at most 60 s"), (None, "")] {
            let expected = format!("transfers-1  Ongoing{between}  {rest}");
            assert_eq!(title(&item(open)), expected);
        }
    }

    #[test]
    fn only_open_transactions_are_listed_by_default() {
        for (all, open_for, state, query) in [
            (false, None, None, "&open_for_ms=0"),
            (false, Some(9), None, "&open_for_ms=9"),
            (true, None, None, ""),
            (false, None, Some("Empty"), "&state=Empty"),
            (
                false,
                Some(9),
                Some("Ongoing"),
                "&open_for_ms=9&state=Ongoing",
            ),
        ] {
            let list = List {
                all,
                open_for,
                state: state.map(str::to_owned),
            };
            assert_eq!(list.query(), query);
        }
    }
}
