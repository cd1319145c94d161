//! An outbound connection that carries many concurrent requests, matched to their responses by
//! correlation id.
//!
//! Invariant: one task owns the socket. Every call has a deadline or an inactivity timeout. A call
//! that times out or is cancelled leaves the connection usable.

mod subscription;

use std::collections::HashMap;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, Bytes};
use kuorum_protocol::api_key::ApiKey;
use kuorum_protocol::frame::{self, RequestHeader};
use kuorum_protocol::message::RequestMessage;
use kuorum_protocol::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use kuorum_protocol::wire::WireError;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use self::subscription::Subscriber;
pub use self::subscription::Subscription;
use crate::framed::{FrameError, FrameReader, write_all};
use crate::tcp;

/// The maximum number of requests queued for writing. Further callers wait.
const WRITE_QUEUE: usize = 64;

/// The maximum number of requests awaiting a response. Further calls are rejected.
const MAX_IN_FLIGHT: usize = 4096;

/// The minimum response size: just a correlation id.
const MIN_RESPONSE: usize = 4;

/// The maximum response size, which is the most that the length prefix can express. A lower limit
/// could reject a valid fetch, because a client does not know how large records may be. Memory is
/// allocated only as bytes arrive.
const MAX_RESPONSE: usize = i32::MAX as usize;

/// The error message for a plaintext connection to a TLS listener.
const TLS_LISTENER: &str =
    "it speaks TLS; set security.protocol to SSL or SASL_SSL, or use a plaintext Kafka listener";

/// An encoded request, held as a list of buffers so that its record batches need not be copied into
/// a single one.
type Frame = Vec<Bytes>;

/// An entry in the write queue.
#[derive(Debug)]
enum Outgoing {
    Frame(Frame),
    /// Reserves the connection for the requests from this channel. The task that writes to the
    /// socket sends only those, until the channel is closed. SASL re-authentication uses this.
    Exclusive(mpsc::Receiver<Outgoing>),
}

/// A TLS handshake or SASL login was rejected, by either side.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct AuthenticationError(String);

impl AuthenticationError {
    pub(crate) fn io(why: String) -> io::Error {
        io::Error::new(io::ErrorKind::PermissionDenied, Self(why))
    }

    fn is_in(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|inner| inner.is::<Self>())
    }
}

/// Why a call failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CallError {
    /// The call timed out. The request may have been processed.
    #[error("the request timed out")]
    TimedOut,
    /// The connection closed. The request may have been processed.
    #[error("the connection is closed: {0}")]
    Closed(Arc<str>),
    /// Connecting failed, so the request was not sent.
    #[error("cannot connect: {0}")]
    Connect(Arc<io::Error>),
    /// The request was not sent because too many are in flight.
    #[error("too many requests are in flight on one connection")]
    Busy,
    /// The request was not sent because it cannot be encoded at this version.
    #[error("cannot encode the request: {0}")]
    Encode(Arc<str>),
    /// The response could not be decoded.
    #[error("cannot decode the response: {0}")]
    Decode(Arc<str>),
}

impl CallError {
    /// Whether a TLS handshake or SASL login was rejected, or the listener requires TLS. Retrying is
    /// unlikely to help.
    pub fn is_authentication_failure(&self) -> bool {
        match self {
            Self::Connect(error) => AuthenticationError::is_in(error),
            Self::Decode(why) => **why == *TLS_LISTENER,
            _ => false,
        }
    }
}

/// A connection to a broker. Clones share it; it closes when the last one is dropped.
#[derive(Clone, Debug)]
pub struct Connection {
    shared: Arc<Shared>,
}

/// A weak handle for checking whether a connection has failed.
#[derive(Clone, Debug)]
pub struct Watch(Weak<Shared>);

impl Watch {
    /// Whether the connection has failed. Returns false once all its handles have been dropped.
    pub fn is_broken(&self) -> bool {
        let held = self.0.upgrade();
        held.is_some_and(|shared| lock(&shared.waiting).closed.is_some())
    }

    /// Returns when bytes last arrived on the connection, or `None` if all its handles have been
    /// dropped.
    pub fn last_read(&self) -> Option<Instant> {
        let shared = self.0.upgrade()?;
        lock(&shared.waiting).last_read
    }

