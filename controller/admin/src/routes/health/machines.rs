//! Notes about the nodes' machines and links, which the cluster tolerates until a second fault.

use std::collections::BTreeMap;

use kuorum_controller_core::quorum::{ControllerId, advice_for_slow_writes, controller_name};
use kuorum_metadata::health::HealthCode;
use kuorum_metadata::rpc::presence::NodeReport;
use kuorum_protocol::BrokerId;
use kuorum_rules::impairments::is_slow_disk;

use super::Context;
use super::finding::{Finding, Item};

pub(super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    let quorum = &cx.admin.quorum;
    let (mut controllers, mut brokers) = (quorum.node_reports(), cx.admin.active.broker_reports());
    for report in controllers.values_mut().chain(brokers.values_mut()) {
        report.unreachable.retain(|id| !quorum.was_just_down(*id));
    }
    findings(&controllers, &brokers)
}

fn findings(
    controllers: &BTreeMap<ControllerId, NodeReport>,
    brokers: &BTreeMap<BrokerId, NodeReport>,
) -> Vec<Finding> {
    let nodes = || {
        let controllers = controllers
            .iter()
            .map(move |(id, it)| (Item::controller(*id), it));
        controllers.chain(brokers.iter().map(|(id, it)| (Item::broker(*id), it)))
    };
    let links = nodes().filter_map(|(node, report)| {
        // Another check reports the controllers that are down.
        let up = report
            .unreachable
            .iter()
            .filter(|id| controllers.contains_key(id));
        let names = Vec::from_iter(up.copied().map(controller_name)).join(", ");
        (!names.is_empty()).then(|| node.detail(format!("cannot reach {names}")))
    });
    let lookups = nodes()
        .filter_map(|(node, it)| Some(node.detail(format!("({})", it.lookup_problem.as_ref()?))));
    let disks = controllers.iter().filter_map(|(id, report)| {
        let others = controllers.iter().filter(|(other, _)| *other != id);
        let others = others.filter_map(|(_, it)| it.write_ms);
        let lasting = report.write_ms.filter(|ms| is_slow_disk(*ms, others));
        let ms = report.slow_write_ms.or(lasting)?;
        Some(Item::controller(*id).detail(format!("({ms} ms)")))
    });
    let slowest = controllers.values().filter_map(|it| it.slow_write_ms).max();
    let mut disks = Finding::new(HealthCode::SlowQuorumDisk, disks);
    if let Some(ms) = slowest {
        disks = disks.remedy(advice_for_slow_writes(ms));
    }
    vec![
        Finding::new(HealthCode::ControllerLinkDown, links),
        Finding::new(HealthCode::SlowNameLookups, lookups),
        disks,
        Finding::new(
            HealthCode::LogBlocked,
            nodes().filter_map(|(node, it)| it.log_blocked.then_some(node)),
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::super::finding::unfiltered;
    use super::*;

    #[test]
    fn a_controller_whose_writes_are_much_slower_than_the_others_is_named() {
        for (times, expected) in [
            ([2, 150, 3], &["controller-2 (150 ms)"][..]),
            ([2, 99, 3], &[]),
            ([140, 150, 160], &[]),
        ] {
            let reports = times.map(|ms| NodeReport {
                write_ms: Some(ms),
                ..NodeReport::default()
            });
            let notes = unfiltered(findings(&(1..).zip(reports).collect(), &[].into())).notes;
            let named: Vec<_> = notes.into_iter().flat_map(|it| it.sample).collect();
            assert_eq!(named, expected, "{times:?}");
        }
    }

    #[test]
    fn each_note_names_its_node() {
        let controller = NodeReport {
            unreachable: vec![3],
            slow_write_ms: Some(900),
            ..NodeReport::default()
        };
        let broker = NodeReport {
            unreachable: vec![2, 3],
            lookup_problem: Some("slow".to_owned()),
            log_blocked: true,
            ..NodeReport::default()
        };
        let controllers = [(1, NodeReport::default()), (2, controller)].into();
        let notes = unfiltered(findings(&controllers, &[(BrokerId(7), broker)].into())).notes;
        let lines = notes
            .iter()
            .map(|it| format!("{} {}", it.code, it.sample.join("; ")));
        assert_eq!(
            Vec::from_iter(lines),
            [
                "CONTROLLER_LINK_DOWN broker-7 cannot reach controller-2",
                "SLOW_NAME_LOOKUPS broker-7 (slow)",
                "SLOW_QUORUM_DISK controller-2 (900 ms)",
                "LOG_BLOCKED broker-7",
            ]
        );
        assert!(
            notes[2]
                .meaning
                .contains("quorum.election.timeout.max.ms to at least 2000")
        );
    }
}
