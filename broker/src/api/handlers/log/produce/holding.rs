//! Delays ("holds") a Produce request's `acks=1` batches while their partition's leader may be
//! changing. See [`kuorum_replication::hold`].
//!
//! Invariant: the wait is part of the append, so later requests on the connection cannot overtake a
//! held batch.

use kuorum_partition::VerificationGuard;
use kuorum_protocol::Monotonic;

use super::validation::{RunOn, ValidBatch};
use super::{AppendOptions, Progress, State};
use crate::api::context::Context;

/// A validated `acks=1` batch whose append is delayed because the partition's leader may change.
pub(super) struct HeldBatch {
    pub(super) batch: ValidBatch,
    pub(super) guard: Option<VerificationGuard>,
    /// The deadline at which the batch is refused if it is still waiting.
    pub(super) until: Monotonic,
}

impl Progress {
    /// Waits until each delayed `acks=1` batch of this request has been appended or refused.
    pub(super) async fn append_held(&mut self, cx: &Context, options: AppendOptions) {
        let (mut holds, mut metadata) =
            (cx.membership.holds().subscribe(), cx.metadata.subscribe());
        loop {
            // Try before waiting: writes may have resumed before the two subscriptions above began.
            self.append(cx, options, RunOn::RequestThread);
            let Some(until) = self.held_until() else {
                return;
            };
            tokio::select! {
                biased;
                Ok(()) = holds.changed() => {}
                Ok(()) = metadata.changed() => {}
                () = cx.clock.sleep_until(until) => {}
            }
        }
    }

    /// Returns the earliest deadline of the request's delayed `acks=1` batches, or `None` if no
    /// batch is delayed.
    pub(super) fn held_until(&self) -> Option<Monotonic> {
        let held = self.states().filter_map(|state| match state {
            State::Held(held) => Some(held.until),
            _ => None,
        });
        held.min()
    }
}
