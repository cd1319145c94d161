//! `kuorum mirrors verify`: has the servers compare a mirror with its source, and prints a report.
//!
//! Invariant: a report is printed only if the comparison ran to its end. It names every range of
//! offsets that its counts and checksums leave out.

use clap::Args;
use indicatif::ProgressBar;
use jiff::Timestamp;
use kuorum_admin_api::{
    DifferenceKind, MirrorProblem, MirrorVerification, PartitionVerification, RecordDifference,
    VerifyMirror,
};
use reqwest::Method;
use serde::Serialize;

use super::path;
use super::status::problem_lines;
use crate::admin::Admin;
use crate::failure::Failure;
use crate::output::{Output, counted, json, print_line, table, visible};
use crate::{Global, time};

#[derive(Debug, Args)]
#[command(after_help = "\
Reads every record on both clusters, so it can take long; --timeout applies to each step. The exit
code is 4 if records are missing or different, a topic is skipped or keeps less, or offsets or ACLs
that follow the source differ. Lag, and what the source's own retention and compaction remove, are
listed, but leave it 0.")]
pub(crate) struct Verify {
    /// The mirror's name
    name: String,
    /// Only these topics, separated by commas
    #[arg(long, value_name = "TOPIC", value_delimiter = ',')]
    topic: Option<Vec<String>>,
}

#[derive(Debug, Serialize)]
struct Report {
    mirror: String,
    source_cluster_id: String,
    cluster_id: String,
    started: String,
    finished: String,
    kuorum_version: &'static str,
    /// Whether lag, retention or compaction explains every difference.
    identical: bool,
    partitions: Vec<PartitionVerification>,
    groups: usize,
    acls: usize,
    problems: Vec<MirrorProblem>,
    warnings: Vec<MirrorProblem>,
}

impl Verify {
    pub(super) async fn run(self, global: &Global) -> Result<(), Failure> {
        let now = || time::rfc3339(Timestamp::now().as_millisecond());
        let started = now();
        let progress = ProgressBar::new_spinner();
        let compared = self.compare(global, &progress).await;
        progress.finish_and_clear();
        let compared = compared?;
        if compared.partitions.is_empty() {
            let why = format!("mirror {} has no topic to compare", self.name);
            return Err(Failure::refused(why));
        }
        let report = Report {
            mirror: self.name,
            source_cluster_id: compared.source_cluster_id,
            cluster_id: compared.cluster_id,
            started,
            finished: now(),
            kuorum_version: env!("CARGO_PKG_VERSION"),
            identical: compared.problems.is_empty()
                && compared.partitions.iter().all(|it| it.identical),
            partitions: compared.partitions,
            groups: compared.groups,
            acls: compared.acls,
            problems: compared.problems,
            warnings: compared.warnings,
        };
        match global.output {
            Output::Json => json(&report)?,
            Output::Table => show(&report)?,
        }
        match report.identical {
            true => Ok(()),
            false => Err(Failure::partial("the mirror differs from its source")),
        }
    }

    async fn compare(
        &self,
        global: &Global,
        progress: &ProgressBar,
    ) -> Result<MirrorVerification, Failure> {
        let path = path(&self.name, "/verify");
        let mut total = MirrorVerification::default();
        loop {
            let request = VerifyMirror {
                topics: self.topic.clone(),
                page_token: total.next_page_token.take(),
            };
            let admin = Admin::new(global)?;
            total.extend(admin.send(Method::POST, &path, &request).await?);
            if total.next_page_token.is_none() {
                return Ok(total);
            }
            if let Some(last) = total.partitions.last() {
                progress.set_message(format!("{} at offset {}", name(last), last.end_offset));
            }
        }
    }
}

fn show(report: &Report) -> Result<(), Failure> {
    print_line(&format!("Verification of mirror {}", report.mirror))?;
    let (groups, acls) = (report.groups as u64, report.acls as u64);
    let following = format!(
        "{}, {}",
        counted(groups, "group", "groups"),
        counted(acls, "ACL", "ACLs")
    );
    for (label, value) in [
        ("source cluster", report.source_cluster_id.as_str()),
        ("mirror cluster", &report.cluster_id),
        ("started", &report.started),
        ("finished", &report.finished),
        ("kuorum", report.kuorum_version),
        ("also compared", &following),
        (
            "result",
            &verdict(&report.partitions, report.problems.len()),
        ),
    ] {
        print_line(&format!("  {label:<16}{value}"))?;
    }
    print_line("")?;
    let header = [
        "PARTITION",
        "OFFSETS",
        "RESULT",
        "CLUSTER",
        "RECORDS",
        "CHECKSUM",
    ];
    table(&header, report.partitions.iter().flat_map(rows))?;
    print_line("")?;
    for partition in &report.partitions {
        for difference in &partition.differences {
            print_line(&format!("{}: {}", name(partition), describe(difference)))?;
        }
    }
    for line in problem_lines(&report.problems) {
        print_line(&visible(&line))?;
    }
    for line in problem_lines(&report.warnings) {
        print_line(&format!("warning: {}", visible(&line)))?;
    }
    print_line(
        "A checksum is the sum of the SHA-256 hashes, cut to 128 bits, of all compared records and \
         transaction markers.",
    )
}

