//! Request dispatch: decodes a frame, checks its version and authorization, calls the handler and
//! records metrics.
//!
//! Invariant: a request that cannot be decoded closes the connection, as clients expect of a Kafka
//! broker.

mod admin_client;

use std::future::Future;
use std::io;
use std::os::fd::BorrowedFd;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kuorum_protocol::api_key::ApiKey;
use kuorum_protocol::frame::{self, RequestHeader};
use kuorum_protocol::message::Message;
use kuorum_protocol::messages::Request;
use kuorum_storage::FileRange;
use kuorum_transport::{FilePart, Instant, Outcome, Peer, Response, Service};

use crate::authorizer::{Resource, ResourceKind};
use crate::context::{ANONYMOUS, CLIENT, Context, Rooms};
use crate::disk_threads::spare_a_worker;
use crate::handlers::log::visibility::PendingWrites;
use crate::handlers::{self, Row};
use crate::metrics::ErrorCounts;
use crate::metrics::clients::Counted;

use admin_client::AdminClient;

/// The idle timeout for a connection between AddOffsetsToTxn and EndTxn. librdkafka 2.10 and later
/// can wait for a killed group coordinator until one of its connections changes state. Closing this
/// connection makes it look up the new coordinator.
const PATIENCE_WITH_OFFSETS: Duration = Duration::from_secs(1);

/// The result of a handler.
pub enum Answer<R> {
    /// A response that is ready to send.
    Now(R),
    /// A response and, for each of its records fields, an optional file range to send in its place.
    WithRanges(R, Vec<Option<FileRange>>),
    /// A deferred response. The work that must be ordered is done, and the rest may overlap later
    /// requests on the connection.
    Later(Pin<Box<dyn Future<Output = R> + Send>>),
    /// The client expects no response.
    Silent,
    /// Close the connection to signal an error. The string is the reason to log.
    Close(String),
}

impl<R: std::fmt::Debug> std::fmt::Debug for Answer<R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Now(response) => f.debug_tuple("Now").field(response).finish(),
            Self::WithRanges(response, _) => f.debug_tuple("WithRanges").field(response).finish(),
            Self::Later(_) => f.write_str("Later"),
            Self::Silent => f.write_str("Silent"),
            Self::Close(why) => f.debug_tuple("Close").field(why).finish(),
        }
    }
}

/// A handler's return type: a response, or an [`Answer`] that may hold one.
pub trait IntoAnswer {
    /// The response message type.
    type Response: Message + Send + 'static;

    /// Converts the handler's return value.
    fn into_answer(self) -> Answer<Self::Response>;
}

impl<M: Message + Send + 'static> IntoAnswer for M {
    type Response = M;

    fn into_answer(self) -> Answer<M> {
        Answer::Now(self)
    }
}

impl<M: Message + Send + 'static> IntoAnswer for Answer<M> {
    type Response = M;

    fn into_answer(self) -> Self {
        self
    }
}

/// Encodes a handler's response and counts the error codes in it.
pub fn encode<A: IntoAnswer>(
    api: ApiKey,
    version: i16,
    correlation_id: i32,
    errors: ErrorCounts,
    answer: A,
) -> Outcome {
    let reply = move |response: &A::Response, ranges: Vec<Option<FileRange>>| {
        response.errors(&mut |code| errors.count(code));
        let gaps = ranges.iter().map(|range| range.as_ref().map(|it| it.size));
        match frame::encode_response_with_gaps(version, correlation_id, response, gaps.collect()) {
            Ok(mut runs) => {
                let parts = runs.remove(0);
                let files = ranges.into_iter().flatten();
                let files = files
                    .map(|it| Box::new(Sending(it)) as _)
                    .zip(runs)
                    .collect();
                Outcome::Reply(Response { parts, files })
            }
            Err(error) => Outcome::Close(format!("cannot encode {api} version {version}: {error}")),
        }
    };
    match answer.into_answer() {
        Answer::Now(response) => reply(&response, Vec::new()),
        Answer::WithRanges(response, ranges) => reply(&response, ranges),
        Answer::Later(pending) => {
            Outcome::Later(Box::pin(async move { reply(&pending.await, Vec::new()) }))
        }
        Answer::Silent => Outcome::Silent,
        Answer::Close(why) => Outcome::Close(why),
    }
}

#[derive(Debug)]
struct Sending(FileRange);

impl FilePart for Sending {
    fn size(&self) -> usize {
        self.0.size
    }

    fn send(&self, to: BorrowedFd<'_>, sent: usize) -> io::Result<usize> {
        // The range was in the page cache when it was located, but may have been evicted by the
        // time a slow client reads it.
        spare_a_worker(|| self.0.send(to, sent))
    }
}

/// The service behind every listener of a broker.
#[derive(Clone, Debug)]
pub struct Dispatch {
    rooms: Arc<Rooms>,
    principal: Arc<str>,
}

/// Per-connection state.
#[derive(Debug)]
pub struct Session {
    listener: Arc<str>,
    host: Arc<str>,
    connection: u64,
    pending_writes: Arc<PendingWrites>,
    client_id: Option<Arc<str>>,
    /// Whether AddOffsetsToTxn was received with no EndTxn since.
    has_offsets: bool,
    admin_client: AdminClient,
    /// Counts this connection in the metrics by client software. `None` for inter-broker
    /// connections.
    software: Option<Counted>,
}

impl Dispatch {
    /// Creates a service that dispatches requests to these components.
    pub fn new(rooms: Arc<Rooms>) -> Self {
        Self {
            rooms,
            principal: ANONYMOUS.into(),
        }
    }

