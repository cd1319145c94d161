//! The HTTP admin API, served on `admin.listener`.
//!
//! Invariant: every controller accepts requests, but only the active one makes changes. A request
//! is forwarded at most once. Every non-2xx response is an RFC 9457 problem. Metadata lists are
//! served from memory, while runtime state such as offsets, groups and transactions is fetched from
//! brokers.

mod brokers;
mod configs;
mod context;
mod coordinated;
mod elections;
mod epochs;
mod events;
mod extract;
mod features;
mod groups;
mod guard;
mod health;
mod metrics;
mod openapi;
mod page;
mod partitions;
mod problem;
mod quorum;
mod reassignments;
mod relay;
mod salvage;
mod topics;
mod transactions;

use std::sync::Arc;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request};
use axum::http::Method;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, patch, post, put};
use kuorum_admin_api::Problem;
use kuorum_metadata::config_def::ControllerConfig;
use kuorum_metadata::control::{Command, CommandReply};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_transport::Clock;
use kuorum_transport::http::client::Client;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use utoipa::OpenApi;

use crate::active::Active;
use crate::broker_client::BrokerClient;
use crate::quorum::Quorum;
use crate::replay::Replays;
use crate::tls::Certificates;

use problem::{ApiError, ProblemCode};

/// The largest body of an admin request.
const BODY_BYTES: usize = 1024 * 1024;
/// How long one request may take.
const REQUEST_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);

/// What the handlers need.
#[derive(Clone, Debug)]
pub struct Admin {
    pub active: Active,
    pub quorum: Quorum,
    pub broker_client: BrokerClient,
    pub replays: Replays,
    pub client: Client,
    pub certificates: Certificates,
    pub clock: Clock,
    pub config: Arc<ControllerConfig>,
    /// A permit for each stream of events that may be open.
    pub event_streams: Arc<Semaphore>,
    pub going_down: CancellationToken,
}

/// Returns the router for `admin.listener`.
pub fn router(admin: Admin) -> Router {
    Router::new()
        .nest(kuorum_admin_api::BASE_PATH, api(admin.clone()))
        .route("/livez", get(metrics::livez))
        .route("/readyz", get(metrics::readyz))
        .route("/metrics", get(metrics::metrics))
        .fallback(unknown_path)
        .layer(DefaultBodyLimit::max(BODY_BYTES))
        .layer(middleware::from_fn(deadline))
        .layer(middleware::from_fn_with_state(admin.clone(), guard::check))
        .layer(middleware::from_fn_with_state(
            admin.clone(),
            context::scope,
        ))
        .with_state(admin)
}

/// Returns the router for requests forwarded by other controllers. It runs behind the quorum
/// listener's header checks.
pub fn relayed(admin: Admin) -> Router {
    Router::new()
        .nest(kuorum_admin_api::BASE_PATH, api(admin.clone()))
        .fallback(unknown_path)
        .layer(DefaultBodyLimit::max(BODY_BYTES))
        .layer(middleware::from_fn(deadline))
        .layer(middleware::from_fn_with_state(
            admin.clone(),
            context::scope,
        ))
        .with_state(admin)
}

/// Declares the paths under `/api/v1`, generating both the routes and their `/openapi.json`
/// description.
macro_rules! paths {
    ($($method:ident $path:literal $module:ident::$handler:ident;)+) => {
        fn routes() -> Router<Admin> {
            // Layered per route, so that a wrong method is reported before any other error.
            Router::new()$(.route(
                $path,
                $method($module::$handler).route_layer(middleware::from_fn(context::reject_ignored_input)),
            ))+
        }

        /// The OpenAPI attributes of the handlers. [`openapi`] adds the parts they share.
        #[derive(Debug, OpenApi)]
        #[openapi(
            info(title = "Kuorum admin API"),
            paths($($module::$handler),+),
            components(schemas(Problem))
        )]
        struct ApiDoc;

        /// The method and path of each route.
        #[cfg(test)]
        const ROUTES: &[(&str, &str)] = &[$((stringify!($method), $path)),+];
    };
}

paths! {
    get "/brokers" brokers::list;
    get "/brokers/{id}" brokers::get;
    delete "/brokers/{id}" brokers::unregister;
    post "/brokers/{id}/drain" brokers::drain;
    post "/brokers/{id}/undrain" brokers::undrain;
    get "/topics" topics::list;
    post "/topics" topics::create;
    get "/topics/{topic}" topics::get;
    delete "/topics/{topic}" topics::delete;
    get "/topics/{topic}/configs" configs::get_topic;
    patch "/topics/{topic}/configs" configs::patch_topic;
    get "/topics/{topic}/partitions" partitions::list;
    post "/topics/{topic}/partitions" topics::add_partitions;
    get "/topics/{topic}/partitions/{partition}" partitions::get;
    get "/topics/{topic}/partitions/{partition}/epochs" epochs::list;
    get "/events" events::list;
    post "/elections" elections::elect;
    get "/reassignments" reassignments::list;
    post "/reassignments" reassignments::run;
    delete "/reassignments/{topic}/{partition}" reassignments::cancel;
    get "/salvage" salvage::list;
    get "/salvage/{id}" salvage::get;
    delete "/salvage/{id}" salvage::delete;
    get "/salvage/{id}/records" salvage::records;
    get "/salvage/{id}/segment" salvage::segment;
    post "/salvage/{id}/replay" salvage::replay;
    get "/groups" groups::list;
    get "/groups/{group}" groups::get;
    delete "/groups/{group}" groups::delete;
    put "/groups/{group}/offsets" groups::reset;
    get "/transactions" transactions::list;
    get "/transactions/{id}" transactions::get;
    post "/transactions/{id}/abort" transactions::abort;
    get "/hanging-transactions" transactions::hanging;
    get "/topics/{topic}/partitions/{partition}/producers" transactions::producers;
    post "/topics/{topic}/partitions/{partition}/transactions/{start_offset}/abort" transactions::abort_hanging;
    get "/quorum" quorum::get;
    get "/cluster/health" health::get;
    get "/cluster/features" features::get;
    patch "/cluster/features" features::upgrade;
    get "/cluster/configs" configs::get_cluster;
    patch "/cluster/configs" configs::patch_cluster;
    get "/openapi.json" openapi::get;
}

/// Returns the `/api/v1` routes, with forwarding to the active controller.
fn api(admin: Admin) -> Router<Admin> {
    routes()
        .method_not_allowed_fallback(wrong_method)
        .layer(middleware::from_fn_with_state(admin, relay::to_active))
}

async fn deadline(request: Request, next: Next) -> Response {
    match tokio::time::timeout(REQUEST_TIMEOUT, next.run(request)).await {
        Ok(response) => response,
        Err(_) => {
            ApiError::kafka(ErrorCode::RequestTimedOut, "the request took too long").into_response()
        }
    }
}

async fn unknown_path() -> ApiError {
    ApiError::new(ProblemCode::NotFound, "no resource exists at this path")
}

async fn wrong_method(method: Method) -> ApiError {
    let detail = format!("{method} is not allowed on this path");
    ApiError::new(ProblemCode::MethodNotAllowed, detail)
}

impl Admin {
    /// Executes a command on this controller, which must be the active one.
    async fn decide(&self, command: Command) -> Result<CommandReply, ApiError> {
        let (reply, _) = self.active.command(command).await?;
        Ok(reply)
    }
}

/// Returns the error for a reply variant that does not match its command, which would be a bug in
/// `control`.
fn mismatched() -> ApiError {
    ApiError::kafka(
        ErrorCode::UnknownServerError,
        "internal error: the reply does not match the command",
    )
}
