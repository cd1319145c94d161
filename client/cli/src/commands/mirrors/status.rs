//! `kuorum mirrors status`: shows mirrors with their lag and their problems.

use std::time::Duration;

use clap::Args;
use kuorum_admin_api::{
    Mirror, MirrorDetail, MirrorProblem, MirrorState, MirroredPartition, MirroredTopic, Mirrors,
};
use tokio::time::Instant;

use super::{note_unmatched, read};
use crate::admin::Admin;
use crate::commands::balancer::size;
use crate::failure::Failure;
use crate::output::{Output, counted, json, list, note, or_dash, print_line, table};
use crate::{Global, time};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
#[command(after_help = "The exit code is 4 if a mirror has a problem.")]
pub(crate) struct Status {
    /// The mirror to show; without it, all are listed
    name: Option<String>,
    /// Show each partition instead of each topic
    #[arg(long, requires = "name")]
    partitions: bool,
    /// First wait until the mirror has topics, no lag and a first copy of the groups' offsets, for
    /// --timeout at most. Includes the mirror's next search for new topics, within five seconds
    #[arg(long, requires = "name")]
    wait: bool,
}

impl Status {
    pub(super) async fn run(self, global: &Global) -> Result<(), Failure> {
        let Some(name) = &self.name else {
            return list_all(global).await;
        };
        let deadline = Instant::now() + global.timeout();
        let mut detail = read(global, name).await?;
        let started_at_ms = detail.mirror.observed_at_ms;
        let mut must_wait = self.wait;
        while must_wait && Instant::now() < deadline {
            // The response that first reports a listing may still lack the topics that it found.
            let may_lack_topics = awaits_listing(&detail.mirror, started_at_ms);
            tokio::time::sleep(POLL_INTERVAL).await;
            detail = read(global, name).await?;
            must_wait = may_lack_topics || is_catching_up(&detail);
        }
        match global.output {
            Output::Json => json(&detail)?,
            Output::Table => show(&detail, self.partitions)?,
        }
        note_unmatched(&detail);
        if detail.mirror.state == MirrorState::FailedOver {
            note(
                "missing records show only while the source answers: run `kuorum mirrors verify` before deleting anything there",
            );
        }
        if must_wait {
            return Err(Failure::unreachable(format!(
                "mirror {name} has not caught up within {:?}",
                global.timeout()
            )));
        }
        outcome(&[detail.mirror])
    }
}

/// Whether the controller has yet to list the source's topics after `since_ms`, a time on its own
/// clock. Version 0.3.0 does not report its time, and is not waited for.
fn awaits_listing(mirror: &Mirror, since_ms: Option<i64>) -> bool {
    mirror.state == MirrorState::Following
        && mirror.stopped_partitions == 0
        && mirror.source_reached_at_ms < since_ms
}

/// Returns whether `--wait` has to wait. A stopped partition ends the wait, because it will never
/// catch up.
fn is_catching_up(detail: &MirrorDetail) -> bool {
    let is_deleted = |topic: &MirroredTopic| {
        let mut problems = detail.mirror.problems.iter();
        problems
            .any(|it| it.code == "SOURCE_TOPIC_MISSING" && it.topic.as_ref() == Some(&topic.name))
    };
    let topics = detail.mirrored_topics.iter().filter(|it| !is_deleted(it));
    let mut partitions = topics.flat_map(|topic| &topic.partitions);
    let is_behind = |partition: &MirroredPartition| match partition.state {
        MirrorState::Following => partition.lag_records != Some(0),
        MirrorState::Paused | MirrorState::Opening => true,
        MirrorState::Stopped | MirrorState::Promoted | MirrorState::FailedOver => false,
    };
    let mirror = &detail.mirror;
    // The next round repeats a failed commit.
    let commit_failed = (mirror.problems.iter()).any(|it| it.code == "OFFSETS_NOT_COPIED");
    let lacks_offsets = mirror.state == MirrorState::Following
        && !mirror.groups.is_empty()
        && (mirror.offsets_copied_at_ms.is_none() || commit_failed);
    mirror.stopped_partitions == 0
        && (detail.mirrored_topics.is_empty() || lacks_offsets || partitions.any(is_behind))
}

