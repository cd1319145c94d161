//! Decides whether a cut is consistent, and what its point holds. Nothing here does IO.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use kuorum_archive::{Point, PointPartition, PointTopic};
use kuorum_metadata::archive::TailRange;
use kuorum_metadata::image::configs::TRANSACTION_STATE;
use kuorum_metadata::image::{MetadataImage, TopicImage, is_internal_topic};
use kuorum_metadata::rpc::archive_points::{Step, UploadedPartition, WantedPartition};
use kuorum_protocol::{BrokerId, LeaderEpoch, Offset, PartitionIndex, Timestamp, TopicId};

/// The bounds of the time after which coordinators resume on their own.
pub const MIN_PAUSE_LIMIT: Duration = Duration::from_millis(250);
const MAX_PAUSE_LIMIT: Duration = Duration::from_secs(5);
/// A last range that is smaller than this is uploaded again with the next records. Otherwise a
/// partition with little traffic would add a range to each point, and a request to each restore.
const MIN_RANGE_BYTES: u64 = 4096;
/// The more partitions have tails, the larger the ranges that are merged to keep points small:
/// 16 kB at 1,000 partitions, and 1.6 MB at 100,000.
const MERGE_BYTES_PER_PARTITION: u64 = 16;

type Key = (TopicId, PartitionIndex);

/// The tails of the previous point, each with the leader epoch of its cut.
pub type Tails = HashMap<Key, (LeaderEpoch, Vec<TailRange>)>;

/// The last archived contents of each offline partition.
pub type Older = HashMap<Key, PointPartition>;

/// Transaction coordinators pause commits while a restore point is taken. Returns the time limit
/// for that pause, raised from `limit` if the brokers are distant. `step` is the measured time for
/// one round of requests to the brokers. The limit allows five rounds: four that the pause needs,
/// and one as a margin.
pub fn fit_pause_limit(limit: Duration, step: Duration) -> Duration {
    limit.max(5 * step).min(MAX_PAUSE_LIMIT)
}

/// Coordinators pause while a restore point is taken. Returns the time limit for the next such
/// pause. `limit` is the previous pause's limit, and `took` is its actual duration.
pub fn next_pause_limit(limit: Duration, took: Duration) -> Duration {
    (limit.min(took) * 2).clamp(MIN_PAUSE_LIMIT, MAX_PAUSE_LIMIT)
}

/// Groups' offsets are cut first, so that the output for every consumed record is in the point.
#[cfg_attr(feature = "mutations", without(
    PointsCutOffsetsLast => [Step::CutRecords, Step::CutOffsets]
))]
pub fn cut_order() -> [Step; 2] {
    [Step::CutOffsets, Step::CutRecords]
}

/// Returns the topics that are not archived, including `__transaction_state`.
pub fn excluded(image: &MetadataImage) -> BTreeSet<String> {
    let names = image.topics().map(|topic| &topic.name);
    names
        .filter(|name| !image.topic_archive(name).enabled)
        .cloned()
        .collect()
}

fn archived(image: &MetadataImage) -> impl Iterator<Item = &TopicImage> {
    let topics = image.topics().map(|topic| &**topic);
    topics.filter(|topic| image.topic_archive(&topic.name).enabled)
}

/// Returns whether a restore point may be taken while partitions of `topic` are offline. If so, the
/// restore point uses the last archived contents of the offline partitions, instead of waiting for
/// them to come back.
fn may_be_older(image: &MetadataImage, topic: &TopicImage) -> bool {
    image.supports_refills() && !is_internal_topic(&topic.name)
}

/// Returns the offline partitions that a restore point does not wait for, each with its topic's
/// name.
pub fn offline(image: &MetadataImage) -> BTreeMap<Key, String> {
    let mut offline = BTreeMap::new();
    for topic in archived(image).filter(|topic| may_be_older(image, topic)) {
        for (&index, partition) in &topic.partitions {
            if partition.leader.is_none() && image.pending_restore(topic.id, index).is_none() {
                offline.insert((topic.id, index), topic.name.clone());
            }
        }
    }
    offline
}

