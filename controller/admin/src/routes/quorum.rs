//! `GET /quorum`, and the changes under `/quorum/voters`.

use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use kuorum_admin_api::{
    AddVoter, Quorum, QuorumRole, QuorumVoter, RemoveVoter, ReplaceVoter, VoterChangeReport,
    VoterPatch,
};
use kuorum_controller_core::quorum::{ChangeError, Voter};
use kuorum_metadata::config_def::SingleNode;
use kuorum_metadata::rpc::VoterChange;
use kuorum_protocol::ErrorCode;

use super::health::voters;
use crate::Admin;
use crate::http::context::Json;
use crate::http::extract::{Body, NoParameters, Path, Query};
use crate::http::problem::{ApiError, ProblemCode};

/// How long a response waits for a new controller to become a voter.
const CATCH_UP_WAIT: Duration = Duration::from_secs(10);

type Changed = Result<(StatusCode, Json<VoterChangeReport>), ApiError>;

/// Describes the quorum as seen by the responding controller, which is the active one if there is
/// one.
#[utoipa::path(get, operation_id = "getQuorum", tag = "quorum", path = "/api/v1/quorum", responses((status = 200, body = Quorum)))]
pub(crate) async fn get(State(admin): State<Admin>, _: Query<NoParameters>) -> Json<Quorum> {
    let checked = voters::check(&admin).await;
    let status = admin.quorum.status();
    let image = admin.quorum.image();
    let end = status.log.1 as i64;
    let describe = |(id, voter): (&u64, &Voter)| {
        let reached = match *id == status.id {
            true => Some(end),
            false => status.matched.get(id).copied().flatten(),
        };
        let is_learner = status.learners.contains_key(id);
        let found = checked.iter().find(|it| it.id == *id);
        QuorumVoter {
            id: *id,
            role: match status.leader {
                _ if is_learner => QuorumRole::Learner,
                Some(leader) if leader == *id => QuorumRole::Leader,
                _ => QuorumRole::Follower,
            },
            reachable: found.map(voters::Checked::responds),
            rack: found.and_then(voters::Checked::rack).map(str::to_owned),
            address: voter.address.clone(),
            directory_id: voter.directory_id.to_string(),
            log_end_offset: reached,
            lag: reached.map(|reached| (end - reached).max(0)),
        }
    };
    Json(Quorum {
        cluster_id: admin.quorum.identity().cluster_id.clone(),
        leader: status.leader,
        controller_epoch: image.controller_epoch().0,
        term: status.term,
        high_watermark: status.applied_end,
        log_end_offset: end,
        log_start_offset: status.log.0 as i64,
        quorum_acked_ms_ago: status.quorum_acked_ms_ago,
        voters: status.voters.iter().map(describe).collect(),
        learners: status.learners.iter().map(describe).collect(),
        changing: status.is_changing,
    })
}

/// Adds a running controller to the quorum. It first catches up as a non-voting learner, and then
/// becomes a voter.
#[utoipa::path(post, operation_id = "addVoter", tag = "quorum", path = "/api/v1/quorum/voters",
    request_body = AddVoter,
    responses((status = 200, body = VoterChangeReport), (status = 202, body = VoterChangeReport), (status = 409)))]
pub(crate) async fn add(State(admin): State<Admin>, Body(request): Body<AddVoter>) -> Changed {
    if admin.config.security.single_node.is_some() {
        return Err(ApiError::kafka(
            ErrorCode::InvalidRequest,
            SingleNode::NO_OTHERS,
        ));
    }
    let change = VoterChange::Add {
        id: request.id,
        address: request.address,
        directory_id: None,
    };
    make(&admin, change, request.dry_run).await
}

/// Removes a voter from the quorum, provided that a majority of the remaining voters respond. For a
/// controller that is still catching up, cancels its addition.
#[utoipa::path(post, operation_id = "removeVoter", tag = "quorum", path = "/api/v1/quorum/voters/{id}/remove",
    params(("id" = u64, Path)), request_body = RemoveVoter,
    responses((status = 200, body = VoterChangeReport), (status = 409)))]
