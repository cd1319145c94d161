//! Delays a command that replaces partition leaders until the new leaders have caught up, and tells
//! the current leaders when to hold (delay) `acks=1` writes. The rules are in
//! [`kuorum_rules::handovers`].

use kuorum_metadata::command::Command;
use kuorum_protocol::BrokerId;
use kuorum_rules::handovers::{ELECTION_WAIT, PendingCommand};
use tokio::sync::broadcast;

use super::Active;
use super::state::ActiveState;

impl Active {
    /// Asks the leaders that `command` would replace to delay `acks=1` writes, and waits until the
    /// new leaders have caught up or [`ELECTION_WAIT`] has passed.
    pub(super) async fn await_successors(&self, command: &Command) -> Option<PendingCommand> {
        let mut reports = self.inner.successors_reported.subscribe();
        let mut pending = None;
        self.with_state(|state, now| {
            pending = PendingCommand::begin(&state.projected, &mut state.heartbeats, command, now);
        });
        let pending = pending?;
        let is_ready = || {
            let mut is_ready = true;
            self.with_state(|state, _| {
                is_ready = pending.is_ready(&state.projected, &state.heartbeats);
            });
            is_ready
        };
        let arrival = async { while !is_ready() && reports.changed().await.is_ok() {} };
        tokio::select! {
            biased;
            () = arrival => {}
            () = self.inner.clock.sleep(ELECTION_WAIT) => {}
        }
        Some(pending)
    }

    /// Subscribes to the ids of the brokers that should send a heartbeat at once.
    pub(crate) fn prompts(&self) -> broadcast::Receiver<BrokerId> {
        self.inner.prompts.subscribe()
    }

    /// Requests an immediate heartbeat from each broker that must start delaying `acks=1` writes,
    /// because that instruction travels in the heartbeat reply. Also logs how many automatic
    /// preferred elections were postponed. Called after each decision.
    pub(super) fn announce_holds(&self, state: &mut ActiveState) {
        let holds = state.heartbeats.holds_mut();
        for broker in holds.take_prompts() {
            // Sending fails if no broker has a session stream open. That is harmless: the broker
            // gets the instruction to delay writes in the reply to its next regular heartbeat.
            let _ = self.inner.prompts.send(broker);
        }
        if let partitions @ 1.. = holds.take_postponed_returns() {
            tracing::info!(
                partitions,
                "leadership moves back later, because the preferred leaders have yet to fetch \
                 records that were acknowledged with acks=1"
            );
        }
    }
}
