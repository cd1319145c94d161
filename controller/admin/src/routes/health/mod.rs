//! `GET /cluster/health`: the cluster's problems, with causes and remedies.
//!
//! Each problem has an exact count of the affected resources, but lists only a few as examples.
//! Deliberate settings produce notes, which do not make the cluster unhealthy. If a standby
//! controller cannot forward the request to the active one, the standby responds itself and reports
//! the failure to forward as a problem.
//!
//! To add a check, declare its code in `kuorum_metadata::health`, write a module that returns
//! [`Finding`]s, and list it in [`CHECKS`].

pub(super) mod archive;
mod balancer;
mod broker_links;
mod clocks;
mod config_files;
mod coordinator_topics;
mod copies;
mod damaged_logs;
mod disks;
pub(super) mod finding;
mod gauge;
mod groups;
mod hanging_transactions;
pub(super) mod listeners;
mod machines;
mod metadata;
pub(super) mod mirrors;
mod notes;
mod omissions;
mod orphans;
mod partitions;
mod quorum;
mod racks;
mod rebuilt_files;
mod replication;
mod schemas;
mod scrub;
mod security;
mod share_groups;
mod silent_brokers;
#[cfg(test)]
mod tests;
mod timestamps;
mod tokens;
mod truncations;
mod unconfirmed_brokers;
mod visibility;
mod voter_directories;
pub(super) mod voters;

use axum::Extension;
use axum::extract::State;
use kuorum_admin_api::Health;
use kuorum_controller_core::broker_client::HealthReports;
use kuorum_metadata::MetadataImage;
use kuorum_metadata::health::HealthCode;

use crate::Admin;
use crate::auth::access::Access;
use crate::http::context::Json;
use crate::http::extract::{NoParameters, Query};
use finding::Finding;
pub use gauge::HealthGauge;
pub(super) use visibility::report_for;

/// The input of a health check. All checks for one request see the same metadata image and the same
/// broker reports.
struct Context<'a> {
    admin: &'a Admin,
    image: &'a MetadataImage,
    brokers: &'a HealthReports,
}

/// The health checks that need current metadata, and send no requests of their own.
const CHECKS: &[fn(&Context<'_>) -> Vec<Finding>] = &[
    archive::check,
    broker_links::check,
    clocks::check,
    config_files::check,
    coordinator_topics::check,
    copies::check,
    damaged_logs::check,
    groups::check,
    listeners::check,
    metadata::check,
    mirrors::check,
    notes::check,
    omissions::check,
    orphans::check,
    racks::check,
    racks::notes::check,
    rebuilt_files::check,
    replication::check,
    schemas::check,
    scrub::check,
    share_groups::check,
    silent_brokers::check,
    truncations::check,
    unconfirmed_brokers::check,
];

/// Returns the cluster's health, with the cause of each problem and how to fix it. Topics, groups
/// and transactional ids that the caller may not describe are counted, but not named.
#[utoipa::path(get, operation_id = "getHealth", tag = "health", path = "/api/v1/cluster/health", responses((status = 200, body = Health)))]
pub(crate) async fn get(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    _: Query<NoParameters>,
) -> Json<Health> {
    unconfirmed_brokers::wait_for_contact(&admin).await;
    Json(report_for(&access, examine(&admin).await))
}

/// Runs all checks. Some of the findings may be empty.
async fn examine(admin: &Admin) -> Vec<Finding> {
    let was_active = admin.active.may_decide();
    let findings = Box::pin(run_checks(admin)).await;
    // If this controller became active during the checks, run the checks again. The first run used
    // the metadata image from before the election, and after a restart that image may be empty.
    if !was_active && admin.active.may_decide() {
        unconfirmed_brokers::wait_for_contact(admin).await;
        return Box::pin(run_checks(admin)).await;
    }
    findings
}

async fn run_checks(admin: &Admin) -> Vec<Finding> {
    // Until a leader contacts it, a restarted controller has only its last snapshot. The problems
    // in that snapshot may have ended long ago, so they are not reported.
    let has_metadata = admin.active.may_decide() || admin.quorum.has_replayed();
    let image = &*admin.quorum.image();
    let (voters, mut brokers, controllers, (of_partitions, unexamined), balancer) = tokio::join!(
        Box::pin(voters::check(admin)),
        Box::pin(admin.broker_client.health(image)),
        Box::pin(security::controller_reports(admin)),
        Box::pin(partitions::check(admin, image)),
        Box::pin(balancer::check(admin, image)),
    );
    for broker in unexamined {
        if let Some(report) = brokers.answered.get_mut(&broker) {
            report
                .unfinished
                .push("partitions and transactions".to_owned());
        }
    }
    let silent = voters.iter().filter(|voter| !voter.responds());
    let mut findings = quorum::findings(
        has_metadata && admin.active.may_decide(),
        admin.quorum.is_initialised(),
        voters.len(),
        silent.map(voters::Checked::item).collect(),
    );
    findings.extend(voters::problems(admin, &voters));
    findings.extend(voter_directories::findings(&voters));
    // A controller outside the quorum has stale or no metadata, so its other findings are
    // unreliable. Report only that it is not a voter.
    let is_excluded = |it: &Finding| it.code == HealthCode::NotAVoter && it.count > 0;
    if findings.iter().any(is_excluded) {
        findings.retain(is_excluded);
    } else if !voters.is_empty() {
        let cx = Context {
            admin,
            image,
            brokers: &brokers,
        };
        if has_metadata {
            findings.extend(CHECKS.iter().flat_map(|check| check(&cx)));
            findings.extend(of_partitions.into_iter().chain(balancer));
            let voter_racks = Vec::from_iter(voters.iter().map(voters::Checked::rack));
            findings.push(racks::notes::voters_in_one_rack(image, &voter_racks));
        }
        findings.extend(machines::check(&cx));
        findings.extend(security::check(&cx, controllers));
        findings.extend(disks::findings(&admin.active.impairments(), &voters));
        findings.extend(voters::note(&admin.quorum.status()));
    }
    findings
}
