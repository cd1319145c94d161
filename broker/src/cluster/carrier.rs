//! The transport for requests to the controllers: real HTTP, or a simulated network.
//!
//! The transport does not interpret requests. Callers enforce timeouts, and dropping a request's
//! future cancels it.

use std::error::Error;
use std::fmt::Debug;
use std::time::Duration;

use axum::http::{Request, Response};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt};

/// A transport error.
pub type Cause = Box<dyn Error + Send + Sync>;

/// A streaming response body. The controllers' session and metadata streams are unbounded.
pub type Body = BoxStream<'static, Result<Bytes, Cause>>;

/// The transport for all of a broker's requests to the controllers.
pub trait Carrier: Debug + Send + Sync + 'static {
    /// Sends a request to the host and port of its URI. Resolves when the response headers arrive,
    /// whatever the status.
    fn carry(&self, request: Request<Vec<u8>>)
    -> BoxFuture<'static, Result<Response<Body>, Cause>>;
}

impl Carrier for reqwest::Client {
    fn carry(
        &self,
        request: Request<Vec<u8>>,
    ) -> BoxFuture<'static, Result<Response<Body>, Cause>> {
        let client = self.clone();
        async move {
            let answer = client.execute(request.try_into()?).await?;
            let (status, headers) = (answer.status(), answer.headers().clone());
            let body = answer.bytes_stream().map(|piece| Ok(piece?)).boxed();
            let mut answer = Response::new(body);
            *answer.status_mut() = status;
            *answer.headers_mut() = headers;
            Ok(answer)
        }
        .boxed()
    }
}

/// Builds the HTTP client for requests to the controllers.
///
/// # Errors
/// If the client cannot be initialized, for example without a source of randomness.
pub fn http_client() -> Result<reqwest::Client, reqwest::Error> {
    reqwest::Client::builder()
        .no_proxy()
        .connect_timeout(Duration::from_millis(500))
        .tcp_nodelay(true)
        // Controllers close connections after a minute of idleness. Expire them sooner, so that a
        // request never races with the close.
        .pool_idle_timeout(Duration::from_secs(30))
        .build()
}
