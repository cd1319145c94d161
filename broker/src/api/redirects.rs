//! Limits how often an isolated leader redirects a consumer. A redirect is an error that makes the
//! consumer look for another leader.
//!
//! If the isolated leader has not been replaced, the consumer comes straight back after each
//! redirect. A consumer that is waiting to reach the end of a partition would then never see the
//! end. So a connection gets ordinary responses between two redirects.

use std::mem::take;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The least time between two redirects (errors that make a consumer look for another leader) on
/// one connection. It is well above librdkafka's `fetch.error.backoff.ms`, so that a redirected
/// partition is fetched again in between.
pub const REDIRECT_INTERVAL: Duration = Duration::from_secs(2);

/// Tracks when a fetch on one connection was last redirected, that is, given an error that makes
/// the consumer look for another leader.
#[derive(Debug, Default)]
pub struct Redirects(Mutex<Latest>);

#[derive(Debug, Default)]
struct Latest {
    at: Option<Instant>,
    /// Whether the connection's most recent fetch was redirected.
    is_previous_fetch: bool,
}

impl Redirects {
    /// Must be called once for each fetch. Returns whether that fetch may get an error that makes
    /// the consumer look for another leader.
    pub fn begin_fetch(&self, now: Instant) -> bool {
        let mut latest = self.0.lock();
        !take(&mut latest.is_previous_fetch)
            && latest.at.is_none_or(|at| now >= at + REDIRECT_INTERVAL)
    }

    /// Records that the current fetch gets an error that makes the consumer look for another
    /// leader.
    pub fn record(&self, now: Instant) {
        *self.0.lock() = Latest {
            at: Some(now),
            is_previous_fetch: true,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each row is `(fetches, expected)`. `fetches` lists the start time of each fetch, in
    /// milliseconds. `expected` lists the start times of the fetches that may be redirected to
    /// another leader.
    #[test]
    fn redirects_are_spaced_and_never_consecutive() {
        let rows: [(&[u64], &[u64]); 3] = [
            (&[0, 1, 500, 1_999, 2_000, 2_001], &[0, 2_000]),
            (&[0, 5_000, 10_000, 15_000], &[0, 10_000]),
            (&[0, 1, 60_000], &[0, 60_000]),
        ];
        for (fetches, expected) in rows {
            let (redirects, start) = (Redirects::default(), Instant::now());
            let mut redirected = Vec::new();
            for &millis in fetches {
                let now = start + Duration::from_millis(millis);
                if redirects.begin_fetch(now) {
                    redirects.record(now);
                    redirected.push(millis);
                }
            }
            assert_eq!(redirected, expected);
        }
    }
}
