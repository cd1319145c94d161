//! A mirror's state, put together from the metadata, the leaders' reports and the controller's
//! latest pass over the source. The admin API, the health report and the metrics all show this one.

use std::collections::BTreeMap;

use kuorum_admin_api::{
    LocalGroup, Mirror, MirrorAbort, MirrorDetail, MirrorProblem, MirrorState, MirroredPartition,
    MirroredTopic,
};
use kuorum_controller_core::broker_client::MirrorReports;
use kuorum_controller_core::mirrors::retention::{KEEPS_LESS, Shortfall};
use kuorum_controller_core::mirrors::{self as sync, SourceError, SyncReport};
use kuorum_metadata::acl::{Operation, Resource, ResourceType};
use kuorum_metadata::image::{MirrorPhase, MirrorTopicImage};
use kuorum_metadata::mirror::{MirrorLink, Switch, SwitchKind};
use kuorum_metadata::rpc::mirror::MirrorReport;
use kuorum_metadata::{MetadataImage, Refusal, TopicImage};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, PartitionIndex, Timestamp};
use kuorum_rules::mirrors;

use crate::Admin;
use crate::auth::access::Access;

pub(crate) const STOPPED: &str = "PARTITION_STOPPED";
pub(crate) const COMPARING: &str = "COMPARING";
pub(crate) const LAGGING: &str = "LAG";
pub(crate) const NO_LEADER: &str = "NO_LEADER";
pub(crate) const OFFSETS_STALE: &str = "OFFSETS_STALE";
pub(crate) const NOT_OPEN: &str = "NOT_OPEN";
pub(crate) const SOURCE_GREW: &str = "SOURCE_GREW";
pub(crate) const TOPIC_EXISTS: &str = "TOPIC_EXISTS";
pub(crate) const TOPIC_MISSING: &str = "SOURCE_TOPIC_MISSING";
pub(crate) const TOPIC_NOT_COPIED: &str = "TOPIC_NOT_COPIED";

/// The lag from which a partition is reported.
pub(crate) const MAX_LAG_MS: u64 = 60_000;
/// How long after a switch a partition may still be opening without being reported.
const MAX_OPENING_MS: i64 = 10_000;
/// The most problems of one code in a response. Thousands of partitions can share one cause.
const SHOWN_PER_CODE: usize = 100;

/// A mirror's state before it is filtered for a caller.
#[derive(Debug)]
pub(crate) struct Status {
    /// Without its problems.
    pub mirror: Mirror,
    pub topics: Vec<MirroredTopic>,
    pub problems: Vec<Problem>,
    local_groups: Vec<LocalGroup>,
    /// How old the copied offsets are, or for how long the first have been awaited. `None` if the
    /// mirror has none to copy.
    pub offsets_age_ms: Option<u64>,
    /// Why the controller cannot read the source, if it needs to.
    pub source_error: Option<SourceError>,
}

#[derive(Debug)]
pub(crate) struct Problem {
    pub code: &'static str,
    pub topic: Option<String>,
    pub partition: Option<PartitionIndex>,
    message: String,
    /// The groups or topics that the message lists after its first colon.
    names: Vec<String>,
}

pub(crate) async fn of_all(admin: &Admin, image: &MetadataImage) -> Vec<Status> {
    from_reports(
        admin,
        image,
        &admin.broker_client.mirror_reports(image).await,
    )
}

pub(crate) fn from_reports(
    admin: &Admin,
    image: &MetadataImage,
    reports: &MirrorReports,
) -> Vec<Status> {
    let links = image.mirrors();
    links.map(|it| observe(admin, image, it, reports)).collect()
}

pub(super) async fn of(
    admin: &Admin,
    image: &MetadataImage,
    name: &str,
) -> Result<Status, Refusal> {
    let link = mirrors::existing(image, name)?;
    let reports = admin.broker_client.mirror_reports(image).await;
    Ok(observe(admin, image, link, &reports))
}

fn observe(
    admin: &Admin,
    image: &MetadataImage,
    link: &MirrorLink,
    reports: &MirrorReports,
) -> Status {
    let pass = admin.mirrors.report(&link.name).unwrap_or_default();
    Status::new(image, link, reports, &pass, admin.clock.now().wall)
}

