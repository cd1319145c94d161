//! Reads a restore point for a restore, and looks for the objects that it needs.
//!
//! Invariant: an object counts as missing only if the store says so. Any other failure is an error.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use kuorum_archive::{ArchiveError, Entry, Point, PointRef, PointTopic, Store};
use kuorum_metadata::archive::{ObjectRef, PendingRestore};
use kuorum_protocol::Timestamp;
use kuorum_protocol::record::batches;
use kuorum_rules::restore::{ArchivedPartition, ArchivedTopic, SourcePoint};
use parking_lot::Mutex;

/// How many requests to the store run at once.
pub(crate) const CONCURRENT_REQUESTS: usize = 32;
/// How many missing objects are named per topic.
const MAX_NAMED: usize = 10;

type Result<T> = std::result::Result<T, ArchiveError>;

/// Reads a point and the metadata in it.
pub(crate) async fn read(store: &Store, listed: &PointRef) -> Result<(Point, SourcePoint)> {
    let (point, backup) = store.point_with_backup(listed).await?;
    let source = SourcePoint {
        id: point.id.to_string(),
        taken_at: point.id.taken_at(),
        image: backup.image,
    };
    Ok((point, source))
}

/// Returns what the archive holds of `topics`. It checks that objects exist, not their contents.
pub(crate) async fn survey(
    store: &Store,
    topics: &[PointTopic],
    taken_at: Timestamp,
) -> Result<Vec<ArchivedTopic>> {
    let survey = Survey {
        store: store.uncached(),
        losses: Mutex::default(),
    };
    let mut archived = Vec::from_iter(topics.iter().map(|topic| unchecked(topic, taken_at)));
    survey.tails(topics).await?;
    let mut starts = Vec::new();
    for (position, topic) in archived.iter_mut().enumerate() {
        for partition in &mut topic.partitions {
            starts.push(survey.start(position, partition));
        }
    }
    run_all(starts).await?;
    let mut walks = Vec::new();
    for (position, topic) in archived.iter().enumerate() {
        walks.extend(
            topic
                .partitions
                .iter()
                .map(|it| survey.chunks(position, it)),
        );
    }
    run_all(walks).await?;
    for (position, losses) in survey.losses.into_inner() {
        let (missing, more) = (
            &mut archived[position].missing,
            losses.len().saturating_sub(MAX_NAMED),
        );
        missing.extend(losses.into_iter().take(MAX_NAMED));
        missing.extend((more > 0).then(|| format!("{more} more objects are missing or damaged")));
    }
    Ok(archived)
}

fn unchecked(topic: &PointTopic, taken_at: Timestamp) -> ArchivedTopic {
    let partitions = topic.partitions.iter().map(|it| ArchivedPartition {
        log: it.remote.clone(),
        pending: PendingRestore {
            start: it.start,
            end: it.end,
            tails: it.tails.clone(),
        },
        ..ArchivedPartition::default()
    });
    let older = topic.partitions.iter().filter_map(|partition| {
        let (index, as_of) = (partition.index, partition.as_of?);
        Some(match as_of.0 {
            0 => format!("partition {index} had no leader, and no point has its records"),
            _ => {
                let seconds = taken_at.millis_since(as_of) / 1000;
                format!("partition {index} had no leader, and is {seconds} s older than the point")
            }
        })
    });
    ArchivedTopic {
        id: topic.id,
        partitions: partitions.collect(),
        notes: older.collect(),
        ..ArchivedTopic::default()
    }
}

async fn run_all(requests: Vec<impl Future<Output = Result<()>>>) -> Result<()> {
    let results = stream::iter(requests).buffer_unordered(CONCURRENT_REQUESTS);
    results.try_collect().await
}

struct Survey {
    store: Store,
    /// The missing or damaged objects, by the position of a topic that needs them.
    losses: Mutex<BTreeMap<usize, BTreeSet<String>>>,
}

impl Survey {
    /// Notes a loss and returns `None` for it.
    fn found<T>(&self, topic: usize, result: Result<T>) -> Result<Option<T>> {
        match result {
            Err(error) if error.is_loss() => {
                let mut losses = self.losses.lock();
                losses.entry(topic).or_default().insert(error.to_string());
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Looks for each tail once, however many partitions share it.
    async fn tails(&self, topics: &[PointTopic]) -> Result<()> {
        let mut users: BTreeMap<String, BTreeSet<usize>> = BTreeMap::new();
        for (position, topic) in topics.iter().enumerate() {
            let tails = topic.partitions.iter().flat_map(|it| &it.tails);
            for tail in tails.filter(|it| it.size > 0) {
                users.entry(tail.key.clone()).or_default().insert(position);
            }
        }
        let requests = Vec::from_iter(users.into_iter().map(|(key, topics)| async move {
            let size = self.store.size(&key).await;
            (topics.into_iter()).try_for_each(|topic| self.found(topic, size.clone()).map(drop))
        }));
        run_all(requests).await
    }

    async fn start(&self, topic: usize, partition: &mut ArchivedPartition) -> Result<()> {
        let measured = measure_start(&self.store, partition).await;
        self.found(topic, measured).map(drop)
    }

    async fn chunks(&self, topic: usize, partition: &ArchivedPartition) -> Result<()> {
        if let Some(head) = manifest_of(partition)
            && let Some(manifest) = self.found(topic, self.store.manifest(head).await)?
        {
            // A partition's chunks are spread over directories, one for each cluster that has
            // written chunks of the partition.
            let mut listings = BTreeMap::new();
            let mut walk = manifest.walk(&self.store);
            while let Some(entry) = walk.next().await {
                if let Some(Entry::Chunk(chunk)) = self.found(topic, entry)?
                    && chunk.end > partition.pending.start
                {
                    let key = &chunk.object.key;
                    let directory = key.rsplit_once('/').map_or("", |(directory, _)| directory);
                    if !listings.contains_key(directory) {
                        listings.insert(directory.to_owned(), self.sizes(directory).await?);
                    }
                    let size = listings[directory].get(key).copied();
                    self.found(topic, self.store.check_listed(&chunk.object, size))?;
                }
            }
        }
        Ok(())
    }

    async fn sizes(&self, directory: &str) -> Result<BTreeMap<String, u64>> {
        let listed = self.store.list(directory);
        (listed
            .map_ok(|object| (object.key, object.size))
            .try_collect())
        .await
    }
}

fn manifest_of(partition: &ArchivedPartition) -> Option<&ObjectRef> {
    partition.log.as_ref()?.manifest.as_ref()
}

/// Finds the age and size of what retention would delete first.
async fn measure_start(store: &Store, partition: &mut ArchivedPartition) -> Result<()> {
    let tails = &partition.pending.tails;
    partition.later_bytes = tails.iter().map(|it| it.size).sum();
    let first_tail = tails.iter().find(|it| it.size > 0);
    if let Some(head) = manifest_of(partition) {
        store.manifest(head).await?;
        if let Some(log) = &partition.log
            && let Some(summary) = log.summary
        {
            partition.first_time = summary.first_newest.known();
            partition.later_bytes += log.bytes.saturating_sub(summary.first_bytes);
        }
    } else if let Some(tail) = first_tail
        && let Some(first) = store.read_tail(tail).try_next().await?
    {
        let first = batches(&first).map_while(|batch| batch.ok());
        partition.first_time = first.filter_map(|it| it.max_timestamp().known()).max();
    }
    Ok(())
}
