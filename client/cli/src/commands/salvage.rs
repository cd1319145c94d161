//! `kuorum salvage`: inspects, exports and replays records truncated after unclean elections.
//!
//! Invariant: an export to a file is atomic, and a replay is idempotent.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use clap::{Args, Subcommand, ValueEnum};
use kuorum_admin_api::{
    ConfigEntry, ReplaySalvage, ReplayState, SalvageDeleted, SalvageDetail, SalvageItem,
    SalvagePage, SalvageRecords, SalvageReplay,
};
use reqwest::Method;

use super::topics;
use crate::Global;
use crate::admin::{Admin, percent_encoded};
use crate::failure::Failure;
use crate::output::{
    Output, confirm, counted, json, list, note, or_dash, print_line, print_raw, table,
};
use crate::time::rfc3339;

/// Bytes fetched per request in a segment export.
const CHUNK: u64 = 4 * 1024 * 1024;
/// Text that is appended to an error if a broker was unreachable, because that broker may hold
/// saved records that could not be listed.
const INCOMPLETE_HINT: &str = "there may be more";

/// Show, export, replay and delete records that a replica truncated after an election
#[derive(Debug, Subcommand)]
pub(crate) enum Salvage {
    /// List salvaged items
    List,
    /// Show one item
    Show(Show),
    /// Write saved records to a file: as a log segment, or as lines of JSON
    Export(Export),
    /// Produce saved records to a topic; repeating this writes no duplicates
    Replay(Replay),
    /// Delete an item on every broker
    Delete(Delete),
}

#[derive(Debug, Args)]
pub(crate) struct Show {
    /// The item's id
    id: String,
    /// Also show this many of its records
    #[arg(long, default_value_t = 0)]
    records: usize,
}

/// The forms of an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// The original batches, readable by dump-log and Kafka's tools
    Segment,
    /// One line of JSON per replayable record
    Jsonl,
}

