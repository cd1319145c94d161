//! `admin.read.only`: refuses every request that could change the cluster.
//!
//! Invariant: the method decides, so a new route is covered without being listed. The controller
//! that receives a request applies its own setting.

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use super::Admin;
use super::problem::{ApiError, ProblemCode};

/// Paths that change nothing in the cluster, whatever the method.
const EXEMPT: [&str; 2] = ["/api/v1/session", "/api/v1/acls/check"];

/// Middleware of the admin listener.
pub(super) async fn check(State(admin): State<Admin>, request: Request, next: Next) -> Response {
    if admin.config.admin_read_only
        && !request.method().is_safe()
        && !EXEMPT.contains(&request.uri().path())
    {
        let detail =
            "this admin API is read-only; use a controller that does not set admin.read.only=true";
        return ApiError::new(ProblemCode::ReadOnly, detail).into_response();
    }
    next.run(request).await
}
