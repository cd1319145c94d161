//! Tasks that record in the history what a controller applies, and when it is active.

use std::sync::Arc;

use kuorum_controller::active::Active;
use kuorum_controller::quorum::{ControllerId, Next, Published};

use super::shared::Shared;
use crate::cluster::{Process, controller_host};

/// Starts the tasks that watch a controller. They run on the controller's runtime, so that they end
/// with its process.
pub(super) fn spawn(shared: &Arc<Shared>, id: ControllerId, process: &Process) {
    if let Process::Controller(quorum, active, _) = process {
        let published = Arc::clone(quorum.published());
        tokio::spawn(watch_log(Arc::clone(shared), id, published));
        tokio::spawn(watch_epochs(Arc::clone(shared), id, active.clone()));
    }
}

/// Records every entry that this controller applies.
async fn watch_log(shared: Arc<Shared>, id: ControllerId, published: Arc<Published>) {
    let who = controller_host(id);
    let mut applied = published.watch();
    let mut next = 0;
    loop {
        applied.mark_unchanged();
        match published.next(next, usize::MAX) {
            // This controller loaded a snapshot. Skip the entries that the snapshot covers, because
            // they were recorded when another controller applied them.
            Next::Image(_, end) => {
                shared.history.lock().tally.snapshots += 1;
                next = end;
            }
            Next::Entries(entries, end) => {
                let mut history = shared.history.lock();
                for (offset, records) in entries {
                    history.applied(&who, offset, records);
                }
                next = next.max(end);
            }
        }
        if applied.changed().await.is_err() {
            return;
        }
    }
}

/// Records the epochs in which this controller is active.
async fn watch_epochs(shared: Arc<Shared>, id: ControllerId, active: Active) {
    let mut office = active.watch();
    loop {
        let held = *office.borrow_and_update();
        if let Some(epoch) = held {
            shared.history.lock().in_office(id, epoch);
        }
        if office.changed().await.is_err() {
            return;
        }
    }
}
