//! SCRAM credentials for a controller whose metadata is missing or old, because it has lost its
//! disk or has just restarted. The controller fetches the credentials from a member of the quorum,
//! so that it can authenticate the requests that it forwards.
//!
//! Invariant: a password never leaves the controller that received it. Stored credentials are
//! served only on the quorum listener, which already sends them to other nodes as part of the
//! metadata log.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::Method;
use kuorum_security::{ScramCredential, ScramMechanism};
use kuorum_transport::http::client::read_body;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use crate::Admin;
use crate::http::relay;

/// The path, below `/relay`, at which a controller serves its credentials.
pub(crate) const PATH: &str = "/credentials";
/// How long fetched credentials are cached. Any login attempt can trigger a fetch, so the cache
/// also limits how many fetches unauthenticated clients can cause.
const MAX_AGE: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(3);
const MAX_RESPONSE_BYTES: usize = 64 * 1024 * 1024;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct UserCredential {
    pub user: String,
    pub mechanism: ScramMechanism,
    #[serde(with = "kuorum_security::credential::stored")]
    pub credential: ScramCredential,
}

#[derive(Debug, Default)]
pub(crate) struct RemoteUsers {
    /// Locked during a fetch, so that concurrent logins share one fetch.
    fetched_at: tokio::sync::Mutex<Option<Instant>>,
    credentials: Mutex<Option<Arc<[UserCredential]>>>,
}

/// Fetches the credentials, if this controller needs them and has not fetched them recently.
pub(crate) async fn refresh(admin: &Admin) {
    if admin.quorum.has_replayed() || admin.config.admin.security.sasl.is_none() {
        return;
    }
    let users = &admin.security.remote_users;
    let mut fetched_at = users.fetched_at.lock().await;
    if fetched_at.is_none_or(|time| time.elapsed() >= MAX_AGE) {
        let fetched = timeout(TIMEOUT, Box::pin(fetch(admin))).await;
        *users.credentials.lock() = fetched.ok().flatten().map(Arc::from);
        *fetched_at = Some(Instant::now());
    }
}

/// Returns the credentials from the last fetch, or `None` once this controller has replayed its own
/// metadata.
pub(crate) fn current(admin: &Admin) -> Option<Arc<[UserCredential]>> {
    match admin.quorum.has_replayed() {
        true => None,
        false => admin.security.remote_users.credentials.lock().clone(),
    }
}

/// Returns whether this controller knows the cluster's users, from its own metadata or from another
/// controller.
///
/// Call this before checking a password. The password check is slow, and the metadata may arrive
/// while it runs. A call after the check could then return `true`, although the check ran without
/// the list of users.
pub(crate) fn are_known(admin: &Admin) -> bool {
    admin.quorum.has_replayed() || current(admin).is_some()
}

/// Serves this controller's credentials to another controller.
pub(crate) async fn serve(State(admin): State<Admin>) -> Json<Vec<UserCredential>> {
    let image = admin.quorum.image();
    let mut all = Vec::new();
    for user in image.scram_users() {
        for (mechanism, credential) in image.scram_credentials(user) {
            all.push(UserCredential {
                user: user.to_owned(),
                mechanism,
                credential: credential.clone(),
            });
        }
    }
    Json(all)
}

async fn fetch(admin: &Admin) -> Option<Vec<UserCredential>> {
    let (id, address) = admin.quorum.find_member().await?;
    let request = relay::request(admin, Method::GET, id, &address, PATH);
    let response = request.send().await.ok()?;
    let body = read_body(response.into_body(), MAX_RESPONSE_BYTES).await;
    serde_json::from_slice(&body.ok()?).ok()
}
