//! `POST /mirrors/{name}/promote` and `/failover`.
//!
//! Invariant: nothing that a request does before its one change of the metadata is harmful to
//! repeat, and the brokers need no request to do what follows it. So an interrupted request can be
//! sent again, to any controller.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use kuorum_admin_api::{MirrorProblem, MirrorState, MirrorSwitchReport, SwitchMirror};
use kuorum_controller_core::mirrors::retention::Required;
use kuorum_controller_core::mirrors::{Promoted, Source, SourceError, offsets};
use kuorum_metadata::MetadataImage;
use kuorum_metadata::mirror::{MirrorLink, Patterns, SwitchKind};
use kuorum_protocol::TopicId;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_rules::mirrors::promotion::{self, ACCEPTABLE, Blocker, Evidence, FINAL};
use kuorum_rules::mirrors::{self, MirrorCommand};
use tokio::time::timeout;

use super::status::{self, Problem, Status};
use super::{check_confirmed, refused, rights, validate};
use crate::Admin;
use crate::auth::access::Access;
use crate::http::context::Json;
use crate::http::extract::{Body, Path};
use crate::http::problem::ApiError;

/// How long the source's end offsets must stay the same to count as still.
const STILL_FOR: Duration = Duration::from_secs(1);
/// How long the checks may take. Together with [`OPENING_TIMEOUT`], it fits into one request.
const CHECKS_TIMEOUT: Duration = Duration::from_secs(18);
const OPENING_TIMEOUT: Duration = Duration::from_secs(5);

/// Opens topics for writing, if the source is still and everything has arrived. The groups' offsets
/// are copied once more first. If anything is in the way, the response lists it in `blockers`, and no
/// topic is opened. With `groups` alone, only those groups move, and the source's producers may go
/// on. The request may be repeated.
#[utoipa::path(post, operation_id = "promoteMirror", tag = "mirrors", path = "/api/v1/mirrors/{name}/promote",
    params(("name" = String, Path)), request_body = SwitchMirror,
    responses((status = 200, body = MirrorSwitchReport), (status = 409)))]
pub(crate) async fn promote(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Path(name): Path<String>,
    Body(body): Body<SwitchMirror>,
) -> Result<Json<MirrorSwitchReport>, ApiError> {
    let switch = Switch::new(&admin, &access, &name, &body, SwitchKind::Promotion)?;
    let problems = Box::pin(switch.promote()).await?;
    let Json(report) = switch.report(problems).await?;
    rights::settle(&admin, &access, &body, report)
        .await
        .map(Json)
}

/// Opens topics for writing without asking the source. What has not arrived is missing, and open
/// transactions are aborted; the response lists both per partition. The request may be repeated.
#[utoipa::path(post, operation_id = "failOverMirror", tag = "mirrors", path = "/api/v1/mirrors/{name}/failover",
    params(("name" = String, Path)), request_body = SwitchMirror,
    responses((status = 200, body = MirrorSwitchReport), (status = 409)))]
pub(crate) async fn failover(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Path(name): Path<String>,
    Body(body): Body<SwitchMirror>,
) -> Result<Json<MirrorSwitchReport>, ApiError> {
    let switch = Switch::new(&admin, &access, &name, &body, SwitchKind::Failover)?;
    if !body.dry_run {
        let commands = switch.commands();
        let switched = (admin.active).switch_mirror(&commands, |_| Ok(Vec::new()), access.actor());
        switched.await.map_err(refused)?;
    }
    let Json(report) = switch.report(Vec::new()).await?;
    rights::settle(&admin, &access, &body, report)
        .await
        .map(Json)
}

/// One request to promote or to fail over.
struct Switch<'a> {
    admin: &'a Admin,
    access: &'a Access,
    link: MirrorLink,
    kind: SwitchKind,
    /// `None` for the whole mirror. Otherwise sorted.
    topics: Option<Vec<TopicId>>,
    groups: Option<Vec<String>>,
    accept: Vec<String>,
    dry_run: bool,
}

impl<'a> Switch<'a> {
    fn new(
        admin: &'a Admin,
        access: &'a Access,
        name: &str,
        body: &SwitchMirror,
        kind: SwitchKind,
    ) -> Result<Self, ApiError> {
        let image = admin.quorum.image();
        let link = mirrors::existing(&image, name)?;
        let topics = body.topics.as_deref();
        let topics = topics.map(|names| topic_ids(&image, link, names));
        if !body.dry_run {
            check_confirmed(name, body.confirm.as_deref())?;
        }
        if let Some(code) = body
            .accept
            .iter()
            .find(|it| !ACCEPTABLE.contains(&it.as_str()))
        {
            let detail = format!(
                "{code:?} cannot be accepted, only {}",
                ACCEPTABLE.join(", ")
            );
            return Err(ApiError::kafka(ErrorCode::InvalidRequest, detail).in_field("/accept"));
        }
        let switch = Self {
            admin,
            access,
            link: link.clone(),
            kind,
            topics: topics
                .transpose()?
                .or(body.groups.as_ref().map(|_| Vec::new())),
            groups: body.groups.clone(),
            accept: body.accept.clone(),
            dry_run: body.dry_run,
        };
        if let Some(command) = switch.groups_command() {
            validate(admin, &command)?;
        }
        rights::validate(admin, name, body)?;
        Ok(switch)
    }

