//! The leader's state for a connection on which it streams to one of a follower's fetchers.
//!
//! The fetcher sends *reports*: Fetch requests that have no response. A report lists the partitions
//! whose stored end has changed. The leader sends *frames*: Fetch responses that continue each
//! partition at its cursor. [`Window`] decides which partitions may be sent.
//!
//! Invariant: a partition with unsent records is either queued for reading or listed in `blocked`.
//! Each report requeues the blocked partitions that may be sent again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kuorum_partition::ReadOutcome;
use kuorum_protocol::Offset;
use kuorum_replication::stream::{Report, Reported, Window};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

use crate::api::fetch_session::{FetchPartitions, Limits, PartitionKey, PendingFetch, Wanted};
use crate::replicas::parked_fetch::ParkedFetch;

/// The least time between two frames while the first is unreported. Without it, a busy leader would
/// send a frame for every append. The journal spaces its commits by the same time.
const MIN_SPACING: Duration = Duration::from_millis(1);

/// A follower reports at least once per fetch wait. If a report is this much later, the leader sends
/// nothing until it arrives, so that frames do not pile up before a paused follower or a slow link.
const REPORT_GRACE: Duration = Duration::from_secs(1);

/// How long the leader then waits for the report before it closes the connection.
pub const REPORT_TIMEOUT: Duration = Duration::from_secs(15);

/// The streams of one connection.
#[derive(Debug)]
pub struct FollowerStream {
    /// The number of the connection.
    pub connection: u64,
    /// Tracks which partitions have changed and need to be read.
    pub parked: Arc<ParkedFetch>,
    /// Notified when a report leaves nothing in flight.
    drained: Notify,
    /// Notified by each report.
    reported: Notify,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// Each partition's latest report, with the high watermark that was last sent.
    partitions: FetchPartitions,
    /// The cursors, by position in `partitions`.
    window: Window<usize>,
    /// The positions that must be read again after a report.
    blocked: BTreeSet<usize>,
    /// Results without records, which are sent with the next frame.
    notes: BTreeMap<usize, (PendingFetch, ReadOutcome)>,
    limits: Limits,
    last_report: Instant,
    /// The time on the follower's clock at which it sent the last report, in microseconds.
    report_time_us: i64,
    last_frame: Instant,
}

impl FollowerStream {
    pub fn new(connection: u64, limits: Limits) -> Self {
        let partitions = FetchPartitions::default();
        // In the metrics, a stream counts as a waiting fetch between its frames too.
        partitions.parked.request_began();
        Self {
            connection,
            parked: Arc::clone(&partitions.parked),
            drained: Notify::new(),
            reported: Notify::new(),
            state: Mutex::new(State {
                partitions,
                window: Window::new(0),
                blocked: BTreeSet::new(),
                notes: BTreeMap::new(),
                limits,
                last_report: Instant::now(),
                report_time_us: 0,
                last_frame: Instant::now(),
            }),
        }
    }

    /// Returns the limits of the next frame.
    pub fn limits(&self) -> Limits {
        self.state.lock().limits
    }

    /// Waits for a report if one is overdue. Returns `false` after [`REPORT_TIMEOUT`].
    pub async fn await_overdue_report(&self) -> bool {
        let reported = self.reported.notified();
        let is_overdue = {
            let state = self.state.lock();
            state.last_report.elapsed() > state.limits.max_wait + REPORT_GRACE
        };
        if !is_overdue {
            return true;
        }
        self.parked.request_ended();
        let has_reported = timeout(REPORT_TIMEOUT, reported).await.is_ok();
        self.parked.request_began();
        has_reported
    }

    /// Returns the `stream_time_us` of a frame that is sent now.
    pub fn frame_time_us(&self) -> i64 {
        let state = self.state.lock();
        let since_report = state.last_report.elapsed().as_micros() as i64;
        state.report_time_us.saturating_add(since_report)
    }

