//! Sends transaction markers to partition leaders (WriteTxnMarkers), or writes them directly if the
//! leader is this broker.
//!
//! Invariant: a marker is retried until it is written, its partition is deleted, or the coordinator
//! moves. A slow broker or partition does not block the others.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{FutureExt, join_all};
use kuorum_coordinator::transaction::{Markers, Partitions};
use kuorum_metadata::image::MetadataImage;
use kuorum_metadata::image::configs::TRANSACTION_STATE;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use kuorum_protocol::record::TransactionEnd;
use kuorum_protocol::{BrokerId, LeaderEpoch, PartitionIndex};
use kuorum_transport::Clock;
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinSet};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::Transactions;
use super::marker_writer::write_marker;
use crate::cluster::MetadataCache;
use crate::cluster::peers::Peers;
use crate::coordinators::Coordinators;
use crate::coordinators::groups::Groups;
use crate::replicas::replica_manager::ReplicaManager;

const VERSION: i16 = 2;
/// Maximum number of requests in flight to one broker, so that one waiting on a slow partition does
/// not block the rest.
const MAX_IN_FLIGHT: usize = 4;
/// Maximum number of transactions per request.
const MAX_TRANSACTIONS: usize = 1000;
/// The request timeout, which includes the leader's wait for replication.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The retry interval for markers that could not be written.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// A transaction whose outcome, commit or abort, is decided, but whose markers still have to be
/// written. `coordinator` is the `__transaction_state` partition and the leader epoch of the
/// coordinator that is responsible for it.
#[derive(Debug)]
pub struct Decided {
    pub coordinator: (PartitionIndex, LeaderEpoch),
    pub markers: Markers,
}

/// A transaction, and some of its partitions to which its commit or abort marker still has to be
/// written.
#[derive(Debug)]
struct Part {
    of: Arc<Decided>,
    partitions: Partitions,
}

impl Part {
    fn whole(decided: Decided) -> Self {
        Self {
            partitions: decided.markers.partitions.clone(),
            of: Arc::new(decided),
        }
    }

    fn goes_to(&self, image: &MetadataImage, broker: BrokerId) -> bool {
        self.partitions.iter().any(|(topic, indexes)| {
            let mut places = indexes.iter().map(|it| Destination::of(image, topic, *it));
            places.any(|place| place == Destination::At(broker))
        })
    }

    fn end(&self) -> TransactionEnd {
        let markers = &self.of.markers;
        TransactionEnd {
            producer_id: markers.producer.id,
            producer_epoch: markers.producer.epoch,
            committed: markers.is_commit,
            coordinator_epoch: self.of.coordinator.1.0,
            transaction_version: i8::try_from(markers.version).unwrap_or(0),
        }
    }

    fn marker(&self) -> WritableTxnMarker {
        let end = self.end();
        let topics = self.partitions.iter();
        let topics = topics.map(|(name, partitions)| WritableTxnMarkerTopic {
            name: name.clone(),
            partition_indexes: partitions.iter().copied().collect(),
        });
        WritableTxnMarker {
            producer_id: end.producer_id.0,
            producer_epoch: end.producer_epoch.0,
            transaction_result: end.committed,
            topics: topics.collect(),
            coordinator_epoch: end.coordinator_epoch,
            transaction_version: end.transaction_version,
        }
    }
}

/// The destination for a partition's marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Destination {
    /// The partition's topic was deleted.
    Gone,
    NoLeader,
    At(BrokerId),
}

impl Destination {
    fn of(image: &MetadataImage, topic: &str, index: PartitionIndex) -> Self {
        let partition = image.topic(topic).and_then(|topic| topic.partition(index));
        match partition.map(|partition| partition.leader) {
            None => Self::Gone,
            Some(None) => Self::NoLeader,
            Some(Some(leader)) => Self::At(leader),
        }
    }
}

fn sorted<K: Ord>(
    partitions: &Partitions,
    key: impl Fn(&str, PartitionIndex) -> K,
) -> BTreeMap<K, Partitions> {
    let mut sorted = BTreeMap::<K, Partitions>::new();
    for (topic, partitions) in partitions {
        for &index in partitions {
            let same = sorted.entry(key(topic, index)).or_default();
            same.entry(topic.clone()).or_default().insert(index);
        }
    }
    sorted
}

/// The partitions whose marker does not have to be sent again, as (producer id, topic, partition).
type Taken<'a> = HashSet<(i64, &'a str, PartitionIndex)>;