fn verdict(partitions: &[PartitionVerification], problems: usize) -> String {
    let all = counted(partitions.len() as u64, "partition", "partitions");
    let different = partitions.iter().filter(|it| !it.identical).count();
    if different > 0 {
        return format!("DIFFERENT in {different} of {all}");
    }
    if problems > 0 {
        let problems = counted(problems as u64, "problem", "problems");
        return format!("DIFFERENT: {problems}, listed below");
    }
    let records: u64 = partitions.iter().map(|it| it.mirror_records).sum();
    let same = format!("{} in {all}", counted(records, "record", "records"));
    match partitions.iter().all(|it| it.differences.is_empty()) {
        true => format!("identical: {same}"),
        false => format!("identical where both have records: {same}; the rest is listed below"),
    }
}

fn rows(it: &PartitionVerification) -> [Vec<String>; 2] {
    let offsets = match it.end_offset > it.start_offset {
        true => format!("{} to {}", it.start_offset, it.end_offset - 1),
        false => "none".to_owned(),
    };
    let result = if it.identical {
        "identical"
    } else {
        "DIFFERENT"
    };
    let (source, mirror) = (it.source_records.to_string(), it.mirror_records.to_string());
    [
        [
            &name(it),
            &offsets,
            result,
            "source",
            &source,
            &it.source_checksum,
        ],
        ["", "", "", "mirror", &mirror, &it.mirror_checksum],
    ]
    .map(|row| row.map(str::to_owned).to_vec())
}

fn name(partition: &PartitionVerification) -> String {
    format!("{}-{}", partition.topic, partition.partition)
}

fn describe(difference: &RecordDifference) -> String {
    let what = match difference.kind {
        DifferenceKind::Missing => "MISSING on the mirror",
        DifferenceKind::Different => "DIFFERENT on the two clusters",
        DifferenceKind::Extra => "MISSING at the source",
        DifferenceKind::SourceGone => "NOT COMPARED, because the source no longer has this topic",
        DifferenceKind::DroppedOnMirror => "DROPPED on the mirror, but kept at the source",
        DifferenceKind::AbortedOnMirror => "ABORTED by the failover, but not at the source",
        DifferenceKind::NotYetCopied => "not copied yet",
        DifferenceKind::DeletedAtSource => "deleted at the source",
        DifferenceKind::DeletedOnMirror => "deleted on the mirror, and expired at the source",
        DifferenceKind::CompactedAtSource => "compacted away at the source",
        DifferenceKind::CompactedOnMirror => "compacted away on the mirror",
    };
    let offsets = format!(
        "offsets {} to {}",
        difference.first_offset, difference.last_offset
    );
    match difference.records {
        Some(records) => format!(
            "{} at {offsets} {what}",
            counted(records, "record", "records")
        ),
        None => format!("{offsets} {what}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_verdict_is_plainly_identical_only_without_any_difference() {
        let partition = |kind: Option<DifferenceKind>| {
            let mut partition = PartitionVerification {
                mirror_records: 5,
                identical: true,
                ..PartitionVerification::default()
            };
            if let Some(kind) = kind {
                partition.add_difference(RecordDifference {
                    kind,
                    first_offset: 5,
                    last_offset: 9,
                    records: None,
                });
            }
            partition
        };
        assert!(verdict(&[partition(None)], 1).starts_with("DIFFERENT"));
        for (kind, expected) in [
            (None, "identical: 10 records in 2 partitions"),
            (
                Some(DifferenceKind::NotYetCopied),
                "identical where both have records: 10",
            ),
            (
                Some(DifferenceKind::Missing),
                "DIFFERENT in 1 of 2 partitions",
            ),
        ] {
            let verdict = verdict(&[partition(None), partition(kind)], 0);
            assert!(verdict.starts_with(expected), "{verdict}");
        }
    }
}
