//! What a handler returns, and how it is encoded for the connection.

use std::future::Future;
use std::io;
use std::os::fd::BorrowedFd;
use std::pin::Pin;
use std::sync::Arc;

use kuorum_protocol::api_key::ApiKey;
use kuorum_protocol::frame;
use kuorum_protocol::message::Message;
use kuorum_storage::FileRange;
use kuorum_transport::{FilePart, Outcome, Response};

use crate::api::quotas::{Meter, timed};
use crate::metrics::ErrorCounts;
use crate::metrics::client_usage::UsageCounter;
use crate::replicas::disk_threads::run_briefly_blocking;

/// The result of a handler.
pub enum Reply<R> {
    /// A response that is ready to send.
    Now(R),
    /// A response whose records may be sent straight from log files. The list has one element for
    /// each `records` field of the response: the file range to send as that field, or `None` to
    /// send the field's own bytes.
    WithRanges(R, Vec<Option<FileRange>>),
    /// A response that a future will produce later. The handler has finished the work that must
    /// happen in request order, so the connection may start on its next request meanwhile.
    Later(Pin<Box<dyn Future<Output = R> + Send>>),
    /// A stream of responses that lasts until the connection closes. Each call of the closure
    /// returns a future for the next response.
    Frames(Box<dyn FnMut() -> Pin<Box<dyn Future<Output = Self> + Send>> + Send>),
    /// The client expects no response.
    Silent,
    /// Close the connection to signal an error. The string is the reason to log.
    Close(String),
}

impl<R: std::fmt::Debug> std::fmt::Debug for Reply<R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Now(response) => f.debug_tuple("Now").field(response).finish(),
            Self::WithRanges(response, _) => f.debug_tuple("WithRanges").field(response).finish(),
            Self::Later(_) => f.write_str("Later"),
            Self::Frames(_) => f.write_str("Frames"),
            Self::Silent => f.write_str("Silent"),
            Self::Close(why) => f.debug_tuple("Close").field(why).finish(),
        }
    }
}

/// A handler's return type: a response, or a [`Reply`] that may hold one.
pub trait IntoReply {
    /// The response message type.
    type Response: Message + Send + 'static;

    /// Converts the handler's return value.
    fn into_reply(self) -> Reply<Self::Response>;
}

impl<M: Message + Send + 'static> IntoReply for M {
    type Response = M;

    fn into_reply(self) -> Reply<M> {
        Reply::Now(self)
    }
}

impl<M: Message + Send + 'static> IntoReply for Reply<M> {
    type Response = M;

    fn into_reply(self) -> Self {
        self
    }
}

/// Enforces the `request_percentage` quota and puts the throttle time into a handler's response.
pub fn throttled<A: IntoReply>(meter: Option<&Arc<Meter>>, reply: A) -> Reply<A::Response> {
    let mut reply = reply.into_reply();
    let Some(meter) = meter else {
        return reply;
    };
    meter.check_time();
    if let Reply::Now(response) | Reply::WithRanges(response, _) = &mut reply {
        response.set_throttle_time_ms(meter.throttle_time_ms());
    }
    let Reply::Later(pending) = reply else {
        return reply;
    };
    let meter = Arc::clone(meter);
    Reply::Later(Box::pin(async move {
        let mut response = timed(Some(&meter), pending).await;
        response.set_throttle_time_ms(meter.throttle_time_ms());
        response
    }))
}

/// Encodes a handler's response and counts the error codes in it.
pub fn encode<A: IntoReply>(
    api: ApiKey,
    version: i16,
    correlation_id: i32,
    errors: ErrorCounts,
    usage: Option<Arc<UsageCounter>>,
    reply: A,
) -> Outcome {
    let respond = move |response: &A::Response, ranges: Vec<Option<FileRange>>| {
        let mut first_error = None;
        response.errors(&mut |code| {
            errors.count(code);
            first_error.get_or_insert(code);
        });
        if let Some((usage, code)) = usage.as_ref().zip(first_error) {
            usage.response_failed(api, code, response);
        }
        let gaps = ranges.iter().map(|range| range.as_ref().map(|it| it.size));
        match frame::encode_response_with_gaps(version, correlation_id, response, gaps.collect()) {
            Ok(mut runs) => {
                let parts = runs.remove(0);
                let files = ranges.into_iter().flatten();
                let files = files
                    .map(|it| Box::new(FileRangePart(it)) as _)
                    .zip(runs)
                    .collect();
                Outcome::Reply(Response { parts, files })
            }
            Err(error) => Outcome::Close(format!("cannot encode {api} version {version}: {error}")),
        }
    };
    match reply.into_reply() {
        Reply::Now(response) => respond(&response, Vec::new()),
        Reply::WithRanges(response, ranges) => respond(&response, ranges),
        Reply::Later(pending) => {
            Outcome::Later(Box::pin(async move { respond(&pending.await, Vec::new()) }))
        }
        Reply::Frames(mut next_frame) => Outcome::Frames(Box::new(move || {
            let (frame, respond) = (next_frame(), respond.clone());
            Box::pin(async move {
                match frame.await {
                    Reply::Now(response) => respond(&response, Vec::new()),
                    Reply::WithRanges(response, ranges) => respond(&response, ranges),
                    Reply::Close(why) => Outcome::Close(why),
                    _ => Outcome::Close("a frame has no response".to_owned()),
                }
            })
        })),
        Reply::Silent => Outcome::Silent,
        Reply::Close(why) => Outcome::Close(why),
    }
}

#[derive(Debug)]
struct FileRangePart(FileRange);

impl FilePart for FileRangePart {
    fn size(&self) -> usize {
        self.0.size
    }

    fn send(&self, to: BorrowedFd<'_>, sent: usize) -> io::Result<usize> {
        // Sending from the file may block on the disk. The data was in the page cache when the
        // fetch found it, but may have been evicted by the time a slow client reads it.
        run_briefly_blocking(|| self.0.send(to, sent))
    }

    fn read(&self, into: &mut [u8], sent: usize) -> io::Result<usize> {
        run_briefly_blocking(|| self.0.read_at(into, sent))
    }
}
