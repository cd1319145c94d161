//! One attempt to take a restore point.
//!
//! Invariant: the point is written last, after every object that it refers to.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use kuorum_archive::{Point, PointId, PointReason, PointSummary, Store};
use kuorum_metadata::backup::Backup;
use kuorum_metadata::image::configs::TRANSACTION_STATE;
use kuorum_metadata::rpc::archive_points::{
    AttemptId, PATH_POINT, PointRequest, Step, StepReply, UploadedPartition, WantedPartition,
};
use kuorum_metadata::{MetadataImage, MetadataRecord};
use kuorum_protocol::{BrokerId, LeaderEpoch, PartitionIndex};
use tokio::time::{Instant, timeout};

use super::rules::{self, Contents, Older, Tails};
use crate::archive::Archive;

/// Longer than the longest pause, and than a broker's own waits in one step.
const STEP_TIMEOUT: Duration = Duration::from_secs(8);
const CANCEL_TIMEOUT: Duration = Duration::from_millis(500);
/// Garbage collection relies on uploads being referenced within an hour.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(45 * 60);

pub(super) struct Attempt<'a> {
    pub archive: &'a Archive,
    pub store: &'a Store,
    pub id: AttemptId,
    /// The point's sequence number.
    pub sequence: u64,
    pub is_requested: bool,
    pub previous: Arc<Tails>,
    pub pause_limit: Duration,
    /// How long commits were paused, if the attempt got that far.
    pub paused_for: Option<Duration>,
}

