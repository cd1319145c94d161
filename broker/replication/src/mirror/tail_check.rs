//! Detects that the source has different records under the same leader epochs. That happens if it
//! was restored from older disks, or if a topic was recreated and fetches carry no topic id.
//!
//! Invariant: after an error, a new connection or, without ids, a silence, nothing is appended until
//! the last records of the log have been compared with the source.

use std::ops::Range;

use kuorum_protocol::record::batches;
use kuorum_protocol::{LeaderEpoch, Offset, Timestamp};

use super::compare::{Unreadable, compare};

/// How many offsets at the end of the log are compared.
const COMPARED_OFFSETS: i64 = 100;
/// Answers at most this far apart count as uninterrupted. A throttled mirror gets one per second.
const MAX_SILENCE_MS: i64 = 3_000;

/// A connection to a broker of the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceConnection {
    pub id: u64,
    /// Whether its fetches name topics by their ids, as from Kafka 3.1 on.
    pub by_id: bool,
}

#[derive(Clone, Debug)]
pub(super) struct TailCheck {
    pub(super) connection: SourceConnection,
    pub(super) phase: Phase,
    heard_at: Timestamp,
    /// The first CRC of the response that was dropped because it came late. The next check covers
    /// that response, so it is accepted when it comes again. Otherwise a source that is always slow
    /// could never be copied.
    dropped: Option<Option<u32>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Due,
    /// The offsets that are left to compare with the source's leader of this epoch.
    Comparing(LeaderEpoch, Range<Offset>),
    Passed,
}

impl TailCheck {
    pub(super) fn new(connection: SourceConnection, now: Timestamp) -> Self {
        Self {
            connection,
            phase: Phase::Due,
            heard_at: now,
            dropped: None,
        }
    }

    pub(super) fn begin(&mut self, epoch: LeaderEpoch, theirs: Range<Offset>, ours: Range<Offset>) {
        let end = ours.end.min(theirs.end);
        let start = end
            .plus(-COMPARED_OFFSETS)
            .max(ours.start)
            .max(theirs.start);
        self.continue_with(epoch, start..end);
    }

    fn continue_with(&mut self, epoch: LeaderEpoch, left: Range<Offset>) {
        self.phase = match left.is_empty() {
            true => Phase::Passed,
            false => Phase::Comparing(epoch, left),
        };
    }

    /// Returns the offset of a record that differs, if there is one.
    pub(super) fn on_reread(
        &mut self,
        ours: &[u8],
        theirs: &[u8],
        log_start: Offset,
    ) -> Result<Option<Offset>, Unreadable> {
        let Phase::Comparing(epoch, left) = self.phase.clone() else {
            return Ok(None);
        };
        let found = compare(ours, theirs, left.start.max(log_start)..left.end)?;
        self.continue_with(epoch, found.until..left.end);
        Ok(found.different)
    }

    /// Returns whether newly fetched `records` are known to be of the topic that was copied so far.
    pub(super) fn admits(&mut self, records: &[u8], now: Timestamp) -> bool {
        let crc = batches(records)
            .map_while(Result::ok)
            .next()
            .map(|it| it.crc());
        let silence = now.millis_since(std::mem::replace(&mut self.heard_at, now));
        if self.dropped.take() != Some(crc) && silence > MAX_SILENCE_MS && !self.connection.by_id {
            (self.phase, self.dropped) = (Phase::Due, Some(crc));
        }
        self.phase == Phase::Passed
    }
}