    fn groups_command(&self) -> Option<MirrorCommand> {
        Some(MirrorCommand::SwitchGroups {
            name: self.link.name.clone(),
            kind: Some(self.kind),
            groups: self.groups.clone()?,
        })
    }

    fn commands(&self) -> Vec<MirrorCommand> {
        let topics = MirrorCommand::Switch {
            name: self.link.name.clone(),
            kind: self.kind,
            topics: self.topics.clone(),
        };
        self.groups_command().into_iter().chain([topics]).collect()
    }

    /// Whether a problem prevents the promotion. Otherwise it is reported as a warning.
    fn blocks(&self, code: &str) -> bool {
        code != offsets::MOVED && !self.accept.iter().any(|it| it == code)
    }

    fn is_blocked(&self, problems: &[Problem]) -> bool {
        problems.iter().any(|it| self.blocks(it.code))
    }

    fn includes(&self, id: TopicId) -> bool {
        let topics = self.topics.as_ref();
        topics.is_none_or(|ids| ids.binary_search(&id).is_ok())
    }

    /// Returns what prevented the promotion, or would have in a dry run, and the warnings.
    async fn promote(&self) -> Result<Vec<Problem>, ApiError> {
        let following: Vec<String> = (self.admin.quorum.image())
            .topics_of_mirror(&self.link.name)
            .filter(|(topic, mirrored)| self.includes(topic.id) && mirrored.is_following())
            .map(|(topic, _)| topic.name.clone())
            .collect();
        let is_over = self.topics.is_some() || self.link.ended.is_some();
        if following.is_empty() && self.groups.is_none() && is_over {
            return Ok(Vec::new());
        }
        let name = &self.link.name;
        if self
            .admin
            .quorum
            .image()
            .topics_of_mirror(name)
            .next()
            .is_none()
        {
            let message = format!(
                "mirror {name} has no topics: wait for them with `kuorum mirrors status {name} \
                 --wait`, or correct its globs with `kuorum mirrors update`"
            );
            return Ok(vec![Problem::new("NO_TOPICS", message)]);
        }
        let too_slow = |_| Err(SourceError::Unreachable("it answers too slowly".to_owned()));
        let checked = timeout(CHECKS_TIMEOUT, self.check(&following)).await;
        let (mut problems, evidence) = match checked.unwrap_or_else(too_slow) {
            Ok(checked) => checked,
            Err(error) => return Ok(vec![Problem::from(&error)]),
        };
        if self.dry_run || self.is_blocked(&problems) {
            return Ok(problems);
        }
        let check = |image: &MetadataImage| {
            let link = mirrors::existing(image, name)?;
            let mut blockers = promotion::blockers(image, link, self.topics.as_deref(), &evidence)?;
            blockers.retain(|it| self.blocks(it.code));
            Ok(blockers)
        };
        let commands = self.commands();
        let promoted = (self.admin.active).switch_mirror(&commands, check, self.access.actor());
        let blockers = promoted.await.map_err(refused)?;
        problems.extend(blockers.into_iter().map(Problem::from));
        Ok(problems)
    }

