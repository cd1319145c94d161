//! Commits what leaders have archived.
//!
//! Invariant: only the current leader extends a remote log, and only on top of its current version.
//! A repeated request changes nothing. Except for a mirror's topic, which may be truncated to match
//! its source, the start and end of a tiered log never fall.

use kuorum_metadata::Refusal;
use kuorum_metadata::archive::RemoteLog;
use kuorum_metadata::image::{MetadataImage, TopicImage};
use kuorum_metadata::record::{Annotation, MetadataRecord};
use kuorum_metadata::restore::{POINT_SEQUENCE, UNSAVED_DELETION, UnsavedDeletion};
use kuorum_metadata::rpc::archive::{
    AlterArchive, AlterArchivesReply, AlterArchivesRequest, ArchiveChange, MAX_ALTERED_PARTITIONS,
};
use kuorum_metadata::rpc::health::Omission;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, LeaderEpoch, Offset, PartitionIndex, Timestamp, TopicId};

use super::{Decision, registrations};

/// The maximum number of topics that the health report names as deleted without a restore point.
const MAX_UNSAVED_DELETIONS: usize = 100;

/// Records the URL of the objects under `prefix`, or with `None` forgets it.
pub fn locate(image: &MetadataImage, prefix: &str, url: Option<&str>) -> Vec<MetadataRecord> {
    let is_new = image.supports_archive() && image.archive_location(prefix) != url;
    Vec::from_iter(is_new.then(|| MetadataRecord::ArchiveLocation {
        prefix: prefix.to_owned(),
        url: url.map(str::to_owned),
    }))
}

/// Returns the metadata record that reserves this `sequence` number for a restore point. The record
/// must be committed before the restore point is written.
pub fn reserve_point(image: &MetadataImage, sequence: u64) -> Vec<MetadataRecord> {
    let is_new = image.supports_refills() && image.point_sequence() != Some(sequence);
    let record = || MetadataRecord::quorum_setting(POINT_SEQUENCE, sequence.to_string());
    Vec::from_iter(is_new.then(record))
}

/// Says so if the health report may not name all topics that were deleted without a restore point.
pub fn unsaved_deletions_omission(image: &MetadataImage, now: Timestamp) -> Option<Omission> {
    (image.unsaved_deletions(now).len() >= MAX_UNSAVED_DELETIONS).then(|| Omission {
        what: format!(
            "only {MAX_UNSAVED_DELETIONS} topics that were deleted without a restore point are listed; \
             `kuorum events` names all"
        ),
        may_hide_problem: false,
    })
}

/// Returns the metadata records that note that `topics` were deleted without a complete restore
/// point. The note appears in the event history and in the health report.
pub fn note_unsaved_deletion(
    image: &MetadataImage,
    topics: Vec<String>,
    at: Timestamp,
) -> Vec<MetadataRecord> {
    let event = |topic: &String| {
        MetadataRecord::Annotation(Annotation {
            text: format!("topic {topic} was deleted without a complete restore point"),
            at,
            broker: None,
            controller: None,
            topic: Some(topic.clone()),
        })
    };
    let mut records = Vec::from_iter(topics.iter().map(event));
    if image.supports_refills() && !topics.is_empty() {
        let mut topics = topics;
        topics.extend(image.unsaved_deletions(at));
        topics.truncate(MAX_UNSAVED_DELETIONS);
        let text = serde_json::to_string(&UnsavedDeletion { topics, at });
        let text = text.expect("strings and numbers serialize");
        records.push(MetadataRecord::quorum_setting(UNSAVED_DELETION, text));
    }
    records
}

/// Empties a remote log that has lost objects, so that the leader uploads its records again.
///
/// # Errors
/// Unless the leader of `epoch` still leads, and no record may be only in the archive.
pub fn forget_chunks(
    image: &MetadataImage,
    topic_id: TopicId,
    partition: PartitionIndex,
    epoch: LeaderEpoch,
) -> Result<Decision<()>, Refusal> {
    let leads = image
        .partition(topic_id, partition)
        .is_some_and(|it| it.leader_epoch == epoch);
    let is_open = leads && image.pending_restore(topic_id, partition).is_none();
    let current = image
        .remote_log(topic_id, partition)
        .filter(|it| is_open && !it.tiered);
    let current = current.ok_or_else(|| Refusal::invalid_request("the chunks may be needed"))?;
    // The new version fences an upload that builds on the old manifest.
    let log = Some(RemoteLog {
        version: current.version + 1,
        ..RemoteLog::default()
    });
    Ok(Decision {
        records: vec![MetadataRecord::RemoteLog {
            topic_id,
            partition,
            log,
        }],
        response: (),
    })
}