/// Whether a marker with this result does not have to be sent again.
fn is_taken(result: ErrorCode) -> bool {
    // INVALID_PRODUCER_EPOCH needs no retry, because the partition has already seen a later epoch
    // of this producer. Nor does POLICY_VIOLATION: the topic was deleted with the transaction's
    // records, and a mirror has taken its name.
    matches!(
        result,
        ErrorCode::None | ErrorCode::InvalidProducerEpoch | ErrorCode::PolicyViolation
    )
}

fn taken(answer: &WriteTxnMarkersResponse) -> Taken<'_> {
    let mut taken = HashSet::new();
    for marker in &answer.markers {
        for topic in &marker.topics {
            let partitions = topic.partitions.iter();
            let partitions = partitions.filter(|partition| is_taken(partition.error_code.into()));
            taken
                .extend(partitions.map(|partition| {
                    (marker.producer_id, &*topic.name, partition.partition_index)
                }));
        }
    }
    taken
}

/// Sends transaction markers to partition leaders, including this broker.
#[derive(Debug)]
pub struct MarkerSender {
    pub me: BrokerId,
    pub metadata: Arc<MetadataCache>,
    pub clock: Clock,
    pub coordinators: Arc<Coordinators<Transactions>>,
    pub groups: Arc<Coordinators<Groups>>,
    pub replicas: Arc<ReplicaManager>,
    /// Connections that carry only transaction markers. Verification requests can wait for markers
    /// to be written, so on shared connections they could block the markers that they wait for.
    pub peers: Peers,
}

/// Pending markers, grouped by leader.
#[derive(Default)]
struct Outbox {
    waiting: BTreeMap<BrokerId, Vec<Part>>,
    /// Markers to retry, because their partitions have no leader or the write failed.
    later: Vec<Part>,
    busy: HashMap<BrokerId, usize>,
    /// One task for each request, because an append on this broker may block on its disk. A task
    /// returns its broker and the markers to retry.
    in_flight: JoinSet<(BrokerId, Vec<Part>)>,
}

