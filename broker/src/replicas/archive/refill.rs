//! Downloads the older records of restored partitions, so that they no longer need the archive.
//!
//! Invariant: a download is kept outside its partition's directory until it is whole, and resumes
//! after a restart. It stops before the disk is short of space.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt;
use kuorum_partition::Refill;
use kuorum_partition::replica_set::Key;
use kuorum_protocol::Offset;
use kuorum_storage::log::Prefix;
use kuorum_storage::{AnyDir, Dir, SpaceLevel};
use tracing::{info, warn};

use super::schedule::{Failure, Schedule};
use super::{Archive, reader};
use crate::replicas::disk_threads::blocking;
use crate::replicas::hosted::Hosted;
use crate::replicas::throttle::RateLimit;

/// The subdirectory of a log directory that holds the unfinished downloads.
const DIRECTORY: &str = "refill";
const CLEANUP_INTERVAL: Duration = Duration::from_secs(60);

pub(super) async fn run(archive: Arc<Archive>) {
    let schedule = Schedule {
        activity: "refill",
        concurrency: 4,
        needs_confirmation: false,
        interval: Archive::scan_interval,
        is_due: |partition, _| partition.plan_refill().is_some(),
    };
    let limit = RateLimit::default();
    let work = |hosted| refill(&archive, &limit, hosted);
    tokio::join!(schedule.run(&archive, work), remove_abandoned(&archive));
}

async fn refill(
    archive: &Archive,
    limit: &RateLimit,
    hosted: Arc<Hosted>,
) -> Result<bool, Failure> {
    let mut roots = archive.replicas.log_dirs().roots();
    let root = roots.find(|(id, _)| *id == hosted.directory);
    let root = root.map(|(_, root)| root.subdirectory(DIRECTORY));
    drop(roots);
    let Some((plan, parent)) = current_plan(archive, &hosted).zip(root) else {
        return Ok(false);
    };
    let download = Download {
        archive,
        limit,
        hosted: &hosted,
        plan: &plan,
    };
    let downloaded = Box::pin(download.run(parent.clone())).await;
    archive.refills.lock().remove(&hosted.key());
    let Some(mut prefix) = downloaded? else {
        return Ok(false);
    };
    let replica = Arc::clone(&hosted);
    let finish = move || {
        prefix.seal().map_err(|error| error.to_string())?;
        let fits = replica.with(|partition, fx| partition.finish_refill(prefix, fx));
        let removed = parent.remove_all(&name(replica.key()));
        removed.map(|()| fits).map_err(|error| error.to_string())
    };
    if !hosted.disk_threads().run(finish).await? {
        return Err("the downloaded records do not fit the log"
            .to_owned()
            .into());
    }
    info!(topic = %hosted.topic, partition = hosted.index, first = plan.offsets.start.0,
          end = plan.offsets.end.0, "a restored replica has its older records again");
    Ok(true)
}

fn current_plan(archive: &Archive, hosted: &Arc<Hosted>) -> Option<Refill> {
    let (topic_id, index) = hosted.key();
    let current = archive.replicas.get(topic_id, index)?;
    let is_wanted = archive.metadata.image().needs_refill(topic_id, index);
    (is_wanted && Arc::ptr_eq(&current, hosted) && !hosted.hangs())
        .then(|| hosted.with(|partition, _| partition.plan_refill()))?
}

fn name((topic_id, index): Key) -> String {
    format!("{topic_id}-{index}")
}

struct Download<'a> {
    archive: &'a Archive,
    limit: &'a RateLimit,
    hosted: &'a Arc<Hosted>,
    plan: &'a Refill,
}

