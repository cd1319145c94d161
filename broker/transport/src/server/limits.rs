//! Limits the connections from one address, and the rate at which connections are accepted.
//!
//! Invariant: an address is remembered only while it has connections.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// After a quiet period, this much of the rate may be used at once.
const BURST: Duration = Duration::from_secs(1);

/// Connection limits that may span listeners. Clones share their counts.
#[derive(Clone, Debug)]
pub struct ConnectionLimits(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    per_ip: usize,
    overrides: HashMap<IpAddr, usize>,
    interval: Duration,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    open: HashMap<IpAddr, usize>,
    /// When the connections so far would have been accepted at exactly the permitted rate.
    paid_until: Option<Instant>,
}

impl Default for ConnectionLimits {
    fn default() -> Self {
        Self::new(usize::MAX, HashMap::new(), 5_000)
    }
}

impl ConnectionLimits {
    /// Creates limits from `max.connections.per.ip`, `max.connections.per.ip.overrides` and
    /// `max.connection.creation.rate`.
    pub fn new(per_ip: usize, overrides: HashMap<IpAddr, usize>, per_second: u32) -> Self {
        let canonical = |(ip, limit): (IpAddr, usize)| (ip.to_canonical(), limit);
        Self(Arc::new(Inner {
            per_ip,
            overrides: overrides.into_iter().map(canonical).collect(),
            interval: Duration::from_secs(1) / per_second.max(1),
            state: Mutex::default(),
        }))
    }

    /// Counts a connection from `ip`, or returns the limit that it would exceed.
    pub(crate) fn admit(&self, ip: IpAddr) -> Result<AddressPermit, usize> {
        let ip = ip.to_canonical();
        let limit = *self.0.overrides.get(&ip).unwrap_or(&self.0.per_ip);
        let mut state = self.state();
        if *state.open.get(&ip).unwrap_or(&0) >= limit {
            return Err(limit);
        }
        *state.open.entry(ip).or_default() += 1;
        let limits = self.clone();
        Ok(AddressPermit { limits, ip })
    }

    /// Counts a connection against the creation rate, and returns how long to delay it.
    pub(crate) fn delay(&self, now: Instant) -> Duration {
        let mut state = self.state();
        let paid_until = state.paid_until.map_or(now, |at| at.max(now)) + self.0.interval;
        state.paid_until = Some(paid_until);
        paid_until.saturating_duration_since(now + BURST)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One connection's share of its address's limit, released when dropped.
#[derive(Debug)]
pub(crate) struct AddressPermit {
    limits: ConnectionLimits,
    ip: IpAddr,
}

impl Drop for AddressPermit {
    fn drop(&mut self) {
        let mut state = self.limits.state();
        match state.open.get_mut(&self.ip) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(state.open.remove(&self.ip)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_limited_separately() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let overrides = [(ip("10.0.0.2"), 2), (ip("10.0.0.3"), 0)];
        let limits = ConnectionLimits::new(1, overrides.into(), 1);
        let mut permits = Vec::new();
        for (address, exceeded) in [
            ("10.0.0.1", None),
            ("::ffff:10.0.0.1", Some(1)),
            ("10.0.0.2", None),
            ("10.0.0.2", None),
            ("10.0.0.2", Some(2)),
            ("10.0.0.3", Some(0)),
        ] {
            let permit = limits.admit(ip(address));
            assert_eq!(permit.as_ref().err().copied(), exceeded, "{address}");
            permits.push(permit);
        }
        drop(permits);
        assert!(limits.state().open.is_empty());
    }

    #[test]
    fn connections_beyond_the_rate_are_delayed() {
        let (limits, start) = (ConnectionLimits::new(1, HashMap::new(), 2), Instant::now());
        let ms = Duration::from_millis;
        for (at, delay) in [(0, 0), (0, 0), (0, 500), (500, 500), (9_000, 0)] {
            assert_eq!(limits.delay(start + ms(at)), ms(delay), "{at}");
        }
    }
}
