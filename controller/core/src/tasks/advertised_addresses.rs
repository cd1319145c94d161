//! Finds the brokers whose advertised client address is unreachable although the other brokers'
//! addresses are reachable.
//!
//! Invariant: the result is only reported, and never moves a leader, because the controller may see
//! the network differently from the clients.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use futures_util::future::join_all;
use kuorum_metadata::MetadataImage;
use kuorum_metadata::config_def::INTERNAL;
use kuorum_metadata::record::Listener;
use kuorum_protocol::api_key::ApiKey;
use kuorum_protocol::{BrokerEpoch, BrokerId};
use kuorum_transport::{CallError, Clock, Connection, Dialing, Instant};

use crate::active::{Active, UnreachableListener};

const INTERVAL: Duration = Duration::from_secs(5);
/// The timeout for connecting to a listener. It leaves time for a lost SYN to be sent again.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_RESPONSE_BYTES: usize = 64 * 1024;

/// The steps of a probe, in their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Connect,
    /// Sends a request. This step is skipped on TLS listeners, because the controller has no
    /// certificates for client listeners.
    Request,
}

/// One attempt to use a listener.
struct Probe<'a> {
    listener_name: &'a str,
    failure: Option<(Step, UnreachableListener)>,
}

/// While this controller is active, keeps connecting to the brokers' client listeners. Runs until
/// dropped.
pub async fn run(active: Active, network: Arc<dyn Dialing>, clock: Clock) {
    let mut earlier = Vec::new();
    loop {
        clock.sleep(INTERVAL).await;
        let image = active.projected().unwrap_or_default();
        let failed = outliers(&probe_all(&image, &*network).await);
        // Report only repeated failures, because a single failure may come from a broker that has
        // just died.
        let is_repeated = |listener: &&UnreachableListener| {
            earlier.iter().any(|other| listener.is_same_as(other))
        };
        active.set_unreachable_listeners(failed.iter().filter(is_repeated).cloned().collect());
        earlier = failed;
    }
}

async fn probe_all<'a>(image: &'a MetadataImage, network: &dyn Dialing) -> Vec<Probe<'a>> {
    let brokers: Vec<_> = image
        .brokers()
        .filter(|broker| broker.is_active())
        .collect();
    if brokers.len() < 2 {
        return Vec::new();
    }
    let listeners = brokers.into_iter().flat_map(|broker| {
        let for_clients = (broker.listeners.iter()).filter(|listener| listener.name != INTERNAL);
        for_clients.map(move |listener| (broker, listener))
    });
    let listeners: Vec<_> = listeners.collect();
    let owners = owners(
        (listeners.iter()).map(|(broker, listener)| (broker.epoch, broker.id, address(listener))),
    );
    let probes = listeners.into_iter().map(async |(broker, listener)| {
        let deadline = Instant::now() + CONNECT_TIMEOUT;
        let address = address(listener);
        let owner = owners[&address];
        let failure = match network.probe(&address, deadline).await {
            // Two brokers advertise this address, but it can lead to only one of them. A connection
            // attempt would not show which broker that is, so report the broker that registered
            // later.
            _ if owner != broker.id => {
                let cause = format!("broker {owner} advertises the same address");
                Some((Step::Connect, cause))
            }
            Ok(connection) if listener.security_protocol.ends_with("PLAINTEXT") => {
                let error = request_versions(&connection).await.err();
                error.map(|error| (Step::Request, format!("connected, but {error}")))
            }
            Ok(_) => None,
            Err(error) if is_for_another_machine(&listener.host, &error) => return None,
            Err(error) => Some((Step::Connect, error.to_string())),
        };
        let failure = failure.map(|(step, cause)| {
            let listener = UnreachableListener {
                broker: broker.id,
                epoch: broker.epoch,
                name: listener.name.clone(),
                address,
                cause,
            };
            (step, listener)
        });
        Some(Probe {
            listener_name: &listener.name,
            failure,
        })
    });
    join_all(probes).await.into_iter().flatten().collect()
}

fn address(listener: &Listener) -> String {
    format!("{}:{}", listener.host, listener.port)
}

/// Maps each advertised address to the broker that registered it first.
fn owners(
    advertised: impl Iterator<Item = (BrokerEpoch, BrokerId, String)>,
) -> BTreeMap<String, BrokerId> {
    let mut advertised: Vec<_> = advertised.collect();
    advertised.sort();
    let mut owners = BTreeMap::new();
    for (_, broker, address) in advertised {
        owners.entry(address).or_insert(broker);
    }
    owners
}

/// Sends an ApiVersions request with an API version that does not exist. Brokers of every release
/// answer such a request without a login (KIP-511). They also leave it out of their statistics on
/// clients and refused requests.
async fn request_versions(connection: &Connection) -> Result<(), CallError> {
    let encode = |correlation_id| {
        let mut frame = BytesMut::new();
        frame.put_i32(11);
        frame.put_i16(ApiKey::ApiVersions.key());
        frame.put_i16(i16::MAX);
        frame.put_i32(correlation_id);
        // No client id, and no tagged fields.
        frame.put_i16(-1);
        frame.put_u8(0);
        Ok(frame.freeze())
    };
    connection.limit_responses(MAX_RESPONSE_BYTES);
    let deadline = Instant::now() + RESPONSE_TIMEOUT;
    connection.exchange(encode, deadline).await.map(drop)
}

