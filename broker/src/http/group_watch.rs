//! Monitors the groups that this broker coordinates. For each group it reports the
//! members, the lag, and the age of the oldest unread record.
//!
//! The coordinator knows the committed offsets, and partition leaders know the end offsets and
//! record timestamps. Leaders are queried on demand, once for all groups.
//!
//! Invariant: if a leader does not respond in time, the lag is reported as unknown, never as zero.

mod arrivals;
mod backlogs;
mod change;
mod copy;
pub mod http;
mod leaders;
mod notes;
mod report;
#[cfg(test)]
pub mod samples;
pub mod series;
mod shares;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kuorum_admin_api::GroupDetail;
use kuorum_coordinator::{GroupDescription, Overview};
use kuorum_metadata::rpc::RpcError;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, Monotonic, PartitionIndex, TopicId};
use kuorum_transport::Clock;
use kuorum_transport::http::client::Client;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::api::services::BrokerServices;
use crate::api::share_session::ShareSessions;
use crate::config::BrokerConfig;
use crate::coordinators::Coordinators;
use crate::coordinators::groups::Groups;
use crate::coordinators::shares::groups::ShareGroups;
use crate::coordinators::shares::partitions::SharePartitions;
use crate::coordinators::shares::state_client::StateClient;
use leaders::{Leaders, OffsetsQuery};
use report::Report;

/// How long a snapshot of the groups ([`Survey`]) is reused for lists and metrics.
const MAX_SURVEY_AGE: Duration = Duration::from_secs(5);
/// How long a caller waits for a fresh snapshot of the groups. This is longer than the timeout for
/// querying leaders, and shorter than the timeout of the controllers' requests to this broker.
const SURVEY_TIMEOUT: Duration = Duration::from_millis(800);
/// If a new snapshot of the groups takes longer than `SURVEY_TIMEOUT`, the previous one is used
/// instead, provided that it is no older than this.
const MAX_FALLBACK_AGE: Duration = Duration::from_secs(120);

/// A snapshot of all groups that this broker coordinates.
#[derive(Debug)]
pub struct Survey {
    at: Monotonic,
    /// The partitions of `__consumer_offsets` whose groups are in this snapshot. Partitions that
    /// the coordinator is still loading are omitted.
    pub partitions: Vec<PartitionIndex>,
    pub groups: BTreeMap<String, Report>,
    /// Leaders that did not answer.
    pub silent: BTreeSet<BrokerId>,
}

/// Reports on and administers the groups that this broker coordinates.
#[derive(Debug)]
pub struct GroupWatch {
    clock: Clock,
    coordinators: Arc<Coordinators<Groups>>,
    share_groups: Arc<ShareGroups>,
    share_state: Arc<StateClient>,
    shares: Arc<SharePartitions>,
    share_sessions: Arc<ShareSessions>,
    config: Arc<BrokerConfig>,
    leaders: Leaders,
    /// Maps each share group and topic whose share state is not initialized yet to the time when
    /// this broker first noticed the missing state.
    uninitialized: Mutex<BTreeMap<(String, TopicId), Monotonic>>,
    /// Signals that a caller wants a fresh snapshot of the groups.
    wake: Notify,
    last: watch::Sender<Option<Arc<Survey>>>,
}

impl GroupWatch {
    /// Creates a monitor that has no snapshot of the groups yet. Other brokers are queried through
    /// `http`.
    pub fn new(services: &BrokerServices, http: Client) -> Self {
        Self {
            leaders: Leaders {
                me: services.membership.id,
                clock: services.clock.clone(),
                metadata: Arc::clone(&services.metadata),
                replicas: Arc::clone(&services.replicas),
                remote: Arc::clone(&services.remote),
                http,
                backlogs: Arc::default(),
                arrivals: Mutex::default(),
            },
            clock: services.clock.clone(),
            coordinators: Arc::clone(&services.coordinators),
            share_groups: Arc::clone(&services.share_groups),
            share_state: Arc::clone(&services.share_state),
            shares: Arc::clone(&services.shares),
            share_sessions: Arc::clone(&services.share_sessions),
            config: Arc::clone(&services.config),
            uninitialized: Mutex::default(),
            wake: Notify::new(),
            last: watch::Sender::default(),
        }
    }

