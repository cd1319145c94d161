//! `kuorum topics verify`: has all replicas of a topic checked and compared.
//!
//! Invariant: the exit code is 0 only if every replica was read, and none is damaged, differs or
//! has lost records.

use clap::Args;
use kuorum_admin_api::{
    PartitionVerified, ReplicaProblem, ReplicaProblemKind, Topic, VerifyPartition,
};
use reqwest::Method;

use crate::Global;
use crate::admin::{Admin, percent_encoded};
use crate::failure::Failure;
use crate::output::{Output, json, list, print_line};

#[derive(Debug, Args)]
pub(crate) struct Verify {
    /// The topic's name
    name: String,
    /// Only this partition
    #[arg(short, long)]
    partition: Option<usize>,
}

impl Verify {
    pub(super) async fn run(self, admin: &Admin, global: &Global) -> Result<(), Failure> {
        let path = format!("/topics/{}", percent_encoded(&self.name));
        let topic: Topic = admin.get(&path).await?;
        let all = || (0..topic.partitions).collect();
        let mut results = Vec::new();
        for index in self.partition.map_or_else(all, |index| vec![index]) {
            let result = verify(global, &format!("{path}/partitions/{index}/verify")).await?;
            if global.output == Output::Table {
                print_line(&format!("{}-{index}: {}", self.name, summary(&result)))?;
            }
            results.push(result);
        }
        if global.output == Output::Json {
            json(&results)?;
        }
        let found = |kind| {
            results
                .iter()
                .flat_map(|it| &it.problems)
                .any(|it| it.kind == kind)
        };
        if found(ReplicaProblemKind::Different) {
            Err(Failure::refused(
                "replicas differ; see \"Verifying a topic\" in docs/operations.md",
            ))
        } else if found(ReplicaProblemKind::Lost) {
            Err(Failure::refused(
                "records are lost, because every replica lacked them; kuorum status lists the offsets",
            ))
        } else if found(ReplicaProblemKind::Damaged) {
            Err(Failure::refused(
                "damage was found, which brokers repair if another replica has the records; see kuorum status, and verify again",
            ))
        } else if results
            .iter()
            .any(|it| !it.problems.is_empty() || it.unchecked_records > 0)
        {
            Err(Failure::partial("not everything could be compared"))
        } else {
            Ok(())
        }
    }
}

async fn verify(global: &Global, path: &str) -> Result<PartitionVerified, Failure> {
    let mut request = VerifyPartition::default();
    loop {
        // The timeout applies to each step, because a large partition takes hours.
        let step: PartitionVerified = Admin::new(global)?
            .send(Method::POST, path, &request)
            .await?;
        if step.next_page_token.is_none() {
            return Ok(step);
        }
        request.page_token = step.next_page_token;
    }
}

fn summary(result: &PartitionVerified) -> String {
    let describe = |ReplicaProblem {
                        broker,
                        kind,
                        offset,
                    }: &ReplicaProblem| {
        let what = match kind {
            ReplicaProblemKind::Damaged => "is damaged at",
            ReplicaProblemKind::Lost => "has lost records at",
            ReplicaProblemKind::Different => "differs from the others at",
            ReplicaProblemKind::Unreadable => "could not be read from",
            ReplicaProblemKind::Behind => "is out of sync, and ends at",
        };
        format!("the replica on broker {broker} {what} offset {offset}")
    };
    let mut parts: Vec<String> = result.problems.iter().map(describe).collect();
    if result.unchecked_records > 0 {
        let count = result.unchecked_records;
        parts.push(format!(
            "{count} records were not compared; repeat once all replicas are compacted"
        ));
    }
    let until = result.checked_until;
    match &result.replicas[..] {
        _ if !parts.is_empty() => parts.join("; "),
        [only] => format!("the only replica, on broker {only}, is intact up to offset {until}"),
        all => format!(
            "replicas {} are intact and agree up to offset {until}",
            list(all)
        ),
    }
}
