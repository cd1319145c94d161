//! Scripted runs: a test requests each step, the cluster runs freely in between, and all checkers
//! apply.

use std::time::Duration;

use kuorum_metadata::image::PartitionImage;
use kuorum_partition::Truncation;
use kuorum_protocol::{BrokerId, ErrorCode, LeaderEpoch, Offset};
use kuorum_replication::acks::Acks;
use kuorum_storage::{Dir, SimDir, write_atomically};

use super::Tally;
use super::network::Peer;
use super::plan::Plan;
use super::{Trace, World};
use crate::Options;
use crate::checkers::{Logged, PartitionNumber};

/// Longer than any scripted run.
const NEVER: Duration = Duration::from_secs(1_000_000);

/// A simulated cluster that a test controls.
#[derive(Debug)]
pub struct ScriptedRun {
    world: World,
    trace: Trace,
}

impl ScriptedRun {
    /// Starts a cluster and creates its topics.
    #[must_use]
    pub fn begin(plan: Plan) -> Self {
        let trace = Trace::default();
        let options = Options {
            trace: true,
            without: None,
        };
        let mut world = World::new(plan, options, Trace::clone(&trace));
        world.come_up();
        Self { world, trace }
    }

    /// Runs the cluster for `span`.
    pub fn wait(&mut self, span: Duration) {
        self.world.run_for(span);
    }

    /// Produces one batch with acks=all, and returns its base offset.
    ///
    /// # Errors
    /// The last error, or `RequestTimedOut` if there was no response.
    pub fn produce(
        &mut self,
        partition: PartitionNumber,
        records: u64,
        patience: Duration,
    ) -> Result<Offset, ErrorCode> {
        let Some(client) = self.world.producer_of(partition) else {
            return Err(ErrorCode::UnknownTopicOrPartition);
        };
        let until = self.world.queue.elapsed() + patience;
        loop {
            self.world.send_at_once(client, records);
            let left = until.saturating_sub(self.world.queue.elapsed());
            self.world
                .run_until(left, |world| world.is_answered(client));
            match self.world.last_answer(client) {
                None => return Err(ErrorCode::RequestTimedOut),
                // An unclean election lost the producer's state. Retry with its new producer id.
                Some(Err(ErrorCode::OutOfOrderSequenceNumber)) if !left.is_zero() => {}
                Some(answer) => return answer,
            }
        }
    }

    /// Sends one record with acks=1, and returns whether it was acknowledged within `patience`. The
    /// producer keeps retrying afterwards. The plan must have three producers.
    pub fn produce_alone(&mut self, partition: PartitionNumber, patience: Duration) -> bool {
        let client = self.world.producer_with(partition, Acks::Leader);
        let client = client.expect("the third producer has acks=1");
        if self.world.is_answered(client) {
            self.world.send_at_once(client, 1);
        }
        self.world
            .run_until(patience, |world| world.is_answered(client))
            && self
                .world
                .last_answer(client)
                .is_some_and(|answer| answer.is_ok())
    }

    /// Makes the partition's producer send its next request to `broker`.
    pub fn mislead(&mut self, partition: PartitionNumber, broker: i32) {
        if let Some(client) = self.world.producer_of(partition) {
            self.world.mislead(client, BrokerId(broker));
        }
    }

    /// Cuts the links between a broker and the controllers.
    pub fn cut_off_from_controllers(&mut self, broker: i32) {
        let broker = Peer::Broker(BrokerId(broker));
        self.world.network.cut(broker, Peer::Controller);
        self.world.network.cut(Peer::Controller, broker);
    }

    /// Cuts the links between two brokers.
    pub fn part(&mut self, one: i32, other: i32) {
        let (one, other) = (Peer::Broker(BrokerId(one)), Peer::Broker(BrokerId(other)));
        self.world.network.cut(one, other);
        self.world.network.cut(other, one);
    }

    /// Drops the records that `broker` sends to its followers, but no other message.
    pub fn drop_large_packets(&mut self, broker: i32) {
        (self.world.network).drop_large(Peer::Broker(BrokerId(broker)));
    }

    /// Restores all links.
    pub fn mend(&mut self) {
        self.world.network.mend_all();
    }

