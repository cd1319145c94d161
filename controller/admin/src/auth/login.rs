//! Establishes who sent a request.
//!
//! Invariant: the controller that receives a request authenticates it. The headers that carry the
//! result to the active controller are read only on the quorum listener, which admits only nodes.

use std::net::IpAddr;
use std::sync::Arc;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use kuorum_admin_api::HEADER_CSRF;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_security::{Principal, ScramCredential, ScramMechanism, Secret};
use kuorum_transport::http::client::RequestBuilder;
use kuorum_transport::http::login::{Identity, LoginError};
use kuorum_transport::{Instant, Peer};

use super::remote_users;
use super::session_store::Session;
use crate::http::context::RequestContext;
use crate::http::problem::{ApiError, ProblemCode};
use crate::{Admin, is_public};

/// The header that carries the caller's principal when a request is forwarded to the active
/// controller. The value is in Base64, because a principal's name may contain any character.
const HEADER_PRINCIPAL: &str = "x-kuorum-principal";
/// The IP address of a forwarded request's client.
const HEADER_ADDRESS: &str = "x-kuorum-address";

/// The sender of an admin API request. It is attached as a request extension to every request that
/// needs a login.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub identity: Identity,
    pub address: IpAddr,
    /// The session, if the request relies on a cookie.
    pub session: Option<Arc<Session>>,
}

impl Caller {
    /// Whether the caller's credentials or session are still valid. Streaming responses check this
    /// repeatedly.
    pub(crate) fn is_current(&self, admin: &Admin) -> bool {
        let security = &admin.security;
        let is_live = |session: &Arc<Session>| {
            let found = security.sessions.touch(session.id.expose(), Instant::now());
            found.is_some()
        };
        security
            .authenticator
            .is_current(&self.identity, &users(admin))
            && self.session.as_ref().is_none_or(is_live)
    }

    /// Adds the headers that [`forwarded`] reads.
    pub(crate) fn forward(&self, request: RequestBuilder) -> RequestBuilder {
        let principal = BASE64_STANDARD.encode(self.identity.principal.as_str());
        request
            .header(HEADER_PRINCIPAL, principal)
            .header(HEADER_ADDRESS, self.address.to_string())
    }
}

/// Middleware of the admin listener: rejects a request that needs a login and has none.
pub(crate) async fn authenticate(
    State(admin): State<Admin>,
    Extension(peer): Extension<Peer>,
    mut request: Request,
    next: Next,
) -> Response {
    let headers = request.headers_mut();
    headers.remove(HEADER_PRINCIPAL);
    headers.remove(HEADER_ADDRESS);
    if is_public(&admin, request.method(), request.uri().path()) {
        return next.run(request).await;
    }
    remote_users::refresh(&admin).await;
    let (mut head, body) = request.into_parts();
    let session = session(&admin, &peer, &head.headers);
    let identity = match &session {
        Some(session) => {
            let token = head.headers.get(HEADER_CSRF);
            let token: Option<Secret> = token.and_then(|it| it.to_str().ok()).map(Secret::from);
            if !head.method.is_safe() && token.as_ref() != Some(&session.csrf_token) {
                let detail = format!("send the csrf_token of GET /session in {HEADER_CSRF}");
                return ApiError::new(ProblemCode::InvalidCsrfToken, detail).into_response();
            }
            session.identity.clone()
        }
        None => {
            let knew_users = remote_users::are_known(&admin);
            let (authenticator, users) = (&admin.security.authenticator, users(&admin));
            match authenticator
                .authenticate(&peer, &head.headers, &users)
                .await
            {
                Ok(identity) => identity,
                Err(error) => return reject(&admin, &error, knew_users),
            }
        }
    };
    RequestContext::mark_authenticated();
    head.extensions.insert(Caller {
        identity,
        address: peer.address.ip().to_canonical(),
        session: session.map(Arc::new),
    });
    next.run(Request::from_parts(head, body)).await
}

/// Middleware of the admin listener: removes the login challenge from a response to a web page's
/// script. The browser would otherwise open its own password dialog over the page's form.
pub(crate) async fn no_challenge_for_scripts(request: Request, next: Next) -> Response {
    let headers = request.headers();
    let is_script = headers.contains_key("x-requested-with")
        || headers
            .get("sec-fetch-mode")
            .is_some_and(|mode| mode != "navigate");
    let mut response = next.run(request).await;
    if is_script {
        response.headers_mut().remove(header::WWW_AUTHENTICATE);
    }
    response
}

