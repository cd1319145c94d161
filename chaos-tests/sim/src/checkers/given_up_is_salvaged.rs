//! Checks that records lost in an unclean election are salvaged (saved outside the log). A replica
//! must save exactly the range that it truncates, and only once. At the end, every committed record
//! must be in the log or salvaged on some broker.
//!
//! After a clean election, a broker process must salvage the truncated records that it had
//! acknowledged with `acks=1`. A replica that has never acknowledged such a write must salvage
//! nothing.
//!
//! The checks exempt records that DeleteRecords removed, and disks that were lost or failed.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_protocol::{BrokerId, LeaderEpoch, Offset};

use super::{Checker, Event, Logged, PartitionNumber, PartitionState, SetAside, State, Verdict};

#[derive(Debug, Default)]
pub struct GivenUpIsSalvaged {
    given_up: BTreeMap<PartitionNumber, Vec<(Offset, Logged)>>,
    /// The end offset of each replica's salvaged records.
    aside: BTreeMap<(PartitionNumber, BrokerId), Offset>,
    /// The partitions for which a disk error prevented salvaging.
    failed: BTreeSet<PartitionNumber>,
    /// The replicas that have ever acknowledged a write with `acks=1`.
    acknowledgers: BTreeSet<(PartitionNumber, BrokerId)>,
    disk_lost: bool,
}

impl Checker for GivenUpIsSalvaged {
    fn name(&self) -> &'static str {
        "given-up-is-salvaged"
    }

    fn on_event(&mut self, event: &Event) -> Verdict {
        match event {
            Event::UncleanElection {
                partition,
                gives_up,
                ..
            } => {
                let given_up = self.given_up.entry(*partition).or_default();
                given_up.extend(gives_up);
                Ok(())
            }
            Event::RecordsDeleted {
                partition,
                below,
                epochs,
            } => {
                let given_up = self.given_up.entry(*partition).or_default();
                given_up.retain(|(offset, record)| {
                    *offset >= *below || epoch_at(epochs, *offset) != Some(record.epoch)
                });
                Ok(())
            }
            Event::Acked {
                partition,
                broker,
                all: false,
                ..
            } => {
                self.acknowledgers.insert((*partition, *broker));
                Ok(())
            }
            Event::DiskLost { .. } => {
                self.disk_lost = true;
                Ok(())
            }
            Event::Cut {
                partition,
                broker,
                first,
                end,
                unclean,
                acknowledged_alone,
                aside,
            } => {
                if *aside == Some(SetAside::Failed) {
                    self.failed.insert(*partition);
                }
                let reach = self.aside.entry((*partition, *broker)).or_default();
                let judged = match !unclean && self.acknowledgers.contains(&(*partition, *broker)) {
                    true => judge_alone(acknowledged_alone, *aside, *reach),
                    false => judge(*first, *end, *unclean, *aside, *reach),
                };
                if let Some(SetAside::Kept { end, .. }) = aside {
                    *reach = (*reach).max(*end);
                }
                judged.map_err(|what| {
                    format!(
                        "partition {partition}, broker {broker}: [{first}, {end}) was cut off: {what}"
                    )
                })
            }
            _ => Ok(()),
        }
    }

    fn at_rest(&mut self, state: &State<'_>) -> Verdict {
        for partition in &state.partitions {
            let number = partition.number;
            once(partition)?;
            if self.disk_lost || self.failed.contains(&number) {
                continue;
            }
            let Some(given_up) = self.given_up.get(&number) else {
                continue;
            };
            let logs = partition.replicas.iter().map(|replica| &replica.records);
            let aside = partition.salvaged.iter().map(|item| &item.records);
            let held: BTreeSet<Place> = logs.chain(aside).flatten().map(place).collect();
            if let Some((offset, record)) = given_up
                .iter()
                .find(|record| !held.contains(&place(record)))
            {
                let items: Vec<(BrokerId, Offset, Offset)> = partition
                    .salvaged
                    .iter()
                    .map(|item| (item.broker, item.first, item.end))
                    .collect();
                return Err(format!(
                    "partition {number}: {record:?} was visible at {offset}; now it is in no log, and not in the salvage {items:?}"
                ));
            }
        }
        Ok(())
    }
}

type Place = (Offset, LeaderEpoch, u64);

fn place((offset, record): &(Offset, Logged)) -> Place {
    (*offset, record.epoch, record.value)
}

fn epoch_at(epochs: &[(LeaderEpoch, Offset)], offset: Offset) -> Option<LeaderEpoch> {
    let mut known = epochs.iter().rev();
    known
        .find(|(_, first)| *first <= offset)
        .map(|(epoch, _)| *epoch)
}

/// Checks that the truncated range `[first, end)` was salvaged if and only if it had to be. The
/// item may omit records below `before`, the end of this broker's earlier items.
fn judge(
    first: Offset,
    end: Offset,
    unclean: bool,
    aside: Option<SetAside>,
    before: Offset,
) -> Verdict {
    match aside {
        None if unclean && first < end => Err("nothing was set aside".to_owned()),
        Some(_) if !unclean => {
            Err("it was set aside, and no unclean election explains that".to_owned())
        }
        Some(SetAside::Kept {
            first: kept,
            end: until,
            complete,
        }) if kept < first || kept > first.max(before) || (until, complete) != (end, true) => Err(
            format!("[{kept}, {until}) was set aside, complete: {complete}"),
        ),
        Some(SetAside::KeptBefore {
            first: kept,
            end: until,
        }) if kept > first.max(before) || until < end => {
            Err(format!("only [{kept}, {until}) had been set aside"))
        }
        Some(SetAside::Alone { .. }) => Err("only part of it was set aside".to_owned()),
        Some(SetAside::OutOfBounds) => Err("there was room, and it was not used".to_owned()),
        _ => Ok(()),
    }
}

/// Checks a truncation after a clean election: the replica must have saved a copy of the
/// `acknowledged` offsets. As in [`judge`], the copy may omit the offsets below `before`.
fn judge_alone(acknowledged: &[Offset], aside: Option<SetAside>, before: Offset) -> Verdict {
    let saved = match aside {
        None => Offset::ZERO..Offset::ZERO,
        Some(SetAside::Alone { first, end } | SetAside::KeptBefore { first, end }) => {
            if first <= before {
                Offset::ZERO..end
            } else {
                first..end
            }
        }
        Some(SetAside::Failed) => return Ok(()),
        Some(other) => return Err(format!("no unclean election explains {other:?}")),
    };
    match acknowledged.iter().find(|offset| !saved.contains(offset)) {
        Some(offset) => Err(format!("{offset} was acknowledged, and is not set aside")),
        None => Ok(()),
    }
}

/// Checks that no broker has a record in two salvage items (saved copies of truncated records),
/// because replaying both would duplicate the record. Items saved for `acks=1` writes are exempt,
/// because they are known to repeat records.
fn once(partition: &PartitionState<'_>) -> Verdict {
    let mut seen: BTreeSet<(BrokerId, Place)> = BTreeSet::new();
    for item in partition
        .salvaged
        .iter()
        .filter(|item| !item.acknowledged_alone)
    {
        for record in &item.records {
            if !seen.insert((item.broker, place(record))) {
                return Err(format!(
                    "partition {}: broker {} has {record:?} in two items",
                    partition.number, item.broker
                ));
            }
        }
    }
    Ok(())
}
