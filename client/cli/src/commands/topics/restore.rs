//! `kuorum topics restore --from`: produces the records in a partition's directory to a topic.
//! That includes the segments that `file.delete.delay.ms` has kept.
//!
//! Invariant: only committed transactions are restored, and each offset at most once. Nothing is
//! written unless all batches from `--from-offset` on are valid.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use kuorum_admin_api::Partition;
use kuorum_client::{Producer, ProducerRecord};
use kuorum_protocol::record::{BatchView, DecompressLimit, EndMarker, RecordsReader};
use kuorum_protocol::{Offset, ProducerId};
use serde_json::json;

use super::from_archive::FromArchive;
use crate::admin::{Admin, percent_encoded};
use crate::failure::Failure;
use crate::output::{Output, counted, json, note, print_line};
use crate::{Bootstrap, Global};

/// The maximum number of records whose acknowledgements are outstanding.
const MAX_IN_FLIGHT: usize = 10_000;

#[derive(Debug, Args)]
pub(crate) struct Restore {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The topic to restore. With --from, the topic to write to, which must exist
    name: String,
    #[command(flatten)]
    archive: FromArchive,
    /// Instead of the archive, read a copy of one partition's directory, from any in-sync replica
    #[arg(long, value_name = "DIRECTORY", requires = "partition")]
    from: Option<PathBuf>,
    /// With --from, the partition to write to
    #[arg(short, long, requires = "from")]
    partition: Option<i32>,
    /// With --from, leave out the records before this original offset
    #[arg(long, value_name = "OFFSET", default_value_t = 0, requires = "from")]
    from_offset: i64,
    /// With --from, leave out the records from this original offset on
    #[arg(long, value_name = "OFFSET", requires = "from")]
    before_offset: Option<i64>,
    /// With --from, a producer setting, by its Kafka name
    #[arg(
        short = 'X',
        long = "property",
        value_name = "NAME=VALUE",
        requires = "from"
    )]
    property: Vec<String>,
}

impl Restore {
    pub(super) fn reads_archive(&self) -> bool {
        self.from.is_none()
    }

    pub(super) async fn run(mut self, admin: &Admin, global: &Global) -> Result<(), Failure> {
        let (Some(from), Some(partition)) = (&self.from, self.partition) else {
            return self.archive.run(&self.name, global).await;
        };
        let topic = percent_encoded(&self.name);
        admin
            .get::<Partition>(&format!("/topics/{topic}/partitions/{partition}"))
            .await?;
        let files = segments(from)?;
        crate::live_journal::warn(&files);
        let (uncommitted, end) = uncommitted(&files, self.from_offset)?;
        // A hard link to the active segment keeps growing, with records of unknown outcome.
        self.before_offset = Some(self.before_offset.map_or(end.0, |it| it.min(end.0)));
        let mut config = global.producer_config(self.bootstrap.servers(global)?, "kuorum-cli")?;
        crate::key_values::properties(&self.property, |name, value| config.set(name, value))?;
        let (producer, mut count) = (Producer::new(config)?, 0);
        let written = self
            .write(&producer, &files, &uncommitted, &mut count)
            .await;
        let records = counted(count, "record", "records");
        match (written, global.output) {
            (Err(failure), _) => Err(Failure::partial(format!(
                "{}; at least {records} had been written",
                failure.message
            ))),
            (Ok(()), _) if count == 0 => Err(Failure::refused("the files hold no such records")),
            (Ok(()), Output::Json) => json(&json!({ "records": count })),
            (Ok(()), Output::Table) => {
                print_line(&format!("{records} written to {}-{partition}", self.name))
            }
        }
    }

    async fn write(
        &self,
        producer: &Producer,
        files: &[PathBuf],
        uncommitted: &BTreeSet<Offset>,
        count: &mut u64,
    ) -> Result<(), Failure> {
        let wanted = self.from_offset..self.before_offset.unwrap_or(i64::MAX);
        let (mut next, mut in_flight) = (None, VecDeque::new());
        for file in files {
            for bytes in batches(file, self.from_offset, &mut next)? {
                let batch = view(file, &bytes)?;
                if batch.is_control() || uncommitted.contains(&batch.base_offset()) {
                    continue;
                }
                let records = RecordsReader::new(&bytes, DecompressLimit::CONSUMED);
                for record in records.map_err(|error| unreadable(file, &error))? {
                    let record = record.map_err(|error| unreadable(file, &error))?;
                    if !wanted.contains(&record.offset.0) {
                        continue;
                    }
                    let record = ProducerRecord {
                        topic: self.name.clone(),
                        partition: self.partition,
                        key: record.key,
                        value: record.value,
                        headers: record.headers,
                        timestamp: record.timestamp.known().map(|time| time.0),
                    };
                    in_flight.push_back(producer.send(record).await?);
                    if in_flight.len() > MAX_IN_FLIGHT
                        && let Some(oldest) = in_flight.pop_front()
                    {
                        oldest.await?;
                        *count += 1;
                    }
                }
            }
        }
        for delivery in in_flight {
            delivery.await?;
            *count += 1;
        }
        Ok(())
    }
}