/// Whether the failed connection is expected, because the advertised address is only valid on
/// another machine. For example, a broker in a container may advertise `localhost` for the clients
/// on its host, and the controller's connection to `localhost` is then refused.
fn is_for_another_machine(host: &str, error: &CallError) -> bool {
    let host = host.trim_matches(['[', ']']);
    let is_loopback = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    is_loopback
        && matches!(error, CallError::Connect(error) if error.kind() == io::ErrorKind::ConnectionRefused)
}

/// Returns the unreachable listeners that are worth reporting. Each failed probe is compared with
/// the probes of the same listener on all brokers. The failure is reported only if at least half of
/// those probes passed the step at which this one failed.
///
/// If most probes fail, the brokers are not at fault. Either the controller is outside the clients'
/// network, or the load balancers expect TLS.
fn outliers(probes: &[Probe<'_>]) -> Vec<UnreachableListener> {
    let mut balance: BTreeMap<(&str, Step), isize> = BTreeMap::new();
    for probe in probes {
        for step in [Step::Connect, Step::Request] {
            let has_passed = (probe.failure.as_ref()).is_none_or(|(failed, _)| *failed > step);
            *balance.entry((probe.listener_name, step)).or_default() +=
                if has_passed { 1 } else { -1 };
        }
    }
    let failures = probes.iter().filter_map(|probe| {
        let (step, listener) = probe.failure.as_ref()?;
        (balance[&(probe.listener_name, *step)] >= 0).then(|| listener.clone())
    });
    failures.collect()
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::frame::api_versions_fallback;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[test]
    fn a_failure_counts_if_half_of_its_listeners_brokers_are_reached() {
        // Columns:
        // - `text`: one word per probe. The letter is the listener's name. A `!` means that the
        //   probe could not connect, and a `?` means that it got no response.
        // - `expected`: the zero-based positions of the probes that are reported as unreachable.
        let rows: [(&str, &[i32]); 8] = [
            ("A A? A", &[1]),
            ("A? A? A?", &[]),
            ("A? A! A?", &[1]),
            ("A A A", &[]),
            ("A A! A", &[1]),
            ("A! A", &[0]),
            ("A! A! A", &[]),
            ("A A A! B! B! B!", &[2]),
        ];
        for (text, expected) in rows {
            let probes = (0..).zip(text.split(' ')).map(|(id, word)| Probe {
                listener_name: &word[..1],
                failure: (word.len() > 1).then(|| {
                    let listener = UnreachableListener {
                        broker: BrokerId(id),
                        epoch: BrokerEpoch(1),
                        name: word[..1].to_owned(),
                        address: String::new(),
                        cause: String::new(),
                    };
                    match word.ends_with('!') {
                        true => (Step::Connect, listener),
                        false => (Step::Request, listener),
                    }
                }),
            });
            let found = outliers(&probes.collect::<Vec<_>>());
            let brokers: Vec<i32> = found.iter().map(|listener| listener.broker.0).collect();
            assert_eq!(brokers, expected, "{text}");
        }
    }

    #[test]
    fn an_address_of_two_brokers_belongs_to_the_one_that_registered_first() {
        let advertised = [(9, 1, "a:1"), (5, 2, "a:1"), (7, 3, "a:2")];
        let advertised = advertised
            .map(|(epoch, id, address)| (BrokerEpoch(epoch), BrokerId(id), address.to_owned()));
        let owners = Vec::from_iter(owners(advertised.into_iter()).into_values());
        assert_eq!(owners, [BrokerId(2), BrokerId(3)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_that_only_accepts_the_connection_fails() {
        for (peer, expected) in [("answers", true), ("is silent", false), ("closes", false)] {
            let (near, mut far) = tokio::io::duplex(1024);
            let (from, to) = tokio::io::split(near);
            let connection = Connection::over(from, to, None);
            let serve = async move {
                let mut request = vec![0; far.read_u32().await.unwrap() as usize];
                far.read_exact(&mut request).await.unwrap();
                if peer == "answers" {
                    let id = i32::from_be_bytes(*request[4..].first_chunk().unwrap());
                    far.write_all(&api_versions_fallback(id)).await.unwrap();
                }
                (peer != "closes").then_some(far)
            };
            let (result, _far) = tokio::join!(request_versions(&connection), serve);
            assert_eq!(result.is_ok(), expected, "it {peer}");
        }
    }

    #[test]
    fn only_a_refusal_on_loopback_is_ignored() {
        let refused = || CallError::Connect(Arc::new(io::ErrorKind::ConnectionRefused.into()));
        for (host, error, is_ignored) in [
            ("localhost", refused(), true),
            ("[::1]", refused(), true),
            ("127.0.0.2", CallError::TimedOut, false),
            ("kafka-2", refused(), false),
        ] {
            assert_eq!(is_for_another_machine(host, &error), is_ignored, "{host}");
        }
    }
}
