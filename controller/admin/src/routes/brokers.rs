//! `GET /brokers`, `GET` and `DELETE /brokers/{id}`, `POST /brokers/{id}/drain`,
//! `POST /brokers/{id}/undrain`.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use kuorum_admin_api::{Broker, BrokerQuery, BrokerState, ListenerAddress, Page};
use kuorum_metadata::{BrokerImage, MetadataImage};
use kuorum_protocol::BrokerId;
use kuorum_protocol::error_code::ErrorCode;

use super::decide::{DrainBroker, UnregisterBroker};
use crate::Admin;
use crate::http::context::Json;
use crate::http::extract::{NoParameters, Path, Query};
use crate::http::pagination::{filtered, number_key, page};
use crate::http::problem::ApiError;

/// A broker's leader, replica and in-sync replica counts.
#[derive(Clone, Copy, Debug, Default)]
struct Load {
    leaders: usize,
    replicas: usize,
    in_sync: usize,
}

/// Lists the registered brokers, sorted by id.
#[utoipa::path(get, operation_id = "listBrokers", tag = "brokers", path = "/api/v1/brokers", params(BrokerQuery), responses(
    (status = 200, body = Page<Broker>)))]
pub(crate) async fn list(
    State(admin): State<Admin>,
    Query(query): Query<BrokerQuery>,
) -> Result<Json<Page<Broker>>, ApiError> {
    let image = admin.quorum.image();
    let (loads, silent) = (loads(&image), admin.active.silent());
    let brokers = image.brokers().map(|broker| view(broker, &loads, &silent));
    let brokers = brokers.filter(|broker| query.state.is_none_or(|state| broker.state == state));
    let list = filtered("brokers", query.state);
    page(&query.page(), &list, brokers, |broker| {
        number_key(broker.id)
    })
    .map(Json)
}

/// Describes a broker.
#[utoipa::path(get, operation_id = "getBroker", tag = "brokers", path = "/api/v1/brokers/{id}", params(("id" = i32, Path)), responses(
    (status = 200, body = Broker)))]
pub(crate) async fn get(
    State(admin): State<Admin>,
    Path(id): Path<i32>,
    _: Query<NoParameters>,
) -> Result<Json<Broker>, ApiError> {
    let image = admin.quorum.image();
    let broker = image.broker(BrokerId(id)).ok_or_else(|| {
        ApiError::kafka(
            ErrorCode::BrokerIdNotRegistered,
            format!("no broker {id} is registered"),
        )
    })?;
    Ok(Json(view(broker, &loads(&image), &admin.active.silent())))
}

/// Moves leadership away from a broker until it is undrained, even across restarts. Leadership
/// moves only within the ISR, so the broker keeps partitions that no other member can lead. Returns
/// the updated broker. Idempotent.
#[utoipa::path(post, operation_id = "drainBroker", tag = "brokers", path = "/api/v1/brokers/{id}/drain", params(("id" = i32, Path)), responses(
    (status = 200, body = Broker)))]
pub(crate) async fn drain(
    State(admin): State<Admin>,
    Path(id): Path<i32>,
) -> Result<Json<Broker>, ApiError> {
    set_draining(&admin, id, true).await
}

/// Ends the draining of a broker, so that it can lead partitions again. Its preferred leaderships
/// move back to it after `leader.return.delay.ms`.
#[utoipa::path(post, operation_id = "undrainBroker", tag = "brokers", path = "/api/v1/brokers/{id}/undrain", params(("id" = i32, Path)), responses(
    (status = 200, body = Broker)))]
pub(crate) async fn undrain(
    State(admin): State<Admin>,
    Path(id): Path<i32>,
) -> Result<Json<Broker>, ApiError> {
    set_draining(&admin, id, false).await
}

/// Unregisters a decommissioned broker. It must be stopped and have no replicas assigned.
#[utoipa::path(delete, operation_id = "unregisterBroker", tag = "brokers", path = "/api/v1/brokers/{id}", params(("id" = i32, Path)), responses(
    (status = 204)))]
pub(crate) async fn unregister(
    State(admin): State<Admin>,
    Path(id): Path<i32>,
) -> Result<StatusCode, ApiError> {
    let command = UnregisterBroker {
        broker_id: BrokerId(id),
    };
    let outcome = admin.decide(command).await?;
    match outcome.is_ok() {
        true => Ok(StatusCode::NO_CONTENT),
        false => Err(ApiError::outcome(&outcome)),
    }
}

async fn set_draining(admin: &Admin, id: i32, draining: bool) -> Result<Json<Broker>, ApiError> {
    let command = DrainBroker {
        broker_id: BrokerId(id),
        draining,
    };
    let outcome = admin.decide(command).await?;
    if !outcome.is_ok() {
        return Err(ApiError::outcome(&outcome));
    }
    after_change(admin, BrokerId(id))
}

/// Returns the response to a request that has just changed the broker `id`.
pub(super) fn after_change(admin: &Admin, id: BrokerId) -> Result<Json<Broker>, ApiError> {
    let image = admin.quorum.image();
    let broker = image.broker(id).ok_or_else(|| {
        ApiError::kafka(
            ErrorCode::BrokerIdNotRegistered,
            format!("broker {id} has been unregistered meanwhile"),
        )
    })?;
    Ok(Json(view(broker, &loads(&image), &admin.active.silent())))
}

fn loads(image: &MetadataImage) -> BTreeMap<BrokerId, Load> {
    let mut loads: BTreeMap<BrokerId, Load> = BTreeMap::new();
    for (_, _, partition) in image.partitions() {
        for replica in &partition.replicas {
            let load = loads.entry(*replica).or_default();
            load.replicas += 1;
            load.in_sync += usize::from(partition.in_sync().contains(replica));
            load.leaders += usize::from(partition.leader == Some(*replica));
        }
    }
    loads
}

fn state(broker: &BrokerImage) -> BrokerState {
    match (broker.fenced, broker.in_controlled_shutdown) {
        // Report a fenced broker as `Fenced` even if it is marked as shutting down, because its
        // controlled shutdown is over.
        (true, _) => BrokerState::Fenced,
        (false, true) => BrokerState::ShuttingDown,
        (false, false) if broker.draining => BrokerState::Draining,
        (false, false) => BrokerState::Active,
    }
}

fn view(
    broker: &BrokerImage,
    loads: &BTreeMap<BrokerId, Load>,
    silent: &BTreeMap<BrokerId, Duration>,
) -> Broker {
    let load = loads.get(&broker.id).copied().unwrap_or_default();
    let silence = silent.get(&broker.id);
    Broker {
        id: broker.id.0,
        state: state(broker),
        silent_ms: silence.map(|silence| silence.as_millis() as u64),
        draining: broker.draining,
        decommissioning: broker.decommissioning,
        broker_epoch: broker.epoch.0,
        incarnation_id: broker.incarnation_id.to_string(),
        rack: broker.rack.clone(),
        former_rack: broker.former_rack.clone(),
        listeners: broker
            .listeners
            .iter()
            .map(|listener| ListenerAddress {
                name: listener.name.clone(),
                host: listener.host.clone(),
                port: listener.port,
                security_protocol: listener.security_protocol.clone(),
            })
            .collect(),
        http: broker.http.clone(),
        directories: broker.directories.iter().map(ToString::to_string).collect(),
        version: broker.version.clone(),
        leaders: load.leaders,
        replicas: load.replicas,
        replica_limit: broker.replica_limit,
        in_sync: load.in_sync,
    }
}
