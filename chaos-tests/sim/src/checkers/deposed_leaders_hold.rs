//! Checks that a replaced leader acknowledges no more `acks=1` writes. The check applies if the
//! leader change was planned, or if the old leader's session expired. It does not apply to a leader
//! that has given up waiting for a heartbeat response from the controllers.

use std::collections::BTreeMap;

use kuorum_protocol::{BrokerId, LeaderEpoch};

use super::{Checker, Event, PartitionNumber, Verdict};

#[derive(Debug, Default)]
pub struct DeposedLeadersHold {
    /// For each partition and broker, the latest leader epoch in which the broker was replaced as
    /// leader.
    deposed: BTreeMap<(PartitionNumber, BrokerId), LeaderEpoch>,
}

impl Checker for DeposedLeadersHold {
    fn name(&self) -> &'static str {
        "deposed-leaders-hold"
    }

    fn on_event(&mut self, event: &Event) -> Verdict {
        match event {
            Event::Deposed {
                partition,
                broker,
                leader_epoch,
            } => _ = self.deposed.insert((*partition, *broker), *leader_epoch),
            Event::AckedAlone {
                partition,
                broker,
                leader_epoch,
                last,
                has_session: true,
            } if self.deposed.get(&(*partition, *broker)) >= Some(leader_epoch) => {
                return Err(format!(
                    "partition {partition}: broker {broker} acknowledged offset {last} \
                     after epoch {leader_epoch} had ended"
                ));
            }
            _ => {}
        }
        Ok(())
    }
}
