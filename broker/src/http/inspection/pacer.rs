//! Limits how fast the searches of one broker read, all together.
//!
//! The worker's low priority is not enough: it applies neither to the disk, nor towards processes
//! in another scheduling group. Unlike the replication throttle, this allows almost no burst.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// 250 MB/s.
const NANOS_PER_BYTE: u64 = 4;
/// How much lost time a search may make up, because timers fire late.
const BURST: Duration = Duration::from_millis(4);

#[derive(Default)]
pub(super) struct Pacer {
    /// When the bytes that were read so far are within the limit.
    due: Mutex<Option<Instant>>,
}

impl Pacer {
    /// Counts a read of `bytes`, and waits until the earlier reads are within the limit.
    pub(super) async fn pace(&self, bytes: usize) {
        let now = Instant::now();
        let start = {
            let mut due = self.due.lock();
            let start = due.unwrap_or(now).max(now);
            *due = Some(start + Duration::from_nanos(bytes as u64 * NANOS_PER_BYTE));
            start
        };
        if start > now + BURST {
            sleep_until(start - BURST).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn concurrent_reads_share_the_limit_and_idle_time_earns_nothing() {
        let pacer = Pacer::default();
        for (reads, expected_ms) in [(1, 0), (2, 0), (3, 4), (252, 1_000)] {
            let began = Instant::now();
            join_all((0..reads).map(|_| pacer.pace(1_000_000))).await;
            assert_eq!(began.elapsed().as_millis(), expected_ms, "{reads}");
            tokio::time::advance(Duration::from_secs(10)).await;
        }
    }
}