    fn context(&self, session: &mut Session, client_id: Option<String>) -> Context {
        if session.client_id.as_deref() != client_id.as_deref() {
            session.client_id = client_id.map(Arc::from);
        }
        let mut cx = Context::new(
            Arc::clone(&self.rooms),
            Arc::clone(&self.principal),
            Arc::clone(&session.listener),
            session.client_id.clone(),
            Arc::clone(&session.host),
        );
        cx.connection = session.connection;
        cx.pending_writes = Arc::clone(&session.pending_writes);
        cx
    }

    /// Decodes a request and finds its row in the API table. `Err` is the outcome for a request
    /// that never reaches a handler.
    fn understand(&self, mut frame: Bytes) -> Result<Understood, Outcome> {
        let size = frame.len();
        if let Some(correlation_id) = asks_in_a_version_to_come(&frame) {
            return Err(Outcome::Reply(
                frame::api_versions_fallback(correlation_id).into(),
            ));
        }
        let header = frame::decode_request_header(&mut frame)
            .map_err(|error| Outcome::Close(format!("a request header cannot be read: {error}")))?;
        let (api, version) = (header.api_key, header.api_version);
        let (place, row) = handlers::row(api)
            .ok_or_else(|| Outcome::Close(format!("{api} is not served by this broker")))?;
        if !api.supports(version) {
            return Err(Outcome::Close(format!(
                "{api} version {version} is not served"
            )));
        }
        let request = Request::decode(api, version, frame).map_err(|error| {
            Outcome::Close(format!("{api} version {version} cannot be read: {error}"))
        })?;
        Ok(Understood {
            header,
            row,
            place,
            request,
            size,
        })
    }
}

/// Returns the correlation id if the frame is an ApiVersions request with an unsupported version.
/// That client still needs a response listing the supported versions. Only the header prefix common
/// to all versions can be parsed.
fn asks_in_a_version_to_come(frame: &[u8]) -> Option<i32> {
    let [k0, k1, v0, v1, c0, c1, c2, c3] = *frame.first_chunk::<8>()?;
    let is_api_versions = i16::from_be_bytes([k0, k1]) == ApiKey::ApiVersions.key();
    let is_known = ApiKey::ApiVersions.supports(i16::from_be_bytes([v0, v1]));
    (is_api_versions && !is_known).then_some(i32::from_be_bytes([c0, c1, c2, c3]))
}

struct Understood {
    header: RequestHeader,
    row: &'static Row,
    /// The row's index in the API table, which also indexes the request metrics.
    place: usize,
    request: Request,
    size: usize,
}

impl Service for Dispatch {
    type Session = Session;

    fn connected(&self, peer: &Peer) -> Session {
        self.rooms.metrics.connections.inc();
        self.rooms
            .metrics
            .listeners
            .connections(&peer.listener)
            .inc();
        self.rooms.metrics.connections_created.inc();
        let is_client = *peer.listener == *CLIENT;
        Session {
            listener: Arc::clone(&peer.listener),
            host: format!("/{}", peer.address.ip()).into(),
            connection: peer.number,
            pending_writes: Arc::default(),
            client_id: None,
            has_offsets: false,
            admin_client: AdminClient::new(self.rooms.metadata.departures()),
            software: is_client.then(|| self.rooms.metrics.clients.connected()),
        }
    }

    async fn handle(&self, session: &mut Session, frame: Bytes) -> Outcome {
        let began = Instant::now();
        let Understood {
            header,
            row,
            place,
            request,
            size,
        } = match self.understand(frame) {
            Ok(understood) => understood,
            Err(outcome) => return outcome,
        };
        match header.api_key {
            ApiKey::AddOffsetsToTxn => session.has_offsets = true,
            ApiKey::EndTxn => session.has_offsets = false,
            _ => {}
        }
        session.admin_client.observe(&request);
        let metrics = Arc::clone(&self.rooms.metrics);
        metrics.request(place).began(size);
        if let (Request::ApiVersions(client), Some(software)) = (&request, &mut session.software) {
            *software = metrics.clients.introduced(client);
        }
        let (version, correlation_id) = (header.api_version, header.correlation_id);
        let cx = self.context(session, header.client_id);
        if row.needs.resource == ResourceKind::Cluster
            && !cx.may(row.needs.operation, Resource::Cluster)
        {
            return Outcome::Close(format!(
                "{} may not {:?}",
                cx.principal, row.needs.operation
            ));
        }
        // Boxed, so that an idle connection does not reserve memory for the largest handler's
        // future.
        let outcome = Box::pin(handlers::call(&cx, place, request, version, correlation_id)).await;
        match outcome {
            Outcome::Later(pending) => Outcome::Later(Box::pin(async move {
                let outcome = pending.await;
                metrics.request(place).ended(began, &outcome);
                outcome
            })),
            outcome => {
                metrics.request(place).ended(began, &outcome);
                outcome
            }
        }
    }

    fn patience(&self, session: &Session) -> Option<Duration> {
        session.has_offsets.then_some(PATIENCE_WITH_OFFSETS)
    }

    async fn evicted(&self, session: &mut Session) {
        session.admin_client.stale().await;
        tracing::debug!(host = %session.host, "closing an admin client's connection: a broker has left");
    }

    fn disconnected(&self, session: Session) {
        let metrics = &self.rooms.metrics;
        metrics.connections.dec();
        metrics.listeners.connections(&session.listener).dec();
    }
}

#[cfg(test)]
mod tests;
