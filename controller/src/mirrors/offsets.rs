//! Copies groups' offsets from a source. [`Round`] has the rule for when they may be committed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kuorum_metadata::MetadataImage;
use kuorum_metadata::command::{Command, CommandReply, CreateTopics, NewTopic};
use kuorum_metadata::image::configs::CONSUMER_OFFSETS;
use kuorum_metadata::mirror::MirrorLink;
use kuorum_metadata::mirror_offsets::{GroupOffsets, HeldBack, Progress, Round};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{Offset, Timestamp};
use kuorum_transport::Instant;

use super::follower::{is_same_topic, topics_to_follow};
use super::source::SourceGroup;
use super::{MirrorProblem, Mirrors, Source, SourceError, SyncReport};

/// How long a commit is retried while coordinators are being elected or loaded.
const RETRY_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// A round that waits for copying is reported only after this long, because most rounds wait briefly.
const USUAL_WAIT_MS: i64 = 15_000;
/// The codes of the problems that a round can have.
const HELD_BACK: &str = "OFFSETS_HELD_BACK";
const GROUP_ACTIVE: &str = "GROUP_ACTIVE";
const NOT_COPIED: &str = "OFFSETS_NOT_COPIED";

/// The round that waits for the mirror to reach its ends, with the time at which it was read.
#[derive(Debug, Default)]
pub(super) struct Rounds(Option<(Round, Timestamp)>);

impl Rounds {
    pub fn discard(&mut self) {
        self.0 = None;
    }
}

impl Mirrors {
    /// Copies the final offsets on `topics`, which are about to be promoted. Returns what prevents
    /// that; an empty list means that every selected group has the source's offsets.
    ///
    /// # Errors
    /// If the source cannot be read.
    pub async fn copy_offsets(
        &self,
        image: &MetadataImage,
        link: &MirrorLink,
        topics: &[String],
        dry_run: bool,
    ) -> Result<Vec<MirrorProblem>, SourceError> {
        if link.groups.0.is_empty() || topics.is_empty() {
            return Ok(Vec::new());
        }
        let (source, state) = (Source::of(link, &self.clock)?, self.state(link));
        let mut rounds = state.offsets.lock().await;
        let listing = source.topics(false).await?;
        // No broker lists the groups of a partition without a leader, so they would go unnoticed.
        if listing
            .get(CONSUMER_OFFSETS)
            .is_some_and(|it| it.leaders.contains(&-1))
        {
            let why = format!("a partition of {CONSUMER_OFFSETS} has no leader");
            return Err(SourceError::Unreachable(why));
        }
        let groups = source
            .groups(&|name| link.groups.matches(name), true)
            .await?;
        let unfinished = unfinished_groups(&groups, topics);
        if !unfinished.is_empty() {
            return Ok(unfinished);
        }
        let round = round(groups, ends(&source, image, topics).await?);
        Ok(match self.decide(link, &round).await {
            Err(held) => vec![held_back(&held)],
            Ok(groups) => {
                if !dry_run {
                    rounds.discard();
                }
                self.commit(groups, dry_run).await
            }
        })
    }

    /// Commits the waiting round, if there is one and the mirror has reached its ends.
    pub(super) async fn settle_offsets(&self, link: &MirrorLink, report: &mut SyncReport) {
        let state = self.state(link);
        self.settle(link, &mut *state.offsets.lock().await, report)
            .await;
    }

    /// Reads a new round unless one is waiting, and commits it if the mirror has reached its ends.
    pub(super) async fn next_round(
        &self,
        source: &Source,
        link: &MirrorLink,
        report: &mut SyncReport,
    ) -> Result<(), SourceError> {
        if link.groups.0.is_empty() {
            (report.groups, report.offsets_as_of) = (0, None);
            return Ok(());
        }
        let state = self.state(link);
        let mut rounds = state.offsets.lock().await;
        if let Some((waiting, _)) = &rounds.0 {
            let topics: Vec<_> = waiting.ends.keys().cloned().collect();
            if !waiting.is_outdated(&ends(source, &self.quorum.image(), &topics).await?) {
                return Ok(());
            }
            rounds.discard();
        }
        // The last committed offsets are stable, even while a transaction is about to replace them.
        // Requiring that none is would leave out the busiest exactly-once applications.
        let read_at = self.clock.wall();
        let groups = source
            .groups(&|name| link.groups.matches(name), false)
            .await?;
        // The topics are listed after the offsets, so that they include every topic that a group had
        // written to by then.
        let (listing, image) = (source.topics(false).await?, self.quorum.image());
        let topics = topics_to_follow(&image, link, &listing);
        rounds.0 = Some((round(groups, ends(source, &image, &topics).await?), read_at));
        self.settle(link, &mut rounds, report).await;
        Ok(())
    }

