//! Produce requests waiting for the high watermark, or for the controller to confirm leadership.
//!
//! Invariant: each waiter has a deadline and belongs to one leader epoch. The caller drains all
//! waiters before changing the epoch.

use std::collections::BTreeMap;

use kuorum_protocol::Monotonic;

/// A set of waiting requests, each identified by a value of type `T`. Each waits until an
/// increasing value of type `K`, such as the high watermark, reaches that request's target.
#[derive(Debug)]
pub struct Waiters<K, T> {
    parked: BTreeMap<(K, u64), Parked<T>>,
    next: u64,
}

#[derive(Debug)]
struct Parked<T> {
    deadline: Monotonic,
    token: T,
}

impl<K, T> Default for Waiters<K, T> {
    fn default() -> Self {
        Self {
            parked: BTreeMap::new(),
            next: 0,
        }
    }
}

impl<K: Copy + Ord, T> Waiters<K, T> {
    /// Adds the request identified by `token`. It waits until the tracked value, such as the high
    /// watermark, reaches `until`, or until `deadline` passes.
    pub fn park(&mut self, until: K, deadline: Monotonic, token: T) {
        self.parked
            .insert((until, self.next), Parked { deadline, token });
        self.next += 1;
    }

    /// Removes and returns, in order, the waiters whose target is at most `reached`, each with its
    /// target.
    pub fn release(&mut self, reached: K) -> Vec<(K, T)> {
        let waiting = self.parked.split_off(&(reached, u64::MAX));
        let done = std::mem::replace(&mut self.parked, waiting);
        done.into_iter()
            .map(|((until, _), parked)| (until, parked.token))
            .collect()
    }

    /// Removes and returns all waiters, in order.
    pub fn drain(&mut self) -> Vec<T> {
        std::mem::take(&mut self.parked)
            .into_values()
            .map(|parked| parked.token)
            .collect()
    }

    /// Removes and returns the waiters whose deadline has passed.
    pub fn expire(&mut self, now: Monotonic) -> Vec<T> {
        if self.next_deadline().is_none_or(|deadline| deadline > now) {
            return Vec::new();
        }
        let (late, waiting): (BTreeMap<_, _>, BTreeMap<_, _>) = std::mem::take(&mut self.parked)
            .into_iter()
            .partition(|(_, parked)| parked.deadline <= now);
        self.parked = waiting;
        late.into_values().map(|parked| parked.token).collect()
    }

    /// Returns the earliest deadline.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Monotonic> {
        self.parked.values().map(|parked| parked.deadline).min()
    }

    /// Returns the number of waiters.
    #[must_use]
    pub fn len(&self) -> usize {
        self.parked.len()
    }

    /// Returns whether there are no waiters.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.parked.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kuorum_protocol::Offset;

    use super::*;

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    fn parked() -> Waiters<Offset, &'static str> {
        let mut waiters = Waiters::default();
        waiters.park(Offset(20), at(5), "b");
        waiters.park(Offset(10), at(9), "a");
        waiters.park(Offset(20), at(7), "c");
        waiters.park(Offset(30), at(6), "d");
        waiters
    }

    #[test]
    fn released_in_order_up_to_and_with_the_high_watermark() {
        let mut waiters = parked();
        assert_eq!(waiters.release(Offset(9)), vec![]);
        assert_eq!(
            waiters.release(Offset(20)),
            vec![(Offset(10), "a"), (Offset(20), "b"), (Offset(20), "c")]
        );
        assert_eq!(waiters.len(), 1);
    }

    #[test]
    fn expired_by_deadline_whatever_they_wait_for() {
        let mut waiters = parked();
        assert_eq!(waiters.expire(at(4)), Vec::<&str>::new());
        assert_eq!(waiters.expire(at(6)), vec!["b", "d"]);
        assert_eq!(waiters.next_deadline(), Some(at(7)));
        assert_eq!(waiters.drain(), vec!["a", "c"]);
        assert!(waiters.is_empty());
    }
}
