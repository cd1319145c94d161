//! `kuorum groups reset`: changes a group's committed offsets, or a share group's start offsets.
//!
//! Invariant: all offsets are computed first, and committed only with `--execute`. An out-of-range
//! offset is clamped to the log, with a remark, except that `--to-offsets` refuses it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{SystemTime, UNIX_EPOCH};

use clap::{ArgGroup, Args};
use kuorum_admin_api::{ResetPartition, ResetTo};
use kuorum_client::{StartAt, TopicPartition};
use serde::Serialize;

use super::requests::Brokers;
use super::{empty_or_refused, no_group};
use crate::failure::Failure;
use crate::output::{Output, json, note, or_dash, table};
use crate::{Bootstrap, time};

// Each clap `ArgGroup` below lists its arguments explicitly. The default group that clap derives
// for a struct cannot be used, because it includes every argument, even `--execute`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("to").required(true).args(
    ["to_earliest", "to_latest", "to_offset", "to_offsets", "to_time", "shift_by"])))]
#[command(group(ArgGroup::new("what").required(true).args(["topic", "all_topics", "to_offsets"])))]
pub(crate) struct Reset {
    /// The group's name
    group: String,
    #[command(flatten)]
    pub(super) bootstrap: Bootstrap,
    /// A topic, or some of its partitions: payments, payments:0,1; may be repeated
    #[arg(short, long, value_name = "TOPIC[:PARTITIONS]", value_parser = chosen)]
    topic: Vec<TopicSelection>,
    /// All partitions for which the group has committed offsets
    #[arg(long)]
    all_topics: bool,
    /// Reset to the earliest offset
    #[arg(long)]
    to_earliest: bool,
    /// Reset to the latest offset
    #[arg(long)]
    to_latest: bool,
    /// Reset to this offset, which must be 0 or greater
    #[arg(long, value_name = "OFFSET", allow_negative_numbers = true, value_parser = offset)]
    to_offset: Option<i64>,
    /// Reset to exactly these offsets, as a dry run prints them: payments:0=200,1=180; may be
    /// repeated
    #[arg(long, value_name = "TOPIC:PARTITION=OFFSET,...", value_parser = topic_offsets)]
    to_offsets: Vec<TopicOffsets>,
    /// Reset to the first record at or after this time: seconds or milliseconds since 1970,
    /// 2026-01-31T12:00:00Z, or 10m for ten minutes ago
    #[arg(
        long,
        value_name = "TIME",
        alias = "to-datetime",
        allow_hyphen_values = true
    )]
    to_time: Option<String>,
    /// Shift by this many records, backwards if negative
    #[arg(long, value_name = "RECORDS", allow_negative_numbers = true)]
    shift_by: Option<i64>,
    /// If the group does not exist, create a share group instead of a consumer group
    #[arg(long)]
    share: bool,
    /// Apply the reset; otherwise it is only shown
    #[arg(long)]
    execute: bool,
    /// Only show what would be done, which is the default
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
}

/// A topic and the selected partitions. If no partition is listed, all are selected.
#[derive(Clone, Debug, PartialEq, Eq)]
struct TopicSelection {
    topic: String,
    partitions: Vec<i32>,
}

/// Reads `payments` or `payments:0,1`.
fn chosen(text: &str) -> Result<TopicSelection, String> {
    let (topic, partitions) = match text.split_once(':') {
        None => (text, Vec::new()),
        Some((topic, partitions)) => {
            let partitions = partitions.split(',').map(|one| one.trim().parse::<u16>());
            let partitions: Result<Vec<_>, _> = partitions.collect();
            let wrong = |_| "partitions are numbers separated by commas: payments:0,1".to_owned();
            let partitions = partitions.map_err(wrong)?;
            (topic, partitions.into_iter().map(i32::from).collect())
        }
    };
    match topic.trim() {
        "" => Err("the topic's name is missing".to_owned()),
        topic => Ok(TopicSelection {
            topic: topic.to_owned(),
            partitions,
        }),
    }
}

/// Parses the value of `--to-offset`, which must not be negative. Users may try a negative offset,
/// because `kuorum consume` accepts one. The error message therefore points them to `--shift-by`.
fn offset(text: &str) -> Result<i64, String> {
    text.parse().ok().filter(|offset| *offset >= 0).ok_or_else(|| {
        "an offset is a number from 0 on; --shift-by -5 goes five records back from what is committed".to_owned()
    })
}

/// Partitions of one topic, with their new offsets. Never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
struct TopicOffsets(Vec<(TopicPartition, i64)>);

/// Reads `payments:0=200,1=180`.
fn topic_offsets(text: &str) -> Result<TopicOffsets, String> {
    let wrong = || "give a topic with partitions and offsets: payments:0=200,1=180".to_owned();
    let (topic, pairs) = text
        .split_once(':')
        .filter(|(topic, _)| !topic.is_empty())
        .ok_or_else(wrong)?;
    let mut offsets = Vec::new();
    for pair in pairs.split(',') {
        let (partition, value) = pair.split_once('=').ok_or_else(wrong)?;
        let partition: u16 = partition.parse().map_err(|_| wrong())?;
        offsets.push((
            TopicPartition::new(topic, i32::from(partition)),
            offset(value)?,
        ));
    }
    Ok(TopicOffsets(offsets))
}