    async fn settle(&self, link: &MirrorLink, rounds: &mut Rounds, report: &mut SyncReport) {
        let Some((round, read_at)) = rounds.0.take() else {
            return;
        };
        let problems = match self.decide(link, &round).await {
            Ok(groups) => {
                let count = groups.len();
                let problems = self.commit(groups, false).await;
                if problems.iter().all(|it| it.code != NOT_COPIED) {
                    let active: usize = problems.iter().map(|it| it.names.len()).sum();
                    (report.groups, report.offsets_as_of) = (count - active, Some(read_at));
                }
                problems
            }
            Err(held) if held.is_temporary() => {
                rounds.0 = Some((round, read_at));
                if self.clock.wall().0 - read_at.0 < USUAL_WAIT_MS {
                    return;
                }
                vec![held_back(&held)]
            }
            Err(held) => vec![held_back(&held)],
        };
        let is_from_a_round =
            |it: &MirrorProblem| [HELD_BACK, GROUP_ACTIVE, NOT_COPIED].contains(&it.code);
        report.problems.retain(|it| !is_from_a_round(it));
        report.problems.extend(problems);
    }

    async fn decide(
        &self,
        link: &MirrorLink,
        round: &Round,
    ) -> Result<Vec<GroupOffsets>, HeldBack> {
        let reports = self
            .broker_client
            .mirror_reports(&self.quorum.image())
            .await;
        let image = self.quorum.image();
        round.decide(|topic, partition| {
            let stable = |id| Some(reports.get(&(id, partition))?.last_stable_offset);
            Progress::of(&image, &link.name, topic, partition, stable)
        })
    }

    async fn commit(&self, mut groups: Vec<GroupOffsets>, dry_run: bool) -> Vec<MirrorProblem> {
        if groups.is_empty() {
            return Vec::new();
        }
        if let Err(why) = self.create_offsets_topic().await {
            return vec![MirrorProblem {
                code: NOT_COPIED,
                message: format!("offsets cannot be committed without {CONSUMER_OFFSETS}: {why}"),
                names: groups.into_iter().map(|it| it.group).collect(),
            }];
        }
        let deadline = Instant::now() + RETRY_TIMEOUT;
        let (mut active, mut failed) = (Vec::new(), Vec::new());
        while !groups.is_empty() {
            let (image, brokers) = (self.quorum.image(), &self.broker_client);
            let errors = brokers.copy_offsets(&image, self.cluster_id(), &groups, dry_run);
            let errors = errors.await;
            let may_retry = Instant::now() < deadline;
            groups.retain(|it| {
                match errors.get(&it.group) {
                    None => {}
                    Some(ErrorCode::NonEmptyGroup) => active.push(it.group.clone()),
                    Some(_) if may_retry => return true,
                    Some(code) => failed.push(format!("{} ({})", it.group, code.name())),
                }
                false
            });
            if !groups.is_empty() {
                self.clock.sleep(RETRY_BACKOFF).await;
            }
        }
        let in_use = "groups that have members in this cluster do not get the source's offsets";
        let problems = [
            MirrorProblem::naming(GROUP_ACTIVE, in_use, active),
            MirrorProblem::naming(NOT_COPIED, "offsets could not be committed for", failed),
        ];
        problems.into_iter().flatten().collect()
    }

    /// Brokers create this topic when a client first looks for a coordinator, which may not have
    /// happened in a cluster that only mirrors.
    async fn create_offsets_topic(&self) -> Result<(), String> {
        if self.quorum.image().topic(CONSUMER_OFFSETS).is_some() {
            return Ok(());
        }
        let create = Command::CreateTopics(CreateTopics {
            topics: vec![NewTopic {
                name: CONSUMER_OFFSETS.to_owned(),
                num_partitions: -1,
                replication_factor: -1,
                assignments: Vec::new(),
                configs: Vec::new(),
            }],
            validate_only: false,
        });
        match self.active.command_once(create, None, None).await {
            Err(error) => Err(error.message),
            Ok(_) if self.quorum.image().topic(CONSUMER_OFFSETS).is_some() => Ok(()),
            Ok((CommandReply::CreateTopics(results), _)) => Err(results
                .into_iter()
                .filter_map(|it| it.outcome.message)
                .collect()),
            Ok(_) => Err("the reply does not match the command".to_owned()),
        }
    }
}

