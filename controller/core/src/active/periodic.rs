//! The active controller's periodic work: fencing silent brokers and electing leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kuorum_metadata::MetadataImage;
use kuorum_metadata::config_def::INTERNAL;
use kuorum_protocol::{BrokerEpoch, BrokerId, Now};
use kuorum_rules::impairments::Impairments;
use kuorum_rules::restarts::LeaderReturn;
use kuorum_rules::tick::Ticked;

use super::Active;
use super::state::{ActiveState, MAX_WAITING};

/// How often to scan all partitions for missing leaders and other pending changes.
const SCAN_INTERVAL: Duration = Duration::from_millis(250);
/// If two periodic ticks are further apart than this, the controller is considered to have stalled:
/// its process was paused or it had no quorum.
const STALL_THRESHOLD: Duration = Duration::from_millis(250);
/// The maximum number of partitions whose leadership is moved back to the preferred leader in one
/// batch of metadata changes.
const REBALANCE_PARTITIONS: usize = 1_000;
/// Maximum number of operations, such as fencing one broker, that one periodic tick performs.
const TICK_DECISIONS: usize = 64;

impl Active {
    /// Runs periodic work: fences brokers with expired sessions and elects leaders that have become
    /// available.
    pub(crate) fn tick(&self) {
        self.with_state(|state, now| {
            let before = std::mem::replace(&mut state.last_tick, state.clock.now().monotonic);
            if let Some(stall) = state.last_tick.since(before).checked_sub(STALL_THRESHOLD) {
                state.heartbeats.stalled(stall, now);
            }
            if self.inner.quorum.is_listener_blocked() {
                state.heartbeats.renew_all(&state.projected, now);
            }
            let expired = state.heartbeats.next_deadline(&state.projected);
            let has_expired = expired.is_some_and(|deadline| deadline <= now.monotonic);
            if !has_expired && now.monotonic.since(state.last_scan) < SCAN_INTERVAL {
                return;
            }
            let eligibility = |id| state.heartbeats.eligibility(&state.projected, id);
            let brokers = state.projected.brokers().map(|it| eligibility(it.id)).collect();
            let brokers = Some((brokers, state.heartbeats.impairments().version()));
            // Elections among restarted replicas also depend on the time.
            let brokers = brokers.filter(|_| !state.heartbeats.has_unverified(&state.projected));
            for _ in 0..TICK_DECISIONS {
                if state.waiting >= MAX_WAITING {
                    return;
                }
                if !has_expired && brokers.is_some() && state.settled == brokers {
                    break;
                }
                let Some(decision) = kuorum_rules::tick::tick(&state.projected, &state.heartbeats, now) else {
                    kuorum_rules::handovers::review_all(&state.projected, &mut state.heartbeats);
                    state.settled = brokers;
                    break;
                };
                if decision.records.is_empty() {
                    break;
                }
                match decision.response {
                    Ticked::Fenced(broker, silence) => {
                        let broker_epoch = state.projected.broker(broker).map(|broker| broker.epoch.0);
                        tracing::warn!(%broker, broker_epoch, cause = silence.cause(), "broker fenced");
                    }
                    Ticked::Reconciled(partitions) => {
                        tracing::info!(partitions, "updated leaders and ISRs to match the live brokers");
                    }
                    Ticked::Moved(partitions) => {
                        tracing::info!(partitions, "reassignments completed");
                    }
                }
                // Queue the records and drop the receiver for their result, because no request is
                // waiting for them to be applied.
                drop(state.record(decision.records));
            }
            if let Some(record) = kuorum_rules::security::missing_salt_key(&state.projected, kuorum_security::nonce) {
                drop(state.record(vec![record]));
            }
            state.last_scan = now.monotonic;
        });
    }

    /// Moves leadership back to the preferred leader in at most `REBALANCE_PARTITIONS` partitions.
    /// Returns whether more partitions may need this, in which case the caller should call it
    /// again.
    pub(crate) fn rebalance(&self) -> bool {
        let mut given = 0;
        self.with_state(|state, _| {
            if state.waiting >= MAX_WAITING {
                return;
            }
            let decision = kuorum_rules::leaders::rebalance(
                &state.projected,
                &mut state.heartbeats,
                REBALANCE_PARTITIONS,
            );
            given = decision.response;
            if given > 0 {
                tracing::info!(
                    partitions = given,
                    "moving leadership back to preferred leaders"
                );
            }
            if !decision.is_unchanged() {
                drop(state.record(decision.records));
            }
        });
        given >= REBALANCE_PARTITIONS
    }

