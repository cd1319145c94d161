//! Records what leaders make visible to consumers.

use kuorum_protocol::{BrokerId, LeaderEpoch, Offset};

use crate::checkers::{Event, Logged, NOT_SEEN, PartitionNumber};
use crate::replication::World;
use crate::replication::records;

impl World {
    /// Tells the checkers when a replica begins to lead and when its high watermark moves.
    pub(super) fn watch_leader(&mut self, broker: BrokerId, number: PartitionNumber) {
        let run = self.nodes[&broker].run;
        let Some(hosted) = self.hosted(broker, number) else {
            return;
        };
        let mut replica = hosted.lock();
        let Some(leader) = replica.partition.leader() else {
            replica.led = None;
            return;
        };
        let leader_epoch = leader.leader_epoch();
        let committed_isr = leader.isr().committed().len();
        let min_isr = leader.min_isr();
        let high_watermark = replica.partition.high_watermark();
        let began = replica.led != Some(leader_epoch);
        let before = if began {
            Offset::ZERO
        } else {
            replica.high_watermark
        };
        replica.led = Some(leader_epoch);
        replica.high_watermark = high_watermark;
        drop(replica);
        if began {
            self.note(|| {
                format!("broker {broker}, partition {number}: leads in epoch {leader_epoch}, high watermark {high_watermark}")
            });
            self.checkers.event(&Event::Led {
                partition: number,
                broker,
                run,
                leader_epoch,
            });
            return;
        }
        if before == high_watermark {
            return;
        }
        self.digest(&[3, broker.0 as u64, high_watermark.0 as u64]);
        let holders = self.holders(broker, number, high_watermark);
        self.checkers.event(&Event::HighWatermark {
            partition: number,
            broker,
            leader_epoch,
            from: before,
            to: high_watermark,
            committed_isr,
            min_isr,
            holders,
        });
        self.write_ledger(broker, number, leader_epoch, high_watermark);
    }

    /// Tells the checkers with which ISR a leader has just admitted an `acks=all` write.
    pub(super) fn watch_admission(&mut self, broker: BrokerId, number: PartitionNumber) {
        let (topic, index) = self.partitions[number];
        let known = (self.nodes[&broker].image()).and_then(|image| image.partition(topic, index));
        let waived_rack = known.and_then(|partition| partition.waived_rack.clone());
        let isr = self.hosted(broker, number).and_then(|hosted| {
            let replica = hosted.lock();
            Some(Vec::from_iter(
                replica.partition.leader()?.isr().committed().clone(),
            ))
        });
        if let Some(isr) = isr {
            self.checkers.event(&Event::Admitted {
                partition: number,
                isr,
                waived_rack,
            });
        }
    }

    /// Adds newly committed records to the ledger. For a leader deposed by an unclean election,
    /// only the records that the election kept count.
    pub(super) fn write_ledger(
        &mut self,
        broker: BrokerId,
        number: PartitionNumber,
        leader_epoch: LeaderEpoch,
        end: Offset,
    ) {
        let from = self.ledgers[number].end();
        let end = end.min(self.ledgers[number].cuts().firm_below(leader_epoch));
        if end <= from {
            return;
        }
        let Some(hosted) = self.hosted(broker, number) else {
            return;
        };
        let (log_start, epoch) = {
            let replica = hosted.lock();
            let log = replica.partition.log();
            let start = log.start_offset();
            (start, log.leader_epochs().epoch_at(start))
        };
        let given_up = !self.ledgers[number].cuts().is_empty();
        if from < log_start && given_up && self.mirror.is_none() {
            // An unclean leader's log may start beyond the ledger's end. Fill the gap with
            // placeholders, which no consumer can read.
            let gone = Logged {
                epoch: epoch.unwrap_or(leader_epoch),
                value: NOT_SEEN,
            };
            while self.ledgers[number].end() < log_start.min(end) {
                self.ledgers[number].push(gone);
            }
            self.deleted[number] = self.deleted[number].max(log_start.min(end));
            return self.write_ledger(broker, number, leader_epoch, end);
        }
        let found = match hosted.lock().partition.log() {
            log if log.failure().is_some() => records::read_files(log.dir()),
            // A mirror deletes the offsets that it skips in the step that commits them.
            log if self.mirror.is_some() && from < log_start => records::read_files(log.dir()),
            log => records::read_log(log, from, end),
        };
        let found = match found {
            Ok(found) => found,
            Err(what) => {
                self.not_healed(format!(
                    "broker {broker}, partition {number}: what became visible in [{from}, {end}) cannot be read: {what}"
                ));
                return;
            }
        };
        for (offset, record) in found {
            if offset == self.ledgers[number].end() && offset < end {
                self.ledgers[number].push(record);
                self.checkers.event(&Event::Committed {
                    partition: number,
                    broker,
                    leader_epoch,
                    offset,
                    record,
                });
            }
        }
        self.watch_copies(broker, number, (from, end));
    }
}
