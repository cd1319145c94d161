//! The health of the archive.

use std::collections::BTreeMap;

use kuorum_admin_api::ArchiveSourceState;
use kuorum_controller_core::archive::{Archive, ProblemKind};
use kuorum_controller_core::quorum::controller_name;
use kuorum_metadata::MetadataImage;
use kuorum_metadata::rpc::archive_check::ArchiveReport;
use kuorum_protocol::BrokerId;

use super::finding::{Finding, Item};
use crate::Admin;

/// For each kind of problem: its code, its cause and its cure.
const REASONS: [(ProblemKind, &str, &str, &str); 7] = [
    (
        ProblemKind::Unavailable,
        "ARCHIVE_UNAVAILABLE",
        "the archive cannot be used, so uploads, local retention and compaction may be waiting",
        "check the store, and the nodes' archive.* settings and permissions. The work resumes by \
         itself",
    ),
    (
        ProblemKind::Unchecked,
        "ARCHIVE_UNCHECKED",
        "the check that all nodes can use the archive has not finished, as for a few seconds after \
         a failover",
        "if it lasts, check the named nodes, and whether the store responds",
    ),
    (
        ProblemKind::NotShared,
        "ARCHIVE_NOT_SHARED",
        "the nodes do not all use one store. Uploads and local retention wait while a broker \
         differs from the active controller",
        "give every node the same archive.url and archive.endpoint, or mount the same directory",
    ),
    (
        ProblemKind::Replaced,
        "ARCHIVE_REPLACED",
        "the store lacks what this cluster has archived, so uploads and local retention wait",
        "set the former archive.url, mount its directory, or copy all objects to the new one. If \
         they are lost, see docs/archive.md#starting-again",
    ),
    (
        ProblemKind::PrefixInUse,
        "ARCHIVE_PREFIX_IN_USE",
        "a cluster that was started from a copy of this one's disks writes under the same prefix. \
         Their restore points are mixed, and no object is deleted",
        "stop the copy, then run `kuorum archive create-point`",
    ),
    (
        ProblemKind::Ahead,
        "ARCHIVE_AHEAD",
        "the archive has restore points from after this cluster's state, as when its disks were \
         put back from snapshots. No point is written or deleted, so that those stay the newest",
        "restore from the newer points, or keep this state and give it a new prefix: see \
         docs/archive.md#the-archive-is-ahead",
    ),
    (
        ProblemKind::Damaged,
        "ARCHIVE_DAMAGED",
        "objects that topics or restore points need are missing, damaged or inaccessible",
        "remove any lifecycle rule that expires objects, bring these back from the bucket's \
         versions or replica, and run `kuorum archive verify`. Topics that are not tiered are \
         uploaded again for new points",
    ),
];

/// Only the active controller knows the archive's state, and a standby is unhealthy anyway.
pub(crate) async fn findings(admin: &Admin, image: &MetadataImage) -> Vec<Finding> {
    let archive = &admin.archive;
    if !admin.active.may_decide() || image.recovery().is_some() {
        return Vec::new();
    }
    if !image.supports_archive() {
        // Only a note, so that a rolling upgrade can add the setting.
        let meaning = "nothing is archived until `kuorum features upgrade` sets kuorum.version=4";
        let url = archive.url().map(Item::cluster);
        return vec![Finding::note("ARCHIVE_NEEDS_UPGRADE", url, meaning)];
    }
    let reports = admin.broker_client.archive_reports(image).await;
    let status = archive.status();
    let others = unreported(admin, image, &reports);
    let mut findings = vec![behind(archive)];
    for (kind, code, cause, cure) in REASONS {
        let mut texts = status.problems(kind);
        texts.extend(others.iter().filter(|it| it.0 == kind).map(|it| &*it.1));
        let items = texts.into_iter().map(|text| match kind {
            ProblemKind::Damaged => Item::any_topic(text),
            _ => Item::cluster(text),
        });
        findings.push(Finding::problem(code, items, cause, cure));
    }
    findings.extend(unfinished_restores(image, &reports));
    findings.push(failing_partitions(image, reports));
    findings.push(short_retention(archive, image));
    findings.push(unsaved_deletion(admin, image));
    let sources = archive.sources(image).into_iter();
    let needed = sources.filter(|it| it.state != ArchiveSourceState::Unneeded);
    let is_copying = image.topic_restores().any(|restore| restore.refills);
    findings.push(Finding::note(
        "ARCHIVE_INHERITED",
        needed.map(|it| Item::cluster(format!("{}/{}", it.url, it.prefix))),
        format!(
            "this cluster needs the archive of the one that it was restored from. Keep that until \
             this note ends, {}",
            match is_copying {
                true => "which it does by itself",
                false => "after `kuorum archive copy-inherited`",
            }
        ),
    ));
    findings.push(Finding::note(
        "ARCHIVE_OTHER_CLUSTERS",
        status.other_clusters.into_iter().map(Item::cluster),
        "other clusters have objects at this archive.url. Each keeps to its own prefix, but a \
         restore from this URL needs --point",
    ));
    findings
}

/// Returns the code and count of each kind of problem, for the metrics.
pub(crate) async fn counts(admin: &Admin, image: &MetadataImage) -> Vec<(&'static str, usize)> {
    let findings = findings(admin, image).await;
    let problems = findings.iter().filter(|it| it.is_problem());
    problems.map(|it| (it.code, it.count)).collect()
}

