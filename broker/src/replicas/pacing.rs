//! Times a replica's writes for its disk's [`DiskPacer`], and tells its background work when to
//! pause. The rules are in [`kuorum_replication::pacing`].

use std::sync::Arc;
use std::time::Duration;

use kuorum_partition::{Effects, Partition};
use kuorum_protocol::{LeaderEpoch, Monotonic, Now, Offset};
use kuorum_replication::fetch_class::ResponseSize;
use kuorum_replication::pacing::{CatchUp, DiskPacer, GainRate, Progress, Share};
use kuorum_storage::AnyDir;
use kuorum_transport::Clock;
use parking_lot::Mutex;

/// Measures one replica's writes, and says when its background work must pause to leave the disk to
/// producers. No method waits for the disk.
#[derive(Debug)]
pub(crate) struct Pacing {
    disk: Arc<Mutex<DiskPacer>>,
    /// How fast the catching-up replicas reduce their lag. All replicas of the broker share this
    /// value.
    gain: Arc<Mutex<GainRate>>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The leader epoch that the other fields belong to.
    epoch: Option<LeaderEpoch>,
    /// The start time and the end offset of the write that is being timed. Timing one write at a
    /// time is enough.
    write: Option<(Now, Offset)>,
    is_catching_up: bool,
    /// The progress of this follower while it catches up, if its leader reports the remaining
    /// bytes.
    copy: Option<Progress>,
    /// The percentage of time that the leader's disk allows for background work, from the latest
    /// [`CatchUp::share`].
    leaders_share: Option<Share>,
    /// The progress of this leader's uploads to the archive, or `None` if nothing is left to
    /// upload.
    upload: Option<Progress>,
}

impl Pacing {
    pub(super) fn new(disk: Arc<Mutex<DiskPacer>>, gain: Arc<Mutex<GainRate>>) -> Self {
        let state = Mutex::default();
        Self { disk, gain, state }
    }

    /// Called after each change of the partition, to time its writes. A leader's write lasts until
    /// it is committed, and an in-sync follower's write until it is flushed.
    pub(super) fn observe(&self, partition: &Partition<AnyDir>, effects: &Effects, clock: &Clock) {
        let mut state = self.state.lock();
        let epoch = Some(partition.leader_hint().leader_epoch);
        if state.epoch != epoch {
            *state = State {
                epoch,
                ..State::default()
            };
        }
        let leads = partition.leader().is_some();
        if let Some((began, end)) = state.write {
            let log = partition.log_view();
            let reached = match leads {
                true => log.high_watermark,
                false => log.flushed_end,
            };
            if reached >= end {
                state.write = None;
                self.disk.lock().record_write(began, clock.now());
            }
        }
        let awaits_flush = effects.log_dirty || partition.log().awaited_frame().is_some();
        if effects.appended
            && state.write.is_none()
            && (leads || awaits_flush && !state.is_catching_up)
        {
            state.write = Some((clock.now(), partition.log_view().log_end));
        }
    }

    pub(crate) fn share(&self, now: Now) -> Share {
        self.disk.lock().share(now)
    }

    pub(super) fn has_writes(&self, now: Monotonic) -> bool {
        self.disk.lock().has_writes(now)
    }

    /// Returns how long background work on this disk must wait, if at all.
    pub(super) fn pause(&self, now: Now) -> Option<Duration> {
        self.share(now).pause(now.wall)
    }

    /// Waits until background work may use the disk, which takes less than a second.
    pub(super) async fn admit(&self, clock: &Clock) {
        if let Some(pause) = self.pause(clock.now()) {
            clock.sleep(pause).await;
        }
    }

    /// Updates this follower's catch-up progress from a Fetch response.
    pub(super) fn fetched(&self, size: ResponseSize, catch_up: Option<CatchUp>, now: Monotonic) {
        let mut state = self.state.lock();
        state.is_catching_up = catch_up.is_some() || size.backlog_bytes > 0;
        // Do not slow down a follower that has all committed records: it joins the ISR with its
        // next fetch.
        let unfinished = catch_up.filter(|_| size.backlog_bytes > 0);
        state.leaders_share = unfinished.and_then(|catch_up| catch_up.share);
        state.copy = catch_up.map(|catch_up| {
            let remaining = catch_up.remaining_bytes;
            let mut copy = state.copy.unwrap_or(Progress::new(remaining));
            let gained = copy.advance(size.bytes, remaining, now);
            self.gain.lock().record(gained, now);
            copy
        });
    }

    /// Returns how long this catching-up follower must delay its next fetch, to leave its own disk
    /// or the leader's disk to producers' writes.
    pub(super) fn copy_pause(&self, now: Now) -> Option<Duration> {
        self.copy_share(now)?.pause(now.wall)
    }

    /// Whether this follower's catch-up is currently limited to a part of each second.
    pub(super) fn is_copy_slowed(&self, now: Now) -> bool {
        (self.copy_share(now)).is_some_and(|share| share < Share::FULL)
    }

    fn copy_share(&self, now: Now) -> Option<Share> {
        let state = self.state.lock();
        let is_gaining = state.copy.is_some_and(|copy| !copy.is_behind());
        let share = state.leaders_share.filter(|_| is_gaining);
        Some(share?.min(self.share(now)))
    }

    pub(crate) fn bytes_to_copy(&self) -> u64 {
        let copy = self.state.lock().copy;
        copy.map_or(0, |copy| copy.remaining_bytes())
    }

    /// Records that `bytes` were read for upload to the archive, out of the `remaining` bytes to
    /// upload.
    pub(super) fn uploaded(&self, bytes: u64, remaining: u64, now: Monotonic) -> Progress {
        let mut state = self.state.lock();
        let upload = state.upload.get_or_insert(Progress::new(remaining));
        upload.advance(bytes, remaining, now);
        *upload
    }

    /// Records that this replica has nothing left to upload to the archive.
    pub(super) fn finish_uploads(&self) {
        self.state.lock().upload = None;
    }
}
