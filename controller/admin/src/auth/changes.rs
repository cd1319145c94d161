//! Writes the admin API's changes to the audit log, as the route table declares them.
//!
//! Invariant: the controller that runs the handler records the request under its original caller.
//! A controller that forwards a request records it only if it gets no response.

pub(crate) mod objects;

use std::collections::BTreeMap;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{FromRequestParts, Request, State};
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use kuorum_admin_api::BASE_PATH;
use kuorum_transport::audit::{ChangeRequest, Lines};
use serde_json::Value;

use super::login::Caller;
use super::permission::Route;
use crate::http::extract::{Path, body_text, read_bytes};
use crate::{Admin, ROUTES};
use objects::Exchange;

/// Records the objects of a request.
type Describe = fn(&Exchange<'_>, &mut Lines<'_>);

/// What a route does to the cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Effect {
    NoChange,
    Changes(Describe),
    /// The request is a dry run if its body has `dry_run`.
    ChangesOrDryRun(Describe),
    /// The request is a dry run unless its body has `confirm`.
    ChangesIfConfirmed(Describe),
}

/// Middleware that records a route's changes, including those that are denied.
pub(crate) async fn record(
    State((admin, route)): State<(Admin, Route)>,
    request: Request,
    next: Next,
) -> Response {
    let audit = &admin.security.audit;
    if matches!(route.effect, Effect::NoChange) || !audit.is_enabled() {
        return next.run(request).await;
    }
    let (mut head, body) = request.into_parts();
    let body = match read_bytes(Request::from_parts(head.clone(), body)).await {
        Ok(body) => body,
        Err(error) => return error.into_response(),
    };
    let change = Change::read(&route, &mut head, &body).await;
    let handler = next.run(Request::from_parts(head, Body::from(body)));
    let Some(change) = change else {
        return handler.await;
    };
    let handler = Box::pin(async {
        let (head, body) = handler.await.into_parts();
        // The response to a change is already in memory, so reading it cannot fail.
        Response::from_parts(head, to_bytes(body, usize::MAX).await.unwrap_or_default())
    });
    let watched = audit.watch(&change.request, handler, |response, lines| {
        change.write(response, lines)
    });
    watched.await.map(Body::from)
}

/// Records a forwarded request that got no response. The active controller may have made the change
/// and died before recording it.
pub(crate) async fn record_unanswered(admin: &Admin, mut head: Parts, body: &[u8]) {
    let route = ROUTES.iter().find(|route| {
        let (pattern, path) = (route.path.split('/'), head.uri.path().split('/'));
        route.method.eq_ignore_ascii_case(head.method.as_str())
            && pattern.clone().count() == path.clone().count()
            && pattern
                .zip(path)
                .all(|(it, part)| it == part || it.starts_with('{'))
    });
    if let Some(route) = route
        && let Some(change) = Change::read(route, &mut head, body).await
    {
        change.write(None, &mut admin.security.audit.lines(&change.request));
    }
}

struct Change {
    request: ChangeRequest,
    /// A JSON object with the body's fields and the path's parameters.
    input: Value,
    describe: Describe,
}

impl Change {
    async fn read(route: &Route, head: &mut Parts, body: &[u8]) -> Option<Self> {
        let text = body_text(body).unwrap_or_default();
        let mut input = Value::Object(serde_json::from_str(text).unwrap_or_default());
        let (describe, dry_run) = match route.effect {
            Effect::NoChange => return None,
            Effect::Changes(describe) => (describe, false),
            Effect::ChangesOrDryRun(describe) => (describe, input["dry_run"] == true),
            Effect::ChangesIfConfirmed(describe) => (describe, input["confirm"].is_null()),
        };
        let path = Path::<BTreeMap<String, String>>::from_request_parts(head, &()).await;
        for (name, value) in path.map(|path| path.0).unwrap_or_default() {
            input[name] = value.into();
        }
        let caller = head.extensions.get::<Caller>()?;
        let request = ChangeRequest {
            name: format!("{} {BASE_PATH}{}", head.method, route.path),
            principal: caller.identity.principal.clone(),
            address: caller.address,
            listener: "ADMIN".to_owned(),
            dry_run,
            is_automatic: false,
        };
        Some(Self {
            request,
            input,
            describe,
        })
    }

    fn write(&self, response: Option<&Response<Bytes>>, lines: &mut Lines<'_>) {
        (self.describe)(&Exchange::new(&self.input, response), lines);
    }
}