pub(crate) async fn remove(
    State(admin): State<Admin>,
    Path(id): Path<u64>,
    Body(request): Body<RemoveVoter>,
) -> Changed {
    let directory_id = None;
    make(
        &admin,
        VoterChange::Remove { id, directory_id },
        request.dry_run,
    )
    .await
}

/// The same as `POST /quorum/voters/{id}/remove`, without a dry run.
#[utoipa::path(delete, operation_id = "deleteVoter", tag = "quorum", path = "/api/v1/quorum/voters/{id}",
    params(("id" = u64, Path)),
    responses((status = 200, body = VoterChangeReport), (status = 409)))]
pub(crate) async fn delete(admin: State<Admin>, Path(id): Path<u64>) -> Changed {
    remove(admin, Path(id), Body(RemoveVoter { dry_run: false })).await
}

/// Replaces a voter with a running controller that has the same id but a new metadata directory,
/// for example after a disk failure.
#[utoipa::path(post, operation_id = "replaceVoter", tag = "quorum", path = "/api/v1/quorum/voters/{id}/replace",
    params(("id" = u64, Path)), request_body = ReplaceVoter,
    responses((status = 200, body = VoterChangeReport), (status = 202, body = VoterChangeReport), (status = 409)))]
pub(crate) async fn replace(
    State(admin): State<Admin>,
    Path(id): Path<u64>,
    Body(ReplaceVoter { address, dry_run }): Body<ReplaceVoter>,
) -> Changed {
    make(&admin, VoterChange::Replace { id, address }, dry_run).await
}

/// Changes a voter's address. The active controller must be able to reach the voter at the new
/// address.
#[utoipa::path(patch, operation_id = "setVoterAddress", tag = "quorum", path = "/api/v1/quorum/voters/{id}",
    params(("id" = u64, Path)), request_body = VoterPatch,
    responses((status = 200, body = VoterChangeReport), (status = 409)))]
pub(crate) async fn patch(
    State(admin): State<Admin>,
    Path(id): Path<u64>,
    Body(VoterPatch { address, dry_run }): Body<VoterPatch>,
) -> Changed {
    make(&admin, VoterChange::SetAddress { id, address }, dry_run).await
}

async fn make(admin: &Admin, change: VoterChange, dry_run: bool) -> Changed {
    let voters = admin.quorum.change_voters(&change, dry_run).await?;
    let is_voter = match change {
        VoterChange::Add { id, .. } | VoterChange::Replace { id, .. } if !dry_run => {
            admin.quorum.await_voter(id, CATCH_UP_WAIT).await
        }
        _ => Some(true),
    };
    let status = match is_voter {
        Some(true) => StatusCode::OK,
        None => StatusCode::ACCEPTED,
        Some(false) => {
            let detail = format!(
                "controller {} did not catch up within quorum.learner.timeout.ms, or its addition \
                 was cancelled. It is not a voter; its log may say why",
                change.id()
            );
            return Err(ApiError::new(ProblemCode::LearnerNotPromoted, detail));
        }
    };
    let report = VoterChangeReport {
        dry_run,
        catching_up: is_voter.is_none(),
        tolerated_failures: voters.len().saturating_sub(1) / 2,
        voters,
    };
    Ok((status, Json(report)))
}

impl From<ChangeError> for ApiError {
    fn from(error: ChangeError) -> Self {
        match error {
            ChangeError::InProgress(detail) => {
                Self::new(ProblemCode::QuorumChangeInProgress, detail).retriable()
            }
            ChangeError::VoterNeeded(detail) => Self::new(ProblemCode::VoterNeeded, detail),
            ChangeError::Unsuitable(detail) => Self::new(ProblemCode::UnsuitableController, detail),
            ChangeError::Refused(refusal) => refusal.into(),
        }
    }
}
