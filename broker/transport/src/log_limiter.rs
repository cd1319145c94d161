//! Rate-limits log lines about misbehaving peers, and counts the suppressed lines.
//!
//! Invariant: memory use is constant, regardless of the number of peers.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// The number of slots that (address, reason) pairs are hashed into. Separate slots keep one noisy
/// address from suppressing the others, and the fixed count bounds memory.
const SLOTS: usize = 256;

/// The minimum interval between repeated log lines about one address.
const INTERVAL: Duration = Duration::from_secs(10);

/// A rate limiter for log lines about peers. It allows one line per interval for each combination
/// of IP address and reason.
#[derive(Debug)]
pub struct LogLimiter {
    slots: Mutex<[Slot; SLOTS]>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Slot {
    logged_at: Option<Instant>,
    suppressed: u64,
}

impl Default for LogLimiter {
    fn default() -> Self {
        Self::new()
    }
}

impl LogLimiter {
    pub fn new() -> Self {
        Self {
            slots: Mutex::new([Slot::default(); SLOTS]),
        }
    }

    /// Returns `None` if a line about `reason` and `address` must be suppressed now. Otherwise
    /// returns the number of lines suppressed since the last one was logged. Reasons that differ
    /// only in their digits count as the same reason.
    pub fn admit(&self, address: IpAddr, reason: &str, now: Instant) -> Option<u64> {
        let mut slots = self.slots.lock().unwrap_or_else(PoisonError::into_inner);
        let slot = &mut slots[slot_of(address, reason)];
        if slot
            .logged_at
            .is_some_and(|at| now.duration_since(at) < INTERVAL)
        {
            slot.suppressed += 1;
            return None;
        }
        slot.logged_at = Some(now);
        Some(std::mem::take(&mut slot.suppressed))
    }
}

fn slot_of(address: IpAddr, reason: &str) -> usize {
    let mut hasher = DefaultHasher::new();
    address.hash(&mut hasher);
    for byte in reason.bytes().filter(|byte| !byte.is_ascii_digit()) {
        hasher.write_u8(byte);
    }
    (hasher.finish() % SLOTS as u64) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_per_interval() {
        let limiter = LogLimiter::new();
        let (one, two) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        // Each row is (address, reason, time, expected result). The result is `None` if the line is
        // suppressed, and otherwise the number of lines suppressed before it.
        let rows = [
            (one, "8 bytes too many", 0, Some(0)),
            (one, "9 bytes too many", 9, None),
            (one, "it speaks HTTP", 9, Some(0)),
            (two, "8 bytes too many", 9, Some(0)),
            (one, "8 bytes too many", 10, Some(1)),
        ];
        for (address, reason, seconds, expected) in rows {
            let admitted = limiter.admit(address, reason, after(seconds));
            assert_eq!(admitted, expected, "{address} {reason} {seconds}");
        }
    }
}