    /// Applies one request, and returns the reports that may count as progress, each with its
    /// partition's position. Returns `None` if the connection has too many partitions.
    pub fn on_reports(
        &self,
        (limits, window_bytes, time_us): (Limits, usize, i64),
        forgotten: &[PartitionKey],
        reports: impl Iterator<Item = (Wanted, Report)>,
    ) -> Option<Vec<(usize, Wanted)>> {
        let state = &mut *self.state.lock();
        (state.limits, state.last_report) = (limits, Instant::now());
        state.report_time_us = time_us;
        state.window.set_limit(window_bytes);
        for key in forgotten {
            if let Some(position) = state.partitions.position(key) {
                state.partitions.remove(position);
                state.window.forget(&position);
                state.blocked.remove(&position);
            }
        }
        let mut current = Vec::new();
        for (mut wanted, report) in reports {
            let position = state.partitions.reserve(&wanted.key);
            if state.partitions.is_too_large() {
                return None;
            }
            let cursor = match state.window.on_report(position, report) {
                Reported::Ended => continue,
                Reported::Started => {
                    state.partitions.insert(wanted.clone());
                    report.stored_end
                }
                Reported::Running { cursor } => {
                    if let Some(known) = state.partitions.get_mut(position) {
                        wanted.high_watermark = known.high_watermark;
                        known.clone_from(&wanted);
                    }
                    // Read the partition again for the next frame. A follower outside the ISR then
                    // gets an entry and reports again, and only a report can make it join.
                    self.parked.mark(position);
                    cursor
                }
            };
            wanted.cursor = Some((report.stream, cursor));
            current.push((position, wanted));
        }
        let has_room = |position: &usize| state.window.next(position).is_some();
        for position in state.blocked.extract_if(.., has_room) {
            self.parked.wake(position);
        }
        self.reported.notify_waiters();
        if state.window.in_flight() == 0 {
            self.drained.notify_waiters();
        }
        Some(current)
    }

    /// Waits until the next frame may be read: when the last frame has been reported, or when a
    /// partition has changed and [`MIN_SPACING`] has passed, or at `deadline`.
    pub async fn await_spacing(&self, deadline: Instant) {
        let drained = self.drained.notified();
        let (in_flight, until) = {
            let state = self.state.lock();
            (state.window.in_flight(), state.last_frame + MIN_SPACING)
        };
        if in_flight == 0 {
            return;
        }
        // Wait for a change before starting the short timer. A single write is usually reported
        // first, and then needs no timer.
        let spaced = async {
            if timeout_at(deadline, self.parked.woken()).await.is_ok() && Instant::now() < until {
                tokio::time::sleep_until(until).await;
            }
        };
        tokio::select! {
            biased;
            () = drained => {}
            () = spaced => {}
        }
    }

    /// Returns the partitions that have changed and that the window has room for, with their
    /// cursors. See [`FetchPartitions::take_due`].
    pub fn take_due(&self) -> Vec<PendingFetch> {
        let state = &mut *self.state.lock();
        let mut due = state.partitions.take_due();
        due.retain_mut(|pending| {
            pending.wanted.cursor = state.window.next(&pending.position);
            if pending.wanted.cursor.is_none() {
                state.blocked.insert(pending.position);
            }
            pending.wanted.cursor.is_some()
        });
        due
    }

    /// Stores a result that has no records, such as a new high watermark, for the next frame.
    pub fn note(&self, pending: PendingFetch, outcome: ReadOutcome) {
        let notes = &mut self.state.lock().notes;
        notes.insert(pending.position, (pending, outcome));
    }

    /// Returns the entries of a frame, which are `answers` and the notes, and moves the cursors past
    /// them. `outcome` returns `None` for an error, which ends that partition's stream. An answer
    /// for a stream that the follower has meanwhile replaced is left out.
    pub fn finish_frame<A: From<ReadOutcome>>(
        &self,
        answers: Vec<(PendingFetch, A)>,
        outcome: impl Fn(&A) -> Option<&ReadOutcome>,
    ) -> Vec<(Wanted, A)> {
        let state = &mut *self.state.lock();
        state.last_frame = Instant::now();
        let mut notes = std::mem::take(&mut state.notes);
        for (pending, _) in &answers {
            notes.remove(&pending.position);
        }
        let notes = notes.into_values();
        let notes = notes.map(|(pending, outcome)| (pending, outcome.into()));
        let mut entries = Vec::new();
        for (pending, answer) in answers.into_iter().chain(notes) {
            if !state.partitions.contains(&pending) {
                continue;
            }
            match outcome(&answer) {
                Some(outcome) => state.advance(pending.position, pending.wanted.start(), outcome),
                None => {
                    state.partitions.remove(pending.position);
                    state.window.end(&pending.position);
                }
            }
            entries.push((pending.wanted, answer));
        }
        entries
    }
}

impl State {
    /// Notes that a frame carries `outcome`, which was read from offset `start`.
    fn advance(&mut self, position: usize, start: Offset, outcome: &ReadOutcome) {
        let end = outcome.next_offset(start);
        self.window.on_sent(&position, end, outcome.size());
        if let Some(wanted) = self.partitions.get_mut(position) {
            wanted.high_watermark = outcome.high_watermark.0;
        }
        let has_more = end < outcome.readable_until;
        if outcome.size() > 0 {
            // Only the first partition of a frame is sure to get records, so take turns.
            self.partitions.move_to_end(position);
            if has_more {
                self.partitions.parked.wake(position);
            }
        } else if has_more {
            // A throttle, a full disk or the frame's size limit kept the records out. Wait for a
            // report, because reading again at once could spin.
            self.blocked.insert(position);
        }
    }
}
