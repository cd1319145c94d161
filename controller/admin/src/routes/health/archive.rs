//! The health of the archive.

use std::collections::BTreeMap;

use kuorum_admin_api::ArchiveSourceState;
use kuorum_controller_core::archive::{Archive, ProblemKind};
use kuorum_controller_core::broker_client::HealthReports;
use kuorum_controller_core::quorum::controller_name;
use kuorum_metadata::MetadataImage;
use kuorum_metadata::health::HealthCode;

use super::finding::{Finding, Item};
use super::{Context, silent_brokers};
use crate::Admin;

const CODES: [(ProblemKind, HealthCode); 7] = [
    (ProblemKind::Unavailable, HealthCode::ArchiveUnavailable),
    (ProblemKind::Unchecked, HealthCode::ArchiveUnchecked),
    (ProblemKind::NotShared, HealthCode::ArchiveNotShared),
    (ProblemKind::Replaced, HealthCode::ArchiveReplaced),
    (ProblemKind::PrefixInUse, HealthCode::ArchivePrefixInUse),
    (ProblemKind::Ahead, HealthCode::ArchiveAhead),
    (ProblemKind::Damaged, HealthCode::ArchiveDamaged),
];

/// Returns the health findings about the archive.
pub(crate) async fn findings(admin: &Admin, image: &MetadataImage) -> Vec<Finding> {
    let brokers = &admin.broker_client.health(image).await;
    let mut findings = check(&Context {
        admin,
        image,
        brokers,
    });
    findings.extend(
        admin
            .archive
            .is_enabled()
            .then(|| silent_brokers::finding(brokers)),
    );
    findings
}

/// Returns the health findings about the archive.
///
/// A standby controller returns no findings, because only the active controller knows the archive's
/// state. The missing findings cannot make the cluster look healthy, because a standby that builds
/// the health report itself always reports the cluster as unhealthy.
pub(super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    let Context {
        admin,
        image,
        brokers,
    } = *cx;
    let archive = &admin.archive;
    if !admin.active.may_decide() || image.recovery().is_some() {
        return Vec::new();
    }
    if !image.supports_archive() {
        // The cluster's feature level is too low for an archive. Report this as a note rather than
        // a problem, so that operators can add `archive.url` during a rolling upgrade.
        let url = archive.url().map(Item::cluster);
        return vec![Finding::new(HealthCode::ArchiveNeedsUpgrade, url)];
    }
    let status = archive.status();
    let others = unreported(admin, image, brokers);
    let mut findings = vec![behind(archive)];
    for (kind, code) in CODES {
        let mut texts = status.problems(kind);
        texts.extend(others.iter().filter(|it| it.0 == kind).map(|it| &*it.1));
        let items = texts.into_iter().map(|text| match kind {
            ProblemKind::Damaged => Item::any_topic(text),
            _ => Item::cluster(text),
        });
        findings.push(Finding::new(code, items));
    }
    findings.extend(unfinished_restores(image, brokers));
    findings.push(failing_partitions(image, brokers));
    findings.push(short_retention(archive, image));
    findings.push(unsaved_deletion(admin, image));
    let sources = archive.sources(image).into_iter();
    let needed = sources.filter(|it| it.state != ArchiveSourceState::Unneeded);
    let is_copying = image.topic_restores().any(|restore| restore.refills);
    let needed = needed.map(|it| Item::cluster(format!("{}/{}", it.url, it.prefix)));
    let inherited = Finding::new(HealthCode::ArchiveInherited, needed);
    findings.push(match is_copying {
        true => inherited.remedy("keep that archive until this note ends; it ends by itself"),
        false => inherited,
    });
    findings.push(Finding::new(
        HealthCode::ArchiveOtherClusters,
        status.other_clusters.into_iter().map(Item::cluster),
    ));
    findings
}

/// Returns the archive problems that the periodic check of the object store cannot report. There
/// are two such problems:
/// - The cluster uses an archive, but this controller has no `archive.url`.
/// - The first periodic check has not finished yet.
fn unreported(
    admin: &Admin,
    image: &MetadataImage,
    brokers: &HealthReports,
) -> Vec<(ProblemKind, String)> {
    let Some(url) = admin.archive.url() else {
        let of_broker = brokers
            .answered
            .values()
            .find_map(|it| it.archive.url.as_deref());
        // The cluster needs the archive as soon as any topic has archiving enabled, even before the
        // first upload. Compaction of such a topic waits until its records are uploaded.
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
    let status = admin.archive.status();
    let is_unchecked = !status.is_ready && CODES.iter().all(|it| status.problems(it.0).is_empty());
    let text = is_unchecked.then(|| format!("{url} has not been checked yet"));
    Vec::from_iter(text.map(|text| (ProblemKind::Unchecked, text)))
}

/// Returns notes about the restored partitions whose replicas lack their older records.
fn unfinished_restores(image: &MetadataImage, brokers: &HealthReports) -> [Finding; 2] {
    let mut progress = BTreeMap::<_, String>::new();
    for (broker, &(topic_id, index, percent)) in brokers.each(|report| &report.archive.refills) {
        let text = format!(", broker-{broker} has {percent} %");
        progress
            .entry((topic_id, index))
            .or_default()
            .push_str(&text);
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
        Finding::new(HealthCode::RestoreRefilling, refilling),
        Finding::new(HealthCode::RestoreUnfinished, idle),
    ]
}

fn unsaved_deletion(admin: &Admin, image: &MetadataImage) -> Finding {
    let topics = image.unsaved_deletions(admin.clock.wall());
    Finding::new(
        HealthCode::ArchiveMissedDeletion,
        topics.iter().map(|topic| Item::topic(topic)),
    )
}

/// Reports an `archive.retention.ms` that is shorter than the interval between restore points. The
/// value was most likely given in the wrong unit.
fn short_retention(archive: &Archive, image: &MetadataImage) -> Finding {
    let retention = image.archive_retention();
    let is_short = archive.is_enabled() && retention < image.archive_interval();
    Finding::new(
        HealthCode::ArchiveShortRetention,
        is_short.then(|| Item::cluster(format!("archive.retention.ms={}", retention.as_millis()))),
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
    Finding::new(
        HealthCode::ArchiveBehind,
        (points.behind && archive.is_enabled()).then_some(why),
    )
    .meaning(format!(
        "{newest}, so a disaster would lose more than three intervals"
    ))
}

fn failing_partitions(image: &MetadataImage, brokers: &HealthReports) -> Finding {
    let (mut items, mut omitted) = (Vec::new(), 0);
    for (broker, report) in &brokers.answered {
        omitted += report.archive.omitted;
        for &(topic_id, index, ref cause) in &report.archive.problems {
            let topic = image.topic_by_id(topic_id);
            let detail = format!("(broker-{broker}, {cause})");
            items.extend(topic.map(|it| Item::partition(&it.name, index).detail(detail)));
        }
    }
    let count = items.len() + omitted;
    Finding::new(HealthCode::ArchivePartitionsFailing, items).counted(count)
}