/// Returns the options that reset a group to exactly these offsets.
fn exact_options(offsets: &BTreeMap<TopicPartition, i64>) -> String {
    let mut topics: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (at, offset) in offsets {
        let pair = format!("{}={offset}", at.partition);
        topics.entry(at.topic.as_ref()).or_default().push(pair);
    }
    let options = topics
        .iter()
        .map(|(topic, pairs)| format!("--to-offsets={topic}:{}", pairs.join(",")));
    Vec::from_iter(options).join(" ")
}

/// The planned reset of one partition.
#[derive(Debug, Serialize)]
pub(crate) struct Step {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    committed: Option<i64>,
    /// The new offset, or `None` if it is unchanged.
    pub(crate) new: Option<i64>,
    /// The lag after the reset.
    lag: Option<i64>,
    remark: Option<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Report {
    group: String,
    executed: bool,
    pub(crate) partitions: Vec<Step>,
}

/// The kinds of group that a command may reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kinds {
    All,
    Consumer,
}

impl Reset {
    pub(super) async fn run(&self, brokers: &Brokers, output: Output) -> Result<(), Failure> {
        let print = |report: &Report| show(report, output);
        self.run_with(brokers, Kinds::All, print).await
    }

    pub(crate) async fn run_with(
        &self,
        brokers: &Brokers,
        kinds: Kinds,
        print: impl Fn(&Report) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        // Report an invalid time before sending any request.
        let at = self.to_time.as_deref().map(moment).transpose()?;
        if let Some(at) = at {
            note(&format!(
                "note: the time is understood as {}",
                time::text(at)
            ));
        }
        let exact = self.exact_offsets()?;
        let mut found = brokers.describe(&self.group).await?;
        let mut is_share = self.share;
        if found.is_some() && is_share {
            return Err(Failure::refused(format!(
                "{} is a consumer group",
                self.group
            )));
        }
        if found.is_none() && kinds == Kinds::All {
            found = brokers.describe_share(&self.group).await?;
            is_share |= found.is_some();
        }
        let is_there = match found {
            Some((_, group)) => {
                empty_or_refused(&group, "its offsets cannot be reset")?;
                true
            }
            None if self.all_topics => return Err(no_group(&self.group)),
            // Resetting the offsets of a group that does not exist normally creates the group.
            // Refuse to do so if the name has leading or trailing whitespace, because such a group
            // would be hard to find later.
            None if self.group.trim() != self.group => return Err(no_group(&self.group)),
            None => false,
        };
        let committed = match is_there {
            true if is_share => {
                let partitions = brokers.share_offsets(&self.group).await?.into_iter();
                let started = partitions.filter_map(|at| {
                    let name = TopicPartition::new(at.topic.as_str(), at.partition);
                    Some((name, at.committed_offset?))
                });
                started.collect()
            }
            true => brokers.committed(&self.group).await?,
            false => BTreeMap::new(),
        };
        let partitions = self.partitions(brokers, &committed).await?;
        let starts = brokers
            .list_offsets(&partitions, StartAt::Beginning)
            .await?;
        let ends = brokers.list_offsets(&partitions, StartAt::End).await?;
        let at_time = match at {
            Some(at) => {
                brokers
                    .list_offsets(&partitions, StartAt::Timestamp(at))
                    .await?
            }
            None => BTreeMap::new(),
        };
        let (to, value) = self.to();
        let mut steps = Vec::with_capacity(partitions.len());
        let mut new = BTreeMap::new();
        for at in &partitions {
            let known = ResetPartition {
                start: starts[at],
                end: ends[at],
                committed: committed.get(at).copied(),
                at_time: at_time.get(at).copied().filter(|offset| *offset >= 0),
            };
            let (offset, remark) = to.plan(exact.get(at).copied().unwrap_or(value), known);
            if let (ResetTo::Exact, Some(remark)) = (to, &remark) {
                return Err(Failure::refused(format!(
                    "nothing was changed: in {at}, {remark}"
                )));
            }
            if let Some(offset) = offset {
                new.insert(at.clone(), offset);
            }
            steps.push(Step {
                topic: at.topic.to_string(),
                partition: at.partition,
                committed: known.committed,
                new: offset,
                lag: offset.map(|offset| known.end - offset),
                remark,
            });
        }
        if new.is_empty() {
            return Err(Failure::refused(format!(
                "group {} has no committed offsets to shift",
                self.group
            )));
        }
        let refused = match self.execute {
            true if is_share => brokers.alter_share_offsets(&self.group, &new).await?,
            true => brokers.commit(&self.group, &new).await?,
            false => BTreeMap::new(),
        };
        for step in &mut steps {
            let at = TopicPartition::new(step.topic.as_str(), step.partition);
            if let Some(code) = refused.get(&at) {
                step.remark = Some(format!("not changed: {}", code.name()));
            }
        }
        let report = Report {
            group: self.group.clone(),
            executed: self.execute,
            partitions: steps,
        };
        print(&report)?;
        if is_share && is_there {
            note("note: all records from the new offsets on are delivered, even finished ones");
        }
        match refused.len() {
            0 if self.execute => note(&format!("group {} resumes at these offsets", self.group)),
            0 if kinds == Kinds::All && exact.is_empty() => note(&format!(
                "dry run: adding --execute computes the offsets again. To apply exactly these, replace the \
                 topics and the target with:\n  {} --execute",
                exact_options(&new)
            )),
            0 => note("dry run: add --execute to apply the reset"),
            count if count == new.len() => return Err(Failure::refused("nothing was changed")),
            _ => return Err(Failure::partial("not all offsets were changed")),
        }
        Ok(())
    }