    /// Compares both sides, and copies the groups' offsets if they agree.
    async fn check(&self, following: &[String]) -> Result<(Vec<Problem>, Evidence), SourceError> {
        let (admin, link) = (self.admin, &self.link);
        let source = Source::of(link, &admin.clock)?;
        let mut names: BTreeSet<String> = following.iter().cloned().collect();
        if self.topics.is_none() {
            let all = source.topic_names().await?.into_iter();
            names.extend(all.filter(|name| link.selects(name)));
        }
        let names = Vec::from_iter(names);
        let earlier = source.ends(&names).await?;
        admin.clock.sleep(STILL_FOR).await;
        let image = admin.quorum.image();
        let mut evidence = Evidence {
            earlier,
            reports: admin.broker_client.mirror_reports(&image).await,
            later: source.ends(&names).await?,
        };
        let mut problems: Vec<Problem> =
            match promotion::blockers(&image, link, self.topics.as_deref(), &evidence) {
                Ok(blockers) => blockers.into_iter().map(Problem::from).collect(),
                Err(refusal) => vec![Problem::new("TOPIC_DELETED", refusal.message)],
            };
        let mut read = self.topics_of_groups(&source, &image).await?;
        read.extend(following.iter().cloned());
        let mut read = Vec::from_iter(read);
        problems.extend(self.damage(&image, &read).await);
        read.retain(|name| evidence.later.contains_key(name) || !following.contains(name));
        let shortfalls =
            (admin.mirrors).shortfalls(&source, link, &read, &evidence.reports, Required::Readable);
        problems.extend(shortfalls.await?.iter().map(Problem::from));
        if link.copy_acls && !(link.paused && self.dry_run) {
            let failed = admin.mirrors.copy_last_acls(&source, link).await;
            problems.extend(failed.iter().map(Problem::from));
        }
        let promoted = Promoted {
            topics: following,
            groups: self.groups.as_deref().unwrap_or_default(),
            accept: &self.accept,
            dry_run: self.dry_run || self.is_blocked(&problems),
        };
        let offsets = admin.mirrors.copy_final_offsets(&source, link, promoted);
        problems.extend(offsets.await?.iter().map(Problem::from));
        if !self.dry_run && !self.is_blocked(&problems) {
            // Copying the offsets took time, in which a producer may have written.
            evidence.later = source.ends(&names).await?;
        }
        Ok((problems, evidence))
    }

    /// Returns the mirrored topics that the request's groups read at the source, and will read here.
    async fn topics_of_groups(
        &self,
        source: &Source,
        image: &MetadataImage,
    ) -> Result<BTreeSet<String>, SourceError> {
        let Some(names) = &self.groups else {
            return Ok(BTreeSet::new());
        };
        let is_named = |name: &str| names.iter().any(|it| it == name);
        let groups = source.groups(&is_named, false).await?;
        let offsets = groups.into_iter().flat_map(|it| it.offsets);
        let mut topics: BTreeSet<String> = offsets.map(|it| it.topic).collect();
        let listed = BTreeSet::from_iter(source.topic_names().await?);
        topics.retain(|name| {
            let mirrored = image.topic(name).and_then(|it| image.mirror_topic(it.id));
            listed.contains(name)
                && mirrored.is_some_and(|it| it.mirror == self.link.name && it.is_following())
        });
        Ok(topics)
    }

    /// Returns the replicas of `topics` that lack records. Equal end offsets do not reveal those.
    async fn damage(&self, image: &MetadataImage, topics: &[String]) -> Vec<Problem> {
        let reports = self.admin.broker_client.health(image).await;
        let problems = reports
            .each(|report| &report.damage)
            .filter_map(|(broker, report)| {
                let topic = &image.topic_by_id(report.topic_id)?.name;
                let (code, what) = if report.set_aside.iter().any(|it| it.lost.is_some()) {
                    ("LOST_RECORDS", "has lost records that it had copied")
                } else {
                    report
                        .damaged_at
                        .map(|_| ("DAMAGED_LOGS", "awaits a repair"))?
                };
                let message = format!("the replica on broker {broker} {what}; see `kuorum status`");
                let problem = Problem::new(code, message).at(topic, Some(report.partition));
                topics.contains(topic).then_some(problem)
            });
        let unknown = status::unanswered(image, topics, &reports.silent);
        problems.chain(unknown).collect()
    }

    async fn report(&self, problems: Vec<Problem>) -> Result<Json<MirrorSwitchReport>, ApiError> {
        let (blockers, mut warnings): (Vec<_>, Vec<_>) =
            problems.into_iter().partition(|it| self.blocks(it.code));
        if blockers.is_empty() && !self.dry_run {
            // Partitions without a leader open later. The report says which those are.
            let _ = timeout(OPENING_TIMEOUT, self.opened()).await;
        }
        let image = self.admin.quorum.image();
        let mut status = status::of(self.admin, &image, &self.link.name).await?;
        let is_included = |name: &str| image.topic(name).is_some_and(|it| self.includes(it.id));
        status.topics.retain(|topic| is_included(&topic.name));
        let is_open = |state| matches!(state, MirrorState::Promoted | MirrorState::FailedOver);
        let is_ended = self.topics.is_some() || is_open(status.mirror.state);
        let has_moved = self
            .groups
            .iter()
            .flatten()
            .all(|it| !image.group_follows(&self.link, it));
        let complete = has_moved
            && is_ended
            && blockers.is_empty()
            && status.topics.iter().all(|it| is_open(it.state));
        let is_present = |code: &&str| blockers.iter().any(|it| it.code == *code);
        let acceptable = ACCEPTABLE
            .iter()
            .copied()
            .filter(is_present)
            .map(str::to_owned)
            .collect();
        let retry = !complete && !self.dry_run && !FINAL.iter().any(is_present);
        let offsets_age_ms = self.offsets_age_ms(&status);
        warnings.extend(self.warnings(&status));
        let blockers = blockers.into_iter();
        let blockers: Vec<MirrorProblem> = blockers.map(|it| it.shown_to(self.access)).collect();
        let visible = status.visible_to(self.access);
        Ok(Json(MirrorSwitchReport {
            mirror: self.link.name.clone(),
            dry_run: self.dry_run,
            complete,
            blockers,
            acceptable,
            retry,
            warnings: warnings
                .into_iter()
                .map(|it| it.shown_to(self.access))
                .collect(),
            groups: self.groups.clone().unwrap_or_default(),
            offsets_age_ms,
            lost_write: Vec::new(),
            restored_write: Vec::new(),
            narrowed_acls: Vec::new(),
            topics: visible.mirrored_topics,
            filtered: visible.filtered,
        }))
    }

