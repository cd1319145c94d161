//! Limits the connections from one address, and the rate at which connections are accepted.
//!
//! Invariant: an address is remembered only while it has connections.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// The burst that the connection rate limit allows, expressed as a duration. After a quiet period,
/// this much time's worth of connections may be accepted at once.
const BURST: Duration = Duration::from_secs(1);

/// Limits on the number of connections per IP address and on the rate of new connections. Clones
/// share their counters, so that one limit can cover several listeners.
#[derive(Clone, Debug)]
pub struct ConnectionLimits {
    state: Arc<Mutex<State>>,
    listener_rate: Option<Arc<Mutex<Rate>>>,
}

#[derive(Debug, Default)]
struct State {
    per_ip: usize,
    overrides: HashMap<IpAddr, usize>,
    open: HashMap<IpAddr, usize>,
    rate: Rate,
}

#[derive(Debug, Default)]
struct Rate {
    interval: Duration,
    /// The rate limiter's virtual clock, which each accepted connection advances by `interval`.
    /// Connections are delayed when it runs too far ahead of the real time.
    paid_until: Option<Instant>,
}

impl Rate {
    fn new(per_second: u32) -> Self {
        Self {
            interval: Duration::from_secs(1) / per_second.max(1),
            paid_until: None,
        }
    }

    fn delay(&mut self, now: Instant) -> Duration {
        let paid_until = self.paid_until.map_or(now, |at| at.max(now)) + self.interval;
        self.paid_until = Some(paid_until);
        paid_until.saturating_duration_since(now + BURST)
    }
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
        let limits = Self {
            state: Arc::default(),
            listener_rate: None,
        };
        limits.update(per_ip, overrides, per_second);
        limits
    }

    /// Changes the limits for new connections. Open connections stay open.
    pub fn update(&self, per_ip: usize, overrides: HashMap<IpAddr, usize>, per_second: u32) {
        let canonical = |(ip, limit): (IpAddr, usize)| (ip.to_canonical(), limit);
        let mut state = self.state();
        state.per_ip = per_ip;
        state.overrides = overrides.into_iter().map(canonical).collect();
        state.rate = Rate::new(per_second);
    }

    /// Adds a limit on new connections per second for one listener. It applies in addition to the
    /// rate limit that all listeners share.
    #[must_use]
    pub fn with_listener_rate(mut self, per_second: Option<u32>) -> Self {
        self.listener_rate = per_second.map(|rate| Arc::new(Rate::new(rate).into()));
        self
    }

    /// Counts a connection from `ip`, or returns the limit that it would exceed.
    pub(crate) fn admit(&self, ip: IpAddr) -> Result<AddressPermit, usize> {
        let ip = ip.to_canonical();
        let mut state = self.state();
        let limit = *state.overrides.get(&ip).unwrap_or(&state.per_ip);
        if *state.open.get(&ip).unwrap_or(&0) >= limit {
            return Err(limit);
        }
        *state.open.entry(ip).or_default() += 1;
        let limits = self.clone();
        Ok(AddressPermit { limits, ip })
    }

    /// Counts a connection against the creation rate, and returns how long to delay it.
    pub(crate) fn delay(&self, now: Instant) -> Duration {
        let own = self
            .listener_rate
            .as_ref()
            .map(|rate| lock(rate).delay(now));
        self.state().rate.delay(now).max(own.unwrap_or_default())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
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
        let (start, ms) = (Instant::now(), Duration::from_millis);
        for (shared, own) in [(2, None), (2, Some(100)), (100, Some(2))] {
            let limits = ConnectionLimits::new(1, HashMap::new(), shared).with_listener_rate(own);
            for (at, delay) in [(0, 0), (0, 0), (0, 500), (500, 500), (9_000, 0)] {
                assert_eq!(limits.delay(start + ms(at)), ms(delay), "{own:?} {at}");
            }
        }
    }

    #[test]
    fn an_update_counts_the_open_connections() {
        let (limits, ip) = (ConnectionLimits::default(), IpAddr::from([10, 0, 0, 1]));
        let _open = limits.admit(ip);
        limits.update(1, HashMap::new(), 1);
        assert_eq!(limits.admit(ip).err(), Some(1));
    }
}
