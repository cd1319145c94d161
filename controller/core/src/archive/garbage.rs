//! Garbage collection for the archive. It deletes expired restore points and unreferenced objects,
//! and tracks needed objects that have been lost.
//!
//! Invariant: an object is deleted only after it has been unreferenced for a day. The day is
//! measured by counting garbage collection passes, which the monotonic clock schedules, so a jump
//! of the wall clock cannot shorten it. A pass is counted only if it began with up-to-date metadata
//! and could read every manifest and restore point.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::stream::BoxStream;
use kuorum_archive::{ArchiveError, Listed, PointRef, Store, created_at};
use kuorum_metadata::MetadataImage;
use kuorum_protocol::Timestamp;
use kuorum_protocol::crc::crc32c;

use super::references::{self, KeyHash, hash, unless_lasting};
use super::status::{MAX_PROBLEMS, Problem, Task, object_name};
use super::{Archive, inherited, thinning};

const PASS_INTERVAL: Duration = Duration::from_secs(6 * 3600);
/// While passes find a problem, the least delay between them doubles from this.
const MIN_BACKOFF: Duration = Duration::from_secs(10);
/// The first pass may see an upload that is committed later. From the second to this one is a day.
const PASSES: u8 = 6;
/// How long the partial files of killed writers stay in a directory.
const UNFINISHED_MS: i64 = 24 * 3_600_000;
const PARALLEL_DELETES: usize = 16;

/// For each unreferenced object, the number of consecutive passes that found it so. It is kept in
/// the store, so that a change of controller does not start the day again.
#[derive(Debug, Default, PartialEq, Eq)]
struct Counts(BTreeMap<KeyHash, u8>);

pub(super) async fn run(archive: &Archive) {
    let now = || archive.clock.now().monotonic;
    let (mut backoff, mut not_before) = (Duration::ZERO, now());
    loop {
        let delay = archive.round_delay(Task::Collection);
        tokio::select! {
            biased;
            () = archive.clock.sleep(delay) => {
                archive.status.lock().since_collection_ms += delay.as_millis() as u64;
            }
            () = archive.verified.notified() => not_before = now(),
        }
        let status = archive.status();
        let is_due = Duration::from_millis(status.since_collection_ms) >= PASS_INTERVAL;
        let can_run = now() >= not_before && status.first_problem(Task::StoreCheck).is_none();
        if can_run && (is_due || status.needs_another_pass()) {
            drop(archive.pass(is_due).await);
            backoff = match archive.status().needs_another_pass() {
                true => (2 * backoff).clamp(MIN_BACKOFF, PASS_INTERVAL),
                false => Duration::ZERO,
            };
            not_before = now() + backoff;
        }
        // The store check reports a store that refuses this.
        drop(archive.save_notes().await);
    }
}

impl Archive {
    /// Runs one pass, which stands for six hours.
    pub async fn collect_garbage(&self) -> Result<(), String> {
        self.pass(true).await
    }

    /// A pass that is not due only finds out whether an earlier problem remains.
    async fn pass(&self, is_due: bool) -> Result<(), String> {
        let (store, prefix) = (self.store().uncached(), self.prefix());
        let suspects = BTreeSet::from_iter(self.status().damage.into_keys());
        let mut problems = Vec::new();
        let steps = async {
            let image = self.image_for_deleting().await?;
            let counts = mark(&store, &prefix, &image, is_due, &suspects, &mut problems).await?;
            self.status.lock().damage.retain(|name, _| {
                !suspects.contains(name) || problems.iter().any(|it| it.is_loss_of(name))
            });
            self.status.lock().add_damage(problems.clone());
            self.image_for_deleting().await?;
            if is_due {
                // Saved before the counts, so that no successor counts the same hours again.
                self.status.lock().since_collection_ms = 0;
                self.save_notes().await?;
            }
            sweep(&store, &prefix, &counts, &|| self.check_active()).await?;
            let before = Timestamp(self.clock.earliest_now().wall.0 - UNFINISHED_MS);
            store.remove_unfinished(before).await.map_err(Problem::from)
        };
        let result: Result<u64, Problem> = steps.await;
        problems.extend(result.clone().err());
        // `moved_from` is set when the archive moves, and forces garbage collection passes until
        // one pass has checked every object at the new location. A lost manifest ends a pass early,
        // but clear `moved_from` in that case too. The loss is recorded as damage, which also
        // forces further passes.
        if result.is_ok() || problems.iter().any(|problem| problem.object.is_some()) {
            self.status.lock().moved_from = None;
        }
        let others = self.status.lock().add_damage(problems.clone());
        self.status.lock().report(Task::Collection, others);
        self.reupload(&problems).await;
        result.map(drop).map_err(|it| it.text)
    }
}