    fn offsets_age_ms(&self, status: &Status) -> Option<u64> {
        let as_of = status.mirror.offsets_copied_at_ms?;
        let now = self.admin.clock.now().wall.0;
        let switched = status
            .topics
            .iter()
            .map(|it| it.switched_at_ms.unwrap_or(now));
        // Rounds that were read after the switch say nothing about its topics.
        let age = u64::try_from(switched.max().unwrap_or(now) - as_of).ok();
        age.filter(|_| self.kind == SwitchKind::Failover)
    }

    fn warnings(&self, status: &Status) -> Vec<Problem> {
        let mut warnings = Vec::new();
        for glob in self
            .link
            .topics
            .included()
            .filter(|_| self.topics.is_none())
        {
            let alone = Patterns(vec![glob.to_owned()]);
            if !status.topics.iter().any(|it| alone.matches(&it.name)) {
                warnings.push(Problem::new(
                    "GLOB_UNMATCHED",
                    format!("no mirrored topic matches {glob:?}"),
                ));
            }
        }
        if self.kind == SwitchKind::Promotion || self.link.groups.0.is_empty() {
            return warnings;
        }
        if status.mirror.offsets_copied_at_ms.is_none() {
            let message = "the age of the groups' offsets is unknown, and they may have none";
            warnings.push(Problem::new(status::OFFSETS_STALE, message.to_owned()));
        }
        // The age does not apply to the groups that the last round left out.
        let pass = self
            .admin
            .mirrors
            .report(&self.link.name)
            .unwrap_or_default();
        let active = pass
            .group_problems
            .iter()
            .filter(|it| it.code == offsets::GROUP_ACTIVE);
        warnings.extend(active.map(Problem::from));
        let image = self.admin.quorum.image();
        let rehearsed = image
            .switched_groups(&self.link)
            .into_iter()
            .filter(|(_, switch)| switch.kind == SwitchKind::Failover && self.groups.is_none());
        let kept = rehearsed
            .map(|(name, _)| name.to_owned())
            .chain(pass.moved_groups);
        warnings.extend(offsets::moved(kept.collect()).iter().map(Problem::from));
        warnings
    }

    /// Waits until every partition accepts producers.
    async fn opened(&self) {
        let mut applied = self.admin.quorum.published().watch();
        let is_open = || {
            let image = self.admin.quorum.image();
            let mut topics = image.topics_of_mirror(&self.link.name);
            topics.all(|(topic, mirrored)| !self.includes(topic.id) || mirrored.is_open())
        };
        while !is_open() && applied.changed().await.is_ok() {}
    }
}

fn topic_ids(
    image: &MetadataImage,
    link: &MirrorLink,
    names: &[String],
) -> Result<Vec<TopicId>, ApiError> {
    if names.is_empty() {
        let detail = "topics is empty; omit it to switch the whole mirror";
        return Err(ApiError::kafka(ErrorCode::InvalidRequest, detail).in_field("/topics"));
    }
    let is_ours = |id: &TopicId| {
        image
            .mirror_topic(*id)
            .is_some_and(|it| it.mirror == link.name)
    };
    let id_of = |name: &String| {
        let id = image.topic(name).map(|topic| topic.id).filter(is_ours);
        id.ok_or_else(|| {
            let detail = format!("mirror {} has no topic {name:?}", link.name);
            ApiError::kafka(ErrorCode::UnknownTopicOrPartition, detail).in_field("/topics")
        })
    };
    let ids: Result<BTreeSet<TopicId>, ApiError> = names.iter().map(id_of).collect();
    Ok(Vec::from_iter(ids?))
}

impl From<Blocker> for Problem {
    fn from(blocker: Blocker) -> Self {
        Self::new(blocker.code, blocker.message).at(&blocker.topic, blocker.partition)
    }
}
