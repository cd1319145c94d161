//! `GET /stop-checks` and `GET /stop-checks/{id}`: whether a node may stop now.

use std::collections::BTreeMap;

use axum::Extension;
use axum::extract::State;
use kuorum_admin_api::{HealthReason, NodeRole, StopCheck, StopCheckQuery, StopChecks};
use kuorum_metadata::config_def::INTERNAL;
use kuorum_metadata::rpc::internal::ListenerReport;
use kuorum_protocol::BrokerId;
use kuorum_rules::restarts::{self, AtRisk, Partitions};

use super::health::listeners::locks_clients_out;
use super::health::voters;
use crate::Admin;
use crate::auth::access::Access;
use crate::http::context::Json;
use crate::http::extract::{Path, Query};
use crate::http::problem::{ApiError, ProblemCode};

/// The maximum number of partitions listed for each reason why a node cannot stop. The first limit
/// applies when checking all nodes, and the second when checking a single node.
const SAMPLE_OF_LIST: usize = 10;
const SAMPLE_OF_ONE: usize = 1_000;

/// Checks for each node whether it can be stopped now without taking a partition below
/// `min.insync.replicas` or leaving the controller quorum without a majority. Each answer assumes
/// that no other node stops.
#[utoipa::path(get, operation_id = "listStopChecks", tag = "brokers", path = "/api/v1/stop-checks",
    params(StopCheckQuery), responses((status = 200, body = StopChecks)))]
pub(crate) async fn list(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Query(query): Query<StopCheckQuery>,
) -> Json<StopChecks> {
    let items = check(&admin, &access, query.role, SAMPLE_OF_LIST).await;
    Json(StopChecks {
        items: items.into_values().collect(),
    })
}

/// Checks whether one node can be stopped safely now. Each reason why it cannot lists up to 1,000
/// affected partitions.
#[utoipa::path(get, operation_id = "getStopCheck", tag = "brokers", path = "/api/v1/stop-checks/{id}",
    params(("id" = i32, Path), StopCheckQuery), responses((status = 200, body = StopCheck)))]
pub(crate) async fn get(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Path(id): Path<i32>,
    Query(query): Query<StopCheckQuery>,
) -> Result<Json<StopCheck>, ApiError> {
    let mut nodes = check(&admin, &access, query.role, SAMPLE_OF_ONE).await;
    let what = match query.role {
        Some(NodeRole::Broker) => "broker",
        Some(NodeRole::Controller) => "controller",
        None => "broker or controller",
    };
    let unknown = || ApiError::new(ProblemCode::NotFound, format!("there is no {what} {id}"));
    nodes.remove(&id).map(Json).ok_or_else(unknown)
}

async fn check(
    admin: &Admin,
    access: &Access,
    role: Option<NodeRole>,
    sample: usize,
) -> BTreeMap<i32, StopCheck> {
    // Probe the quorum's voters before reading the metadata image. Probing can take a second, and
    // the image should be as recent as possible.
    let voters = async {
        match role {
            Some(NodeRole::Broker) => Vec::new(),
            _ => voters::check(admin).await,
        }
    };
    let image = admin.quorum.image();
    let (voters, listeners) = tokio::join!(voters, admin.broker_client.listeners(&image));
    let mut nodes = match role {
        Some(NodeRole::Controller) => BTreeMap::new(),
        _ => brokers(admin, access, sample),
    };
    for (id, node) in &mut nodes {
        let own = listeners.iter().filter(|(broker, _)| broker.0 == *id);
        let unused = own.filter(|(_, listener)| listener.logins == Some(0));
        node.unused_listeners = unused.map(|(_, listener)| listener.name.clone()).collect();
        node.obstacles
            .extend(login_obstacle(BrokerId(*id), &listeners));
    }
    for voter in &voters {
        let Ok(id) = i32::try_from(voter.id) else {
            continue;
        };
        let node = nodes.entry(id).or_insert_with(|| node(id, voter.host()));
        let others = voters.iter().filter(|other| other.id != voter.id);
        let down = others.filter(|other| !other.is_caught_up());
        let down = down.map(|other| format!("controller-{}", other.id));
        node.roles.push(NodeRole::Controller);
        node.obstacles
            .extend(quorum_obstacle(voters.len(), down.collect()));
        node.caught_up &= voter.is_caught_up();
        node.active_controller = voter.id == admin.quorum.identity().controller_id;
        node.controller_started_at_ms = voter.started_at_ms();
    }
    for node in nodes.values_mut() {
        node.safe = node.obstacles.is_empty();
    }
    nodes
}

