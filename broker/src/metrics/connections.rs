//! Tracks the open and the recently closed connections, for the admin API's list of clients.
//!
//! Invariant: each disconnected client has one entry, and the number of entries is bounded. A
//! client whose requests were refused is evicted only to make room for another such client. Reports
//! say how many clients were evicted.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hashlink::LinkedHashMap;
use kuorum_admin_api::{ClientQuery, ClientUsage};
use kuorum_metadata::MetadataImage;
use kuorum_metadata::rpc::inspection::{ClientReport, ClientsReport};
use kuorum_protocol::Timestamp;
use kuorum_security::Principal;
use kuorum_transport::Instant;
use parking_lot::Mutex;

use super::client_usage::{Usage, UsageCounter};

/// The maximum number of clients in a report. The same limit applies to each of the two lists of
/// disconnected clients: the refused clients and all other clients.
const MAX_CLIENTS: usize = 1_000;
/// How long a client is remembered after a connection closed.
const CLOSED_KEPT: Duration = Duration::from_secs(15 * 60);
/// Evicted clients are counted in buckets by the time at which their entries would have expired.
/// This is the width of a bucket.
const DROPPED_STEP: Duration = Duration::from_secs(60);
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

/// The identity of a client. Connections with equal values in all fields count as one client.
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

/// A bounded list of disconnected clients. Refused clients and other clients have separate lists.
#[derive(Debug, Default)]
struct Departures {
    /// The clients, in the order in which their last connections closed.
    clients: LinkedHashMap<Client, Closed>,
    /// The number of evicted clients, in buckets by the time at which their entries would have
    /// expired.
    dropped: VecDeque<(Instant, usize)>,
}

#[derive(Debug, Default)]
struct ClosedClients {
    refused: Departures,
    others: Departures,
}

/// The connections of all listeners.
#[derive(Debug)]
pub struct Connections {
    open: Mutex<BTreeMap<u64, (Connection, Arc<UsageCounter>)>>,
    closed: Mutex<ClosedClients>,
    next: AtomicU64,
    started: Instant,
}

/// Keeps a connection listed as open until this guard is dropped.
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

impl Departures {
    fn insert(&mut self, client: Client, closed: Closed) {
        let now = closed.at;
        self.clients.insert(client, closed);
        if self.clients.len() > MAX_CLIENTS
            && let Some((_, oldest)) = self.clients.pop_front()
        {
            let expires = oldest.at + CLOSED_KEPT;
            match self.dropped.back_mut() {
                Some((first, count)) if expires < *first + DROPPED_STEP => *count += 1,
                _ => self.dropped.push_back((expires, 1)),
            }
            self.dropped.retain(|(expires, _)| *expires > now);
        }
    }