impl Attempt<'_> {
    /// Returns the written point, and its tails.
    pub async fn run(&mut self) -> Result<(PointSummary, Tails), String> {
        let before = self.archive.quorum.image();
        let image = Arc::clone(&before);
        let wanted = compute(move || rules::wanted(&image, &Tails::new())).await?;
        let brokers: Vec<BrokerId> = wanted.into_keys().collect();
        let taken = timeout(ATTEMPT_TIMEOUT, Box::pin(self.take(before, &brokers))).await;
        let taken = taken.unwrap_or_else(|_| Err("the upload took too long".to_owned()));
        if taken.is_err() {
            // A broker that misses this abandons the attempt on its own.
            let cancelled = join_all(brokers.iter().map(|id| self.send(*id, Step::Cancel)));
            drop(timeout(CANCEL_TIMEOUT, cancelled).await);
        }
        taken
    }

    async fn take(
        &mut self,
        before: Arc<MetadataImage>,
        brokers: &[BrokerId],
    ) -> Result<(PointSummary, Tails), String> {
        let Archive { quorum, clock, .. } = self.archive;
        let begin = Step::Begin {
            metadata_offset: before.offset(),
            excluded: rules::excluded(&before),
        };
        let sent = Instant::now();
        self.send_all(brokers, &begin).await?;
        self.pause_limit = rules::fit_pause_limit(self.pause_limit, sent.elapsed());

        let (taken_at, began) = (clock.wall(), Instant::now());
        let paused = self.cut(brokers).await;
        self.paused_for = Some(began.elapsed());
        let paused = paused?;

        // Deposed leaders and coordinators do not know it, and neither would a deposed controller.
        if !matches!(
            timeout(STEP_TIMEOUT, quorum.read_barrier()).await,
            Ok(Ok(()))
        ) {
            return Err("the quorum did not confirm the active controller".to_owned());
        }
        let image = quorum.image();
        let (after, previous) = (Arc::clone(&image), Arc::clone(&self.previous));
        let wanted = compute(move || {
            rules::check_pause(&before, &after, &paused)?;
            rules::wanted(&after, &previous)
        });
        let mut wanted = wanted.await?;
        let older = self.older_partitions(&image, brokers).await?;
        for broker in brokers {
            wanted.entry(*broker).or_default();
        }
        let uploads = wanted
            .into_iter()
            .map(|(id, it)| self.upload(id, image.offset(), it));
        let uploaded = try_join_all(uploads).await?;

        let (id, is_requested) = (PointId::new(taken_at, self.sequence), self.is_requested);
        let backup = Backup {
            cluster_id: quorum.identity().cluster_id.clone(),
            taken_at,
            image: MetadataImage::clone(&image),
        };
        let (latest, previous) = (quorum.image(), Arc::clone(&self.previous));
        let built = compute(move || {
            let uploaded = uploaded.into_iter().flatten();
            let contents = rules::assemble(&image, &latest, &previous, older, uploaded)?;
            Ok(build(id, is_requested, backup, contents))
        });
        let (point, tails) = built.await?;
        self.store
            .write_point(&point)
            .await
            .map_err(|error| error.to_string())?;
        Ok((point.summary(), tails))
    }

    /// Returns the last archived contents of the offline partitions. Fails if a transaction may
    /// have written to one of those partitions after it was last archived, because the restore
    /// point would then contain only part of that transaction.
    async fn older_partitions(
        &self,
        image: &MetadataImage,
        brokers: &[BrokerId],
    ) -> Result<Older, String> {
        let offline = rules::offline(image);
        let Some(((_, index), name)) = offline.first_key_value() else {
            return Ok(Older::new());
        };
        let topics = offline.values().cloned().collect();
        let mut unused = BTreeSet::new();
        for reply in self
            .send_all(brokers, &Step::CheckUnused { topics })
            .await?
        {
            if let StepReply::Unused(coordinators) = reply {
                unused.extend(coordinators);
            }
        }
        rules::check_pause(image, image, &unused).map_err(|_| {
            format!("{name}-{index} has no leader, and transactions have used an offline topic")
        })?;
        let newest = async {
            match self.store.points(&self.archive.prefix()).await?.last() {
                Some(listed) => self.store.point(listed).await.map(Some),
                None => Ok(None),
            }
        };
        let newest = newest.await.map_err(|error| error.to_string())?;
        Ok(rules::last_contents(image, &offline, newest.as_ref()))
    }

    /// Has the leaders record their ends. Returns the coordinators that were paused throughout.
    async fn cut(
        &self,
        brokers: &[BrokerId],
    ) -> Result<BTreeSet<(PartitionIndex, LeaderEpoch)>, String> {
        let limit = self.pause_limit;
        self.send_all(brokers, &Step::Pause { limit }).await?;
        for step in rules::cut_order() {
            self.send_all(brokers, &step).await?;
        }
        let mut paused = BTreeSet::new();
        for reply in self.send_all(brokers, &Step::Resume).await? {
            if let StepReply::Resumed(coordinators) = reply {
                paused.extend(coordinators);
            }
        }
        Ok(paused)
    }

    async fn upload(
        &self,
        broker: BrokerId,
        metadata_offset: i64,
        partitions: Vec<WantedPartition>,
    ) -> Result<Vec<UploadedPartition>, String> {
        self.send(
            broker,
            Step::Upload {
                metadata_offset,
                partitions,
            },
        )
        .await?;
        loop {
            if let StepReply::Uploaded(partitions) = self.send(broker, Step::Poll).await? {
                return Ok(partitions);
            }
        }
    }

    async fn send_all(&self, brokers: &[BrokerId], step: &Step) -> Result<Vec<StepReply>, String> {
        try_join_all(brokers.iter().map(|id| self.send(*id, step.clone()))).await
    }

    async fn send(&self, id: BrokerId, step: Step) -> Result<StepReply, String> {
        let Archive {
            quorum,
            broker_client,
            ..
        } = self.archive;
        let broker = quorum.image().broker(id).cloned();
        let broker = broker.ok_or_else(|| format!("broker {id} was unregistered"))?;
        let request = PointRequest {
            attempt: self.id,
            step,
        };
        let cluster_id = &quorum.identity().cluster_id;
        broker_client
            .point_request(&broker, cluster_id, PATH_POINT, &request, STEP_TIMEOUT)
            .await
    }
}

fn build(
    id: PointId,
    is_requested: bool,
    mut backup: Backup,
    contents: Contents,
) -> (Point, Tails) {
    let image = &mut backup.image;
    for topic_id in contents.deleted {
        image.apply_records(image.offset(), &[MetadataRecord::RemoveTopic { topic_id }]);
    }
    let mut excluded = rules::excluded(image);
    excluded.remove(TRANSACTION_STATE);
    let point = Point {
        id,
        reason: match (contents.complete.is_empty(), is_requested) {
            (false, _) => PointReason::Deletion,
            (true, true) => PointReason::Requested,
            (true, false) => PointReason::Interval,
        },
        backup: backup.encode().into(),
        topics: contents.topics,
        excluded: excluded.into_iter().collect(),
        deleting: contents.complete,
    };
    (point, contents.tails)
}

/// Runs work that grows with the number of partitions off the runtime's workers.
async fn compute<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| error.to_string())?
}
