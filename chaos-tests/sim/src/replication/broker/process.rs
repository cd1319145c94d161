//! Starts and ends processes: by shutdown, crash, kill or power loss.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kuorum_metadata::MetadataImage;
use kuorum_partition::replica_set::{Defaults, ReplicaSet};
use kuorum_protocol::{BrokerEpoch, BrokerId, IncarnationId};
use kuorum_replication::Durability;
use kuorum_replication::hold::Holds;
use kuorum_storage::salvage::{self, SALVAGE};
use kuorum_storage::{Dir, LogDirs};

use super::{CLUSTER, Leaving, Process};
use crate::checkers::Event;
use crate::replication::network::Peer;
use crate::replication::{World, WorldEvent};

impl World {
    /// Writes the checkpoint files.
    pub(in crate::replication) fn checkpoint(&mut self, broker: BrokerId) {
        self.with_replicas(broker, |process, hands| {
            for (directory, _) in process.replicas.log_dirs().directories() {
                process
                    .replicas
                    .complete_deletions(hands, directory, hands.now, false);
            }
            process.replicas.checkpoint(hands);
            // Short enough that a run has checkpoints both with and without snapshots.
            for (directory, _) in process.replicas.log_dirs().roots() {
                process
                    .replicas
                    .snapshot_producers(hands, directory, Duration::from_secs(3));
            }
        });
    }

    /// Starts a broker process, which opens its logs and registers.
    pub(in crate::replication) fn start_process(&mut self, broker: BrokerId) {
        let incarnation = IncarnationId(self.random.uuid());
        let defaults = Defaults {
            replica_lag_time_max: self.plan.replica_lag_time_max,
            producer_id_expiration: Duration::from_secs(24 * 60 * 60),
        };
        let node = self.node(broker);
        if std::mem::take(&mut node.disk_failed) {
            node.disk.crash();
        }
        node.run += 1;
        node.paused_until = Duration::ZERO;
        let (run, disk) = (node.run, node.disk.clone());
        self.tally.restarts += 1;
        let log_dirs = match LogDirs::open(vec![disk.clone()], CLUSTER, broker.0) {
            Ok(log_dirs) => log_dirs,
            Err(error) => {
                self.note(|| format!("broker {broker} cannot start run {run}: {error}"));
                self.node(broker).disk_failed = true;
                let again = self.between(300_000, 1_500_000);
                return self.plan_in(again, WorldEvent::Restart { broker, run });
            }
        };
        let _ = salvage::remove_leftovers(&disk.subdirectory(SALVAGE));
        let replicas = ReplicaSet::new(broker, log_dirs, defaults, 1);
        let opened = replicas.open_found(&self.hands(broker));
        self.note(|| format!("broker {broker} starts run {run}, and finds {opened:?}"));
        let has_failed = !replicas.log_dirs().all_online();
        for found in replicas.log_dirs().found() {
            let key = found.topic_id.map(|topic| (topic, found.partition));
            if key.is_some_and(|key| replicas.get(key).is_none()) && !has_failed {
                let log = found.dir.path();
                self.not_healed(format!("broker {broker}: {log} cannot be opened"));
            }
        }
        let process = Process {
            incarnation,
            broker_epoch: None,
            image: MetadataImage::default(),
            caught_up: false,
            news: None,
            replicas,
            opened,
            began_empty: BTreeSet::new(),
            parked: BTreeMap::new(),
            awaited_frames: Vec::new(),
            reclaim: None,
            next_token: 0,
            next_request: 0,
            leaving: None,
            holds: Holds::default(),
            heartbeat: None,
        };
        self.node(broker).process = Some(process);
        if has_failed {
            let soon = Duration::from_millis(1);
            return self.plan_in(soon, WorldEvent::DiskDied { broker, run });
        }
        self.compare_with_remains(broker);
        let first = self.between(100, 20_000);
        for (delay, happening) in [
            (first, WorldEvent::Register { broker, run }),
            (
                Duration::from_millis(200),
                WorldEvent::Heartbeat { broker, run },
            ),
            (Duration::from_millis(5), WorldEvent::Feed { broker, run }),
            (Duration::from_millis(20), WorldEvent::Tick { broker, run }),
            (
                Duration::from_millis(25),
                WorldEvent::FetchPoll { broker, run },
            ),
            (
                Duration::from_millis(500),
                WorldEvent::Checkpoint { broker, run },
            ),
        ] {
            self.plan_in(delay, happening);
        }
    }

    /// Compares the logs that a new process found with those that the previous one left.
    fn compare_with_remains(&mut self, broker: BrokerId) {
        for (number, key) in self.partitions.clone().into_iter().enumerate() {
            let node = self.node(broker);
            let hosted = node.replica(key);
            if hosted.is_some_and(|it| !it.lock().partition.log().unknown_epochs().is_empty()) {
                node.lost.insert(number);
            }
            let lost = node.lost.contains(&number);
            let found = node.replica(key).map(|hosted| {
                let view = hosted.lock().partition.log_view();
                (view.log_start, view.log_end)
            });
            match found {
                Some(_) => drop(node.remains.remove(&number)),
                None => {
                    if let Some(remains) = node.remains.get_mut(&number) {
                        remains.forget_all();
                    }
                }
            }
            // A log that never had a record has lost nothing, and may lead (decision 16).
            let has_nothing = lost && found.is_none_or(|(start, end)| start == end);
            if has_nothing && let Some(process) = &mut node.process {
                process.began_empty.insert(number);
            }
        }
    }

