//! Reports replicas that are waiting for a repair, records that were missing from every replica,
//! and damaged files that brokers moved aside.

use kuorum_metadata::MetadataImage;
use kuorum_metadata::health::HealthCode;
use kuorum_metadata::rpc::damage::{DamageReport, SetAsideFile};
use kuorum_protocol::{BrokerId, Offset};

use super::Context;
use super::finding::{Finding, Item};

pub(super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    let answered = cx.brokers.each(|report| &report.damage);
    let mut reports = Vec::from_iter(answered.map(|(broker, report)| (broker, report.clone())));
    let impairments = cx.admin.active.impairments();
    for &broker in &cx.brokers.silent {
        // This broker sent no health report, so use its heartbeats. They name the damaged replicas,
        // but not the damaged offsets.
        let damaged = impairments.damaged().filter(|it| it.0 == broker);
        let mut known = Vec::from_iter(damaged.map(|(_, topic_id, partition)| DamageReport {
            topic_id,
            partition,
            damaged_at: Some(Offset::UNKNOWN),
            obstacle: None,
            set_aside: Vec::new(),
        }));
        if known.is_empty() {
            known = cx.admin.broker_client.led_damage(cx.image, broker);
        }
        reports.extend(known.into_iter().map(|report| (broker, report)));
    }
    findings(cx.image, reports)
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
        let item = |detail: String| {
            Item::partition(&topic.name, report.partition)
                .detail(detail)
                .on([broker])
        };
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
        Finding::new(HealthCode::DamagedLogs, damaged),
        Finding::new(HealthCode::LostRecords, gaps),
        Finding::new(HealthCode::FilesSetAside, files),
    ]
}
