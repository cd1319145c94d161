//! Retries reading the holes (damaged ranges of a segment) that an I/O error may have caused,
//! because such an error can be temporary.
//!
//! Invariant: if no other replica has an unreadable range, the range stays in its segment for
//! [`RETRY_TIME`]. If the range is then declared lost, the old segment file is still kept on disk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kuorum_protocol::{Monotonic, Offset};

use super::{Progress, RepairError, Replica, Result, locked};
use crate::disk::dir::{Dir, DirFile};
use crate::log::Log;
use crate::segment::Segment;
use crate::segment::holes::{Hole, visit_all};
use crate::segment::scan::Scan;

const RETRY_TIME: Duration = Duration::from_secs(10 * 60);

/// Whether a segment's damaged ranges (holes) may become readable later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reads {
    /// No read of the segment's file has failed, or the segment has no damaged ranges.
    Succeeded,
    Retried,
    /// Reads of the segment's file have failed, and are no longer retried.
    Failed,
}

/// The retry state of each unreadable range of the log, keyed by the range's first offset and end
/// offset.
#[derive(Debug, Default)]
pub(in crate::log) struct Retries(BTreeMap<(Offset, Offset), Retry>);

#[derive(Clone, Copy, Debug)]
struct Retry {
    since: Monotonic,
    /// Whether the partition had other replicas when the retries began.
    was_replicated: bool,
    has_ended: bool,
}

impl Retry {
    fn begin(progress: Progress) -> Self {
        Self {
            since: progress.now,
            was_replicated: progress.is_replicated,
            has_ended: false,
        }
    }

    /// Whether to stop retrying an unreadable range. Retries end after `RETRY_TIME`. They end
    /// earlier if an operator accepts the loss, by reassigning the partition so that the damaged
    /// replica is its only replica.
    #[cfg_attr(feature = "mutations", without(UnreadableIsGivenUpAtOnce => true))]
    fn ends(self, progress: Progress) -> bool {
        progress.now.since(self.since) >= RETRY_TIME
            || (self.was_replicated && !progress.is_replicated)
    }
}

fn key(hole: &Hole) -> (Offset, Offset) {
    (hole.start.offset, hole.end.offset)
}

impl<D: Dir> Log<D> {
    /// Returns the damaged ranges of `segment` that a failed read may have caused. Ranges below the
    /// log start are left out.
    fn unreadable_holes(&self, segment: &Segment<D>) -> Vec<Hole> {
        let mut holes = segment.holes.clone();
        holes.retain(|hole| segment.log.has_failed_reads() && hole.end.offset > self.start.at);
        holes
    }

    pub(super) fn reads_of(&self, segment: &Segment<D>) -> Reads {
        let has_ended = |hole| (self.retries.0.get(&key(hole))).is_some_and(|it| it.has_ended);
        match &self.unreadable_holes(segment)[..] {
            [] => Reads::Succeeded,
            holes if holes.iter().all(has_ended) => Reads::Failed,
            _ => Reads::Retried,
        }
    }

    /// Updates the retry state of the unreadable ranges to the time `progress.now`. Returns each of
    /// those ranges with its segment's file.
    fn update_retries(&mut self, progress: Progress) -> Vec<(Arc<D::File>, Hole)> {
        let mut holes = Vec::new();
        for segment in self.damaged_segments() {
            let unreadable = self.unreadable_holes(segment).into_iter();
            holes.extend(unreadable.map(|hole| (Arc::clone(&segment.log), hole)));
        }
        let earlier = std::mem::take(&mut self.retries.0);
        for (_, hole) in &holes {
            let known = earlier.get(&key(hole)).copied();
            let mut retry = known.unwrap_or_else(|| Retry::begin(progress));
            retry.has_ended |= retry.ends(progress);
            self.retries.0.insert(key(hole), retry);
        }
        holes
    }
}

/// Reads the log's unreadable ranges again, without holding the log's lock. Returns whether one of
/// them now has a valid batch, in which case its segment will be scanned for damage again.
pub(super) fn read_again(replica: &impl Replica) -> Result<bool> {
    let holes = replica.with(|log, progress| log.update_retries(progress));
    for (file, hole) in holes.ok_or(RepairError::Offline)? {
        let (mut scan, mut has_batch) = (Scan::uncached(&*file, hole.end.position), false);
        scan.step_back(hole.start.position);
        visit_all(&mut scan, hole.offsets(), |_| has_batch = true)?;
        if has_batch {
            locked(replica, |log| {
                log.suspects.get_mut().insert(hole.start.offset)
            })?;
            return Ok(true);
        }
    }
    Ok(false)
}
