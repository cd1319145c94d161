//! Handlers for Raft RPCs between controllers.

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use openraft::raft::{AppendEntriesRequest, VoteRequest};

use super::{Payload, Rpc};
use crate::quorum::{PreVoteRequest, SnapshotChunk, TypeConfig, Vote};

/// Handles AppendEntries. The whole `Result` is serialized, so an error also has the status 200.
pub(super) async fn append(
    State(rpc): State<Rpc>,
    Payload(request): Payload<AppendEntriesRequest<TypeConfig>>,
) -> Response {
    Json(rpc.quorum.on_append(request).await).into_response()
}

pub(super) async fn vote(
    State(rpc): State<Rpc>,
    Payload(request): Payload<VoteRequest<TypeConfig>>,
) -> Response {
    Json(rpc.quorum.on_vote(request).await).into_response()
}

pub(super) async fn pre_vote(
    State(rpc): State<Rpc>,
    Payload(request): Payload<PreVoteRequest>,
) -> Response {
    Json(rpc.quorum.on_pre_vote(request).await).into_response()
}

pub(super) async fn snapshot(
    State(rpc): State<Rpc>,
    Payload(request): Payload<SnapshotChunk>,
) -> Response {
    Json(rpc.quorum.on_snapshot(request).await).into_response()
}

pub(super) async fn lease(State(rpc): State<Rpc>, Payload(leader): Payload<Vote>) -> Response {
    Json(rpc.quorum.on_lease(leader)).into_response()
}

pub(super) async fn disk(State(rpc): State<Rpc>, Payload(()): Payload<()>) -> Response {
    Json(rpc.quorum.on_disk_check().await).into_response()
}

pub(super) async fn link(State(rpc): State<Rpc>, Payload(()): Payload<()>) -> Response {
    Json(rpc.quorum.on_link_check()).into_response()
}

pub(super) async fn history(State(rpc): State<Rpc>, Payload(until): Payload<u64>) -> Response {
    Json(rpc.quorum.history(until)).into_response()
}

pub(super) async fn identity(State(rpc): State<Rpc>) -> Response {
    let mut info = rpc.quorum.info();
    info.file = Some(rpc.active.file().clone());
    Json(info).into_response()
}