/// Returns the last archived contents of the `offline` partitions, taken from the `newest` restore
/// point. That point may lack a partition, for example just after the topic was restored. The
/// partition's archived chunks are then used instead.
pub fn last_contents(
    image: &MetadataImage,
    offline: &BTreeMap<Key, String>,
    newest: Option<&Point>,
) -> Older {
    let contents = |&(topic_id, index): &Key| {
        let found = newest.and_then(|point| {
            let topic = point.topics.iter().find(|topic| topic.id == topic_id)?;
            let mut partitions = topic.partitions.iter();
            let partition = partitions.find(|partition| partition.index == index)?;
            Some(PointPartition {
                as_of: partition.as_of.or(Some(point.id.taken_at())),
                ..partition.clone()
            })
        });
        let log = image.remote_log(topic_id, index);
        let log = log.filter(|log| log.manifest.is_some() && log.start < log.end);
        let partition = image.partition(topic_id, index);
        let chunks = || PointPartition {
            index,
            start: log.map_or(Offset::ZERO, |log| log.start),
            end: log.map_or(Offset::ZERO, |log| log.end),
            leader_epoch: partition.map_or(LeaderEpoch(0), |partition| partition.leader_epoch),
            remote: log.cloned(),
            tails: Vec::new(),
            as_of: Some(log.map_or(Timestamp(0), |log| log.committed_at)),
        };
        ((topic_id, index), found.unwrap_or_else(chunks))
    };
    offline.keys().map(contents).collect()
}

/// Returns the brokers that take part in a restore point, and the partitions that each broker must
/// upload. Fails if a partition that the restore point must wait for is offline.
pub fn wanted(
    image: &MetadataImage,
    previous: &Tails,
) -> Result<BTreeMap<BrokerId, Vec<WantedPartition>>, String> {
    let mut wanted = BTreeMap::<BrokerId, Vec<WantedPartition>>::new();
    for topic in archived(image).chain(image.topic(TRANSACTION_STATE).map(|it| &**it)) {
        for (&index, partition) in &topic.partitions {
            let is_skipped = partition.leader.is_none() && may_be_older(image, topic);
            if is_skipped || image.pending_restore(topic.id, index).is_some() {
                continue;
            }
            let offline = || format!("{}-{index} has no leader", topic.name);
            let of_leader = wanted
                .entry(partition.leader.ok_or_else(offline)?)
                .or_default();
            if topic.name == TRANSACTION_STATE {
                continue;
            }
            let tails = reusable(previous, (topic.id, index), partition.leader_epoch);
            let bounds = tails.first().zip(tails.last());
            of_leader.push(WantedPartition {
                topic_id: topic.id,
                index,
                leader_epoch: partition.leader_epoch,
                uploaded: bounds
                    .map(|(first, last)| first.start..last.end)
                    .unwrap_or_default(),
                merge_from: merge_from(tails, previous.len()),
            });
        }
    }
    Ok(wanted)
}

/// Returns the offset from which `tails` are uploaded again as part of the next range. A range is
/// merged once the later ones add up to its size, so both the number of ranges and the uploads of
/// each record grow only with the logarithm of the number of points.
fn merge_from(tails: &[TailRange], partitions: usize) -> Option<Offset> {
    let limit = MIN_RANGE_BYTES.max(partitions as u64 * MERGE_BYTES_PER_PARTITION);
    let (mut from, mut later_bytes) = (None, 0);
    for range in tails.iter().rev().take_while(|it| it.size < limit) {
        if range.size <= MIN_RANGE_BYTES.max(later_bytes) {
            from = Some(range.start);
        }
        later_bytes += range.size;
    }
    from
}

/// In another leader epoch, the same offsets may hold other records.
fn reusable(previous: &Tails, key: Key, leader_epoch: LeaderEpoch) -> &[TailRange] {
    match previous.get(&key) {
        Some((epoch, tails)) if *epoch == leader_epoch => tails,
        _ => &[],
    }
}

