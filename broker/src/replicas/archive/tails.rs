//! Uploads the records of a cut that the archive lacks, as one object.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use kuorum_archive::{ArchiveError, TailWriter};
use kuorum_metadata::MetadataImage;
use kuorum_metadata::archive::TailRange;
use kuorum_metadata::rpc::archive_points::{UploadedPartition, WantedPartition};
use kuorum_protocol::Offset;
use kuorum_protocol::record::batches;
use kuorum_transport::coop::consume_budget;
use tokio::time::Instant;

use super::cut::{Cut, LEADER_CHANGED, PartitionCut};
use super::local;
use crate::replicas::hosted::Hosted;

/// A partition with more stable bytes than this outside the archive, and more than two chunks,
/// must upload chunks first. Otherwise the first point would upload the whole history again.
pub(super) const MAX_BACKLOG_BYTES: u64 = 1024 * 1024 * 1024;
/// How long a new partition may take to get its log.
const CREATION_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the metadata may take to show the deletion that made a partition fail.
const DELETION_TIMEOUT: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A partition's failure can be ignored if its topic is deleted. The store's spoils the whole tail.
enum Failure {
    Partition(String),
    Store(ArchiveError),
}

impl From<&str> for Failure {
    fn from(cause: &str) -> Self {
        Self::Partition(cause.to_owned())
    }
}

impl Cut {
    /// Uploads the tail, and describes the `wanted` partitions whose topics still exist.
    ///
    /// # Errors
    /// If the store fails, or a partition has no valid cut or cannot be read.
    pub async fn upload(
        mut self,
        mut wanted: Vec<WantedPartition>,
    ) -> Result<Vec<UploadedPartition>, String> {
        // Find invalid cuts before anything is uploaded.
        for wanted in &wanted {
            if let Err(cause) = self.check(wanted).await {
                self.unless_deleted(wanted, &cause).await?;
            }
            consume_budget().await;
        }
        // Deletions wait only briefly, so begin with the partitions that have had some.
        wanted.sort_by_cached_key(|it| {
            let cut = self.partitions.get(&(it.topic_id, it.index));
            cut.map(|cut| (cut.start == Offset::ZERO, cut.remote.is_some()))
        });
        let store = self.archive.store();
        let writer = TailWriter::new(&store, self.archive.membership.id);
        let mut writer = writer.map_err(|error| error.to_string())?;
        let mut uploaded = Vec::with_capacity(wanted.len());
        for wanted in &wanted {
            match self.upload_partition(wanted, &mut writer).await {
                Ok(partition) => uploaded.push(partition),
                Err(Failure::Partition(cause)) => self.unless_deleted(wanted, &cause).await?,
                Err(Failure::Store(error)) => return Err(error.to_string()),
            }
            consume_budget().await;
        }
        // Everything is read, so deletions need not wait for the store.
        drop(self);
        writer.finish().await.map_err(|error| error.to_string())?;
        Ok(uploaded)
    }

    /// Fails with `cause`, unless the partition's topic has been deleted.
    async fn unless_deleted(&self, wanted: &WantedPartition, cause: &str) -> Result<(), String> {
        let metadata = &self.archive.metadata;
        let is_gone = |image: &MetadataImage| image.topic_by_id(wanted.topic_id).is_none();
        metadata.wait_until(is_gone, DELETION_TIMEOUT).await;
        match metadata.image().topic_by_id(wanted.topic_id) {
            Some(topic) => Err(format!("{}-{}: {cause}", topic.name, wanted.index)),
            None => Ok(()),
        }
    }

