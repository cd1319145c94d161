//! A simulated broker: a disk that outlives processes, and the current process. It runs the
//! production `ReplicaSet`, whose effects become events.

mod fetcher;
mod holds;
mod hosted;
mod journal;
mod ledger;
mod membership;
mod metadata;
mod process;
mod replica;
mod requests;
mod stream;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kuorum_metadata::rpc::condition::Condition;
use kuorum_metadata::{MetadataDelta, MetadataImage};
use kuorum_partition::Appended;
use kuorum_partition::replica_set::{Key, Opened, ReplicaSet};
use kuorum_protocol::{BrokerEpoch, BrokerId, DirectoryId, ErrorCode, IncarnationId, Monotonic};
use kuorum_replication::hold::Holds;
use kuorum_storage::journal::Reclaim;
use kuorum_storage::{LogDirs, SimDir};

use crate::checkers::{PartitionNumber, ReplicaState};
use crate::random::Random;
use hosted::EffectQueue;
pub(super) use hosted::{Hosted, Replica};

/// The cluster id.
const CLUSTER: &str = "simulated";

/// A parked produce: a key into [`Process::parked`].
pub(super) type Token = u64;

/// A machine with its disk and, while it is up, its broker process.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) id: BrokerId,
    pub(super) disk: SimDir,
    pub(super) directory: DirectoryId,
    run: u64,
    pub(super) process: Option<Process>,
    paused_until: Duration,
    pub(super) feed_stopped_until: Duration,
    /// Each replica's state on disk when the last process ended.
    pub(super) remains: BTreeMap<PartitionNumber, ReplicaState>,
    /// Replicas that have lost acknowledged data without the controllers knowing yet.
    pub(super) lost: BTreeSet<PartitionNumber>,
    /// For each replica that lost data, the broker epoch in which it still had the data.
    pub(super) taken_from: BTreeMap<PartitionNumber, BrokerEpoch>,
    /// Whether the disk has failed, and needs a power cycle before its next use.
    disk_failed: bool,
    /// Whether the disk was ever replaced with a snapshot of itself.
    pub(super) is_restored: bool,
    /// The skew of its wall clock, in milliseconds.
    pub(super) wall_offset: i64,
    /// What its heartbeats report about its replicas and links.
    pub(super) condition: Condition,
    /// Whether the broker's directory is offline because the disk is hung. `None` if the directory
    /// has never been offline for that reason.
    pub(super) is_offline: Option<bool>,
}

/// One incarnation of a broker.
#[derive(Debug)]
pub(super) struct Process {
    incarnation: IncarnationId,
    broker_epoch: Option<BrokerEpoch>,
    image: MetadataImage,
    /// Whether it has ever caught up with the metadata log.
    caught_up: bool,
    /// Metadata changes not yet applied to the replicas. `None` until the first image is applied.
    news: Option<MetadataDelta>,
    replicas: ReplicaSet<EffectQueue>,
    opened: Opened,
    /// Replicas that started with an empty log and have not been in sync since.
    began_empty: BTreeSet<PartitionNumber>,
    parked: BTreeMap<Token, Parked>,
    /// The journal's frames that replicas wait for.
    awaited_frames: Vec<(u64, PartitionNumber)>,
    reclaim: Option<Reclaim<SimDir>>,
    next_token: Token,
    next_request: u64,
    leaving: Option<Leaving>,
    holds: Holds,
    /// The number and send time of the latest heartbeat. `None` once that heartbeat is answered.
    heartbeat: Option<(u64, Monotonic)>,
}

/// The state of a controlled shutdown.
#[derive(Clone, Copy, Debug)]
struct Leaving {
    since: Duration,
    /// The delay between its exit and the restart.
    restart: Duration,
    /// The number of consecutive unanswered heartbeats.
    unheard: u32,
}

