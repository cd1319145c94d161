//! The open connections and the client of each, for the admin API's list of clients.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kuorum_metadata::rpc::inspection::{ClientReport, ClientsReport};
use kuorum_protocol::Timestamp;
use kuorum_security::Principal;
use parking_lot::Mutex;

/// How many clients a report lists.
const MAX_CLIENTS: usize = 1_000;
/// Names that a client chooses, such as its client id, are truncated to this many characters in
/// reports.
const MAX_CHARACTERS: usize = 256;

/// What is known about one connection.
#[derive(Clone, Debug)]
pub struct Connection {
    pub listener: Arc<str>,
    pub address: IpAddr,
    pub principal: Principal,
    pub client_id: Option<Arc<str>>,
    pub software: Option<String>,
    pub is_node: bool,
    pub since: Timestamp,
}

/// The open connections of all listeners.
#[derive(Debug, Default)]
pub struct Connections {
    open: Mutex<BTreeMap<u64, Connection>>,
    next: AtomicU64,
}

/// A guard that keeps a connection listed until it is dropped.
#[derive(Debug)]
pub struct Listed {
    connections: Arc<Connections>,
    number: u64,
}

impl Connections {
    /// Lists a new connection.
    pub fn add(self: &Arc<Self>, connection: Connection) -> Listed {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        self.open.lock().insert(number, connection);
        let connections = Arc::clone(self);
        Listed {
            connections,
            number,
        }
    }

    /// Groups the connections by client, and returns the clients with the most connections.
    pub fn report(&self) -> ClientsReport {
        let open: Vec<Connection> = self
            .open
            .lock()
            .values()
            .filter(|it| !it.is_node)
            .cloned()
            .collect();
        let mut grouped = BTreeMap::new();
        for it in &open {
            let key = (
                it.principal.as_str(),
                &it.client_id,
                it.address,
                &it.listener,
                &it.software,
            );
            // Connections are visited in the order in which they were opened, so the entry keeps
            // each client's oldest connection.
            grouped.entry(key).or_insert((it, 0)).1 += 1;
        }
        let mut grouped: Vec<(&Connection, usize)> = grouped.into_values().collect();
        grouped.sort_by_key(|(_, connections)| Reverse(*connections));
        let clients = grouped
            .iter()
            .take(MAX_CLIENTS)
            .map(|(oldest, connections)| ClientReport {
                listener: oldest.listener.to_string(),
                address: oldest.address,
                principal: oldest.principal.to_string(),
                client_id: oldest.client_id.as_deref().map(shortened),
                software: oldest.software.clone(),
                connections: *connections,
                since: oldest.since,
            });
        ClientsReport {
            clients: clients.collect(),
            omitted: grouped.len().saturating_sub(MAX_CLIENTS),
        }
    }
}

impl Listed {
    /// Changes what is known about the connection.
    pub fn update(&self, change: impl FnOnce(&mut Connection)) {
        if let Some(connection) = self.connections.open.lock().get_mut(&self.number) {
            change(connection);
        }
    }

    /// Records the software that the client named in its ApiVersions request.
    pub fn set_software(&self, name: &str, version: &str) {
        let software = (!name.is_empty()).then(|| shortened(&format!("{name} {version}")));
        self.update(|connection| connection.software = software);
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        self.connections.open.lock().remove(&self.number);
    }
}

fn shortened(name: &str) -> String {
    name.chars().take(MAX_CHARACTERS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_grouped_by_client_while_they_are_open() {
        let connections = Arc::new(Connections::default());
        let open = |client_id: &str, since| {
            connections.add(Connection {
                listener: "CLIENT".into(),
                address: IpAddr::from([127, 0, 0, 1]),
                principal: Principal::anonymous(),
                client_id: Some(client_id.into()),
                software: None,
                is_node: false,
                since: Timestamp(since),
            })
        };
        let listed = [
            open(&"a".repeat(999), 1),
            open("b", 2),
            open("b", 3),
            open("node", 4),
        ];
        listed[3].update(|it| it.is_node = true);
        let clients = connections.report().clients.into_iter();
        let clients: Vec<_> = clients
            .map(|it| (it.client_id.unwrap().len(), it.connections, it.since.0))
            .collect();
        assert_eq!(clients, [(1, 2, 2), (MAX_CHARACTERS, 1, 1)]);
        drop(listed);

        let many: Vec<Listed> = (0..MAX_CLIENTS + 5)
            .map(|number| open(&number.to_string(), 0))
            .collect();
        assert_eq!(connections.report().omitted, 5);
        drop(many);
        assert_eq!(connections.report(), ClientsReport::default());
    }
}
