//! The follower's side of streamed replication. The follower receives Fetch responses ("frames")
//! that the leader sends without waiting for requests, and sends progress reports that say what it
//! has stored. The leader's side is `api::follower_stream`.
//!
//! Invariant: a replica is either streamed or fetched, never both. A replica that the stream cannot
//! serve returns to ordinary fetches, and all replicas do so when the connection fails.

use std::sync::Arc;
use std::time::Duration;

use kuorum_partition::replica_set::Key;
use kuorum_protocol::messages::fetch::{FetchRequest, FetchResponse, NO_SESSION};
use kuorum_protocol::{LeaderEpoch, Now, Offset, TopicId};
use kuorum_replication::Ticket;
use kuorum_replication::stream::{StreamId, window_bytes};
use kuorum_transport::{CallError, Connection, Subscription};
use tokio::time::Instant;

use super::flush_wait::FlushWait;
use super::reachability::InFlight;
use super::request::{bounded, forgotten_topics};
use super::session::FetcherSession;
use super::{
    FETCH_VERSION, LeaderFetcher, RECHECK_INTERVAL, RESPONSE_TIMEOUT, RequestedPartition,
    STREAM_LANE, TARGET_RESPONSE_TIME,
};
use crate::replicas::hosted::Hosted;

/// The minimum time between two checks for progress to report, while some replicas are flushing.
/// Without it, every finished flush would trigger a check of all replicas and a request to the
/// leader.
const REPORT_SPACING: Duration = Duration::from_millis(1);

/// The follower's end of a connection on which the leader streams records.
#[derive(Debug)]
pub(super) struct LeaderStream {
    frames: Subscription<FetchRequest>,
    /// The shortest round trip that was measured on the connection.
    round_trip: Duration,
    last_frame: Instant,
    last_report: Instant,
    /// When to send the next progress report that lists all replicas, including unchanged ones.
    renew_at: Instant,
    flush_wait: FlushWait,
}

impl LeaderStream {
    /// Returns the time at which the stream times out, unless more bytes arrive from the leader.
    fn deadline(&self, wait_max: Duration) -> Instant {
        let last_read = self.frames.connection().watch().last_read();
        last_read.map_or(self.last_frame, |at| at.max(self.last_frame))
            + wait_max
            + RESPONSE_TIMEOUT
    }
}

/// Waits for the leader's next streamed response. Never completes if `stream` is `None`.
pub(super) async fn next_frame(
    stream: &mut Option<LeaderStream>,
) -> Result<FetchResponse, CallError> {
    match stream {
        Some(stream) => stream.frames.next().await,
        None => std::future::pending().await,
    }
}

/// The result of checking the streamed replicas: the progress reports to send, and the replicas
/// that must stop streaming or be checked again.
#[derive(Default)]
struct DueReports {
    reports: Vec<RequestedPartition>,
    /// Whether any replica's progress report differs from its previous one. Unchanged reports are
    /// sent too, to answer a response without records or to show that the follower is alive.
    has_progress: bool,
    /// The replicas that will have no more progress to report once `reports` has been sent.
    settled: Vec<Key>,
    /// The replicas that must return to ordinary fetches.
    ended: Vec<Key>,
    flushing: Vec<Arc<Hosted>>,
    /// How soon to check the replicas that are paused, throttled or busy.
    recheck: Option<Duration>,
}

impl DueReports {
    fn recheck_in(&mut self, wait: Duration) {
        self.recheck = Some(self.recheck.map_or(wait, |other| other.min(wait)));
    }
}

impl LeaderFetcher {
    /// Starts streaming on `connection`. The leader must have offered streaming on this connection.
    pub(super) fn open_stream(&mut self, connection: Connection) {
        let round_trip = connection.shortest_round_trip().unwrap_or_default();
        let request = FetchRequest {
            opens_stream: true,
            ..self.report_request(round_trip, &[])
        };
        let buffered = self.limits.response_max_bytes;
        let Ok(frames) = connection.subscribe(FETCH_VERSION, &request, buffered) else {
            return;
        };
        let now = Instant::now();
        self.keepalive_at = now;
        self.stream = Some(LeaderStream {
            frames,
            round_trip,
            last_frame: now,
            last_report: now,
            renew_at: now + self.session_age(),
            flush_wait: FlushWait::default(),
        });
    }