    /// Returns the connection, unless all its handles have been dropped.
    pub(crate) fn upgrade(&self) -> Option<Connection> {
        self.0.upgrade().map(|shared| Connection { shared })
    }
}

#[derive(Debug)]
struct Shared {
    client_id: Option<String>,
    outgoing: mpsc::Sender<Outgoing>,
    waiting: Arc<Mutex<Waiting>>,
    stop: CancellationToken,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

#[derive(Debug, Default)]
struct Waiting {
    next_correlation_id: i32,
    callers: HashMap<i32, oneshot::Sender<Bytes>>,
    subscriber: Option<Subscriber>,
    shortest_round_trip: Option<Duration>,
    /// Why the connection closed, or `None` while it is open. Closing wakes and removes all waiting
    /// callers.
    closed: Option<CallError>,
    /// The time at which bytes were last received.
    last_read: Option<Instant>,
    /// The connection is closed when an incomplete response exceeds this many bytes.
    response_limit: Option<usize>,
}

/// The timeouts of one call.
#[derive(Clone, Copy, Debug)]
struct Timeouts {
    /// The deadline for the whole response or, if `read_timeout` is set, for its first bytes.
    deadline: Instant,
    /// The inactivity timeout. If set, the call may continue past `deadline` for as long as bytes
    /// keep arriving at least this often.
    read_timeout: Option<Duration>,
}

/// A guard that removes a request from the table of those awaiting a response when its call
/// completes, times out or is cancelled.
struct Registration<'a> {
    waiting: &'a Mutex<Waiting>,
    correlation_id: i32,
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        lock(self.waiting).callers.remove(&self.correlation_id);
    }
}

impl Connection {
    /// Connects to `host:port`. `client_id` goes into the header of every request.
    pub async fn connect(
        address: &str,
        client_id: Option<&str>,
        deadline: Instant,
    ) -> Result<Self, CallError> {
        let stream = timeout_at(deadline, tcp::connect(address))
            .await
            .map_err(|_| CallError::TimedOut)?
            .map_err(|error| CallError::Connect(Arc::new(error)))?;
        let (from, to) = stream.into_split();
        Ok(Self::over(from, to, client_id))
    }

    /// Creates a connection from the read and write halves of an open socket, which are used
    /// concurrently.
    pub fn over<R, W>(from: R, to: W, client_id: Option<&str>) -> Self
    where
        R: AsyncRead + Unpin + Send + 'static,
        W: AsyncWrite + Unpin + Send + 'static,
    {
        let (outgoing, queue) = mpsc::channel(WRITE_QUEUE);
        let waiting = Arc::new(Mutex::new(Waiting::default()));
        let stop = CancellationToken::new();
        tokio::spawn(drive(from, to, queue, Arc::clone(&waiting), stop.clone()));
        Self {
            shared: Arc::new(Shared {
                client_id: client_id.map(str::to_owned),
                outgoing,
                waiting,
                stop,
            }),
        }
    }

    /// Closes the connection if an incomplete response exceeds `bytes`.
    pub fn limit_responses(&self, bytes: usize) {
        lock(&self.shared.waiting).response_limit = Some(bytes);
    }

    /// Whether no further call can succeed.
    pub fn is_closed(&self) -> bool {
        lock(&self.shared.waiting).closed.is_some()
    }

    /// Returns the shortest time between a request and its response on this connection.
    pub fn shortest_round_trip(&self) -> Option<Duration> {
        lock(&self.shared.waiting).shortest_round_trip
    }

    /// Returns a handle that observes this connection without keeping it open.
    pub fn watch(&self) -> Watch {
        Watch(Arc::downgrade(&self.shared))
    }

    /// Closes the connection immediately. In-flight calls fail.
    pub fn close(&self) {
        self.shared.stop.cancel();
    }

    /// Returns a token that is cancelled when the connection is closed or dropped on this side.
    pub(crate) fn stop_token(&self) -> CancellationToken {
        self.shared.stop.clone()
    }

