//! Recognises the client libraries that need a response that differs from Kafka's.

use kuorum_protocol::messages::api_versions::ApiVersionsRequest;

/// The library at the other end of a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientLibrary {
    /// librdkafka, or one of its language bindings.
    Librdkafka,
    /// Apache Kafka's own client, which Kafka Streams uses too.
    Java,
    /// Any other library, or one that has not sent its name.
    #[default]
    Other,
}

impl ClientLibrary {
    /// Returns the library that sent this request.
    pub fn of(client: &ApiVersionsRequest) -> Self {
        let name = &client.client_software_name;
        // A language binding of librdkafka reports either librdkafka's name or its own.
        if name.contains("rdkafka")
            || name.starts_with("confluent-kafka")
            || client.client_software_version.contains("rdkafka")
        {
            Self::Librdkafka
        } else if name == "apache-kafka-java" {
            Self::Java
        } else {
            Self::Other
        }
    }

    /// Whether the client can reorder batches after a change of leader: the new leader may receive
    /// a later batch before the retry of a batch that the old leader dropped. librdkafka can do so,
    /// because it has one thread per broker and stops counting a batch as in flight before it
    /// requeues the batch.
    pub fn reorders_batches(self) -> bool {
        self == Self::Librdkafka
    }

    /// Returns whether this client can send a later batch to a new leader before the producer's
    /// first batch (sequence 0) has arrived there.
    ///
    /// The Java client can do so while the first batch is stuck at an unresponsive old leader.
    /// Refusing the later batch once is enough for that client, because it retries only after all
    /// earlier batches have completed.
    pub fn overtakes_first_batch(self) -> bool {
        matches!(self, Self::Librdkafka | Self::Java)
    }
}

/// Whether the client may be librdkafka 2.10 or later. These versions can get stuck waiting for a
/// dead group coordinator (docs/adr/0019-a-silent-client-is-woken.md). An unknown librdkafka
/// version counts as affected.
pub fn may_wait_for_dead_coordinator(client: &ApiVersionsRequest) -> bool {
    // librdkafka began to send its version in 1.3. So a number below 1.3 cannot be the version of
    // librdkafka itself. The real version is then unknown, and counts as affected.
    let unaffected = (1, 3)..(2, 10);
    ClientLibrary::of(client) == ClientLibrary::Librdkafka
        && !librdkafka_version(client).is_some_and(|version| unaffected.contains(&version))
}

/// Returns librdkafka's major and minor version, unless a binding has replaced that version with
/// the binding's own.
fn librdkafka_version(client: &ApiVersionsRequest) -> Option<(u32, u32)> {
    let (name, version) = (
        &client.client_software_name,
        &client.client_software_version,
    );
    let version = match version.rsplit_once("rdkafka-") {
        Some((_, version)) => version,
        None if name == "librdkafka" || name == "confluent-kafka-go" => version,
        None => return None,
    };
    let mut numbers = version.trim_start_matches('v').split('.').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_librdkafka_that_is_known_to_be_older_than_2_10_is_spared() {
        for (name, version, may_wait) in [
            ("librdkafka", "2.0.2", false),
            ("librdkafka", "1.9.2-RC2", false),
            ("librdkafka", "2.8.0", false),
            ("librdkafka", "2.10.0", true),
            ("librdkafka", "3.0.0", true),
            ("librdkafka", "v0.1", true),
            ("librdkafka", "", true),
            ("confluent-kafka-python", "2.0.2-rdkafka-2.0.2", false),
            ("confluent-kafka-python", "2.8.0-rdkafka-2.10.1", true),
            ("confluent-kafka-go", "2.3.0", false),
            ("confluent-kafka-dotnet", "2.3.0", true),
            (
                "confluent-kafka-javascript",
                "1.4.0-librdkafka-2.10.1",
                true,
            ),
            (
                "karafka",
                "v2.4.0-rdkafka-ruby-v0.15.1-librdkafka-v2.3.0",
                false,
            ),
            ("karafka", "v2.4.0-rdkafka-ruby-v0.15.1", true),
            ("apache-kafka-java", "4.0.0", false),
        ] {
            let client = ApiVersionsRequest {
                client_software_name: name.to_owned(),
                client_software_version: version.to_owned(),
                ..Default::default()
            };
            let found = may_wait_for_dead_coordinator(&client);
            assert_eq!(found, may_wait, "{name} {version}");
        }
    }
}