impl Leaving {
    /// Whether the controlled shutdown is about to time out. The broker's partitions then get new
    /// leaders even if those replicas lag.
    fn is_out_of_time(self, elapsed: Duration) -> bool {
        elapsed + Duration::from_secs(1) >= self.since + SHUTDOWN_TIMEOUT
    }
}

/// How long a broker waits for its controlled shutdown to be approved.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(6);
/// After this many unanswered heartbeats, a broker shuts down without approval.
const UNHEARD_MOST: u32 = 15;

/// A produce request whose response is delayed.
#[derive(Debug)]
struct Parked {
    client: usize,
    attempt: u64,
    values: Vec<u64>,
    producer: Option<u64>,
    /// The response to send. An error is held until the controllers confirm the leadership.
    outcome: Result<Appended, ErrorCode>,
}

impl Node {
    pub(super) fn new(id: BrokerId, random: &mut Random) -> Self {
        let disk = SimDir::new(random.number());
        let directory = DirectoryId(random.uuid());
        LogDirs::format(&disk, CLUSTER, id.0, directory).expect("nothing is wrong with a new disk");
        Self {
            id,
            disk,
            directory,
            run: 0,
            process: None,
            paused_until: Duration::ZERO,
            feed_stopped_until: Duration::ZERO,
            remains: BTreeMap::new(),
            lost: BTreeSet::new(),
            taken_from: BTreeMap::new(),
            disk_failed: false,
            is_restored: false,
            wall_offset: 0,
            condition: Condition::default(),
            is_offline: None,
        }
    }

    /// The number of the process, counted from 1.
    pub(super) fn run(&self) -> u64 {
        self.run
    }

    /// The epoch under which its process is registered.
    pub(super) fn broker_epoch(&self) -> Option<BrokerEpoch> {
        self.process.as_ref()?.broker_epoch
    }

    pub(super) fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// Returns the remaining time of the process's pause.
    pub(super) fn pause_left(&self, elapsed: Duration) -> Option<Duration> {
        self.paused_until
            .checked_sub(elapsed)
            .filter(|left| !left.is_zero())
    }

    pub(super) fn pause_until(&mut self, until: Duration) {
        self.paused_until = until;
    }

    /// Every replica that its process holds, in the order of the partitions.
    pub(super) fn replicas(&self) -> Vec<Arc<Hosted>> {
        let process = self.process.as_ref();
        let mut all = process.map_or_else(Vec::new, |process| process.replicas.all());
        all.sort_by_key(|hosted| hosted.number);
        all
    }

    /// The partitions that its process hosts.
    pub(super) fn hosted(&self) -> Vec<PartitionNumber> {
        let replicas = self.replicas();
        replicas.iter().map(|hosted| hosted.number).collect()
    }

    /// The replica of one partition, if its process has it.
    pub(super) fn replica(&self, key: Key) -> Option<Arc<Hosted>> {
        self.process.as_ref()?.replicas.get(key)
    }

    /// Whether this replica was restored from a snapshot and has not been verified since.
    pub(super) fn may_be_outdated(&self, key: Key) -> bool {
        let unverified = || self.process.as_ref()?.replicas.unverified();
        self.is_restored && unverified().is_none_or(|it| it.contains_key(&key.0))
    }

    /// Records that the registration has told the controllers of any lost data.
    pub(super) fn registered(&mut self) {
        self.lost.clear();
    }

    /// Records that the replica is in sync.
    pub(super) fn caught_up(&mut self, partition: PartitionNumber) {
        if let Some(process) = &mut self.process {
            process.began_empty.remove(&partition);
        }
    }

    /// Whether the replica started with an empty log and has not been in sync since.
    pub(super) fn began_empty(&self, partition: PartitionNumber) -> bool {
        let process = self.process.as_ref();
        process.is_some_and(|process| process.began_empty.contains(&partition))
    }

    /// The image of the process, if it has one.
    pub(super) fn image(&self) -> Option<&MetadataImage> {
        self.process.as_ref().map(|process| &process.image)
    }
}
