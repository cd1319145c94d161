//! A partition's waiver of a rack that is given up: when it starts and ends, and what it means for
//! elections.

use kuorum_metadata::MinRacks;
use kuorum_metadata::image::{MetadataImage, PartitionImage};
use kuorum_protocol::{BrokerId, TopicId};

/// Whether the waiver of `partition`, if it has one, ends when `leader` leads the ISR `isr`.
///
/// It ends when the ISR spans the racks again. It also ends when the waived rack leads, which
/// happens only if no other rack can. The operator may then give up another rack instead.
pub(super) fn ends(
    image: &MetadataImage,
    topic_id: TopicId,
    partition: &PartitionImage,
    leader: Option<BrokerId>,
    isr: &[BrokerId],
) -> bool {
    let Some(waived) = &partition.waived_rack else {
        return false;
    };
    let topic = image.topic_by_id(topic_id).map_or("", |topic| &topic.name);
    let racks = MinRacks::of(image, topic, partition);
    let in_sync = (isr.iter()).filter(|id| leader.is_some() && image.is_active(**id));
    racks.is_spanned_by(in_sync)
        || leader.is_some_and(|leader| image.confirmed_rack(leader) == Some(waived))
}

/// Whether `replica` is in the partition's waived rack. It then leads only if no other replica can.
pub(super) fn applies_to(
    image: &MetadataImage,
    partition: &PartitionImage,
    replica: BrokerId,
) -> bool {
    (partition.waived_rack.as_deref())
        .is_some_and(|rack| image.confirmed_rack(replica) == Some(rack))
}

/// Returns the rack that a new partition waives. While a rack is given up, a new partition that
/// depends on it starts without it, and its replicas there join the ISR when they can.
pub(super) fn for_new_partition(
    image: &MetadataImage,
    required: usize,
    replicas: &[BrokerId],
) -> Option<String> {
    let (rack, _) = image.given_up_rack()?;
    let can_lead = |id: &BrokerId| image.is_active(*id) && image.confirmed_rack(*id) != Some(rack);
    let is_needed = MinRacks::among(image, required, replicas).depends_on(rack);
    (is_needed && replicas.iter().any(can_lead)).then(|| rack.to_owned())
}
