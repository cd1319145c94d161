//! Copies the objects of the clusters that this one was restored from into its own archive.
//!
//! The copies keep their keys, below `PREFIX/inherited/`. One metadata record then makes that the
//! URL of their source, so no manifest is rewritten.
//!
//! Invariant: the URL changes only after every needed object has been copied intact.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt, stream};
use kuorum_admin_api::{ArchiveJob, ArchiveSource, ArchiveSourceState};
use kuorum_archive::{ArchiveError, ErrorKind, PointRef, Store};
use kuorum_metadata::MetadataImage;
use kuorum_metadata::archive::{ObjectRef, TailRange, prefix_of};
use kuorum_protocol::TopicId;
use parking_lot::Mutex;

use super::job::Job;
use super::references::{self, Reference, unless_lasting};
use super::status::{Problem, ProblemKind, Task};
use super::{Archive, thinning};

const PARALLEL_COPIES: usize = 4;
/// How often the sources are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// A failed copy is repeated rarely, because each attempt copies the tails and points again.
const COPY_BACKOFF: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the key of an inherited object's copy.
pub(super) fn key(own_prefix: &str, original: &str) -> String {
    format!("{own_prefix}/inherited/{original}")
}

/// Returns the URL below which the copies have their original keys.
pub(super) fn url(own_url: &str, own_prefix: &str) -> String {
    format!("{own_url}/{own_prefix}/inherited")
}

/// Returns the prefixes and URLs of the sources that have been copied.
pub(super) fn copied(image: &MetadataImage, own_prefix: &str) -> BTreeMap<String, String> {
    let mut sources = image.archive_sources();
    sources.retain(|_, it| it.ends_with(&url("", own_prefix)));
    sources
}

impl Archive {
    /// Returns the archives that this cluster has inherited.
    pub fn sources(&self, image: &MetadataImage) -> Vec<ArchiveSource> {
        let (copied, status) = (copied(image, &self.prefix()), self.status());
        // Without an archive of its own, a cluster needs no more than its replicas lack.
        let is_local = self.url().is_none()
            && image.pending_restores().next().is_none()
            && !(image.remote_logs()).any(|(_, _, log)| log.has_remote_records());
        let source = |(prefix, url): (String, String)| {
            let state = match copied.contains_key(&prefix) {
                _ if is_local => ArchiveSourceState::Unneeded,
                false => ArchiveSourceState::Needed,
                true if status.unneeded_sources.contains(&prefix) => ArchiveSourceState::Unneeded,
                true => ArchiveSourceState::NeededByPoints,
            };
            ArchiveSource { prefix, url, state }
        };
        image.archive_sources().into_iter().map(source).collect()
    }

    /// Copies the inherited objects after a restore that is to finish, and reports sources that
    /// cannot be read. Runs until the future is dropped.
    pub(super) async fn watch_sources(&self) {
        let mut check_at = self.clock.now().monotonic;
        let mut problems = Vec::new();
        loop {
            let (image, now) = (self.quorum.image(), self.clock.now().monotonic);
            let mut needed = self.sources(&image);
            needed.retain(|source| source.state == ArchiveSourceState::Needed);
            if now >= check_at || needed.is_empty() {
                problems = self.probe_sources(&image, &needed).await;
                check_at = now
                    + if problems.is_empty() {
                        CHECK_INTERVAL
                    } else {
                        POLL_INTERVAL * 10
                    };
            }
            let copy = self.jobs.lock().copy.clone().filter(|_| !needed.is_empty());
            let has_waited = |at| now.since(at) >= COPY_BACKOFF;
            let is_due =
                (copy.as_ref()).is_none_or(|job| job.finished_at().is_some_and(has_waited));
            if is_due
                && !needed.is_empty()
                && image.topic_restores().any(|restore| restore.refills)
                && self.checked_store().is_ok()
            {
                self.start_copy();
            }
            let failure = copy.and_then(|job| job.view().problems.into_iter().next());
            let failure = failure.map(|text| format!("inherited objects cannot be copied: {text}"));
            let failure = failure.map(|text| ProblemKind::Unavailable.with(text));
            let all = problems.iter().cloned().chain(failure).collect();
            self.status.lock().report(Task::Sources, all);
            drop(image);
            let delay = if needed.is_empty() {
                CHECK_INTERVAL
            } else {
                POLL_INTERVAL
            };
            self.clock.sleep(delay).await;
        }
    }

    /// Reads one manifest of each source.
    async fn probe_sources(
        &self,
        image: &MetadataImage,
        sources: &[ArchiveSource],
    ) -> Vec<Problem> {
        let mut problems = Vec::new();
        for source in sources {
            let mut heads = image
                .remote_logs()
                .filter_map(|(_, _, log)| log.manifest.as_ref());
            let head = heads.find(|head| prefix_of(&head.key) == Some(&source.prefix));
            drop(heads);
            if let Some(head) = head
                && let Err(error) = self.store().uncached().manifest(head).await
            {
                let text = format!("{error}; archive.source.* says where inherited objects are");
                problems.push(ProblemKind::Unavailable.with(text));
            }
        }
        problems
    }

    /// Starts to copy, unless a copy runs. Returns the one that runs now.
    pub fn start_copy(&self) -> ArchiveJob {
        let slot = &mut self.jobs.lock().copy;
        Job::start(slot, self, None, |archive, job| async move {
            if let Err(problem) = archive.copy_all(&job).await {
                job.fail(problem);
            }
        })
    }