fn outcome(mirrors: &[Mirror]) -> Result<(), Failure> {
    match mirrors.iter().all(|mirror| mirror.problems.is_empty()) {
        true => Ok(()),
        false => Err(Failure::partial("")),
    }
}

async fn list_all(global: &Global) -> Result<(), Failure> {
    let Mirrors { items, .. } = Admin::new(global)?.get("/mirrors").await?;
    match global.output {
        Output::Json => json(&items)?,
        Output::Table if items.is_empty() => note("there are no mirrors"),
        Output::Table => {
            let header = [
                "MIRROR",
                "STATE",
                "SOURCE",
                "TOPICS",
                "PARTITIONS",
                "STOPPED",
                "LAG",
                "BEHIND",
            ];
            table(&header, items.iter().map(mirror_row))?;
            for mirror in &items {
                for line in problem_lines(&mirror.problems) {
                    print_line(&format!("{}: {line}", mirror.name))?;
                }
            }
        }
    }
    outcome(&items)
}

fn mirror_row(mirror: &Mirror) -> Vec<String> {
    vec![
        mirror.name.clone(),
        words(mirror.state),
        list(&mirror.addresses),
        mirror.topic_count.to_string(),
        mirror.partition_count.to_string(),
        mirror.stopped_partitions.to_string(),
        or_dash(mirror.lag_records),
        or_dash(mirror.lag_ms.map(time::span)),
    ]
}

pub(super) fn headline(mirror: &Mirror) -> String {
    let stopped = match mirror.stopped_partitions as u64 {
        0 => String::new(),
        count => format!(
            ", but {} stopped",
            counted(count, "partition has", "partitions have")
        ),
    };
    format!("mirror {}: {}{stopped}", mirror.name, words(mirror.state))
}

fn words(state: MirrorState) -> String {
    state.as_str().replace('_', " ")
}

fn show(detail: &MirrorDetail, by_partition: bool) -> Result<(), Failure> {
    print_line(&headline(&detail.mirror))?;
    for (label, value) in settings(&detail.mirror) {
        print_line(&format!("  {label:<11}{value}"))?;
    }
    if !detail.mirror.released_topics.is_empty() {
        let names = list(&detail.mirror.released_topics);
        print_line(&format!("  deleted    {names} (not copied again)"))?;
    }
    print_line("")?;
    let topics = &detail.mirrored_topics;
    if topics.is_empty() {
        print_line("no topic is mirrored")?;
    } else if by_partition {
        partition_table(topics, true)?;
    } else {
        let header = ["TOPIC", "STATE", "PARTITIONS", "LAG", "BEHIND"];
        table(&header, topics.iter().map(topic_row))?;
    }
    let mut lines = abort_lines(topics);
    lines.extend(
        detail
            .local_groups
            .iter()
            .map(|it| match it.switched_at_ms {
                Some(at) => format!(
                    "group {:?}: {} at {}",
                    it.name,
                    words(it.state),
                    time::rfc3339(at)
                ),
                None => format!(
                    "group {:?}: keeps what it committed here, but was not promoted",
                    it.name
                ),
            }),
    );
    lines.extend(problem_lines(&detail.mirror.problems));
    if !lines.is_empty() {
        print_line("")?;
    }
    lines.iter().try_for_each(|line| print_line(line))?;
    if detail.filtered {
        note("only the topics that your ACLs allow are shown");
    }
    Ok(())
}

