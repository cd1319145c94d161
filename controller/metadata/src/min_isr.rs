//! The smallest ISR with which a partition commits records: `min.insync.replicas` replicas, in
//! `min.insync.racks` racks.
//!
//! Invariant: leaders, controllers and checks all decide this with [`MinIsr::is_met_by`].

use std::collections::BTreeMap;

use kuorum_protocol::BrokerId;

use crate::image::{MetadataImage, PartitionImage};

/// What one partition's ISR needs, so that the high watermark advances and `acks=all` is admitted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MinIsr {
    /// `min.insync.replicas`, capped at the partition's replication factor.
    pub replicas: usize,
    pub racks: MinRacks,
}

impl MinIsr {
    /// Returns the minimum that is in force for a partition of `topic`.
    pub fn of(image: &MetadataImage, topic: &str, partition: &PartitionImage) -> Self {
        Self {
            replicas: (image.min_insync_replicas(topic)).min(partition.replication_factor()),
            racks: MinRacks::of(image, topic, partition),
        }
    }

    /// Returns a minimum of so many replicas, in any racks.
    pub fn of_replicas(replicas: usize) -> Self {
        Self {
            replicas,
            racks: MinRacks::default(),
        }
    }

    /// Whether an ISR of `members` has enough replicas, in enough racks.
    pub fn is_met_by<'a>(
        &self,
        members: impl IntoIterator<Item = &'a BrokerId, IntoIter: Clone>,
    ) -> bool {
        let members = members.into_iter();
        members.clone().count() >= self.replicas && self.racks.is_met_by(members)
    }

    /// Whether `members` meet the minimum, but would not after the loss of some one of them.
    pub fn is_barely_met_by(&self, members: &[BrokerId]) -> bool {
        let is_needed = |lost| !self.is_met_by(members.iter().filter(|member| *member != lost));
        self.is_met_by(members) && members.iter().any(is_needed)
    }
}

/// The racks that one partition's ISR must span. The default requires none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MinRacks {
    /// `min.insync.racks`, capped at the number of replicas. Up to 1, racks do not matter.
    pub required: usize,
    /// The partition's replicas by [confirmed rack](crate::BrokerImage::confirmed_rack). Empty if
    /// racks do not matter.
    pub replicas: BTreeMap<String, Vec<BrokerId>>,
    /// The rack that an operator has given up. It counts as if it had an in-sync replica, so the
    /// other racks can commit without it, but it can never commit without them.
    pub waived: Option<String>,
}

impl MinRacks {
    /// Returns the requirement that is in force for a partition of `topic`.
    pub fn of(image: &MetadataImage, topic: &str, partition: &PartitionImage) -> Self {
        // Cap at the original replicas too. Otherwise adding a second replica would stop the writes
        // until that replica has been copied.
        let most = (partition.replication_factor()).min(partition.originals().len());
        let required = image.min_insync_racks(topic).min(most);
        Self {
            waived: partition.waived_rack.clone(),
            ..Self::among(image, required, &partition.replicas)
        }
    }

    /// Returns the requirement of so many racks for a partition with `replicas` and no waiver.
    pub fn among(image: &MetadataImage, required: usize, replicas: &[BrokerId]) -> Self {
        let mut by_rack: BTreeMap<String, Vec<BrokerId>> = BTreeMap::new();
        for replica in replicas.iter().filter(|_| required > 1) {
            if let Some(rack) = image.confirmed_rack(*replica) {
                by_rack.entry(rack.to_owned()).or_default().push(*replica);
            }
        }
        Self {
            required,
            replicas: by_rack,
            waived: None,
        }
    }

    /// Whether `members`, together with a waived rack, are in enough racks.
    pub fn is_met_by<'a>(
        &self,
        members: impl IntoIterator<Item = &'a BrokerId, IntoIter: Clone>,
    ) -> bool {
        self.is_reached(&members.into_iter(), self.waived.as_ref())
    }

    /// Whether `members` are in enough racks without a waiver.
    pub fn is_spanned_by<'a>(
        &self,
        members: impl IntoIterator<Item = &'a BrokerId, IntoIter: Clone>,
    ) -> bool {
        self.is_reached(&members.into_iter(), None)
    }

    /// Whether `replica` is in the waived rack.
    pub fn is_waived(&self, replica: BrokerId) -> bool {
        let waived = (self.waived.as_ref()).and_then(|rack| self.replicas.get(rack));
        waived.is_some_and(|replicas| replicas.contains(&replica))
    }

    /// Whether the partition has replicas in `rack`, and too few racks without it.
    pub fn depends_on(&self, rack: &str) -> bool {
        self.replicas.contains_key(rack) && self.replicas.len() <= self.required
    }

    fn is_reached<'a>(
        &self,
        members: &(impl Iterator<Item = &'a BrokerId> + Clone),
        waived: Option<&String>,
    ) -> bool {
        let present = self.replicas.iter().filter(|(rack, replicas)| {
            waived == Some(*rack) || members.clone().any(|member| replicas.contains(member))
        });
        self.required <= 1 || present.count() >= self.required
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Brokers 1 and 2 are in rack a, 3 and 4 in b, 5 in c, and 6 in none.
    fn min_isr(replicas: usize, required: usize, waived: Option<&str>) -> MinIsr {
        let racks = [("a", vec![1, 2]), ("b", vec![3, 4]), ("c", vec![5])];
        let racks = racks.map(|(rack, ids)| (rack.to_owned(), brokers(&ids)));
        MinIsr {
            replicas,
            racks: MinRacks {
                required,
                replicas: racks.into(),
                waived: waived.map(str::to_owned),
            },
        }
    }

    fn brokers(ids: &[i32]) -> Vec<BrokerId> {
        ids.iter().copied().map(BrokerId).collect()
    }

    #[test]
    fn rows() {
        for (replicas, racks, waived, isr, is_met, is_barely_met) in [
            (2, 1, None, &[1, 2][..], true, true),
            (1, 1, None, &[6], true, true),
            (2, 2, None, &[1, 2], false, false),
            (2, 2, None, &[1, 3], true, true),
            (2, 2, None, &[1, 2, 3], true, true),
            (2, 2, None, &[1, 2, 3, 4], true, false),
            (3, 2, None, &[1, 3], false, false),
            (1, 2, None, &[1, 6], false, false),
            (2, 2, Some("b"), &[1, 2], true, true),
            (2, 2, Some("b"), &[1], false, false),
            (2, 2, Some("b"), &[3, 4], false, false),
            (1, 2, Some("b"), &[6], false, false),
            (1, 3, Some("c"), &[1, 2], false, false),
            (1, 3, Some("c"), &[1, 3], true, true),
        ] {
            let (minimum, isr) = (min_isr(replicas, racks, waived), brokers(isr));
            let found = (minimum.is_met_by(&isr), minimum.is_barely_met_by(&isr));
            assert_eq!(found, (is_met, is_barely_met), "{isr:?} for {minimum:?}");
        }
    }
}
