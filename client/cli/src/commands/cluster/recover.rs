//! `kuorum cluster recover`: after the controller quorum has been rebuilt, shows how its metadata
//! will be reconciled with the brokers' logs, and asks the operator to confirm that plan.
//!
//! Invariant: only the plan that was shown is carried out.

use std::collections::BTreeMap;

use clap::Args;
use kuorum_admin_api::{RecoveryPlan, RecoveryRequest, RecoveryTopic, RestoreProgress};
use reqwest::Method;

use crate::admin::Admin;
use crate::failure::Failure;
use crate::output::{
    Output, confirm, fail_on_closed_pipe, json, list, note, or_dash, print_line, table,
};
use crate::{Global, restore_progress, time};

const PROGRESS: &str = "/cluster/restore";

#[derive(Debug, Args)]
pub(crate) struct Recover {
    /// Continue even though this broker or one of its disks is missing; may be repeated
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    without_broker: Vec<i32>,
    /// If several topics had the same name, the id of the topic that keeps the name; may be
    /// repeated
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    topic_id: Vec<String>,
    /// Continue even though objects are missing from the archive
    #[arg(long)]
    allow_missing: bool,
    /// Leave the older records of a restore in the archive, instead of downloading and copying them
    #[arg(long)]
    rehearsal: bool,
    /// Only show the plan
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

impl Recover {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        let mut request = RecoveryRequest {
            topic_ids: self.topic_id,
            without_brokers: self.without_broker,
            allow_missing: self.allow_missing,
            rehearsal: self.rehearsal,
            confirm: None,
        };
        let earlier: Result<RestoreProgress, _> = Admin::new(global)?.get(PROGRESS).await;
        if earlier.is_ok() && !self.dry_run {
            note("a restore from the archive was confirmed earlier; nothing new is started");
            return report(global, true, self.rehearsal).await;
        }
        let plan = send(global, &request).await?;
        if !self.dry_run || !plan.blockers.is_empty() {
            fail_on_closed_pipe();
        }
        let is_last = self.dry_run || !plan.blockers.is_empty() || !self.yes;
        let shown = match global.output {
            Output::Table => show(&plan),
            Output::Json if is_last => json(&plan),
            Output::Json => Ok(()),
        };
        shown.map_err(|failure| {
            Failure::usage(format!("{}; nothing was changed", failure.message))
        })?;
        for warning in &plan.warnings {
            note(&format!("warning: {warning}"));
        }
        if !plan.blockers.is_empty() {
            for blocker in &plan.blockers {
                note(&format!("blocked: {blocker}"));
            }
            return Err(Failure::refused("nothing was changed"));
        }
        if self.dry_run {
            note("the plan can be carried out; nothing was changed");
            return Ok(());
        }
        let prompt = match plan.point {
            Some(_) => "The brokers will load the restore point and serve it.",
            None => "The brokers will serve again, and can never return to their old controllers.",
        };
        confirm(prompt, self.yes)?;
        request.confirm = Some(plan.id);
        let finished = send(global, &request).await?;
        if finished.point.is_some() {
            return report(global, !is_last, self.rehearsal).await;
        }
        note(
            "The cluster is recovered. Check `kuorum status`, set the retention of the topics \
             above, add the other controllers, and take a new backup.",
        );
        match global.output {
            Output::Json if !is_last => json(&finished),
            Output::Json | Output::Table => Ok(()),
        }
    }
}

/// Waits for a restore from the archive, and prints where each partition ends.
async fn report(global: &Global, with_json: bool, is_rehearsal: bool) -> Result<(), Failure> {
    fail_on_closed_pipe();
    let report = restore_progress::wait(global, PROGRESS).await?;
    match global.output {
        Output::Table => restore_progress::show(&report.topics)?,
        Output::Json if with_json => json(&report)?,
        Output::Json => {}
    }
    note(if is_rehearsal {
        "The rehearsal is restored. Older records stay in the archive that it was restored from. \
         To keep this cluster, run `kuorum archive copy-inherited`."
    } else {
        "The cluster is restored. Offsets from each partition's end on are used again, so restart \
         the clients and correct offsets that they store elsewhere. Check `kuorum status`, set any \
         retention that was lifted, and add the other controllers. Keep the archive that it was \
         restored from until the health note ARCHIVE_INHERITED ends."
    });
    restore_progress::check_complete(&report.topics)
}

async fn send(global: &Global, request: &RecoveryRequest) -> Result<RecoveryPlan, Failure> {
    let admin = Admin::new(global)?;
    admin.send(Method::POST, "/cluster/recovery", request).await
}

fn show(plan: &RecoveryPlan) -> Result<(), Failure> {
    let as_of = plan.as_of.map(|at| format!(", as of {}", time::text(at)));
    let (source, as_of) = (&plan.source, as_of.unwrap_or_default());
    let point = plan.point.as_ref().map(|id| format!(", point {id}"));
    let point = point.unwrap_or_default();
    print_line(&format!("Recovering from: {source}{point}{as_of}"))?;
    table(
        &["BROKER", "LOGS", "STRAYS", "STATE"],
        plan.brokers.iter().map(|broker| {
            let state = broker.missing.as_deref().unwrap_or("present").to_owned();
            let (logs, strays) = (broker.logs.to_string(), broker.strays.to_string());
            vec![broker.id.to_string(), logs, strays, state]
        }),
    )?;
    print_line("")?;
    let settings = [
        "cleanup.policy",
        "retention.ms",
        "retention.bytes",
        "min.insync.replicas",
    ];
    table(
        &[&["TOPIC", "ACTION", "PARTITIONS"][..], &settings[..]].concat(),
        plan.topics.iter().map(|topic| {
            let count = topic.partitions.len().to_string();
            let values = settings.map(|key| or_dash(topic.settings.get(key)));
            let start = [topic.name.clone(), topic.action.clone(), count];
            start.into_iter().chain(values).collect()
        }),
    )?;
    print_line("")?;
    if plan.point.is_some() {
        show_placement(plan)?;
    }
    for line in plan.topics.iter().flat_map(differences) {
        print_line(&line)?;
    }
    print_line(&format!(
        "Leader epochs continue from {}, and producer ids from {}.",
        plan.leader_epoch, plan.next_producer_id
    ))
}

fn show_placement(plan: &RecoveryPlan) -> Result<(), Failure> {
    for id in plan.brokers.iter().map(|broker| broker.id) {
        let partitions = || plan.topics.iter().flat_map(|it| &it.partitions);
        let replicas = partitions().filter(|it| it.replicas.contains(&id)).count();
        let led = partitions().filter(|it| it.leader == Some(id)).count();
        print_line(&format!(
            "Broker {id} gets {replicas} replica(s), and leads {led}."
        ))?;
    }
    Ok(())
}

/// Returns one line for each of the recovery plan's notes about `topic` and its partitions, such as
/// changed replicas or a missing log. Partitions with the same note share a line.
fn differences(topic: &RecoveryTopic) -> Vec<String> {
    let mut partitions: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for partition in &topic.partitions {
        for difference in &partition.differences {
            let same = partitions.entry(difference).or_default();
            same.push(partition.partition);
        }
    }
    let (name, id) = (&topic.name, &topic.topic_id);
    let own = topic.differences.iter();
    let own = own.map(|difference| format!("{name} (id {id}): {difference}"));
    let others = partitions.into_iter();
    let others = others.map(|(text, them)| format!("{name}, partition {}: {text}", list(&them)));
    own.chain(others).collect()
}