    /// Returns a handle whose requests are the only ones written until it is dropped. Other
    /// requests stay queued, in order.
    pub(crate) async fn exclusive(&self, deadline: Instant) -> Result<Self, CallError> {
        let (outgoing, queue) = mpsc::channel(1);
        self.push(Outgoing::Exclusive(queue), deadline).await?;
        let shared = Arc::new(Shared {
            client_id: self.shared.client_id.clone(),
            outgoing,
            waiting: Arc::clone(&self.shared.waiting),
            stop: self.shared.stop.child_token(),
        });
        Ok(Self { shared })
    }

    /// Sends `request` at `version` and waits for the response.
    pub async fn call<Q: RequestMessage>(
        &self,
        version: i16,
        request: &Q,
        deadline: Instant,
    ) -> Result<Q::Response, CallError> {
        let timeouts = Timeouts {
            deadline,
            read_timeout: None,
        };
        self.call_within(version, request, timeouts).await
    }

    /// Like [`Self::call`], but tolerates large responses and slow links. The response must start
    /// arriving by `deadline`. After that, the call times out only if no bytes arrive for
    /// `read_timeout`. Bytes of any response on this connection reset that timer, so no other call
    /// should be in flight.
    pub async fn call_with_read_timeout<Q: RequestMessage>(
        &self,
        version: i16,
        request: &Q,
        deadline: Instant,
        read_timeout: Duration,
    ) -> Result<Q::Response, CallError> {
        let timeouts = Timeouts {
            deadline,
            read_timeout: Some(read_timeout),
        };
        self.call_within(version, request, timeouts).await
    }

    async fn call_within<Q: RequestMessage>(
        &self,
        version: i16,
        request: &Q,
        timeouts: Timeouts,
    ) -> Result<Q::Response, CallError> {
        let response = self
            .exchange_within(|id| self.frame(version, id, request), timeouts)
            .await?;
        decode::<Q>(version, response)
    }

    /// Sends a request that has no response: Produce with acks=0.
    pub async fn send<Q: RequestMessage>(
        &self,
        version: i16,
        request: &Q,
        deadline: Instant,
    ) -> Result<(), CallError> {
        let id = lock(&self.shared.waiting).take_correlation_id();
        self.enqueue(self.frame(version, id, request)?, deadline)
            .await
    }

    /// Requests the API versions that the peer supports. A peer that does not support ApiVersions
    /// version 3 responds in version 0 (KIP-511).
    pub async fn api_versions(
        &self,
        request: &ApiVersionsRequest,
        deadline: Instant,
    ) -> Result<ApiVersionsResponse, CallError> {
        self.api_versions_at(3, request, deadline).await
    }

    pub(crate) async fn api_versions_at(
        &self,
        version: i16,
        request: &ApiVersionsRequest,
        deadline: Instant,
    ) -> Result<ApiVersionsResponse, CallError> {
        let timeouts = Timeouts {
            deadline,
            read_timeout: None,
        };
        let mut response = self
            .exchange_within(|id| self.frame(version, id, request), timeouts)
            .await?;
        let unreadable = |error: WireError| CallError::Decode(error.to_string().into());
        frame::decode_response_header(ApiKey::ApiVersions, version, &mut response)
            .map_err(unreadable)?;
        frame::decode_api_versions_body(version, response).map_err(unreadable)
    }

    fn frame<Q: RequestMessage>(
        &self,
        version: i16,
        correlation_id: i32,
        request: &Q,
    ) -> Result<Frame, CallError> {
        let header = RequestHeader {
            api_key: Q::API,
            api_version: version,
            correlation_id,
            client_id: self.shared.client_id.clone(),
        };
        frame::encode_request_parts(&header, request)
            .map_err(|error| CallError::Encode(error.to_string().into()))
    }

    /// Sends the frame that `encode` builds for a correlation id, which must include the length
    /// prefix. Returns the response frame, starting at its correlation id.
    pub async fn exchange(
        &self,
        encode: impl FnOnce(i32) -> Result<Bytes, CallError>,
        deadline: Instant,
    ) -> Result<Bytes, CallError> {
        let timeouts = Timeouts {
            deadline,
            read_timeout: None,
        };
        self.exchange_within(|id| Ok(vec![encode(id)?]), timeouts)
            .await
    }