impl Status {
    pub(crate) fn new(
        image: &MetadataImage,
        link: &MirrorLink,
        reports: &MirrorReports,
        pass: &SyncReport,
        now: Timestamp,
    ) -> Self {
        // After the switch the source is expected to go away.
        let source_error = pass.source_error.clone().filter(|_| link.is_copying());
        let mut problems = Vec::from_iter(source_error.as_ref().map(Problem::from));
        let mut ours: Vec<_> = image.topics_of_mirror(&link.name).collect();
        ours.sort_by_key(|(topic, _)| &topic.name);
        let topics = ours.into_iter().map(|(topic, mirrored)| {
            let view = TopicView {
                link,
                topic,
                mirrored,
                reports,
                is_deleted: link.is_copying() && pass.deleted.contains(&topic.name),
            };
            let indexes = topic.partitions.keys();
            problems.extend(indexes.filter_map(|index| view.problem(*index, now)));
            view.topic()
        });
        let mut topics: Vec<MirroredTopic> = topics.collect();
        let as_of = pass.offsets_as_of.or(image.offsets_copied_at(link));
        let as_of = as_of.filter(|_| !link.groups.0.is_empty());
        let has_offsets =
            !link.groups.0.is_empty() && topics.iter().any(|it| it.switched_at_ms.is_none());
        let since = as_of.or(pass.offsets_wanted_since).filter(|_| has_offsets);
        let offsets_age_ms = since.map(|at| u64::try_from(now.0 - at.0).unwrap_or(0));
        if link.is_copying() {
            problems.extend(offsets_age_ms.filter(|it| *it > MAX_LAG_MS).map(stale));
            problems.extend(pass.group_problems.iter().map(Problem::from));
            problems.extend(pass.missing.iter().map(String::as_str).map(missing));
            problems.extend(pass.skipped.iter().map(|it| skipped(image, it)));
            problems.extend(pass.problems.iter().map(Problem::from));
        }
        let is_following = |it: &&Shortfall| {
            let mirrored = image
                .topic(&it.topic)
                .and_then(|it| image.mirror_topic(it.id));
            mirrored.is_some_and(|it| it.is_following())
        };
        problems.extend(
            pass.shortfalls
                .iter()
                .filter(is_following)
                .map(Problem::from),
        );
        for grown in &pass.grown {
            let mut state = link.ended.map(open_state);
            if let Ok(at) = topics.binary_search_by(|topic| topic.name.cmp(&grown.topic)) {
                state = Some(topics[at].state);
                if let Some(partition) = topics[at].partitions.get_mut(grown.partition as usize) {
                    partition.source_end_offset = Some(grown.source_end.0);
                    state = Some(partition.state);
                }
            }
            problems.extend(state.map(|state| grew(grown, state)));
        }
        Self {
            mirror: summary(link, &topics, pass, as_of, now),
            local_groups: local_groups(image, link, pass),
            offsets_age_ms,
            topics,
            problems,
            source_error,
        }
    }

    pub(crate) fn partitions(&self) -> impl Iterator<Item = &MirroredPartition> {
        self.topics.iter().flat_map(|topic| &topic.partitions)
    }

    pub(crate) fn problems_of<'a>(
        &'a self,
        codes: &'a [&str],
    ) -> impl Iterator<Item = &'a Problem> {
        self.problems.iter().filter(|it| codes.contains(&it.code))
    }

    /// Hides the topics and groups that the caller may not describe. Counts and problems stay, so
    /// that the mirror does not look healthier to such a caller.
    pub(super) fn visible_to(mut self, access: &Access) -> MirrorDetail {
        self.topics.retain(|it| access.may_describe_topic(&it.name));
        self.local_groups
            .retain(|it| access.allows(Operation::Describe, Resource::group(&it.name)));
        (self.mirror.released_topics).retain(|name| access.may_describe_topic(name));
        let problems = limited(self.problems).into_iter();
        MirrorDetail {
            mirror: Mirror {
                problems: problems.map(|it| it.shown_to(access)).collect(),
                ..self.mirror
            },
            mirrored_topics: self.topics,
            local_groups: self.local_groups,
            filtered: access.filters(Operation::Describe, ResourceType::Topic),
        }
    }
}