    fn hosted(&self, wanted: &WantedPartition) -> Result<Arc<Hosted>, &'static str> {
        let hosted = self.archive.replicas.get(wanted.topic_id, wanted.index);
        let hosted = hosted.ok_or(LEADER_CHANGED)?;
        match hosted.hangs() || self.hung.contains(&hosted.key()) {
            true => Err("its leader's disk is hung"),
            false => Ok(hosted),
        }
    }

    async fn check(&mut self, wanted: &WantedPartition) -> Result<(), String> {
        let key = (wanted.topic_id, wanted.index);
        if !self.partitions.contains_key(&key) {
            let cut = self.cut_new_partition(wanted).await?;
            self.partitions.insert(key, cut);
        }
        let hosted = self.hosted(wanted)?;
        let missing = describe(wanted, &self.partitions[&key])?.missing(wanted);
        let backlog = hosted.with(|partition, _| {
            partition.leader().map_or(0, |_| {
                let log = partition.log();
                let unstable = log.bytes_after(partition.last_stable_offset());
                log.bytes_after(missing.start).saturating_sub(unstable)
            })
        });
        let settings = || self.archive.metadata.image().topic_archive(&hosted.topic);
        match backlog > MAX_BACKLOG_BYTES && backlog / 2 > settings().chunk_bytes {
            true => Err(format!(
                "{} MiB are still to be uploaded in chunks",
                backlog >> 20
            )),
            false => Ok(()),
        }
    }

    /// Handles a partition that this broker did not lead at the cut. If it then began to lead with
    /// an empty log, the partition was empty at the cut.
    async fn cut_new_partition(
        &self,
        wanted: &WantedPartition,
    ) -> Result<PartitionCut, &'static str> {
        let (topic_id, index) = (wanted.topic_id, wanted.index);
        let deadline = Instant::now() + CREATION_TIMEOUT;
        loop {
            let image = self.archive.metadata.image();
            if image.topic_by_id(topic_id).is_none()
                || image.restored_log(topic_id, index).is_some()
            {
                return Err(LEADER_CHANGED);
            }
            let led = self.hosted(wanted).and_then(|hosted| {
                let led = hosted
                    .with(|it, _| Some((it.leader()?.epoch_start(), PartitionCut::begin(it)?)));
                led.ok_or(LEADER_CHANGED)
            });
            match led {
                Ok((Offset::ZERO, mut cut)) => {
                    (cut.start, cut.end, cut.remote) = (Offset::ZERO, Ok(Offset::ZERO), None);
                    return Ok(cut);
                }
                Ok(_) => return Err(LEADER_CHANGED),
                Err(cause) if Instant::now() >= deadline => return Err(cause),
                Err(_) => self.archive.clock.sleep(POLL_INTERVAL).await,
            }
        }
    }

    async fn upload_partition(
        &mut self,
        wanted: &WantedPartition,
        writer: &mut TailWriter,
    ) -> Result<UploadedPartition, Failure> {
        let hosted = self.hosted(wanted)?;
        let mut cut = self
            .partitions
            .remove(&hosted.key())
            .ok_or(LEADER_CHANGED)?;
        // A mirror's source deletes records without waiting. Its transactions are not paused
        // either, so a later cut is as good.
        hosted.with(|partition, _| {
            if partition.is_mirrored()
                && let Some(later) = PartitionCut::begin(partition)
                && later.start > cut.start
            {
                cut = later;
                cut.finish(partition);
            }
        });
        let mut partition = describe(wanted, &cut)?;
        let missing = partition.missing(wanted);
        if !missing.is_empty() {
            partition.tail = Some(copy(&hosted, missing, writer).await?);
            let is_same_log = hosted.with(|it, _| {
                it.leader_hint().leader_epoch == cut.leader_epoch
                    || it.log().history() == cut.history
            });
            if !is_same_log {
                return Err(LEADER_CHANGED.into());
            }
        }
        Ok(partition)
    }
}

fn describe(
    wanted: &WantedPartition,
    cut: &PartitionCut,
) -> Result<UploadedPartition, &'static str> {
    if cut.leader_epoch != wanted.leader_epoch {
        return Err(LEADER_CHANGED);
    }
    Ok(UploadedPartition {
        topic_id: wanted.topic_id,
        index: wanted.index,
        start: cut.start,
        end: cut.end?,
        remote: cut.remote.clone(),
        tail: None,
        is_final: cut.is_final,
    })
}

async fn copy(
    hosted: &Arc<Hosted>,
    offsets: Range<Offset>,
    writer: &mut TailWriter,
) -> Result<TailRange, Failure> {
    writer.begin(offsets.start);
    let mut next = offsets.start;
    while next < offsets.end {
        let records = local::read(hosted, next, offsets.end)
            .await
            .map_err(Failure::Partition)?;
        let last = batches(&records).map_while(Result::ok).last();
        next = last.ok_or("its log ends before the cut")?.next_offset();
        writer.append(records).await.map_err(Failure::Store)?;
    }
    writer.end(offsets.end).map_err(Failure::Store)
}
