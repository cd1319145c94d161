//! The health check for clock skew. If any two clocks disagree, the controller cannot tell which
//! one is right, so the health report lists the clock of every node.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use kuorum_controller_core::quorum::ControllerId;
use kuorum_metadata::health::HealthCode;
use kuorum_metadata::rpc::presence::ClockSkew;
use kuorum_protocol::BrokerId;
use kuorum_protocol::time::MAX_SKEW_MS;

use super::Context;
use super::finding::{Finding, Item};

pub(super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    // Start with zero skew for every unfenced broker. A broker reports no skew if its clock agrees
    // with the clocks of all controllers.
    let unfenced = cx.image.brokers().filter(|broker| !broker.fenced);
    let mut skews = BTreeMap::from_iter(unfenced.map(|broker| (broker.id, ClockSkew::default())));
    let reports = cx.admin.active.broker_reports().into_iter();
    skews.extend(reports.map(|(id, report)| (id, report.clock_skew)));
    let items = clocks(&skews, cx.admin.quorum.status().id);
    vec![Finding::new(HealthCode::ClockSkew, items)]
}

/// Returns one health item per node, showing how far the node's clock is from a reference time. The
/// reference is the median of the clocks that the brokers use to expire data. Nodes whose clocks
/// are off come first, because the health report lists only a few items.
fn clocks(skews: &BTreeMap<BrokerId, ClockSkew>, active: ControllerId) -> Vec<Item> {
    if skews.values().all(|skew| *skew == ClockSkew::default()) {
        return Vec::new();
    }
    // Each broker reports how far other clocks are from its own time, so the reports of different
    // brokers have different baselines. Subtract the active controller's skew from each value, to
    // give all reports the same baseline.
    let base = |skew: &ClockSkew| {
        let found = skew.controllers.iter().find(|(id, _)| *id == active);
        found.map_or(0, |(_, seconds)| *seconds)
    };
    let expiry = |skew: &ClockSkew| skew.expiry.map_or(0, |expiry| expiry.seconds) - base(skew);
    let mut expiries = Vec::from_iter(skews.values().map(expiry));
    expiries.sort_unstable();
    let reference = expiries[(expiries.len() - 1) / 2];
    let distance = |seconds: i64| match seconds - reference {
        distance if distance.unsigned_abs() <= MAX_SKEW_MS / 1000 => 0,
        distance => distance,
    };
    let (mut items, mut controllers) = (Vec::new(), BTreeMap::new());
    for (id, skew) in skews {
        let own = distance(skew.own.unwrap_or(0) - base(skew));
        let kept = distance(expiry(skew));
        let remaining = skew.expiry.and_then(|expiry| expiry.remaining_seconds);
        let detail = match remaining.map(|seconds| seconds.div_ceil(60)) {
            Some(minutes) => format!("({own:+} s; expires by {kept:+} s for {minutes} min)"),
            None if kept != 0 => format!("({own:+} s; expires by {kept:+} s)"),
            None => format!("({own:+} s)"),
        };
        items.push((own != 0 || kept != 0, Item::broker(*id).detail(detail)));
        let seen = skew.controllers.iter();
        controllers.extend(seen.map(|(id, seconds)| (*id, distance(seconds - base(skew)))));
    }
    for (id, seconds) in controllers {
        let item = Item::controller(id).detail(format!("({seconds:+} s)"));
        items.push((seconds != 0, item));
    }
    items.sort_by_key(|(differs, _)| Reverse(*differs));
    items.into_iter().map(|(_, item)| item).collect()
}

#[cfg(test)]
mod tests {
    use kuorum_metadata::rpc::presence::ExpirySkew;

    use super::super::finding::unfiltered;
    use super::*;

    fn skew(own: i64, controllers: &[i64], expiry: i64) -> ClockSkew {
        ClockSkew {
            own: (own != 0).then_some(own),
            controllers: (1..).zip(controllers.iter().copied()).collect(),
            expiry: (expiry != 0).then_some(ExpirySkew {
                seconds: expiry,
                remaining_seconds: Some(3590),
            }),
        }
    }

    #[test]
    fn all_clocks_are_shown_and_those_that_differ_come_first() {
        let agrees = ClockSkew::default;
        for (skews, expected) in [
            (vec![agrees(), agrees()], ""),
            (
                vec![agrees(), skew(90, &[0], 0)],
                "broker-2 (+90 s), broker-1 (+0 s), controller-1 (+0 s)",
            ),
            (
                vec![skew(-900, &[0, 0, -899], -900)],
                "controller-1 (+900 s), controller-2 (+900 s), \
                 broker-1 (+0 s; expires by +0 s for 60 min), controller-3 (+0 s)",
            ),
            (
                vec![skew(0, &[0], -900), skew(0, &[901], 0)],
                "broker-1 (+901 s; expires by +0 s for 60 min), controller-1 (+901 s), \
                 broker-2 (+0 s)",
            ),
            (
                vec![agrees(), agrees(), skew(-900, &[0], -900)],
                "broker-3 (-900 s; expires by -900 s for 60 min), broker-1 (+0 s), \
                 broker-2 (+0 s), controller-1 (+0 s)",
            ),
        ] {
            let skews = (1..).map(BrokerId).zip(skews).collect();
            let finding = Finding::new(HealthCode::ClockSkew, clocks(&skews, 1));
            let notes = unfiltered(vec![finding]).notes.into_iter();
            let sample = Vec::from_iter(notes.flat_map(|note| note.sample));
            assert_eq!(sample.join(", "), expected);
        }
    }
}
