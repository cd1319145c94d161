//! Uploads the chunks and manifests of the partitions that this broker leads.
//!
//! Invariant: objects are written before the commit that refers to them, and less than an hour
//! before it. What a failed upload leaves is removed by garbage collection.

use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt;
use kuorum_archive::{Aborted, ArchiveError, ChunkRef, ChunkWriter, Manifest, Store};
use kuorum_metadata::archive::{ChunkSummary, RemoteLog};
use kuorum_partition::PlannedUpload;
use kuorum_protocol::{Offset, record};
use kuorum_storage::{ProducerStates, SpaceLevel};
use tokio::time::Instant;
use tracing::{debug, info};

use super::schedule::{Failure, Schedule};
use super::tails::MAX_BACKLOG_BYTES;
use super::{Archive, local};
use crate::replicas::hosted::Hosted;
use crate::replicas::throttle::RateLimit;

const MAX_UPLOAD_TIME: Duration = Duration::from_secs(59 * 60);
/// An upload to the archive pauses from time to time, to leave the disk to producers' writes. After
/// this long it stops pausing and runs at full speed, because compaction may be waiting for the
/// upload to finish.
const MAX_PACED_TIME: Duration = Duration::from_secs(120);

pub(super) async fn run(archive: Arc<Archive>) {
    let schedule = Schedule {
        activity: "upload",
        concurrency: 8,
        needs_confirmation: true,
        interval: Archive::scan_interval,
        is_due: |partition, now| partition.plan_upload(now, now.wall).is_some(),
    };
    let limit = RateLimit::default();
    let work = |hosted| upload_next(&archive, &limit, hosted);
    schedule.run(&archive, work).await;
}

async fn upload_next(
    archive: &Archive,
    limit: &RateLimit,
    hosted: Arc<Hosted>,
) -> Result<bool, Failure> {
    // The hold outlasts an attempt that a running compaction spoils, so that no other one starts.
    let mut hold = None;
    while archive.is_confirmed() && !hosted.hangs() {
        let (now, expiry) = (archive.clock.now(), archive.clock.earliest_now());
        let plan = hosted.with(|it, _| {
            let plan = it.plan_upload(now, expiry.wall)?;
            it.set_archive_damage(None);
            if plan.rewrites() && hold.is_none() {
                hold = Some(it.hold_from(Offset::ZERO));
            }
            Some(plan)
        });
        let Some(plan) = plan else {
            hosted.pacing.finish_uploads();
            break;
        };
        let job = Job {
            archive,
            store: archive.store(),
            limit,
            hosted: &hosted,
            plan: &plan,
            began: Instant::now(),
        };
        let outcome = tokio::time::timeout(MAX_UPLOAD_TIME, Box::pin(job.run())).await;
        let outcome = outcome.map_err(|_| "the upload did not finish within an hour".to_owned())?;
        let Err(failure) = outcome else {
            return Ok(true);
        };
        let (is_current, start) =
            hosted.with(|it, _| (it.is_upload_current(&plan), it.log_start()));
        if !is_current {
            continue;
        }
        if matches!(failure, Failure::Other(_)) && start > plan.upload.keep_until {
            // The records were deleted while they were being uploaded.
            return Ok(true);
        }
        if failure.is_loss() && plan.local_start <= start {
            hosted.with(|it, _| it.set_archive_damage(Some(start)));
        } else if let Some(at) = plan.damaged_at
            && matches!(&failure, Failure::Store(it) if !it.is_loss())
        {
            hosted.with(|it, _| it.set_archive_damage(Some(at)));
            return Err(
                format!("the lost chunk at offset {at} cannot be replaced: {failure}").into(),
            );
        }
        return Err(failure);
    }
    Ok(false)
}

struct Job<'a> {
    archive: &'a Archive,
    store: Store,
    limit: &'a RateLimit,
    hosted: &'a Arc<Hosted>,
    plan: &'a PlannedUpload,
    began: Instant,
}

