//! The context passed to request handlers: the caller, the listener and the broker's components.
//!
//! Invariant: handlers access all state through the context, never through globals.

use std::ops::Deref;
use std::sync::Arc;

use crate::api::authorizer::{Operation, Resource};
use crate::api::pending_writes::PendingWrites;
use crate::api::services::BrokerServices;
use crate::config::INTERNAL;

/// The principal of every connection, since there is no authentication yet.
pub const ANONYMOUS: &str = "User:ANONYMOUS";

/// One request's view of the broker. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Context {
    services: Arc<BrokerServices>,
    /// The caller's principal.
    pub principal: Arc<str>,
    /// The listener that received the request: [`CLIENT`](crate::config::CLIENT) or [`INTERNAL`].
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
        services: Arc<BrokerServices>,
        principal: Arc<str>,
        listener: Arc<str>,
        client_id: Option<Arc<str>>,
        client_host: Arc<str>,
    ) -> Self {
        Self {
            services,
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
    type Target = BrokerServices;

    fn deref(&self) -> &BrokerServices {
        &self.services
    }
}