/// Records a broker's changes in order. Each succeeds or fails by itself.
///
/// # Errors
/// If the broker has registered again since, or the request is too large.
pub fn alter(
    image: &MetadataImage,
    request: &AlterArchivesRequest,
) -> Result<Decision<AlterArchivesReply>, Refusal> {
    registrations::known_incarnation(image, request.broker_id, request.broker_epoch)?;
    if request.partitions.len() > MAX_ALTERED_PARTITIONS {
        return Err(Refusal::invalid_request(format!(
            "a request may name at most {MAX_ALTERED_PARTITIONS} partitions"
        )));
    }
    // A request may change one partition several times.
    let mut after = image.clone();
    let (mut records, mut errors) = (Vec::new(), Vec::new());
    for change in &request.partitions {
        let recorded = record(&after, request.broker_id, change).map(|record| {
            after.apply_records(image.offset(), record.as_slice());
            records.extend(record);
        });
        errors.push(recorded.err().unwrap_or(ErrorCode::None).into());
    }
    Ok(Decision {
        records,
        response: AlterArchivesReply {
            errors,
            metadata_offset: image.offset(),
        },
    })
}

fn record(
    image: &MetadataImage,
    broker: BrokerId,
    request: &AlterArchive,
) -> Result<Option<MetadataRecord>, ErrorCode> {
    let (topic_id, partition) = (request.topic_id, request.partition);
    require(image.supports_archive(), ErrorCode::UnsupportedVersion)?;
    let topic = image
        .topic_by_id(topic_id)
        .ok_or(ErrorCode::UnknownTopicId)?;
    let state = topic
        .partition(partition)
        .ok_or(ErrorCode::UnknownTopicOrPartition)?;
    require(
        state.leader_epoch == request.leader_epoch,
        ErrorCode::FencedLeaderEpoch,
    )?;
    require(state.leader == Some(broker), ErrorCode::NotLeaderOrFollower)?;

    let current = image.remote_log(topic_id, partition);
    let is_restoring = image.pending_restore(topic_id, partition).is_some();
    let log = match (&request.change, current) {
        (ArchiveChange::Restored, _) => {
            let is_delayed = image
                .topic_restore(topic_id)
                .is_some_and(|it| it.delays_opening());
            require(!is_delayed, ErrorCode::CoordinatorLoadInProgress)?;
            return Ok(is_restoring.then_some(MetadataRecord::PendingRestore {
                topic_id,
                partition,
                pending: None,
            }));
        }
        _ if is_restoring => return Err(ErrorCode::InvalidRequest),
        (ArchiveChange::Commit(log), _) => {
            let none = RemoteLog::default();
            Some(commit(image, topic, current.unwrap_or(&none), log.clone())?)
        }
        (ArchiveChange::AdvanceStart(_), None) => return Err(ErrorCode::InvalidRequest),
        (ArchiveChange::AdvanceStart(start), Some(current)) => Some(RemoteLog {
            start: current.start.max(*start),
            ..current.clone()
        }),
        (ArchiveChange::Remove { .. }, None) => None,
        (ArchiveChange::Remove { version }, Some(current)) => {
            require(*version == current.version, ErrorCode::InvalidUpdateVersion)?;
            require(
                may_truncate(image, topic, current),
                ErrorCode::InvalidRequest,
            )?;
            None
        }
    };
    let is_new = log.as_ref() != current;
    Ok(is_new.then_some(MetadataRecord::RemoteLog {
        topic_id,
        partition,
        log,
    }))
}

/// Returns the remote log that results from committing `next`.
fn commit(
    image: &MetadataImage,
    topic: &TopicImage,
    current: &RemoteLog,
    mut next: RemoteLog,
) -> Result<RemoteLog, ErrorCode> {
    let truncates = next.end < current.end;
    if current.tiered && !truncates {
        // The start may have advanced during the upload.
        next.start = next.start.max(current.start);
    }
    if next == *current && next.version > 0 {
        return Ok(next);
    }
    require(
        next.version == current.version + 1,
        ErrorCode::InvalidUpdateVersion,
    )?;
    let settings = image.topic_archive(&topic.name);
    let has_uploaded = next.manifest.is_some() && next.manifest != current.manifest;
    let rules = [
        next.start.min(next.end) >= Offset(0),
        !truncates || may_truncate(image, topic, current),
        !has_uploaded || (settings.enabled && image.archive_url().is_some()),
        !next.tiered || current.tiered || settings.tiering,
        !next.has_remote_records() || next.manifest.is_some(),
    ];
    require(!rules.contains(&false), ErrorCode::InvalidRequest)?;
    Ok(next)
}

fn may_truncate(image: &MetadataImage, topic: &TopicImage, log: &RemoteLog) -> bool {
    !log.has_remote_records() || image.mirror_topic(topic.id).is_some()
}

fn require(holds: bool, error: ErrorCode) -> Result<(), ErrorCode> {
    holds.then_some(()).ok_or(error)
}
