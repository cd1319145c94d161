//! Checks that a planned change of leader loses no `acks=1` write. If the old leader had such an
//! acknowledged record, the new leader must have it too.

use super::{Checker, Event, PartitionNumber, Verdict};
use kuorum_protocol::{LeaderEpoch, Offset};

#[derive(Debug, Default)]
pub struct HandoversLoseNothing {
    acked: Vec<(PartitionNumber, Offset, LeaderEpoch)>,
}

impl Checker for HandoversLoseNothing {
    fn name(&self) -> &'static str {
        "handovers-lose-nothing"
    }

    fn on_event(&mut self, event: &Event) -> Verdict {
        match event {
            Event::AckedAlone {
                partition,
                leader_epoch,
                last,
                ..
            } => self.acked.push((*partition, *last, *leader_epoch)),
            Event::HandedOver {
                partition,
                leader,
                successor,
            } => {
                let lost = self.acked.iter().find(|(number, offset, epoch)| {
                    let [was_there, is_there] = [leader, successor].map(|replica| {
                        *offset < replica.log_end && replica.epoch_at(*offset) == Some(*epoch)
                    });
                    let is_deleted = *offset < leader.log_start.max(successor.log_start);
                    number == partition && was_there && !is_there && !is_deleted
                });
                if let Some((_, offset, epoch)) = lost {
                    return Err(format!(
                        "partition {partition}: broker {} took over from broker {} without offset \
                         {offset}, which was acknowledged in epoch {epoch}",
                        successor.broker, leader.broker
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
