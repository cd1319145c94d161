//! The context passed to request handlers: the caller, the listener and the broker's components.
//!
//! Invariant: handlers access all state through the context, never through globals.

use std::net::{IpAddr, Ipv4Addr};
use std::ops::Deref;
use std::sync::Arc;

use kuorum_security::Principal;

use crate::api::authorizer::{Operation, Resource};
use crate::api::pending_writes::PendingWrites;
use crate::api::services::BrokerServices;
use crate::config::INTERNAL;

/// One request's view of the broker. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Context {
    services: Arc<BrokerServices>,
    /// The caller's principal.
    pub principal: Principal,
    /// The address that the caller connected from.
    pub address: IpAddr,
    /// Whether the caller is a broker or a controller of this cluster.
    pub is_node: bool,
    /// The name of the listener that received the request.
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
    /// Creates the context for a client's request received on `listener`.
    pub fn new(
        services: Arc<BrokerServices>,
        principal: Principal,
        address: IpAddr,
        listener: Arc<str>,
        client_id: Option<Arc<str>>,
        client_host: Arc<str>,
    ) -> Self {
        Self {
            services,
            principal,
            address,
            is_node: false,
            listener,
            client_id,
            client_host,
            connection: 0,
            pending_writes: Arc::default(),
        }
    }

    /// Creates the context for a request that this broker makes to itself.
    pub fn local(services: Arc<BrokerServices>) -> Self {
        let (principal, address) = (Principal::anonymous(), Ipv4Addr::LOCALHOST.into());
        Self {
            is_node: true,
            ..Self::new(
                services,
                principal,
                address,
                INTERNAL.into(),
                None,
                "".into(),
            )
        }
    }

    /// Whether the caller may perform `operation` on `resource`.
    pub fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.authorizer
            .allows(self.principal.as_str(), operation, resource)
    }
}

impl Deref for Context {
    type Target = BrokerServices;

    fn deref(&self) -> &BrokerServices {
        &self.services
    }
}
