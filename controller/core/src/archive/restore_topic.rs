//! Plans and begins the restore of one topic. Its leaders then load the records.
//!
//! Invariant: a topic is replaced only while it refuses produces, and after a restore point has
//! captured all its records.

use std::slice;
use std::time::Duration;

use kuorum_admin_api::{LostPartitionsRequest, TopicRestoreRequest};
use kuorum_archive::{ArchiveError, PointId, PointRef, Store};
use kuorum_metadata::record::Actor;
use kuorum_metadata::restore::TopicRestore;
use kuorum_metadata::rpc::RpcError;
use kuorum_metadata::{MetadataImage, Refusal, TopicImage};
use kuorum_protocol::{BrokerId, ErrorCode, Offset, TopicId};
use kuorum_rules::recovery::check_not_pending;
use kuorum_rules::restore::{
    self, ArchivedPartition, ArchivedTopic, Replaced, RestoreTopic, SourcePoint,
};
use kuorum_rules::{Random, lost_partitions};
use tokio::time::{Instant, timeout_at};

use super::Archive;
use super::restore_search::{Candidate, History};
use crate::point_contents;

/// How long preparing a replacement may keep producers waiting.
const REPLACE_TIMEOUT: Duration = Duration::from_secs(12);

/// Why a topic is not restored.
#[derive(Debug)]
pub enum RestoreError {
    Refused(RpcError),
    /// The archive cannot be used.
    Archive(String),
}

impl From<Refusal> for RestoreError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal.into())
    }
}

impl From<ArchiveError> for RestoreError {
    fn from(error: ArchiveError) -> Self {
        Self::Archive(error.to_string())
    }
}

type Result<T> = std::result::Result<T, RestoreError>;

fn refuse<T>(code: ErrorCode, message: impl Into<String>) -> Result<T> {
    Err(Refusal::new(code, message).into())
}

impl Archive {
    /// Restores the topic `name`, or plans that. Also returns the id of the topic that it replaces.
    ///
    /// # Errors
    /// If no point has the topic, its name is taken, or the archive cannot be read.
    pub async fn restore_topic(
        &self,
        name: &str,
        request: &TopicRestoreRequest,
        actor: Actor,
    ) -> Result<(TopicRestore, Option<TopicId>)> {
        let image = self.quorum.image();
        check_not_pending(&image)?;
        let wanted = self.choose(&image, name, request).await?;
        let replaces = image.topic(&wanted.name).map(|it| it.id);
        // The plan is for the moment at which the existing topic has been closed.
        let mut image = MetadataImage::clone(&image);
        let closure = restore::set_closed(&image, replaces.as_slice(), 0, true);
        image.apply_records(image.offset(), &closure.records);
        let existing = image.topic(&wanted.name);
        let keep_as = request.keep_existing_as.as_deref();
        let preview = match existing {
            Some(existing) => Some(self.preview_replaced(&image, existing, keep_as).await?),
            None if keep_as.is_some() => {
                let message = format!("there is no topic {} to keep", wanted.name);
                return refuse(ErrorCode::InvalidRequest, message);
            }
            None => None,
        };
        let now = self.clock.now().wall;
        let plan = restore::topic(&image, &wanted, preview.as_ref(), now, &mut Random::new(0))?;
        if request.dry_run {
            let mut restore = plan.response;
            image.apply_records(image.offset(), &plan.records);
            let topic = image.topic_by_id(restore.topic_id);
            let mut replicas = Vec::new();
            for topic in topic.iter().filter(|_| restore.refills) {
                for (index, partition) in &topic.partitions {
                    let bytes = restore::refill_bytes(&image, topic, *index);
                    replicas.extend(partition.replicas.iter().map(|broker| (*broker, bytes)));
                }
            }
            restore.notes.extend(self.space_warnings(replicas));
            return Ok((restore, replaces));
        }
        if let Some(id) = replaces.filter(|id| Some(id.to_string()) != request.replace) {
            let message = format!(
                "topic {} exists now, with id {id}. Look at the plan again, and confirm that this \
                 topic is replaced",
                wanted.name
            );
            return refuse(ErrorCode::TopicAlreadyExists, message);
        }
        let names = Vec::from_iter(keep_as.into_iter().chain([wanted.name.as_str()]));
        self.active
            .await_deletions(&names)
            .await
            .map_err(RestoreError::Refused)?;
        let restored = match existing {
            Some(existing) => self.replace(existing, keep_as, &wanted, actor).await?,
            None => {
                let restored = self.active.restore_topic(&wanted, None, actor);
                restored.await.map_err(RestoreError::Refused)?
            }
        };
        Ok((restored, replaces))
    }

