//! The leader's state for a connection on which it streams to one of a follower's fetchers.
//!
//! The fetcher sends *progress reports*: Fetch requests that get no response. A report lists the
//! partitions for which the follower has stored more records. The leader sends *frames*: Fetch
//! responses that nobody requested, each of which continues where the previous one ended. The send
//! window ([`Window`]) decides which partitions may be sent.
//!
//! Invariant: a partition with unsent records is either queued for reading or listed in `blocked`.
//! Each progress report requeues the blocked partitions that may be sent again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kuorum_partition::ReadOutcome;
use kuorum_protocol::Offset;
use kuorum_replication::stream::{Report, Reported, Window};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::api::fetch_session::{FetchPartitions, Limits, PartitionKey, PendingFetch, Wanted};
use crate::replicas::parked_fetch::ParkedFetch;

/// The minimum time between two streamed responses, unless the follower has reported all earlier
/// records as stored. Without it, a busy leader would send a response for every append. The storage
/// journal leaves the same time between its commits.
const MIN_SPACING: Duration = Duration::from_millis(1);

/// How late a follower's progress report may be before the leader stops sending. A report is due at
/// least once per `replica.fetch.wait.max.ms`. Stopping keeps responses from piling up when the
/// follower is paused or its link is slow.
const REPORT_GRACE: Duration = Duration::from_secs(1);

/// How long the leader waits for an overdue progress report before it closes the connection.
pub const REPORT_TIMEOUT: Duration = Duration::from_secs(15);

/// The leader's state for streaming records to a follower over one connection.
#[derive(Debug)]
pub struct FollowerStream {
    /// Identifies the connection that carries this stream.
    pub connection: u64,
    /// Tracks which partitions have changed and need to be read.
    pub parked: Arc<ParkedFetch>,
    /// Notified when the follower has reported all sent records as stored.
    drained: Notify,
    /// Notified whenever a progress report arrives from the follower.
    reported: Notify,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// For each partition, the follower's latest progress report, and the high watermark that the
    /// leader last sent to the follower.
    partitions: FetchPartitions,
    /// The send window, which has each partition's next offset to send. Its keys are the
    /// partitions' indexes in `partitions`.
    window: Window<usize>,
    /// The partitions that cannot be sent until a progress report arrives, as indexes in
    /// `partitions`.
    blocked: BTreeSet<usize>,
    /// Read results that have no records, such as a new high watermark. They are sent with the next
    /// response. The keys are indexes in `partitions`.
    notes: BTreeMap<usize, (PendingFetch, ReadOutcome)>,
    limits: Limits,
    last_report: Instant,
    /// The time on the follower's clock at which it sent its last progress report, in microseconds.
    report_time_us: i64,
    last_frame: Instant,
}

impl FollowerStream {
    pub fn new(connection: u64, limits: Limits) -> Self {
        let partitions = FetchPartitions::default();
        // The metrics count a stream as one waiting fetch, even between two of its responses.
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

    /// Returns the size and wait limits for the next streamed response.
    pub fn limits(&self) -> Limits {
        self.state.lock().limits
    }

    /// If the follower's progress report is overdue, waits for it. Returns `false` if the report
    /// does not arrive within [`REPORT_TIMEOUT`].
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

    /// Returns the `stream_time_us` for a response that is sent now: the follower's timestamp from
    /// its last progress report, plus the time since that report arrived.
    pub fn frame_time_us(&self) -> i64 {
        let state = self.state.lock();
        let since_report = state.last_report.elapsed().as_micros() as i64;
        state.report_time_us.saturating_add(since_report)
    }

    /// Applies a follower's progress reports from one request, and drops the `forgotten`
    /// partitions. Returns each reported partition with its index in `partitions`, except those
    /// whose streams have ended. Returns `None` if the connection has too many partitions.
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
                    // Read the partition again for the next response, even if it has not changed. A
                    // follower can join the ISR only when it reports its progress. So a follower
                    // outside the ISR must keep getting results, each of which triggers a report.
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

    /// Delays the next streamed response, so that a busy leader does not send one for every append.
    /// Returns as soon as the follower has reported all sent records as stored, or a partition has
    /// changed and `MIN_SPACING` has passed since the last response, or `deadline` is reached.
    pub async fn await_spacing(&self, deadline: Instant) {
        let drained = self.drained.notified();
        let (in_flight, until) = {
            let state = self.state.lock();
            (state.window.in_flight(), state.last_frame + MIN_SPACING)
        };
        if in_flight == 0 {
            return;
        }
        // Start the `MIN_SPACING` timer only once a partition has changed. If writes are
        // infrequent, the follower's progress report arrives first, and no such timer is needed.
        let spaced = async {
            if self.parked.woken_before(deadline).await && Instant::now() < until {
                tokio::time::sleep_until(until).await;
            }
        };
        tokio::select! {
            biased;
            () = drained => {}
            () = spaced => {}
        }
    }

    /// Returns the partitions that have changed and that the send window has room for, each with
    /// its next offset to send. See [`FetchPartitions::take_due`].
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

    /// Saves a read result that has no records, such as a new high watermark, to be sent with the
    /// next response.
    pub fn note(&self, pending: PendingFetch, outcome: ReadOutcome) {
        let notes = &mut self.state.lock().notes;
        notes.insert(pending.position, (pending, outcome));
    }

    /// Returns the per-partition results for the next streamed response, and records them as sent.
    /// The results are `answers`, plus those saved by [`Self::note`]. A result is left out if the
    /// follower has meanwhile dropped or restarted that partition's stream.
    ///
    /// The `outcome` function returns `None` if an answer is an error. The error is sent, and ends
    /// that partition's stream.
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
    /// Records that `outcome`, read from offset `start`, is being sent to the follower. `position`
    /// is the partition's index in `partitions`.
    fn advance(&mut self, position: usize, start: Offset, outcome: &ReadOutcome) {
        let end = outcome.next_offset(start);
        self.window.on_sent(&position, end, outcome.size());
        if let Some(wanted) = self.partitions.get_mut(position) {
            wanted.high_watermark = outcome.high_watermark.0;
        }
        let has_more = end < outcome.readable_until;
        if outcome.size() > 0 {
            // A response's size is limited, so only its first partition is sure to get records.
            // Move this partition to the back, so that the others get their turn.
            self.partitions.move_to_end(position);
            if has_more {
                self.partitions.parked.wake(position);
            }
        } else if has_more {
            // The partition has unsent records, but the read returned none, because of a throttle,
            // a full disk or the response's size limit. Wait for the follower's next progress
            // report, because reading again at once could become a busy loop.
            self.blocked.insert(position);
        }
    }
}
