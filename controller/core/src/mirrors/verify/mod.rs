//! Reads a mirror's partitions from both clusters and compares them.
//!
//! Invariant: a request works for a bounded time, and only a bounded number in a row make no
//! progress. A request that continues at the returned position neither skips nor repeats an offset.

mod compare;
mod offsets;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use kuorum_admin_api::{DifferenceKind, MirrorProblem, MirrorVerification, PartitionVerification};
use kuorum_metadata::MetadataImage;
use kuorum_metadata::image::{MirrorPhase, MirrorTopicImage};
use kuorum_metadata::mirror::{MirrorLink, RETENTION_SETTINGS, StopReason};
use kuorum_metadata::rpc::mirror_sync::ReadBatches;
use kuorum_protocol::{Offset, PartitionIndex};
use kuorum_transport::Instant;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::follower::{is_expected_here, is_same_topic};
use super::retention::{self, KEEPS_LESS, Retention};
use super::source::Listing;
use super::{Mirrors, Source, SourceError, share_settings};
use compare::{Aborted, Comparison, Extent, Side, Step};

/// After this long, a request returns what it has compared.
const WORK_TIME: Duration = Duration::from_secs(3);
/// How long offsets and ACLs may take to arrive before they count as different: two passes.
const SETTLE_TIME: Duration = Duration::from_secs(12);
const SETTLE_INTERVAL: Duration = Duration::from_secs(1);
const FETCH_BYTES: i32 = 1024 * 1024;
/// How many requests in a row may read nothing from the source, which is five minutes under a quota.
const MAX_STALLS: u32 = 100;

/// Where a comparison continues.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    topic: String,
    partition: PartitionIndex,
    /// What is left of a partition that has been started. The end stays as it was then, so that the
    /// comparison finishes even while producers write.
    rest: Option<(Offset, Offset)>,
    /// The state of that partition's comparison.
    #[serde(default)]
    aborted: Vec<Aborted>,
    /// How many requests in a row made no progress.
    #[serde(default)]
    stalls: u32,
    /// Whether only the settings, offsets and ACLs are left.
    #[serde(default)]
    has_all_records: bool,
}

#[derive(Clone, Debug, Error)]
pub enum VerifyError {
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error("the mirror has no topic {0}")]
    UnknownTopic(String),
    /// This cluster cannot provide its side at the moment.
    #[error("{0}")]
    Unavailable(String),
}

impl Mirrors {
    /// Compares `topics`, or all of the mirror's, starting at `from`. Returns the results, and the
    /// position at which to continue if there is more.
    ///
    /// # Errors
    /// If a topic is not the mirror's, or one of the sides cannot be read.
    pub async fn verify(
        &self,
        link: &MirrorLink,
        topics: Option<&[String]>,
        from: Position,
    ) -> Result<(MirrorVerification, Option<Position>), VerifyError> {
        let source = Source::of(link, &self.clock)?;
        let (listing, image) = (source.topics(false).await?, self.quorum.image());
        let ours = image.topics_of_mirror(&link.name);
        let ours: BTreeSet<String> = ours.map(|(it, _)| it.name.to_string()).collect();
        // A selected topic that the mirror has not created is compared too: all of it is missing.
        let is_selected = |name: &&String| is_expected_here(link, name);
        let mut names: BTreeSet<String> = listing
            .keys()
            .filter(is_selected)
            .chain(&ours)
            .cloned()
            .collect();
        if let Some(chosen) = topics {
            if let Some(unknown) = chosen.iter().find(|name| !names.contains(*name)) {
                return Err(VerifyError::UnknownTopic(unknown.clone()));
            }
            names = chosen.iter().cloned().collect();
        }

        let refused = self
            .report(&link.name)
            .unwrap_or_default()
            .skipped
            .into_iter();
        let refused = refused.filter(|(name, _)| names.contains(name));
        let mut skipped: BTreeMap<_, _> = refused
            .map(|(name, why)| (name, ("TOPIC_NOT_COPIED", why.message)))
            .collect();
        for name in names
            .difference(&ours)
            .filter(|it| image.topic(it).is_some())
        {
            let why = "it is not copied, because a local topic has its name".to_owned();
            skipped.insert(name.clone(), ("TOPIC_EXISTS", why));
        }
        let mut run = Run {
            mirrors: self,
            link,
            source,
            listing,
            image: &image,
            skipped,
            deadline: Instant::now() + WORK_TIME,
            position: from,
            results: Vec::new(),
        };
        if run.position.has_all_records {
            return Ok((Box::pin(run.metadata(&names)).await?, None));
        }
        run.records(&names).await?;
        let page = MirrorVerification {
            partitions: run.results,
            ..MirrorVerification::default()
        };
        Ok((page, Some(run.position)))
    }
}

