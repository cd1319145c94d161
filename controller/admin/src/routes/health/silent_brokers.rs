//! Reports the running brokers whose health reports are missing or incomplete. The other health
//! checks do not report a missing answer.

use kuorum_controller_core::broker_client::HealthReports;
use kuorum_metadata::health::HealthCode;

use super::Context;
use super::finding::{Finding, Item};

pub(super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    vec![finding(cx.brokers)]
}

pub(super) fn finding(brokers: &HealthReports) -> Finding {
    let mut items = Vec::from_iter(brokers.silent.iter().copied().map(Item::broker));
    let mut without_groups = Vec::new();
    for (id, report) in &brokers.answered {
        if !report.unfinished.is_empty() {
            let parts = report.unfinished.join(", ");
            items.push(Item::broker(*id).detail(format!("(missing: {parts})")));
        } else if report.group_notes.is_none() {
            without_groups.push(Item::broker(*id).detail("(missing: groups)"));
        }
    }
    // If only the group information is missing from the brokers' reports, report a note instead of
    // a problem. The missing information cannot conceal a problem. Findings about consumer groups
    // are never more than notes, and share groups with an unknown state have their own health code.
    match items.is_empty() {
        true => Finding::new(HealthCode::BrokersNotInspected, without_groups).informational(),
        false => Finding::new(
            HealthCode::BrokersNotInspected,
            items.into_iter().chain(without_groups),
        ),
    }
}

#[cfg(test)]
mod tests {
    use kuorum_controller_core::broker_client::BrokerReport;
    use kuorum_protocol::BrokerId;

    use super::super::finding::unfiltered;
    use super::*;

    #[test]
    fn a_missing_report_is_never_healthy() {
        // Columns:
        // - `silent`: the ids of the brokers that did not answer.
        // - `unfinished`: the parts that are missing from broker 1's health report.
        // - `has_groups`: whether broker 1's report covers its groups.
        // - `expected`: the number of problems and the number of notes in the result.
        let rows: [(&[i32], &[&str], bool, _); 4] = [
            (&[], &[], true, (0, 0)),
            (&[2], &[], true, (1, 0)),
            (&[], &["stray logs"], true, (1, 0)),
            (&[], &[], false, (0, 1)),
        ];
        for row @ (silent, unfinished, has_groups, expected) in rows {
            let report = BrokerReport {
                unfinished: unfinished.iter().map(ToString::to_string).collect(),
                group_notes: has_groups.then(Vec::new),
                ..BrokerReport::default()
            };
            let health = unfiltered([finding(&HealthReports {
                answered: [(BrokerId(1), report)].into(),
                silent: silent.iter().copied().map(BrokerId).collect(),
            })]);
            assert_eq!(
                (health.reasons.len(), health.notes.len()),
                expected,
                "{row:?}"
            );
        }
    }
}