#[derive(Debug, Args)]
pub(crate) struct Export {
    /// The item's id
    id: String,
    /// The export format
    #[arg(long, value_enum, default_value_t = Format::Segment)]
    format: Format,
    /// The file or the directory to write to, - for stdout; the working directory by default
    #[arg(long, value_name = "PATH")]
    to: Option<PathBuf>,
    /// Overwrite an existing file
    #[arg(long)]
    force: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Replay {
    /// The item's id
    id: String,
    /// The topic to replay into; the original topic by default
    #[arg(long)]
    target: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// The items' ids
    #[arg(required = true)]
    ids: Vec<String>,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

impl Salvage {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        match self {
            Self::List => list_items(global).await,
            Self::Show(command) => command.run(global).await,
            Self::Export(command) => command.run(global).await,
            Self::Replay(command) => command.run(global).await,
            Self::Delete(command) => command.run(global).await,
        }
    }
}

fn path_of(id: &str) -> String {
    format!("/salvage/{}", percent_encoded(id))
}

/// Formats broker ids as `broker 1`, `brokers 1 and 2`, `brokers 1, 2 and 3` or `no broker`.
fn named(brokers: &[i32]) -> String {
    match brokers {
        [] => "no broker".to_owned(),
        [one] => format!("broker {one}"),
        [most @ .., last] => format!("brokers {} and {last}", list(most).replace(',', ", ")),
    }
}

/// Returns an error with the partial-success exit code if any broker was unreachable.
fn partial(mut unreachable: Vec<i32>, consequence: &str) -> Result<(), Failure> {
    unreachable.sort_unstable();
    unreachable.dedup();
    match unreachable.is_empty() {
        true => Ok(()),
        false => Err(Failure::partial(format!(
            "no answer from {}: {consequence}",
            named(&unreachable)
        ))),
    }
}

async fn list_items(global: &Global) -> Result<(), Failure> {
    let admin = Admin::new(global)?;
    let (mut items, mut unreachable) = (Vec::new(), Vec::new());
    let mut token: Option<String> = None;
    loop {
        let path = match &token {
            None => "/salvage".to_owned(),
            Some(token) => format!("/salvage?page_token={}", percent_encoded(token)),
        };
        let page: SalvagePage = admin.get(&path).await?;
        items.extend(page.items);
        unreachable.extend(page.unreachable_brokers);
        token = page.next_page_token;
        if token.is_none() {
            break;
        }
    }
    match global.output {
        Output::Json => json(&items)?,
        Output::Table if items.is_empty() => note("there are no salvaged items"),
        Output::Table => table(
            &[
                "ID",
                "TOPIC",
                "PARTITION",
                "FROM",
                "TO",
                "RECORDS",
                "BYTES",
                "SET ASIDE",
                "BROKERS",
                "",
            ],
            items.iter().map(row),
        )?,
    }
    partial(unreachable, INCOMPLETE_HINT)
}

fn row(item: &SalvageItem) -> Vec<String> {
    vec![
        item.id.clone(),
        item.topic.clone(),
        item.partition.to_string(),
        item.first_offset.to_string(),
        item.end_offset.to_string(),
        item.records.to_string(),
        item.bytes.to_string(),
        rfc3339(item.created_at),
        list(&item.brokers),
        remarks(item).join(", "),
    ]
}

fn remarks(item: &SalvageItem) -> Vec<String> {
    let mut remarks = Vec::new();
    if !item.complete {
        remarks.push("not all of it".to_owned());
    }
    if item.damage.is_some() {
        remarks.push("damaged".to_owned());
    }
    remarks.extend(item.replays.iter().map(|replay| match replay.state {
        ReplayState::Done => format!("replayed into {}", replay.target),
        ReplayState::Running => format!("being replayed into {}", replay.target),
        ReplayState::Stopped => format!("replayed in part into {}", replay.target),
    }));
    remarks
}

impl Show {
    async fn run(self, global: &Global) -> Result<(), Failure> {
        let admin = Admin::new(global)?;
        let path = path_of(&self.id);
        let detail: SalvageDetail = admin.get(&path).await?;
        let item = &detail.item;
        match global.output {
            Output::Json => json(&detail)?,
            Output::Table => {
                for (name, value) in lines(item) {
                    print_line(&format!("{name:<10} {value}"))?;
                }
            }
        }
        if self.records > 0 {
            let mut left = self.records;
            each_record(global, &path, |line| {
                print_raw(&line)?;
                left -= 1;
                Ok(left > 0)
            })
            .await?;
        }
        partial(detail.unreachable_brokers, INCOMPLETE_HINT)
    }
}

/// Returns the details of one salvaged item as label-value pairs, for display.
fn lines(item: &SalvageItem) -> Vec<(&'static str, String)> {
    let time = |at: Option<i64>| or_dash(at.map(rfc3339));
    let epochs = item.epochs.iter();
    let epochs: Vec<String> = epochs
        .map(|began| format!("{} from {}", began.epoch, began.start_offset))
        .collect();
    let (first, last) = (time(item.first_timestamp), time(item.last_timestamp));
    let (from, to) = (item.first_offset, item.end_offset);
    let event = item.cause.map(|event| format!(", event {event}"));
    let cause = format!("{}{}", item.reason, event.unwrap_or_default());
    let complete = if item.complete { "yes" } else { "no" };
    let mut lines = vec![
        ("id", item.id.clone()),
        ("topic", format!("{}  id {}", item.topic, item.topic_id)),
        ("partition", item.partition.to_string()),
        ("offsets", format!("from {from} to before {to}")),
        ("records", item.records.to_string()),
        ("bytes", item.bytes.to_string()),
        ("written", format!("{first} to {last}")),
        ("epochs", epochs.join(", ")),
        ("cause", cause),
        ("set aside", rfc3339(item.created_at)),
        ("brokers", list(&item.brokers)),
        ("complete", complete.to_owned()),
    ];
    if item.skipped_transactions > 0 {
        let skipped = counted(item.skipped_transactions, "transaction", "transactions");
        lines.push(("skipped", format!("{skipped} aborted or without an end")));
    }
    lines.extend(item.damage.clone().map(|damage| ("damage", damage)));
    lines.extend(item.replays.iter().map(|it| ("replay", sentence(it))));
    lines
}

fn sentence(replay: &SalvageReplay) -> String {
    let records = counted(replay.replayed, "record", "records");
    let (target, partition) = (&replay.target, replay.partition);
    let state = match (replay.state, replay.finished_at) {
        (ReplayState::Done, Some(at)) => format!("done at {}", rfc3339(at)),
        (ReplayState::Stopped, _) => "then it stopped: run the replay again".to_owned(),
        _ => "still running".to_owned(),
    };
    format!("{records} replayed into {target}, partition {partition}, {state}")
}

/// Fetches the records of a salvaged item, and passes each to `take` as a line of JSON. Stops when
/// `take` returns false.
async fn each_record(
    global: &Global,
    path: &str,
    mut take: impl FnMut(String) -> Result<bool, Failure>,
) -> Result<(), Failure> {
    let mut token: Option<String> = None;
    loop {
        let path = match &token {
            None => format!("{path}/records"),
            Some(token) => format!("{path}/records?page_token={}", percent_encoded(token)),
        };
        // Each page gets its own deadline.
        let page: SalvageRecords = Admin::new(global)?.get(&path).await?;
        for record in &page.items {
            let line = serde_json::to_string(record)
                .map_err(|error| Failure::usage(format!("cannot write JSON: {error}")))?;
            if !take(line)? {
                return Ok(());
            }
        }
        token = page.next_page_token;
        if token.is_none() {
            return Ok(());
        }
    }
}

/// Items can share a default file name, so the file may be the only copy of another item.
fn already_exists(file: &Path) -> String {
    format!(
        "{} already exists, and may hold another item: choose another name with --to FILE, or \
         add --force to replace it",
        file.display()
    )
}

impl Export {
    async fn run(self, global: &Global) -> Result<(), Failure> {
        let path = path_of(&self.id);
        let detail: SalvageDetail = Admin::new(global)?.get(&path).await?;
        let item = &detail.item;
        if self.to.as_deref() == Some(Path::new("-")) {
            self.write(global, item, &mut io::stdout().lock()).await?;
            return Ok(());
        }
        let file = self.file(item);
        if file.exists() && !self.force {
            return Err(Failure::usage(already_exists(&file)));
        }
        let mut unfinished = file.clone().into_os_string();
        unfinished.push(".part");
        let written = async {
            let created = File::create(&unfinished).map_err(|error| {
                Failure::usage(format!("cannot write {}: {error}", file.display()))
            })?;
            let mut out = BufWriter::new(created);
            let what = self.write(global, item, &mut out).await?;
            out.into_inner()
                .map_err(|error| error.into_error())?
                .sync_all()?;
            fs::rename(&unfinished, &file)?;
            Ok::<String, Failure>(what)
        };
        match written.await {
            Ok(what) => print_line(&format!("{}: {what}", file.display()))?,
            Err(failure) => {
                // Remove the incomplete export.
                let _ = fs::remove_file(&unfinished);
                return Err(failure);
            }
        }
        if !item.complete || item.damage.is_some() {
            note(&format!(
                "note: {}",
                item.damage
                    .as_deref()
                    .unwrap_or("some truncated records could not be salvaged")
            ));
        }
        Ok(())
    }