    /// Moves preferred leaderships back to brokers that were restarted, unfenced or undrained, once
    /// those brokers have been in sync for long enough.
    pub(crate) fn return_leaders(&self, returns: &mut LeaderReturn) {
        self.with_state(|state, now| {
            if state.waiting >= MAX_WAITING {
                return;
            }
            let (image, heartbeats) = (&state.projected, &mut state.heartbeats);
            let decision = returns.step(image, heartbeats, now.monotonic, REBALANCE_PARTITIONS);
            if let partitions @ 1.. = decision.response {
                tracing::info!(
                    partitions,
                    "moving leadership back to brokers that returned"
                );
            }
            if !decision.is_unchanged() {
                drop(state.record(decision.records));
            }
        });
    }

    /// Returns the metadata image as it will be once all queued and in-flight records are applied,
    /// or `None` if this controller is not active.
    pub fn projected(&self) -> Option<MetadataImage> {
        let state = self.inner.state.lock();
        state.as_ref().map(|state| state.projected.clone())
    }

    pub(super) fn with_state(&self, act: impl FnOnce(&mut ActiveState, Now)) {
        if self.inner.quorum.has_recent_majority() {
            let mut state = self.inner.state.lock();
            if let Some(state) = state.as_mut() {
                let now = self.now();
                state.heartbeats.holds_mut().expire(now.monotonic);
                act(state, now);
                self.announce_holds(state);
            }
        }
    }

    /// Waits until some broker's session connection to this controller has closed since the
    /// previous call.
    pub(crate) async fn stream_ended(&self) {
        self.inner.stream_ended.notified().await;
    }

    /// Returns the brokers this controller has no contact with, with their internal listener
    /// addresses.
    pub fn missing(&self) -> Vec<(BrokerId, BrokerEpoch, String)> {
        let mut missing = Vec::new();
        self.with_state(|state, _| {
            let listener = |id| {
                let listeners = &state.projected.broker(id)?.listeners;
                listeners.iter().find(|one| one.name == INTERNAL)
            };
            for (id, epoch) in state.heartbeats.missing(&state.projected) {
                if let Some(listener) = listener(id) {
                    missing.push((id, epoch, format!("{}:{}", listener.host, listener.port)));
                }
            }
        });
        missing
    }

    /// Returns what the brokers have reported about their replicas, disks and links.
    pub fn impairments(&self) -> Impairments {
        let state = self.inner.state.lock();
        let known = state.as_ref().map(|it| it.heartbeats.impairments().clone());
        known.unwrap_or_default()
    }

    /// Returns the brokers that are unfenced in `image`, but have not contacted this controller
    /// under that registration since it became active. Empty on a standby.
    pub fn unconfirmed(&self, image: &MetadataImage) -> Vec<BrokerId> {
        let state = self.inner.state.lock();
        let Some(state) = state.as_ref() else {
            return Vec::new();
        };
        let heard = state.heartbeats.heard_from();
        let heard: BTreeSet<_> = heard
            .filter_map(|(id, ..)| Some((id, state.projected.broker(id)?.epoch)))
            .collect();
        image
            .brokers()
            .filter(|it| !it.fenced && !heard.contains(&(it.id, it.epoch)))
            .map(|it| it.id)
            .collect()
    }

    /// Returns the unfenced brokers whose heartbeats are overdue, with how long each has been
    /// silent.
    pub fn silent(&self) -> BTreeMap<BrokerId, Duration> {
        let mut silent = BTreeMap::new();
        self.with_state(|state, now| {
            let brokers = state.projected.brokers();
            silent = brokers
                .filter_map(|broker| {
                    let silence = state
                        .heartbeats
                        .silent_for(&state.projected, broker.id, now)?;
                    Some((broker.id, silence))
                })
                .collect();
        });
        silent
    }

    /// Notes that a broker with which this controller has no contact also refuses connections at
    /// its address, so its process is probably gone.
    pub(crate) fn refused(&self, broker: BrokerId, epoch: BrokerEpoch) {
        self.with_state(|state, now| state.heartbeats.refused(broker, epoch, now));
    }
}
