//! With `min.insync.racks`, any one rack could be destroyed at any moment: some replica outside it
//! can be elected cleanly. While a rack is given up, this holds only for that rack. Leaders admit
//! `acks=all` only while their ISR is in enough racks.
//!
//! `isr_join` checks that every replica that can be elected has all committed records.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_protocol::BrokerId;

use super::{Checker, Event, PartitionNumber, State, Verdict};

#[derive(Debug, Default)]
pub struct SitesSurvive {
    racks: BTreeMap<BrokerId, String>,
    min_racks: usize,
    /// The partitions whose ISR has spanned the racks since the last loss of a disk.
    protected: BTreeSet<PartitionNumber>,
}

impl SitesSurvive {
    fn racks_of<'a>(&self, brokers: impl IntoIterator<Item = &'a BrokerId>) -> BTreeSet<&String> {
        (brokers.into_iter().filter_map(|id| self.racks.get(id))).collect()
    }
}

impl Checker for SitesSurvive {
    fn name(&self) -> &'static str {
        "sites-survive"
    }

    fn on_event(&mut self, event: &Event) -> Verdict {
        match event {
            Event::Sites { racks, min_racks } => {
                (self.racks, self.min_racks) = (racks.clone(), *min_racks);
            }
            Event::DiskLost { .. } => self.protected.clear(),
            Event::Admitted {
                partition,
                isr,
                waived_rack,
            } => {
                let mut racks = self.racks_of(isr);
                racks.extend(waived_rack);
                if racks.len() < self.min_racks {
                    return Err(format!(
                        "partition {partition}: acks=all was admitted with the ISR {isr:?}, in {racks:?}"
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn on_state(&mut self, state: &State<'_>) -> Verdict {
        for partition in state.partitions.iter().filter(|_| self.min_racks > 1) {
            let (number, decided) = (partition.number, &partition.decided);
            let is_lost = |id| (partition.replicas.iter()).any(|it| it.broker == id && it.lost);
            let in_sync = decided.in_sync();
            if self.racks_of(in_sync).len() > 1 && !in_sync.iter().copied().any(is_lost) {
                self.protected.insert(number);
            }
            let electable = self.racks_of(decided.isr.iter().chain(&decided.elr));
            let survives = match &decided.waived_rack {
                Some(waived) => electable.iter().any(|rack| *rack != waived),
                None => electable.len() > 1,
            };
            if self.protected.contains(&number) && !survives {
                return Err(format!(
                    "partition {number}: only replicas in {electable:?} can lead: {decided:?}"
                ));
            }
        }
        Ok(())
    }
}
