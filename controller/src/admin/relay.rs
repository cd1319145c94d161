//! Forwards admin requests to the active controller.
//!
//! Invariant: a request is forwarded at most once, over the quorum listener, and never redirected.
//! Without an active controller the response is 503, except for the health and quorum endpoints.
//! 503 means that nothing was done. If the outcome is unknown, the response is 504.

use std::io;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, Method, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures_util::{Stream, TryStreamExt};
use kuorum_admin_api::{HEADER_HOPS, HEADER_METADATA_OFFSET, HEADER_REQUEST_ID};
use kuorum_metadata::rpc::{HEADER_CLUSTER_ID, HEADER_FROM, HEADER_TO, HEADER_VERSION, VERSION};
use kuorum_transport::http::client;
use tokio::time::timeout;

use super::asked::Asked;
use super::events;
use super::problem::{Own, Refused};
use super::{Admin, BODY_BYTES};
use crate::quorum::{ControllerId, controller_name};
use crate::rpc::RELAY;

/// Timeout for the active controller's response, and for each chunk of its body.
const DEADLINE: Duration = Duration::from_secs(28);
/// How long a deposed controller still has to respond, enough to report its loss of leadership
/// unless it is frozen.
const LAST_WORD: Duration = Duration::from_secs(1);
/// Timeout for a majority to confirm this controller's leadership before a read.
const BARRIER: Duration = Duration::from_secs(2);
/// Hop-by-hop response headers, which are not forwarded.
const HOP_BY_HOP: [&str; 9] = [
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
/// Paths that every controller serves itself.
pub(super) const LOCAL: [&str; 1] = ["/api/v1/openapi.json"];
/// Paths that a controller serves itself if the active controller is unavailable.
pub(super) const LOCAL_IF_NEED_BE: [&str; 2] = ["/api/v1/cluster/health", "/api/v1/quorum"];

/// Handles the request locally if this controller is active, and forwards it otherwise.
pub(super) async fn to_active(
    State(admin): State<Admin>,
    request: Request,
    next: Next,
) -> Response {
    let asked = Asked::now();
    let path = asked.uri.path();
    if LOCAL.contains(&path) || events::is_stream(path, request.headers()) {
        return next.run(request).await;
    }
    let local_if_need_be = LOCAL_IF_NEED_BE.contains(&path);
    if admin.active.may_decide() {
        // Writes wait for a majority anyway. Reads need a barrier to confirm that this controller
        // is still the leader.
        if request.method() == Method::GET {
            let barrier = timeout(BARRIER, admin.quorum.read_barrier());
            if !matches!(barrier.await, Ok(Ok(()))) && !local_if_need_be {
                return Refused::no_controller(
                    None,
                    "a majority of the controllers cannot be reached",
                )
                .into_response();
            }
        }
        return answer_here(&admin, request, next).await;
    }
    let me = admin.quorum.identity().controller_id;
    let hops = request.headers().contains_key(HEADER_HOPS);
    let active = admin
        .quorum
        .leader()
        .filter(|leader| *leader != me)
        .and_then(|leader| Some((leader, admin.quorum.voter(leader)?.address)));
    let (request, why) = match active {
        Some((leader, address)) if !hops => {
            let (parts, body) = request.into_parts();
            let Ok(bytes) = axum::body::to_bytes(body, BODY_BYTES).await else {
                let detail = format!("a body has at most {BODY_BYTES} bytes");
                return Refused::new(Own::BodyTooLarge, detail).into_response();
            };
            let unanswered = match pass_on(&admin, leader, &address, &parts, bytes.clone()).await {
                Ok(answer) => return answer,
                Err(unanswered) => unanswered,
            };
            if unanswered.was_sent && parts.method != Method::GET {
                return Refused::may_be_done(&unanswered.why).into_response();
            }
            let request = Request::from_parts(parts, Body::from(bytes));
            (request, unanswered.why)
        }
        Some((leader, _)) => {
            let why = format!("controller {leader} has just become active");
            (request, why)
        }
        None if !admin.quorum.is_initialised() => {
            let why = super::health::unfounded(admin.config.voters.len());
            (request, why)
        }
        None => {
            let why = "no controller is active: an election is under way, or no majority of the controllers is up";
            (request, why.to_owned())
        }
    };
    if local_if_need_be {
        return answer_here(&admin, request, next).await;
    }
    Refused::no_controller(active_id(&admin), why).into_response()
}

/// Why the active controller did not respond.
struct Unanswered {
    /// Whether the request may have reached it.
    was_sent: bool,
    why: String,
}

/// Forwards a request to the active controller.
async fn pass_on(
    admin: &Admin,
    leader: ControllerId,
    address: &str,
    head: &Parts,
    body: Bytes,
) -> Result<Response, Unanswered> {
    let asked = Asked::now();
    let target = asked
        .uri
        .path_and_query()
        .map_or("/", |target| target.as_str());
    let identity = admin.quorum.identity();
    let mut passed_on = admin
        .client
        .request(head.method.clone(), address, &format!("{RELAY}{target}"))
        .header(HEADER_CLUSTER_ID, &identity.cluster_id)
        .header(HEADER_FROM, controller_name(identity.controller_id))
        .header(HEADER_TO, controller_name(leader))
        .header(HEADER_VERSION, VERSION)
        .header(HEADER_HOPS, "1")
        .header(HEADER_REQUEST_ID, &asked.id)
        .body(body);
    if let Some(kind) = head.headers.get(header::CONTENT_TYPE) {
        passed_on = passed_on.header(header::CONTENT_TYPE, kind);
    }
    tokio::select! {
        answer = timeout(DEADLINE, passed_on.send()) => match answer {
            Ok(Ok(answer)) => Ok(pass_back(answer)),
            Ok(Err(error)) => Err(Unanswered {
                was_sent: !error.is_connect(),
                why: format!("controller {leader} is active and does not answer: {error}"),
            }),
            Err(_) => Err(Unanswered {
                was_sent: true,
                why: format!("controller {leader} is active and does not answer"),
            }),
        },
        () = replaced(admin, leader) => Err(Unanswered {
            was_sent: true,
            why: format!("controller {leader} did not answer and is no longer active"),
        }),
    }
}

/// Waits until a controller other than `asked` leads, and then for `LAST_WORD`.
async fn replaced(admin: &Admin, asked: ControllerId) {
    let mut changes = admin.quorum.changes();
    while admin.quorum.leader().is_none_or(|leader| leader == asked) {
        if !changes.changed().await {
            // The local quorum member has stopped, so only the request's own timeout can end the
            // wait.
            return std::future::pending().await;
        }
    }
    admin.clock.sleep(LAST_WORD).await;
}

fn active_id(admin: &Admin) -> Option<u64> {
    let me = admin.quorum.identity().controller_id;
    admin.quorum.leader().filter(|leader| *leader != me)
}

async fn answer_here(admin: &Admin, request: Request, next: Next) -> Response {
    let mut response = next.run(request).await;
    let offset = admin.quorum.published().applied_end() - 1;
    response.headers_mut().insert(
        HeaderName::from_static(HEADER_METADATA_OFFSET),
        offset.into(),
    );
    response
}

fn pass_back(upstream: Response<client::Body>) -> Response {
    let (head, body) = upstream.into_parts();
    let mut response = Response::new(Body::from_stream(content(body)));
    *response.status_mut() = head.status;
    *response.headers_mut() = end_to_end(&head.headers);
    response
}

/// Streams a response body of any length, with a timeout per chunk.
fn content(mut body: client::Body) -> impl Stream<Item = io::Result<Bytes>> {
    async_stream::stream! {
        loop {
            match timeout(DEADLINE, body.try_next()).await {
                Ok(Ok(Some(chunk))) => yield Ok(chunk),
                Ok(Ok(None)) => return,
                Ok(Err(error)) => {
                    yield Err(io::Error::other(error));
                    return;
                }
                Err(late) => {
                    yield Err(late.into());
                    return;
                }
            }
        }
    }
}

/// Returns the end-to-end headers, dropping hop-by-hop ones (RFC 9110, 7.6.1).
fn end_to_end(headers: &HeaderMap) -> HeaderMap {
    let named = headers.get_all(header::CONNECTION).iter();
    let named: Vec<String> = named
        .filter_map(|names| names.to_str().ok())
        .flat_map(|names| names.split(','))
        .map(|name| name.trim().to_ascii_lowercase())
        .collect();
    let passes = |name: &str| !HOP_BY_HOP.contains(&name) && !named.iter().any(|own| own == name);
    let headers = headers.iter().filter(|(name, _)| passes(name.as_str()));
    headers
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn an_answer_keeps_all_but_what_is_about_a_connection() {
        let told = [
            ("allow", "GET,HEAD"),
            ("connection", "keep-alive, X-Of-This-Hop"),
            ("content-disposition", "attachment"),
            ("content-length", "7"),
            ("keep-alive", "timeout=5"),
            ("transfer-encoding", "chunked"),
            ("warning", "one"),
            ("warning", "two"),
            ("x-of-this-hop", "1"),
        ];
        let told = told.map(|(name, value)| {
            let (name, value) = (
                HeaderName::from_static(name),
                HeaderValue::from_static(value),
            );
            (name, value)
        });
        let mut kept: Vec<String> = end_to_end(&HeaderMap::from_iter(told))
            .iter()
            .map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()))
            .collect();
        kept.sort();
        let expected = [
            "allow: GET,HEAD",
            "content-disposition: attachment",
            "content-length: 7",
            "warning: one",
            "warning: two",
        ];
        assert_eq!(kept, expected);
    }
}
