//! Health checks for the quorum's voters. A voter is healthy only if it responds with the expected
//! identity and applies committed entries.

use std::time::Duration;

use futures_util::future::join_all;
use kuorum_controller_core::quorum::{ControllerId, ControllerInfo, Probe, Status};
use kuorum_metadata::health::HealthCode;
use kuorum_metadata::image::KUORUM_VERSION;
use kuorum_metadata::rpc::condition::DiskCondition;
use kuorum_rules::features;
use kuorum_transport::http::client::MIN_REQUEST_TIMEOUT;

use super::finding::{Finding, Item};
use crate::Admin;

/// Timeout for probing another controller.
const TIMEOUT: Duration = MIN_REQUEST_TIMEOUT;
/// How many times to check a lagging voter again before reporting it. A healthy follower can lag
/// briefly, because it learns of a commit only with the next heartbeat.
const RETRIES: usize = 5;
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// A voter of the controller quorum, and the result of probing its address.
#[derive(Debug)]
pub(crate) struct Checked {
    pub(crate) id: ControllerId,
    address: String,
    probe: Probe,
    /// The address from the config file at which the voter responded, if it did not respond at the
    /// address recorded in the quorum.
    moved_to: Option<String>,
    /// Whether the voter failed to reach the offset that was committed when the check began.
    is_behind: bool,
}

impl Checked {
    pub(crate) fn responds(&self) -> bool {
        matches!(self.probe, Probe::Voter(_))
    }

    pub(crate) fn is_caught_up(&self) -> bool {
        self.responds() && !self.is_behind
    }

    pub(crate) fn started_at_ms(&self) -> Option<i64> {
        self.info()?.started_at_ms
    }

    /// Returns the voter's `broker.rack`, or `None` if it has none, does not respond, or runs a
    /// release that does not report it.
    pub(crate) fn rack(&self) -> Option<&str> {
        self.info()?.rack.as_deref()
    }

    pub(super) fn info(&self) -> Option<&ControllerInfo> {
        match &self.probe {
            Probe::Voter(found) => Some(found),
            _ => None,
        }
    }

    pub(super) fn disk(&self) -> Option<&DiskCondition> {
        match &self.probe {
            Probe::Voter(found) => found.disk.as_deref(),
            _ => None,
        }
    }

    pub(crate) fn host(&self) -> &str {
        let host = self.address.rsplit_once(':').map_or("", |(host, _)| host);
        host.trim_matches(['[', ']'])
    }

    pub(super) fn item(&self) -> Item {
        Item::controller(self.id).detail(format!("at {}", self.address))
    }
}

/// Checks the voters of the quorum or, before there is one, the configured voters.
pub(crate) async fn check(admin: &Admin) -> Vec<Checked> {
    let status = admin.quorum.status();
    let mut voters: Vec<(ControllerId, String)> = status
        .voters
        .into_iter()
        .map(|(id, voter)| (id, voter.address))
        .collect();
    if voters.is_empty() {
        let configured = admin.config.voters.iter();
        voters.extend(configured.map(|voter| (voter.id, voter.address.to_string())));
    }
    // Only the active controller knows what is committed.
    let committed = admin.active.may_decide().then_some(status.applied_end);
    let checks = voters.into_iter();
    join_all(checks.map(|(id, address)| check_one(admin, id, address, committed))).await
}

async fn check_one(
    admin: &Admin,
    id: ControllerId,
    address: String,
    committed: Option<i64>,
) -> Checked {
    let mut retries = 0;
    loop {
        let mut probe = admin.quorum.probe(id, &address, TIMEOUT).await;
        let mut moved_to = None;
        if (id == admin.config.node_id || !matches!(probe, Probe::Voter(_)))
            && let Some((address, found)) = admin.quorum.find_moved(id, TIMEOUT).await
        {
            (moved_to, probe) = (Some(address), Probe::Voter(found));
        }
        let is_behind = match (&probe, committed) {
            (Probe::Voter(found), Some(committed)) => {
                let matched = || admin.quorum.status().matched.get(&id).copied().flatten();
                found.applied_end.or_else(matched).unwrap_or(0) < committed
            }
            _ => false,
        };
        if !is_behind || retries == RETRIES {
            return Checked {
                id,
                address,
                probe,
                moved_to,
                is_behind,
            };
        }
        retries += 1;
        admin.clock.sleep(RETRY_DELAY).await;
    }
}

/// Reports problems with the controllers that responded.
pub(super) fn problems(admin: &Admin, voters: &[Checked]) -> Vec<Finding> {
    let image = admin.quorum.image();
    let own = admin.quorum.info();
    // Whether another controller's report shows that this controller is not a member of the quorum.
    // The report counts only if that controller has applied more of the metadata log than this
    // controller has.
    let excludes_this = |found: &ControllerInfo| match own.members.is_empty() {
        true => found.applied_end > Some(0),
        false => {
            !found.members.is_empty()
                && !found.members.contains(&own.directory_id)
                && found.applied_end > own.applied_end
        }
    };
    let (mut replaced, mut behind, mut outdated, mut bootstrapped) =
        (vec![], vec![], vec![], vec![]);
    for voter in voters {
        let item = voter.item();
        match &voter.probe {
            Probe::Other(other) => {
                replaced.push(item.detail(format!("({other} runs at that address)")))
            }
            // A voter is outdated if it does not support one of the cluster's feature levels. Skip
            // this check while `kuorum.version` is 0: older releases report no features at all, but
            // can run at that level.
            Probe::Voter(found)
                if image.feature(KUORUM_VERSION) > 0
                    && features::first_unsupported(&image, &found.features).is_some() =>
            {
                outdated.push(item);
            }
            Probe::Voter(_) if voter.is_behind => behind.push(item),
            Probe::Voter(found) if excludes_this(found) => bootstrapped.push(item),
            Probe::Voter(_) | Probe::Unreachable => {}
        }
    }
    vec![
        Finding::new(HealthCode::VotersReplaced, replaced),
        Finding::new(
            HealthCode::VotersMoved,
            voters.iter().filter_map(|it| {
                let address = it.moved_to.as_ref()?;
                Some(it.item().detail(format!("answers at {address}")))
            }),
        ),
        Finding::new(HealthCode::VotersBehind, behind),
        Finding::new(HealthCode::VotersOutdated, outdated),
        Finding::new(HealthCode::NotAVoter, bootstrapped),
    ]
}

/// Returns a health note if a controller is being added, or if the number of voters is even. An
/// even number gains nothing: four voters, for example, tolerate only as many failures as three.
pub(super) fn note(status: &Status) -> Option<Finding> {
    let (code, members) = match status.voters.len() {
        _ if !status.learners.is_empty() => (HealthCode::VoterJoining, &status.learners),
        count if count.is_multiple_of(2) => (HealthCode::EvenVoters, &status.voters),
        _ => return None,
    };
    Some(Finding::new(
        code,
        members.keys().copied().map(Item::controller),
    ))
}
