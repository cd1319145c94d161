//! The keys that both brokers and controllers read.

use super::key::Kind::List;
use super::key::{ConfigKey, int};
use super::table::{choice, keys};

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    #[default]
    Text,
    Json,
}

choice!(LogFormat { "text" => Text, "json" => Json });

pub(super) const KEYS: &[ConfigKey] = keys! { Process;
    "node.id", int(0), Required, "The id of this broker or controller.";
    "controller.quorum.voters", List, Required,
        "The controllers, each as `id@host:port` with the address of its `controller.listener`.";
    "broker.session.timeout.ms", int(1), Null,
        "How long a broker may send no heartbeat before it is fenced. The active controller's value applies. If \
         unset: three of the broker's heartbeat intervals, at least 2000, and 9000 right after a controller failover.";
    "broker.heartbeat.interval.ms", int(1), "500", "How often a broker sends a heartbeat to the active controller.";
    "log.format", LogFormat::KIND, "text", "The format of the process's log output. Kuorum only.";
};
