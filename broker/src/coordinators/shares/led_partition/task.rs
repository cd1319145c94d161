//! A share-partition's task: loads and writes its state, runs its timer, and unloads it.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kuorum_coordinator::share::partition::SharePartition;
use kuorum_coordinator::share::state::ShareKey;
use kuorum_protocol::error_code::ErrorCode;
use tokio::time::{sleep, timeout_at};
use tracing::debug;

use super::{LedPartition, STALE};
use crate::coordinators::group_configs::share_settings;
use crate::coordinators::shares::failures::DeliveryFailure;
use crate::coordinators::shares::reader::error_code;

/// How often a share-partition without members is considered for unloading.
const UNLOAD_INTERVAL: Duration = Duration::from_secs(10);

impl LedPartition {
    /// Runs until the instance has ended, and returns its key.
    pub async fn run(self: Arc<Self>) -> ShareKey {
        let error = tokio::select! {
            biased;
            () = self.ended.cancelled() => STALE,
            Err(error) = self.write_state() => error,
            Err(error) = self.run_timer() => error,
            Err(error) = self.write_letters() => error,
            () = self.unused() => STALE,
        };
        debug!(key = %self.key, ?error, "unloading a share-partition");
        let failures = &self.log.resources.failures;
        match error {
            ErrorCode::CoordinatorNotAvailable => failures.note(&self.key, DeliveryFailure::State),
            ErrorCode::KafkaStorageError => failures.note(&self.key, DeliveryFailure::Log),
            _ => {}
        }
        self.end(error);
        self.key.clone()
    }

    /// Makes all calls to the share coordinator, one at a time.
    async fn write_state(&self) -> Result<Infallible, ErrorCode> {
        let store = &self.log.resources.store;
        // Loading answers the checks that were requested before it.
        let mut checks = self.state.lock().checks_requested;
        let state_epoch = Box::pin(self.load()).await?;
        loop {
            if let Some(update) = self.act(|it, _| it.take_write())? {
                Box::pin(store.write(&self.key, update))
                    .await
                    .map_err(store_error)?;
                self.change(|it, _| it.written())?;
                self.log.resources.failures.clear(&self.key);
            }
            // Only now, so that a new start offset is stored before any fetch relies on it.
            self.state.lock().checks_done = checks;
            self.progress.notify_waiters();
            if self.act(|it, _| !it.due_letters(1).is_empty())? {
                self.wake_letters.notify_one();
            }
            self.wake_writer.notified().await;
            let requested = self.state.lock().checks_requested;
            if requested > checks {
                let stored = Box::pin(store.summary(&self.key))
                    .await
                    .map_err(store_error)?;
                let expected = (
                    state_epoch,
                    self.leader_epoch(),
                    self.act(|it, _| it.version())?,
                );
                if (stored.state_epoch, stored.leader_epoch, stored.version) != expected {
                    return Err(STALE);
                }
                checks = requested;
            }
        }
    }

    /// Loads the stored state, and returns its state epoch.
    async fn load(&self) -> Result<i32, ErrorCode> {
        let (resources, log) = (&self.log.resources, self.log.view().ok_or(STALE)?);
        let stored = resources
            .store
            .load(&self.key, self.leader_epoch())
            .await
            .map_err(store_error)?;
        let settings = share_settings(
            &resources.config.share,
            &resources.metadata.image(),
            &self.key.group,
        );
        let position = self.log.position(&stored, settings.offset_reset).await;
        let position = position.map_err(|error| error_code(&error))?;
        let partition =
            SharePartition::load(&stored, position, settings.clone(), resources.clock.now());
        let mut state = self.state.lock();
        state.partition = state.end.is_none().then_some(partition);
        state.settings = settings;
        (state.log_history, state.high_watermark) = (log.version.history, log.high_watermark);
        Ok(stored.state_epoch)
    }

    async fn run_timer(&self) -> Result<Infallible, ErrorCode> {
        let clock = &self.log.resources.clock;
        loop {
            let (due, moved) = (self.state.lock().timer, self.wake_timer.notified());
            let Some(due) = due else {
                moved.await;
                continue;
            };
            if timeout_at(clock.instant(due), moved).await.is_err() {
                self.state.lock().timer = None;
                self.change(|it, now| it.tick(now))?;
            }
        }
    }

    /// Completes when nobody uses the share-partition and it has nothing left to do.
    async fn unused(&self) {
        loop {
            let checks = self.state.lock().checks_requested;
            sleep(UNLOAD_INTERVAL).await;
            if self.subscriptions.load(Ordering::Relaxed) > 0 {
                self.unsubscribed.notified().await;
            } else if self.state.lock().checks_requested == checks {
                if self.act(|it, _| it.is_idle()) == Ok(true) {
                    return;
                }
                // Blocked keys and due letters must not outlive their group.
                self.request_check();
            }
        }
    }
}

/// Converts the share coordinator's error to the one that a member gets.
fn store_error(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::FencedLeaderEpoch | ErrorCode::FencedStateEpoch => STALE,
        ErrorCode::UnknownTopicOrPartition => error,
        // The group has no state for this partition.
        ErrorCode::InvalidRequest => ErrorCode::UnknownServerError,
        _ => ErrorCode::CoordinatorNotAvailable,
    }
}
