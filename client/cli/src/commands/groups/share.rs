//! `kuorum groups describe` for a share group.

use kuorum_admin_api::GroupPartition;
use kuorum_protocol::messages::describe_groups::DescribedGroup;

use super::lag::Lag;
use super::requests::Brokers;
use super::{members, members_of, no_group, progress, stuck};
use crate::failure::Failure;
use crate::output::{Output, json, note, or_dash, print_line, table};
use crate::{Global, time};

pub(super) async fn describe(
    name: &str,
    brokers: &Brokers,
    global: &Global,
) -> Result<(), Failure> {
    let Some((coordinator, group)) = brokers.describe_share(name).await? else {
        return Err(no_group(name));
    };
    let watched = progress::one(global, name).await;
    let (summary, partitions) = match watched.and_then(|it| it.of(brokers.cluster_id())) {
        Ok(detail) => (Some(detail.group), detail.partitions),
        Err(failure) => {
            note(&format!(
                "note: records in flight and blocked keys are unknown: {}",
                failure.message
            ));
            (None, brokers.share_offsets(name).await?)
        }
    };
    let is_known = |at: &GroupPartition| at.share.as_ref().is_some_and(|it| it.in_flight.is_some());
    let is_partial = summary.is_some() && !partitions.iter().all(is_known);
    let (share, why) = summary.map_or((None, None), |it| (it.share, it.stuck));
    let lag: Lag = partitions.iter().map(|at| at.lag).collect();
    match global.output {
        Output::Json => json(&serde_json::json!({
            "group": name,
            "type": "share",
            "state": group.group_state,
            "coordinator": coordinator,
            "lag": lag.records,
            "unknown_partitions": lag.unknown_partitions,
            "stuck": why,
            "share": share,
            "members": Vec::from_iter(member_rows(&group).map(|[client, host, id]| {
                serde_json::json!({ "client_id": client, "host": host, "member_id": id })
            })),
            "partitions": Vec::from_iter(partitions.iter().map(partition_json)),
        }))?,
        Output::Table => {
            let kind = match share.is_some_and(|it| it.ordered) {
                true => "share, ordered by key",
                false => "share",
            };
            print_line(&format!(
                "{name}  {}  {} ({kind})  {lag} unfinished  coordinator {coordinator}",
                group.group_state,
                members_of(group.members.len())
            ))?;
            if let Some(why) = why {
                print_line(&stuck(&why))?;
            }
            print_tables(&group, &partitions)?;
        }
    }
    match is_partial {
        true => Err(Failure::partial("the state of some partitions is unknown")),
        false => Ok(()),
    }
}

/// Uses the field names that other groups have in this command, which differ from the admin API's.
fn partition_json(at: &GroupPartition) -> serde_json::Value {
    serde_json::json!({
        "topic": at.topic,
        "partition": at.partition,
        "committed": at.committed_offset,
        "end": at.end_offset,
        "lag": at.lag,
        "lag_estimated": at.lag_estimated,
        "unsubscribed": at.unsubscribed,
        "past_end": at.past_end,
        "member_id": at.member_id,
        "share": at.share,
    })
}

fn member_rows(group: &DescribedGroup) -> impl Iterator<Item = [String; 3]> {
    let members = members::of(group).0.into_iter();
    members.map(|it| [it.client_id, it.host, it.member_id])
}

fn print_tables(group: &DescribedGroup, partitions: &[GroupPartition]) -> Result<(), Failure> {
    let (mut rows, mut blocked, mut notes) = (Vec::new(), Vec::new(), Vec::new());
    for at in partitions {
        let share = at.share.as_ref();
        rows.push([
            at.topic.clone(),
            at.partition.to_string(),
            or_dash(at.committed_offset),
            or_dash(at.end_offset),
            or_dash(at.lag),
            or_dash(share.and_then(|it| it.waiting)),
            or_dash(share.and_then(|it| it.in_flight)),
            or_dash(share.map(|it| it.blocked_keys)),
            or_dash(share.map(|it| it.pending_dead_letters)),
        ]);
        let Some(share) = share else { continue };
        blocked.extend(share.blocked.iter().map(|record| {
            let cause = match (record.rejected, record.retrying) {
                (true, _) => "rejected",
                (false, true) => "released, still retried",
                (false, false) => "delivery limit",
            };
            [
                at.topic.clone(),
                at.partition.to_string(),
                record.offset.to_string(),
                record.deliveries.to_string(),
                cause.to_owned(),
                or_dash(
                    share
                        .retention_left_ms
                        .map(|it| time::span(it.unsigned_abs())),
                ),
                or_dash(record.key.as_ref()),
            ]
        }));
        let name = format!("{}-{}", at.topic, at.partition);
        if share.blocked_keys > share.blocked.len() as u64 {
            notes.push(format!(
                "{name}: only the oldest blocked records are listed"
            ));
        }
        for error in share.dead_letter_error.iter().chain(&share.delivery_error) {
            notes.push(format!("{name}: {error}"));
        }
        if let Some(window) = share.full_window {
            notes.push(format!(
                "{name}: the window is full; the key at offset {} has {} records in it",
                window.head_offset, window.records
            ));
        }
    }
    section(
        [
            "TOPIC",
            "PARTITION",
            "START",
            "END",
            "LAG",
            "WAITING",
            "IN FLIGHT",
            "BLOCKED",
            "LETTERS DUE",
        ],
        rows,
    )?;
    section(
        [
            "TOPIC",
            "PARTITION",
            "BLOCKED OFFSET",
            "DELIVERIES",
            "CAUSE",
            "RETENTION LEFT",
            "KEY",
        ],
        blocked,
    )?;
    section(["CLIENT", "HOST", "MEMBER"], member_rows(group).collect())?;
    for text in notes {
        note(&format!("note: {text}"));
    }
    Ok(())
}

fn section<const N: usize>(header: [&str; N], rows: Vec<[String; N]>) -> Result<(), Failure> {
    if rows.is_empty() {
        return Ok(());
    }
    print_line("")?;
    table(&header, rows.into_iter().map(Vec::from))
}
