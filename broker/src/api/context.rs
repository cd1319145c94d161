//! The context passed to request handlers: the caller, the listener and the broker's components.
//!
//! Invariant: handlers access all state through the context, never through globals.

use std::ops::Deref;
use std::sync::Arc;

use kuorum_transport::Clock;
use tokio::sync::Semaphore;

use crate::authorizer::{Authorizer, Operation, Resource};
use crate::cluster::{ControllerClient, Membership, MetadataCache};
use crate::config::BrokerConfig;
use crate::coordinators::Coordinators;
use crate::coordinators::groups::Groups;
use crate::fetch_memory::FetchMemory;
use crate::fetch_session::FetchSessions;
use crate::follower_session::FollowerSessions;
use crate::group_watch::GroupWatch;
use crate::handlers::log::limits::TopicLimits;
use crate::handlers::log::visibility::PendingWrites;
use crate::loggers::Loggers;
use crate::metrics::Metrics;
use crate::producer_ids::ProducerIds;
use crate::replica_manager::ReplicaManager;
use crate::salvage::Salvage;
use crate::transactions::Transactions;
use crate::transactions::verifier::Verifier;

/// The listener for Kafka clients.
pub const CLIENT: &str = "CLIENT";

/// The listener for other brokers: the only one through which replicas may fetch.
pub const INTERNAL: &str = "INTERNAL";

/// The principal of every connection, since there is no authentication yet.
pub const ANONYMOUS: &str = "User:ANONYMOUS";

/// The components of one broker, shared by all its connections.
#[derive(Debug)]
pub struct Rooms {
    pub config: Arc<BrokerConfig>,
    pub clock: Clock,
    /// This process as a member of its cluster: its id and broker epoch.
    pub membership: Arc<Membership>,
    pub metadata: Arc<MetadataCache>,
    pub replicas: Arc<ReplicaManager>,
    pub controllers: ControllerClient,
    pub coordinators: Arc<Coordinators<Groups>>,
    pub group_watch: Arc<GroupWatch>,
    pub transactions: Arc<Coordinators<Transactions>>,
    pub verifier: Verifier,
    pub producer_ids: Arc<ProducerIds>,
    pub sessions: FetchSessions,
    pub follower_sessions: FollowerSessions,
    pub fetch_memory: Arc<FetchMemory>,
    pub topic_limits: TopicLimits,
    /// Limits how many requests decompress batches concurrently.
    pub unpacking: Semaphore,
    pub metrics: Arc<Metrics>,
    pub salvage: Arc<Salvage>,
    pub authorizer: Authorizer,
    pub loggers: Loggers,
}

/// One request's view of the broker. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Context {
    rooms: Arc<Rooms>,
    /// The caller's principal.
    pub principal: Arc<str>,
    /// The listener that received the request: [`CLIENT`] or [`INTERNAL`].
    pub listener: Arc<str>,
    /// The client id from the request header.
    pub client_id: Option<Arc<str>>,
    /// The client's host as Kafka's tools show it: `/` followed by the IP address.
    pub client_host: Arc<str>,
    /// The connection's sequence number. Later connections have higher numbers.
    pub connection: u64,
    /// Writes made on this connection that may not be visible to it yet.
    pub pending_writes: Arc<PendingWrites>,
}

impl Context {
    /// Creates the context for a request received on `listener`.
    pub fn new(
        rooms: Arc<Rooms>,
        principal: Arc<str>,
        listener: Arc<str>,
        client_id: Option<Arc<str>>,
        client_host: Arc<str>,
    ) -> Self {
        Self {
            rooms,
            principal,
            listener,
            client_id,
            client_host,
            connection: 0,
            pending_writes: Arc::default(),
        }
    }

    /// Whether the request arrived on the inter-broker listener.
    pub fn is_internal(&self) -> bool {
        &*self.listener == INTERNAL
    }

    /// Whether the caller may perform `operation` on `resource`.
    pub fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.authorizer.allows(&self.principal, operation, resource)
    }
}

impl Deref for Context {
    type Target = Rooms;

    fn deref(&self) -> &Rooms {
        &self.rooms
    }
}
