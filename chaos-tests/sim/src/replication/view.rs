//! Builds the snapshot of the cluster that checkers see.

use std::collections::BTreeMap;

use kuorum_metadata::{MinIsr, MinRacks};
use kuorum_partition::replica_set::Key;
use kuorum_protocol::{BrokerId, Offset, PartitionIndex, TopicId};
use kuorum_replication::Durability;

use super::World;
use super::broker::{Node, Replica};
use super::controller::Controller;
use super::plan::Plan;
use super::records;
use crate::checkers::{Leading, Ledger, PartitionNumber, PartitionState, ReplicaState, State};

/// Builds a snapshot, optionally with every replica's records.
pub(super) fn state_of<'a>(
    plan: &Plan,
    controller: &Controller,
    nodes: &mut BTreeMap<BrokerId, Node>,
    partitions: &[(TopicId, PartitionIndex)],
    ledgers: &'a [Ledger],
    deleted: &[Offset],
    with_records: bool,
) -> State<'a> {
    let partitions = partitions
        .iter()
        .enumerate()
        .filter_map(|(number, key)| {
            let (topic, index) = key;
            let decided = controller.image().partition(*topic, *index)?.clone();
            let replicas = decided
                .replicas
                .iter()
                .filter_map(|broker| replica(plan, &nodes[broker], (number, key), with_records))
                .collect();
            let strays = nodes
                .values()
                .filter(|node| !decided.replicas.contains(&node.id) && node.replica(*key).is_some())
                .map(|node| node.id)
                .collect();
            let salvaged = nodes
                .values()
                .filter(|_| with_records)
                .flat_map(|node| {
                    // A checker reports the records of unreadable items as missing.
                    records::salvaged(node.id, &node.disk, *topic, *index).unwrap_or_default()
                })
                .collect();
            Some(PartitionState {
                number,
                min_isr: MinIsr {
                    replicas: plan.topic_of(number).min_isr,
                    racks: MinRacks::of(controller.image(), plan.topic_of(number).name, &decided),
                },
                decided,
                deleted_below: deleted[number],
                committed: &ledgers[number],
                replicas,
                strays,
                salvaged,
            })
        })
        .collect();
    State { partitions }
}

/// Returns a replica's state, even if its broker is down. `None` if the broker never hosted it.
pub(super) fn replica(
    plan: &Plan,
    node: &Node,
    (number, key): (PartitionNumber, &Key),
    with_records: bool,
) -> Option<ReplicaState> {
    let lost = node.lost.contains(&number) || node.may_be_outdated(*key);
    let Some(hosted) = node.replica(*key) else {
        return node.remains.get(&number).map(|remains| ReplicaState {
            lost,
            ..remains.clone()
        });
    };
    let replica = hosted.lock();
    let mut state = living(node.id, &replica, plan.durability);
    state.lost = lost;
    if with_records {
        let log = replica.partition.log();
        state.records =
            records::read_log(log, log.start_offset(), log.end_offset()).unwrap_or_default();
    }
    Some(state)
}

fn living(broker: BrokerId, hosted: &Replica, durability: Durability) -> ReplicaState {
    let log = hosted.partition.log();
    let view = hosted.partition.log_view();
    ReplicaState {
        broker,
        alive: true,
        lost: false,
        log_start: view.log_start,
        log_end: view.log_end,
        durable_end: match durability {
            Durability::Flushed => view.flushed_end,
            Durability::PageCache => view.log_end,
        },
        high_watermark: hosted.partition.high_watermark(),
        epochs: log
            .leader_epochs()
            .entries()
            .iter()
            .map(|entry| (entry.epoch, entry.start))
            .collect(),
        unknown_epochs: log.unknown_epochs().to_vec(),
        leading: hosted.partition.leader().map(|leader| Leading {
            leader_epoch: leader.leader_epoch(),
            maximal: leader.isr().maximal(),
            pending: leader.isr().is_pending(),
            isr: leader.isr().committed().clone(),
            partition_epoch: leader.partition_epoch(),
        }),
        records: Vec::new(),
    }
}

/// Returns the state that a dying process's replicas leave on disk. After a power cut, only flushed
/// records count.
pub(super) fn remains(node: &Node, power_cut: bool) -> BTreeMap<PartitionNumber, ReplicaState> {
    let replicas = node.replicas().into_iter();
    let left = replicas.map(|hosted| {
        let mut state = living(node.id, &hosted.lock(), Durability::Flushed);
        if power_cut {
            state.log_end = state.durable_end;
        } else {
            state.durable_end = state.log_end;
        }
        state.alive = false;
        state.leading = None;
        (hosted.number, state)
    });
    left.collect()
}

impl World {
    /// Counts the replicas that durably hold all records below `end`. A replica that lost its disk
    /// counts until the leader learns of it, because its last fetch offset was true when sent.
    pub(super) fn holders(
        &mut self,
        leader: BrokerId,
        number: PartitionNumber,
        end: Offset,
    ) -> usize {
        let key = &self.partitions[number];
        let leads = replica(&self.plan, &self.nodes[&leader], (number, key), false);
        let counted: Vec<BrokerId> = self
            .hosted(leader, number)
            .and_then(|hosted| {
                let replica = hosted.lock();
                let isr = replica.partition.leader()?.isr();
                Some(isr.committed().iter().copied().collect())
            })
            .unwrap_or_default();
        let state = self.state(false);
        let partition = &state.partitions[number];
        let is_replica = |broker: &BrokerId| partition.decided.replicas.contains(broker);
        // A replica that a reassignment just removed counts until the leader learns of that.
        let left = counted
            .iter()
            .filter(|broker| **broker != leader && !is_replica(broker))
            .count();
        let others = partition.replicas.iter();
        let others = others.filter(|replica| replica.broker != leader).cloned();
        let replicas: Vec<ReplicaState> = leads.into_iter().chain(others).collect();
        let last = Offset(end.0 - 1);
        let epoch = replicas
            .iter()
            .find(|replica| replica.broker == leader)
            .and_then(|replica| replica.epoch_at(last));
        let holds = |replica: &&ReplicaState| {
            replica.durable_end >= end
                && (last < replica.log_start || replica.epoch_at(last) == epoch)
        };
        let image = self.nodes[&leader].image();
        let had_it = |replica: &&ReplicaState| {
            let taken_from = self.nodes[&replica.broker].taken_from.get(&number);
            let known = image.and_then(|image| image.broker(replica.broker));
            replica.lost || known.is_some_and(|known| Some(&known.epoch) == taken_from)
        };
        replicas
            .iter()
            .filter(|replica| had_it(replica) || holds(replica))
            .count()
            + left
    }

    /// Returns the end of the committed records that a replica durably holds.
    pub(super) fn held_by(&mut self, number: PartitionNumber, broker: BrokerId) -> Offset {
        let state = self.state(false);
        let partition = &state.partitions[number];
        partition
            .replicas
            .iter()
            .find(|replica| replica.broker == broker && !replica.lost)
            .map_or(Offset::ZERO, |replica| {
                let end = replica.durable_end;
                let start = replica.log_start;
                partition.committed.held_by(&replica.epochs, end, start)
            })
    }
}
