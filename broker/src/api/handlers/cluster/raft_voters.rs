//! AddRaftVoter (API 80) and RemoveRaftVoter (API 81): passed on to the active controller.

use std::time::Duration;

use kuorum_metadata::config_def::ListenAddress;
use kuorum_metadata::rpc::{RpcError, VoterChange};
use kuorum_protocol::DirectoryId;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::add_raft_voter::{AddRaftVoterRequest, AddRaftVoterResponse};
use kuorum_protocol::messages::remove_raft_voter::{
    RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};
use tokio::time::Instant;

use crate::api::context::ClusterAccess;
use crate::api::handlers::forward;
use crate::cluster::ControllerError;

/// The forwarding timeout of a removal, since the request has none.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(20);
/// How often to ask whether the new controller has become a voter.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Forwards the request, and waits until the new controller has caught up and become a voter.
pub async fn add_raft_voter(
    cx: &ClusterAccess<'_>,
    request: AddRaftVoterRequest,
    _version: i16,
) -> AddRaftVoterResponse {
    let failed = add(cx, &request).await.err().as_ref().map(forward::failed);
    AddRaftVoterResponse {
        error_code: failed.as_ref().map_or(0, |it| it.error),
        error_message: failed.and_then(|it| it.message),
        ..Default::default()
    }
}

/// Forwards the request.
pub async fn remove_raft_voter(
    cx: &ClusterAccess<'_>,
    request: RemoveRaftVoterRequest,
    _version: i16,
) -> RemoveRaftVoterResponse {
    let removed = async {
        let change = VoterChange::Remove {
            id: voter_id(cx, request.cluster_id.as_deref(), request.voter_id)?,
            directory_id: Some(DirectoryId(request.voter_directory_id)),
        };
        cx.services()
            .controllers
            .change_voters(&change, FORWARD_TIMEOUT)
            .await
    };
    let failed = removed.await.err().as_ref().map(forward::failed);
    RemoveRaftVoterResponse {
        error_code: failed.as_ref().map_or(0, |it| it.error),
        error_message: failed.and_then(|it| it.message),
        ..Default::default()
    }
}

async fn add(cx: &ClusterAccess<'_>, request: &AddRaftVoterRequest) -> Result<(), ControllerError> {
    let id = voter_id(cx, request.cluster_id.as_deref(), request.voter_id)?;
    // Use the first listener, because a controller has only one. Kafka's tool sends the listeners
    // in the order of `controller.listener.names`.
    let Some(listener) = request.listeners.first() else {
        return Err(
            RpcError::new(ErrorCode::InvalidRequest, "the request names no listener").into(),
        );
    };
    let address = ListenAddress {
        host: listener.host.clone(),
        port: listener.port,
    };
    let change = VoterChange::Add {
        id,
        address: address.to_string(),
        directory_id: Some(DirectoryId(request.voter_directory_id)),
    };
    let timeout = forward::clamp_timeout(request.timeout_ms);
    let deadline = Instant::now() + timeout;
    let controllers = &cx.services().controllers;
    controllers.change_voters(&change, timeout).await?;
    if !request.ack_when_committed {
        return Ok(());
    }
    let why = loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let left = deadline.saturating_duration_since(Instant::now());
        if left < POLL_INTERVAL {
            break "is still catching up, and becomes a voter when it has";
        }
        let quorum = controllers.describe_quorum(left).await?;
        match quorum.voters.iter().any(|voter| voter.id == id) {
            _ if quorum.changing => {}
            true => return Ok(()),
            false => break "did not catch up within quorum.learner.timeout.ms, and was not added",
        }
    };
    Err(RpcError::new(ErrorCode::RequestTimedOut, format!("controller {id} {why}")).into())
}

/// Checks the cluster id and the voter id of an AddRaftVoter or RemoveRaftVoter request, and
/// returns the voter id.
fn voter_id(cx: &ClusterAccess<'_>, cluster_id: Option<&str>, id: i32) -> Result<u64, RpcError> {
    let own = &cx.config.cluster_id;
    if cluster_id.is_some_and(|named| named != own) {
        let message = format!("the request is for another cluster than {own}");
        return Err(RpcError::new(ErrorCode::InconsistentClusterId, message));
    }
    u64::try_from(id)
        .map_err(|_| RpcError::new(ErrorCode::InvalidRequest, "the voter id is negative"))
}
