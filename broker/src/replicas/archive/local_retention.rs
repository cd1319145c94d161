//! Deletes the local segments of tiered partitions that are past `local.retention.*`.
//!
//! Invariant: a replica deletes only records that it has just read back from the store, through
//! the committed manifest, and compared with its own.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use futures_util::TryStreamExt;
use kuorum_archive::{ChunkRef, Store};
use kuorum_partition::LocalDeletion;
use kuorum_protocol::Offset;
use kuorum_protocol::record::{BatchView, batches};
use kuorum_replication::archive::replaces;
use tracing::info;

use super::schedule::{Failure, Schedule};
use super::{Archive, checkpoint, local};
use crate::replicas::hosted::Hosted;

pub(super) async fn run(archive: Arc<Archive>) {
    let schedule = Schedule {
        activity: "local retention",
        concurrency: 4,
        needs_confirmation: true,
        interval: Archive::retention_interval,
        is_due: |partition, now| partition.plan_local_deletion(now).is_some(),
    };
    let work = |hosted| delete_next(&archive, hosted);
    schedule.run(&archive, work).await;
}

async fn delete_next(archive: &Archive, hosted: Arc<Hosted>) -> Result<bool, Failure> {
    let now = archive.clock.earliest_now();
    let Some(Some(plan)) = hosted.try_with(|it, _| it.plan_local_deletion(now)) else {
        return Ok(false);
    };
    let (first, end) = (plan.offsets.start, plan.offsets.end);
    let mut check = Check {
        store: archive.store().uncached(),
        hosted: &hosted,
        plan: &plan,
        at: first,
    };
    if let Err(failure) = Box::pin(check.run()).await {
        if hosted.with(|it, _| it.log().start_offset()) > check.at {
            // The log start has passed the records meanwhile.
            return Ok(true);
        }
        if failure.is_loss() {
            hosted.with(|it, _| it.set_archive_damage(Some(check.at)));
        }
        return Err(failure);
    }
    checkpoint::save(archive, Arc::clone(&hosted)).await?;
    if !archive.is_confirmed() {
        return Ok(false);
    }
    let (replicas, replica) = (Arc::clone(&archive.replicas), Arc::clone(&hosted));
    let delete =
        move || replicas.maintain(&replica, |it, fx| it.begin_local_deletion(&plan, now, fx));
    let is_deleted = hosted.disk_threads().run(delete).await;
    if is_deleted {
        info!(topic = %hosted.topic, partition = hosted.index, first = first.0, end = end.0,
              "local retention deleted records that are in the archive");
    }
    Ok(is_deleted)
}

/// Compares the records of a planned deletion with the archive.
struct Check<'a> {
    store: Store,
    hosted: &'a Arc<Hosted>,
    plan: &'a LocalDeletion,
    /// The first offset that is not compared yet.
    at: Offset,
}

impl Check<'_> {
    #[cfg_attr(feature = "mutations", without(LocalRetentionTrustsArchive => Ok(())))]
    async fn run(&mut self) -> Result<(), Failure> {
        let lacks = |at: Offset| format!("the archive has no chunk with offset {at}");
        let object = self.plan.remote.manifest.as_ref();
        let object = object.ok_or_else(|| lacks(self.at))?;
        let manifest = self.store.manifest(object).await?;
        while self.at < self.plan.offsets.end {
            let at = self.at;
            let chunk = manifest.chunk_at(&self.store, at).await?;
            let chunk = chunk.filter(|it| it.start <= at).ok_or_else(|| lacks(at))?;
            // A new replica needs the producer state.
            self.store.chunk_producers(&chunk).await?;
            self.compare(&chunk).await?;
        }
        Ok(())
    }

    async fn compare(&mut self, chunk: &ChunkRef) -> Result<(), Failure> {
        let (key, end) = (&chunk.object.key, self.plan.offsets.end);
        let mut pieces = self.store.read_chunk(chunk, self.at);
        let (mut ours, mut archived) = (Bytes::new(), Bytes::new());
        while self.at < end.min(chunk.end) {
            let at = self.at;
            if ours.is_empty() {
                ours = local::read(self.hosted, at, end).await?;
            }
            if archived.is_empty() {
                archived = pieces.try_next().await?.unwrap_or_default();
            }
            let pair = first_batch(&archived).zip(first_batch(&ours));
            let (theirs, own) = pair
                .filter(|(theirs, own)| replaces(theirs, own, self.plan.was_compacted))
                .ok_or_else(|| format!("{key} differs from the local log at offset {at}"))?;
            self.at = theirs.next_offset().min(own.next_offset());
            let passed = [theirs, own].map(|it| match it.next_offset() == self.at {
                true => it.size(),
                false => 0,
            });
            archived.advance(passed[0]);
            ours.advance(passed[1]);
        }
        Ok(())
    }
}

fn first_batch(bytes: &[u8]) -> Option<BatchView<'_>> {
    batches(bytes).next()?.ok()
}
