//! Limits how many HTTP connections from one IP address may be open without having sent their first
//! request.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

use tokio_util::sync::CancellationToken;

/// The HTTP connections that have not yet completed their TLS handshake, or have not yet sent all
/// the headers of their first request.
pub(super) struct PendingConnections {
    max_per_address: usize,
    /// Keyed by address and connection number, so that an address's oldest connection comes first.
    open: Mutex<BTreeMap<(IpAddr, u64), CancellationToken>>,
}

impl PendingConnections {
    pub(super) fn new(max_per_address: usize) -> Self {
        Self {
            max_per_address,
            open: Mutex::default(),
        }
    }

    /// Adds a connection, and returns a token that is cancelled if it must close. If the address is
    /// at its limit, its oldest pending connection is evicted rather than the new one, so that
    /// other clients behind the same address can still connect.
    pub(super) fn insert(&self, address: IpAddr, number: u64) -> CancellationToken {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let mut own = open.range((address, 0)..=(address, u64::MAX));
        if own.clone().count() >= self.max_per_address
            && let Some((&oldest, evicted)) = own.next()
        {
            evicted.cancel();
            open.remove(&oldest);
        }
        open.entry((address, number)).or_default().clone()
    }

    pub(super) fn remove(&self, address: IpAddr, number: u64) {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.remove(&(address, number));
    }
}
