//! `GET /quorum`.

use axum::extract::State;
use kuorum_admin_api::{Quorum, QuorumRole, QuorumVoter};

use super::Admin;
use super::context::Json;
use super::extract::{NoParameters, Query};
use super::health::voters;

/// Describes the quorum as seen by the responding controller, which is the active one if there is
/// one.
#[utoipa::path(get, operation_id = "getQuorum", tag = "quorum", path = "/api/v1/quorum", responses((status = 200, body = Quorum)))]
pub(super) async fn get(State(admin): State<Admin>, _: Query<NoParameters>) -> Json<Quorum> {
    let checked = voters::check(&admin).await;
    let status = admin.quorum.status();
    let image = admin.quorum.image();
    let end = status.log.1 as i64;
    let voters = status
        .voters
        .iter()
        .map(|(id, voter)| {
            let here = *id == status.id;
            let reached = if here {
                Some(end)
            } else {
                status.matched.get(id).copied().flatten()
            };
            QuorumVoter {
                id: *id,
                role: if status.leader == Some(*id) {
                    QuorumRole::Leader
                } else {
                    QuorumRole::Follower
                },
                reachable: Some(checked.iter().any(|it| it.id == *id && it.responds())),
                address: voter.address.clone(),
                directory_id: voter.directory_id.to_string(),
                log_end_offset: reached,
                lag: reached.map(|reached| (end - reached).max(0)),
            }
        })
        .collect();
    Json(Quorum {
        cluster_id: admin.quorum.identity().cluster_id.clone(),
        leader: status.leader,
        controller_epoch: image.controller_epoch().0,
        term: status.term,
        high_watermark: status.applied_end,
        log_end_offset: end,
        log_start_offset: status.log.0 as i64,
        quorum_acked_ms_ago: status.quorum_acked_ms_ago,
        voters,
    })
}
