//! Makes librdkafka's admin client notice that a broker has left.
//!
//! A client without topics refreshes its metadata only when a connection opens. While it keeps one
//! to a live broker, it waits for a dead controller until its request times out. Closing its idle
//! connections makes it reconnect and ask again (docs/adr/0027-overload-and-stale-clients.md).

use std::future::pending;
use std::mem::take;
use std::time::Duration;

use kuorum_protocol::messages::Request;
use kuorum_protocol::messages::api_versions::ApiVersionsRequest;
use tokio::sync::watch;

/// How long to wait before closing the connection, so that a client that refreshes its metadata by
/// itself can keep it.
const GRACE: Duration = Duration::from_millis(500);

/// The kind of client, inferred from the requests on its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Unknown,
    /// librdkafka, which has not used this connection to produce or consume.
    Admin,
    /// A producer or a consumer, which refreshes its metadata when a broker fails.
    Data,
}

/// Decides whether one connection has to be closed because a broker has left.
#[derive(Debug)]
pub(super) struct AdminClient {
    kind: Kind,
    departures: watch::Receiver<()>,
    /// Whether metadata was requested since the connection was last idle.
    refreshed: bool,
}

impl AdminClient {
    pub(super) fn new(departures: watch::Receiver<()>) -> Self {
        Self {
            kind: Kind::Unknown,
            departures,
            refreshed: false,
        }
    }

    pub(super) fn observe(&mut self, request: &Request) {
        self.refreshed |= matches!(request, Request::Metadata(_));
        self.kind = match (self.kind, request) {
            (Kind::Unknown, Request::ApiVersions(client)) if is_librdkafka(client) => Kind::Admin,
            (
                _,
                Request::Produce(_)
                | Request::InitProducerId(_)
                | Request::Fetch(_)
                | Request::JoinGroup(_)
                | Request::Heartbeat(_)
                | Request::ConsumerGroupHeartbeat(_),
            ) => Kind::Data,
            (kind, _) => kind,
        };
    }

    /// Completes if this is an admin client, and a broker has left since its last Metadata
    /// response. Must be polled only while the connection is idle. Cancel-safe.
    pub(super) async fn stale(&mut self) {
        if take(&mut self.refreshed) {
            self.departures.mark_unchanged();
        }
        // Wait on a clone of the receiver, so that the broker's departure still counts as new if
        // this future is cancelled.
        if self.kind != Kind::Admin || self.departures.clone().changed().await.is_err() {
            return pending().await;
        }
        tokio::time::sleep(GRACE).await;
    }
}

/// Bindings send either librdkafka's name or their own.
fn is_librdkafka(client: &ApiVersionsRequest) -> bool {
    let name = &client.client_software_name;
    name.contains("rdkafka")
        || name.starts_with("confluent-kafka")
        || client.client_software_version.contains("rdkafka")
}