fn node(id: i32, host: &str) -> StopCheck {
    StopCheck {
        id,
        roles: Vec::new(),
        host: host.to_owned(),
        safe: false,
        obstacles: Vec::new(),
        caught_up: true,
        active_controller: false,
        broker_epoch: None,
        controller_started_at_ms: None,
        unused_listeners: Vec::new(),
    }
}

fn brokers(admin: &Admin, access: &Access, sample: usize) -> BTreeMap<i32, StopCheck> {
    // Use the metadata image that includes uncommitted changes. As soon as the controller queues
    // the record that fences a broker, the broker is no longer listed in `silent`. The committed
    // image does not show it as fenced yet, so with that image the broker would look healthy.
    let image = admin.active.projected();
    let image = image.unwrap_or_else(|| (*admin.quorum.image()).clone());
    let silent = admin.active.silent();
    let impairments = admin.active.impairments();
    let mut at_risk =
        restarts::at_risk(&image, &impairments, |id| silent.contains_key(&id), sample);
    let behind = restarts::catching_up(&image);
    let checks = image.brokers().map(|broker| {
        let id = broker.id;
        let host = broker.listener(INTERNAL).map_or("", |it| it.host.as_str());
        let check = StopCheck {
            roles: vec![NodeRole::Broker],
            obstacles: partition_obstacles(access, at_risk.remove(&id).unwrap_or_default()),
            caught_up: broker.is_active() && !silent.contains_key(&id) && !behind.contains(&id),
            broker_epoch: Some(broker.epoch.0),
            ..node(id.0, host)
        };
        (id.0, check)
    });
    checks.collect()
}

fn partition_obstacles(access: &Access, risk: AtRisk) -> Vec<HealthReason> {
    let is_visible = |partition: &String| {
        let name = partition.rsplit_once('-');
        name.is_some_and(|(topic, _index)| access.may_describe_topic(topic))
    };
    let obstacle = |code: &str, partitions: Partitions, cause: &str, cure: &str| HealthReason {
        code: code.to_owned(),
        count: partitions.count,
        sample: partitions.sample.into_iter().filter(is_visible).collect(),
        cause: cause.to_owned(),
        cure: cure.to_owned(),
        ..HealthReason::default()
    };
    let mut obstacles = vec![
        obstacle(
            "TOO_FEW_IN_SYNC",
            risk.too_few_in_sync,
            "without this broker, these partitions have fewer sound in-sync replicas than min.insync.replicas",
            "start the brokers of their other replicas, cure what health reports about them, and wait until those are in sync",
        ),
        obstacle(
            StopCheck::TOO_FEW_REPLICAS,
            risk.too_few_replicas,
            "these partitions have no more replicas than min.insync.replicas, so they need this broker",
            "add replicas with `kuorum topics replicate TOPIC --replication-factor N`, or lower min.insync.replicas if it is above 1",
        ),
    ];
    obstacles.retain(|obstacle| obstacle.count > 0);
    obstacles
}

