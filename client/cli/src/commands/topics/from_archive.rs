//! `kuorum topics restore` without `--from`: brings a topic back from the archive.
//!
//! Invariant: only the restore point that was shown is used, and only the topic that was shown is
//! replaced.

use clap::Args;
use kuorum_admin_api::{RestoreProgress, TopicRestorePlan, TopicRestoreRequest};
use reqwest::Method;

use crate::admin::{Admin, percent_encoded};
use crate::commands::archive;
use crate::failure::Failure;
use crate::output::{Output, confirm, counted, fail_on_closed_pipe, json, note, print_line};
use crate::{Global, restore_progress, time};

#[derive(Debug, Args)]
#[group(conflicts_with_all = ["from", "partition", "from_offset", "before_offset", "property"])]
pub(super) struct FromArchive {
    /// The restore point; by default, the newest one that contains the deleted topic
    #[arg(long, value_name = "ID")]
    point: Option<String>,
    /// Restore the topic under this name
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<String>,
    /// If a topic with records has taken the name, keep that topic under this name
    #[arg(long, value_name = "NAME")]
    keep_existing_as: Option<String>,
    /// Continue even though objects are missing from the archive
    #[arg(long)]
    allow_missing: bool,
    /// Leave the older records in the archive, instead of bringing them back to the replicas
    #[arg(long)]
    rehearsal: bool,
    /// Only show what would be restored
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

impl FromArchive {
    pub(super) async fn run(&self, name: &str, global: &Global) -> Result<(), Failure> {
        fail_on_closed_pipe();
        let target = self.new_name.as_deref().unwrap_or(name);
        let earlier: Result<RestoreProgress, _> = Admin::new(global)?.get(&path(target)).await;
        if !self.dry_run && earlier.is_ok_and(|it| self.continues(&it)) {
            note(&format!("{target} is already being restored"));
            return self.finish(target, global).await;
        }
        let mut request = TopicRestoreRequest {
            point: self.point.clone(),
            new_name: self.new_name.clone(),
            replace: None,
            keep_existing_as: self.keep_existing_as.clone(),
            allow_missing: self.allow_missing,
            rehearsal: self.rehearsal,
            dry_run: true,
        };
        let plan = send(name, &request, global).await?;
        self.show(&plan, global.output)?;
        if self.dry_run {
            note("nothing was changed");
            return restore_progress::check_complete(&[plan.topic]);
        }
        for missing in &plan.topic.missing {
            note(&format!("warning: {missing}"));
        }
        confirm(&format!("Topic {target} will be restored."), self.yes)?;
        (request.point, request.replace) = (Some(plan.topic.point), plan.replaces);
        request.dry_run = false;
        if self.keep_existing_as.is_some() {
            // Verify the archive's copy of the existing topic now, so that during the restore the
            // controller has to verify only the records written since.
            note(&format!(
                "checking the archive's copy of the existing {target}"
            ));
            archive::verify_topic(global, target).await?;
        }
        send(name, &request, global).await?;
        self.finish(target, global).await
    }

    /// Whether this command repeats the one that began an unfinished restore.
    fn continues(&self, earlier: &RestoreProgress) -> bool {
        let is_used = |point: &String| earlier.topics.iter().all(|it| it.point == *point);
        !earlier.done && self.point.as_ref().is_none_or(is_used)
    }

    fn show(&self, plan: &TopicRestorePlan, output: Output) -> Result<(), Failure> {
        let (topic, name) = (&plan.topic, &plan.topic.name);
        match output {
            Output::Json if self.dry_run => json(plan)?,
            Output::Json => {}
            Output::Table => {
                let as_of = time::text(topic.as_of);
                print_line(&format!("Restore point {}, as of {as_of}", topic.point))?;
                restore_progress::show(std::slice::from_ref(topic))?;
            }
        }
        for text in &topic.notes {
            note(&format!("note: {text}"));
        }
        if plan.replaces.is_some() {
            note(&match &self.keep_existing_as {
                Some(kept) => format!("note: the existing topic {name} becomes {kept}"),
                None => format!("note: the existing topic {name} is empty, and is replaced"),
            });
        }
        Ok(())
    }

    async fn finish(&self, name: &str, global: &Global) -> Result<(), Failure> {
        let mut report = restore_progress::wait(global, &path(name)).await?;
        if let Some(kept) = &self.keep_existing_as {
            let kept = restore_progress::wait(global, &path(kept)).await?;
            report.topics.extend(kept.topics);
        }
        match global.output {
            Output::Json => json(&report)?,
            Output::Table => {
                for topic in &report.topics {
                    let groups = counted(topic.groups.unwrap_or(0) as u64, "group", "groups");
                    let name = &topic.name;
                    print_line(&format!("{name} is restored, with the offsets of {groups}"))?;
                }
            }
        }
        if let Some(kept) = &self.keep_existing_as {
            note(&format!(
                "note: consumers of {name} do not get the records in {kept}. `kuorum groups \
                 describe GROUP` shows as lag what a group had not read there"
            ));
        }
        restore_progress::check_complete(&report.topics)
    }
}

fn path(topic: &str) -> String {
    format!("/topics/{}/restore", percent_encoded(topic))
}

async fn send(
    name: &str,
    request: &TopicRestoreRequest,
    global: &Global,
) -> Result<TopicRestorePlan, Failure> {
    let admin = Admin::new(global)?;
    admin.send(Method::POST, &path(name), request).await
}
