//! Runs a log directory's journal: commits it when replicas wait, and tells them when it is durable.
//!
//! Invariant: while a replica waits, a commit is queued or running, or its caller is about to
//! request one.

use std::sync::{Arc, Weak};
use std::time::Duration;

use kuorum_storage::journal::{Journal, MAX_COMMITS};
use kuorum_storage::{AnyDir, DiskActivity, FlushHandle, Flushable, Flusher};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::metrics::Metrics;

/// The least time between the starts of overlapping commits. On a fast disk, waiting for the running
/// commit costs less than another sync.
const MIN_SPACING: Duration = Duration::from_millis(1);
/// While commits are faster than this, a caller that would only wait runs the next one itself.
const MAX_INLINE_COMMIT: Duration = Duration::from_millis(4);

/// A replica that waits for a frame.
pub(super) trait Waiter: Send + Sync {
    /// Called once the frame is durable, or the journal has failed.
    fn journal_committed(self: Arc<Self>);
}

/// Schedules the commits of one journal on the flusher's threads.
#[derive(Debug)]
pub(super) struct Committer {
    pub(super) journal: Arc<Journal<AnyDir>>,
    /// Notified after each commit that leaves the journal in need of a reclaim.
    pub(super) filling: Notify,
    /// One handle for each commit that may run at once.
    slots: Vec<FlushHandle>,
    state: Mutex<State>,
    disk: Arc<DiskActivity>,
    metrics: Arc<Metrics>,
}

#[derive(Debug, Default)]
struct State {
    waiting: Vec<(u64, Weak<dyn Waiter>)>,
    is_busy: [bool; MAX_COMMITS],
    /// When the newest commit began, or `None` if it is still queued and will take later appends.
    newest: Option<Instant>,
    /// How long the last commit took.
    took: Duration,
}

impl State {
    /// Takes a slot if a commit should begin now.
    fn claim(&mut self, now: Instant, has_buffered: impl FnOnce() -> bool) -> Option<usize> {
        // Spread the commits over a slow sync, or all slots would be taken at its start.
        let spacing = MIN_SPACING.max(self.took / MAX_COMMITS as u32);
        let may_overlap = self.newest.is_some_and(|newest| now - newest >= spacing);
        let is_due = !self.waiting.is_empty()
            && (!self.is_busy.contains(&true) || (may_overlap && has_buffered()));
        let slot = self.is_busy.iter().position(|is_busy| is_due && !is_busy)?;
        (self.is_busy[slot], self.newest) = (true, None);
        Some(slot)
    }
}

struct Slot(Weak<Committer>, usize);

impl Flushable for Slot {
    fn flush(&self) {
        if let Some(committer) = self.0.upgrade() {
            committer.run(self.1);
        }
    }
}

impl Committer {
    /// `directory` is the index of the journal's log directory in `flusher`.
    pub(super) fn new(
        journal: Arc<Journal<AnyDir>>,
        disk: Arc<DiskActivity>,
        (flusher, directory): (&Flusher, usize),
        metrics: Arc<Metrics>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            journal,
            filling: Notify::new(),
            slots: (0..MAX_COMMITS)
                .map(|slot| {
                    flusher.register_journal(Arc::new(Slot(Weak::clone(this), slot)), directory)
                })
                .collect(),
            state: Mutex::default(),
            disk,
            metrics,
        })
    }

    /// Makes `waiter` wait for `frame`. The caller must then request a commit.
    pub(super) fn wait(&self, frame: u64, waiter: Weak<dyn Waiter>) {
        self.state.lock().waiting.push((frame, waiter));
    }

    /// Requests a commit. With `may_block` it may run on this thread, which saves two thread
    /// switches.
    pub(super) fn request(&self, may_block: bool) {
        let mut state = self.state.lock();
        let slot = state.claim(Instant::now(), || self.journal.has_buffered());
        let is_inline = may_block && state.took < MAX_INLINE_COMMIT;
        drop(state);
        match slot {
            Some(slot) if is_inline => self.run(slot),
            Some(slot) => self.slots[slot].submit(),
            None => {}
        }
    }

    fn run(&self, slot: usize) {
        let began = Instant::now();
        self.state.lock().newest = Some(began);
        let took = self.journal.commit().then(|| began.elapsed());
        if let Some(took) = took {
            record_flush(&self.metrics, &self.disk, began, took);
            if self.journal.is_filling() {
                self.filling.notify_one();
            }
        }
        let mut state = self.state.lock();
        state.took = took.unwrap_or(state.took);
        let is_settled = |(frame, _): &mut (u64, _)| self.journal.is_settled(*frame);
        let settled: Vec<_> = state.waiting.extract_if(.., is_settled).collect();
        drop(state);
        for waiter in settled.into_iter().filter_map(|(_, it)| it.upgrade()) {
            waiter.journal_committed();
        }
        self.state.lock().is_busy[slot] = false;
        self.request(false);
    }
}

/// Records a flush or a commit in the metrics, and for the detection of slow disks.
pub(super) fn record_flush(metrics: &Metrics, disk: &DiskActivity, began: Instant, took: Duration) {
    metrics.flush_seconds.observe(took.as_secs_f64());
    metrics.slow_writes.flushed(began..began + took);
    disk.flushed(took);
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Waiter for () {
        fn journal_committed(self: Arc<Self>) {}
    }

    #[test]
    fn commits_overlap_only_when_syncs_are_slow() {
        // Waiters, running commits, the newest one's age and the last one's duration in
        // microseconds, and whether appends are buffered.
        let rows = [
            (0, 0, None, 0, true, None),
            (1, 0, None, 0, false, Some(0)),
            (1, 1, None, 0, true, None),
            (1, 1, Some(300), 400, true, None),
            (1, 1, Some(1_000), 2_000, true, Some(1)),
            (1, 1, Some(1_000), 2_000, false, None),
            (1, 2, Some(4_000), 40_000, true, None),
            (1, 2, Some(5_000), 40_000, true, Some(2)),
            (1, MAX_COMMITS, Some(9_000), 40_000, true, None),
        ];
        let (start, waiter): (_, Weak<dyn Waiter>) = (Instant::now(), Weak::<()>::new());
        for row @ (waiters, running, age, took, has_buffered, expected) in rows {
            let mut state = State {
                waiting: vec![(0, Weak::clone(&waiter)); waiters],
                is_busy: std::array::from_fn(|slot| slot < running),
                newest: age.map(|_| start),
                took: Duration::from_micros(took),
            };
            let now = start + Duration::from_micros(age.unwrap_or(0));
            assert_eq!(state.claim(now, || has_buffered), expected, "{row:?}");
        }
    }
}
