//! Simulates holds. During a hold, a leader delays its `acks=1` writes because it may soon be
//! replaced. This module also reports to the checkers why a broker stopped leading a partition.

use kuorum_metadata::rpc::HeartbeatReply;
use kuorum_metadata::{MetadataImage, PartitionImage};
use kuorum_protocol::BrokerId;
use kuorum_rules::heartbeats::FenceReason;

use crate::checkers::{Event, PartitionNumber};
use crate::replication::{World, view};

impl World {
    /// Passes a heartbeat reply to `process.holds`, which decides whether the broker delays
    /// `acks=1` writes. Duplicate replies and replies to older heartbeats are ignored, because a
    /// real broker's HTTP client would never receive them.
    pub(super) fn hold_as_asked(&mut self, broker: BrokerId, number: u64, reply: &HeartbeatReply) {
        let now = self.now().monotonic;
        if let Some(process) = &mut self.node(broker).process
            && let Some((_, sent)) = process.heartbeat.take_if(|(latest, _)| *latest == number)
        {
            process.holds.on_reply(sent, reply, now);
            self.watch_holds(broker);
        }
    }

    /// Advances the timer of the broker's holds (delays of `acks=1` writes before a change of
    /// leader). If the set of followers that could take over has changed, sends a heartbeat at
    /// once.
    pub(in crate::replication) fn watch_holds(&mut self, broker: BrokerId) {
        let now = self.now().monotonic;
        let Some(process) = &mut self.node(broker).process else {
            return;
        };
        process.holds.tick(now);
        let mut has_news = false;
        for item @ (key, _) in process.holds.awaited().collect::<Vec<_>>() {
            let hosted = process.replicas.get(key);
            if let Some(successors) = hosted.map(|hosted| hosted.lock().partition.successors()) {
                has_news |= process.holds.set_successors(item, successors);
            }
        }
        if has_news {
            self.send_heartbeat(broker);
        }
    }

    /// Reports a change of leader to the checkers, if the change was planned or the old leader's
    /// session had expired.
    pub(in crate::replication) fn watch_replacement(
        &mut self,
        number: PartitionNumber,
        before: &MetadataImage,
        (old, new): (&PartitionImage, &PartitionImage),
        cause: &str,
    ) {
        let Some(broker) = old.leader.filter(|leader| new.leader != Some(*leader)) else {
            return;
        };
        let (node, image) = (&self.nodes[&broker], self.controller.image());
        let (Some(process), Some(was), Some(is)) =
            (&node.process, before.broker(broker), image.broker(broker))
        else {
            return;
        };
        let is_out_of_time =
            (process.leaving).is_some_and(|it| it.is_out_of_time(self.queue.elapsed()));
        // If the old leader was impaired or stalled, `cause` contains the word "leader". Such a
        // change is not planned.
        let is_planned = !is.fenced
            && [Some(is.epoch), process.broker_epoch] == [Some(was.epoch); 2]
            && new.leader_epoch == old.leader_epoch.next()
            && new.last_unclean_epoch == old.last_unclean_epoch
            && !cause.contains("leader")
            && self.plan.faults.damage == 0
            && !is_out_of_time;
        if is_planned || is.fenced && cause.starts_with(FenceReason::SessionExpired.cause()) {
            self.checkers.event(&Event::Deposed {
                partition: number,
                broker,
                leader_epoch: old.leader_epoch,
            });
        }
        let log_of = |id| {
            let at = (number, &self.partitions[number]);
            let replica = view::replica(&self.plan, &self.nodes[&id], at, false)?;
            (replica.alive && !replica.lost).then(|| Box::new(replica))
        };
        if is_planned
            && let Some((leader, successor)) = log_of(broker).zip(new.leader.and_then(log_of))
        {
            self.checkers.event(&Event::HandedOver {
                partition: number,
                leader,
                successor,
            });
        }
    }
}