    /// Closes the stream's connection, and returns its replicas to ordinary fetches.
    pub(super) fn close_stream(&mut self, fetches: &mut FetcherSession<Arc<Hosted>>) {
        if self.stream.take().is_some() {
            fetches.end_streams();
            self.shared.reachability.lock().in_flight[STREAM_LANE] = None;
            self.shared.wake.notify_one();
        }
    }

    fn stream_failed(&mut self, error: &CallError) {
        let shared = Arc::clone(&self.shared);
        self.close_stream(&mut shared.fetches.lock());
        self.request_failed(error);
    }

    /// Applies the streamed response `first`, and any further ones that have already arrived. They
    /// share one commit of the journal.
    pub(super) fn take_frames(&mut self, first: Result<FetchResponse, CallError>) {
        let Some(stream) = &mut self.stream else {
            return;
        };
        stream.last_frame = Instant::now();
        let rest = std::iter::from_fn(|| stream.frames.try_next());
        let frames: Result<Vec<_>, _> = std::iter::once(first).chain(rest).collect();
        let frames = match frames {
            Ok(frames) => frames,
            Err(error) => return self.stream_failed(&error),
        };
        let connection = stream.frames.connection();
        let next = InFlight::new(connection, self.limits.wait_max + TARGET_RESPONSE_TIME);
        let mut reachability = self.shared.reachability.lock();
        reachability.responded(Some(connection));
        reachability.in_flight[STREAM_LANE] = Some(next);
        drop(reachability);
        // Measure the round trip from the timestamp that the leader echoes from this follower's
        // progress report. The result includes any time that responses spent queued on the link. If
        // the responses are small, neither their sizes nor the gaps between them would reveal such
        // a queue.
        let echoed = frames.last().map_or(0, |frame| frame.stream_time_us);
        let took = self
            .clock
            .now()
            .monotonic
            .0
            .saturating_sub(Duration::from_micros(echoed.unsigned_abs()));
        stream.round_trip = stream.round_trip.min(took);
        let largest = frames.iter().map(super::records_in).max().unwrap_or(0);
        self.measure(largest, took);
        if took > self.limits.wait_max + TARGET_RESPONSE_TIME {
            self.shared.reachability.lock().saturated = Some(Instant::now());
        }
        let mut fetches = self.shared.fetches.lock();
        let mut arrived = Vec::new();
        for topic in frames.into_iter().flat_map(|frame| frame.responses) {
            for data in topic.partitions {
                let key = (TopicId(topic.topic_id), data.partition_index);
                let stream = StreamId {
                    leader_epoch: LeaderEpoch(data.stream.leader_epoch),
                    generation: data.stream.generation.cast_unsigned(),
                };
                let is_empty = super::size_of_records(&data) == 0;
                if let Some(hosted) = fetches.on_frame(key, stream, is_empty) {
                    let ticket = Ticket::of_frame(stream, Offset(data.stream.offset));
                    arrived.push((Arc::clone(hosted), ticket, data));
                }
            }
        }
        drop(fetches);
        self.take_partitions(arrived);
    }

