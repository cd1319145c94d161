//! Waits while the leader holds a request's `acks=1` batches: see [`kuorum_replication::hold`].
//!
//! Invariant: the wait is part of the append, so later requests on the connection cannot overtake a
//! held batch.

use kuorum_partition::VerificationGuard;
use kuorum_protocol::Monotonic;

use super::validation::{RunOn, ValidBatch};
use super::{AppendOptions, Progress, State};
use crate::api::context::Context;

/// A valid batch that has not been appended.
pub(super) struct HeldBatch {
    pub(super) batch: ValidBatch,
    pub(super) guard: Option<VerificationGuard>,
    /// When the batch is refused if the hold has not ended by then.
    pub(super) until: Monotonic,
}

impl Progress {
    /// Appends or refuses the held batches, each as soon as that is decided.
    pub(super) async fn append_held(&mut self, cx: &Context, options: AppendOptions) {
        let (mut holds, mut metadata) =
            (cx.membership.holds().subscribe(), cx.metadata.subscribe());
        loop {
            // The first attempt covers a hold that ended before the subscriptions began.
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

    /// Returns when the first held batch is refused, or `None` if none is held.
    pub(super) fn held_until(&self) -> Option<Monotonic> {
        let held = self.states().filter_map(|state| match state {
            State::Held(held) => Some(held.until),
            _ => None,
        });
        held.min()
    }
}
