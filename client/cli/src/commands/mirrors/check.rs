//! `kuorum mirrors check`: lists what a source uses that this cluster lacks or that a mirror does
//! not copy.

use clap::Args;
use kuorum_admin_api::{CheckMirror, FindingSeverity, MirrorCheck};
use reqwest::Method;

use super::source::Source;
use super::{GLOBS_HELP, globs};
use crate::Global;
use crate::admin::Admin;
use crate::commands::status::sample;
use crate::failure::Failure;
use crate::output::{Output, counted, json, print_line};

/// How many names of each finding are shown, except in JSON.
const NAMES_SHOWN: usize = 20;

#[derive(Debug, Args)]
#[command(after_help = format!("{GLOBS_HELP}\n\nThe exit code is 4 if a finding is a blocker."))]
pub(crate) struct Check {
    #[command(flatten)]
    source: Source,
    /// The topics to check; all by default
    #[arg(long, value_name = "GLOB", value_delimiter = ',')]
    topics: Option<Vec<String>>,
    /// The groups to check; all by default
    #[arg(long, value_name = "GLOB", value_delimiter = ',')]
    groups: Option<Vec<String>>,
    /// Check for a mirror that copies ACLs
    #[arg(long)]
    acls: bool,
}

impl Check {
    pub(super) async fn run(self, global: &Global) -> Result<(), Failure> {
        let admin = Admin::new(global)?;
        let source = self.source.load(&admin)?;
        let request = CheckMirror {
            source,
            topics: self.topics.map(globs),
            groups: self.groups.map(globs),
            acls: self.acls,
        };
        let check: MirrorCheck = admin.send(Method::POST, "/mirror-checks", &request).await?;
        match global.output {
            Output::Json => json(&check)?,
            Output::Table => show(&check)?,
        }
        match check.ready {
            true => Ok(()),
            false => Err(Failure::partial("remove the blockers before you mirror")),
        }
    }
}

fn show(check: &MirrorCheck) -> Result<(), Failure> {
    print_line(&format!(
        "cluster {}: {}, {} with {}, {}",
        check.source_cluster_id,
        counted(check.source_brokers as u64, "broker", "brokers"),
        counted(check.topics as u64, "topic", "topics"),
        counted(check.partitions as u64, "partition", "partitions"),
        counted(check.groups as u64, "group", "groups"),
    ))?;
    for finding in &check.findings {
        let severity = match finding.severity {
            FindingSeverity::Blocker => "blocker",
            FindingSeverity::Warning => "warning",
            FindingSeverity::Unchecked => "not checked",
        };
        print_line("")?;
        print_line(&format!("{severity} {}: {}", finding.code, finding.message))?;
        if !finding.names.is_empty() {
            let shown = &finding.names[..finding.names.len().min(NAMES_SHOWN)];
            print_line(&format!("  {}", sample(shown, finding.count)))?;
        }
    }
    if check.ready {
        print_line("")?;
        print_line("nothing prevents a mirror")?;
    }
    Ok(())
}
