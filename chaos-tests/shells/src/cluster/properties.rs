//! The settings that every simulation writes to a node's properties file.

use std::collections::BTreeMap;

use super::machine::{
    CLIENT_PORT, CONTROLLERS, HTTP_PORT, INTERNAL_PORT, Machine, QUORUM_PORT, controller_host,
};

/// A properties file, by key.
pub(crate) type Properties = BTreeMap<&'static str, String>;

/// Returns the properties that every node needs: its id, directory and addresses.
pub(super) fn required(machine: Machine) -> Properties {
    let listeners =
        |host: &str| format!("CLIENT://{host}:{CLIENT_PORT},INTERNAL://{host}:{INTERNAL_PORT}");
    let mut lines = BTreeMap::from(match machine {
        Machine::Broker(id) => [
            ("node.id", id.to_string()),
            ("log.dirs", "/data".to_owned()),
            ("listeners", listeners("0.0.0.0")),
            ("advertised.listeners", listeners(&machine.host())),
            ("http.listener", format!("0.0.0.0:{HTTP_PORT}")),
        ],
        Machine::Controller(id) => [
            ("node.id", id.to_string()),
            ("metadata.log.dir", "/data".to_owned()),
            ("controller.listener", format!("0.0.0.0:{QUORUM_PORT}")),
            ("admin.listener", format!("0.0.0.0:{HTTP_PORT}")),
            ("admin.allow.unauthenticated", "true".to_owned()),
        ],
    });
    if let Machine::Broker(_) = machine {
        // Fix the number of fetchers. The default depends on the machine's cores, so the same seed
        // would give a different run on another machine.
        lines.insert("num.replica.fetchers", "1".to_owned());
    }
    let voters = CONTROLLERS.map(|id| format!("{id}@{}:{QUORUM_PORT}", controller_host(id)));
    lines.insert("controller.quorum.voters", voters.join(","));
    // Turn off the audit log, because it would be written to the real disk instead of the simulated
    // one.
    lines.insert("audit.log.enable", "false".to_owned());
    lines
}
