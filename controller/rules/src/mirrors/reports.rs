//! What the leaders of mirrored partitions report: the source's epochs, stops and openings.
//!
//! Invariant: only the current leader is heard, and a repeated report changes nothing.

use std::collections::BTreeSet;

use kuorum_metadata::image::{MetadataImage, MirrorPhase};
use kuorum_metadata::mirror::{MirrorEpoch, MirrorOpened, MirrorStop, StopReason};
use kuorum_metadata::record::MetadataRecord;
use kuorum_metadata::rpc::mirror::{
    AlterMirror, AlterMirrorsReply, AlterMirrorsRequest, MAX_ALTERED_PARTITIONS, MirrorChange,
};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, Offset, PartitionIndex, TopicId};

use super::{Decision, Refusal, rejoin};
use crate::registrations;

/// Records a broker's reports. Each partition succeeds or fails by itself.
///
/// # Errors
/// If the broker has registered again since, or the request is too large.
pub fn alter(
    image: &MetadataImage,
    request: &AlterMirrorsRequest,
) -> Result<Decision<AlterMirrorsReply>, Refusal> {
    registrations::known_incarnation(image, request.broker_id, request.broker_epoch)?;
    if request.partitions.len() > MAX_ALTERED_PARTITIONS {
        return Err(Refusal::invalid_request(format!(
            "a request may name at most {MAX_ALTERED_PARTITIONS} partitions"
        )));
    }
    let mut records = Vec::new();
    let mut errors = Vec::new();
    let mut stops = BTreeSet::new();
    for report in &request.partitions {
        let recorded =
            record(image, request.broker_id, report, &mut stops).map(|it| records.extend(it));
        errors.push(recorded.err().unwrap_or(ErrorCode::None).into());
    }
    Ok(Decision {
        records,
        response: AlterMirrorsReply { errors },
    })
}

/// `stops` has the partitions that earlier reports of the same request have stopped.
fn record(
    image: &MetadataImage,
    broker: BrokerId,
    report: &AlterMirror,
    stops: &mut BTreeSet<(TopicId, PartitionIndex)>,
) -> Result<Vec<MetadataRecord>, ErrorCode> {
    let (topic_id, partition) = (report.topic_id, report.partition);
    let (Some(state), Some(mirrored)) = (
        image.partition(topic_id, partition),
        image.mirror_topic(topic_id),
    ) else {
        return Err(ErrorCode::UnknownTopicOrPartition);
    };
    if state.leader != Some(broker) || state.leader_epoch != report.leader_epoch {
        return Err(ErrorCode::FencedLeaderEpoch);
    }
    match (&report.change, mirrored.phase(partition)) {
        (MirrorChange::Epoch(entry), MirrorPhase::Following)
            if entry.leader_epoch == report.leader_epoch && entry.start >= Offset(0) =>
        {
            let is_new = (mirrored.epochs(partition).last()).is_none_or(|last| entry.follows(last));
            Ok(Vec::from_iter(is_new.then_some(
                MetadataRecord::MirrorEpoch(MirrorEpoch {
                    topic_id,
                    partition,
                    epoch: *entry,
                }),
            )))
        }
        (MirrorChange::Stop { reason, detail }, _) if mirrored.reads_source(partition) => {
            // Without topic ids, a partition that has no records cannot notice a new topic itself.
            let topic = image.topic_by_id(topic_id).filter(|_| {
                *reason == StopReason::SourceRecreated && mirrored.source_topic_id.is_zero()
            });
            let mut stopped = topic.map_or(vec![partition], |it| {
                it.partitions.keys().copied().collect()
            });
            stopped
                .retain(|index| mirrored.reads_source(*index) && stops.insert((topic_id, *index)));
            let stop = |partition| {
                MetadataRecord::MirrorStop(MirrorStop {
                    topic_id,
                    partition,
                    reason: *reason,
                    detail: detail.clone(),
                })
            };
            Ok(stopped.into_iter().map(stop).collect())
        }
        (MirrorChange::Stop { .. }, MirrorPhase::Stopped) => Ok(Vec::new()),
        (MirrorChange::Rejoin(step), _) if !stops.contains(&(topic_id, partition)) => {
            let pending = mirrored
                .pending_rejoin(partition)
                .ok_or(ErrorCode::InvalidRequest)?;
            Ok(rejoin::advance(state, pending, *step))
        }
        (
            MirrorChange::Opened {
                end_offset,
                aborted,
            },
            _,
        ) if mirrored.switch_epoch(partition).is_some() && *end_offset >= Offset(0) => {
            // An unclean election can lose copied records even after the partition was opened.
            let before = mirrored.opened(partition);
            let is_new = before.is_none_or(|before| *end_offset < before.end_offset);
            Ok(Vec::from_iter(is_new.then(|| {
                MetadataRecord::MirrorOpened(MirrorOpened {
                    topic_id,
                    partition,
                    end_offset: *end_offset,
                    aborted: aborted.clone(),
                })
            })))
        }
        _ => Err(ErrorCode::InvalidRequest),
    }
}
