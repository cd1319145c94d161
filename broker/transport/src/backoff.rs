//! Exponential retry backoff with an upper limit. Jitter keeps clients that fail together from
//! retrying together.
//!
//! Invariant: the delays are deterministic, because the caller supplies the randomness.

use std::time::Duration;

/// An exponential backoff with ±20% jitter, as in Kafka's clients (KIP-580).
#[derive(Clone, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    tries: u32,
}

impl Backoff {
    /// Creates a backoff whose delay starts at `first` and doubles up to `max`.
    pub fn new(first: Duration, max: Duration) -> Self {
        Self {
            first,
            max,
            tries: 0,
        }
    }

    /// Returns the next delay. `random` selects the jitter.
    pub fn next_wait(&mut self, random: u64) -> Duration {
        let factor = 1_u32 << self.tries.min(20);
        self.tries = self.tries.saturating_add(1);
        let plain = self.first.saturating_mul(factor).min(self.max);
        let share = 0.8 + 0.4 * (random as f64 / u64::MAX as f64);
        plain.mul_f64(share).min(self.max)
    }

    /// Resets the delay to `first` after a success.
    pub fn reset(&mut self) {
        self.tries = 0;
    }

    /// Returns the number of delays issued since the last reset.
    pub fn tries(&self) -> u32 {
        self.tries
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grows_twofold_up_to_the_limit() {
        let ms = Duration::from_millis;
        let mut backoff = Backoff::new(ms(50), ms(1000));
        let middle = u64::MAX / 2;
        let waits: Vec<u128> = (0..7)
            .map(|_| backoff.next_wait(middle).as_millis())
            .collect();
        for (wait, plain) in waits.iter().zip([50, 100, 200, 400, 800, 1000, 1000]) {
            assert!(wait.abs_diff(plain) <= 1, "{waits:?}");
        }
        backoff.reset();
        assert_eq!(backoff.next_wait(0), ms(40));
        assert_eq!(backoff.next_wait(u64::MAX), ms(120));
        for _ in 0..100 {
            assert!(backoff.next_wait(u64::MAX) <= ms(1000));
        }
    }
}