    fn exact_offsets(&self) -> Result<BTreeMap<TopicPartition, i64>, Failure> {
        let mut offsets = BTreeMap::new();
        for (at, offset) in self.to_offsets.iter().flat_map(|it| &it.0) {
            if offsets.insert(at.clone(), *offset).is_some() {
                return Err(Failure::refused(format!("--to-offsets names {at} twice")));
            }
        }
        Ok(offsets)
    }

    /// Returns the kind of reset, with its offset or shift if it has one.
    fn to(&self) -> (ResetTo, i64) {
        match (self.to_offset, self.shift_by) {
            (Some(offset), _) => (ResetTo::Offset, offset),
            (None, Some(records)) => (ResetTo::Shift, records),
            (None, None) if self.to_earliest => (ResetTo::Earliest, 0),
            (None, None) if self.to_latest => (ResetTo::Latest, 0),
            (None, None) if !self.to_offsets.is_empty() => (ResetTo::Exact, 0),
            (None, None) => (ResetTo::Timestamp, 0),
        }
    }

    /// Returns the partitions selected by `--topic`, `--all-topics` or `--to-offsets`.
    async fn partitions(
        &self,
        brokers: &Brokers,
        committed: &BTreeMap<TopicPartition, i64>,
    ) -> Result<Vec<TopicPartition>, Failure> {
        if self.all_topics {
            let there = brokers
                .existing(committed.keys().cloned().collect())
                .await?;
            return match there.is_empty() {
                true => Err(Failure::refused(format!(
                    "group {} has no committed offsets: name the topics with --topic",
                    self.group
                ))),
                false => Ok(there),
            };
        }
        let mut selections = self.topic.clone();
        selections.extend(
            self.to_offsets
                .iter()
                .map(|TopicOffsets(offsets)| TopicSelection {
                    topic: offsets[0].0.topic.to_string(),
                    partitions: offsets.iter().map(|(at, _)| at.partition).collect(),
                }),
        );
        let mut partitions = BTreeSet::new();
        for TopicSelection {
            topic,
            partitions: chosen,
        } in &selections
        {
            let count = brokers.partitions(topic).await?;
            if let Some(partition) = chosen.iter().find(|partition| **partition >= count) {
                return Err(Failure::refused(format!(
                    "topic {topic} has no partition {partition}"
                )));
            }
            let named = (0..count).filter(|at| chosen.is_empty() || chosen.contains(at));
            partitions.extend(named.map(|at| TopicPartition::new(topic.as_str(), at)));
        }
        Ok(partitions.into_iter().collect())
    }
}

fn moment(text: &str) -> Result<i64, Failure> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    time::parse(text, now.unwrap_or_default().as_millis() as i64)
}

fn show(report: &Report, output: Output) -> Result<(), Failure> {
    match output {
        Output::Json => json(report),
        Output::Table => table(
            &["TOPIC", "PARTITION", "COMMITTED", "NEW", "LAG", ""],
            report.partitions.iter().map(|step| {
                vec![
                    step.topic.clone(),
                    step.partition.to_string(),
                    or_dash(step.committed),
                    or_dash(step.new),
                    or_dash(step.lag),
                    step.remark.clone().unwrap_or_default(),
                ]
            }),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exact_offsets_are_read_as_they_are_printed() {
        for text in ["payments:0=200", "a.b-1:0=0,2=7"] {
            let offsets = BTreeMap::from_iter(topic_offsets(text).unwrap().0);
            assert_eq!(exact_options(&offsets), format!("--to-offsets={text}"));
        }
        for text in ["a", "a:", ":0=1", "a:0", "a:0=-1", "a:-1=0", "a:0=1,"] {
            assert!(topic_offsets(text).is_err(), "{text}");
        }
    }

    #[test]
    fn partitions_follow_the_topic_name() {
        let rows = [
            ("payments", Some(vec![])),
            ("payments:0", Some(vec![0])),
            ("payments:0, 2", Some(vec![0, 2])),
            ("payments:", None),
            ("payments:a", None),
            ("payments:-1", None),
            (":1", None),
        ];
        for (text, expected) in rows {
            let expected = expected.map(|partitions| TopicSelection {
                topic: "payments".to_owned(),
                partitions,
            });
            assert_eq!(chosen(text).ok(), expected, "{text:?}");
        }
    }
}
