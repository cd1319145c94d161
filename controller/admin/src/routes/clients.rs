//! `GET /clients`: who is connected to the brokers, and what each client does.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use axum::Extension;
use axum::extract::State;
use kuorum_admin_api::{ClientTotal, ClientUsage, ConnectedClient, ConnectedClients};
use kuorum_metadata::rpc::inspection::ClientReport;

use crate::Admin;
use crate::auth::access::Access;
use crate::http::context::Json;
use crate::http::extract::{NoParameters, Query};

const MAX_ADDRESSES: usize = 10;

/// Lists the clients with their traffic, throttling and last error. Each unfenced broker is queried
/// once.
#[utoipa::path(get, operation_id = "listClients", tag = "brokers", path = "/api/v1/clients",
    responses((status = 200, body = ConnectedClients)))]
pub(crate) async fn list(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    _: Query<NoParameters>,
) -> Json<ConnectedClients> {
    let image = admin.quorum.image();
    let (mut found, mut clients) = (ConnectedClients::default(), Vec::new());
    for (broker, report) in admin.broker_client.clients(&image).await {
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
                .map(|client| (broker, client)),
        );
    }
    for error in clients
        .iter_mut()
        .filter_map(|(_, client)| client.usage.as_mut()?.last_error.as_mut())
    {
        error
            .topic
            .take_if(|topic| !access.may_describe_topic(topic));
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

fn totals<'a>(clients: impl Iterator<Item = &'a ClientReport<ClientUsage>>) -> Vec<ClientTotal> {
    let mut totals = BTreeMap::new();
    for client in clients {
        let key = (&client.principal, &client.client_id);
        let total = totals.entry(key).or_insert_with(|| ClientTotal {
            principal: client.principal.clone(),
            client_id: client.client_id.clone(),
            ..ClientTotal::default()
        });
        total.connections += client.connections;
        let address = client.address.to_string();
        if total.addresses.len() < MAX_ADDRESSES && !total.addresses.contains(&address) {
            total.addresses.push(address);
        }
        if let Some(usage) = &client.usage {
            total.usage.get_or_insert_default().add(usage.clone());
        }
    }
    let mut totals = Vec::from_iter(totals.into_values());
    totals.sort_by_key(|total| Reverse(total.usage.as_ref().map(|usage| usage.per_minute.bytes())));
    totals
}
