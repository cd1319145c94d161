//! Follows the metadata log and applies its changes.

use std::time::Duration;

use kuorum_metadata::image::Applied;
use kuorum_metadata::rpc::AssignDirectoriesRequest;
use kuorum_metadata::{MetadataDelta, MetadataImage};
use kuorum_protocol::BrokerId;
use kuorum_replication::mutation::{self, Mutation};
use kuorum_storage::Dir;

use super::hosted::EffectQueue;
use super::{Node, Process};
use crate::replication::network::{Message, Peer};
use crate::replication::{World, WorldEvent};

impl World {
    /// Delivers some or all new entries of the metadata log to a broker.
    pub(in crate::replication) fn feed(&mut self, broker: BrokerId, run: u64) {
        let again = self.between(3_000, 20_000);
        self.plan_in(again, WorldEvent::Feed { broker, run });
        let elapsed = self.queue.elapsed();
        if self.nodes[&broker].feed_stopped_until > elapsed
            || self.network.is_cut(Peer::Controller, Peer::Broker(broker))
        {
            return;
        }
        let end = self.controller.end();
        let Some(process) = self
            .nodes
            .get_mut(&broker)
            .and_then(|node| node.process.as_mut())
        else {
            return;
        };
        let from = process.image.offset() + 1;
        // The reply to a registration may arrive after its entry, and lets the replicas begin too.
        let may_begin = process.news.is_none() && process.broker_epoch.is_some();
        if from >= end && !may_begin {
            return;
        }
        let count = if from < end && self.random.below(4) == 0 {
            1 + self.random.below((end - from) as usize) as i64
        } else {
            end - from
        };
        for (offset, batch) in self.controller.entries(from).take(count as usize) {
            let applied = process.image.apply_batch(offset, batch);
            if let (Applied::Done(delta), Some(news)) = (applied, &mut process.news) {
                news.merge(delta);
            }
        }
        process.caught_up |= process.image.offset() + 1 >= end;
        // Until the image includes this registration, it may show the previous process as leader.
        let registered = process
            .broker_epoch
            .is_some_and(|epoch| process.image.offset() >= epoch.0);
        if registered || mutation::off(Mutation::RestartedLeaderResumes) {
            let news = process.news.replace(MetadataDelta::default());
            self.act_on(broker, news.as_ref());
            if let Some(process) = &mut self.node(broker).process {
                process.holds.on_applied(process.image.offset());
            }
        }
    }

    fn act_on(&mut self, broker: BrokerId, news: Option<&MetadataDelta>) {
        // Sometimes leave deleted logs on disk, as after a crash, for the next process to remove.
        let removes = self.random.below(4) > 0;
        let made = self.with_replicas(broker, |process, hands| {
            let replicas = &process.replicas;
            let left = replicas.apply(hands, &process.image, news);
            for aside in left.deleted.iter().filter(|_| removes) {
                let _ = replicas.log_dirs().finish_deletion(aside);
            }
            let made = left.created.iter();
            made.map(|hosted| hosted.number).collect::<Vec<_>>()
        });
        let run = self.nodes[&broker].run;
        for number in made.into_iter().flatten() {
            // Usually flush a new log while it is still empty.
            self.begin_flush(broker, number, run);
        }
        for (number, key) in self.partitions.clone().into_iter().enumerate() {
            let node = self.node(broker);
            let partition = node.image().and_then(|image| image.partition(key.0, key.1));
            let is_elsewhere = partition.is_some_and(|it| !it.replicas.contains(&broker));
            if is_elsewhere && node.replica(key).is_none() {
                node.lost.remove(&number);
                node.remains.remove(&number);
            }
        }
    }

    /// Every broker gets metadata in which its topics never existed, and must keep its records.
    /// The cluster does not work afterwards, so this comes last.
    pub(in crate::replication) fn probe_lost_metadata(&mut self) {
        let brokers: Vec<BrokerId> = self.nodes.keys().copied().collect();
        for broker in brokers {
            let disk = self.node(broker).disk.clone();
            // A deleted log has this suffix until its files are removed, which may be much later.
            let count = || {
                let entries = disk.list().unwrap_or_default().into_iter();
                entries.filter(|it| it.name.ends_with("-delete")).count()
            };
            let before = count();
            self.with_replicas(broker, |process, hands| {
                process
                    .replicas
                    .apply(hands, &MetadataImage::default(), None)
            });
            if let deleted @ 1.. = count().saturating_sub(before) {
                self.not_healed(format!(
                    "broker {broker} deleted {deleted} log(s) of topics that nobody deleted"
                ));
            }
        }
    }

    /// Reports the log directory of each new replica to the controllers, once the log's creation is
    /// durable.
    pub(super) fn tell_places(&mut self, broker: BrokerId, run: u64) {
        let node = &self.nodes[&broker];
        let directory = node.directory;
        let mut assignments = Vec::new();
        for number in node.hosted() {
            let (topic, index) = self.partitions[number];
            let node = &self.nodes[&broker];
            let partition = node.image().and_then(|image| image.partition(topic, index));
            let is_told = partition.is_none_or(|partition| {
                !partition.replicas.contains(&broker)
                    || partition.directory(broker) == Some(directory)
            });
            let lasts = |node: &Node| {
                let hosted = node.replica((topic, index));
                hosted.is_some_and(|hosted| hosted.lock().partition.log().is_named())
            };
            match is_told {
                true => {}
                false if lasts(node) => assignments.push((topic, index, directory)),
                false => self.begin_flush(broker, number, run),
            }
        }
        let process = self.nodes[&broker].process.as_ref();
        let broker_epoch = process.and_then(|process| process.broker_epoch);
        if let Some(broker_epoch) = broker_epoch.filter(|_| !assignments.is_empty()) {
            let request = AssignDirectoriesRequest {
                broker_id: broker,
                broker_epoch,
                assignments,
            };
            let message = Message::Places { run, request };
            self.send(Peer::Broker(broker), Peer::Controller, None, message);
        }
    }

    /// Runs `act` on a broker's process, and carries out the effects of its replicas.
    pub(super) fn with_replicas<R>(
        &mut self,
        broker: BrokerId,
        act: impl FnOnce(&Process, &EffectQueue) -> R,
    ) -> Option<R> {
        let hands = self.hands(broker);
        let node = &self.nodes[&broker];
        let (run, process) = (node.run, node.process.as_ref()?);
        let result = act(process, &hands);
        if !process.replicas.log_dirs().all_online() {
            let soon = Duration::from_millis(1);
            self.plan_in(soon, WorldEvent::DiskDied { broker, run });
        }
        for done in hands.into_done() {
            self.carry_out(broker, done);
        }
        Some(result)
    }
}