/// Checks that the pause covered every commit in the archived topics. `after` must be at least as
/// new as any broker's image was at the cut, so that it shows which coordinators were deposed.
pub fn check_pause(
    before: &MetadataImage,
    after: &MetadataImage,
    paused: &BTreeSet<(PartitionIndex, LeaderEpoch)>,
) -> Result<(), String> {
    let coordinators = after.topic(TRANSACTION_STATE).into_iter();
    for (index, partition) in coordinators.flat_map(|topic| &topic.partitions) {
        if !paused.contains(&(*index, partition.leader_epoch)) {
            return Err(format!(
                "the coordinator of {TRANSACTION_STATE}-{index} moved or resumed commits during the cut"
            ));
        }
    }
    for topic in archived(after) {
        let name = &topic.name;
        match before.topic(name) {
            // The groups' offsets in the cut may be those of the earlier topic.
            Some(earlier) if earlier.id != topic.id => {
                return Err(format!("topic {name} was replaced during the cut"));
            }
            Some(_) if !before.topic_archive(name).enabled => {
                return Err(format!("topic {name} joined the archive during the cut"));
            }
            _ => {}
        }
    }
    Ok(())
}

/// The records of a point.
#[derive(Debug, Default)]
pub struct Contents {
    pub topics: Vec<PointTopic>,
    /// The topics that were closed, and all of whose records are in the point.
    pub complete: Vec<String>,
    /// The topics that are left out, because they were deleted before their upload.
    pub deleted: Vec<TopicId>,
    /// The tails for the next point to build on.
    pub tails: Tails,
}

/// Combines the brokers' uploads for the topics of `image` with the previous point's tails.
/// `latest` tells which of them have been deleted since. Fails if any other record is missing.
pub fn assemble(
    image: &MetadataImage,
    latest: &MetadataImage,
    previous: &Tails,
    mut older: Older,
    uploaded: impl IntoIterator<Item = UploadedPartition>,
) -> Result<Contents, String> {
    let uploaded = uploaded.into_iter().map(|it| ((it.topic_id, it.index), it));
    let mut uploaded: HashMap<Key, UploadedPartition> = uploaded.collect();
    let mut contents = Contents::default();
    'topics: for topic in archived(image) {
        let (mut partitions, mut is_complete) = (Vec::new(), true);
        for (&index, partition) in &topic.partitions {
            let (key, leader_epoch) = ((topic.id, index), partition.leader_epoch);
            if let Some(partition) = older.remove(&key) {
                is_complete = false;
                partitions.push(partition);
                continue;
            }
            let incomplete = || format!("the upload of {}-{index} is incomplete", topic.name);
            let (start, end, remote, tails) =
                if let Some(it) = image.pending_restore(topic.id, index) {
                    is_complete = false;
                    let remote = image.remote_log(topic.id, index);
                    let remote = remote.filter(|remote| remote.end > it.start).cloned();
                    (it.start, it.end, remote, it.tails.clone())
                } else if let Some(it) = uploaded.remove(&key) {
                    is_complete &= it.is_final;
                    let tails = join_tails(reusable(previous, key, leader_epoch), &it);
                    let tails = tails.ok_or_else(incomplete)?;
                    if !tails.is_empty() {
                        contents.tails.insert(key, (leader_epoch, tails.clone()));
                    }
                    (it.start, it.end, it.remote, tails)
                } else if latest.topic_by_id(topic.id).is_none() {
                    contents.deleted.push(topic.id);
                    continue 'topics;
                } else {
                    return Err(incomplete());
                };
            partitions.push(PointPartition {
                index,
                start,
                end,
                leader_epoch,
                remote,
                tails,
                as_of: None,
            });
        }
        if is_complete {
            contents.complete.push(topic.name.clone());
        }
        contents.topics.push(PointTopic {
            name: topic.name.clone(),
            id: topic.id,
            partitions,
        });
    }
    Ok(contents)
}

/// Returns the ranges that lead from the chunks to the end, or `None` if they have a gap.
fn join_tails(earlier: &[TailRange], partition: &UploadedPartition) -> Option<Vec<TailRange>> {
    let from = partition.archived_end();
    let until = partition.tail.as_ref().map_or(partition.end, |it| it.start);
    let earlier = earlier.iter().filter(|it| from < it.end && it.end <= until);
    let tails: Vec<TailRange> = earlier.chain(&partition.tail).cloned().collect();
    let end = tails
        .iter()
        .try_fold(from, |end, it| (it.start <= end).then_some(it.end))?;
    (end == partition.end).then_some(tails)
}

#[cfg(test)]
mod tests;
