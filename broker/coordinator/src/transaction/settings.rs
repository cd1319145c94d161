//! Transaction coordinator configuration.

use std::time::Duration;

/// The transaction coordinator's settings. Each corresponds to a Kafka broker config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `transaction.max.timeout.ms`
    pub max_timeout: Duration,
    /// `transactional.id.expiration.ms`
    pub expiration: Duration,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`
    pub abort_interval: Duration,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`
    pub expiry_interval: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            max_timeout: Duration::from_secs(15 * 60),
            expiration: Duration::from_secs(7 * 24 * 3600),
            abort_interval: Duration::from_secs(10),
            expiry_interval: Duration::from_secs(3600),
        }
    }
}

impl Settings {
    pub(super) fn allows(&self, timeout_ms: i32) -> bool {
        let timeout = u64::try_from(timeout_ms).map(Duration::from_millis);
        timeout.is_ok_and(|timeout| !timeout.is_zero() && timeout <= self.max_timeout)
    }
}
