//! Decides which follower replicas use a separate fetcher for bulk traffic, so that small writes
//! never share a fetch response with large transfers.
//!
//! A partition counts as bulk traffic only if its batches are large too, and not just its
//! responses. On the slower bulk fetcher, small writes pile up into large responses. If only the
//! response size counted, a busy partition of small writes could never leave that fetcher.

use std::time::Duration;

use kuorum_protocol::Monotonic;

/// The minimum size at which one partition's data in a fetch response counts as large. Data of this
/// size is too large for the log directory's write-ahead journal.
const LARGE_RESPONSE_BYTES: u64 = 64 * 1024;
/// The minimum size at which a batch counts as large. This is half of the Java producer's default
/// `batch.size`.
const LARGE_BATCH_BYTES: usize = 8 * 1024;
/// How long a follower stays with a bulk fetcher after its last large response.
const BULK_LINGER: Duration = Duration::from_secs(10);

/// The kind of fetcher that a follower needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchClass {
    Small,
    Bulk,
}

/// One partition's part of a fetch response.
#[derive(Clone, Copy, Debug)]
pub struct ResponseSize {
    pub bytes: u64,
    pub first_batch_bytes: usize,
    /// An estimate, never too high, of how many bytes the follower was behind before this response.
    /// It is zero if the follower now has all committed records.
    pub backlog_bytes: u64,
}

/// Decides from one follower replica's fetch responses whether it needs a bulk fetcher.
#[derive(Clone, Copy, Debug, Default)]
pub struct Classifier {
    is_catching_up: bool,
    was_large: bool,
    bulk_until: Option<Monotonic>,
}

impl Classifier {
    pub fn observe(&mut self, response: ResponseSize, now: Monotonic) {
        self.is_catching_up = match self.is_catching_up {
            true => response.backlog_bytes > 0,
            false => response.backlog_bytes >= LARGE_RESPONSE_BYTES,
        };
        // Ignore empty responses, and responses during catch-up: old records say nothing about the
        // size of the partition's current writes.
        if self.is_catching_up || response.bytes == 0 {
            return;
        }
        let is_large = response.bytes >= LARGE_RESPONSE_BYTES
            && response.first_batch_bytes >= LARGE_BATCH_BYTES;
        if is_large && (self.was_large || self.bulk_until.is_some()) {
            self.bulk_until = Some(now + BULK_LINGER);
        }
        self.bulk_until.take_if(|until| *until <= now);
        self.was_large = is_large;
    }

    #[must_use]
    pub fn class(&self) -> FetchClass {
        match self.is_catching_up || self.bulk_until.is_some() {
            true => FetchClass::Bulk,
            false => FetchClass::Small,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_changes_its_fetcher_rarely() {
        // Each letter of `responses` stands for one fetch response. The `match` below gives the
        // sizes for each letter. The responses arrive four seconds apart.
        //
        // `classes` has the expected fetch class after each response: `B` for bulk, `.` for small.
        for (name, responses, classes) in [
            ("small writes", "ss-s", "...."),
            ("many small writes at once", "mmm", "..."),
            ("single large records", "sLsLs", "....."),
            ("a backfill begins and ends", "L-LLsss", "..BBBB."),
            ("a mixed load", "LLssLssL", ".BBBBBBB"),
            ("a backfill pauses", "LL----L", ".BBBBBB"),
            ("a copy of small writes", "CwcCLs", "BBBB.."),
            ("a short absence", "cs", ".."),
        ] {
            let mut classifier = Classifier::default();
            let found = responses.chars().zip(0..).map(|(kind, step)| {
                let (bytes, first_batch_bytes, backlog_bytes) = match kind {
                    's' => (1_000, 1_000, 0),
                    'm' => (500_000, 1_000, 0),
                    'L' => (500_000, 16_000, 0),
                    'C' => (500_000, 16_000, 9_000_000),
                    'w' => (0, 0, 9_000_000),
                    'c' => (1_000, 1_000, 5_000),
                    _ => (0, 0, 0),
                };
                let response = ResponseSize {
                    bytes,
                    first_batch_bytes,
                    backlog_bytes,
                };
                classifier.observe(response, Monotonic(Duration::from_secs(4 * step)));
                match classifier.class() {
                    FetchClass::Small => '.',
                    FetchClass::Bulk => 'B',
                }
            });
            assert_eq!(String::from_iter(found), classes, "{name}");
        }
    }
}