/// Middleware for admin requests forwarded by another controller: reads the original caller's
/// identity from the headers. Releases that predate authentication send no such headers, so their
/// callers count as anonymous.
pub(crate) async fn forwarded(
    Extension(peer): Extension<Peer>,
    mut request: Request,
    next: Next,
) -> Response {
    let headers = request.headers();
    let caller = match headers.contains_key(HEADER_PRINCIPAL) {
        true => read_forwarded(headers),
        false => Some((Principal::anonymous(), peer.address.ip().to_canonical())),
    };
    let Some((principal, address)) = caller else {
        let detail = format!("{HEADER_PRINCIPAL} or {HEADER_ADDRESS} is malformed");
        return ApiError::kafka(ErrorCode::InvalidRequest, detail).into_response();
    };
    RequestContext::mark_authenticated();
    request.extensions_mut().insert(Caller {
        identity: Identity {
            principal,
            mechanism: "none",
            login: None,
        },
        address,
        session: None,
    });
    next.run(request).await
}

fn read_forwarded(headers: &HeaderMap) -> Option<(Principal, IpAddr)> {
    let principal = BASE64_STANDARD
        .decode(headers.get(HEADER_PRINCIPAL)?)
        .ok()?;
    let principal = str::from_utf8(&principal).ok()?.parse().ok()?;
    let address = headers.get(HEADER_ADDRESS)?.to_str().ok()?.parse().ok()?;
    Some((principal, address))
}

/// Returns a function that looks up a user's SCRAM credential. It uses this controller's metadata,
/// or the credentials from [`remote_users`] while that metadata is missing or old.
pub(crate) fn users(
    admin: &Admin,
) -> impl Fn(&str, ScramMechanism) -> Option<ScramCredential> + Send + Sync + use<> {
    // Read `remote` before `image`. `remote` becomes `None` once the metadata log has been
    // replayed. In the opposite order, the replay could finish between the two reads, and the
    // lookup would fall back to an image from before the replay.
    let remote = remote_users::current(admin);
    let image = admin.quorum.image();
    move |user: &str, mechanism: ScramMechanism| match &remote {
        None => image.scram_credential(user, mechanism).cloned(),
        Some(remote) => remote
            .iter()
            .find(|entry| entry.user == user && entry.mechanism == mechanism)
            .map(|entry| entry.credential.clone()),
    }
}

/// Returns the name of the session cookie. It includes the node id, because browsers share cookies
/// between the ports of a host, and several controllers may run on one host.
pub(crate) fn cookie_name(admin: &Admin) -> String {
    format!("kuorum_session_{}", admin.config.node_id)
}

/// Returns the unexpired session whose id is in the request's cookie. The cookie is ignored if the
/// request has an `Authorization` header, or came over an unencrypted connection other than
/// loopback.
fn session(admin: &Admin, peer: &Peer, headers: &HeaderMap) -> Option<Session> {
    let is_private = peer.encrypted || peer.address.ip().to_canonical().is_loopback();
    if !is_private || headers.contains_key(header::AUTHORIZATION) {
        return None;
    }
    let (name, security) = (cookie_name(admin), &admin.security);
    let lines = headers.get_all(header::COOKIE).iter();
    // Other applications on the host may have set cookies that are not ASCII.
    let cookies = lines.flat_map(|line| line.as_bytes().split(|&byte| byte == b';'));
    let session = cookies
        .filter_map(|cookie| str::from_utf8(cookie).ok()?.trim().split_once('='))
        .filter(|(key, _)| *key == name)
        .find_map(|(_, id)| security.sessions.touch(id, Instant::now()))?;
    if !security
        .authenticator
        .is_current(&session.identity, &users(admin))
    {
        security.sessions.remove(session.id.expose());
        return None;
    }
    Some(session)
}

/// Returns the problem response for a refused login.
pub(crate) fn reject(admin: &Admin, error: &LoginError, knew_users: bool) -> Response {
    let detail = error.client_message();
    let problem = match error {
        LoginError::Overloaded => ApiError::kafka(ErrorCode::ThrottlingQuotaExceeded, detail),
        // This controller did not know the cluster's SCRAM users yet, so the rejected password may
        // have been correct.
        LoginError::Rejected(_) if !knew_users => {
            let detail =
                "cannot verify the credentials: this controller has no current metadata yet";
            ApiError::no_controller(None, detail)
        }
        _ => ApiError::new(ProblemCode::AuthenticationFailed, detail),
    };
    let mut response = problem.into_response();
    if response.status() == StatusCode::UNAUTHORIZED {
        admin
            .security
            .authenticator
            .add_challenges(response.headers_mut());
    }
    response
}
