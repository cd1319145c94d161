//! What the leaders of mirrored partitions report: the source's epochs, stops and openings.
//!
//! Invariant: only the current leader is heard, and a repeated report changes nothing.

use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, Offset};

use super::{Decision, Refusal};
use crate::control::brokers;
use crate::image::{MetadataImage, MirrorPhase};
use crate::mirror::{MirrorEpoch, MirrorOpened, MirrorStop};
use crate::record::MetadataRecord;
use crate::rpc::mirror::{
    AlterMirror, AlterMirrorsReply, AlterMirrorsRequest, MAX_ALTERED_PARTITIONS, MirrorChange,
};

/// Records a broker's reports. Each partition succeeds or fails by itself.
///
/// # Errors
/// If the broker has registered again since, or the request is too large.
pub fn alter(
    image: &MetadataImage,
    request: &AlterMirrorsRequest,
) -> Result<Decision<AlterMirrorsReply>, Refusal> {
    brokers::known_incarnation(image, request.broker_id, request.broker_epoch)?;
    if request.partitions.len() > MAX_ALTERED_PARTITIONS {
        return Err(Refusal::invalid_request(format!(
            "a request may name at most {MAX_ALTERED_PARTITIONS} partitions"
        )));
    }
    let mut records = Vec::new();
    let mut errors = Vec::new();
    for report in &request.partitions {
        let recorded = record(image, request.broker_id, report).map(|it| records.extend(it));
        errors.push(recorded.err().unwrap_or(ErrorCode::None).into());
    }
    Ok(Decision {
        records,
        response: AlterMirrorsReply { errors },
    })
}

fn record(
    image: &MetadataImage,
    broker: BrokerId,
    report: &AlterMirror,
) -> Result<Option<MetadataRecord>, ErrorCode> {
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
            Ok(is_new.then_some(MetadataRecord::MirrorEpoch(MirrorEpoch {
                topic_id,
                partition,
                epoch: *entry,
            })))
        }
        (MirrorChange::Stop { reason, detail }, MirrorPhase::Following) => {
            Ok(Some(MetadataRecord::MirrorStop(MirrorStop {
                topic_id,
                partition,
                reason: *reason,
                detail: detail.clone(),
            })))
        }
        (MirrorChange::Stop { .. }, MirrorPhase::Stopped) => Ok(None),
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
            Ok(is_new.then(|| {
                MetadataRecord::MirrorOpened(MirrorOpened {
                    topic_id,
                    partition,
                    end_offset: *end_offset,
                    aborted: aborted.clone(),
                })
            }))
        }
        _ => Err(ErrorCode::InvalidRequest),
    }
}
