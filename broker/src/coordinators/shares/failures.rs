//! Why share-partitions have recently failed to deliver. This outlives the failed instances, so
//! that health can report a group whose members only retry.

use std::time::Duration;

use hashlink::LinkedHashMap;
use kuorum_coordinator::share::state::ShareKey;
use kuorum_metadata::rpc::health::Omission;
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
pub struct Failures {
    recent: Mutex<LinkedHashMap<ShareKey, (DeliveryFailure, Instant)>>,
    /// When the last failure happened that was evicted to make room.
    evicted: Mutex<Option<Instant>>,
}

impl Failures {
    pub fn note(&self, key: &ShareKey, failure: DeliveryFailure) {
        let mut failures = self.recent.lock();
        failures.insert(key.clone(), (failure, Instant::now()));
        if failures.len() > CAPACITY {
            *self.evicted.lock() = failures.pop_front().map(|(_, (_, at))| at);
        }
    }

    /// Says so if a failure was evicted that would still be reported.
    pub fn omission(&self) -> Option<Omission> {
        let is_recent = self
            .evicted
            .lock()
            .is_some_and(|at| at.elapsed() < LIFETIME);
        is_recent.then(|| Omission {
            what: format!(
                "delivery failures are known for only {CAPACITY} partitions of share groups"
            ),
            may_hide_problem: false,
        })
    }

    pub fn clear(&self, key: &ShareKey) {
        self.recent.lock().remove(key);
    }

    pub fn recent(&self) -> Vec<(ShareKey, DeliveryFailure)> {
        let mut failures = self.recent.lock();
        failures.retain(|_, (_, at)| at.elapsed() < LIFETIME);
        failures
            .iter()
            .map(|(key, (failure, _))| (key.clone(), *failure))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::TopicId;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_evicted_failure_is_noted_until_it_would_have_expired() {
        let failures = Failures::default();
        for partition in 0..=CAPACITY as i32 {
            assert_eq!(failures.omission(), None);
            failures.note(
                &ShareKey::new("g", TopicId::ZERO, partition),
                DeliveryFailure::Log,
            );
        }
        assert!(failures.omission().is_some());
        tokio::time::advance(LIFETIME).await;
        assert_eq!(failures.omission(), None);
    }
}