/// Returns the problems that the store check cannot report, because it does not run or has not yet.
fn unreported(
    admin: &Admin,
    image: &MetadataImage,
    reports: &[(BrokerId, Option<ArchiveReport>)],
) -> Vec<(ProblemKind, String)> {
    let Some(url) = admin.archive.url() else {
        let of_broker = reports.iter().find_map(|it| it.1.as_ref()?.url.as_deref());
        // Compaction waits for the chunks of an archived topic, even if it has none yet.
        let is_needed = || {
            image
                .topics()
                .any(|it| image.topic_archive(&it.name).enabled)
        };
        let used = of_broker.or(image.archive_url().filter(|_| is_needed()));
        let me = controller_name(admin.config.node_id);
        let text = used.map(|url| {
            format!(
                "{me} has no archive.url, and the cluster uses {url}; to stop using it, see \
                 docs/archive.md#turning-it-off"
            )
        });
        return Vec::from_iter(text.map(|text| (ProblemKind::NotShared, text)));
    };
    let silent = reports.iter().filter(|(_, report)| report.is_none());
    let mut texts = Vec::from_iter(silent.map(|(id, _)| format!("broker-{id}: no answer")));
    let status = admin.archive.status();
    if !status.is_ready && REASONS.iter().all(|it| status.problems(it.0).is_empty()) {
        texts.push(format!("{url} has not been checked yet"));
    }
    Vec::from_iter(texts.into_iter().map(|text| (ProblemKind::Unchecked, text)))
}

/// Notes the restored partitions whose replicas lack their older records.
fn unfinished_restores(
    image: &MetadataImage,
    reports: &[(BrokerId, Option<ArchiveReport>)],
) -> [Finding; 2] {
    let mut progress = BTreeMap::<_, String>::new();
    for (broker, report) in reports {
        for &(topic_id, index, percent) in report.iter().flat_map(|report| &report.refills) {
            let text = format!(", broker-{broker} has {percent} %");
            progress
                .entry((topic_id, index))
                .or_default()
                .push_str(&text);
        }
    }
    let (mut refilling, mut idle) = (Vec::new(), Vec::new());
    for (topic_id, index, log) in image.remote_logs() {
        if let Some(topic) = image.topic_by_id(topic_id)
            && image.lacks_restored_records(topic_id, index)
        {
            let running = progress.remove(&(topic_id, index)).unwrap_or_default();
            let detail = format!("({} bytes{running})", log.bytes);
            let item = Item::partition(&topic.name, index).detail(detail);
            match image.needs_refill(topic_id, index) {
                true if !running.is_empty() => refilling.insert(0, item),
                true => refilling.push(item),
                false => idle.push(item),
            }
        }
    }
    [
        Finding::note(
            "RESTORE_REFILLING",
            refilling,
            "the replicas are downloading their older records. Until all have them, those depend \
             on the archive",
        ),
        Finding::note(
            "RESTORE_UNFINISHED",
            idle,
            "the older records of these restored partitions are only in the archive. `kuorum \
             archive copy-inherited` brings them back to the replicas, from kuorum.version 5",
        ),
    ]
}

fn unsaved_deletion(admin: &Admin, image: &MetadataImage) -> Finding {
    let topics = image.unsaved_deletions(admin.clock.wall());
    Finding::problem(
        "ARCHIVE_MISSED_DELETION",
        topics.iter().map(|topic| Item::topic(topic)),
        "these topics were deleted without a complete restore point, so a restore lacks their \
         newest records",
        "if that was a mistake, see docs/operations.md#getting-deleted-records-back at once. This \
         problem ends after ten minutes",
    )
}

/// A retention below the interval is most likely meant in another unit.
fn short_retention(archive: &Archive, image: &MetadataImage) -> Finding {
    let retention = image.archive_retention();
    let is_short = archive.is_enabled() && retention < image.archive_interval();
    Finding::note(
        "ARCHIVE_SHORT_RETENTION",
        is_short.then(|| Item::cluster(format!("archive.retention.ms={}", retention.as_millis()))),
        "this is less than archive.interval.ms, so every restore point but the newest is deleted \
         after a day. Raising it keeps those that are still there",
    )
}

fn behind(archive: &Archive) -> Finding {
    let points = archive.point_status();
    let why = points.failure.as_deref();
    let why = Item::any_topic(why.unwrap_or("the current attempt has not finished"));
    let newest = match points.age {
        Some(age) => format!("the newest restore point is {} s old", age.as_secs()),
        None => "no restore point is known".to_owned(),
    };
    Finding::problem(
        "ARCHIVE_BEHIND",
        (points.behind && archive.is_enabled()).then_some(why),
        format!("{newest}, so a disaster would lose more than three intervals"),
        "a point needs the store, and a leader for the internal topics and those that transactions \
         use. Bring them back, or exclude a topic with archive.enable=false",
    )
}

fn failing_partitions(
    image: &MetadataImage,
    reports: Vec<(BrokerId, Option<ArchiveReport>)>,
) -> Finding {
    let (mut items, mut omitted) = (Vec::new(), 0);
    for (broker, report) in reports {
        let report = report.unwrap_or_default();
        omitted += report.omitted;
        for (topic_id, index, cause) in report.problems {
            let topic = image.topic_by_id(topic_id);
            let detail = format!("(broker-{broker}, {cause})");
            items.extend(topic.map(|it| Item::partition(&it.name, index).detail(detail)));
        }
    }
    let count = items.len() + omitted;
    Finding::problem(
        "ARCHIVE_PARTITIONS_FAILING",
        items,
        "these replicas cannot write to the archive or read from it",
        "remove the cause that each one names. They retry, and keep what is not archived",
    )
    .counted(count)
}