    async fn exchange_within(
        &self,
        encode: impl FnOnce(i32) -> Result<Frame, CallError>,
        timeouts: Timeouts,
    ) -> Result<Bytes, CallError> {
        let (sender, mut receiver) = oneshot::channel();
        let correlation_id = {
            let mut waiting = lock(&self.shared.waiting);
            if let Some(why) = &waiting.closed {
                return Err(why.clone());
            }
            if waiting.callers.len() >= MAX_IN_FLIGHT {
                return Err(CallError::Busy);
            }
            let correlation_id = waiting.take_correlation_id();
            waiting.callers.insert(correlation_id, sender);
            correlation_id
        };
        let _registration = Registration {
            waiting: &self.shared.waiting,
            correlation_id,
        };
        let frame = encode(correlation_id)?;
        let mut deadline = timeouts.deadline;
        let sent = Instant::now();
        self.enqueue(frame, deadline).await?;
        loop {
            match timeout_at(deadline, &mut receiver).await {
                Ok(Ok(response)) => {
                    let took = sent.elapsed();
                    let shortest = &mut lock(&self.shared.waiting).shortest_round_trip;
                    *shortest = Some(shortest.map_or(took, |other| other.min(took)));
                    return Ok(response);
                }
                Ok(Err(_)) => return Err(self.closed_error()),
                Err(_) => {}
            }
            let last_read = lock(&self.shared.waiting).last_read;
            let extended = last_read
                .zip(timeouts.read_timeout)
                .map(|(at, most)| at + most);
            match extended.filter(|at| *at > deadline) {
                Some(at) => deadline = at,
                None => return Err(CallError::TimedOut),
            }
        }
    }

    /// Sends a frame that has no response (Produce with acks=0). Returns once it is queued for
    /// writing.
    pub async fn post(
        &self,
        encode: impl FnOnce(i32) -> Result<Bytes, CallError>,
        deadline: Instant,
    ) -> Result<(), CallError> {
        let correlation_id = lock(&self.shared.waiting).take_correlation_id();
        self.enqueue(vec![encode(correlation_id)?], deadline).await
    }

    /// Returns the client id sent in every request header.
    pub fn client_id(&self) -> Option<&str> {
        self.shared.client_id.as_deref()
    }

    async fn enqueue(&self, frame: Frame, deadline: Instant) -> Result<(), CallError> {
        self.push(Outgoing::Frame(frame), deadline).await
    }

    async fn push(&self, entry: Outgoing, deadline: Instant) -> Result<(), CallError> {
        match timeout_at(deadline, self.shared.outgoing.send(entry)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(self.closed_error()),
            Err(_) => Err(CallError::TimedOut),
        }
    }

    fn closed_error(&self) -> CallError {
        let closed = lock(&self.shared.waiting).closed.clone();
        closed.unwrap_or_else(|| CallError::Closed("closing".into()))
    }
}

/// Old method names, kept as aliases. They were part of a release, and applications can call them
/// on the `Connection` that the `Dialing` trait returns.
impl Connection {
    /// The same as [`Self::limit_responses`].
    pub fn limit_answers(&self, bytes: usize) {
        self.limit_responses(bytes);
    }

    /// The same as [`Self::call_with_read_timeout`].
    pub async fn call_while_heard<Q: RequestMessage>(
        &self,
        version: i16,
        request: &Q,
        deadline: Instant,
        read_timeout: Duration,
    ) -> Result<Q::Response, CallError> {
        self.call_with_read_timeout(version, request, deadline, read_timeout)
            .await
    }

    /// The same as [`Self::send`].
    pub async fn tell<Q: RequestMessage>(
        &self,
        version: i16,
        request: &Q,
        deadline: Instant,
    ) -> Result<(), CallError> {
        self.send(version, request, deadline).await
    }
}

impl Waiting {
    fn take_correlation_id(&mut self) -> i32 {
        let id = self.next_correlation_id;
        self.next_correlation_id = id.checked_add(1).unwrap_or(0);
        // Correlation ids wrap around, so skip the id that a running subscription still uses.
        match &self.subscriber {
            Some(subscriber) if subscriber.correlation_id == id => self.take_correlation_id(),
            _ => id,
        }
    }

