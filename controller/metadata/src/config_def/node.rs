//! The keys that both brokers and controllers read.

use super::key::Kind::{List, Text};
use super::key::{ConfigKey, int};
use super::table::{choice, keys};
use super::values::Values;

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
    "broker.rack", Text, Null,
        "The rack, zone or site of this broker or controller. Replicas are spread across the brokers' racks. A \
         controller's rack tells the health report and the stop checks whether the quorum survives the loss of a rack.";
    "controller.quorum.voters", List, Null,
        "The controllers that form the initial quorum, each as `id@host:port` with the address of its \
         `controller.listener`. Once the quorum exists, nodes use this list only to find the controllers. Either \
         this setting or `controller.quorum.bootstrap.servers` is required.";
    "controller.quorum.bootstrap.servers", List, Null,
        "The `controller.listener` addresses of one or more controllers, each as `host:port`. A node asks these \
         controllers for the current voters.";
    "broker.session.timeout.ms", int(1), Null,
        "How long a broker may send no heartbeat before it is fenced. The active controller's value applies. If unset, \
         the timeout is three times the broker's heartbeat interval, but at least 2000 ms. Until the broker has \
         reported that interval to the active controller, the timeout is 9000 ms.";
    "broker.heartbeat.interval.ms", int(1), "500", "How often a broker sends a heartbeat to the active controller.";
    "log.format", LogFormat::KIND, "text", "The format of the process's log output. Kuorum only.";
};

/// Records a config error unless `controller.quorum.voters` or
/// `controller.quorum.bootstrap.servers` is set, because a node needs one of them to find the
/// controllers.
pub(super) fn require_controllers(values: &mut Values) {
    let keys = [
        "controller.quorum.voters",
        "controller.quorum.bootstrap.servers",
    ];
    values.require(
        keys.iter().any(|key| !values.text(key).is_empty()),
        &keys,
        "missing key controller.quorum.voters: list the controllers as id@host:port, or set \
         controller.quorum.bootstrap.servers to host:port of some of them",
    );
}
