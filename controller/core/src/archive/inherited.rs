//! Copies the objects of the clusters that this one was restored from into its own archive.
//!
//! The copies keep their keys, below `PREFIX/inherited/`. One metadata record then makes that the
//! URL of their source, so no manifest is rewritten.
//!
//! Invariant: the URL changes only after every needed object has been copied intact.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt, stream};
use kuorum_admin_api::ArchiveJob;
use kuorum_archive::{ArchiveError, ErrorKind, Store};
use kuorum_metadata::MetadataImage;
use kuorum_metadata::archive::{ObjectRef, TailRange};
use kuorum_protocol::TopicId;
use parking_lot::Mutex;

use super::job::Job;
use super::references::{self, Reference, unless_lasting};
use super::status::{Problem, ProblemKind};
use super::{Archive, thinning};

const PARALLEL_COPIES: usize = 4;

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
        // Copy the earlier clusters' restore points too. After the copy, restore points are looked
        // up only in this cluster's archive, so any point left behind would become unreachable.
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
            // Take a restore point that refers to the copied objects. If that fails, the next
            // scheduled restore point will refer to them.
            drop(self.create_point().await);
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

/// Copies objects from an earlier cluster's archive into this cluster's archive. Only the inherited
/// objects in `needed` are copied. The result of each copy is passed to `count`.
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