    /// Passes a response to the caller that waits for it. If the response belongs to the
    /// connection's subscription, returns it with the subscriber, for delivery. A response that
    /// arrives after its deadline has no caller and is dropped.
    fn route(&mut self, frame: Bytes) -> Option<(Subscriber, Bytes)> {
        let correlation_id = frame.clone().get_i32();
        if let Some(caller) = self.callers.remove(&correlation_id) {
            let _ = caller.send(frame);
            return None;
        }
        let subscriber = self.subscriber.as_ref()?;
        (subscriber.correlation_id == correlation_id).then(|| (subscriber.clone(), frame))
    }
}

fn decode<Q: RequestMessage>(version: i16, mut response: Bytes) -> Result<Q::Response, CallError> {
    let unreadable = |error: WireError| CallError::Decode(error.to_string().into());
    frame::decode_response_header(Q::API, version, &mut response).map_err(unreadable)?;
    frame::decode_body(version, response).map_err(unreadable)
}

fn lock(waiting: &Mutex<Waiting>) -> MutexGuard<'_, Waiting> {
    // Ignore poisoning: a panic cannot leave this state inconsistent.
    waiting.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Reads and writes frames until the socket fails or the connection is dropped.
async fn drive(
    from: impl AsyncRead + Unpin,
    to: impl AsyncWrite + Unpin,
    queue: mpsc::Receiver<Outgoing>,
    waiting: Arc<Mutex<Waiting>>,
    stop: CancellationToken,
) {
    let why = tokio::select! {
        () = stop.cancelled() => CallError::Closed("closed on this side".into()),
        Err(error) = write_frames(to, queue) => CallError::Closed(error.to_string().into()),
        why = read_frames(from, &waiting) => why,
    };
    let mut waiting = lock(&waiting);
    waiting.closed = Some(why);
    // Dropping the senders wakes every waiting caller.
    waiting.callers.clear();
    waiting.subscriber = None;
}

async fn write_frames(
    mut to: impl AsyncWrite + Unpin,
    mut queue: mpsc::Receiver<Outgoing>,
) -> io::Result<()> {
    let (mut batch, mut parts) = (Vec::new(), Vec::new());
    while queue.recv_many(&mut batch, WRITE_QUEUE).await > 0 {
        for entry in batch.drain(..) {
            match entry {
                Outgoing::Frame(frame) => parts.extend(frame),
                Outgoing::Exclusive(mut exclusive) => {
                    write_all(&mut to, parts.drain(..)).await?;
                    while let Some(Outgoing::Frame(frame)) = exclusive.recv().await {
                        write_all(&mut to, frame).await?;
                    }
                }
            }
        }
        write_all(&mut to, parts.drain(..)).await?;
    }
    Ok(())
}

/// A reader that records when bytes arrive and enforces the response size limit.
struct MeteredReader<'a, R> {
    from: R,
    /// The bytes received so far of the next response.
    pending: usize,
    waiting: &'a Mutex<Waiting>,
}

impl<R: AsyncRead + Unpin> AsyncRead for MeteredReader<'_, R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let limit = lock(self.waiting).response_limit;
        if let Some(limit) = limit.filter(|limit| self.pending > *limit) {
            let why = format!("it exceeds receive.message.max.bytes ({limit}); raise that");
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::FileTooLarge, why)));
        }
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.from).poll_read(context, buffer);
        self.pending += buffer.filled().len() - before;
        if read.is_ready() {
            lock(self.waiting).last_read = Some(Instant::now());
        }
        read
    }
}

