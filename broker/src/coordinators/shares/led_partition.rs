//! Connects one [`SharePartition`] to its log, its stored state, its timers and its members.
//!
//! Invariant: nothing is confirmed before its write is committed. If a write fails, the instance
//! ends, and the next request loads what is stored.

mod fetch;
mod letters;
mod ordered;
mod task;
mod unordered;

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use kuorum_coordinator::share::partition::{
    AcknowledgeError, Acknowledgement, Resolution, SharePartition, Status, Ticket,
};
use kuorum_coordinator::share::settings::ShareSettings;
use kuorum_coordinator::share::state::ShareKey;
use kuorum_metadata::record::BrokerEventKind;
use kuorum_metadata::rpc::MAX_TEXT_BYTES;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{LeaderEpoch, Monotonic, Now, Offset};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio_util::sync::CancellationToken;

use super::reader::{LogReader, LogView};
use crate::coordinators::group_configs::share_settings;
use crate::replicas::hosted::Hosted;
use crate::replicas::parked_fetch::ParkedFetch;
pub use fetch::{Delivery, Fetch, Subscription};

/// The approximate memory of an instance and its task, without any records.
const INSTANCE_BYTES: usize = 4096;

/// The error of an instance that is out of date. Clients retry it.
const STALE: ErrorCode = ErrorCode::NotLeaderOrFollower;

/// A share-partition on its leader, from one load of its state.
#[derive(Debug)]
pub struct LedPartition {
    pub key: ShareKey,
    log: LogReader,
    state: Mutex<State>,
    ended: CancellationToken,
    subscriptions: AtomicUsize,
    unsubscribed: Notify,
    /// The stored bytes per record in the last read, from which the next read is sized.
    record_bytes: AtomicUsize,
    /// Waiting fetches queue here, so that a change wakes only the first.
    fetch_queue: Semaphore,
    /// Wakes the first waiting fetch when the log changes.
    first_fetch: Arc<ParkedFetch>,
    /// Wakes it when the share-partition changes.
    changed: Notify,
    /// Wakes the other waiting fetches when a record that they hold may have gained a successor.
    scanned: Notify,
    /// Notified after each write and each check.
    progress: Notify,
    wake_writer: Notify,
    wake_timer: Notify,
    wake_letters: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// `None` while loading, and after the end.
    partition: Option<SharePartition>,
    end: Option<ErrorCode>,
    committed: Ticket,
    checks_requested: u64,
    checks_done: u64,
    /// The group's settings, and the offset of the metadata that they were read from.
    settings: ShareSettings,
    metadata_offset: Option<i64>,
    /// The log's change counter and its high watermark, as last seen.
    log_history: u64,
    high_watermark: Offset,
    /// When the timer fires next.
    timer: Option<Monotonic>,
    charged_bytes: usize,
    letter_error: Option<String>,
}

impl LedPartition {
    pub(super) fn new(key: ShareKey, log: LogReader) -> Self {
        let mut state = State::default();
        log.resources
            .memory
            .charge(&mut state.charged_bytes, INSTANCE_BYTES);
        let first_fetch = Arc::new(ParkedFetch::default());
        first_fetch.mark(0);
        Self {
            key,
            log,
            state: Mutex::new(state),
            ended: CancellationToken::new(),
            subscriptions: AtomicUsize::new(0),
            unsubscribed: Notify::new(),
            record_bytes: AtomicUsize::new(0),
            fetch_queue: Semaphore::new(1),
            first_fetch,
            changed: Notify::new(),
            scanned: Notify::new(),
            progress: Notify::new(),
            wake_writer: Notify::new(),
            wake_timer: Notify::new(),
            wake_letters: Notify::new(),
        }
    }

    pub fn has_ended(&self) -> bool {
        self.ended.is_cancelled()
    }

    pub fn is_ordered(&self) -> bool {
        self.act(|it, _| it.is_ordered()) == Ok(true)
    }

    pub(super) fn hosted(&self) -> &Arc<Hosted> {
        &self.log.hosted
    }

    pub(super) fn leader_epoch(&self) -> LeaderEpoch {
        self.log.leader_epoch
    }

