//! Tells partitions how transactions ended.
//! Law: each one is told until it has heard it, or is gone, or another broker coordinates the
//! transaction. A broker or a partition that is slow to take an outcome holds up no other.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use kuorum_coordinator::transaction::{Markers, Partitions};
use kuorum_metadata::image::MetadataImage;
use kuorum_metadata::image::configs::TRANSACTION_STATE;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use kuorum_protocol::{BrokerId, LeaderEpoch, PartitionIndex};
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::Transactions;
use crate::cluster::MetadataCache;
use crate::coordinators::Coordinators;
use crate::peers::Peers;

const VERSION: i16 = 2;
/// So many requests to one broker are under way at a time: one that waits for a slow partition
/// leaves room for the others.
const MOST_UNDER_WAY: usize = 4;
/// So many transactions are told in one request.
const MOST_AT_ONCE: usize = 1000;
/// How long a leader may wait for its replicas.
const PATIENCE: Duration = Duration::from_secs(30);
/// When partitions that could not take an outcome are told again.
const RETRY: Duration = Duration::from_millis(100);

/// An outcome, and who decided it: the partition of `__transaction_state` and the epoch of its
/// leader.
#[derive(Debug)]
pub struct Decided {
    pub coordinator: (PartitionIndex, LeaderEpoch),
    pub markers: Markers,
}

/// Partitions that are to hear of an outcome.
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

    fn marker(&self) -> WritableTxnMarker {
        let markers = &self.of.markers;
        let topics = self.partitions.iter();
        let topics = topics.map(|(name, partitions)| WritableTxnMarkerTopic {
            name: name.clone(),
            partition_indexes: partitions.iter().copied().collect(),
        });
        WritableTxnMarker {
            producer_id: markers.producer.id.0,
            producer_epoch: markers.producer.epoch.0,
            transaction_result: markers.is_commit,
            topics: topics.collect(),
            coordinator_epoch: self.of.coordinator.1.0,
            transaction_version: i8::try_from(markers.version).unwrap_or(0),
        }
    }
}

/// Where a partition is to be told.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    /// Its topic was deleted.
    Gone,
    NoLeader,
    At(BrokerId),
}

impl Place {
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
    partitions: Partitions,
    key: impl Fn(&str, PartitionIndex) -> K,
) -> BTreeMap<K, Partitions> {
    let mut sorted = BTreeMap::<K, Partitions>::new();
    for (topic, partitions) in partitions {
        for index in partitions {
            let same = sorted.entry(key(&topic, index)).or_default();
            same.entry(topic.clone()).or_default().insert(index);
        }
    }
    sorted
}

/// The partitions that know an outcome, by producer.
fn taken(answer: &WriteTxnMarkersResponse) -> HashSet<(i64, &str, PartitionIndex)> {
    let mut taken = HashSet::new();
    for marker in &answer.markers {
        for topic in &marker.topics {
            let partitions = topic.partitions.iter().filter(|partition| {
                let error = ErrorCode::from(partition.error_code);
                // Its producer has gone on since, and so has the partition.
                partition.error_code == 0 || error == ErrorCode::InvalidProducerEpoch
            });
            taken
                .extend(partitions.map(|partition| {
                    (marker.producer_id, &*topic.name, partition.partition_index)
                }));
        }
    }
    taken
}

/// Tells the partitions that lie at other brokers, and at this one.
#[derive(Debug)]
pub struct MarkerSender {
    pub me: BrokerId,
    pub metadata: Arc<MetadataCache>,
    pub coordinators: Arc<Coordinators<Transactions>>,
    pub peers: Arc<Peers>,
}

/// What is to be told, by the leader.
#[derive(Default)]
struct Outbox {
    waiting: BTreeMap<BrokerId, Vec<Part>>,
    /// Those without a leader, and those that could not take an outcome.
    later: Vec<Part>,
    busy: HashMap<BrokerId, usize>,
    under_way: FuturesUnordered<BoxFuture<'static, (BrokerId, Vec<Part>)>>,
}

