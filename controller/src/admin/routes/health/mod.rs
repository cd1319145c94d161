//! `GET /cluster/health`: the cluster's problems, with causes and remedies.
//!
//! Each problem has an exact count of the affected resources, but lists only a few as examples.
//! Deliberate settings produce notes, which do not make the cluster unhealthy. If a standby
//! controller cannot forward the request to the active one, it responds itself and reports that as
//! a problem.

mod balancer;
mod metadata;
pub(crate) mod mirrors;
mod notes;
mod orphans;
mod quorum;
mod reason;
pub(crate) mod redaction;
mod runtime;
mod security;
#[cfg(test)]
mod tests;
pub(crate) mod voters;

use axum::Extension;
use axum::extract::State;
use kuorum_admin_api::Health;

use metadata::metadata_reasons;
use quorum::quorum_reasons;
use reason::SAMPLE;
use runtime::{
    damaged_logs, hanging, hanging_transactions, stuck_groups, stuck_groups_note,
    wrong_unit_timestamps,
};

use crate::admin::Admin;
use crate::admin::auth::access::Access;
use crate::admin::http::context::Json;
use crate::admin::http::extract::{NoParameters, Query};

/// Returns the cluster's health, with the cause of each problem and how to fix it. Topics that the
/// caller may not describe are counted, but not named.
#[utoipa::path(get, operation_id = "getHealth", tag = "health", path = "/api/v1/cluster/health", responses((status = 200, body = Health)))]
pub(crate) async fn get(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    _: Query<NoParameters>,
) -> Json<Health> {
    let mut reasons = Vec::new();
    let image = admin.quorum.image();
    let (
        voters,
        (orphaned, unidentified),
        stuck,
        hanging,
        full_listeners,
        security,
        balancer,
        mirrors,
    ) = tokio::join!(
        voters::check(&admin),
        orphans::check(&admin, &image),
        stuck_groups(&admin, &image),
        hanging(&admin, &image),
        admin.broker_client.full_listeners(&image, SAMPLE),
        security::check(&admin, &image),
        balancer::notes(&admin, &image),
        mirrors::check(&admin, &image)
    );
    let silent = voters.iter().filter(|voter| !voter.responds());
    reasons.extend(quorum_reasons(
        admin.active.may_decide(),
        admin.quorum.is_initialised(),
        voters.len(),
        silent.map(voters::Checked::name).collect(),
    ));
    reasons.extend(voters::reasons(&admin, &voters));
    // A controller that is not a member of the quorum has no metadata or stale metadata. So it
    // reports only that it is not a member, and skips the other checks.
    let is_excluded = reasons.iter().any(|it| it.code == "NOT_A_VOTER");
    if is_excluded || voters.is_empty() {
        reasons.retain(|it| !is_excluded || it.code == "NOT_A_VOTER");
        return Json(Health {
            healthy: false,
            reasons,
            notes: Vec::new(),
            filtered: false,
        });
    }
    reasons.extend(orphaned);
    reasons.extend(metadata_reasons(&image));
    reasons.extend(damaged_logs(&image, admin.broker_client.damaged(&image)));
    reasons.extend(hanging_transactions(&hanging.items));
    let now = admin.clock.now().monotonic;
    let (clients_wait, mut notes) = admin.active.demand().health(&image, now);
    reasons.extend(clients_wait);
    reasons.extend(full_listeners);
    let (mirror_reasons, paused_mirrors) = mirrors;
    reasons.extend(mirror_reasons);
    notes.extend(notes::notes(&image));
    notes.extend(wrong_unit_timestamps(
        &image,
        admin.broker_client.wrong_unit_timestamps(&image),
    ));
    notes.extend(voters::notes(&admin.quorum.status()));
    notes.extend(security);
    notes.extend(balancer);
    notes.extend(paused_mirrors);
    notes.extend(unidentified);
    notes.extend(stuck_groups_note(stuck));
    let mut health = Health {
        healthy: reasons.is_empty(),
        reasons,
        notes,
        filtered: false,
    };
    redaction::redact(&mut health, &access);
    Json(health)
}
