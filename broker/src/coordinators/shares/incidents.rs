//! Counts the recently expired record locks and the discarded records of share groups. The counts
//! are kept after a share-partition is unloaded, so that the health report still covers a group
//! whose members have left.

use std::time::Duration;

use hashlink::LinkedHashMap;
use kuorum_coordinator::share::partition::Incidents;
use kuorum_coordinator::share::state::ShareKey;
use kuorum_metadata::rpc::health::Omission;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

/// Expired record locks are reported for this long after the most recent expiry.
/// `DISCARDS_LIFETIME` is the equivalent for discarded records.
const LOCKS_LIFETIME: Duration = Duration::from_secs(5 * 60);
const DISCARDS_LIFETIME: Duration = Duration::from_secs(24 * 3600);
/// The least time between two log lines about the same kind of incident in one share-partition.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
const CAPACITY: usize = 10_000;

#[derive(Debug, Default)]
pub struct RecentIncidents {
    counts: Mutex<LinkedHashMap<ShareKey, Counts>>,
    /// Until when the counts that were evicted to make room would have been reported.
    evicted_until: Mutex<Option<Instant>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    expired_locks: Count,
    discarded: Count,
}

/// A counter that returns to zero if nothing is added to it before `until`.
#[derive(Clone, Copy, Debug, Default)]
struct Count {
    value: u64,
    until: Option<Instant>,
    next_log: Option<Instant>,
}

impl Count {
    fn get(&self, now: Instant) -> u64 {
        self.until
            .filter(|until| now < *until)
            .map_or(0, |_| self.value)
    }

    /// Adds `count`, and keeps the total for another `lifetime`. Returns whether a log line is due.
    fn add(&mut self, count: u64, lifetime: Duration, now: Instant) -> bool {
        if count == 0 {
            return false;
        }
        (self.value, self.until) = (self.get(now) + count, Some(now + lifetime));
        let is_due = self.next_log.is_none_or(|next| next <= now);
        if is_due {
            self.next_log = Some(now + LOG_INTERVAL);
        }
        is_due
    }
}

impl RecentIncidents {
    pub fn add(&self, key: &ShareKey, topic: &str, incidents: Incidents) {
        if incidents == Incidents::default() {
            return;
        }
        let (mut all, now) = (self.counts.lock(), Instant::now());
        let mut counts = all.remove(key).unwrap_or_default();
        let (group, partition) = (&*key.group, key.partition);
        if counts
            .expired_locks
            .add(incidents.expired_locks, LOCKS_LIFETIME, now)
        {
            warn!(
                group,
                topic,
                partition,
                records = incidents.expired_locks,
                "a share group's member did not acknowledge records before their locks expired"
            );
        }
        if counts
            .discarded
            .add(incidents.discarded, DISCARDS_LIFETIME, now)
        {
            let first = incidents.first_discarded.map(|offset| offset.0);
            warn!(
                group,
                topic,
                partition,
                records = incidents.discarded,
                first,
                "a share group without a dead-letter topic discarded failed records"
            );
        }
        all.insert(key.clone(), counts);
        if all.len() > CAPACITY
            && let Some((_, evicted)) = all.pop_front()
        {
            let mut until = self.evicted_until.lock();
            *until = (*until)
                .max(evicted.expired_locks.until)
                .max(evicted.discarded.until);
        }
    }

    /// Says so if counts were evicted that would still be reported.
    pub fn omission(&self) -> Option<Omission> {
        let is_recent = *self.evicted_until.lock() > Some(Instant::now());
        is_recent.then(|| Omission {
            what: format!("expired locks and discarded records are known for only {CAPACITY} partitions of share groups"),
            may_hide_problem: true,
        })
    }

    pub fn get(&self, key: &ShareKey) -> Incidents {
        let (counts, now) = (
            self.counts.lock().get(key).copied().unwrap_or_default(),
            Instant::now(),
        );
        Incidents {
            expired_locks: counts.expired_locks.get(now),
            discarded: counts.discarded.get(now),
            first_discarded: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_ends_a_lifetime_after_its_last_addition() {
        let (mut count, start) = (Count::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let logged = [0, 9, 200].map(|seconds| count.add(2, LOCKS_LIFETIME, at(seconds)));
        assert_eq!(logged, [true, false, true]);
        assert_eq!([499, 500].map(|seconds| count.get(at(seconds))), [6, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_evicted_count_is_noted_until_it_would_have_ended() {
        let recent = RecentIncidents::default();
        let incidents = Incidents {
            expired_locks: 1,
            ..Incidents::default()
        };
        for partition in 0..=CAPACITY as i32 {
            assert_eq!(recent.omission(), None);
            let key = ShareKey::new("g", kuorum_protocol::TopicId::ZERO, partition);
            recent.add(&key, "t", incidents);
        }
        assert!(recent.omission().is_some());
        tokio::time::advance(LOCKS_LIFETIME).await;
        assert_eq!(recent.omission(), None);
    }
}