fn summary(
    link: &MirrorLink,
    topics: &[MirroredTopic],
    pass: &SyncReport,
    offsets_as_of: Option<Timestamp>,
    now: Timestamp,
) -> Mirror {
    let partitions = || topics.iter().flat_map(|topic| &topic.partitions);
    let count = |state| partitions().filter(|it| it.state == state).count();
    let copying = || partitions().filter(|it| it.state == copying_state(link));
    Mirror {
        name: link.name.clone(),
        state: match link.ended {
            None => copying_state(link),
            Some(_) if count(MirrorState::Opening) > 0 => MirrorState::Opening,
            Some(switch) => open_state(switch),
        },
        addresses: link.addresses.clone(),
        source_cluster_id: link.source_cluster_id.clone(),
        topics: link.topics.0.clone(),
        released_topics: link.released.iter().cloned().collect(),
        groups: link.groups.0.clone(),
        acls: link.copy_acls,
        quotas: link.copy_quotas,
        own_retention: link.own_retention,
        throttle: link.throttle.unwrap_or(0),
        created_at_ms: link.created_at.0,
        topic_count: topics.len(),
        partition_count: partitions().count(),
        stopped_partitions: count(MirrorState::Stopped),
        lag_records: copying().map(|it| it.lag_records).sum(),
        lag_ms: copying().try_fold(0, |most, it| Some(it.lag_ms?.max(most))),
        observed_at_ms: Some(now.0),
        source_reached_at_ms: pass.source_reached_at.map(|at| at.0),
        offsets_copied_at_ms: offsets_as_of.map(|at| at.0),
        problems: Vec::new(),
    }
}

fn local_groups(image: &MetadataImage, link: &MirrorLink, pass: &SyncReport) -> Vec<LocalGroup> {
    let moved = pass
        .moved_groups
        .iter()
        .filter(|it| image.group_follows(link, it));
    let mut all: BTreeMap<&str, Option<Switch>> = moved.map(|it| (it.as_str(), None)).collect();
    all.extend(
        image
            .switched_groups(link)
            .into_iter()
            .map(|(name, it)| (name, Some(it))),
    );
    let groups = all.into_iter().map(|(name, switch)| LocalGroup {
        name: name.to_owned(),
        state: switch.map_or(MirrorState::Following, open_state),
        switched_at_ms: switch.map(|it| it.at.0),
    });
    groups.collect()
}

fn stale(age_ms: u64) -> Problem {
    let message = format!(
        "groups' offsets are {} seconds behind the source, and after a failover they would repeat \
         that much work. The mirror's other problems give the cause",
        age_ms / 1000
    );
    Problem::new(OFFSETS_STALE, message)
}

fn missing(topic: &str) -> Problem {
    let message = format!(
        "{topic} was deleted at the source, or the login may no longer describe it. Keep the copy \
         with `kuorum mirrors failover NAME --topic {topic}`, which also lets you delete it"
    );
    Problem::new(TOPIC_MISSING, message).at(topic, None)
}

fn copying_state(link: &MirrorLink) -> MirrorState {
    match link.paused {
        true => MirrorState::Paused,
        false => MirrorState::Following,
    }
}

fn open_state(switch: Switch) -> MirrorState {
    match switch.kind {
        SwitchKind::Promotion => MirrorState::Promoted,
        SwitchKind::Failover => MirrorState::FailedOver,
    }
}

fn skipped(image: &MetadataImage, (topic, refusal): &(String, Refusal)) -> Problem {
    let code = match refusal.code {
        ErrorCode::TopicAlreadyExists => TOPIC_EXISTS,
        ErrorCode::InvalidConfig if image.topic(topic).is_some() => "SETTING_NOT_COPIED",
        _ => TOPIC_NOT_COPIED,
    };
    Problem::new(code, format!("{topic}: {refusal}")).at(topic, None)
}

/// Returns a blocker for each of the `silent` brokers that has a replica of one of `topics`.
pub(super) fn unanswered(
    image: &MetadataImage,
    topics: &[String],
    silent: &[BrokerId],
) -> Vec<Problem> {
    let has_replica = |broker: &&BrokerId| {
        let topics = topics.iter().filter_map(|name| image.topic(name));
        let mut partitions = topics.flat_map(|topic| topic.partitions.values());
        partitions.any(|it| it.replicas.contains(*broker))
    };
    let problem = |broker: &BrokerId| {
        let message = format!(
            "broker {broker} did not say whether its replicas have damaged or lost records; see \
             `kuorum status`"
        );
        Problem::new("NOT_CHECKED", message)
    };
    silent.iter().filter(has_replica).map(problem).collect()
}