impl Download<'_> {
    /// Returns `None` if the records are no longer wanted.
    async fn run(&self, parent: AnyDir) -> Result<Option<Prefix<AnyDir>>, Failure> {
        let (store, until) = (self.archive.store(), self.plan.offsets.end);
        let lacks = |offset| format!("the archive has no chunk with offset {offset}");
        let head = self.plan.remote.manifest.as_ref();
        let head = head.ok_or_else(|| lacks(self.plan.offsets.start))?;
        let manifest = store.manifest(head).await?;
        let mut prefix = self.open(parent.clone()).await?;
        while prefix.end_offset() < until {
            let next = prefix.end_offset();
            let chunk = manifest.chunk_at(&store, next).await?;
            let chunk = chunk.filter(|chunk| chunk.start <= next);
            let mut pieces = store.read_chunk(&chunk.ok_or_else(|| lacks(next))?, next);
            while prefix.end_offset() < until
                && let Some(records) = pieces.try_next().await?
            {
                self.record_progress(prefix.end_offset());
                self.throttle(records.len()).await;
                let plan = current_plan(self.archive, self.hosted);
                if plan.is_none_or(|plan| plan.offsets.end != until) {
                    return Ok(None);
                }
                if parent.space_level() >= SpaceLevel::Low {
                    return Err("the disk is short of space".to_owned().into());
                }
                let now = self.archive.clock.now();
                let append = move || prefix.append(&records, now).map(|()| prefix);
                let appended = self.hosted.disk_threads().run(append).await;
                prefix = appended.map_err(|error| error.to_string())?;
            }
            if prefix.end_offset() == next {
                return Err(lacks(next).into());
            }
        }
        Ok(Some(prefix))
    }

    async fn open(&self, parent: AnyDir) -> Result<Prefix<AnyDir>, String> {
        let (plan, now) = (self.plan.clone(), self.archive.clock.now());
        let dir = parent.subdirectory(&name(self.hosted.key()));
        let open = move || {
            parent.create().map_err(|error| error.to_string())?;
            let prefix = Prefix::open(dir, plan.config.clone(), plan.offsets.clone(), now);
            let prefix = prefix.map_err(|error| error.to_string())?;
            let needed = plan.estimated_bytes().saturating_sub(prefix.size_bytes());
            match parent.space() {
                Ok(space) if space.available_bytes < needed => Err(format!(
                    "it needs about {needed} bytes, and the disk has {} free",
                    space.available_bytes
                )),
                _ => Ok(prefix),
            }
        };
        self.hosted.disk_threads().run(open).await
    }

    fn record_progress(&self, reached: Offset) {
        let Range { start, end } = self.plan.offsets;
        let percent = 100 * i128::from(reached.0 - start.0) / i128::from(end.0 - start.0).max(1);
        let percent = u8::try_from(percent).unwrap_or_default();
        (self.archive.refills.lock()).insert(self.hosted.key(), percent);
    }

    async fn throttle(&self, bytes: usize) {
        let (archive, config) = (self.archive, &self.archive.config);
        let file = config.remote_log_manager_fetch_max_bytes_per_second;
        archive
            .throttle(self.limit, reader::RATE, file, bytes)
            .await;
        self.hosted.pacing.admit(&archive.clock).await;
    }
}

/// Removes the downloads of partitions that were deleted or moved meanwhile.
async fn remove_abandoned(archive: &Arc<Archive>) {
    loop {
        archive.clock.sleep(CLEANUP_INTERVAL).await;
        let archive = Arc::clone(archive);
        blocking(move || {
            let roots = archive.replicas.log_dirs().roots();
            for (_, root) in roots.filter(|(_, root)| !root.is_hung()) {
                if let Err(cause) = remove_abandoned_in(&archive, &root.subdirectory(DIRECTORY)) {
                    warn!(%cause, "an abandoned download could not be removed");
                }
            }
        })
        .await;
    }
}

fn remove_abandoned_in(archive: &Archive, parent: &AnyDir) -> io::Result<()> {
    if !parent.exists()? {
        return Ok(());
    }
    let mut entries = parent.list()?;
    let image = archive.metadata.image();
    for hosted in archive.replicas.all() {
        if !entries.is_empty() && image.needs_refill(hosted.topic_id, hosted.index) {
            entries.retain(|entry| entry.name != name(hosted.key()));
        }
    }
    (entries.iter()).try_for_each(|entry| parent.remove_all(&entry.name))
}
