//! `kuorum elect-leaders`: runs preferred or unclean leader elections.
//!
//! Invariant: an unclean election may lose acknowledged records, so its partitions must be named
//! explicitly.

use clap::{Args, ValueEnum};
use kuorum_admin_api::{
    ElectionReport, ElectionRequest, ElectionType, Partition, PartitionDetail, TopicPartition,
};
use reqwest::Method;

use crate::Global;
use crate::admin::{Admin, percent_encoded};
use crate::failure::Failure;
use crate::output::{Output, confirm, counted, json, list, note, or_dash, table};
use crate::time;

/// Elect preferred leaders, or unclean ones
#[derive(Debug, Args)]
pub(crate) struct ElectLeaders {
    /// preferred: the first replica, if it is in sync; unclean: any live replica of a leaderless
    /// partition
    #[arg(long = "type", value_enum)]
    kind: Kind,
    /// The topic of the partitions in --partition. Required for an unclean election. Without it, a
    /// preferred election covers all topics
    #[arg(long, requires = "partition")]
    topic: Option<String>,
    /// The partitions of the topic, separated by commas
    #[arg(long, value_delimiter = ',', requires = "topic")]
    partition: Vec<i32>,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Kind {
    Preferred,
    Unclean,
}

impl ElectLeaders {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        let partitions = self.topic.as_ref().map(|topic| {
            let partitions = self.partition.iter();
            partitions
                .map(|p| TopicPartition {
                    topic: topic.clone(),
                    partition: *p,
                })
                .collect()
        });
        let (kind, confirm) = match self.kind {
            Kind::Preferred => (ElectionType::Preferred, None),
            Kind::Unclean if partitions.is_none() => {
                return Err(Failure::usage(
                    "an unclean election needs --topic and --partition",
                ));
            }
            Kind::Unclean => {
                let topic = self.topic.clone().unwrap_or_default();
                if !self.yes {
                    let admin = Admin::new(global)?;
                    let mut leaderless = false;
                    for index in &self.partition {
                        let path =
                            format!("/topics/{}/partitions/{index}", percent_encoded(&topic));
                        let detail: PartitionDetail = admin.get(&path).await?;
                        note(&describe_loss(&detail.partition));
                        leaderless |= detail.partition.leader.is_none();
                    }
                    if !leaderless {
                        note("Nothing was changed, and nothing is lost.");
                        return match global.output {
                            Output::Json => json(&ElectionReport { items: Vec::new() }),
                            Output::Table => Ok(()),
                        };
                    }
                }
                confirm(
                    &format!(
                        "Records of {topic} that the elected replica does not have will be lost, acknowledged or not."
                    ),
                    self.yes,
                )?;
                (ElectionType::Unclean, Some(topic))
            }
        };
        let request = ElectionRequest {
            kind,
            partitions,
            confirm,
        };
        let admin = Admin::new(global)?;
        let report: ElectionReport = admin.send(Method::POST, "/elections", &request).await?;
        match global.output {
            Output::Json => json(&report)?,
            Output::Table if report.items.is_empty() => {
                note(
                    "nothing to elect: every partition is led by its preferred leader, or that one is out of sync",
                );
            }
            Output::Table => table(
                &[
                    "TOPIC",
                    "PARTITION",
                    "ELECTED",
                    "LEADER",
                    "EPOCH",
                    "WHY NOT",
                    "",
                ],
                report.items.iter().map(|item| {
                    vec![
                        item.topic.clone(),
                        item.partition.to_string(),
                        if item.elected { "yes" } else { "no" }.to_owned(),
                        or_dash(item.leader),
                        or_dash(item.leader_epoch),
                        or_dash(item.error.as_ref()),
                        item.message.clone().unwrap_or_default(),
                    ]
                }),
            )?,
        }
        for item in &report.items {
            if let Some(loss) = &item.loss {
                note(&format!(
                    "{}-{}: {}",
                    item.topic, item.partition, loss.summary
                ));
            }
        }
        let not_needed = |error: &str| error == "ELECTION_NOT_NEEDED";
        if self.kind == Kind::Unclean {
            let mut led = report.items.iter();
            if led.all(|item| item.error.as_deref().is_some_and(not_needed)) {
                note(
                    "no leader was elected and nothing is lost: an unclean election is only for partitions without a leader",
                );
            }
        }
        let failed = report
            .items
            .iter()
            .filter(|item| {
                item.error
                    .as_deref()
                    .is_some_and(|error| !not_needed(error))
            })
            .count();
        match failed {
            0 => Ok(()),
            failed if failed == report.items.len() => {
                Err(Failure::refused("no leader was elected"))
            }
            failed => Err(Failure::partial(format!(
                "{} not elected",
                counted(failed as u64, "leader was", "leaders were")
            ))),
        }
    }
}