/// Returns a segment's base offset and a number that is lower for its earlier, less compacted
/// versions. Returns `None` for other files.
fn version(name: &str) -> Option<(i64, i64)> {
    let parts: Vec<&str> = name.split('.').collect();
    let deleted_at = match parts[1..] {
        ["log", time, "deleted"] => time.parse().ok()?,
        ["log", "deleted"] => i64::MAX - 1,
        ["log"] => i64::MAX,
        _ => return None,
    };
    Some((parts[0].parse().ok()?, deleted_at))
}

/// Returns the earliest version of each segment, by offset.
fn segments(directory: &Path) -> Result<Vec<PathBuf>, Failure> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).map_err(|error| unreadable(directory, &error))? {
        let entry = entry?;
        let version = version(&entry.file_name().to_string_lossy());
        files.extend(version.map(|version| (version, entry.path())));
    }
    files.sort();
    files.dedup_by_key(|((base, _), _)| *base);
    Ok(files.into_iter().map(|(_, path)| path).collect())
}

/// Reads the batches of a segment that lie after offset `next`, and advances that. Those before
/// offset `from` may be damaged or missing, since they decide nothing about later records.
fn batches(file: &Path, from: i64, next: &mut Option<Offset>) -> Result<Vec<Bytes>, Failure> {
    let mut rest = Bytes::from(fs::read(file).map_err(|error| unreadable(file, &error))?);
    let mut found = Vec::new();
    while rest.iter().any(|byte| *byte != 0) {
        let bytes = rest.split_to(view(file, &rest)?.size());
        let batch = view(file, &bytes)?;
        let base = batch.base_offset();
        if !batch.crc_is_valid() && (1..=from).contains(&batch.next_offset().0) {
            // If the damaged header understates the offsets, the next batch shows a gap.
            next.get_or_insert(Offset(from));
            continue;
        }
        if !batch.crc_is_valid() {
            return Err(unreadable(
                file,
                &format!("the batch at offset {base} is damaged; --from-offset can skip it"),
            ));
        }
        // The missing batches could hold the marker that aborts an earlier transaction.
        if let Some(next) = next.filter(|next| *next < base && from < base.0) {
            return Err(unreadable(
                file,
                &format!("the offsets from {next} to {base} are missing"),
            ));
        }
        if Some(batch.next_offset()) > *next {
            *next = Some(batch.next_offset());
            found.push(bytes);
        }
    }
    Ok(found)
}

/// Returns the base offsets of the batches whose transactions were aborted or never ended, and the
/// offset at which the files end.
fn uncommitted(files: &[PathBuf], from: i64) -> Result<(BTreeSet<Offset>, Offset), Failure> {
    let mut open: HashMap<ProducerId, Vec<Offset>> = HashMap::new();
    let (mut next, mut uncommitted) = (None, BTreeSet::new());
    for file in files {
        for bytes in batches(file, from, &mut next)? {
            let batch = view(file, &bytes)?;
            if let Some(marker) = EndMarker::of(&batch) {
                let ended = open.remove(&batch.producer_id());
                uncommitted.extend(ended.filter(|_| !marker.committed).into_iter().flatten());
            } else if batch.is_transactional() && !batch.is_control() {
                open.entry(batch.producer_id())
                    .or_default()
                    .push(batch.base_offset());
            }
        }
    }
    if !open.is_empty() {
        let open = counted(open.len() as u64, "transaction", "transactions");
        note(&format!(
            "note: left out {open} whose outcome is not in the files"
        ));
    }
    uncommitted.extend(open.into_values().flatten());
    Ok((uncommitted, next.unwrap_or_default()))
}

fn view<'a>(file: &Path, bytes: &'a [u8]) -> Result<BatchView<'a>, Failure> {
    BatchView::parse(bytes).map_err(|error| unreadable(file, &error))
}

fn unreadable(path: &Path, cause: &dyn std::fmt::Display) -> Failure {
    Failure::usage(format!("cannot read {}: {cause}", path.display()))
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::LeaderEpoch;
    use kuorum_protocol::record::filler;

    use super::*;

    #[test]
    fn damage_counts_only_from_the_first_wanted_offset() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (damaged, from, is_read) in [
            (0, 0, false),
            (0, 9, false),
            (0, 10, true),
            (1, 10, false),
            (1, 20, true),
        ] {
            let mut stored =
                [0, 10, 20].map(|base| filler(Offset(base), Offset(base + 10), LeaderEpoch(0)));
            stored[damaged][30] ^= 1;
            fs::write(&file, stored.concat()).unwrap();
            let found = batches(file.path(), from, &mut None).ok();
            assert_eq!(
                found.map(|it| it.len()),
                is_read.then_some(2),
                "batch {damaged}, from {from}"
            );
        }
    }
}
