//! What an operator sees of the consumer groups here: who is in them, how much they have left to
//! read, and since when that waits.
//! Law: whoever coordinates a group knows how far it is, whoever leads a partition knows where that
//! ends and how old a record is. Leaders are asked only when somebody looks, each once for all
//! groups; what is not answered in time is unknown and never nothing.

mod backlogs;
mod change;
pub mod http;
mod leaders;
mod report;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kuorum_coordinator::{GroupDescription, Overview};
use kuorum_metadata::rpc::RpcError;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, Monotonic, PartitionIndex};
use kuorum_transport::Clock;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::cluster::MetadataCache;
use crate::cluster::carrier::Carrier;
use crate::coordinators::Coordinators;
use crate::coordinators::groups::Groups;
use crate::replica_manager::ReplicaManager;
use leaders::{Leaders, Question};
use report::{Detail, Report};

/// So old may be what is shown in lists and metrics.
const FRESH: Duration = Duration::from_secs(5);
/// How long somebody waits for fresh numbers: longer than leaders have to answer, shorter than
/// controllers wait.
const PATIENCE: Duration = Duration::from_millis(800);
/// While a survey takes longer than that, the previous one is shown if it is younger than this.
const STALE: Duration = Duration::from_secs(120);

/// All groups that are coordinated here, as they were a moment ago.
#[derive(Debug)]
pub struct Survey {
    at: Monotonic,
    /// The partitions of `__consumer_offsets` whose groups these are. One that is being loaded is
    /// missing.
    pub partitions: Vec<PartitionIndex>,
    pub groups: BTreeMap<String, Report>,
    /// Leaders that did not answer.
    pub silent: BTreeSet<BrokerId>,
}

/// Looks after the groups of this broker for those who ask about them.
#[derive(Debug)]
pub struct GroupWatch {
    clock: Clock,
    coordinators: Arc<Coordinators<Groups>>,
    leaders: Leaders,
    /// Somebody wants a fresh survey.
    nudge: Notify,
    last: watch::Sender<Option<Arc<Survey>>>,
}

impl GroupWatch {
    /// Has looked at nothing yet. Other brokers are asked through `carrier`.
    pub fn new(
        me: BrokerId,
        clock: Clock,
        metadata: Arc<MetadataCache>,
        replicas: Arc<ReplicaManager>,
        coordinators: Arc<Coordinators<Groups>>,
        carrier: Arc<dyn Carrier>,
    ) -> Self {
        Self {
            leaders: Leaders {
                me,
                clock: clock.clone(),
                metadata,
                replicas,
                carrier,
                backlogs: Arc::default(),
            },
            clock,
            coordinators,
            nudge: Notify::new(),
            last: watch::Sender::default(),
        }
    }

    /// Looks when somebody wants to see, once for all who wait.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.nudge.notified() => {}
            }
            let now = self.clock.now().monotonic;
            if is_fresh(self.last.borrow().as_ref(), now) {
                continue;
            }
            let survey = tokio::select! {
                () = stop.cancelled() => return,
                survey = self.look() => survey,
            };
            self.last.send_replace(Some(Arc::new(survey)));
        }
    }

    /// All groups here, as they were five seconds ago at most. If that takes too long, the previous
    /// survey, or `None` without a recent one.
    pub async fn survey(&self) -> Option<Arc<Survey>> {
        let now = self.clock.now().monotonic;
        let mut seen = self.last.subscribe();
        if !is_fresh(seen.borrow().as_ref(), now) {
            self.nudge.notify_one();
        }
        drop(timeout(PATIENCE, seen.wait_for(|last| is_fresh(last.as_ref(), now))).await);
        let last = seen.borrow().clone();
        last.filter(|last| now.since(last.at) < STALE)
    }

    /// Whoever has just changed a group sees that in the next list.
    fn look_again(&self) {
        self.last.send_replace(None);
    }

    async fn look(&self) -> Survey {
        let at = self.clock.now().monotonic;
        let (overviews, partitions) = self.coordinators.overview();
        let questions: Vec<Question> = overviews.iter().flat_map(report::questions).collect();
        let answers = self.leaders.ask(&questions).await;
        let now = self.clock.now().wall;
        // The answers are in the order of the questions.
        let mut places = answers.places.into_iter();
        let groups = overviews.into_iter().map(|group| {
            let report = Report::new(&group, || places.next().flatten(), now);
            (group.group, report)
        });
        Survey {
            at,
            partitions,
            groups: groups.collect(),
            silent: answers.silent,
        }
    }

    /// One group with its members and partitions, as things are now.
    ///
    /// # Errors
    /// GROUP_ID_NOT_FOUND; NOT_COORDINATOR and the like if somebody else is to be asked, or later.
    pub async fn describe(&self, group: &str) -> Result<Detail, RpcError> {
        let (description, overview) = self.find(group)?;
        let questions = report::questions(&overview);
        let answers = self.leaders.ask(&questions).await;
        let now = self.clock.now().wall;
        let mut places = answers.places.into_iter();
        let report = Report::new(&overview, || places.next().flatten(), now);
        Ok(Detail::new(report, description, &answers.silent))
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
    last.is_some_and(|last| now.since(last.at) < FRESH)
}

fn no_group(group: &str) -> RpcError {
    let sentence = format!("there is no group {group:?}");
    RpcError::new(ErrorCode::GroupIdNotFound, sentence)
}

/// This broker cannot say anything of the group now.
fn elsewhere(group: &str, error: ErrorCode) -> RpcError {
    let why = match error {
        ErrorCode::CoordinatorLoadInProgress => {
            "its coordinator is reading what the group has committed"
        }
        ErrorCode::NotCoordinator => "its coordinator is changing",
        _ => "the topic __consumer_offsets is not there",
    };
    RpcError::new(
        error,
        format!("nobody can say anything of group {group:?} now: {why}"),
    )
}
