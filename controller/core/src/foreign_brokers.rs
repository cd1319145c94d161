//! Tracks brokers that contact this controller although their logs belong to another quorum.
//!
//! The list is in memory only. Such brokers retry every few seconds, so a restarted controller soon
//! sees them again, and stopped brokers expire.

use std::collections::BTreeMap;
use std::time::Duration;

use kuorum_metadata::rpc::health::Omission;
use kuorum_protocol::{BrokerId, Monotonic};
use parking_lot::Mutex;

/// How long a broker is remembered after its last request.
const EXPIRY: Duration = Duration::from_secs(15);
const MAX_BROKERS: usize = 1_024;

/// The brokers whose logs belong to another quorum, each with the time of its last request.
#[derive(Debug, Default)]
pub struct ForeignBrokers(Mutex<BTreeMap<BrokerId, Monotonic>>);

impl ForeignBrokers {
    /// Notes a request from a broker whose logs belong to another quorum.
    pub fn insert(&self, broker: BrokerId, now: Monotonic) {
        let mut brokers = self.0.lock();
        brokers.retain(|_, seen| now.since(*seen) < EXPIRY);
        if brokers.len() < MAX_BROKERS || brokers.contains_key(&broker) {
            brokers.insert(broker, now);
        }
    }

    /// Forgets a broker that has joined this quorum.
    pub fn remove(&self, broker: BrokerId) {
        self.0.lock().remove(&broker);
    }

    /// Says so if further brokers would not be remembered.
    pub fn omission(&self, now: Monotonic) -> Option<Omission> {
        (self.list(now).len() >= MAX_BROKERS).then(|| Omission {
            what: format!(
                "only {MAX_BROKERS} brokers of another quorum are listed, and there may be more"
            ),
            may_hide_problem: false,
        })
    }

    /// The brokers that were seen recently.
    pub fn list(&self, now: Monotonic) -> Vec<BrokerId> {
        let mut brokers = self.0.lock();
        brokers.retain(|_, seen| now.since(*seen) < EXPIRY);
        brokers.keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_list_says_so() {
        for (count, is_full) in [(MAX_BROKERS - 1, false), (MAX_BROKERS + 1, true)] {
            let (brokers, now) = (ForeignBrokers::default(), Monotonic::default());
            (0..count as i32).for_each(|id| brokers.insert(BrokerId(id), now));
            assert_eq!(brokers.omission(now).is_some(), is_full);
        }
    }
}