    /// SIGKILL.
    pub fn kill(&mut self, broker: i32) {
        self.world.end_process(BrokerId(broker), false, NEVER);
    }

    /// Cuts a broker's power, which loses unflushed data.
    pub fn cut_power(&mut self, broker: i32) {
        self.world.end_process(BrokerId(broker), true, NEVER);
    }

    /// Deletes the data of a broker that is down.
    pub fn take_data(&mut self, broker: i32) {
        assert!(!self.is_up(broker), "broker {broker} is still up");
        self.world.lose_data(BrokerId(broker), None);
    }

    /// Takes a snapshot of a broker's disk.
    #[must_use]
    pub fn snapshot(&self, broker: i32) -> SimDir {
        let snapshot = SimDir::new(1);
        copy(&self.world.nodes[&BrokerId(broker)].disk, &snapshot).expect("the disks work");
        snapshot
    }

    /// Replaces the disk of a broker that is down.
    pub fn restore(&mut self, broker: i32, snapshot: SimDir) {
        assert!(!self.is_up(broker), "broker {broker} is still up");
        let node = self.world.node(BrokerId(broker));
        node.disk = snapshot;
        node.is_restored = true;
    }

    /// SIGTERM: starts a controlled shutdown.
    pub fn shut_down(&mut self, broker: i32) {
        self.world.ask_to_leave(BrokerId(broker), NEVER);
    }

    /// Pauses `broker` for `span`, as SIGSTOP followed by SIGCONT would.
    pub fn pause(&mut self, broker: i32, span: Duration) {
        let until = self.world.queue.elapsed() + span;
        self.world.node(BrokerId(broker)).pause_until(until);
    }

    /// Drains or undrains a broker.
    pub fn set_draining(&mut self, broker: i32, draining: bool) {
        self.world.set_draining(BrokerId(broker), draining);
    }

    /// Requests a preferred election for all partitions.
    pub fn elect_preferred(&mut self) {
        let now = self.world.now();
        self.world
            .decided(|controller, random| controller.elect_preferred(random, now));
    }

    /// Starts the automatic return of all partitions to their preferred leaders.
    pub fn return_leaders(&mut self) {
        self.world
            .decided(|controller, _| controller.return_leaders());
    }

    /// Whether the broker is running.
    #[must_use]
    pub fn is_up(&self, broker: i32) -> bool {
        self.world.nodes[&BrokerId(broker)].is_up()
    }

    /// Starts a broker that is down.
    pub fn start(&mut self, broker: i32) {
        if !self.is_up(broker) {
            self.world.start_process(BrokerId(broker));
        }
    }

    /// Runs DeleteRecords on the leader, and returns the new log start offset.
    pub fn delete_records(&mut self, partition: PartitionNumber, before: i64) -> Option<Offset> {
        let leader = self.decided(partition).leader?;
        self.world
            .delete_records_at(leader, partition, Offset(before))
    }

    /// Changes a topic's unclean.leader.election.enable.
    pub fn allow_unclean(&mut self, topic: &str, allowed: bool) {
        self.world.set_policy(topic, allowed);
    }

    /// Requests an unclean election for each leaderless partition of `topic`.
    pub fn elect_uncleanly(&mut self, topic: &str) {
        self.world.elect_uncleanly_by_hand(topic);
    }

    /// Starts a reassignment, and returns whether it was accepted.
    pub fn reassign(&mut self, partition: PartitionNumber, replicas: &[i32]) -> bool {
        let replicas = replicas.iter().copied().map(BrokerId).collect();
        self.world.reassign(partition, Some(replicas))
    }

    /// Cancels a reassignment, and returns whether that was accepted.
    pub fn cancel(&mut self, partition: PartitionNumber) -> bool {
        self.world.reassign(partition, None)
    }

    /// Deposes the active controller.
    pub fn depose(&mut self) {
        self.world.controller.leave_office(true);
    }

    /// Activates another controller.
    pub fn take_office(&mut self) {
        let now = self.world.now();
        self.world
            .decided(|controller, _| controller.take_office(now));
    }