/// After a failover, further records at the source are the lag that was given up, and no surprise.
fn grew(grown: &sync::Grown, state: MirrorState) -> Problem {
    let (code, advice) = match state {
        MirrorState::Promoted => (SOURCE_GREW, "stop the producers that still write there"),
        _ => ("SOURCE_HAS_MORE", "they had not arrived at the failover"),
    };
    let message = format!(
        "{}-{} has records at the source from offset {} to {} that are not here: {advice}. `kuorum \
         mirrors verify` lists them",
        grown.topic,
        grown.partition,
        grown.opened_at,
        grown.source_end.0 - 1
    );
    Problem::new(code, message).at(&grown.topic, Some(grown.partition))
}

struct TopicView<'a> {
    link: &'a MirrorLink,
    topic: &'a TopicImage,
    mirrored: &'a MirrorTopicImage,
    reports: &'a MirrorReports,
    /// Whether the source has deleted the topic, which leaves nothing to catch up with.
    is_deleted: bool,
}

impl TopicView<'_> {
    fn topic(&self) -> MirroredTopic {
        let indexes = self.topic.partitions.keys();
        MirroredTopic {
            name: self.topic.name.clone(),
            state: match self.mirrored.switch {
                None if self
                    .topic
                    .partitions
                    .keys()
                    .any(|index| !self.mirrored.reads_source(*index)) =>
                {
                    MirrorState::Stopped
                }
                None => copying_state(self.link),
                Some(switch) if self.mirrored.is_open() => open_state(switch),
                Some(_) => MirrorState::Opening,
            },
            switched_at_ms: self.mirrored.switch.map(|switch| switch.at.0),
            partitions: indexes.map(|index| self.partition(*index)).collect(),
        }
    }

    fn report(&self, index: PartitionIndex) -> Option<&MirrorReport> {
        let report = self.reports.get(&(self.topic.id, index));
        report.filter(|_| self.mirrored.is_following())
    }

    fn partition(&self, index: PartitionIndex) -> MirroredPartition {
        let state = match (self.mirrored.phase(index), self.mirrored.switch) {
            (MirrorPhase::Stopped, _) if !self.mirrored.reads_source(index) => MirrorState::Stopped,
            (MirrorPhase::Opening { .. }, _) => MirrorState::Opening,
            (_, Some(switch)) => open_state(switch),
            (_, None) => copying_state(self.link),
        };
        let (report, opened) = (self.report(index), self.mirrored.opened(index));
        let end = opened.map(|it| it.end_offset);
        let end_offset = end.or(report.map(|it| it.high_watermark)).map(|it| it.0);
        let source_end_offset = report.and_then(|it| it.source_end_offset).map(|it| it.0);
        // Unless the leader is fetching, the source's end is an old one and would understate the lag.
        let is_fetching =
            state == MirrorState::Following && report.is_some_and(|it| it.error.is_none());
        let ends = source_end_offset.zip(end_offset).filter(|_| is_fetching);
        let lag = ends.map(|(theirs, ours)| u64::try_from(theirs - ours).unwrap_or(0));
        let (lag_records, lag_ms) = match state {
            MirrorState::Following if self.is_deleted => (Some(0), Some(0)),
            _ => (lag, report.map(|it| it.lag_ms)),
        };
        let aborted = opened.into_iter().flat_map(|it| &it.aborted);
        let aborted = aborted.map(|transaction| MirrorAbort {
            producer_id: transaction.producer_id.0,
            first_offset: transaction.first_offset.0,
        });
        MirroredPartition {
            partition: index,
            state,
            end_offset,
            last_mirrored_offset: end_offset.filter(|end| *end > 0).map(|end| end - 1),
            source_end_offset,
            lag_records,
            lag_ms,
            stop_reason: self.mirrored.stop(index).map(|it| it.reason.to_string()),
            aborted_transactions: aborted.collect(),
        }
    }

    fn problem(&self, index: PartitionIndex, now: Timestamp) -> Option<Problem> {
        let (code, what) = match self.mirrored.phase(index) {
            MirrorPhase::Stopped if self.mirrored.reads_source(index) => {
                let error = self.report(index).and_then(|it| it.error.as_ref());
                let error = error.map_or_else(String::new, |it| format!("; the last error: {it}"));
                (
                    COMPARING,
                    format!("is being compared with the source{error}"),
                )
            }
            MirrorPhase::Stopped => {
                let stop = self.mirrored.stop(index)?;
                let what = format!(
                    "has stopped with {}: {}. Resume or recopy it, or fail the topic over",
                    stop.reason, stop.detail
                );
                (STOPPED, what)
            }
            MirrorPhase::Opening { .. } if now.0 - self.mirrored.switch?.at.0 > MAX_OPENING_MS => {
                let what = "is not open yet: it needs a leader and enough replicas in sync";
                (NOT_OPEN, what.to_owned())
            }
            MirrorPhase::Following if !self.link.paused => match self.report(index) {
                None => (NO_LEADER, "has no leader that answers".to_owned()),
                Some(_) if self.is_deleted => return None,
                Some(report) => lag_problem(report)?,
            },
            _ => return None,
        };
        let name = &self.topic.name;
        Some(Problem::new(code, format!("{name}-{index} {what}")).at(name, Some(index)))
    }
}

