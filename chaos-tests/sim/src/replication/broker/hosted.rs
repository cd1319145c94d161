//! Holds a process's replicas and queues their effects for the world to carry out.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use kuorum_metadata::PartitionImage;
use kuorum_partition::replica_set::{Key, Shell};
use kuorum_partition::{Effects, Partition, Salvager, Stopwatch};
use kuorum_protocol::{BrokerId, DirectoryId, LeaderEpoch, Monotonic, Now, Offset};
use kuorum_replication::follower::LogView;
use kuorum_storage::salvage::SALVAGE;
use kuorum_storage::{Dir, FlushJob, SimDir};

use super::Token;
use super::stream::{Receiving, Sending};
use crate::checkers::PartitionNumber;

/// A replica that a process holds.
#[derive(Debug)]
pub(in crate::replication) struct Hosted {
    pub(in crate::replication) number: PartitionNumber,
    replica: Mutex<Replica>,
}

/// The mutable state of a hosted replica.
#[derive(Debug)]
pub(in crate::replication) struct Replica {
    pub(in crate::replication) partition: Partition<SimDir, Token>,
    pub(super) flush: Option<FlushJob<SimDir>>,
    pub(super) fetching: Option<u64>,
    pub(super) receiving: Option<Receiving>,
    /// If this replica leads, the state of its replication stream to each follower.
    pub(super) sending: BTreeMap<BrokerId, Sending>,
    pub(super) altering: Option<u64>,
    /// The number of the last ISR proposal that was sent.
    pub(super) proposed: Option<u64>,
    pub(super) led: Option<LeaderEpoch>,
    pub(super) high_watermark: Offset,
    /// The offsets in the replica's log that this broker acknowledged with `acks=1` to producers
    /// without an id.
    pub(super) acknowledged_alone: Vec<Offset>,
}

/// The effects of one operation on a replica.
#[derive(Debug)]
pub(super) struct Done {
    pub(super) number: PartitionNumber,
    /// The log before the operation.
    pub(super) before: LogView,
    pub(super) fx: Effects<Token>,
}

impl Hosted {
    pub(in crate::replication) fn lock(&self) -> MutexGuard<'_, Replica> {
        alone(&self.replica)
    }

    /// Runs `act`, and returns its result with the effects that the world must carry out.
    pub(super) fn with<R>(
        &self,
        act: impl FnOnce(&mut Partition<SimDir, Token>, &mut Effects<Token>) -> R,
    ) -> (R, Done) {
        let mut fx = Effects::default();
        let partition = &mut self.lock().partition;
        let before = partition.log_view();
        let result = act(partition, &mut fx);
        let number = self.number;
        (result, Done { number, before, fx })
    }
}

/// Locks without waiting. The simulation has one thread, so contention would be a deadlock.
fn alone<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.try_lock().expect("nobody else is at work on it")
}

/// Collects the effects of a process's replicas during one event.
#[derive(Debug)]
pub(super) struct EffectQueue {
    pub(super) now: Now,
    pub(super) disk: SimDir,
    pub(super) partitions: Vec<Key>,
    pub(super) done: Mutex<Vec<Done>>,
}

impl EffectQueue {
    /// Returns the effects in the order in which they arose.
    pub(super) fn into_done(self) -> Vec<Done> {
        self.done.into_inner().expect("nobody panicked at it")
    }
}

impl Shell for EffectQueue {
    type Dir = SimDir;
    type Token = Token;
    type Hosted = Hosted;

    fn now(&self) -> Now {
        self.now
    }

    fn host(
        &self,
        replica: Partition<SimDir, Token>,
        _: DirectoryId,
        _: Option<&PartitionImage>,
    ) -> Arc<Hosted> {
        let identity = replica.identity();
        let key = (identity.topic_id, identity.index);
        let number = self.partitions.iter().position(|known| *known == key);
        // The stopwatch never advances, so salvaging never times out.
        let salvager = Salvager {
            dir: self.disk.subdirectory(SALVAGE),
            item_bytes: u64::MAX,
            copy_max: Duration::from_secs(1),
            stopwatch: Stopwatch::new(Monotonic::default),
        };
        Arc::new(Hosted {
            number: number.expect("there are no partitions but the plan's"),
            replica: Mutex::new(Replica {
                partition: replica.with_salvager(Some(salvager)),
                flush: None,
                fetching: None,
                receiving: None,
                sending: BTreeMap::new(),
                altering: None,
                proposed: None,
                led: None,
                high_watermark: Offset::ZERO,
                acknowledged_alone: Vec::new(),
            }),
        })
    }

    fn into_partition(hosted: Hosted) -> Partition<SimDir, Token> {
        let replica = hosted.replica.into_inner();
        replica.expect("nobody panicked at it").partition
    }

    fn with<R>(
        &self,
        hosted: &Arc<Hosted>,
        act: impl FnOnce(&mut Partition<SimDir, Token>, &mut Effects<Token>) -> R,
    ) -> R {
        let (result, done) = hosted.with(act);
        alone(&self.done).push(done);
        result
    }
}