    /// Restores the partitions whose replicas have all lost their logs. A dry run only returns the
    /// plan.
    ///
    /// # Errors
    /// If the requested restore point does not exist, objects are missing, or the archive cannot be
    /// read.
    pub async fn restore_lost_partitions(
        &self,
        request: &LostPartitionsRequest,
        actor: Actor,
    ) -> Result<(SourcePoint, lost_partitions::Plan)> {
        self.check_enabled().map_err(RestoreError::Archive)?;
        let (store, image) = (self.store(), self.quorum.image());
        let listed = match &request.point {
            Some(id) => Some(self.find_point(&store, id).await?),
            None => store.points(&self.prefix()).await?.pop(),
        };
        let Some(listed) = listed else {
            return refuse(ErrorCode::InvalidRequest, "there is no restore point");
        };
        let (mut point, source) = point_contents::read(&store, &listed).await?;
        let lost = lost_partitions::topics(&image);
        point.topics.retain(|topic| lost.contains(&topic.id));
        let archived = point_contents::survey(&store, &point.topics, source.taken_at).await?;
        if request.dry_run {
            let plan = lost_partitions::restore(&image, &source, &archived, self.clock.wall());
            return Ok((source, plan.response));
        }
        for topic in archived.iter().filter(|_| !request.allow_missing) {
            check_complete(topic)?;
        }
        let restored = (self.active).restore_lost_partitions(&source, &archived, actor);
        let plan = restored.await.map_err(RestoreError::Refused)?;
        Ok((source, plan))
    }

    /// Returns a warning for each broker that lacks the disk space for its restored `replicas`. See
    /// [`restore::space_warnings`].
    pub fn space_warnings(&self, replicas: Vec<(BrokerId, u64)>) -> Vec<String> {
        let impairments = self.active.impairments();
        let disks = impairments.disks().filter(|(_, disk)| disk.total_bytes > 0);
        restore::space_warnings(replicas, disks.map(|(id, disk)| (id, disk.available_bytes)))
    }

    async fn choose(
        &self,
        image: &MetadataImage,
        name: &str,
        request: &TopicRestoreRequest,
    ) -> Result<RestoreTopic> {
        let (store, existing) = (self.store(), image.topic(name).map(|it| it.id));
        let target = request.new_name.as_deref().unwrap_or(name);
        let (history, chosen) = self.search(&store, name, existing, request).await?;
        let (point, mut topic) = read_topic(&store, &chosen.point, chosen.topic_id).await?;
        if !(request.allow_missing || request.dry_run) {
            check_complete(&topic)?;
        }
        // Deleting a topic normally takes a final restore point. If a deleted topic has no
        // such point, its last records may be missing, and the restore reports that. Skip the
        // report if the request names a point of an earlier cluster. That cluster may have ended
        // without deleting the topic, so no final point can be expected.
        let is_named_source = request.point.is_some() && !store.owns(&chosen.point.key);
        if existing != Some(chosen.topic_id) && !is_named_source {
            // The point may be that of an abandoned deletion, after which the writes went on.
            let was_reopened = store.owns(&chosen.point.key)
                && !restore::stayed_closed(chosen.topic_id, &point.image, image);
            topic.missing.extend(history.gaps(&chosen, was_reopened));
        }
        for other in history.deleted(existing) {
            if other.topic_id != chosen.topic_id {
                let id = other.point.id;
                topic
                    .notes
                    .push(format!("point {id} has another deleted topic named {name}"));
            }
        }
        let is_last = history
            .newest()
            .is_some_and(|it| it.topic_id == chosen.topic_id);
        Ok(RestoreTopic {
            point,
            topic,
            name: target.to_owned(),
            name_reused: target == name && !is_last,
            is_rehearsal: request.rehearsal,
        })
    }

    async fn search(
        &self,
        store: &Store,
        name: &str,
        existing: Option<TopicId>,
        request: &TopicRestoreRequest,
    ) -> Result<(History, Candidate)> {
        let wanted = request
            .point
            .as_deref()
            .map(str::parse::<PointId>)
            .transpose();
        let wanted = wanted.map_err(|why| Refusal::new(ErrorCode::InvalidRequest, why))?;
        let prefixes = self.prefixes(store);
        if prefixes.is_empty() {
            let message = "this cluster has no archive: it needs archive.url and kuorum.version 4. \
                           --from restores records from a partition's directory";
            return refuse(ErrorCode::InvalidRequest, message);
        }
        let (mut hint, mut found) = (None, Vec::new());
        for prefix in prefixes {
            let history = History::read(store, &prefix, name).await?;
            let chosen = match wanted {
                Some(id) => history.at(id),
                None => {
                    let deleted = history.last_deleted(store, existing).await?;
                    deleted.or(history.newest().filter(|_| request.new_name.is_some()))
                }
            };
            match chosen.cloned() {
                Some(chosen) if store.owns(&chosen.point.key) => return Ok((history, chosen)),
                Some(chosen) => found.push((history, chosen)),
                None => hint = hint.or(history.hint()),
            }
        }
        let newest = found
            .into_iter()
            .max_by_key(|(_, it)| it.point.id.taken_at());
        let hint = hint.unwrap_or_else(|| "see `kuorum archive points`".to_owned());
        match (newest, wanted) {
            (Some(newest), _) => Ok(newest),
            (None, None) if existing.is_some() && request.new_name.is_none() => {
                let message = format!(
                    "topic {name} exists, and no restore point has a deleted one ({hint}). For an \
                     earlier state, give --point ID --as NAME"
                );
                refuse(ErrorCode::TopicAlreadyExists, message)
            }
            (None, wanted) => {
                let id = wanted.map(|id| format!(" {id}")).unwrap_or_default();
                let message = format!("there is no restore point{id} with topic {name}: {hint}");
                refuse(ErrorCode::UnknownTopicOrPartition, message)
            }
        }
    }