impl MarkerSender {
    /// Works until it is told to stop.
    pub async fn run(
        self: Arc<Self>,
        mut decided: mpsc::UnboundedReceiver<Decided>,
        stop: CancellationToken,
    ) {
        let mut outbox = Outbox::default();
        let mut moved = self.metadata.subscribe();
        let mut retries = tokio::time::interval(RETRY);
        retries.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                next = decided.recv() => {
                    let Some(next) = next else { return };
                    self.sort(&mut outbox, vec![Part::whole(next)]);
                }
                Some((to, left)) = outbox.under_way.next() => {
                    outbox.busy.entry(to).and_modify(|busy| *busy -= 1);
                    outbox.later.extend(left);
                }
                _ = retries.tick(), if !outbox.later.is_empty() => {
                    let later = std::mem::take(&mut outbox.later);
                    self.sort(&mut outbox, later);
                }
                changed = moved.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let mut all = std::mem::take(&mut outbox.later);
                    all.extend(std::mem::take(&mut outbox.waiting).into_values().flatten());
                    self.sort(&mut outbox, all);
                }
            }
            // What was decided at the same moment goes together.
            while let Ok(next) = decided.try_recv() {
                self.sort(&mut outbox, vec![Part::whole(next)]);
            }
            self.send(&mut outbox);
        }
    }

    /// Finds out who leads the partitions now.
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
                // Who coordinates the transaction now tells its partitions.
                continue;
            }
            let by_place = sorted(part.partitions, |topic, index| {
                Place::of(&image, topic, index)
            });
            for (place, partitions) in by_place {
                let of = Arc::clone(&part.of);
                match place {
                    Place::Gone => self.told(&of.markers, &partitions),
                    Place::NoLeader => outbox.later.push(Part { of, partitions }),
                    Place::At(leader) => {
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
            while !waiting.is_empty() && *busy < MOST_UNDER_WAY {
                let parts = waiting.drain(..waiting.len().min(MOST_AT_ONCE)).collect();
                let (this, to) = (Arc::clone(self), *to);
                *busy += 1;
                let told = async move { (to, this.tell(to, parts).await) };
                outbox.under_way.push(Box::pin(told));
            }
        }
        outbox.waiting.retain(|_, waiting| !waiting.is_empty());
    }

    /// Returns what the broker has not taken.
    async fn tell(&self, to: BrokerId, parts: Vec<Part>) -> Vec<Part> {
        let request = WriteTxnMarkersRequest {
            markers: parts.iter().map(Part::marker).collect(),
        };
        let is_lost = |image: &MetadataImage| image.broker(to).is_none_or(|broker| broker.fenced);
        let answer = tokio::select! {
            answer = self.peers.ask(to, VERSION, &request, PATIENCE) => answer,
            // Others lead its partitions now.
            _ = self.metadata.wait_until(is_lost, PATIENCE) => return parts,
        };
        let answer = match answer {
            Ok(answer) => answer,
            Err(cause) => {
                debug!(broker = to.0, %cause, "partitions could not be told how transactions ended");
                return parts;
            }
        };
        let taken = taken(&answer);
        let mut left = Vec::new();
        for Part { of, partitions } in parts {
            let producer = of.markers.producer.id.0;
            let mut sorted = sorted(partitions, |topic, index| {
                taken.contains(&(producer, topic, index))
            });
            if let Some(told) = sorted.remove(&true) {
                self.told(&of.markers, &told);
            }
            if let Some(partitions) = sorted.remove(&false) {
                left.push(Part { of, partitions });
            }
        }
        left
    }

    /// The coordinator hears that these partitions know the outcome. If it is none any more,
    /// another one finds out.
    fn told(&self, markers: &Markers, partitions: &Partitions) {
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