fn lag_problem(report: &MirrorReport) -> Option<(&'static str, String)> {
    let behind = format!("is {} seconds behind", report.lag_ms / 1000);
    match (report.lag_ms > MAX_LAG_MS, &report.error) {
        (true, None) => Some((LAGGING, behind)),
        (true, Some(error)) => Some((LAGGING, format!("{behind}: {error}"))),
        (false, Some(error)) => Some(("FETCH_FAILED", format!("cannot be fetched: {error}"))),
        (false, None) => None,
    }
}

impl Problem {
    pub(super) fn new(code: &'static str, message: String) -> Self {
        Self {
            code,
            topic: None,
            partition: None,
            message,
            names: Vec::new(),
        }
    }

    pub(super) fn at(self, topic: &str, partition: Option<PartitionIndex>) -> Self {
        Self {
            topic: Some(topic.to_owned()),
            partition,
            ..self
        }
    }

    pub(super) fn shown_to(mut self, access: &Access) -> MirrorProblem {
        if (self
            .topic
            .take_if(|topic| !access.may_describe_topic(topic)))
        .is_some()
        {
            self.partition = None;
            "this concerns a topic that you may not describe".clone_into(&mut self.message);
        }
        let is_visible = |name: &String| {
            access.may_describe_topic(name)
                && access.allows(Operation::Describe, Resource::group(name))
        };
        if !self.names.iter().all(is_visible) {
            self.message.truncate(self.message.find(": ").unwrap_or(0));
        }
        MirrorProblem {
            code: self.code.to_owned(),
            topic: self.topic,
            partition: self.partition,
            message: self.message,
        }
    }
}

/// Keeps the first problems of each code, and adds a problem that counts the others.
fn limited(mut problems: Vec<Problem>) -> Vec<Problem> {
    let mut counts = BTreeMap::new();
    problems.retain(|problem| {
        let count = counts.entry(problem.code).or_insert(0);
        *count += 1;
        *count <= SHOWN_PER_CODE
    });
    counts.retain(|_, count| *count > SHOWN_PER_CODE);
    problems.extend(counts.into_iter().map(|(code, count)| {
        let message =
            format!("only {SHOWN_PER_CODE} of {count} problems with the code {code} are listed");
        Problem::new("PROBLEMS_OMITTED", message)
    }));
    problems
}

impl From<&Shortfall> for Problem {
    fn from(it: &Shortfall) -> Self {
        Self::new(KEEPS_LESS, it.message.clone()).at(&it.topic, it.partition)
    }
}

impl From<&SourceError> for Problem {
    fn from(error: &SourceError) -> Self {
        Self::new(error.code(), error.to_string())
    }
}

impl From<&sync::MirrorProblem> for Problem {
    fn from(problem: &sync::MirrorProblem) -> Self {
        Self {
            names: problem.names.clone(),
            ..Self::new(problem.code, problem.message.clone())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problems_beyond_the_limit_of_their_code_are_counted() {
        let shortfall = Shortfall::default();
        let of = |count| limited((0..count).map(|_| (&shortfall).into()).collect());
        assert_eq!(of(100).len(), 100);
        let problems = of(101);
        assert_eq!(
            (problems.len(), problems[100].code),
            (101, "PROBLEMS_OMITTED")
        );
        assert!(
            problems[100]
                .message
                .starts_with("only 100 of 101 problems")
        );
    }
}