/// Returns a reason not to stop broker `id` if one of its listeners accepts logins while the same
/// listener on another broker refuses them. Broker `id` may be the only broker that clients can
/// still log in to, and a restart may break its listener too.
fn login_obstacle(id: BrokerId, all: &[(BrokerId, ListenerReport)]) -> Option<HealthReason> {
    let refuses = |listener| locks_clients_out(listener, all);
    let working = all.iter().filter(|(broker, listener)| {
        *broker == id && listener.logins != Some(0) && !refuses(listener)
    });
    let working = Vec::from_iter(working.map(|(_, listener)| &listener.name));
    let refusing = all
        .iter()
        .filter(|(_, listener)| working.contains(&&listener.name) && refuses(listener));
    let sample = Vec::from_iter(
        refusing.map(|(broker, listener)| format!("broker-{broker} {}", listener.name)),
    );
    (!sample.is_empty()).then(|| HealthReason {
        code: "OTHER_BROKER_REFUSES_LOGINS".to_owned(),
        count: sample.len(),
        sample,
        cause:
            "these listeners let no client in, and this broker's may do the same after a restart"
                .to_owned(),
        cure: "cure what `kuorum status` reports about them, or roll their brokers back".to_owned(),
        ..HealthReason::default()
    })
}

/// Returns the obstacle, if any, to stopping one controller in a quorum of `voters` controllers.
/// `down` names the other voters that are stopped or lagging.
fn quorum_obstacle(voters: usize, down: Vec<String>) -> Option<HealthReason> {
    let (others, majority) = (voters - 1, voters / 2 + 1);
    if others < majority {
        return Some(HealthReason {
            code: StopCheck::TOO_FEW_VOTERS.to_owned(),
            count: 1,
            sample: Vec::new(),
            cause: format!("a quorum of {voters} has no majority without this controller"),
            cure: "add controllers until there are three".to_owned(),
            ..HealthReason::default()
        });
    }
    (others - down.len() < majority).then(|| HealthReason {
        code: "TOO_FEW_CONTROLLERS_UP".to_owned(),
        count: down.len(),
        sample: down,
        cause: "these controllers are stopped or behind, so the majority needs this one".to_owned(),
        cure: "start them, and wait until they have caught up".to_owned(),
        ..HealthReason::default()
    })
}

#[cfg(test)]
mod tests {
    use kuorum_metadata::rpc::internal::{LoginRefusal, RecentLogins, RefusalKind};

    use super::*;

    #[test]
    fn no_working_broker_may_stop_while_another_refuses_logins() {
        let listeners = [
            (1, Some(0), 9),
            (2, Some(4), 9),
            (3, None, 0),
            (4, Some(0), 0),
        ];
        let mut listeners = listeners.map(|(id, logins, refused_logins)| {
            (
                BrokerId(id),
                ListenerReport {
                    logins,
                    refused_logins,
                    ..ListenerReport::default()
                },
            )
        });
        for (kind, holds) in [(RefusalKind::Unnamed, true), (RefusalKind::Outdated, false)] {
            listeners[0].1.recent_logins = Some(RecentLogins {
                users: Vec::new(),
                refusals: vec![LoginRefusal {
                    kind,
                    client: 1,
                    reason: 1,
                }],
            });
            let is_held = |id| login_obstacle(BrokerId(id), &listeners).is_some();
            assert_eq!([1, 2, 3, 4].map(is_held), [false, holds, holds, false]);
        }
        assert_eq!(login_obstacle(BrokerId(2), &listeners[1..]), None);
    }

    #[test]
    fn a_controller_may_stop_if_the_others_that_are_up_form_a_majority() {
        for (voters, down, code) in [
            (1, 0, "TOO_FEW_VOTERS"),
            (2, 0, "TOO_FEW_VOTERS"),
            (3, 0, ""),
            (3, 1, "TOO_FEW_CONTROLLERS_UP"),
            (4, 0, ""),
            (4, 1, "TOO_FEW_CONTROLLERS_UP"),
            (5, 1, ""),
            (5, 2, "TOO_FEW_CONTROLLERS_UP"),
        ] {
            let found = quorum_obstacle(voters, vec![String::new(); down]);
            let found = found.map(|obstacle| obstacle.code).unwrap_or_default();
            assert_eq!(found, code, "{down} of {voters} are down");
        }
    }
}