    /// Returns the number of clients that were evicted from the full list, and whose entries would
    /// not have expired by `now`.
    fn dropped(&self, now: Instant) -> usize {
        let recent = self.dropped.iter().filter(|(expires, _)| *expires > now);
        recent.map(|(_, count)| count).sum()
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

    /// Groups the connections by client, and returns the clients that `query` selects. The clients
    /// that an operator most likely looks for, such as refused clients, are listed first.
    pub fn report(
        &self,
        query: &ClientQuery,
        now: Timestamp,
        image: &MetadataImage,
    ) -> ClientsReport<ClientUsage> {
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
        let departures = self.closed.lock();
        let ClosedClients { refused, others } = &*departures;
        let mut omitted = refused.dropped(Instant::now());
        if !query.refused {
            omitted += others.dropped(Instant::now());
        }
        let remembered = refused.clients.iter().chain(&others.clients);
        for (client, closed) in remembered.filter(|it| it.1.at.elapsed() < CLOSED_KEPT) {
            let first = (closed.since, 0, Usage::default());
            grouped
                .entry(client.clone())
                .or_insert(first)
                .2
                .merge(closed.usage.clone());
        }
        drop(departures);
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
        reports.retain(|report| {
            let (client_id, usage) = (report.client_id.as_deref(), report.usage.as_ref());
            query.selects(&report.principal, client_id, usage)
        });
        reports.sort_by_key(|report| {
            let rates = report
                .usage
                .as_ref()
                .map(|usage| usage.per_minute)
                .unwrap_or_default();
            Reverse((
                report.usage.as_ref().is_some_and(ClientUsage::is_refused),
                rates.failed_requests + rates.throttled_ms > 0,
                rates.bytes(),
                report.connections,
            ))
        });
        omitted += reports.len().saturating_sub(MAX_CLIENTS);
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
        let (client, mut since) = (connection.client(), connection.since);
        let ClosedClients { refused, others } = &mut *self.closed.lock();
        let at = Instant::now();
        let earlier = refused
            .clients
            .remove(&client)
            .or_else(|| others.clients.remove(&client));
        if let Some(earlier) = earlier.filter(|earlier| at - earlier.at < CLOSED_KEPT) {
            usage.merge(earlier.usage);
            since = since.min(earlier.since);
        }
        let departures = if usage.is_refused(at) {
            refused
        } else {
            others
        };
        departures.insert(client, Closed { at, since, usage });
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
        // Do not remember a connection that sent no request, because it was only a port probe.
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
    use kuorum_protocol::api_key::ApiKey;

    use super::*;

    fn connect(connections: &Arc<Connections>, client_id: &str, since: i64) -> Listed {
        connections.add(Connection {
            listener: "CLIENT".into(),
            address: IpAddr::from([127, 0, 0, 1]),
            principal: Principal::anonymous(),
            client_id: Some(client_id.into()),
            software: None,
            is_node: false,
            since: Timestamp(since),
        })
    }

    #[tokio::test(start_paused = true)]
    async fn short_lived_clients_do_not_push_out_a_refused_one_and_filters_apply_before_the_limit()
    {
        let connections = Arc::new(Connections::default());
        let request = |client_id: &str, bytes_in| {
            let (listed, counts) = (
                connect(&connections, client_id, 0),
                ClientCounts {
                    requests: 1,
                    bytes_in,
                    ..ClientCounts::default()
                },
            );
            listed.usage.add(Instant::now(), counts);
            listed
        };
        let report = |client_id: Option<&str>, error: Option<&str>, refused| {
            let query = ClientQuery {
                user: Some("ANONYMOUS".to_owned()),
                client_id: client_id.map(str::to_owned),
                error: error.map(str::to_owned),
                refused,
            };
            let report = connections.report(&query, Timestamp(9), &MetadataImage::default());
            let clients = report.clients.into_iter().chain(report.closed);
            (
                Vec::from_iter(clients.filter_map(|client| client.client_id)),
                report.omitted,
            )
        };
        request("old", 1)
            .usage
            .refused(ApiKey::Fetch, "UNSUPPORTED_VERSION", None);
        // After a minute, the old client's errors no longer count in the rates.
        tokio::time::advance(Duration::from_secs(60)).await;
        let _quiet = request("quiet", 1);
        for number in 0..1_100 {
            drop(request(&number.to_string(), 100));
        }

        let (ids, omitted) = report(None, None, false);
        assert_eq!((&*ids[0], ids.len(), omitted), ("old", 1_000, 102));
        assert!(!ids.contains(&"quiet".to_owned()));
        assert_eq!(report(Some("quiet"), None, false).0, ["quiet"]);
        assert_eq!(report(None, Some("version"), false).0, ["old"]);
        assert_eq!(report(None, None, true), (vec!["old".to_owned()], 0));

        tokio::time::advance(CLOSED_KEPT).await;
        assert_eq!(report(None, None, false), (vec!["quiet".to_owned()], 0));
    }

    #[test]
    fn connections_are_grouped_by_client_and_a_bounded_number_is_kept_after_closing() {
        let (connections, all) = (Arc::new(Connections::default()), ClientQuery::default());
        let report = || connections.report(&all, Timestamp(9), &MetadataImage::default());
        let open = |client_id: &str, since| connect(&connections, client_id, since);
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
        assert_eq!(
            (clients.len(), closed.len(), omitted),
            (0, MAX_CLIENTS, MAX_CLIENTS + 1)
        );
        let busiest = closed[0].usage.as_ref().unwrap().total;
        assert_eq!(
            (closed[0].client_id.as_deref(), busiest.connections),
            (Some("7"), 2)
        );
    }
}
