//! Reads from the store what replicas must load, and tells the controllers when a restored partition
//! is complete. `kuorum_partition` decides what to load.
//!
//! Invariant: a replica has one load at a time. An object that cannot be read is reported and tried
//! again, and never skipped.

use std::collections::BTreeSet;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::stream::BoxStream;
use kuorum_archive::{ArchiveError, ChunkRef, ErrorKind, Manifest, Store};
use kuorum_metadata::rpc::archive::{AlterArchive, ArchiveChange};
use kuorum_partition::replica_set::Key;
use kuorum_partition::{Effects, Load, LoadError, Partition};
use kuorum_protocol::{Now, Offset};
use kuorum_storage::{AnyDir, ProducerStates};
use kuorum_transport::Backoff;
use thiserror::Error;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::Archive;
use crate::replicas::disk_threads::run_blocking;
use crate::replicas::hosted::Hosted;

/// The memory that all loads share, and the least and the most that one read takes of it.
const MEMORY_BYTES: usize = 128 << 20;
const READ_BYTES: (u64, u64) = (1 << 20, 16 << 20);
/// The first and the longest wait after a failed load.
const RETRY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(10));
/// How often restored partitions are checked for being complete.
const RECHECK: Duration = Duration::from_millis(100);

#[derive(Debug, Error)]
enum Failure {
    #[error(transparent)]
    Store(#[from] ArchiveError),
    #[error(transparent)]
    Replica(#[from] LoadError),
    #[error("no archived object holds offset {0}")]
    Gap(Offset),
    #[error("the manifest {0} does not end where the metadata says")]
    Manifest(String),
    #[error("the producer state in {0} is damaged, or a newer version wrote it")]
    Producers(String),
}

/// Runs the loads that replicas ask for, until `stop` is cancelled.
pub(super) async fn run(archive: Arc<Archive>, stop: CancellationToken) {
    let memory = Semaphore::new(MEMORY_BYTES);
    Arc::new(Loader { archive, memory }).run(stop).await;
}

struct Loader {
    archive: Arc<Archive>,
    memory: Semaphore,
}

impl Loader {
    async fn run(self: Arc<Self>, stop: CancellationToken) {
        let replicas = &self.archive.replicas;
        let mut tasks: JoinSet<Key> = JoinSet::new();
        // A request that arrives during a load is kept, because that load may be about to end.
        let (mut running, mut repeated) = (BTreeSet::new(), BTreeSet::new());
        loop {
            let due = tokio::select! {
                () = stop.cancelled() => return tasks.shutdown().await,
                keys = replicas.requested_loads() => keys,
                Some(ended) = tasks.join_next() => match ended {
                    Ok(key) => {
                        running.remove(&key);
                        repeated.take(&key).into_iter().collect()
                    }
                    Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
                    // The runtime is shutting down.
                    Err(_) => return,
                },
            };
            for hosted in due.into_iter().filter_map(|key| replicas.get(key.0, key.1)) {
                if running.insert(hosted.key()) {
                    tasks.spawn(Arc::clone(&self).load(hosted));
                } else {
                    repeated.insert(hosted.key());
                }
            }
        }
    }

    /// Runs until the replica has nothing left to load.
    async fn load(self: Arc<Self>, hosted: Arc<Hosted>) -> Key {
        let (archive, mut backoff) = (&self.archive, Backoff::new(RETRY.0, RETRY.1));
        while let Some(load) = on_disk(&hosted, Partition::plan_load).await {
            let load = Arc::new(load);
            // Boxed, so that replicas which only wait take little memory.
            let Err(failure) = Box::pin(self.attempt(&hosted, &load)).await else {
                info!(topic = %hosted.topic, partition = hosted.index, end = load.end().0,
                      "loaded a replica from the archive");
                continue;
            };
            let has_store =
                !matches!(&failure, Failure::Store(it) if it.kind == ErrorKind::NotConfigured);
            let change = on_disk(&hosted, move |it, now, _| it.abandon_load(has_store, now)).await;
            drop(archive.commit(Vec::from_iter(change)).await);
            if !matches!(failure, Failure::Replica(LoadError::Changed)) {
                archive.report(&hosted, "load", Some(failure.to_string()));
            }
            let wait = backoff.next_wait(archive.clock.random());
            archive.clock.sleep(wait).await;
        }
        archive.report(&hosted, "load", None);
        hosted.key()
    }

    async fn attempt(&self, hosted: &Arc<Hosted>, load: &Arc<Load>) -> Result<(), Failure> {
        let store = self.archive.store();
        if load.needs_chunks {
            let manifest = self.align(&store, hosted, load).await?;
            let mut next = log_end(hosted).await;
            while next < load.remote.end {
                let chunk = chunk_at(&store, &manifest, next).await?;
                let _memory = self.reserve(chunk.data.size).await;
                next = append(hosted, load, store.read_chunk(&chunk, next), chunk.end).await?;
            }
        }
        let mut next = log_end(hosted).await;
        for tail in load.restore.as_ref().map_or(&[][..], |it| &it.tails[..]) {
            if next < tail.end.min(load.end()) {
                let _memory = self.reserve(tail.size).await;
                next = append(hosted, load, store.read_tail(tail), tail.end).await?;
            }
        }
        match next < load.end() {
            true => Err(Failure::Gap(next)),
            false => Ok(()),
        }
    }

    /// Reads what [`Partition::align`] needs, calls it, and returns the manifest.
    async fn align(
        &self,
        store: &Store,
        hosted: &Arc<Hosted>,
        load: &Arc<Load>,
    ) -> Result<Manifest, Failure> {
        let (remote, _memory) = (&load.remote, self.reserve(0).await);
        let (mut manifest, mut producers) = (Manifest::default(), ProducerStates::new());
        if remote.start < remote.end {
            let object = remote.manifest.as_ref().ok_or(Failure::Gap(remote.start))?;
            manifest = store.manifest(object).await?;
            if (manifest.end(), manifest.last_epoch()) != (Some(remote.end), remote.last_epoch) {
                return Err(Failure::Manifest(object.key.clone()));
            }
        }
        if remote.has_remote_records() {
            let chunk = chunk_at(store, &manifest, remote.end.plus(-1)).await?;
            let bytes = store.chunk_producers(&chunk).await?;
            let decoded = ProducerStates::from_snapshot(&bytes, self.archive.clock.wall());
            (producers, _) = decoded.map_err(|_| Failure::Producers(chunk.object.key))?;
        }
        let epochs = manifest
            .epochs()
            .iter()
            .map(|it| (it.epoch, it.start))
            .collect();
        let load = Arc::clone(load);
        on_disk(hosted, move |it, now, fx| {
            it.align(&load, epochs, producers, now, fx)
        })
        .await?;
        Ok(manifest)
    }

    async fn reserve(&self, bytes: u64) -> SemaphorePermit<'_> {
        // The batches are copied once on their way into the log.
        let bytes = bytes.saturating_mul(2).clamp(READ_BYTES.0, READ_BYTES.1);
        let permit = self.memory.acquire_many(bytes as u32).await;
        permit.expect("the semaphore is never closed")
    }
}

async fn chunk_at(store: &Store, manifest: &Manifest, offset: Offset) -> Result<ChunkRef, Failure> {
    let chunk = manifest.chunk_at(store, offset).await?;
    chunk
        .filter(|it| it.start <= offset)
        .ok_or(Failure::Gap(offset))
}

/// Appends the batches of one object, which should end at `end`. Returns the new log end.
async fn append(
    hosted: &Arc<Hosted>,
    load: &Arc<Load>,
    mut pieces: BoxStream<'static, Result<Bytes, ArchiveError>>,
    end: Offset,
) -> Result<Offset, Failure> {
    while let Some(records) = pieces.try_next().await? {
        let load = Arc::clone(load);
        on_disk(hosted, move |it, now, fx| {
            it.append_loaded(&load, &records, now, fx)
        })
        .await?;
    }
    match log_end(hosted).await {
        next if next < end.min(load.end()) => Err(Failure::Gap(next)),
        next => Ok(next),
    }
}

async fn log_end(hosted: &Arc<Hosted>) -> Offset {
    on_disk(hosted, |it, _, _| it.log().end_offset()).await
}

/// Runs `act` under the replica's lock, on a thread of its disk.
async fn on_disk<R: Send + 'static>(
    hosted: &Arc<Hosted>,
    act: impl FnOnce(&mut Partition<AnyDir>, Now, &mut Effects) -> R + Send + 'static,
) -> R {
    let replica = Arc::clone(hosted);
    let work = move || replica.with(|it, fx| act(it, replica.sinks.clock.now(), fx));
    hosted.disk_threads().run(work).await
}