async fn read_frames(from: impl AsyncRead + Unpin, waiting: &Mutex<Waiting>) -> CallError {
    let mut from = MeteredReader {
        from,
        pending: 0,
        waiting,
    };
    let mut reader = FrameReader::new(MIN_RESPONSE, MAX_RESPONSE).reusing();
    loop {
        match reader.next(&mut from).await {
            Ok(Some(frame)) => {
                from.pending = reader.buffered();
                let subscribed = lock(waiting).route(frame);
                if let Some((subscriber, frame)) = subscribed {
                    subscriber.deliver(frame).await;
                }
            }
            Ok(None) => return CallError::Closed("closed by the other side".into()),
            Err(FrameError::Length {
                looks_like: Some("TLS"),
                ..
            }) => {
                return CallError::Decode(TLS_LISTENER.into());
            }
            // Report a TLS rejection as a failure to connect. In TLS 1.3, a client learns that its
            // certificate was rejected only when it first reads, after the handshake has completed.
            Err(FrameError::Io(error)) if AuthenticationError::is_in(&error) => {
                return CallError::Connect(Arc::new(error));
            }
            Err(error @ FrameError::Length { .. }) => {
                let why = format!("{error}; check that this address is a plaintext Kafka listener");
                return CallError::Decode(why.into());
            }
            Err(FrameError::Io(error)) if error.kind() == io::ErrorKind::FileTooLarge => {
                return CallError::Decode(error.to_string().into());
            }
            Err(error) => return CallError::Closed(error.to_string().into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn an_oversized_response_closes_the_connection_at_the_limit() {
        let (near, mut far) = tokio::io::duplex(64);
        let (from, to) = tokio::io::split(near);
        let connection = Connection::over(from, to, None);
        connection.limit_responses(1_000);
        for _ in 0..5 {
            far.write_i32(900).await.expect("each is within the limit");
            far.write_all(&[0; 900]).await.expect("it is taken");
        }
        far.write_i32(i32::MAX).await.expect("it is taken");
        assert!(far.write_all(&[0; 2_000]).await.is_err());
        assert!(connection.closed_error().to_string().contains("(1000)"));
    }

    #[tokio::test]
    async fn a_watch_reports_failed_connections_but_not_dropped_ones() {
        let (near, far) = tokio::io::duplex(64);
        let (from, to) = tokio::io::split(near);
        let broken = Connection::over(from, to, None);
        let watch = broken.watch();
        assert!(!watch.is_broken());
        drop(far);
        while !watch.is_broken() {
            tokio::task::yield_now().await;
        }
        drop(broken);
        assert!(!watch.is_broken(), "it was dropped");

        let (near, _far) = tokio::io::duplex(64);
        let (from, to) = tokio::io::split(near);
        let dropped = Connection::over(from, to, None);
        let watch = dropped.watch();
        drop(dropped);
        assert!(!watch.is_broken());
    }

    /// Makes a call over a simulated slow link. The response declares a size of `length` bytes. The
    /// peer sends ten bytes per second, and stalls once it has sent the number of bytes given by
    /// `comes`.
    async fn over_a_slow_link(length: i32, comes: usize) -> Result<Bytes, CallError> {
        let (near, mut far) = tokio::io::duplex(64);
        let (from, to) = tokio::io::split(near);
        let connection = Connection::over(from, to, None);
        let link = tokio::spawn(async move {
            let mut asked = [0_u8; 4];
            far.read_exact(&mut asked).await.expect("a request comes");
            let mut response = length.to_be_bytes().to_vec();
            response.resize(4 + length as usize, 0);
            for some in response[..comes].chunks(10) {
                tokio::time::sleep(Duration::from_secs(1)).await;
                far.write_all(some).await.expect("it is read");
            }
            far
        });
        let timeouts = Timeouts {
            deadline: Instant::now() + Duration::from_secs(3),
            read_timeout: Some(Duration::from_secs(3)),
        };
        let response = connection
            .exchange_within(|_| Ok(vec![Bytes::from_static(&[0; 4])]), timeouts)
            .await;
        drop(link.await);
        response
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_response_completes_and_a_stalled_one_times_out() {
        let began = Instant::now();
        let response = over_a_slow_link(1_000, 1_004).await.expect("it is whole");
        assert_eq!(response.len(), 1_000);
        assert!(began.elapsed() >= Duration::from_secs(100));

        let began = Instant::now();
        let ceased = over_a_slow_link(1_000, 100).await;
        assert!(matches!(ceased, Err(CallError::TimedOut)), "{ceased:?}");
        assert_eq!(began.elapsed().as_secs(), 13);

        let never = over_a_slow_link(1_000, 0).await;
        assert!(matches!(never, Err(CallError::TimedOut)), "{never:?}");
    }
}