/// Returns the counts after this pass, and adds the needed objects that are missing to `lost`.
/// Those that `suspects` names are read, and added if they are still damaged.
async fn mark(
    store: &Store,
    prefix: &str,
    image: &MetadataImage,
    is_due: bool,
    suspects: &BTreeSet<String>,
    lost: &mut Vec<Problem>,
) -> Result<Counts, ArchiveError> {
    let mut unreferenced = HashSet::new();
    let mut listed = store.list(prefix);
    while let Some(object) = listed.try_next().await? {
        // Only names that this program gives have a creation time.
        if created_at(&object.key).is_some() {
            unreferenced.insert(hash(&object.key));
        }
    }
    let mut of_sources = HashSet::new();
    for source in image.archive_sources().into_keys() {
        // A source that nothing needs may be gone. Otherwise the lookups below fail too.
        let mut listed = store.list(&source);
        while let Ok(Some(object)) = listed.try_next().await {
            of_sources.insert(hash(&object.key));
        }
    }
    let is_suspect = |key: &str| suspects.contains(object_name(key));
    let points = thinning::retained(&store.points(prefix).await?, image);
    for point in &points {
        unreferenced.remove(&hash(&point.key));
    }
    // Restore points that were copied from an earlier cluster are older than all of this cluster's
    // own points. So once this cluster's first point (sequence 1) has expired, the copied points
    // have expired too. Keep the copied points only until then.
    let has_first = points.first().is_none_or(|point| point.id.sequence() == 1);
    let mut foreign = dependants(store, prefix, image).await?;
    for source in inherited::copied(image, prefix)
        .keys()
        .filter(|_| has_first)
    {
        foreign.extend(store.points(source).await?);
    }
    let mut keep = |key: &str| {
        unreferenced.remove(&hash(key));
        unreferenced.remove(&hash(&inherited::key(prefix, key)));
    };
    foreign.iter().for_each(|point| keep(&point.key));
    let mut held = references::foreign(store, foreign, &|_| false);
    while let Some(reference) = held.try_next().await? {
        keep(reference.key());
    }
    let mut needed = references::all(store, Some(image), points, &is_suspect);
    while let Some(reference) = needed.try_next().await? {
        let key = reference.key();
        let is_listed = if store.owns(key) {
            unreferenced.remove(&hash(key))
        } else {
            unreferenced.remove(&hash(&inherited::key(prefix, key)));
            of_sources.contains(&hash(key))
        };
        let checked = if is_suspect(key) && !lost.iter().any(|it| it.is_loss_of(key)) {
            reference.verify(store).await
        } else if !is_listed && !is_suspect(key) && lost.len() < MAX_PROBLEMS {
            // It may have been written since the listing.
            store.size(key).await.map(drop)
        } else {
            continue;
        };
        match checked {
            Err(error) if error.is_lasting() => lost.push(Problem::unreadable(&error)),
            checked => checked?,
        }
    }
    let before = match store.get_unchecked(&Counts::key(prefix)).await {
        Err(error) if error.is_loss() => None,
        read => Counts::decode(&read?),
    };
    Ok(before.unwrap_or_default().after_pass(unreferenced, is_due))
}

/// Returns the newest restore point of each cluster that depends on this cluster's archive. Such a
/// cluster uses the same archive URL, was restored from this cluster, and still reads this
/// cluster's objects.
async fn dependants(
    store: &Store,
    prefix: &str,
    image: &MetadataImage,
) -> Result<Vec<PointRef>, ArchiveError> {
    let mut found = Vec::new();
    // The store's credentials may be restricted to this cluster's prefix, so a permanent failure to
    // list the other prefixes is ignored.
    for other in unless_lasting(store.prefixes().await)?.unwrap_or_default() {
        if other == prefix || image.archive_location(&other).is_some() {
            continue;
        }
        let points = unless_lasting(store.points(&other).await)?;
        if let Some(newest) = points.and_then(|mut points| points.pop())
            && let Some((_, backup)) = unless_lasting(store.point_with_backup(&newest).await)?
            && backup.image.archive_location(prefix).is_some()
            && !inherited::copied(&backup.image, &other).contains_key(prefix)
        {
            found.push(newest);
        }
    }
    Ok(found)
}

/// Stores the counts, and deletes the expired objects for as long as `check_active` passes.
async fn sweep(
    store: &Store,
    prefix: &str,
    counts: &Counts,
    check_active: &(dyn Fn() -> Result<(), Problem> + Sync),
) -> Result<(), Problem> {
    store.put(&Counts::key(prefix), counts.encode()).await?;
    // Delete the restore points before the objects that they refer to. If the deletion is
    // interrupted, every remaining restore point then still has all of its objects.
    let points = store.list(&format!("{prefix}/points"));
    delete_expired(store, points, counts, check_active).await?;
    delete_expired(store, store.list(prefix), counts, check_active).await
}

async fn delete_expired(
    store: &Store,
    listed: BoxStream<'static, Result<Listed, ArchiveError>>,
    counts: &Counts,
    check_active: &(dyn Fn() -> Result<(), Problem> + Sync),
) -> Result<(), Problem> {
    let listed = listed.err_into::<Problem>();
    let deleted = listed.try_for_each_concurrent(PARALLEL_DELETES, |object| async move {
        if counts.has_expired(&object.key) {
            check_active()?;
            store.delete(&object.key).await?;
        }
        Ok(())
    });
    deleted.await
}

impl Counts {
    fn key(prefix: &str) -> String {
        format!("{prefix}/garbage")
    }

    fn after_pass(&self, unreferenced: HashSet<KeyHash>, is_due: bool) -> Self {
        let next = |key| {
            let count = self.0.get(&key).copied().unwrap_or(0);
            (key, count.saturating_add(is_due.into()))
        };
        Self(unreferenced.into_iter().map(next).collect())
    }

    #[cfg_attr(feature = "mutations", without(
        ArchiveCollectsAtOnce => self.0.contains_key(&hash(key))
    ))]
    fn has_expired(&self, key: &str) -> bool {
        self.0.get(&hash(key)).is_some_and(|it| *it >= PASSES)
    }

    /// Each hash is followed by its count, and the whole by its CRC-32C.
    fn encode(&self) -> Bytes {
        let mut bytes = Vec::new();
        for (key, count) in &self.0 {
            bytes.extend(key);
            bytes.push(*count);
        }
        bytes.extend(crc32c(&bytes).to_be_bytes());
        bytes.into()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (body, crc) = bytes.split_last_chunk()?;
        let rows = body.as_chunks::<17>().0.iter();
        let rows = rows.map(|[key @ .., count]| (*key, *count));
        (crc32c(body) == u32::from_be_bytes(*crc)).then(|| Self(rows.collect()))
    }
}

#[cfg(test)]
mod tests;
