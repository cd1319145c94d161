//! Why share-partitions have recently failed to deliver. This outlives the failed instances, so
//! that health can report a group whose members only retry.

use std::time::Duration;

use hashlink::LinkedHashMap;
use kuorum_coordinator::share::state::ShareKey;
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a failure is reported unless it repeats.
const LIFETIME: Duration = Duration::from_secs(15);
const CAPACITY: usize = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeliveryFailure {
    #[error("the partition's records cannot be read")]
    Log,
    #[error("the group's state in __share_group_state cannot be loaded or stored")]
    State,
    #[error("the leader has used up share.memory.max.bytes")]
    Memory,
}

#[derive(Debug, Default)]
pub struct Failures(Mutex<LinkedHashMap<ShareKey, (DeliveryFailure, Instant)>>);

impl Failures {
    pub fn note(&self, key: &ShareKey, failure: DeliveryFailure) {
        let mut failures = self.0.lock();
        failures.insert(key.clone(), (failure, Instant::now()));
        if failures.len() > CAPACITY {
            failures.pop_front();
        }
    }

    pub fn clear(&self, key: &ShareKey) {
        self.0.lock().remove(key);
    }

    pub fn recent(&self) -> Vec<(ShareKey, DeliveryFailure)> {
        let mut failures = self.0.lock();
        failures.retain(|_, (_, at)| at.elapsed() < LIFETIME);
        failures
            .iter()
            .map(|(key, (failure, _))| (key.clone(), *failure))
            .collect()
    }
}
