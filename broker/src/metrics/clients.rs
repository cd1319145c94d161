//! Counts open client connections by the software name and version that clients report (KIP-511).
//!
//! Invariant: client-supplied labels are sanitized and truncated, and their number is bounded.

use std::collections::HashMap;
use std::sync::Arc;

use kuorum_protocol::messages::api_versions::ApiVersionsRequest;
use parking_lot::Mutex;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Maximum number of distinct name and version pairs tracked at once.
const MAX_SOFTWARE_LABELS: usize = 100;
/// Maximum length of a name or version.
const MAX_LABEL_LEN: usize = 40;
/// The label for clients that do not identify themselves. `OTHER` is for clients beyond the `MAX_SOFTWARE_LABELS`
/// limit.
const UNKNOWN: &str = "unknown";
const OTHER: &str = "other";

/// A name and a version.
type Software = (String, String);
type Labels = [(&'static str, String); 2];

/// Connection counts by client software.
#[derive(Debug, Default)]
pub struct Clients {
    open: Mutex<HashMap<Software, i64>>,
    gauges: Family<Labels, Gauge>,
}

/// A guard that counts a connection until it is dropped.
#[derive(Debug)]
pub struct Counted {
    clients: Arc<Clients>,
    software: Software,
}

impl Clients {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "kafka_server_socketservermetrics_connections",
            "Open client connections, by the software name and version that the client reports",
            self.gauges.clone(),
        );
    }

    /// Counts a connection whose client has not identified itself yet.
    pub fn connected(self: &Arc<Self>) -> Counted {
        self.count(UNKNOWN, UNKNOWN)
    }

    /// Counts a connection under the software named in its ApiVersions request.
    pub fn introduced(self: &Arc<Self>, client: &ApiVersionsRequest) -> Counted {
        self.count(
            &client.client_software_name,
            &client.client_software_version,
        )
    }

    fn count(self: &Arc<Self>, name: &str, version: &str) -> Counted {
        let mut open = self.open.lock();
        let mut software = (sanitize(name), sanitize(version));
        if open.len() >= MAX_SOFTWARE_LABELS && !open.contains_key(&software) {
            software = (OTHER.to_owned(), OTHER.to_owned());
        }
        let count = open.entry(software.clone()).or_default();
        *count += 1;
        self.gauges.get_or_create(&labels(&software)).set(*count);
        Counted {
            clients: Arc::clone(self),
            software,
        }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let Clients { open, gauges } = &*self.clients;
        let mut open = open.lock();
        let Some(count) = open.get_mut(&self.software) else {
            return;
        };
        *count -= 1;
        if *count > 0 {
            gauges.get_or_create(&labels(&self.software)).set(*count);
        } else {
            open.remove(&self.software);
            gauges.remove(&labels(&self.software));
        }
    }
}

fn labels((name, version): &Software) -> Labels {
    [
        ("clientSoftwareName", name.clone()),
        ("clientSoftwareVersion", version.clone()),
    ]
}

/// Keeps only the ASCII letters, digits, dots and hyphens of `word`, up to `MAX_LABEL_LEN` characters.
fn sanitize(word: &str) -> String {
    let is_allowed = |letter: &char| letter.is_ascii_alphanumeric() || matches!(letter, '.' | '-');
    let sanitize: String = word
        .chars()
        .filter(is_allowed)
        .take(MAX_LABEL_LEN)
        .collect();
    match sanitize.is_empty() {
        true => UNKNOWN.to_owned(),
        false => sanitize,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(clients: &Clients) -> Vec<(String, i64)> {
        let open = clients.open.lock();
        let mut counts: Vec<(String, i64)> = open
            .iter()
            .map(|((name, version), count)| (format!("{name} {version}"), *count))
            .collect();
        counts.sort();
        for (software, count) in open.iter() {
            let gauges = clients.gauges.get(&labels(software));
            assert_eq!(gauges.map(|gauge| gauge.get()), Some(*count));
        }
        counts
    }

    #[test]
    fn connections_are_counted_by_software_while_they_are_open() {
        let clients = Arc::new(Clients::default());
        let mut first = clients.connected();
        let second = clients.count("librdkafka", "2.16.1");
        assert_eq!(
            counts(&clients),
            [
                ("librdkafka 2.16.1".to_owned(), 1),
                ("unknown unknown".to_owned(), 1)
            ]
        );
        first = {
            let introduced = clients.count("librdkafka", "2.16.1");
            drop(first);
            introduced
        };
        assert_eq!(counts(&clients), [("librdkafka 2.16.1".to_owned(), 2)]);
        drop((first, second));
        assert_eq!(counts(&clients), []);
    }

    #[test]
    fn labels_are_plain_and_few() {
        for (word, expected) in [
            ("apache-kafka-java", "apache-kafka-java"),
            ("a\"b\n{c}", "abc"),
            ("ü", "unknown"),
            ("", "unknown"),
        ] {
            assert_eq!(sanitize(word), expected, "{word:?}");
        }
        assert_eq!(sanitize(&"x".repeat(1_000)).len(), MAX_LABEL_LEN);

        let clients = Arc::new(Clients::default());
        let open: Vec<Counted> = (0..MAX_SOFTWARE_LABELS + 50)
            .map(|version| clients.count("x", &version.to_string()))
            .collect();
        let current = counts(&clients);
        assert_eq!(current.len(), MAX_SOFTWARE_LABELS + 1);
        assert_eq!(current[0], ("other other".to_owned(), 50));
        drop(open);
        assert_eq!(counts(&clients), []);
    }
}