    /// Returns the latest copy on this controller.
    pub fn latest_copy(&self) -> Option<ArchiveJob> {
        self.jobs.lock().copy.as_ref().map(Job::view)
    }

    /// A point restores with the URLs of its own time, so the oldest decides what is still needed.
    pub(super) async fn find_unneeded_sources(&self, oldest: &PointRef) -> Result<(), Problem> {
        let prefix = self.prefix();
        if copied(&self.quorum.image(), &prefix).len() > self.status().unneeded_sources.len() {
            let image = self.store().point_with_backup(oldest).await?.1.image;
            let unneeded = BTreeSet::from_iter(copied(&image, &prefix).into_keys());
            self.status.lock().unneeded_sources = unneeded;
        }
        Ok(())
    }

    async fn copy_all(&self, job: &Job) -> Result<(), Problem> {
        let (store, prefix) = (&self.store().uncached().with_retries(), &self.prefix());
        let image = self.quorum.image();
        let mut sources = image.archive_sources();
        if sources == copied(&image, prefix) || self.url().is_none() {
            return Ok(());
        }
        let is_inherited = |key: &str| !store.owns(key);
        let own_points = thinning::retained(&store.points(prefix).await?, &image);
        let needed = references::all(store, Some(&image), own_points, &is_inherited);
        copy_objects(store, prefix, needed, &|copied| count(job, copied)).await?;
        // The sources' points are read from the new URL too, so they would vanish without copies.
        let (already, mut points) = (copied(&image, prefix), Vec::new());
        for source in sources
            .keys()
            .filter(|source| !already.contains_key(*source))
        {
            points.extend(unless_lasting(store.points(source).await)?.unwrap_or_default());
        }
        let count_any = |copied: Result<u64, ArchiveError>| match copied {
            Err(error) if error.is_loss() => Ok(()),
            size => size.map(|size| job.add(size)),
        };
        let held = references::foreign(store, points.clone(), &is_inherited);
        copy_objects(store, prefix, held, &count_any).await?;
        for point in points {
            let to = key(prefix, &point.key);
            let copy = store.retry(|| store.copy(&point.key, &to, None)).await;
            count_any(copy.map(|copy| copy.size))?;
        }
        if !restored_topics(&self.quorum.image()).is_subset(&restored_topics(&image)) {
            let why = "a topic was restored meanwhile, and may need other objects: copy again";
            return Err(ProblemKind::Unavailable.with(why));
        }
        if job.view().problem_count == 0 {
            for location in sources.values_mut() {
                *location = url(self.url().unwrap_or_default(), prefix);
            }
            let recorded = self.active.locate_archives(&sources).await;
            recorded.map_err(|it| ProblemKind::Unavailable.with(it))?;
        }
        Ok(())
    }
}

fn restored_topics(image: &MetadataImage) -> BTreeSet<TopicId> {
    image.topic_restores().map(|it| it.topic_id).collect()
}

/// A lost object fails the job, but the others are still copied.
fn count(job: &Job, copied: Result<u64, ArchiveError>) -> Result<(), ArchiveError> {
    match copied {
        Err(error) if error.is_loss() => job.fail(error.into()),
        size => job.add(size?),
    }
    Ok(())
}

/// Copies the inherited objects among `needed`, and passes each outcome to `count`.
async fn copy_objects(
    store: &Store,
    prefix: &str,
    needed: BoxStream<'_, Result<Reference, ArchiveError>>,
    count: &(dyn Fn(Result<u64, ArchiveError>) -> Result<(), ArchiveError> + Sync),
) -> Result<(), ArchiveError> {
    let tails = Mutex::new(BTreeMap::<String, Vec<TailRange>>::new());
    let ranges = &tails;
    let copies = needed.try_for_each_concurrent(PARALLEL_COPIES, |object| async move {
        if store.owns(object.key()) {
            return Ok(());
        }
        match object {
            Reference::Manifest(object) => count(copy(store, prefix, &object).await),
            Reference::Chunk(chunk) => count(copy(store, prefix, &chunk.object).await),
            Reference::Tail(range) => {
                (ranges.lock().entry(range.key.clone()).or_default()).push(range);
                Ok(())
            }
        }
    });
    copies.await?;
    let tails = stream::iter(tails.into_inner()).map(Ok);
    let copies = tails.try_for_each_concurrent(PARALLEL_COPIES, |(from, ranges)| async move {
        count(copy_tail(store, prefix, &from, ranges).await)
    });
    copies.await
}

/// Copies an object unless an interrupted job has done so, and returns its size.
async fn copy(store: &Store, prefix: &str, object: &ObjectRef) -> Result<u64, ArchiveError> {
    let to = key(prefix, &object.key);
    match store.size(&to).await {
        Err(error) if error.kind == ErrorKind::Missing => {
            let copy = store.retry(|| store.copy(&object.key, &to, Some(object)));
            Ok(copy.await?.size)
        }
        found => found,
    }
}

/// A tail's copy can be checked only once it exists, so an earlier one is not trusted.
async fn copy_tail(
    store: &Store,
    prefix: &str,
    from: &str,
    ranges: Vec<TailRange>,
) -> Result<u64, ArchiveError> {
    let to = key(prefix, from);
    let copy = store.retry(|| store.copy(from, &to, None)).await?;
    for mut range in ranges {
        // The original comes first, so that an error names the object to put back.
        store.verify_tail(&range).await?;
        range.key.clone_from(&copy.key);
        store.verify_tail(&range).await?;
    }
    Ok(copy.size)
}
