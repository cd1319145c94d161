//! Downloads the older records of restored partitions, so that those partitions no longer need the
//! archive. Such a download is called a refill.
//!
//! Invariant: a download is kept outside its partition's directory until it is whole, and resumes
//! after a restart. If it lacks space or meets a disk error, it is removed and nothing else fails.

mod space;

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt;
use kuorum_partition::Refill;
use kuorum_partition::replica_set::Key;
use kuorum_protocol::Offset;
use kuorum_storage::log::Prefix;
use kuorum_storage::{AnyDir, Dir, DirFile, SpaceLevel};
use tracing::{info, warn};

use super::schedule::{Failure, Schedule};
use super::{Archive, reader};
use crate::replicas::disk_threads::{blocking, run_blocking};
use crate::replicas::hosted::Hosted;
use crate::replicas::throttle::RateLimit;
use space::Demand;

/// The subdirectory of a log directory that holds the unfinished downloads from the archive.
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
    let root = root.map(|(_, root)| root.subdirectory(DIRECTORY).without_space_wait());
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
    let refilled = Box::pin(download.refill(&parent)).await;
    archive.refills.lock().remove(&hosted.key());
    // Delete the downloaded files after success or a disk error. Otherwise keep them, so that a
    // later attempt can continue the download.
    if matches!(refilled, Ok(true) | Err(Failure::Disk(_))) {
        let name = name(hosted.key());
        let remove = move || match parent.subdirectory(&name).exists()? {
            true => parent.remove_all(&name),
            false => Ok(()),
        };
        if let Err(cause) = hosted.disk_threads().run(remove).await {
            warn!(topic = %hosted.topic, partition = hosted.index, %cause, "a download could not be removed");
        }
    }
    if !refilled? {
        return Ok(false);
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
    /// Downloads the partition's older records from the archive and adds them to its log. Returns
    /// `false` if the records are no longer wanted.
    async fn refill(&self, parent: &AnyDir) -> Result<bool, Failure> {
        self.check_room(parent.clone()).await?;
        let Some(mut prefix) = self.run(parent.clone()).await? else {
            return Ok(false);
        };
        let replica = Arc::clone(self.hosted);
        let finish = move || {
            prefix.seal()?;
            replica.with(|partition, fx| partition.finish_refill(prefix, fx))
        };
        let finished = self.hosted.disk_threads().run(finish).await;
        match finished.map_err(Failure::disk)? {
            true => Ok(true),
            false => Err(Failure::disk("the downloaded records do not fit the log")),
        }
    }

    /// Checks that the disk has room for this download from the archive, given the other downloads
    /// that are due on the same disk.
    async fn check_room(&self, parent: AnyDir) -> Result<(), Failure> {
        let own = (self.plan.estimated_bytes(), self.hosted.key());
        let others = run_blocking(|| self.other_refills());
        let earlier = others.iter().filter(|other| **other < own);
        let up_to_own = own.0 + earlier.map(|(bytes, _)| bytes).sum::<u64>();
        let all = own.0 + others.iter().map(|(bytes, _)| bytes).sum::<u64>();
        let check = move || {
            parent.create().map_err(Failure::disk)?;
            let demand = Demand {
                all,
                up_to_own,
                downloaded: downloaded_bytes(&parent).map_err(Failure::disk)?,
            };
            match parent.space() {
                Ok(space) if !demand.fits(space, parent.activity().space().ample_room()) => {
                    Err(Failure::disk(format!(
                        "the refills on its disk need about {all} bytes, and with {} free they \
                         would leave it short of space",
                        space.available_bytes + demand.downloaded
                    )))
                }
                _ => Ok(()),
            }
        };
        self.hosted.disk_threads().run(check).await
    }

    /// Returns the estimated size of each other download from the archive that is due on the same
    /// disk.
    fn other_refills(&self) -> Vec<(u64, Key)> {
        let (own, mut others) = (self.hosted, self.archive.replicas.all());
        others.retain(|other| other.directory == own.directory && other.key() != own.key());
        let size = |other| Some(current_plan(self.archive, other)?.estimated_bytes());
        let sizes = others.iter().map(|other| Some((size(other)?, other.key())));
        sizes.flatten().collect()
    }

    /// Downloads the partition's older records from the archive into `parent`. Returns `None` if
    /// the records are no longer wanted.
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
                    return Err(Failure::disk("the disk is short of space"));
                }
                let now = self.archive.clock.now();
                let append = move || prefix.append(&records, now).map(|()| prefix);
                let appended = self.hosted.disk_threads().run(append).await;
                prefix = appended.map_err(Failure::disk)?;
            }
            if prefix.end_offset() == next {
                return Err(lacks(next).into());
            }
        }
        Ok(Some(prefix))
    }

    async fn open(&self, parent: AnyDir) -> Result<Prefix<AnyDir>, Failure> {
        let (plan, now) = (self.plan.clone(), self.archive.clock.now());
        let dir = parent.subdirectory(&name(self.hosted.key()));
        let open = move || Prefix::open(&dir, plan.config, plan.offsets, now);
        let opened = self.hosted.disk_threads().run(open).await;
        opened.map_err(Failure::disk)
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

/// Returns the total size of the unfinished downloads in `parent`. Their files may grow or be
/// removed during the call.
fn downloaded_bytes(parent: &AnyDir) -> io::Result<u64> {
    let mut bytes = 0;
    for download in parent.list()? {
        let dir = parent.subdirectory(&download.name);
        let files = dir.list().unwrap_or_default().into_iter();
        let sizes = files.flat_map(|file| dir.open(&file.name)?.len());
        bytes += sizes.sum::<u64>();
    }
    Ok(bytes)
}

/// Periodically removes the unfinished archive downloads that are no longer needed. A download is
/// removed if its partition was deleted or moved to another broker. It is also removed if the
/// partition is still here but no longer needs its older records downloaded.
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