impl MarkerSender {
    /// Sends markers until `stop` is cancelled.
    pub async fn run(
        self: Arc<Self>,
        mut decided: mpsc::UnboundedReceiver<Decided>,
        stop: CancellationToken,
    ) {
        let mut outbox = Outbox::default();
        let mut moved = self.metadata.subscribe();
        let mut retries = tokio::time::interval(RETRY_BACKOFF);
        retries.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = stop.cancelled() => break,
                next = decided.recv() => {
                    let Some(next) = next else { break };
                    self.sort(&mut outbox, vec![Part::whole(next)]);
                }
                Some(sent) = outbox.in_flight.join_next() => {
                    let (to, left) = match sent.map_err(JoinError::try_into_panic) {
                        Ok(sent) => sent,
                        Err(Ok(panic)) => std::panic::resume_unwind(panic),
                        // The task was cancelled, so the runtime is shutting down.
                        Err(Err(_)) => break,
                    };
                    outbox.busy.entry(to).and_modify(|busy| *busy -= 1);
                    outbox.later.extend(left);
                }
                _ = retries.tick(), if !outbox.later.is_empty() => {
                    let later = std::mem::take(&mut outbox.later);
                    self.sort(&mut outbox, later);
                }
                changed = moved.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    let mut all = std::mem::take(&mut outbox.later);
                    all.extend(std::mem::take(&mut outbox.waiting).into_values().flatten());
                    self.sort(&mut outbox, all);
                }
            }
            // Also take the other transactions that are already waiting, so that their markers can
            // be sent in the same requests.
            while let Ok(next) = decided.try_recv() {
                self.sort(&mut outbox, vec![Part::whole(next)]);
            }
            self.send(&mut outbox);
        }
        // The tasks hold the replicas, whose logs cannot be closed until they have ended.
        outbox.in_flight.shutdown().await;
    }

    /// Adds each unwritten transaction marker to the queue in `outbox` for the broker that
    /// currently leads its partition.
    fn sort(&self, outbox: &mut Outbox, parts: Vec<Part>) {
        let image = self.metadata.image();
        for part in parts {
            let (index, epoch) = part.of.coordinator;
            let topic = image.topic(TRANSACTION_STATE);
            let coordinator = topic.and_then(|topic| topic.partition(index));
            let is_mine = coordinator.is_some_and(|partition| {
                partition.leader == Some(self.me) && partition.leader_epoch == epoch
            });
            if !is_mine {
                // This broker no longer coordinates the transaction in that epoch. Drop its
                // markers, which the new coordinator will send.
                continue;
            }
            let by_place = sorted(&part.partitions, |topic, index| {
                Destination::of(&image, topic, index)
            });
            for (place, partitions) in by_place {
                let of = Arc::clone(&part.of);
                match place {
                    Destination::Gone => self.mark_written(&of.markers, &partitions),
                    Destination::NoLeader => outbox.later.push(Part { of, partitions }),
                    Destination::At(leader) => {
                        let waiting = outbox.waiting.entry(leader).or_default();
                        waiting.push(Part { of, partitions });
                    }
                }
            }
        }
    }

    fn send(self: &Arc<Self>, outbox: &mut Outbox) {
        for (to, waiting) in &mut outbox.waiting {
            let busy = outbox.busy.entry(*to).or_default();
            while !waiting.is_empty() && *busy < MAX_IN_FLIGHT {
                let parts: Vec<_> = waiting
                    .drain(..waiting.len().min(MAX_TRANSACTIONS))
                    .collect();
                let (this, to) = (Arc::clone(self), *to);
                *busy += 1;
                outbox.in_flight.spawn(async move {
                    match to == this.me {
                        true => (to, this.write_here(&parts).await),
                        false => (to, this.send_to(to, parts).await),
                    }
                });
            }
        }
        outbox.waiting.retain(|_, waiting| !waiting.is_empty());
    }

    /// Writes markers to this broker's partitions and returns those that must be retried.
    async fn write_here(&self, parts: &[Part]) -> Vec<Part> {
        let image = self.metadata.image();
        let mut pending = Vec::new();
        for part in parts {
            let end = part.end();
            for (name, indexes) in &part.partitions {
                for &index in indexes {
                    let topic = image.topic(name);
                    let hosted = topic.and_then(|topic| self.replicas.get(topic.id, index));
                    // A replica on a hung disk could block, and is about to lose its leadership.
                    if let Some(hosted) = hosted.filter(|hosted| !hosted.hangs()) {
                        let written = write_marker(&hosted, &end, &self.groups, &self.clock);
                        let place = (end.producer_id.0, name.as_str(), index);
                        pending.push(written.map(move |result| (place, result)));
                    }
                }
            }
        }
        drop(image);
        let results = join_all(pending).await.into_iter();
        let taken = results.filter(|(_, result)| result.err().is_none_or(is_taken));
        let taken = taken.map(|(place, _)| place).collect();
        self.settle(parts, &taken)
    }

    /// Sends markers to another broker and returns those that must be retried.
    async fn send_to(&self, to: BrokerId, parts: Vec<Part>) -> Vec<Part> {
        let request = WriteTxnMarkersRequest {
            markers: parts.iter().map(Part::marker).collect(),
        };
        let is_lost = |image: &MetadataImage| !parts.iter().any(|part| part.goes_to(image, to));
        let answer = tokio::select! {
            answer = self.peers.ask(to, VERSION, &request, REQUEST_TIMEOUT) => answer,
            // Stop waiting if the destination broker leads none of the partitions any more, as when
            // it is fenced or unreachable. Return all the markers to be sent again.
            _ = self.metadata.wait_until(is_lost, REQUEST_TIMEOUT) => return parts,
        };
        let answer = match answer {
            Ok(answer) => answer,
            Err(cause) => {
                debug!(broker = to.0, %cause, "transaction markers could not be sent");
                return parts;
            }
        };
        self.settle(&parts, &taken(&answer))
    }

    /// Reports the markers in `taken` to the coordinator, and returns the others.
    fn settle(&self, parts: &[Part], taken: &Taken<'_>) -> Vec<Part> {
        let mut left = Vec::new();
        for Part { of, partitions } in parts {
            let producer = of.markers.producer.id.0;
            let mut sorted = sorted(partitions, |topic, index| {
                taken.contains(&(producer, topic, index))
            });
            if let Some(mark_written) = sorted.remove(&true) {
                self.mark_written(&of.markers, &mark_written);
            }
            if let Some(partitions) = sorted.remove(&false) {
                let of = Arc::clone(of);
                left.push(Part { of, partitions });
            }
        }
        left
    }

    /// Notifies the coordinator that these partitions have the marker. Errors are ignored, because
    /// a new coordinator resends the markers.
    fn mark_written(&self, markers: &Markers, partitions: &Partitions) {
        let (id, producer) = (&markers.id, markers.producer);
        let _ = self.coordinators.act(id, |shard, now, fx| {
            for (topic, partitions) in partitions {
                for index in partitions {
                    shard.marked(id, producer, (topic, *index), now, fx);
                }
            }
        });
    }
}
