//! Counts open client connections by the software name and version that clients report (KIP-511).
//!
//! Invariant: client-supplied labels are sanitized and truncated, and their number is bounded.

use std::collections::HashMap;
use std::sync::Arc;

use kuorum_protocol::messages::api_versions::ApiVersionsRequest;
use parking_lot::Mutex;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

/// Maximum number of distinct name and version pairs tracked at once.
const MOST: usize = 100;
/// Maximum length of a name or version.
const LONGEST: usize = 40;
/// The label for clients that do not identify themselves. `OTHER` is for clients beyond the `MOST`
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
    shown: Family<Labels, Gauge>,
}

/// A guard that counts a connection until it is dropped.
#[derive(Debug)]
pub struct Counted {
    clients: Arc<Clients>,
    software: Software,
}

impl Clients {
    /// Returns the gauge family to register.
    pub(super) fn shown(&self) -> Family<Labels, Gauge> {
        self.shown.clone()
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
        let mut software = (plain(name), plain(version));
        if open.len() >= MOST && !open.contains_key(&software) {
            software = (OTHER.to_owned(), OTHER.to_owned());
        }
        let count = open.entry(software.clone()).or_default();
        *count += 1;
        self.shown.get_or_create(&labels(&software)).set(*count);
        Counted {
            clients: Arc::clone(self),
            software,
        }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let Clients { open, shown } = &*self.clients;
        let mut open = open.lock();
        let Some(count) = open.get_mut(&self.software) else {
            return;
        };
        *count -= 1;
        if *count > 0 {
            shown.get_or_create(&labels(&self.software)).set(*count);
        } else {
            open.remove(&self.software);
            shown.remove(&labels(&self.software));
        }
    }
}

fn labels((name, version): &Software) -> Labels {
    [
        ("clientSoftwareName", name.clone()),
        ("clientSoftwareVersion", version.clone()),
    ]
}

/// Keeps only the ASCII letters, digits, dots and hyphens of `word`, up to `LONGEST` characters.
fn plain(word: &str) -> String {
    let is_plain = |letter: &char| letter.is_ascii_alphanumeric() || matches!(letter, '.' | '-');
    let plain: String = word.chars().filter(is_plain).take(LONGEST).collect();
    match plain.is_empty() {
        true => UNKNOWN.to_owned(),
        false => plain,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(clients: &Clients) -> Vec<(String, i64)> {
        let open = clients.open.lock();
        let mut told: Vec<(String, i64)> = open
            .iter()
            .map(|((name, version), count)| (format!("{name} {version}"), *count))
            .collect();
        told.sort();
        for (software, count) in open.iter() {
            let shown = clients.shown.get(&labels(software));
            assert_eq!(shown.map(|gauge| gauge.get()), Some(*count));
        }
        told
    }

    #[test]
    fn connections_are_counted_by_software_while_they_are_open() {
        let clients = Arc::new(Clients::default());
        let mut first = clients.connected();
        let second = clients.count("librdkafka", "2.16.1");
        assert_eq!(
            told(&clients),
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
        assert_eq!(told(&clients), [("librdkafka 2.16.1".to_owned(), 2)]);
        drop((first, second));
        assert_eq!(told(&clients), []);
    }

    #[test]
    fn labels_are_plain_and_few() {
        for (word, expected) in [
            ("apache-kafka-java", "apache-kafka-java"),
            ("a\"b\n{c}", "abc"),
            ("ü", "unknown"),
            ("", "unknown"),
        ] {
            assert_eq!(plain(word), expected, "{word:?}");
        }
        assert_eq!(plain(&"x".repeat(1_000)).len(), LONGEST);

        let clients = Arc::new(Clients::default());
        let open: Vec<Counted> = (0..MOST + 50)
            .map(|version| clients.count("x", &version.to_string()))
            .collect();
        let told_now = told(&clients);
        assert_eq!(told_now.len(), MOST + 1);
        assert_eq!(told_now[0], ("other other".to_owned(), 50));
        drop(open);
        assert_eq!(told(&clients), []);
    }
}
