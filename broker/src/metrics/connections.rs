//! The open and the recently closed connections, for the admin API's list of clients.
//!
//! Invariant: closed connections are kept as one entry per client, for a bounded number of clients.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hashlink::LinkedHashMap;
use kuorum_admin_api::ClientUsage;
use kuorum_metadata::MetadataImage;
use kuorum_metadata::rpc::inspection::{ClientReport, ClientsReport};
use kuorum_protocol::Timestamp;
use kuorum_security::Principal;
use kuorum_transport::Instant;
use parking_lot::Mutex;

use super::client_usage::{Usage, UsageCounter};

/// How many clients a report lists, and how many are remembered after their connections closed.
const MAX_CLIENTS: usize = 1_000;
/// How long a client is remembered after a connection closed.
const CLOSED_KEPT: Duration = Duration::from_secs(15 * 60);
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

/// What the connections of one client have in common.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Client {
    principal: String,
    client_id: Option<String>,
    address: IpAddr,
    listener: Arc<str>,
    software: Option<String>,
}

#[derive(Clone, Debug)]
struct Closed {
    at: Instant,
    since: Timestamp,
    usage: Usage,
}

/// The connections of all listeners.
#[derive(Debug)]
pub struct Connections {
    open: Mutex<BTreeMap<u64, (Connection, Arc<UsageCounter>)>>,
    /// In the order in which their last connections closed.
    closed: Mutex<LinkedHashMap<Client, Closed>>,
    next: AtomicU64,
    started: Instant,
}

/// A guard that keeps a connection listed as open until it is dropped.
#[derive(Debug)]
pub struct Listed {
    pub usage: Arc<UsageCounter>,
    connections: Arc<Connections>,
    number: u64,
}

impl Connection {
    fn client(&self) -> Client {
        Client {
            principal: self.principal.to_string(),
            client_id: self.client_id.as_deref().map(shortened),
            address: self.address,
            listener: Arc::clone(&self.listener),
            software: self.software.clone(),
        }
    }
}

impl Default for Connections {
    fn default() -> Self {
        Self {
            open: Mutex::default(),
            closed: Mutex::default(),
            next: AtomicU64::new(0),
            started: Instant::now(),
        }
    }
}

impl Connections {
    /// Lists a new connection.
    pub fn add(self: &Arc<Self>, connection: Connection) -> Listed {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let usage = Arc::new(UsageCounter::new(self.started));
        self.open
            .lock()
            .insert(number, (connection, Arc::clone(&usage)));
        Listed {
            usage,
            connections: Arc::clone(self),
            number,
        }
    }

    /// Groups the connections by client. Those that an operator looks for are listed first.
    pub fn report(&self, now: Timestamp, image: &MetadataImage) -> ClientsReport<ClientUsage> {
        let open = Vec::from_iter(
            self.open
                .lock()
                .values()
                .filter(|it| !it.0.is_node)
                .cloned(),
        );
        let mut grouped = BTreeMap::new();
        // Connections are visited in the order in which they were opened, so the entry keeps each
        // client's oldest connection.
        for (connection, counter) in open {
            let first = (connection.since, 0, Usage::default());
            let (_, connections, usage) = grouped.entry(connection.client()).or_insert(first);
            *connections += 1;
            usage.merge(counter.usage());
        }
        for (client, closed) in self
            .closed
            .lock()
            .iter()
            .filter(|it| it.1.at.elapsed() < CLOSED_KEPT)
        {
            let first = (closed.since, 0, Usage::default());
            grouped
                .entry(client.clone())
                .or_insert(first)
                .2
                .merge(closed.usage.clone());
        }
        let uptime = self.started.elapsed();
        let mut reports = Vec::from_iter(grouped.into_iter().map(
            |(client, (since, connections, usage))| ClientReport {
                listener: client.listener.to_string(),
                address: client.address,
                principal: client.principal,
                client_id: client.client_id,
                software: client.software,
                connections,
                since,
                usage: Some(usage.report(uptime, now, image)),
            },
        ));
        reports.sort_by_key(|report| {
            let rates = report
                .usage
                .as_ref()
                .map(|usage| usage.per_minute)
                .unwrap_or_default();
            Reverse((
                rates.failed_requests + rates.throttled_ms > 0,
                rates.bytes(),
                report.connections,
            ))
        });
        let omitted = reports.len().saturating_sub(MAX_CLIENTS);
        reports.truncate(MAX_CLIENTS);
        let (clients, closed) = reports
            .into_iter()
            .partition(|report| report.connections > 0);
        ClientsReport {
            clients,
            closed,
            omitted,
        }
    }

    fn remember(&self, connection: &Connection, mut usage: Usage) {
        let (client, mut since, mut closed) =
            (connection.client(), connection.since, self.closed.lock());
        if let Some(earlier) = closed
            .remove(&client)
            .filter(|it| it.at.elapsed() < CLOSED_KEPT)
        {
            usage.merge(earlier.usage);
            since = since.min(earlier.since);
        }
        closed.insert(
            client,
            Closed {
                at: Instant::now(),
                since,
                usage,
            },
        );
        if closed.len() > MAX_CLIENTS {
            closed.pop_front();
        }
    }
}

impl Listed {
    /// Changes what is known about the connection.
    pub fn update(&self, change: impl FnOnce(&mut Connection)) {
        if let Some((connection, _)) = self.connections.open.lock().get_mut(&self.number) {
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
        let (removed, usage) = (
            self.connections.open.lock().remove(&self.number),
            self.usage.usage(),
        );
        // A connection without a request is a probe of the port.
        if let Some((connection, _)) = removed.filter(|it| !it.0.is_node && !usage.is_unused()) {
            self.connections.remember(&connection, usage);
        }
    }
}

fn shortened(name: &str) -> String {
    name.chars().take(MAX_CHARACTERS).collect()
}

#[cfg(test)]
mod tests {
    use kuorum_admin_api::ClientCounts;

    use super::*;

    #[test]
    fn connections_are_grouped_by_client_and_a_bounded_number_is_kept_after_closing() {
        let connections = Arc::new(Connections::default());
        let report = || connections.report(Timestamp(9), &MetadataImage::default());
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
        let clients = report().clients.into_iter();
        let clients: Vec<_> = clients
            .map(|it| (it.client_id.unwrap().len(), it.connections, it.since.0))
            .collect();
        assert_eq!(clients, [(1, 2, 2), (MAX_CHARACTERS, 1, 1)]);
        drop(listed);

        let many: Vec<Listed> = (0..MAX_CLIENTS + 5)
            .map(|number| open(&number.to_string(), 0))
            .collect();
        assert_eq!(report().omitted, 5);
        drop(many);
        assert_eq!(report(), ClientsReport::default());

        for number in (0..2 * MAX_CLIENTS).chain([7, 7]) {
            let request = ClientCounts {
                requests: 1,
                bytes_in: 10,
                ..ClientCounts::default()
            };
            open(&number.to_string(), 0)
                .usage
                .add(Instant::now(), request);
        }
        let ClientsReport {
            clients,
            closed,
            omitted,
        } = report();
        assert_eq!((clients.len(), closed.len(), omitted), (0, MAX_CLIENTS, 0));
        let busiest = closed[0].usage.as_ref().unwrap().total;
        assert_eq!(
            (closed[0].client_id.as_deref(), busiest.connections),
            (Some("7"), 2)
        );
    }
}
