//! Adapts the size of a fetcher's responses to the link to its leader.

use std::time::Duration;

use super::TARGET_RESPONSE_TIME;

/// The minimum fetch size. A larger batch is still returned whole.
const MIN_FETCH_BYTES: usize = 64 * 1024;

/// The adaptive fetch size: about as much as the leader's disk and network link deliver in
/// [`TARGET_RESPONSE_TIME`].
#[derive(Clone, Copy, Debug)]
pub(super) struct FetchSize {
    pub(super) bytes: usize,
    /// `replica.fetch.response.max.bytes`.
    most: usize,
}

impl FetchSize {
    pub(super) fn new(most: usize) -> Self {
        Self { bytes: most, most }
    }

    /// Whether a response was so full, or so large and slow, that other records may have had to
    /// wait for the next one. The arguments are those of [`Self::learn`].
    pub(super) fn is_saturated_by(&self, came: usize, took: Duration, parked: Duration) -> bool {
        came >= self.bytes / 2 || (came >= MIN_FETCH_BYTES && took > parked + TARGET_RESPONSE_TIME)
    }

    /// Adjusts the fetch size after a response: halves it if the response was slow, and doubles it
    /// if the response was fast and at least half full. `came` is the response size in bytes,
    /// `took` is the request's duration, and `parked` is how long the leader was allowed to wait
    /// for data.
    pub(super) fn learn(&mut self, came: usize, took: Duration, parked: Duration) {
        if took > parked + TARGET_RESPONSE_TIME {
            // First lower the limit to the size of this response. Halving a limit that the response
            // did not reach might not make the next response smaller.
            if came >= MIN_FETCH_BYTES {
                self.bytes = self.bytes.min(came);
            }
            self.bytes = (self.bytes / 2).max(MIN_FETCH_BYTES).min(self.most);
        } else if took < TARGET_RESPONSE_TIME / 2 && came >= self.bytes / 2 {
            self.bytes = self.bytes.saturating_mul(2).min(self.most);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_full_or_a_large_and_slow_response_shows_saturation() {
        let (fetch_size, parked) = (FetchSize::new(10 << 20), Duration::from_millis(500));
        for row @ (came, millis, expected) in [
            (0, 500, false),
            (1_000, 4_000, false),
            (1 << 20, 100, false),
            (1 << 20, 4_000, true),
            (6 << 20, 100, true),
        ] {
            let found = fetch_size.is_saturated_by(came, Duration::from_millis(millis), parked);
            assert_eq!(found, expected, "{row:?}");
        }
    }

    #[test]
    fn the_fetch_size_adapts_to_the_link() {
        let (most, parked) = (10 << 20, Duration::from_millis(500));
        let mut fetch_size = FetchSize::new(most);
        // Each row is a series of identical responses: how many there are, the divisor that gives their
        // size from the current fetch size, the milliseconds that each takes, and the fetch size
        // expected afterwards.
        for (times, share, millis, then) in [
            (1, 1, 40_000, most / 2),
            (1, 1_000, 2_000, most / 4),
            (1, 4, 9_000, most / 32),
            (20, 1, 2_000, MIN_FETCH_BYTES),
            (5, 100, 400, MIN_FETCH_BYTES),
            (5, 1, 1_400, MIN_FETCH_BYTES),
            (1, 1, 100, 2 * MIN_FETCH_BYTES),
            (20, 1, 100, most),
        ] {
            for _ in 0..times {
                let took = Duration::from_millis(millis);
                fetch_size.learn(fetch_size.bytes / share, took, parked);
            }
            assert_eq!(
                fetch_size.bytes, then,
                "{times} times {share} in {millis} ms"
            );
        }
        let mut small = FetchSize::new(1_000);
        small.learn(1_000, Duration::from_secs(9), parked);
        assert_eq!(small.bytes, 1_000, "what is configured is never exceeded");
    }
}