/// Describes the data that an unclean election of this partition would lose, as far as known.
fn describe_loss(partition: &Partition) -> String {
    let name = format!("{}-{}", partition.topic, partition.partition);
    if let Some(leader) = partition.leader {
        return format!("{name}: broker {leader} leads it, so no election is needed.");
    }
    let Some(candidate) = partition.unclean_heir else {
        return format!("{name}: no replica is alive, so no leader can be elected.");
    };
    let complete: Vec<i32> = [&partition.isr[..], &partition.elr[..]].concat();
    let instead = match complete.is_empty() {
        true => String::new(),
        false => format!(
            " Nothing is lost if broker {} comes back instead.",
            list(&complete).replace(',', " or ")
        ),
    };
    if partition.unfilled.contains(&candidate) {
        return format!(
            "{name}: broker {candidate} would lead. Its log started empty, and it has not caught up since: what it has not copied is lost, \
             perhaps everything.{instead}"
        );
    }
    let (Some(end), Some(ms_ago)) = (partition.log_end_offset, partition.known_ms_ago) else {
        return format!(
            "{name}: broker {candidate} would lead. How much is lost is not known: the leader's log end offset was never reported.{instead}"
        );
    };
    let age = time::span(ms_ago);
    let watermark = or_dash(partition.high_watermark);
    let had = partition
        .replica_states
        .iter()
        .find(|replica| replica.broker == candidate)
        .and_then(|replica| replica.leo);
    let lost = match had {
        Some(had) if had >= end => {
            format!("so did that of broker {candidate}, which would lead")
        }
        Some(had) => {
            let below = |end: i64| end.saturating_sub(had).max(0);
            let acknowledged = partition.high_watermark.map_or(0, below);
            format!(
                "the log of broker {candidate}, which would lead, ended at {had}: at least {} would be lost, {acknowledged} of them below the \
                 high watermark, unless it fetched them since",
                counted(below(end).unsigned_abs(), "record", "records")
            )
        }
        None => format!(
            "what broker {candidate}, which would lead, has of that is not known: what it lacks is lost"
        ),
    };
    format!(
        "{name}: as known {age} ago, the log ended at {end} (high watermark {watermark}); {lost}. Whatever was written after \
         that is lost, and its amount is unknown.{instead}"
    )
}

#[cfg(test)]
mod tests {
    use kuorum_admin_api::{Replica, ReplicaState};

    use super::*;

    fn partition(states: &[(i32, ReplicaState, Option<i64>)]) -> Partition {
        Partition {
            topic: "t".to_owned(),
            partition: 0,
            leader: None,
            leader_epoch: 3,
            partition_epoch: 7,
            replicas: states.iter().map(|(broker, _, _)| *broker).collect(),
            adding_replicas: Vec::new(),
            removing_replicas: Vec::new(),
            isr: vec![1],
            osr: vec![2, 3],
            elr: vec![2],
            last_known_elr: Vec::new(),
            unfilled: Vec::new(),
            waived_rack: None,
            unclean_heir: states
                .iter()
                .find(|(_, state, _)| *state != ReplicaState::Offline)
                .map(|(broker, _, _)| *broker),
            log_start_offset: Some(0),
            high_watermark: Some(90),
            last_stable_offset: None,
            log_end_offset: Some(100),
            dirty_bytes: None,
            dirty_ratio: None,
            stale: true,
            known_ms_ago: Some(43_000),
            replica_states: states
                .iter()
                .map(|(broker, state, leo)| Replica {
                    broker: *broker,
                    state: *state,
                    leo: *leo,
                    lag: None,
                    last_fetch_ms_ago: None,
                    caught_up_ms_ago: None,
                })
                .collect(),
        }
    }

    #[test]
    fn the_possible_loss_is_described_before_the_prompt() {
        use ReplicaState::{Offline, OutOfSync};
        let known = partition(&[
            (1, Offline, None),
            (2, Offline, None),
            (3, OutOfSync, Some(80)),
        ]);
        let rows = [
            (
                known.clone(),
                &[
                    "as known 43 s ago",
                    "which would lead, ended at 80",
                    "at least 20 records",
                    "10 of them below",
                    "after that is lost, and its amount is unknown",
                    "if broker 1 or 2 comes back",
                ][..],
            ),
            (
                partition(&[(1, Offline, None), (3, OutOfSync, None)]),
                &["ended at 100", "has of that is not known"][..],
            ),
            (
                Partition {
                    log_end_offset: None,
                    known_ms_ago: None,
                    ..known.clone()
                },
                &["broker 3 would lead", "was never reported"][..],
            ),
            (
                Partition {
                    unfilled: vec![3],
                    ..known.clone()
                },
                &["broker 3 would lead", "perhaps everything"][..],
            ),
            (
                partition(&[(1, Offline, None), (2, Offline, None)]),
                &["no replica is alive"][..],
            ),
            (
                Partition {
                    leader: Some(2),
                    ..known
                },
                &["broker 2 leads it"][..],
            ),
        ];
        for (partition, parts) in rows {
            let text = describe_loss(&partition);
            for part in parts {
                assert!(text.contains(part), "{part:?} is missing in {text}");
            }
        }
    }
}
