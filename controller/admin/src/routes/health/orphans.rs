//! Health checks for logs that the metadata does not account for: stray logs, which a broker no
//! longer uses but has kept on disk, and the logs of brokers whose data belongs to another
//! controller quorum.
//!
//! Invariant: while a broker holds records that the cluster does not serve, the health check
//! reports their location.

use kuorum_metadata::health::HealthCode;
use kuorum_metadata::rpc::internal::StrayLog;
use kuorum_protocol::BrokerId;

use super::Context;
use super::finding::{Finding, Item};

/// Reports two kinds of orphaned data: brokers whose data belongs to another controller quorum, and
/// stray logs (logs that a broker no longer uses but has kept on disk).
pub(super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    let Context {
        admin,
        image,
        brokers,
    } = *cx;
    let mut foreign = admin
        .active
        .foreign_brokers()
        .list(admin.clock.now().monotonic);
    foreign.retain(|broker| !image.is_active(*broker));
    let strays = brokers.each(|report| &report.strays);
    let strays = Vec::from_iter(strays.map(|(broker, stray)| (broker, stray.clone())));
    report(&foreign, &strays)
}

fn report(foreign: &[BrokerId], strays: &[(BrokerId, StrayLog)]) -> Vec<Finding> {
    let paths = |has_topic: bool| {
        strays
            .iter()
            .filter(move |(_, stray)| stray.topic_id.is_some() == has_topic)
            .map(|(broker, stray)| Item::any_topic(format!("broker-{broker}: {}", stray.path)))
    };
    vec![
        Finding::new(
            HealthCode::BrokersOfAnotherQuorum,
            foreign.iter().copied().map(Item::broker),
        ),
        Finding::new(HealthCode::StrayLogs, paths(true)),
        // Usually harmless: a power cut can leave a new log without its topic id, and the broker
        // then replicates the partition again from the leader.
        Finding::new(HealthCode::UnidentifiedLogs, paths(false)),
    ]
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::TopicId;

    use super::super::finding::unfiltered;
    use super::*;

    #[test]
    fn strays_are_named_with_their_broker() {
        assert_eq!(unfiltered(report(&[], &[])), unfiltered([]));
        let stray = |path: &str, topic_id| {
            let path = path.to_owned();
            (BrokerId(2), StrayLog { path, topic_id })
        };
        let strays = [
            stray("/d/a-0.0-stray", Some(TopicId::ZERO)),
            stray("/d/b-0.1-stray", None),
        ];
        let health = unfiltered(report(&[], &strays));
        assert_eq!(health.reasons.len(), 1);
        assert_eq!(health.reasons[0].sample, ["broker-2: /d/a-0.0-stray"]);
        assert_eq!(health.notes[0].sample, ["broker-2: /d/b-0.1-stray"]);
    }
}
