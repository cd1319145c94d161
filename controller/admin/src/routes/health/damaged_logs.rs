//! Reports replicas that await a repair, records that every replica lacked, and files that were set
//! aside.

use kuorum_metadata::MetadataImage;
use kuorum_metadata::rpc::damage::{DamageReport, SetAsideFile};
use kuorum_protocol::{BrokerId, Offset};

use super::Context;
use super::finding::{Finding, Item};

pub(super) async fn check(cx: &Context<'_>) -> Vec<Finding> {
    let (mut reports, failed) = cx.admin.broker_client.damage(cx.image).await;
    // Heartbeats name the damaged replicas too, but not the offsets.
    let impairments = cx.admin.active.impairments();
    reports.retain(|(broker, _)| {
        !failed.contains(broker) || impairments.damaged().all(|it| it.0 != *broker)
    });
    for (broker, topic_id, partition) in impairments.damaged().filter(|it| failed.contains(&it.0)) {
        let report = DamageReport {
            topic_id,
            partition,
            damaged_at: Some(Offset::UNKNOWN),
            obstacle: None,
            set_aside: Vec::new(),
        };
        reports.push((broker, report));
    }
    let mut found = findings(cx.image, reports);
    found.push(Finding::note(
        "BROKERS_NOT_INSPECTED",
        failed.into_iter().map(Item::broker),
        "these brokers do not answer this controller on their http.listener, so this report may \
         miss their damaged logs, groups and transactions; repairs need that listener too",
    ));
    found
}

pub(super) fn findings(
    image: &MetadataImage,
    reports: Vec<(BrokerId, DamageReport)>,
) -> Vec<Finding> {
    let (mut damaged, mut gaps, mut files) = (Vec::new(), Vec::new(), Vec::new());
    for (broker, report) in reports {
        let Some(topic) = image.topic_by_id(report.topic_id) else {
            continue;
        };
        let item = |detail: String| Item::partition(&topic.name, report.partition).detail(detail);
        if let Some(offset) = report.damaged_at {
            let why = report
                .obstacle
                .map_or_else(String::new, |it| format!(" ({it})"));
            damaged.push(item(match offset {
                Offset::UNKNOWN => format!("on broker {broker}"),
                _ => format!("at offset {offset} on broker {broker}{why}"),
            }));
        }
        for SetAsideFile { path, lost } in report.set_aside {
            let file = format!("on broker {broker}: {path}");
            match lost.map(|it| (it.start, it.end.plus(-1))) {
                Some((first, last)) => {
                    gaps.push(item(format!("offsets {first} to {last}, {file}")))
                }
                None => files.push(item(file)),
            }
        }
    }
    vec![
        Finding::problem(
            "DAMAGED_LOGS",
            damaged,
            "part of a replica's log is damaged or missing, and is not served",
            "the broker repairs it from the other replicas: make sure that they run and that it can \
             reach their `http.listener`, and check its disk",
        ),
        Finding::problem(
            "LOST_RECORDS",
            gaps,
            "these offsets were damaged or missing on every replica, and consumers skip them",
            "write the records again if you have them, then remove the file to clear this",
        ),
        Finding::note(
            "FILES_SET_ASIDE",
            files,
            "a broker cut damaged bytes from a log when it started. Check its disk, and remove the \
             file once the replica is in sync",
        ),
    ]
}