fn problem(code: &str, topic: Option<&str>, message: String) -> MirrorProblem {
    MirrorProblem {
        code: code.to_owned(),
        topic: topic.map(str::to_owned),
        partition: None,
        message,
    }
}

/// The work of one request.
struct Run<'a> {
    mirrors: &'a Mirrors,
    link: &'a MirrorLink,
    source: Source,
    listing: Listing,
    image: &'a MetadataImage,
    /// The selected topics that cannot be copied, each with a problem's code and the cause.
    skipped: BTreeMap<String, (&'static str, String)>,
    deadline: Instant,
    position: Position,
    results: Vec<PartitionVerification>,
}

impl Run<'_> {
    fn is_out_of_time(&self) -> bool {
        !self.results.is_empty() && Instant::now() >= self.deadline
    }

    /// Returns the state of a topic, if this mirror created it.
    fn mirrored(&self, name: &str) -> Option<&MirrorTopicImage> {
        let mirrored = self.image.mirror_topic(self.image.topic(name)?.id)?;
        (mirrored.mirror == self.link.name).then_some(&**mirrored)
    }

    /// Compares records until the time is up.
    async fn records(&mut self, names: &BTreeSet<String>) -> Result<(), VerifyError> {
        for name in names.range(self.position.topic.clone()..) {
            if *name != self.position.topic {
                self.position = Position {
                    topic: name.clone(),
                    ..Position::default()
                };
            }
            match self.topic().await {
                Ok(true) => continue,
                // The next request reads the offsets and leaders anew, which clears most errors. If
                // it does not, that request reports the error.
                _ if !self.results.is_empty() => self.position.stalls = 0,
                Err(error) => return Err(error),
                Ok(false) if self.position.stalls < MAX_STALLS => self.position.stalls += 1,
                Ok(false) => {
                    let why =
                        format!("it keeps withholding the records of {name}; raise its quota");
                    return Err(SourceError::Failed(why).into());
                }
            }
            return Ok(());
        }
        self.position.has_all_records = true;
        Ok(())
    }

    /// Names the skipped topics, and compares the retention, offsets and ACLs that follow the source.
    async fn metadata(&self, names: &BTreeSet<String>) -> Result<MirrorVerification, VerifyError> {
        let (mirrors, source, link) = (self.mirrors, &self.source, self.link);
        let mut page = MirrorVerification::default();
        for (name, (code, why)) in &self.skipped {
            page.problems
                .push(problem(code, Some(name), format!("{name}: {why}")));
        }
        let mut following = Vec::from_iter(names.iter().cloned());
        following.retain(|name| {
            self.listing.contains_key(name)
                && self.mirrored(name).is_some_and(|it| it.is_following())
        });
        if link.own_retention {
            for (name, settings) in source
                .settings(&following, Some(&RETENTION_SETTINGS))
                .await?
            {
                let less =
                    retention::by_settings(self.image, &name, Retention::of_source(&settings?));
                page.problems
                    .extend(less.map(|it| problem(KEEPS_LESS, Some(&name), it.message)));
            }
        }
        let deadline = Instant::now() + SETTLE_TIME;
        let (offsets, acls);
        ((page.groups, offsets), (page.acls, acls)) = tokio::try_join!(
            offsets::compare(mirrors, source, link, &following, deadline),
            self.acls(deadline)
        )?;
        for (code, messages) in [("OFFSETS_DIFFER", offsets), ("ACLS_DIFFER", acls)] {
            page.problems
                .extend(messages.into_iter().map(|it| problem(code, None, it)));
        }
        let reported = mirrors.report(&link.name).unwrap_or_default().problems;
        for it in reported
            .into_iter()
            .filter(|it| it.code == share_settings::NOT_COPIED)
        {
            page.problems.push(problem(it.code, None, it.message));
        }
        page.warnings = offsets::only_here(mirrors, source, link, &following).await?;
        Ok(page)
    }

    /// Returns how many ACLs follow the source, and a message for each that differs from now until
    /// `deadline`.
    async fn acls(&self, deadline: Instant) -> Result<(usize, Vec<String>), VerifyError> {
        let mut earlier: Option<BTreeSet<String>> = None;
        loop {
            let found = self.mirrors.compare_acls(&self.source, self.link).await?;
            let mut messages = BTreeSet::new();
            for (side, acls) in [("at the source", found.missing), ("here", found.extra)] {
                messages.extend(acls.iter().map(|acl| format!("only {side}: {acl}")));
            }
            messages.retain(|it| earlier.as_ref().is_none_or(|all| all.contains(it)));
            if messages.is_empty() || Instant::now() >= deadline {
                return Ok((found.compared, Vec::from_iter(messages)));
            }
            earlier = Some(messages);
            self.mirrors.clock.sleep(SETTLE_INTERVAL).await;
        }
    }

    /// Compares the rest of the current topic. Returns whether it got to the end.
    async fn topic(&mut self) -> Result<bool, VerifyError> {
        if self.is_out_of_time() {
            return Ok(false);
        }
        let extents = Box::pin(self.extents()).await?;
        let first = usize::try_from(self.position.partition).unwrap_or(usize::MAX);
        for (extent, is_at_source) in extents.iter().skip(first) {
            if self.is_out_of_time() {
                return Ok(false);
            }
            let Position {
                topic,
                partition,
                rest,
                aborted,
                ..
            } = &self.position.clone();
            let (start, end) = rest.unwrap_or((extent.start(), extent.end()));
            let aborted = if rest.is_some() {
                aborted
            } else {
                &extent.aborted
            };
            let mut comparison = Comparison::new(topic, *partition, start, aborted.clone());
            let result = if *is_at_source {
                Box::pin(self.partition(extent, &mut comparison, end)).await
            } else {
                comparison.skip((start < end).then_some(DifferenceKind::SourceGone), end);
                Ok(())
            };
            let reached = comparison.position();
            if reached >= end {
                comparison.report_undecided();
            }
            self.position.aborted = std::mem::take(&mut comparison.aborted);
            if reached > start || reached >= end {
                self.results.push(comparison.finish());
            }
            if reached < end {
                self.position.rest = (reached > start).then_some((reached, end)).or(*rest);
                return result.map(|()| false);
            }
            self.position.partition += 1;
            self.position.rest = None;
        }
        Ok(true)
    }

    /// Returns the extent of each partition of the current topic, and whether the source has it.
    async fn extents(&self) -> Result<Vec<(Extent, bool)>, VerifyError> {
        let (name, names) = (
            &self.position.topic,
            std::slice::from_ref(&self.position.topic),
        );
        // The mirror is asked first. Otherwise it could seem to have more than the source.
        let mut extents = self.mirror_extents().await?;
        let starts = self.source.start_offsets(names).await?.remove(name);
        let ends = self.source.high_watermarks(names).await?.remove(name);
        let mirrored = self.mirrored(name);
        let is_same = |id| mirrored.is_none_or(|it| is_same_topic(it.source_topic_id, id));
        let Some(((_, starts), (_, ends))) = starts.zip(ends).filter(|(_, (id, _))| is_same(*id))
        else {
            return Ok(extents.into_iter().map(|extent| (extent, false)).collect());
        };
        let retention = match mirrored {
            Some(_) => {
                let mut all = self
                    .source
                    .settings(names, Some(&RETENTION_SETTINGS))
                    .await?;
                Retention::of_source(&all.remove(name).transpose()?.unwrap_or_default())
            }
            None => Retention::default(),
        };
        let absent = Extent {
            is_rest_unread: self.skipped.contains_key(name),
            is_final: mirrored.map_or(self.link.ended.is_some(), |it| !it.is_following()),
            ..Extent::default()
        };
        let count = starts.len().min(ends.len());
        extents.resize(extents.len().max(count), absent);
        for (extent, (start, end)) in extents.iter_mut().zip(starts.into_iter().zip(ends)) {
            extent.source = start..end;
            extent.is_source_compacted = retention.compacts;
        }
        if extents.iter().any(|it| it.mirror.start > it.source.start) {
            let expired = (self.mirrors).expired_until(&self.source, self.image, name, retention);
            let expired = expired.await?;
            for (index, extent) in (0..).zip(&mut extents) {
                extent.expired_until = expired.get(&index).copied().unwrap_or_default();
            }
        }
        let extents = extents.into_iter().enumerate();
        Ok(extents
            .map(|(index, extent)| (extent, index < count))
            .collect())
    }

    async fn mirror_extents(&self) -> Result<Vec<Extent>, VerifyError> {
        let (image, name) = (self.image, &self.position.topic);
        let Some((topic, mirrored)) = image.topic(name).zip(self.mirrored(name)) else {
            return Ok(Vec::new());
        };
        // Partitions that were added here after a switch hold nothing from the source.
        let was_copied =
            |index: &i32| mirrored.is_following() || mirrored.switch_epoch(*index).is_some();
        let partitions: Vec<_> = topic
            .partitions
            .keys()
            .copied()
            .filter(was_copied)
            .collect();
        let survey = self
            .mirrors
            .broker_client
            .survey(image, topic.id, &partitions)
            .await;
        let is_mirror_compacted = image.effective_topic_config(name).cleanup_policy.compact;
        let extent = |index: PartitionIndex| {
            let unavailable = |why| VerifyError::Unavailable(format!("{name}-{index} {why}"));
            let report = survey.reports.get(&index).filter(|(_, age)| age.is_none());
            let held = report.and_then(|(it, _)| it.log_start_offset.zip(it.high_watermark));
            let (start, end) = held.ok_or_else(|| unavailable("has no leader that answers"))?;
            let phase = mirrored.phase(index);
            if matches!(phase, MirrorPhase::Opening { .. }) {
                return Err(unavailable("is still being opened for writing"));
            }
            let end = mirrored
                .opened(index)
                .map_or(end, |it| it.end_offset.0.min(end));
            let aborted = mirrored
                .opened(index)
                .into_iter()
                .flat_map(|it| &it.aborted);
            let stop = mirrored.stop(index).map(|it| it.reason);
            Ok(Extent {
                mirror: Offset(start.min(end))..Offset(end),
                is_final: phase != MirrorPhase::Following,
                is_mirror_compacted,
                is_rest_unread: stop == Some(StopReason::OldMessageFormat),
                aborted: aborted.map(Aborted::from).collect(),
                ..Extent::default()
            })
        };
        partitions.into_iter().map(extent).collect()
    }

    /// Advances the comparison towards `end`, until the time is up.
    async fn partition(
        &self,
        extent: &Extent,
        comparison: &mut Comparison,
        end: Offset,
    ) -> Result<(), VerifyError> {
        while comparison.position() < end {
            let at = comparison.position();
            let (step, until) = extent.step(at);
            let until = until.min(end);
            let (mut source, mut mirror) = match step {
                Step::Skip(kind) => {
                    comparison.skip(kind, until);
                    continue;
                }
                Step::Read { source, mirror } => {
                    let side = |is_read| Side::at(if is_read { at } else { until });
                    (side(source), side(mirror))
                }
            };
            while comparison.position() < until {
                let at = comparison.position();
                (source, mirror) = tokio::try_join!(
                    self.read_source(source, at, until),
                    self.read_mirror(mirror, at, until)
                )?;
                comparison.compare(extent, &mut source, &mut mirror);
                if comparison.position() == at || Instant::now() >= self.deadline {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Reads more from the source, unless it has been read beyond `at` already. Under a quota, it
    /// may read nothing.
    async fn read_source(
        &self,
        mut side: Side,
        at: Offset,
        until: Offset,
    ) -> Result<Side, VerifyError> {
        let Position {
            topic, partition, ..
        } = &self.position;
        let leaders = self.listing.get(topic).map(|it| it.leaders.as_slice());
        let leader = leaders
            .and_then(|it| it.get(*partition as usize))
            .map_or(-1, |it| *it);
        if side.read_until > at {
            return Ok(side);
        }
        // Kafka withholds a whole response that exceeds the quota, so a smaller one may pass.
        let max_bytes = FETCH_BYTES >> self.position.stalls.min(10);
        let fetch = (self.source).fetch(leader, topic, *partition, at, max_bytes, self.deadline);
        let Some(bytes) = fetch.await? else {
            return Ok(side);
        };
        let failed = |why| SourceError::Failed(format!("{topic}-{partition}: {why}"));
        side = decode(side, bytes, until).await.map_err(failed)?;
        if side.read_until <= at {
            let why = format!("it returns no records for {topic}-{partition} at offset {at}");
            return Err(SourceError::Unreachable(why).into());
        }
        Ok(side)
    }

    /// Reads more from the mirror, unless it has been read beyond `at` already.
    async fn read_mirror(
        &self,
        side: Side,
        at: Offset,
        until: Offset,
    ) -> Result<Side, VerifyError> {
        let Position {
            topic, partition, ..
        } = &self.position;
        let Some(local) = self.image.topic(topic).filter(|_| side.read_until <= at) else {
            return Ok(side);
        };
        let read = ReadBatches {
            topic_id: local.id,
            partition: *partition,
            offset: at,
        };
        let failed = |why: String| VerifyError::Unavailable(format!("{topic}-{partition}: {why}"));
        let (brokers, cluster_id) = (&self.mirrors.broker_client, self.mirrors.cluster_id());
        let bytes = brokers.read_batches(self.image, cluster_id, read).await;
        let bytes = bytes.ok_or_else(|| failed(format!("its leader cannot read offset {at}")))?;
        let side = decode(side, bytes, until).await.map_err(failed)?;
        // If no batch reaches beyond a committed offset, compaction has removed the rest.
        Ok(if side.read_until > at {
            side
        } else {
            Side::at(until)
        })
    }
}

/// Decompressing and hashing take long enough to delay heartbeats, so they run on the blocking pool.
async fn decode(mut side: Side, bytes: Bytes, until: Offset) -> Result<Side, String> {
    let work = move || side.decode(&bytes, until).map(|()| side);
    let decoded = tokio::task::spawn_blocking(work).await;
    decoded.map_err(|error| error.to_string())?
}