    /// Returns the broker, first offset and end offset of each salvaged item.
    pub fn salvaged(&mut self, partition: PartitionNumber) -> Vec<(i32, i64, i64)> {
        let state = self.world.state(true);
        let items = state.partitions[partition].salvaged.iter();
        items
            .map(|item| (item.broker.0, item.first.0, item.end.0))
            .collect()
    }

    /// Returns the running brokers that host the partition.
    #[must_use]
    pub fn holders(&self, partition: PartitionNumber) -> Vec<i32> {
        let nodes = self.world.nodes.values();
        nodes
            .filter(|node| node.hosted().contains(&partition))
            .map(|node| node.id.0)
            .collect()
    }

    /// Returns the partition in the controllers' metadata.
    #[must_use]
    pub fn decided(&self, partition: PartitionNumber) -> PartitionImage {
        let (topic, index) = self.world.partitions[partition];
        let image = self.world.controller.image();
        image
            .partition(topic, index)
            .map(|partition| PartitionImage::clone(partition))
            .expect("the partitions of a story are never deleted")
    }

    /// Returns the leader's id in the controllers' metadata.
    #[must_use]
    pub fn leader(&self, partition: PartitionNumber) -> Option<i32> {
        self.decided(partition).leader.map(|leader| leader.0)
    }

    /// Returns each replica's broker and log end offset, including brokers that are down.
    pub fn log_ends(&mut self, partition: PartitionNumber) -> Vec<(i32, i64)> {
        let state = self.world.state(false);
        let mut ends: Vec<(i32, i64)> = state.partitions[partition]
            .replicas
            .iter()
            .map(|replica| (replica.broker.0, replica.log_end.0))
            .collect();
        ends.sort_unstable();
        ends
    }

    /// The records of one broker's replica.
    pub fn records(&mut self, partition: PartitionNumber, broker: i32) -> Vec<(Offset, Logged)> {
        let state = self.world.state(true);
        state.partitions[partition]
            .replicas
            .iter()
            .find(|replica| replica.broker.0 == broker)
            .map_or_else(Vec::new, |replica| replica.records.clone())
    }

    /// Returns the leader's current epoch and its start offset.
    pub fn epoch_start(&mut self, partition: PartitionNumber) -> Option<(LeaderEpoch, Offset)> {
        let leader = self.decided(partition).leader?;
        let hosted = self.world.hosted(leader, partition)?;
        let replica = hosted.lock();
        let leader = replica.partition.leader()?;
        Some((leader.leader_epoch(), leader.epoch_start()))
    }

    /// Returns every truncation so far, with its partition and broker.
    #[must_use]
    pub fn cut_off(&self) -> Vec<(PartitionNumber, i32, Truncation)> {
        let cuts = self.world.cut_off.iter();
        cuts.map(|(partition, broker, cut)| (*partition, broker.0, *cut))
            .collect()
    }

    /// Starts all brokers, restores all links and waits for convergence.
    pub fn heal(&mut self) {
        self.mend();
        let brokers: Vec<i32> = self.world.nodes.keys().map(|broker| broker.0).collect();
        for broker in brokers {
            self.start(broker);
        }
        self.settle();
    }

    /// Waits until the cluster has converged.
    pub fn settle(&mut self) {
        self.world
            .await_convergence("the story did not come to rest");
    }

    /// Ends the run with the final checks.
    ///
    /// # Errors
    /// The first violation, with the last events.
    pub fn end(mut self) -> Result<Tally, String> {
        self.world.run_for(Duration::from_secs(3));
        self.world.look_at_rest();
        match self.world.checkers.found() {
            None => Ok(self.world.tally),
            Some(violation) => {
                let trace = self.trace.borrow();
                let from = trace.len().saturating_sub(60);
                let last: Vec<&str> = trace.iter().skip(from).map(String::as_str).collect();
                Err(format!("{violation}\n{}", last.join("\n")))
            }
        }
    }
}

fn copy(from: &SimDir, to: &SimDir) -> std::io::Result<()> {
    to.create()?;
    for entry in from.list()? {
        let name = &entry.name;
        match entry.is_dir {
            true => copy(&from.subdirectory(name), &to.subdirectory(name))?,
            false => write_atomically(to, name, &from.read_file(name)?.unwrap_or_default())?,
        }
    }
    to.sync_parent()
}