    /// Runs until `stop` is cancelled.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = Box::pin(self.take_surveys()) => {}
            () = Box::pin(self.resume_letters()) => {}
            () = Box::pin(self.find_stalled_members()) => {}
        }
    }

    /// Takes snapshots of the groups on demand. Concurrent callers share one snapshot.
    async fn take_surveys(&self) {
        loop {
            self.wake.notified().await;
            let now = self.clock.now().monotonic;
            if is_fresh(self.last.borrow().as_ref(), now) {
                continue;
            }
            let survey = self.take_survey().await;
            self.last.send_replace(Some(Arc::new(survey)));
        }
    }

    /// Returns a snapshot of the groups that is at most five seconds old. If taking a new snapshot
    /// times out, returns the previous one, or `None` if there is no recent one.
    pub async fn survey(&self) -> Option<Arc<Survey>> {
        let now = self.clock.now().monotonic;
        let mut seen = self.last.subscribe();
        if !is_fresh(seen.borrow().as_ref(), now) {
            self.wake.notify_one();
        }
        drop(
            timeout(
                SURVEY_TIMEOUT,
                seen.wait_for(|last| is_fresh(last.as_ref(), now)),
            )
            .await,
        );
        let last = seen.borrow().clone();
        last.filter(|last| now.since(last.at) < MAX_FALLBACK_AGE)
    }

    /// Discards the cached snapshot of the groups, so that the next list reflects a change that was
    /// just made.
    fn invalidate(&self) {
        self.last.send_replace(None);
    }

    async fn take_survey(&self) -> Survey {
        let at = self.clock.now().monotonic;
        let (mut overviews, mut share_groups) = (Vec::new(), Vec::new());
        let partitions = self.coordinators.for_each_loaded(|shard| {
            overviews.extend(shard.overview());
            share_groups.extend(
                shard
                    .share_groups()
                    .map(|(id, it)| (id.to_owned(), it.clone())),
            );
        });
        let queries: Vec<OffsetsQuery> = overviews.iter().flat_map(report::queries).collect();
        let (answers, mut waiting, (shares, mut silent)) = tokio::join!(
            self.leaders.ask(&queries),
            self.never_committed(&overviews),
            self.share_reports(&share_groups)
        );
        silent.extend(answers.silent);
        let shares = shares.into_iter().map(|it| (it.summary.name.clone(), it));
        let now = self.clock.now().wall;
        // The partition leaders' answers are in the same order as the queries, so each group's
        // report can take the next ones from this iterator.
        let mut places = answers.places.into_iter();
        let groups = overviews.into_iter().map(|group| {
            let mut report = Report::new(&group, || places.next().flatten(), now);
            self.recheck_expired(&mut report);
            report.never_committed = waiting.remove(&group.group).unwrap_or_default();
            (group.group, report)
        });
        Survey {
            at,
            partitions,
            groups: groups.chain(shares).collect(),
            silent,
        }
    }

    /// Finds the groups that have never committed an offset. For each such group, returns the size
    /// in offsets of each topic that it subscribes to.
    async fn never_committed(
        &self,
        groups: &[Overview],
    ) -> BTreeMap<String, BTreeMap<String, i64>> {
        let (image, now) = (self.leaders.metadata.image(), self.clock.wall());
        let (mut readers, mut queries) = (Vec::new(), Vec::new());
        for group in groups {
            for topic in group
                .never_committed(now)
                .filter_map(|name| image.topic(name))
            {
                for index in topic.partitions.keys() {
                    readers.push(&group.group);
                    queries.push(OffsetsQuery::new(&topic.name, *index));
                }
            }
        }
        let logs = self.leaders.ask(&queries).await.places;
        let mut waiting = BTreeMap::<String, BTreeMap<String, i64>>::new();
        for ((group, query), log) in readers.into_iter().zip(queries).zip(logs) {
            if let Some(log) = log.filter(|log| log.start < log.end) {
                let topics = waiting.entry(group.clone()).or_default();
                *topics.entry(query.topic).or_default() += log.end.0 - log.start.0;
            }
        }
        waiting
    }

    /// Returns a group's current state, with its members and partitions.
    ///
    /// # Errors
    /// GROUP_ID_NOT_FOUND, or a coordinator error such as NOT_COORDINATOR if the caller should
    /// retry elsewhere or later.
    pub async fn describe(&self, group: &str) -> Result<GroupDetail, RpcError> {
        if let Some(share) = self.share_group(group) {
            return Ok(Box::pin(self.describe_share(group, share)).await);
        }
        let (description, overview) = self.find(group)?;
        let queries = report::queries(&overview);
        let answers = self.leaders.ask(&queries).await;
        let now = self.clock.now().wall;
        let mut places = answers.places.into_iter();
        let mut report = Report::new(&overview, || places.next().flatten(), now);
        self.recheck_expired(&mut report);
        Ok(report::detail(report, description, &answers.silent))
    }

    /// Reads the group's offsets again if `report` says that records were deleted unread.
    fn recheck_expired(&self, report: &mut Report) {
        let mut partitions = report.partitions.iter();
        if partitions.any(|progress| progress.expired_offsets.is_some())
            && let Ok((_, current)) = self.find(&report.summary.name)
        {
            report.recheck_expired(&current);
        }
    }

    fn find(&self, group: &str) -> Result<(GroupDescription, Overview), RpcError> {
        let found = self.coordinators.act(group, |shard, _, _| {
            shard.describe(group).zip(shard.overview_of(group))
        });
        match found {
            Ok(Some(found)) => Ok(found),
            Ok(None) => Err(no_group(group)),
            Err(error) => Err(elsewhere(group, error)),
        }
    }
}

fn is_fresh(last: Option<&Arc<Survey>>, now: Monotonic) -> bool {
    last.is_some_and(|last| now.since(last.at) < MAX_SURVEY_AGE)
}

fn no_group(group: &str) -> RpcError {
    let sentence = format!("there is no group {group:?}");
    RpcError::new(ErrorCode::GroupIdNotFound, sentence)
}

/// Builds the error for a group whose coordinator is loading, moving or unavailable.
fn elsewhere(group: &str, error: ErrorCode) -> RpcError {
    let why = match error {
        ErrorCode::CoordinatorLoadInProgress => "its coordinator is loading",
        ErrorCode::NotCoordinator => "its coordinator is changing",
        _ => "the topic __consumer_offsets does not exist",
    };
    RpcError::new(
        error,
        format!("group {group:?} is temporarily unavailable: {why}"),
    )
}