    /// Sends the progress reports that are due. Returns the latest time at which the fetcher must
    /// call this method again.
    pub(super) fn send_reports(&mut self) -> Option<Instant> {
        let (instant, session_age) = (Instant::now(), self.session_age());
        let stream = self.stream.as_mut()?;
        let deadline = stream.deadline(self.limits.wait_max);
        if instant >= deadline {
            self.stream_failed(&CallError::TimedOut);
            return None;
        }
        if let Some(until) = stream.flush_wait.until(instant) {
            return Some(until);
        }
        let shared = Arc::clone(&self.shared);
        let mut fetches = shared.fetches.lock();
        let renews = instant >= stream.renew_at;
        if renews {
            fetches.report_all();
        }
        let (round_trip, renew_at) = (stream.round_trip, stream.renew_at);
        // Send a progress report at least once per `wait_max`, as a heartbeat. The leader stops
        // sending if a report is much later than that.
        let interval = self.limits.wait_max.max(RECHECK_INTERVAL);
        let is_heartbeat_due = instant >= stream.last_report + interval;
        let is_overdue = instant >= stream.last_report + RECHECK_INTERVAL;
        let mut due = self.due_reports(&fetches, self.clock.now());
        for key in &due.ended {
            fetches.end_stream(*key);
            shared.wake.notify_one();
        }
        // If no replica has made progress, wait for the running flushes to finish. One request can
        // then carry the progress reports of all replicas.
        let may_wait = !due.has_progress && !due.flushing.is_empty() && !is_overdue;
        let is_due = renews
            || is_heartbeat_due
            || !fetches.forgotten().is_empty()
            || !due.reports.is_empty() && !may_wait;
        let request = is_due.then(|| FetchRequest {
            forgotten_topics_data: forgotten_topics(fetches.forgotten()),
            ..self.report_request(round_trip, &due.reports)
        });
        let stream = self.stream.as_mut()?;
        match request.map(|request| stream.frames.try_send(&request)) {
            Some(Ok(())) => {
                stream.last_report = instant;
                stream.renew_at = if renews {
                    instant + session_age
                } else {
                    renew_at
                };
                let sent = due.reports.iter();
                fetches.reported(sent.map(|one| (one.hosted.key(), one.step)));
                fetches.settle(&due.settled);
            }
            None if due.reports.is_empty() => fetches.settle(&due.settled),
            None | Some(Err(CallError::Busy)) => due.recheck_in(RECHECK_INTERVAL),
            Some(Err(error)) => {
                drop(fetches);
                self.stream_failed(&error);
                return None;
            }
        }
        stream.flush_wait = FlushWait::new(due.flushing, instant + REPORT_SPACING);
        let next_report = stream.renew_at.min(stream.last_report + interval);
        let next_report = next_report.max(instant + RECHECK_INTERVAL);
        let recheck = due.recheck.map_or(deadline, |wait| instant + wait);
        Some(recheck.min(next_report).min(deadline))
    }

    fn due_reports(&mut self, fetches: &FetcherSession<Arc<Hosted>>, now: Now) -> DueReports {
        let mut due = DueReports::default();
        let class = *self.shared.class.lock();
        for (key, hosted, streamed) in fetches.changed() {
            let is_appending = self.appender.is_appending(key);
            let seen = (!hosted.hangs()).then(|| {
                hosted.try_with(|partition, _| {
                    let high_watermark = partition.leaders_high_watermark();
                    let log_end = partition.log_view().log_end;
                    (partition.next_report(), high_watermark, log_end)
                })
            });
            let Some((report, high_watermark, log_end)) = seen.flatten() else {
                due.recheck_in(RECHECK_INTERVAL);
                continue;
            };
            let Some(step) = report.filter(|step| streamed.continues_with(step)) else {
                due.ended.push(key);
                continue;
            };
            if class.is_some_and(|own| own != hosted.classifier.lock().class()) {
                self.reclassified.push(key);
                continue;
            }
            // To slow this replica down, delay its progress report. The leader sends more records
            // only after the follower has reported the earlier ones as stored.
            if let Some(wait) = super::fetch_delay(hosted, now) {
                due.recheck_in(wait);
                continue;
            }
            match step.ticket().is_some_and(|ticket| ticket.offset < log_end) {
                true => due.flushing.push(Arc::clone(hosted)),
                false if is_appending => {}
                false => due.settled.push(key),
            }
            let has_progress = streamed.last_report != Some(step);
            due.has_progress |= has_progress;
            if has_progress || streamed.must_report {
                due.reports.push(RequestedPartition {
                    hosted: Arc::clone(hosted),
                    step,
                    high_watermark,
                    is_pipelined: hosted.fetching_limit().is_none()
                        && !hosted.pacing.is_copy_slowed(now),
                });
            }
        }
        due
    }

    fn report_request(&self, round_trip: Duration, reports: &[RequestedPartition]) -> FetchRequest {
        let partition_max_bytes = self.limits.partition_max_bytes;
        let window = window_bytes(round_trip, partition_max_bytes, self.fetch_size.bytes);
        let mut request = self.fetch_request(NO_SESSION, reports);
        request.stream_window_bytes = bounded(window);
        request.stream_time_us = self.clock.now().monotonic.0.as_micros() as i64;
        let partitions = (request.topics.iter_mut()).flat_map(|topic| &mut topic.partitions);
        for (partition, report) in partitions.zip(reports) {
            let generation = report.step.ticket().map_or(0, |ticket| ticket.generation);
            partition.stream_generation = generation.cast_signed();
            partition.is_pipelined = report.is_pipelined;
        }
        request
    }
}