fn settings(mirror: &Mirror) -> [(&'static str, String); 7] {
    let last = |verb: &str, at: Option<i64>| {
        at.map_or_else(String::new, |at| format!(", {verb} {}", time::rfc3339(at)))
    };
    let either = |is_set, yes: &str, no: &str| if is_set { yes } else { no }.to_owned();
    let (addresses, id) = (list(&mirror.addresses), &mirror.source_cluster_id);
    let reached = last("last reached", mirror.source_reached_at_ms);
    let copied = last("offsets as of", mirror.offsets_copied_at_ms);
    let throttle = format!("{}/s for each broker", size(mirror.throttle));
    [
        ("source", format!("cluster {id} at {addresses}{reached}")),
        ("topics", list(&mirror.topics)),
        ("groups", list(&mirror.groups) + &copied),
        ("ACLs", either(mirror.acls, "copied", "not copied")),
        ("quotas", either(mirror.quotas, "copied", "not copied")),
        (
            "retention",
            either(mirror.own_retention, "its own", "the source's"),
        ),
        ("throttle", either(mirror.throttle > 0, &throttle, "none")),
    ]
}

/// A topic's lag is unknown if that of one partition is.
fn topic_row(topic: &MirroredTopic) -> Vec<String> {
    let partitions = topic.partitions.iter();
    let records: Option<u64> = partitions.clone().map(|it| it.lag_records).sum();
    let times: Option<Vec<u64>> = partitions.map(|it| it.lag_ms).collect();
    vec![
        topic.name.clone(),
        words(topic.state),
        topic.partitions.len().to_string(),
        or_dash(records),
        or_dash(times.and_then(|it| it.into_iter().max()).map(time::span)),
    ]
}

pub(super) fn partition_table(topics: &[MirroredTopic], with_lag: bool) -> Result<(), Failure> {
    let header = [
        "PARTITION",
        "STATE",
        "LAST MIRRORED",
        "END",
        "SOURCE END",
        "LAG",
        "BEHIND",
    ];
    let columns = if with_lag { header.len() } else { 4 };
    let rows = topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|it| {
            let row = [
                format!("{}-{}", topic.name, it.partition),
                words(it.state),
                or_dash(it.last_mirrored_offset),
                or_dash(it.end_offset),
                or_dash(it.source_end_offset),
                or_dash(it.lag_records),
                or_dash(it.lag_ms.map(time::span)),
            ];
            row[..columns].to_vec()
        })
    });
    table(&header[..columns], rows)
}

/// Returns a line for each transaction that a failover aborted.
pub(super) fn abort_lines(topics: &[MirroredTopic]) -> Vec<String> {
    let mut lines = Vec::new();
    for topic in topics {
        for partition in &topic.partitions {
            lines.extend(partition.aborted_transactions.iter().map(|it| {
                format!(
                    "{}-{}: aborted the transaction of producer {} that began at offset {}",
                    topic.name, partition.partition, it.producer_id, it.first_offset
                )
            }));
        }
    }
    lines
}

/// Returns a line for each problem. Of many with the same code, only the first few are spelled out.
pub(super) fn problem_lines(problems: &[MirrorProblem]) -> Vec<String> {
    const SHOWN: usize = 10;
    let mut problems: Vec<&MirrorProblem> = problems.iter().collect();
    problems.sort_by_key(|problem| &problem.code);
    let mut lines = Vec::new();
    for alike in problems.chunk_by(|left, right| left.code == right.code) {
        lines.extend(alike.iter().take(SHOWN).map(|it| problem_line(it)));
        if let Some(next) = alike.get(SHOWN) {
            let more = counted((alike.len() - SHOWN) as u64, "more is", "more are");
            lines.push(format!("{}: {more} listed with -o json", next.code));
        }
    }
    lines
}

