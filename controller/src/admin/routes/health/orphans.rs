//! Health checks for logs that the metadata does not account for: stray logs, which a broker no
//! longer uses but has kept on disk, and the logs of brokers whose data belongs to another
//! controller quorum.
//!
//! Invariant: while a broker holds records that the cluster does not serve, the health check
//! reports their location.

use kuorum_admin_api::{HealthNote, HealthReason};
use kuorum_metadata::MetadataImage;
use kuorum_metadata::ownership::FOREIGN_QUORUM_ADVICE;
use kuorum_metadata::rpc::internal::StrayLog;
use kuorum_protocol::BrokerId;

use super::reason::reason;
use crate::admin::Admin;

const STRAY_ADVICE: &str = "look at the records with `kuorum dump-log`, then delete the \
    directories or move them out of log.dirs";

/// Reports brokers whose data belongs to another controller quorum, and stray logs, which brokers
/// no longer use but have kept on disk. The brokers are asked for their stray logs only if this
/// controller is active.
pub(super) async fn check(
    admin: &Admin,
    image: &MetadataImage,
) -> (Vec<HealthReason>, Option<HealthNote>) {
    let mut foreign = admin
        .active
        .foreign_brokers()
        .list(admin.clock.now().monotonic);
    foreign.retain(|broker| !image.is_active(*broker));
    let strays = match admin.active.may_decide() {
        true => admin.broker_client.strays(image).await,
        false => Vec::new(),
    };
    report(&foreign, &strays)
}

fn report(
    foreign: &[BrokerId],
    strays: &[(BrokerId, StrayLog)],
) -> (Vec<HealthReason>, Option<HealthNote>) {
    let paths = |has_topic: bool| {
        strays
            .iter()
            .filter(move |(_, stray)| stray.topic_id.is_some() == has_topic)
            .map(|(broker, stray)| format!("broker-{broker}: {}", stray.path))
    };
    let mut reasons = vec![
        reason(
            "BROKERS_OF_ANOTHER_QUORUM",
            foreign.iter().map(|broker| format!("broker-{broker}")),
            "a broker refuses to join, because another controller quorum created its logs: the \
             controllers were probably formatted again",
            FOREIGN_QUORUM_ADVICE,
        ),
        reason(
            "STRAY_LOGS",
            paths(true),
            "a broker keeps records that the cluster does not serve and that may exist nowhere \
             else; its log says why",
            STRAY_ADVICE,
        ),
    ];
    reasons.retain(|reason| reason.count > 0);
    // A stray (unused) log without a topic id gets only a note, and does not make the cluster
    // unhealthy. Such a log is usually harmless: a power cut can leave a new log without its topic
    // id, and the broker then replicates the partition again from the leader.
    let unidentified = reason("UNIDENTIFIED_LOGS", paths(false), "", "");
    let note = (unidentified.count > 0).then(|| HealthNote {
        code: unidentified.code,
        count: unidentified.count,
        sample: unidentified.sample,
        meaning: format!("logs without a topic id were set aside: {STRAY_ADVICE}"),
    });
    (reasons, note)
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::TopicId;

    use super::*;

    #[test]
    fn strays_are_named_with_their_broker() {
        assert_eq!(report(&[], &[]), (Vec::new(), None));
        let stray = |path: &str, topic_id| {
            let path = path.to_owned();
            (BrokerId(2), StrayLog { path, topic_id })
        };
        let strays = [
            stray("/d/a-0.0-stray", Some(TopicId::ZERO)),
            stray("/d/b-0.1-stray", None),
        ];
        let (reasons, note) = report(&[], &strays);
        assert_eq!(reasons.len(), 1);
        assert_eq!(reasons[0].sample, ["broker-2: /d/a-0.0-stray"]);
        assert_eq!(note.unwrap().sample, ["broker-2: /d/b-0.1-stray"]);
    }
}