    /// Applies acknowledgements. Their write starts with [`Self::commit`], so that it can include
    /// what the same request acquires.
    pub fn acknowledge(
        &self,
        member: &str,
        batches: &[Acknowledgement<'_>],
    ) -> Result<Result<Ticket, AcknowledgeError>, ErrorCode> {
        self.refresh()?;
        let result = self.act(|it, now| it.acknowledge(member, batches, now))?;
        if result.is_err() {
            // Wake the waiting tasks even if the request was refused. A refused request can still
            // change the state, because it can still accept records whose lock has expired.
            self.wake();
        }
        Ok(result)
    }

    /// Stores the changes up to `ticket`.
    pub async fn commit(&self, ticket: Ticket) -> Result<(), ErrorCode> {
        self.wake();
        self.wait_until(|state| state.committed >= ticket).await
    }

    /// Releases the records of a member that has closed its session.
    pub fn session_closed(&self, member: &str) -> Result<Ticket, ErrorCode> {
        self.change(|it, now| it.session_closed(member, now))
    }

    /// Notes that a member can no longer acknowledge its records.
    pub fn connection_lost(&self, member: &str) {
        // After the end, the next load treats every holder in this way.
        let _ = self.change(|it, now| it.connection_lost(member, now));
    }

    pub(super) async fn resolve(
        &self,
        resolution: Resolution,
        offset: Option<Offset>,
    ) -> Result<u64, ErrorCode> {
        self.refresh()?;
        let (count, ticket) = self.act(|it, _| it.resolve(resolution, offset))?;
        self.commit(ticket).await.map(|()| count)
    }

    /// Returns the status, and why the dead letters that are due could not be written.
    pub(super) fn status(&self) -> Result<(Status, Option<String>), ErrorCode> {
        self.refresh()?;
        let status = self.act(|it, _| it.status())?;
        let error = self
            .state
            .lock()
            .letter_error
            .clone()
            .filter(|_| status.letters_due > 0);
        Ok((status, error))
    }

    /// Asks for a comparison with the stored state, and returns its number. An empty group's state
    /// can be reset or deleted without the leader being told.
    pub(super) fn request_check(&self) -> u64 {
        let mut state = self.state.lock();
        state.checks_requested += 1;
        self.wake_writer.notify_one();
        state.checks_requested
    }

    /// Waits until this instance is loaded and has passed the check with this number.
    pub(super) async fn checked(&self, number: u64) -> Result<(), ErrorCode> {
        self.wait_until(|state| state.checks_done >= number).await
    }

    /// Fails everything that waits with `error`, and stops the task.
    pub(super) fn end(&self, error: ErrorCode) {
        let mut state = self.state.lock();
        state.end.get_or_insert(error);
        state.partition = None;
        self.log
            .resources
            .memory
            .charge(&mut state.charged_bytes, 0);
        self.ended.cancel();
        drop(state);
        self.progress.notify_waiters();
        self.changed.notify_waiters();
    }

    /// Applies the group's current settings, within the broker's memory budget.
    pub(super) fn reconfigure(&self) {
        let resources = &*self.log.resources;
        let mut guard = self.state.lock();
        let (state, image) = (&mut *guard, resources.metadata.image());
        let Some(partition) = &mut state.partition else {
            return;
        };
        let mut is_changed = false;
        if state.metadata_offset.replace(image.offset()) != Some(image.offset()) {
            let settings = share_settings(&resources.config.share, &image, &self.key.group);
            is_changed = settings != state.settings;
            state.settings = settings;
        }
        let window_records = resources
            .memory
            .max_window(state.charged_bytes)
            .min(state.settings.window_records);
        if !is_changed && window_records == partition.settings().window_records {
            return;
        }
        let is_applied = partition.configure(ShareSettings {
            window_records,
            ..state.settings.clone()
        });
        drop(guard);
        if !is_applied {
            self.end(STALE);
        } else if is_changed {
            self.wake();
        }
    }

    /// Catches up with the settings and the log, and returns the log as the group sees it.
    fn refresh(&self) -> Result<LogView, ErrorCode> {
        self.reconfigure();
        let Some(mut log) = self.log.view() else {
            self.end(STALE);
            return Err(STALE);
        };
        let (is_rewritten, has_shrunk) = {
            let mut state = self.state.lock();
            let (history, end) = (state.log_history, state.high_watermark);
            if state.partition.is_some() {
                state.log_history = history.max(log.version.history);
                state.high_watermark = end.max(log.high_watermark);
            }
            (log.version.history > history, log.high_watermark < end)
        };
        let records = self.act(|it, _| {
            log.version.read_committed = it.settings().read_committed;
            it.advance_log_start(log.start)
        })?;
        if records > 0 {
            let (resources, key) = (&self.log.resources, &self.key);
            let group = key.group[..key.group.floor_char_boundary(MAX_TEXT_BYTES)].to_owned();
            let event = BrokerEventKind::ShareRecordsExpired { group, records };
            resources
                .events
                .push(key.topic_id, key.partition, resources.clock.wall(), event);
            self.wake();
        }
        if is_rewritten {
            if has_shrunk || !log.is_compacted {
                // Loading finds out which offsets a truncation has removed.
                self.end(STALE);
            }
            self.change(|it, _| it.log_compacted())?;
        }
        Ok(log)
    }

    /// Calls the share-partition under its lock.
    fn act<R>(&self, act: impl FnOnce(&mut SharePartition, Now) -> R) -> Result<R, ErrorCode> {
        let (state, resources) = (&mut *self.state.lock(), &self.log.resources);
        let partition = state.partition.as_mut().ok_or(state.end.unwrap_or(STALE))?;
        let result = act(partition, resources.clock.now());
        state.committed = partition.committed();
        resources.incidents.add(
            &self.key,
            &self.log.hosted.topic,
            partition.take_incidents(),
        );
        resources.memory.charge(
            &mut state.charged_bytes,
            INSTANCE_BYTES + partition.memory_bytes(),
        );
        if let Some(due) = partition.next_deadline()
            && state.timer.is_none_or(|at| due < at)
        {
            state.timer = Some(due);
            self.wake_timer.notify_one();
        }
        Ok(result)
    }

    /// Like [`Self::act`], for a call that may need a write or make records available.
    fn change<R>(&self, act: impl FnOnce(&mut SharePartition, Now) -> R) -> Result<R, ErrorCode> {
        self.act(act).inspect(|_| self.wake())
    }

    fn wake(&self) {
        self.changed.notify_waiters();
        self.wake_writer.notify_one();
    }

    async fn wait_until(&self, is_done: impl Fn(&State) -> bool) -> Result<(), ErrorCode> {
        loop {
            let progress = self.progress.notified();
            {
                let state = self.state.lock();
                if is_done(&state) {
                    return Ok(());
                }
                if let Some(error) = state.end {
                    return Err(error);
                }
            }
            progress.await;
        }
    }
}
