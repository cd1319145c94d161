//! Detects a cluster with too few brokers for `__consumer_offsets` or `__transaction_state`.
//!
//! This is only a health note until a client needs the topic. While clients wait for it, the
//! cluster is unhealthy.

use std::time::Duration;

use kuorum_admin_api::{HealthNote, HealthReason};
use kuorum_metadata::MetadataImage;
use kuorum_metadata::control::Command;
use kuorum_metadata::image::configs::{
    CONSUMER_OFFSETS, TRANSACTION_STATE, replication_factor_key,
};
use kuorum_protocol::Monotonic;
use parking_lot::Mutex;

/// After an attempt to create a missing `__consumer_offsets` or `__transaction_state`, clients are
/// assumed to be waiting for that topic for this long.
const WAITING: Duration = Duration::from_secs(5 * 60);

/// For `__consumer_offsets` and `__transaction_state`: the topic's name, the health problem code
/// used if there are too few brokers to create it, and a description of what clients cannot do
/// without it.
const TOPICS: [(&str, &str, &str); 2] = [
    (
        CONSUMER_OFFSETS,
        "TOO_FEW_BROKERS_FOR_GROUPS",
        "consumers with a group.id cannot subscribe or commit",
    ),
    (
        TRANSACTION_STATE,
        "TOO_FEW_BROKERS_FOR_TRANSACTIONS",
        "producers with a transactional.id cannot start",
    ),
];

/// When the creation of each coordinator topic was last requested.
#[derive(Debug, Default)]
pub(crate) struct Demand(Mutex<[Option<Monotonic>; TOPICS.len()]>);

impl Demand {
    /// Notes the time if `command` tries to create `__consumer_offsets` or `__transaction_state`.
    /// Brokers send such a command whenever a client looks for a coordinator and the topic is
    /// missing, so it shows that a client is waiting.
    pub(crate) fn observe(&self, command: &Command, now: Monotonic) {
        let Command::CreateTopics(create) = command else {
            return;
        };
        for (last, (name, ..)) in self.0.lock().iter_mut().zip(TOPICS) {
            if !create.validate_only && create.topics.iter().any(|topic| topic.name == name) {
                *last = Some(now);
            }
        }
    }

    /// Reports `__consumer_offsets` and `__transaction_state` if they do not exist and there are
    /// too few brokers to create them.
    pub(crate) fn health(
        &self,
        image: &MetadataImage,
        now: Monotonic,
    ) -> (Vec<HealthReason>, Vec<HealthNote>) {
        let (mut reasons, mut notes) = (Vec::new(), Vec::new());
        let brokers = image.brokers().count() as i64;
        let requested = *self.0.lock();
        for (last, (topic, code, effect)) in requested.into_iter().zip(TOPICS) {
            let key = replication_factor_key(topic);
            let factor = image.cluster_number(key);
            if image.topic(topic).is_some() || brokers == 0 || brokers >= factor {
                continue;
            }
            let cause = format!(
                "{effect}: {topic} cannot be created with {factor} replicas ({key}) on {brokers} \
                 broker(s)"
            );
            let cure = format!(
                "add brokers, or run `kuorum configs --entity-type brokers --entity-default \
                 --alter --add-config {key}={brokers}`"
            );
            let (code, sample) = (code.to_owned(), vec![topic.to_owned()]);
            match last.is_some_and(|last| now.since(last) < WAITING) {
                true => reasons.push(HealthReason {
                    code,
                    count: 1,
                    sample,
                    cause,
                    cure,
                }),
                false => notes.push(HealthNote {
                    code,
                    count: 1,
                    sample,
                    meaning: format!("{cause}. If you need them, {cure}"),
                }),
            }
        }
        (reasons, notes)
    }
}
