//! `kuorum archive restore-lost`: brings back partitions whose replicas have all lost their logs.

use clap::Args;
use kuorum_admin_api::{LostPartitionsPlan, LostPartitionsRequest};
use reqwest::Method;

use crate::admin::{Admin, percent_encoded};
use crate::failure::Failure;
use crate::output::{Output, confirm, fail_on_closed_pipe, json, note, print_line};
use crate::{Global, restore_progress, time};

const PATH: &str = "/archive/restore-lost";

#[derive(Debug, Args)]
pub(crate) struct RestoreLost {
    /// The restore point; by default the newest
    #[arg(long, value_name = "ID")]
    point: Option<String>,
    /// Continue even though objects are missing from the archive
    #[arg(long)]
    allow_missing: bool,
    /// Only show what would be restored
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

impl RestoreLost {
    pub(super) async fn run(self, global: &Global) -> Result<(), Failure> {
        fail_on_closed_pipe();
        let admin = Admin::new(global)?;
        let mut request = LostPartitionsRequest {
            point: self.point,
            allow_missing: self.allow_missing,
            dry_run: true,
        };
        let plan: LostPartitionsPlan = admin.send(Method::POST, PATH, &request).await?;
        if global.output == Output::Table {
            let as_of = time::text(plan.as_of);
            print_line(&format!("Restore point {}, as of {as_of}", plan.point))?;
            restore_progress::show(&plan.topics)?;
        }
        for topic in &plan.topics {
            for text in topic.notes.iter().chain(&topic.missing) {
                note(&format!("warning: {}: {text}", topic.name));
            }
        }
        for warning in &plan.warnings {
            note(&format!("warning: {warning}"));
        }
        if self.dry_run {
            note("nothing was changed");
            return finish(global, &plan);
        }
        let prompt = "What was written to the lost partitions after this point is given up.";
        confirm(prompt, self.yes)?;
        (request.point, request.dry_run) = (Some(plan.point), false);
        let plan: LostPartitionsPlan = admin.send(Method::POST, PATH, &request).await?;
        for topic in &plan.topics {
            let path = format!("/topics/{}/restore", percent_encoded(&topic.name));
            restore_progress::wait(global, &path).await?;
        }
        note(match plan.topics.is_empty() {
            true => "no partition was loaded from the archive: see `kuorum status`",
            false => {
                "The partitions are restored. Offsets from their ends on are used again, so \
                 restart the clients. Check `kuorum status`."
            }
        });
        finish(global, &plan)
    }
}

fn finish(global: &Global, plan: &LostPartitionsPlan) -> Result<(), Failure> {
    if global.output == Output::Json {
        json(plan)?;
    }
    restore_progress::check_complete(&plan.topics)
}
