//! The machines of a cluster, and their addresses.

use std::fmt;

use kuorum_controller::quorum::ControllerId;

/// The controllers.
pub(crate) const CONTROLLERS: [ControllerId; 3] = [1, 2, 3];
/// The brokers that every cluster has.
pub(crate) const BROKERS: [i32; 3] = [1, 2, 3];

/// The port of every controller's quorum listener.
pub(crate) const QUORUM_PORT: u16 = 9093;
/// Where clients connect.
pub(crate) const CLIENT_PORT: u16 = 9092;
pub(crate) const INTERNAL_PORT: u16 = 9094;
/// The port of a broker's HTTP listener, and of a controller's admin listener.
pub(crate) const HTTP_PORT: u16 = 8080;

/// A machine with a disk, whose power may fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Machine {
    Controller(ControllerId),
    Broker(i32),
}

impl Machine {
    /// Returns the machine's host name in the simulated network.
    pub(crate) fn host(self) -> String {
        match self {
            Self::Controller(id) => controller_host(id),
            Self::Broker(id) => broker_host(id),
        }
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Controller(id) => write!(f, "controller {id}"),
            Self::Broker(id) => write!(f, "broker {id}"),
        }
    }
}

pub(crate) fn controller_host(id: ControllerId) -> String {
    format!("controller-{id}")
}

pub(crate) fn broker_host(id: i32) -> String {
    format!("broker-{id}")
}

/// The clients' `bootstrap.servers`.
pub(crate) fn bootstrap() -> String {
    let addresses = BROKERS.map(|id| format!("{}:{CLIENT_PORT}", broker_host(id)));
    addresses.join(",")
}
