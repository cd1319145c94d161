//! The state that a run's driver shares with the simulated clients and with the tasks that watch
//! the controllers.

use std::collections::BTreeMap;

use kuorum_metadata::MetadataImage;
use parking_lot::Mutex;

use crate::history::{History, Tally};
use crate::ledger::Ledger;
use crate::plan::{Kind, Plan};

/// The test driver's instructions for the clients and the stand-in brokers. A stand-in broker talks
/// to the controllers like a real broker, but has no partitions.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Orders {
    /// Whether the clients and stand-in brokers send requests continuously.
    pub(super) busy: bool,
    /// A counter that the test driver increments to request a probe. Each client and stand-in
    /// broker then sends one more request, and retries it until it succeeds.
    pub(super) probe: u64,
}

pub(super) struct Shared {
    pub(super) plan: Plan,
    pub(super) history: Mutex<History>,
    pub(super) ledger: Mutex<Ledger>,
    pub(super) progress: Mutex<Progress>,
}

/// What the clients are to do, and how far they have got.
#[derive(Default)]
pub(super) struct Progress {
    pub(super) orders: Orders,
    /// For each host, the number of the latest probe that has succeeded. A probe is a single
    /// request that the test driver tells the host to send.
    pub(super) probed: BTreeMap<String, u64>,
    /// The offset and the metadata that each stand-in broker has reached.
    pub(super) followed: BTreeMap<i32, (i64, MetadataImage)>,
    /// Whether the operator is in the middle of replacing a controller.
    pub(super) is_replacing: bool,
}

impl Shared {
    pub(super) fn new(plan: Plan) -> Self {
        Self {
            plan,
            history: Mutex::default(),
            ledger: Mutex::default(),
            progress: Mutex::default(),
        }
    }

    pub(super) fn orders(&self) -> Orders {
        self.progress.lock().orders
    }

    /// Records that `host` has completed the probe request with the number `probe`.
    pub(super) fn probed(&self, host: String, probe: u64) {
        self.progress.lock().probed.insert(host, probe);
    }

    pub(super) fn followed(&self, id: i32, offset: i64, image: &MetadataImage) {
        self.progress
            .lock()
            .followed
            .insert(id, (offset, image.clone()));
    }

    pub(super) fn tally(&self) -> Tally {
        let history = self.history.lock();
        let mut tally = history.tally;
        if self.plan.kind == Kind::Brokers {
            (tally.records, tally.lost_sight_of) = self.ledger.lock().counts();
            let image = history.image();
            let epochs = image
                .partitions()
                .map(|(_, _, partition)| partition.leader_epoch.0);
            tally.elections = epochs.map(|epoch| u64::from(epoch.unsigned_abs())).sum();
        }
        tally
    }
}