    /// Kills a process. A power cut also loses unflushed data.
    pub(in crate::replication) fn end_process(
        &mut self,
        broker: BrokerId,
        power_cut: bool,
        restart: Duration,
    ) {
        let durability = self.plan.durability;
        let node = self.node(broker);
        if !node.is_up() {
            return;
        }
        let run = node.run;
        let remains = crate::replication::view::remains(node, power_cut);
        let process = node.process.take();
        let from_memory = power_cut && durability == Durability::PageCache;
        if from_memory {
            // Acknowledged records may have been only in the page cache.
            node.lost.extend(remains.keys());
            let epoch = process.and_then(|process| process.broker_epoch);
            let taken = remains.keys().copied();
            node.taken_from
                .extend(taken.filter_map(|number| Some((number, epoch?))));
        }
        node.remains.extend(remains);
        if power_cut {
            node.disk.crash();
        } else {
            node.disk.kill();
        }
        if from_memory {
            self.checkers.event(&Event::DiskLost { broker });
        }
        self.note(|| {
            let how = if power_cut {
                "loses its power"
            } else {
                "is killed"
            };
            format!("broker {broker} {how}")
        });
        self.delay_last_words(broker);
        // The kernel closes a killed process's sockets, but a power cut usually goes unnoticed.
        if !power_cut || self.random.below(4) == 0 {
            let delay = self.between(500, 20_000);
            self.plan_in(delay, WorldEvent::ConnectionLost { broker, run });
        }
        self.plan_in(restart, WorldEvent::Restart { broker, run });
    }

    /// SIGTERM: starts a controlled shutdown. The broker keeps serving until approval or a timeout.
    pub(in crate::replication) fn ask_to_leave(&mut self, broker: BrokerId, restart: Duration) {
        let since = self.queue.elapsed();
        let Some(process) = &mut self.node(broker).process else {
            return;
        };
        if process.leaving.is_some() {
            return;
        }
        process.leaving = Some(Leaving {
            since,
            restart,
            unheard: 0,
        });
        self.note(|| format!("broker {broker} is told to shut down"));
    }

    /// Completes a shutdown: closes the logs cleanly and notifies the controller.
    pub(super) fn leave(&mut self, broker: BrokerId) {
        let heard = !self.network.is_cut(Peer::Broker(broker), Peer::Controller);
        let hands = self.hands(broker);
        let node = self.node(broker);
        let run = node.run;
        let remains = crate::replication::view::remains(node, false);
        node.remains.extend(remains);
        let Some(process) = node.process.take() else {
            return;
        };
        let Some(leaving) = process.leaving else {
            return;
        };
        let closed = process.replicas.close(&hands);
        if closed {
            node.disk.kill();
        } else {
            node.disk_failed = true;
        }
        self.note(|| format!("broker {broker} ends, closed in an orderly way: {closed}"));
        if heard && let Some(broker_epoch) = process.broker_epoch {
            self.controller.goodbye(broker, broker_epoch);
        }
        self.delay_last_words(broker);
        let delay = self.between(500, 20_000);
        self.plan_in(delay, WorldEvent::ConnectionLost { broker, run });
        self.plan_in(leaving.restart, WorldEvent::Restart { broker, run });
    }

    /// Sometimes delays a dead process's messages in flight, so that they can arrive after its
    /// restart.
    pub(super) fn delay_last_words(&mut self, broker: BrokerId) {
        if !self.rough || self.random.below(2) == 0 {
            return;
        }
        let late = self.between(200_000, 1_500_000);
        self.queue.put_off(|happening| match happening {
            WorldEvent::Deliver(envelope) if envelope.from == Peer::Broker(broker) => late,
            _ => Duration::ZERO,
        });
    }

    pub(in crate::replication) fn disk_died(&mut self, broker: BrokerId) {
        self.note(|| format!("broker {broker}: its only disk failed"));
        self.node(broker).disk_failed = true;
        let restart = self.between(300_000, 1_500_000);
        self.end_process(broker, true, restart);
    }

    /// Kills a broker and deletes all its replicas' data. The log directory keeps its id.
    pub(in crate::replication) fn wipe(&mut self, broker: BrokerId) {
        let restart = self.between(5_000, 800_000);
        // Fetch first, so that the leader receives offsets that the replica no longer has.
        for partition in self.nodes[&broker].hosted() {
            self.fetch_now(broker, partition);
        }
        let process = self.nodes[&broker].process.as_ref();
        let epoch = process.and_then(|process| process.broker_epoch);
        self.end_process(broker, false, restart);
        self.lose_data(broker, epoch);
    }

    /// Deletes the replicas' data of a broker that is down. `epoch` is its last broker epoch.
    pub(in crate::replication) fn lose_data(
        &mut self,
        broker: BrokerId,
        epoch: Option<BrokerEpoch>,
    ) {
        let topics: Vec<_> = self.plan.topic_of_partitions().collect();
        let node = self.node(broker);
        for (number, (topic, index)) in topics.into_iter().enumerate() {
            if node
                .disk
                .remove_all(&format!("{}-{index}", topic.name))
                .is_ok()
            {
                node.lost.insert(number);
                node.taken_from.extend(epoch.map(|epoch| (number, epoch)));
            }
        }
        let _ = node.disk.sync();
        self.checkers.event(&Event::DiskLost { broker });
        self.note(|| format!("broker {broker} loses its data"));
    }

    /// Ends a broker's pause and metadata delay, and restarts it if it is down.
    pub(in crate::replication) fn mend_node(&mut self, broker: BrokerId) {
        let node = self.node(broker);
        node.paused_until = Duration::ZERO;
        node.feed_stopped_until = Duration::ZERO;
        let run = node.run;
        if !node.is_up() {
            let delay = self.between(10_000, 400_000);
            self.plan_in(delay, WorldEvent::Restart { broker, run });
        }
    }
}