pub(super) fn problem_line(problem: &MirrorProblem) -> String {
    format!("{}: {}", problem.code, problem.message)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    /// A mirror of one topic, whose partitions have these states and lags.
    fn mirror(partitions: &[(&str, Option<u64>)]) -> MirrorDetail {
        let stopped = partitions.iter().filter(|it| it.0 == "stopped").count();
        let partitions = partitions.iter().zip(0..).map(|((state, lag), index)| {
            json!({"partition": index, "state": state, "lag_records": lag, "lag_ms": lag, "aborted_transactions": []})
        });
        let partitions: Vec<_> = partitions.collect();
        let topic = json!({"name": "t", "state": "following", "partitions": partitions});
        let topics = Vec::from_iter((!partitions.is_empty()).then_some(topic));
        from_value(json!({
            "name": "m", "state": "following", "addresses": [], "source_cluster_id": "", "topics": [], "groups": [],
            "acls": false, "own_retention": false, "throttle": 0, "created_at_ms": 0, "topic_count": topics.len(),
            "partition_count": partitions.len(), "stopped_partitions": stopped, "problems": [],
            "mirrored_topics": topics,
        }))
        .unwrap()
    }

    #[test]
    fn waiting_ends_only_with_a_known_lag_of_zero_or_a_stop() {
        for (partitions, waits) in [
            (&[][..], true),
            (&[("following", Some(0)), ("following", Some(1))], true),
            (&[("following", Some(0)), ("following", None)], true),
            (&[("paused", Some(0))], true),
            (&[("opening", None)], true),
            (&[("following", Some(0)), ("promoted", None)], false),
            (&[("following", Some(9)), ("stopped", None)], false),
        ] {
            assert_eq!(is_catching_up(&mirror(partitions)), waits, "{partitions:?}");
        }
    }

    #[test]
    fn only_a_listing_after_the_start_of_the_wait_counts() {
        for (state, reached, started, waits) in [
            (MirrorState::Following, None, Some(5), true),
            (MirrorState::Following, Some(4), Some(5), true),
            (MirrorState::Following, Some(6), Some(5), false),
            (MirrorState::Following, Some(4), None, false),
            (MirrorState::FailedOver, Some(4), Some(5), false),
        ] {
            let mut mirror = mirror(&[]).mirror;
            (mirror.state, mirror.source_reached_at_ms) = (state, reached);
            assert_eq!(awaits_listing(&mirror, started), waits, "{mirror:?}");
        }
    }

    #[test]
    fn a_failed_commit_of_offsets_is_waited_for() {
        let mut detail = mirror(&[("following", Some(0))]);
        detail.mirror.groups = vec!["*".to_owned()];
        detail.mirror.offsets_copied_at_ms = Some(1);
        assert!(!is_catching_up(&detail));
        let problems = json!([{"code": "OFFSETS_NOT_COPIED", "message": ""}]);
        detail.mirror.problems = from_value(problems).unwrap();
        assert!(is_catching_up(&detail));
    }

    #[test]
    fn a_topic_that_the_source_deleted_is_not_waited_for() {
        let mut detail = mirror(&[("following", None)]);
        let problems = json!([{"code": "SOURCE_TOPIC_MISSING", "topic": "t", "message": ""}]);
        detail.mirror.problems = from_value(problems).unwrap();
        assert!(!is_catching_up(&detail));
    }

    #[test]
    fn a_topics_lag_is_unknown_if_a_partitions_is() {
        for (second, expected) in [(Some(4), ["7", "4 ms"]), (None, ["-", "-"])] {
            let detail = mirror(&[("following", Some(3)), ("following", second)]);
            assert_eq!(topic_row(&detail.mirrored_topics[0])[3..], expected);
        }
    }

    #[test]
    fn many_problems_of_one_kind_do_not_hide_another() {
        let lag =
            |index| json!({"code": "LAG", "topic": "t", "partition": index, "message": "behind"});
        let mut problems: Vec<_> = (0..12).map(lag).collect();
        problems.push(json!({"code": "GROUP_ACTIVE", "message": "has members"}));
        let problems: Vec<MirrorProblem> = from_value(problems.into()).unwrap();
        let lines = problem_lines(&problems);
        assert_eq!(lines[..2], ["GROUP_ACTIVE: has members", "LAG: behind"]);
        assert_eq!(lines[11..], ["LAG: 2 more are listed with -o json"]);
    }
}
