//! `GET /clients`: who is connected to the brokers, and what each client does.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use axum::Extension;
use axum::extract::State;
use kuorum_admin_api::{ClientQuery, ClientTotal, ClientUsage, ConnectedClient, ConnectedClients};
use kuorum_metadata::rpc::inspection::ClientReport;

use crate::Admin;
use crate::auth::access::Access;
use crate::http::context::Json;
use crate::http::extract::Query;

const MAX_ADDRESSES: usize = 10;

/// Lists the clients with their traffic, throttling, refusals and last error. Each unfenced broker
/// is queried once.
#[utoipa::path(get, operation_id = "listClients", tag = "brokers", path = "/api/v1/clients",
    params(ClientQuery), responses((status = 200, body = ConnectedClients)))]
pub(crate) async fn list(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Query(query): Query<ClientQuery>,
) -> Json<ConnectedClients> {
    let image = admin.quorum.image();
    let (mut found, mut clients) = (ConnectedClients::default(), Vec::new());
    for (broker, report) in admin.broker_client.clients(&image, &query).await {
        let Some(report) = report else {
            found.unreachable_brokers.push(broker.0);
            continue;
        };
        found.omitted += report.omitted;
        clients.extend(
            report
                .clients
                .into_iter()
                .chain(report.closed)
                .filter(|client| {
                    let (client_id, usage) = (client.client_id.as_deref(), client.usage.as_ref());
                    query.selects(&client.principal, client_id, usage)
                })
                .map(|client| (broker, client)),
        );
    }
    for usage in clients
        .iter_mut()
        .filter_map(|(_, client)| client.usage.as_mut())
    {
        hide_topics(usage, |topic| access.may_describe_topic(topic));
    }
    found.totals = totals(clients.iter().map(|(_, client)| client));
    let connected = clients
        .into_iter()
        .filter(|(_, client)| client.connections > 0);
    found
        .items
        .extend(connected.map(|(broker, client)| ConnectedClient {
            broker: broker.0,
            listener: client.listener,
            address: client.address.to_string(),
            principal: client.principal,
            client_id: client.client_id,
            software: client.software,
            connections: client.connections,
            since_ms: client.since.0,
            usage: client.usage,
        }));
    Json(found)
}

fn hide_topics(usage: &mut ClientUsage, is_visible: impl Fn(&str) -> bool) {
    if let Some(error) = &mut usage.last_error {
        error.topic.take_if(|topic| !is_visible(topic));
    }
    for refusal in &mut usage.refusals {
        // Hide the message together with the topic, because the message may quote the topic's
        // settings.
        if refusal.topic.take_if(|topic| !is_visible(topic)).is_some() {
            refusal.message = None;
        }
    }
}

fn totals<'a>(clients: impl Iterator<Item = &'a ClientReport<ClientUsage>>) -> Vec<ClientTotal> {
    let (mut totals, mut seen) = (BTreeMap::new(), BTreeSet::new());
    for client in clients {
        let key = (&client.principal, &client.client_id);
        let total = totals.entry(key).or_insert_with(|| ClientTotal {
            principal: client.principal.clone(),
            client_id: client.client_id.clone(),
            ..ClientTotal::default()
        });
        total.connections += client.connections;
        if seen.insert((key, client.address)) {
            match total.addresses.len() < MAX_ADDRESSES {
                true => total.addresses.push(client.address.to_string()),
                false => total.omitted_addresses += 1,
            }
        }
        if let Some(usage) = &client.usage {
            total.usage.get_or_insert_default().add(usage.clone());
        }
    }
    let mut totals = Vec::from_iter(totals.into_values());
    totals.sort_by_key(|total| Reverse(total.usage.as_ref().map(rank)));
    totals
}

/// Returns the key for sorting the list of clients. Clients that are still being refused come
/// first. Next come the clients that were refused recently, and then the throttled clients.
fn rank(usage: &ClientUsage) -> (bool, bool, bool, u64) {
    (
        usage.is_refused() && usage.per_minute.failed_requests > 0,
        usage.is_refused(),
        usage.is_throttled(),
        usage.per_minute.bytes(),
    )
}

#[cfg(test)]
mod tests {
    use kuorum_admin_api::{ClientCounts, ClientRefusal};
    use kuorum_protocol::Timestamp;

    use super::*;

    fn refusal(topic: &str, since_ms: i64, at_ms: i64) -> ClientRefusal {
        ClientRefusal {
            since_ms,
            at_ms,
            count: 1,
            request: "Produce".to_owned(),
            error: "MESSAGE_TOO_LARGE".to_owned(),
            topic: Some(topic.to_owned()),
            message: Some(format!("at {at_ms}")),
        }
    }

    fn client(
        id: &str,
        [bytes_in, failed_requests, throttled_ms]: [u64; 3],
        refusals: &[ClientRefusal],
    ) -> ClientReport<ClientUsage> {
        ClientReport {
            listener: "CLIENT".to_owned(),
            address: [127, 0, 0, 1].into(),
            principal: "User:alice".to_owned(),
            client_id: Some(id.to_owned()),
            software: None,
            connections: 1,
            since: Timestamp(0),
            usage: Some(ClientUsage {
                per_minute: ClientCounts {
                    bytes_in,
                    failed_requests,
                    throttled_ms,
                    ..ClientCounts::default()
                },
                refusals: refusals.to_vec(),
                ..ClientUsage::default()
            }),
        }
    }

    #[test]
    fn refused_and_throttled_clients_come_first_and_brokers_refusals_are_added_up() {
        let clients = [
            client("in a failover", [500, 9, 0], &[]),
            client("busy", [900, 0, 0], &[]),
            client("throttled", [100, 0, 5], &[]),
            client("was refused", [50, 0, 0], &[refusal("a", 1, 1)]),
            client(
                "refused",
                [1, 1, 0],
                &[refusal("b", 2, 6), refusal("a", 1, 5)],
            ),
            client("refused", [1, 1, 0], &[refusal("a", 3, 7)]),
        ];
        let totals = totals(clients.iter());
        let ids = Vec::from_iter(totals.iter().filter_map(|total| total.client_id.as_deref()));
        assert_eq!(
            ids,
            [
                "refused",
                "was refused",
                "throttled",
                "busy",
                "in a failover"
            ]
        );
        let both = ClientRefusal {
            count: 2,
            ..refusal("a", 1, 7)
        };
        assert_eq!(
            totals[0].usage.as_ref().unwrap().refusals,
            [both, refusal("b", 2, 6)]
        );
    }

    #[test]
    fn a_hidden_topic_takes_its_message_with_it() {
        let mut usage = ClientUsage {
            refusals: vec![refusal("stock", 1, 1), refusal("salaries", 1, 1)],
            ..ClientUsage::default()
        };
        hide_topics(&mut usage, |topic| topic == "stock");
        let hidden = ClientRefusal {
            topic: None,
            message: None,
            ..refusal("", 1, 1)
        };
        assert_eq!(usage.refusals, [refusal("stock", 1, 1), hidden]);
    }

    #[test]
    fn addresses_beyond_the_limit_are_counted_once() {
        let hosts = (0..=MAX_ADDRESSES as u8)
            .cycle()
            .take(2 * (MAX_ADDRESSES + 1));
        let clients = Vec::from_iter(hosts.map(|host| ClientReport {
            address: [10, 0, 0, host].into(),
            ..client("a", [0; 3], &[])
        }));
        let total = &totals(clients.iter())[0];
        assert_eq!(
            (total.addresses.len(), total.omitted_addresses),
            (MAX_ADDRESSES, 1)
        );
    }
}
