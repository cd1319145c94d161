//! Reads a partition's replicas from the brokers' disks, which works for dead brokers too.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result};
use kuorum_chaos_tests::chaos::lab::Lab;
use kuorum_chaos_tests::chaos::watch::{batches_in, segments_in};
use kuorum_chaos_tests::transfers::number_in;
use kuorum_protocol::record::batch::batches;
use kuorum_protocol::record::{DecompressLimit, EndMarker, RecordsReader};

use super::output::{number, table};

/// What a log has at one offset.
#[derive(Debug)]
pub struct Entry {
    pub leader_epoch: i32,
    /// A transfer's id, a transaction marker's kind, or else the record's value.
    pub content: String,
}

/// Reads one broker's replica of partition 0.
pub fn read(lab: &Lab, broker: i32, topic: &str) -> Result<BTreeMap<i64, Entry>> {
    let mut entries = BTreeMap::new();
    for segment in segments_in(&folder(lab, broker, topic))? {
        let bytes = std::fs::read(segment)?;
        // The broker may be in the middle of appending the last batch.
        for batch in batches(&bytes).map_while(Result::ok) {
            for record in RecordsReader::copying(&batch, DecompressLimit::CONSUMED)? {
                let record = record?;
                let value = record.value.unwrap_or_default();
                let content = match (EndMarker::of(&batch), number_in(&value)) {
                    (Some(marker), _) if marker.committed => "COMMIT marker".to_owned(),
                    (Some(_), _) => "ABORT marker".to_owned(),
                    (None, Ok(id)) => format!("transfer {id}"),
                    (None, Err(_)) => String::from_utf8_lossy(&value).into_owned(),
                };
                let entry = Entry {
                    leader_epoch: batch.leader_epoch().0,
                    content,
                };
                entries.insert(record.offset.0, entry);
            }
        }
    }
    Ok(entries)
}

/// Returns a row for each offset: the offset, and what brokers 1, 2 and 3 have there.
pub fn side_by_side(
    lab: &Lab,
    topic: &str,
    offsets: impl IntoIterator<Item = i64>,
    describe: impl Fn(&Entry) -> String,
) -> Result<Vec<[String; 4]>> {
    let [first, second, third] = [1, 2, 3].map(|broker| read(lab, broker, topic));
    let logs = [first?, second?, third?];
    let rows = offsets.into_iter().map(|offset| {
        let cell = |log: &BTreeMap<i64, Entry>| log.get(&offset).map_or("-".to_owned(), &describe);
        let [first, second, third] = logs.each_ref().map(cell);
        [offset.to_string(), first, second, third]
    });
    Ok(rows.collect())
}

/// Waits until the logs of brokers 1, 2 and 3 end at the `expected` offsets, and returns the ends.
pub async fn wait_for_ends(lab: &Lab, topic: &str, expected: [u64; 3]) -> Result<[u64; 3]> {
    let mut ends = [0; 3];
    let what = format!("the logs of {topic} end at {expected:?}");
    let waited = lab
        .until(&what, async || {
            for (broker, end) in (1..).zip(&mut ends) {
                let batches = batches_in(&folder(lab, broker, topic))?;
                *end = batches.last().map_or(0, |batch| batch.end.cast_unsigned());
            }
            Ok(ends == expected)
        })
        .await;
    waited.with_context(|| format!("the logs end at {ends:?}"))?;
    Ok(ends)
}

/// Waits until each topic's logs end at the given offsets, and prints the ends.
pub async fn show_ends(lab: &Lab, expected: &[(&str, [u64; 3])]) -> Result<()> {
    let mut rows = Vec::new();
    for &(topic, ends) in expected {
        let [first, second, third] = wait_for_ends(lab, topic, ends).await?.map(number);
        rows.push([topic.to_owned(), first, second, third]);
    }
    table(["log end of", "broker 1", "broker 2", "broker 3"], &rows);
    Ok(())
}

/// Waits until `broker` reports that it has truncated its log, and describes the truncation.
pub async fn truncation(lab: &Lab, topic: &str, broker: i32) -> Result<String> {
    let mut found = None;
    lab.until("the broker reports its truncation", async || {
        let mut events = lab.admin.events("replica_truncated").await?.into_iter();
        found = events
            .find(|event| event.topic.as_deref() == Some(topic) && event.broker == Some(broker));
        Ok(found.is_some())
    })
    .await?;
    let details = found.context("no truncation was reported")?.details;
    let offset = |name: &str| {
        let offset = details.get(name).and_then(|value| value.as_u64());
        offset.with_context(|| format!("the truncation has no `{name}`: {details:?}"))
    };
    let (from, to) = (number(offset("from")?), number(offset("to")?));
    Ok(format!(
        "broker {broker} truncated {topic} from log end {from} to {to}"
    ))
}

fn folder(lab: &Lab, broker: i32, topic: &str) -> PathBuf {
    lab.cluster().broker_data(broker).join(format!("{topic}-0"))
}
