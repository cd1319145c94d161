//! Reports what limits leave out of the metrics and of the health report.

use kuorum_metadata::health::HealthCode;
use kuorum_metadata::rpc::health::Omission;
use kuorum_rules::archive::unsaved_deletions_omission;

use super::Context;
use super::finding::{Finding, Item};

pub(super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    let of_brokers = cx.brokers.each(|report| &report.omissions);
    let of_brokers = of_brokers.map(|(id, omission)| (Item::broker(id), omission.clone()));
    let (admin, now) = (cx.admin, cx.admin.clock.now());
    let own = [
        admin.archive.status().omission(),
        admin.active.foreign_brokers().omission(now.monotonic),
        unsaved_deletions_omission(cx.image, now.wall),
    ];
    let me = Item::controller(admin.config.node_id);
    let own = own
        .into_iter()
        .flatten()
        .map(|omission| (me.clone(), omission));
    vec![finding(of_brokers.chain(own).collect())]
}

fn finding(mut found: Vec<(Item, Omission)>) -> Finding {
    found.sort_by_key(|(_, omission)| !omission.may_hide_problem);
    let may_hide_problem = found.iter().any(|(_, omission)| omission.may_hide_problem);
    let items = found
        .into_iter()
        .map(|(node, omission)| node.detail(format!("({})", omission.what)));
    let finding = Finding::new(HealthCode::MonitoringIncomplete, items);
    match may_hide_problem {
        true => finding,
        false => finding.informational(),
    }
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::BrokerId;

    use super::super::finding::unfiltered;
    use super::*;

    #[test]
    fn an_omission_that_may_hide_a_problem_comes_first_and_raises_an_alert() {
        let rows: [(&[bool], _, _); 2] = [
            (&[false], "info", "broker-1 (3 items)"),
            (&[false, true], "notice", "broker-2 (3 items)"),
        ];
        for (may_hide_problem, severity, first) in rows {
            let found = (1..).zip(may_hide_problem).map(|(id, hides)| {
                (
                    Item::broker(BrokerId(id)),
                    Omission::of(3, "items", *hides).unwrap(),
                )
            });
            let health = unfiltered([finding(found.collect())]);
            let note = &health.notes[0];
            assert_eq!(
                (note.severity.as_deref(), &*note.sample[0]),
                (Some(severity), first)
            );
            assert!(health.healthy);
        }
    }
}
