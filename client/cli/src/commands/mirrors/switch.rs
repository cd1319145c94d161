//! `kuorum mirrors promote` and `failover`: open a mirror's topics for writing.
//!
//! Invariant: the exit code is 0 only if every partition accepts writes, or a dry run found no
//! blocker.

use std::time::Duration;

use clap::Args;
use kuorum_admin_api::{MirrorProblem, MirrorState, MirrorSwitchReport, SwitchMirror};
use reqwest::Method;
use tokio::time::Instant;

use super::status::{abort_lines, partition_table, problem_line, problem_lines};
use super::{note_unmatched, path, read};
use crate::admin::Admin;
use crate::failure::Failure;
use crate::output::{Output, confirm, counted, json, note, print_line, visible};
use crate::{Global, time};

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
struct Target {
    /// The mirror's name
    name: String,
    /// Only these topics, separated by commas. By default all, and the mirror takes up no new ones
    #[arg(long, value_name = "TOPIC", value_delimiter = ',')]
    topic: Option<Vec<String>>,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Stop the source's producers and consumers first. The command waits, for --timeout at most, while
records and offsets arrive. The exit code is 2 if something is still in the way, and 3 if the topics
were promoted but do not all accept writes yet. Repeating the command is safe.")]
pub(crate) struct Promote {
    #[command(flatten)]
    target: Target,
    /// Only show what is in the way
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Prints the last mirrored offset of each partition, and the transactions that were aborted. The exit
code is 3 if not all partitions accept writes yet. Repeating the command is safe.")]
pub(crate) struct Failover {
    #[command(flatten)]
    target: Target,
}

impl Promote {
    pub(super) async fn run(self, global: &Global) -> Result<(), Failure> {
        let Self { target, dry_run } = self;
        let detail = read(global, &target.name).await?;
        if target.topic.is_none() {
            note_unmatched(&detail);
        }
        if detail.mirror.topic_count == 0 {
            return Err(Failure::refused(format!(
                "mirror {0} has no topics, and a promotion would end it: wait for them with `kuorum \
                 mirrors status {0} --wait`, or correct its globs with `kuorum mirrors update`",
                target.name
            )));
        }
        if !dry_run && !target.yes {
            let source = detail.mirror.source_cluster_id;
            let prompt = format!(
                "This opens {} for writing and cannot be undone. Whatever is written to cluster \
                 {source} afterwards will not arrive here.",
                target.describe()
            );
            confirm(&prompt, false)?;
        }
        let report = target.switch(global, "/promote", dry_run).await?;
        match global.output {
            Output::Json => json(&report)?,
            Output::Table if !report.blockers.is_empty() => {}
            Output::Table if dry_run => print_line("nothing is in the way; nothing was changed")?,
            Output::Table => print_line(&summary("promoted", &report))?,
        }
        outcome(&report)
    }
}

impl Failover {
    pub(super) async fn run(self, global: &Global) -> Result<(), Failure> {
        let Self { target } = self;
        if !target.yes {
            let reached = read(global, &target.name)
                .await?
                .mirror
                .source_reached_at_ms;
            let reached = reached.map_or_else(String::new, |at| {
                format!(" The source last answered at {}.", time::rfc3339(at))
            });
            let prompt = format!(
                "This opens {} for writing and cannot be undone. Records that have not arrived \
                 will be missing, and open transactions are aborted.{reached}",
                target.describe()
            );
            confirm(&prompt, false)?;
        }
        let report = target.switch(global, "/failover", false).await?;
        match global.output {
            Output::Json => json(&report)?,
            Output::Table if !report.blockers.is_empty() => {}
            Output::Table => {
                print_line(&summary("failed over", &report))?;
                partition_table(&report.topics, false)?;
                let aborts = abort_lines(&report.topics);
                aborts.iter().try_for_each(|line| print_line(line))?;
                if aborts.is_empty() && report.complete {
                    print_line("no transaction was aborted")?;
                }
            }
        }
        outcome(&report)
    }
}

impl Target {
    fn describe(&self) -> String {
        match &self.topic {
            Some(topics) => topics.join(", "),
            None => format!("all topics of mirror {}", self.name),
        }
    }

    /// Repeats the request until the topics are open, waiting cannot help, or the time is up.
    async fn switch(
        &self,
        global: &Global,
        action: &str,
        dry_run: bool,
    ) -> Result<MirrorSwitchReport, Failure> {
        let path = path(&self.name, action);
        let request = SwitchMirror {
            topics: self.topic.clone(),
            confirm: Some(self.name.clone()),
            dry_run,
        };
        let deadline = Instant::now() + global.timeout();
        let mut announced = Vec::new();
        loop {
            let admin = Admin::new(global)?;
            let report: MirrorSwitchReport = admin.send(Method::POST, &path, &request).await?;
            let is_over = dry_run || report.complete || Instant::now() >= deadline;
            if is_over || report.blockers.iter().any(is_final) {
                return Ok(report);
            }
            for blocker in report.blockers {
                if !announced.contains(&blocker.code) {
                    note(&format!("waiting: {}", visible(&problem_line(&blocker))));
                    announced.push(blocker.code);
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Returns whether a blocker ends the command at once. A source that is being written to must not
/// be waited for, because a later attempt could fall between two writes and succeed.
fn is_final(blocker: &MirrorProblem) -> bool {
    matches!(
        blocker.code.as_str(),
        "SOURCE_WRITING"
            | "PARTITION_STOPPED"
            | "LOST_RECORDS"
            | "SOURCE_RECREATED"
            | "SOURCE_TOPIC_MISSING"
            | "SOURCE_LOGIN"
            | "SOURCE_DENIED"
            | "SOURCE_CHANGED"
    )
}

fn summary(verb: &str, report: &MirrorSwitchReport) -> String {
    let partitions: usize = report.topics.iter().map(|it| it.partitions.len()).sum();
    format!(
        "{verb} {} with {}{}",
        counted(report.topics.len() as u64, "topic", "topics"),
        counted(partitions as u64, "partition", "partitions"),
        if report.complete {
            "; producers can write now"
        } else {
            ""
        }
    )
}

fn outcome(report: &MirrorSwitchReport) -> Result<(), Failure> {
    if !report.blockers.is_empty() {
        for line in problem_lines(&report.blockers) {
            note(&format!("blocked: {}", visible(&line)));
        }
        return Err(Failure::refused("nothing was changed"));
    }
    if report.complete || report.dry_run {
        return Ok(());
    }
    let partitions = report.topics.iter().flat_map(|topic| &topic.partitions);
    let opening = partitions.filter(|it| it.state == MirrorState::Opening);
    Err(Failure::unreachable(format!(
        "{} not open yet. Each opens once it has a leader and enough replicas in sync: see `kuorum \
         status`, then repeat this command",
        counted(opening.count() as u64, "partition is", "partitions are")
    )))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::failure::Exit;

    #[test]
    fn only_open_topics_or_a_clear_dry_run_are_a_success() {
        let lag = json!([{"code": "LAG", "message": "behind"}]);
        for (dry_run, complete, blockers, expected) in [
            (false, true, json!([]), None),
            (true, false, json!([]), None),
            (false, false, json!([]), Some(Exit::Unreachable)),
            (false, false, lag.clone(), Some(Exit::Refused)),
            (true, false, lag, Some(Exit::Refused)),
        ] {
            let report = json!({"mirror": "m", "dry_run": dry_run, "complete": complete, "blockers": blockers, "topics": []});
            let exit = outcome(&from_value(report.clone()).unwrap()).err();
            assert_eq!(exit.map(|failure| failure.exit), expected, "{report}");
        }
    }
}