/// Reports the restored partitions that this broker leads, until the metadata shows them as open.
pub(super) async fn finish_restores(archive: Arc<Archive>) {
    let mut changed = archive.metadata.subscribe();
    loop {
        if archive.metadata.image().pending_restores().next().is_none() {
            match changed.changed().await {
                Ok(()) => continue,
                Err(_) => return,
            }
        }
        let complete = run_blocking(|| complete_restores(&archive));
        // Refusals are expected while the controllers still restore the groups' offsets.
        drop(archive.commit(complete).await);
        archive.clock.sleep(RECHECK).await;
    }
}

fn complete_restores(archive: &Archive) -> Vec<AlterArchive> {
    let (image, now) = (archive.metadata.image(), archive.clock.now());
    let complete = image.pending_restores().filter_map(|(topic_id, index, _)| {
        let leads = image.partition(topic_id, index)?.leader == Some(archive.membership.id);
        let hosted = archive.replicas.get(topic_id, index);
        let hosted = hosted.filter(|it| leads && !it.hangs())?;
        let leader_epoch = hosted.try_with(|it, fx| it.finish_restore(now, fx))??;
        Some(AlterArchive {
            topic_id,
            partition: index,
            leader_epoch,
            change: ArchiveChange::Restored,
        })
    });
    complete.collect()
}