    /// Describes the existing topic from its leaders' reports, so that a request which would be
    /// refused does not interrupt its producers.
    async fn preview_replaced(
        &self,
        image: &MetadataImage,
        existing: &TopicImage,
        keep_as: Option<&str>,
    ) -> Result<Replaced> {
        let indexes = Vec::from_iter(existing.partitions.keys().copied());
        let survey = self
            .broker_client
            .survey(image, existing.id, &indexes)
            .await;
        let partitions = indexes.iter().map(|index| {
            let reported = survey
                .reports
                .get(index)
                .and_then(|(it, _)| it.log_end_offset);
            let restored = image.restored_log(existing.id, *index).map(|it| it.end);
            let mut partition = ArchivedPartition::default();
            partition.pending.end = reported.map(Offset).max(restored).unwrap_or_default();
            partition
        });
        if !self.is_enabled() || !image.topic_archive(&existing.name).enabled {
            let message = format!(
                "topic {} exists and is not archived: delete it, or restore with --as NAME",
                existing.name
            );
            return refuse(ErrorCode::TopicAlreadyExists, message);
        }
        Ok(Replaced {
            point: SourcePoint {
                id: String::new(),
                taken_at: self.clock.now().wall,
                image: image.clone(),
            },
            topic: ArchivedTopic {
                id: existing.id,
                partitions: partitions.collect(),
                ..ArchivedTopic::default()
            },
            keep_as: keep_as.map(str::to_owned),
        })
    }

    async fn replace(
        &self,
        existing: &TopicImage,
        keep_as: Option<&str>,
        wanted: &RestoreTopic,
        actor: Actor,
    ) -> Result<TopicRestore> {
        let failed = |cause: &str| {
            RestoreError::Archive(format!(
                "topic {} cannot be replaced: {cause}",
                existing.name
            ))
        };
        let (store, deadline) = (self.store(), Instant::now() + REPLACE_TIMEOUT);
        let closed = self.active.close_topics(vec![existing.id]).await;
        let id = closed.point.clone().map_err(|cause| failed(&cause))?;
        let read = timeout_at(deadline, async {
            let listed = self.find_point(&store, &id.to_string()).await?;
            let read = read_topic(&store, &listed, existing.id).await?;
            // Verify the archived copy of the existing topic first, because the restore will delete
            // that topic's replicas.
            Result::Ok((read, self.verify_topic(&listed, existing.id).await?))
        });
        let too_slow = "its copy in the archive could not be read in time. Run `kuorum archive \
                        verify`, and try again within an hour";
        let ((point, topic), damage) = read.await.map_err(|_| failed(too_slow))??;
        if let Some(problem) = damage.first().or(topic.missing.first()) {
            return Err(failed(&format!(
                "{problem}. Nothing was changed. What its replicas have is uploaded again, so try \
                 again in a minute"
            )));
        }
        let replaced = Replaced {
            point,
            topic,
            keep_as: keep_as.map(str::to_owned),
        };
        let restored = self.active.restore_topic(wanted, Some(&replaced), actor);
        restored.await.map_err(RestoreError::Refused)
    }
}

fn check_complete(topic: &ArchivedTopic) -> Result<()> {
    if topic.missing.is_empty() {
        return Ok(());
    }
    let missing = topic.missing.join("; ");
    let message = format!(
        "{missing}. Nothing was changed: put the objects back, choose another point, or go on \
         with --allow-missing"
    );
    refuse(ErrorCode::InvalidRequest, message)
}

async fn read_topic(
    store: &Store,
    listed: &PointRef,
    id: TopicId,
) -> Result<(SourcePoint, ArchivedTopic)> {
    let (point, source) = point_contents::read(store, listed).await?;
    let Some(topic) = point.topics.iter().find(|it| it.id == id) else {
        return Err(RestoreError::Archive(format!(
            "point {} lacks topic {id}",
            point.id
        )));
    };
    let mut topics = point_contents::survey(store, slice::from_ref(topic), source.taken_at).await?;
    Ok((source, topics.remove(0)))
}