    fn file(&self, item: &SalvageItem) -> PathBuf {
        let name = match self.format {
            // Name the file after its first offset, because Kafka's tools read a segment's base
            // offset from the file name.
            Format::Segment => format!("{:020}.log", item.first_offset),
            Format::Jsonl => format!("{}.jsonl", item.id),
        };
        match &self.to {
            None => PathBuf::from(name),
            Some(to) if to.is_dir() => to.join(name),
            Some(to) => to.clone(),
        }
    }

    /// Writes the records of a salvaged item to `out`, and returns a summary of what was written.
    async fn write(
        &self,
        global: &Global,
        item: &SalvageItem,
        out: &mut impl Write,
    ) -> Result<String, Failure> {
        let path = path_of(&self.id);
        let records = |count| counted(count, "record", "records");
        match self.format {
            Format::Segment => {
                let mut at = 0;
                while at < item.bytes {
                    // Each page gets its own deadline.
                    let admin = Admin::new(global)?;
                    let page = format!("{path}/segment?from={at}&max_bytes={CHUNK}");
                    let bytes = admin.bytes(&page).await?;
                    if bytes.is_empty() {
                        return Err(Failure::unreachable("the item became shorter"));
                    }
                    out.write_all(&bytes)?;
                    at += bytes.len() as u64;
                }
                out.flush()?;
                let bytes = counted(at, "byte", "bytes");
                Ok(format!("{} in {bytes}", records(item.records)))
            }
            Format::Jsonl => {
                let mut count = 0_u64;
                each_record(global, &path, |line| {
                    writeln!(out, "{line}")?;
                    count += 1;
                    Ok(true)
                })
                .await?;
                out.flush()?;
                if count < item.records {
                    return Err(Failure::unreachable("the item became shorter"));
                }
                Ok(records(count))
            }
        }
    }
}

impl Replay {
    async fn run(self, global: &Global) -> Result<(), Failure> {
        let path = format!("{}/replay", path_of(&self.id));
        let request = ReplaySalvage {
            target: self.target,
        };
        loop {
            // Create a new `Admin` client for each poll, which restarts the timeout. A long replay
            // then does not time out as long as each poll is answered.
            let admin = Admin::new(global)?;
            let replay: SalvageReplay = admin.send(Method::POST, &path, &request).await?;
            if replay.state == ReplayState::Done {
                if let Ok(Some(warning)) = expiry(&admin, &self.id, &replay.target).await {
                    note(&warning);
                }
                return match global.output {
                    Output::Json => json(&replay),
                    Output::Table => print_line(&sentence(&replay)),
                };
            }
            note(&sentence(&replay));
        }
    }
}

/// Returns a warning if the target topic's retention may delete the replayed records immediately,
/// because they keep their original timestamps.
async fn expiry(admin: &Admin, id: &str, target: &str) -> Result<Option<String>, Failure> {
    let detail: SalvageDetail = admin.get(&path_of(id)).await?;
    let path = format!("/topics/{}/configs", percent_encoded(target));
    let configs: Vec<ConfigEntry> = admin.list(&path).await?;
    let value = |name| topics::value(&configs, name).unwrap_or_default();
    let retention = value("retention.ms").parse::<u64>().ok();
    let deletes = value("cleanup.policy").contains("delete")
        && value("message.timestamp.type") != "LogAppendTime";
    let first = detail
        .item
        .first_timestamp
        .and_then(|at| u64::try_from(at).ok());
    let age = first.and_then(|at| (UNIX_EPOCH + Duration::from_millis(at)).elapsed().ok());
    let is_due = deletes && retention.is_some_and(|ms| age > Some(Duration::from_millis(ms)));
    Ok(is_due.then(|| {
        format!(
            "warning: the records keep their timestamps, and some are older than retention.ms of \
             {target}, which may delete them at once; keep the item, and replay it into a topic \
             with a longer retention"
        )
    }))
}

impl Delete {
    async fn run(self, global: &Global) -> Result<(), Failure> {
        confirm(
            &format!(
                "{} will be deleted; what is not replayed or exported is lost permanently.",
                self.ids.join(", ")
            ),
            self.yes,
        )?;
        let admin = Admin::new(global)?;
        let mut unreachable = Vec::new();
        for id in &self.ids {
            let deleted: SalvageDeleted = admin.delete_and_read(&path_of(id)).await?;
            match global.output {
                Output::Json => json(&deleted)?,
                Output::Table => print_line(&format!(
                    "{id} deleted from {}",
                    named(&deleted.deleted_from)
                ))?,
            }
            unreachable.extend(deleted.unreachable_brokers);
        }
        partial(unreachable, "a copy there stays")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_file_name_is_advised_before_overwriting() {
        let message = already_exists(Path::new("0.log"));
        assert!(message.find("--to").unwrap() < message.find("--force").unwrap());
    }

    #[test]
    fn brokers_are_named_in_words() {
        for (brokers, words) in [
            (&[][..], "no broker"),
            (&[1], "broker 1"),
            (&[1, 2], "brokers 1 and 2"),
            (&[1, 2, 3], "brokers 1, 2 and 3"),
        ] {
            assert_eq!(named(brokers), words);
        }
    }
}