/// Reads the ends of `topics` for a round. A topic that the source has created anew counts as gone.
async fn ends(
    source: &Source,
    image: &MetadataImage,
    topics: &[String],
) -> Result<BTreeMap<String, Option<Vec<Offset>>>, SourceError> {
    let mut found = source.high_watermarks(topics).await?;
    let ends = topics.iter().map(|name| {
        let mirrored = image.topic(name).and_then(|it| image.mirror_topic(it.id));
        let is_same = |id| mirrored.is_none_or(|it| is_same_topic(it.source_topic_id, id));
        let ends = found.remove(name).filter(|(id, _)| is_same(*id));
        (name.clone(), ends.map(|(_, ends)| ends))
    });
    Ok(ends.collect())
}

fn round(groups: Vec<SourceGroup>, ends: BTreeMap<String, Option<Vec<Offset>>>) -> Round {
    let groups = groups.into_iter().map(|it| GroupOffsets {
        group: it.name,
        offsets: it.offsets,
    });
    Round {
        groups: groups.collect(),
        ends,
    }
}

fn held_back(held: &HeldBack) -> MirrorProblem {
    MirrorProblem {
        code: HELD_BACK,
        message: format!("groups' offsets are held back, because {held}"),
        names: vec![held.topic.clone()],
    }
}

/// Reports the groups whose offsets on `topics` can still change at the source.
fn unfinished_groups(groups: &[SourceGroup], topics: &[String]) -> Vec<MirrorProblem> {
    let topics: BTreeSet<_> = topics.iter().collect();
    let (mut active, mut pending) = (Vec::new(), Vec::new());
    for group in groups {
        let is_pending = group.unstable_topics.iter().any(|it| topics.contains(it));
        // A group that has committed nothing yet may be reading any topic.
        let may_read = group.offsets.is_empty() && group.unstable_topics.is_empty()
            || group.offsets.iter().any(|it| topics.contains(&it.topic));
        if group.has_members && (may_read || is_pending) {
            active.push(group.name.clone());
        } else if is_pending {
            pending.push(group.name.clone());
        }
    }
    let in_use = "groups still have members at the source; stop their consumers";
    let in_transaction = "groups have offsets in an unfinished transaction at the source";
    let problems = [
        MirrorProblem::naming("SOURCE_GROUP_ACTIVE", in_use, active),
        MirrorProblem::naming("SOURCE_OFFSETS_PENDING", in_transaction, pending),
    ];
    problems.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use kuorum_metadata::mirror_offsets::GroupOffset;

    use super::*;

    #[test]
    fn only_groups_that_can_still_commit_on_the_topics_block_a_promotion() {
        let rows = [
            // Whether the group has members, the topics of its committed and of its unstable offsets,
            // and the problem for promoting `a`.
            (false, Some("a"), None, None),
            (false, None, None, None),
            (true, Some("a"), None, Some("SOURCE_GROUP_ACTIVE")),
            (true, Some("b"), None, None),
            (true, None, None, Some("SOURCE_GROUP_ACTIVE")),
            (true, None, Some("a"), Some("SOURCE_GROUP_ACTIVE")),
            (true, None, Some("b"), None),
            (false, None, Some("a"), Some("SOURCE_OFFSETS_PENDING")),
            (false, Some("a"), Some("b"), None),
        ];
        for (has_members, committed, unstable, expected) in rows {
            let offset = |topic: &str| GroupOffset {
                topic: topic.to_owned(),
                ..GroupOffset::default()
            };
            let groups = [SourceGroup {
                name: "g".to_owned(),
                has_members,
                offsets: committed.map(offset).into_iter().collect(),
                unstable_topics: unstable.map(str::to_owned).into_iter().collect(),
            }];
            let problems = unfinished_groups(&groups, &["a".to_owned()]);
            let codes: Vec<_> = problems.iter().map(|it| it.code).collect();
            assert_eq!(codes, expected.as_slice(), "{groups:?}");
        }
    }
}