impl Job<'_> {
    async fn run(&self) -> Result<(), Failure> {
        let (hosted, plan) = (self.hosted, self.plan);
        let result = self.write().await?;
        let (start, end) = (result.start.0, result.end.0);
        if start > plan.upload.start.0 && !self.is_retention_current().await {
            let why = "the topic's retention is not known to be current";
            return Err(why.to_owned().into());
        }
        let change = hosted.with(|it, _| it.commit_upload(plan, result));
        let change = change.filter(|_| self.archive.is_confirmed());
        let change = change.ok_or_else(|| "not all nodes see the same store".to_owned())?;
        for outcome in self.archive.commit(vec![change]).await {
            outcome?;
        }
        hosted.with(|it, _| it.finish_upload(plan));
        let (topic, partition) = (&*hosted.topic, hosted.index);
        if plan.rewrites() {
            let from = plan.upload.keep_until.0;
            info!(topic, partition, from, end, "replaced archived chunks");
        } else if start > plan.upload.start.0 {
            let first = plan.upload.start.0;
            info!(
                topic,
                partition,
                first,
                end = start,
                "retention deleted archived records"
            );
        } else {
            debug!(topic, partition, start, end, "committed a manifest");
        }
        Ok(())
    }

    async fn is_retention_current(&self) -> bool {
        let freshness = self.archive.freshness();
        freshness.confirm("retention of chunks").await
            && self.hosted.with(|it, _| it.has_retention_of(self.plan))
    }

    /// Writes the objects, and returns the record that refers to them.
    async fn write(&self) -> Result<RemoteLog, Failure> {
        let (store, upload, remote) = (&self.store, self.plan.upload, &self.plan.remote);
        let old = match &remote.manifest {
            Some(object) if upload.start < upload.keep_until => store.manifest(object).await?,
            _ => Manifest::default(),
        };
        // Retention is left to the quick uploads without chunks, as its settings may change.
        let start = match upload.max_end == upload.keep_until {
            true => self.retained_from(&old).await?,
            false => upload.start,
        };
        let mut manifest = old.clone();
        manifest.trim(store, start).await?;
        manifest.truncate(store, upload.keep_until).await?;
        let is_whole = manifest.is_empty();
        let mut end = manifest.end().unwrap_or(start);
        while end < upload.min_end {
            let chunk = Box::pin(self.write_chunk(end, &manifest, &old)).await?;
            end = chunk.end;
            manifest.push(chunk)?;
        }
        let (topic_id, index) = self.hosted.key();
        let object = match manifest.is_empty() {
            true => None,
            false => Some(manifest.write(store, topic_id, index).await?),
        };
        let now = self.archive.clock.wall();
        Ok(RemoteLog {
            version: remote.version + 1,
            start,
            end: manifest.end().unwrap_or(remote.end),
            last_epoch: manifest.last_epoch().or(remote.last_epoch),
            manifest: object,
            bytes: manifest.bytes(),
            summary: self.summarize(&manifest).await?,
            replaced_at: is_whole.then_some(now).or(remote.replaced_at),
            committed_at: now,
            ..remote.clone()
        })
    }

    /// Returns the log start after `retention.*` has been applied to the chunks.
    async fn retained_from(&self, manifest: &Manifest) -> Result<Offset, Failure> {
        let (mut retention, mut start) = (self.plan.retention, self.plan.upload.start);
        let first_kept = manifest.find(&self.store, |it| {
            if it.end <= start {
                retention.excess_bytes = retention.excess_bytes.saturating_sub(it.bytes);
            } else if retention.deletes(it.bytes, it.retention_timestamp) {
                start = it.end;
            }
            it.end > start
        });
        unless_lost(first_kept.await)?;
        let allowed = self
            .hosted
            .with(|partition, _| partition.limit_retention(start));
        Ok(if allowed == start {
            start
        } else {
            self.plan.upload.start
        })
    }

    async fn summarize(&self, manifest: &Manifest) -> Result<Option<ChunkSummary>, Failure> {
        // Ends as the first chunk, or as the lost page that holds it.
        let mut first = None;
        let descent = manifest.find(&self.store, |it| {
            first = Some(*it);
            true
        });
        unless_lost(descent.await)?;
        Ok(first
            .zip(manifest.summary())
            .map(|(first, all)| ChunkSummary {
                first_end: first.end,
                first_bytes: first.bytes,
                first_newest: first.retention_timestamp,
                newest: all.retention_timestamp,
            }))
    }

    async fn write_chunk(
        &self,
        start: Offset,
        manifest: &Manifest,
        old: &Manifest,
    ) -> Result<ChunkRef, Failure> {
        let (hosted, plan, epoch) = (self.hosted, self.plan, manifest.last_epoch());
        let ((topic_id, index), until) = (hosted.key(), plan.upload.max_end);
        let mut writer = ChunkWriter::new(&self.store, topic_id, index, start, epoch)?;
        let mut states = self.producers_after(manifest).await;
        let mut aborted = self.copy_archived(&mut writer, old).await?;
        while writer.end() < until && writer.size() < plan.chunk_bytes {
            if !hosted.with(|it, _| it.is_upload_current(plan)) {
                return Err("the partition has changed".to_owned().into());
            }
            let room = plan.chunk_bytes - writer.size();
            let (batches, remaining) = local::read_up_to(hosted, writer.end(), until, room).await?;
            self.throttle(batches.len()).await;
            self.pace(batches.len(), remaining).await;
            if let Some(states) = &mut states {
                let now = self.archive.clock.wall();
                record::batches(&batches)
                    .flatten()
                    .for_each(|it| states.apply(&it, now));
            }
            writer.append(batches).await?;
        }
        let end = writer.end();
        // Replicas load only the last chunk's producers, and finding them replays the log.
        // A mirror's rejoin can make any chunk of a tiered log the last.
        let may_be_last = end >= plan.upload.min_end || plan.remote.tiered;
        // If damage has taken a marker, only the log knows that its transaction has ended.
        let states = states.filter(|it| it.open_transactions().all(|(first, ..)| first >= start));
        let replays = may_be_last && states.is_none();
        let (later, mut producers) = local::transactions(hosted, start..end, replays).await?;
        if let Some(states) = states {
            producers = hosted
                .with(|it, _| it.log().archived_snapshot(states, end))
                .into();
        }
        aborted.extend(later);
        Ok(writer.finish(end, aborted, producers).await?)
    }

    /// Returns the producer state at the manifest's end, if it can be read. Continuing it saves
    /// replaying up to a whole segment for each chunk.
    async fn producers_after(&self, manifest: &Manifest) -> Option<ProducerStates> {
        if self.plan.rewrites() {
            return None;
        }
        let last = manifest.last_chunk(&self.store).await.ok()??;
        let bytes = self.store.chunk_producers(&last).await.ok()?;
        let (states, _) = ProducerStates::from_snapshot(&bytes, last.created_at).ok()?;
        Some(states)
    }

    /// Copies what local retention has deleted from the chunk that is being replaced. Returns the
    /// transactions that were aborted in that part.
    async fn copy_archived(
        &self,
        writer: &mut ChunkWriter,
        old: &Manifest,
    ) -> Result<Vec<Aborted>, Failure> {
        let (from, until) = (writer.end(), self.plan.local_start);
        if from >= until {
            return Ok(Vec::new());
        }
        let chunk = old.chunk_at(&self.store, from).await?;
        let chunk = chunk.filter(|it| it.end >= until).ok_or_else(|| {
            format!(
                "the leader's log begins at offset {until}, but the archive needs it from {from} on"
            )
        })?;
        let mut pieces = self.store.read_chunk(&chunk, from);
        while writer.end() < until
            && let Some(piece) = pieces.try_next().await?
        {
            writer.append(local::batches_below(&piece, until)).await?;
        }
        let mut aborted = self.store.chunk_index(&chunk).await?.aborted;
        aborted.retain(|it| it.last_offset < until);
        Ok(aborted)
    }

    /// Pauses the upload, unless it is urgent, to leave the disk to producers' writes. `bytes` were
    /// just read, out of the `remaining` bytes to upload.
    async fn pace(&self, bytes: usize, remaining: u64) {
        let (hosted, clock) = (self.hosted, &self.archive.clock);
        let now = clock.now().monotonic;
        let is_urgent = hosted
            .pacing
            .uploaded(bytes as u64, remaining, now)
            .is_behind()
            || remaining > MAX_BACKLOG_BYTES
            || self.began.elapsed() > MAX_PACED_TIME
            || self.plan.damaged_at.is_some()
            || hosted.space().level() >= SpaceLevel::Low;
        if !is_urgent {
            hosted.pacing.admit(clock).await;
        }
    }

    async fn throttle(&self, bytes: usize) {
        let (archive, config) = (self.archive, &self.archive.config);
        let name = "remote.log.manager.copy.max.bytes.per.second";
        let file = config.remote_log_manager_copy_max_bytes_per_second;
        archive.throttle(self.limit, name, file, bytes).await;
    }
}

/// The loss of an old object must not keep new records from being archived. Reads and
/// verifications report it.
fn unless_lost<T>(outcome: Result<T, ArchiveError>) -> Result<(), ArchiveError> {
    outcome.err().filter(|it| !it.is_loss()).map_or(Ok(()), Err)
}
