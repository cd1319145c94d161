//! `GET /stop-checks`, `GET /stop-checks/{id}` and `GET /racks/{rack}/stop-check`: whether a node,
//! or a whole rack, may stop now.

use std::collections::{BTreeMap, BTreeSet};

use axum::Extension;
use axum::extract::State;
use kuorum_admin_api::{
    HealthReason, NodeRole, RackStopCheck, StopCheck, StopCheckQuery, StopChecks,
};
use kuorum_metadata::MetadataImage;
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
/// applies when checking all nodes, and the second when checking a single node or rack.
const SAMPLE_OF_LIST: usize = 10;
const SAMPLE_OF_ONE: usize = 1_000;

/// What is to be stopped. The obstacles have the same codes for both, but other remedies.
#[derive(Clone, Copy, Debug)]
enum Stopping {
    Node,
    Rack,
}

/// A voter, as the check of a rack sees it.
#[derive(Clone, Copy, Debug)]
struct Voter<'a> {
    id: u64,
    rack: Option<&'a str>,
    is_caught_up: bool,
}

/// Checks for each node whether it can be stopped now without taking a partition below
/// `min.insync.replicas` or `min.insync.racks`, or leaving the controller quorum without a majority.
/// Each answer assumes that no other node stops.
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
    let what = noun(query.role);
    let unknown = || ApiError::new(ProblemCode::NotFound, format!("there is no {what} {id}"));
    nodes.remove(&id).map(Json).ok_or_else(unknown)
}

/// Checks whether all brokers and controllers of a rack can be stopped together now. Each reason why
/// they cannot lists up to 1,000 affected partitions.
#[utoipa::path(get, operation_id = "getRackStopCheck", tag = "racks", path = "/api/v1/racks/{rack}/stop-check",
    params(("rack" = String, Path), StopCheckQuery), responses((status = 200, body = RackStopCheck)))]
pub(crate) async fn of_rack(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Path(rack): Path<String>,
    Query(query): Query<StopCheckQuery>,
) -> Result<Json<RackStopCheck>, ApiError> {
    let (probed, listeners) = probe(&admin, query.role).await;
    let voters = Vec::from_iter(probed.iter().map(|voter| Voter {
        id: voter.id,
        rack: voter.rack(),
        is_caught_up: voter.is_caught_up(),
    }));
    let voters_in = |rack: Option<&str>| {
        Vec::from_iter(voters.iter().filter(|it| it.rack == rack).map(|it| it.id))
    };
    let image = latest_image(&admin);
    // A broker whose change of rack is unconfirmed may still be in its former rack.
    let members = image.brokers().filter(|broker| {
        query.role != Some(NodeRole::Controller)
            && [broker.rack.as_ref(), broker.former_rack.as_ref()].contains(&Some(&rack))
    });
    let brokers = Vec::from_iter(members.map(|broker| broker.id));
    if brokers.is_empty() && voters_in(Some(&rack)).is_empty() {
        let of_brokers = image.brokers().filter_map(|it| it.rack.as_deref());
        let mut known = BTreeSet::from_iter(of_brokers);
        known.extend(voters.iter().filter_map(|it| it.rack));
        let known = match known.is_empty() {
            true => "none is known to have broker.rack".to_owned(),
            false => format!("the racks are {}", Vec::from_iter(known).join(", ")),
        };
        let what = noun(query.role);
        let detail = format!("no {what} is known to be in rack {rack}; {known}");
        return Err(ApiError::new(ProblemCode::NotFound, detail));
    }
    let (silent, impairments) = (admin.active.silent(), admin.active.impairments());
    let is_silent = |id| silent.contains_key(&id);
    let risk = restarts::at_risk_together(&image, &impairments, is_silent, &brokers, SAMPLE_OF_ONE);
    let mut obstacles = partition_obstacles(&access, Stopping::Rack, risk);
    obstacles.extend(
        brokers
            .iter()
            .find_map(|id| login_obstacle(*id, &listeners)),
    );
    obstacles.extend(rack_quorum_obstacle(&voters, &rack));
    Ok(Json(RackStopCheck {
        brokers: brokers.iter().map(|id| id.0).collect(),
        voters: voters_in(Some(&rack)),
        voters_without_rack: voters_in(None),
        safe: obstacles.is_empty(),
        obstacles,
        rack,
    }))
}

fn noun(role: Option<NodeRole>) -> &'static str {
    match role {
        Some(NodeRole::Broker) => "broker",
        Some(NodeRole::Controller) => "controller",
        None => "broker or controller",
    }
}

/// Asks the voters for their state, unless only brokers are checked, and the brokers for the state
/// of their listeners.
async fn probe(
    admin: &Admin,
    role: Option<NodeRole>,
) -> (Vec<voters::Checked>, Vec<(BrokerId, ListenerReport)>) {
    let voters = async {
        match role {
            Some(NodeRole::Broker) => Vec::new(),
            _ => voters::check(admin).await,
        }
    };
    let image = admin.quorum.image();
    tokio::join!(voters, admin.broker_client.listeners(&image))
}

/// Returns the metadata image that includes uncommitted changes. As soon as the controller queues
/// the record that fences a broker, the broker is no longer listed as silent. The committed image
/// does not show it as fenced yet, so with that image the broker would look healthy.
fn latest_image(admin: &Admin) -> MetadataImage {
    let image = admin.active.projected();
    image.unwrap_or_else(|| (*admin.quorum.image()).clone())
}

async fn check(
    admin: &Admin,
    access: &Access,
    role: Option<NodeRole>,
    sample: usize,
) -> BTreeMap<i32, StopCheck> {
    // Probe the quorum's voters before reading the metadata image. Probing can take a second, and
    // the image should be as recent as possible.
    let (voters, listeners) = probe(admin, role).await;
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
        node.obstacles.extend(quorum_obstacle(
            Stopping::Node,
            voters.len(),
            1,
            down.collect(),
        ));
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
    let image = latest_image(admin);
    let silent = admin.active.silent();
    let impairments = admin.active.impairments();
    let mut at_risk =
        restarts::at_risk(&image, &impairments, |id| silent.contains_key(&id), sample);
    let behind = restarts::catching_up(&image);
    let checks = image.brokers().map(|broker| {
        let id = broker.id;
        let host = broker.listener(INTERNAL).map_or("", |it| it.host.as_str());
        let risk = at_risk.remove(&id).unwrap_or_default();
        let check = StopCheck {
            roles: vec![NodeRole::Broker],
            obstacles: partition_obstacles(access, Stopping::Node, risk),
            caught_up: broker.is_active() && !silent.contains_key(&id) && !behind.contains(&id),
            broker_epoch: Some(broker.epoch.0),
            ..node(id.0, host)
        };
        (id.0, check)
    });
    checks.collect()
}

fn partition_obstacles(access: &Access, stopping: Stopping, risk: AtRisk) -> Vec<HealthReason> {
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
    let (what, too_few_replicas, add_replicas, add_racks) = match stopping {
        Stopping::Node => (
            "broker",
            "these partitions have no more replicas than min.insync.replicas, so they need this broker",
            "add replicas with `kuorum topics replicate TOPIC --replication-factor N`, or lower min.insync.replicas if it is above 1",
            "give them two replicas in each rack with `kuorum topics replicate TOPIC --per-rack 2`, or lower min.insync.racks",
        ),
        Stopping::Rack => (
            "rack",
            "outside this rack, these partitions have fewer replicas than min.insync.replicas",
            "add replicas with `kuorum topics replicate TOPIC --per-rack 2`, or lower min.insync.replicas if it is above 1",
            "with two sites, neither can stop without pausing acks=all writes. Stop the rack, then go on without it with `kuorum racks give-up RACK`. With more sites, `kuorum topics replicate TOPIC --per-rack N` puts replicas in all of them",
        ),
    };
    let mut obstacles = vec![
        obstacle(
            "TOO_FEW_IN_SYNC",
            risk.too_few_in_sync,
            &format!(
                "without this {what}, these partitions have too few sound in-sync replicas for min.insync.replicas or min.insync.racks"
            ),
            "start the brokers of their other replicas, cure what health reports about them, and wait until those are in sync",
        ),
        obstacle(
            StopCheck::TOO_FEW_REPLICAS,
            risk.too_few_replicas,
            too_few_replicas,
            add_replicas,
        ),
        obstacle(
            StopCheck::TOO_FEW_RACKS,
            risk.too_few_racks,
            &format!(
                "without this {what}, the replicas of these partitions are in fewer racks than min.insync.racks"
            ),
            add_racks,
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

/// Returns the obstacle, if any, to stopping the voters in `rack` together.
fn rack_quorum_obstacle(voters: &[Voter<'_>], rack: &str) -> Option<HealthReason> {
    if voters.is_empty() {
        return None;
    }
    let others = Vec::from_iter(voters.iter().filter(|voter| voter.rack != Some(rack)));
    let names = |is_named: fn(&Voter<'_>) -> bool| {
        let named = others.iter().filter(|voter| is_named(voter));
        Vec::from_iter(named.map(|voter| format!("controller-{}", voter.id)))
    };
    let down = names(|voter| !voter.is_caught_up);
    let unknown = names(|voter| voter.is_caught_up && voter.rack.is_none());
    let certain = others.len() - down.len() - unknown.len();
    let count = voters.len() - others.len();
    quorum_obstacle(Stopping::Rack, voters.len(), count, down).or_else(|| {
        (certain < majority_of(voters.len())).then(|| HealthReason {
            code: "VOTER_RACK_UNKNOWN".to_owned(),
            count: unknown.len(),
            sample: unknown,
            cause: "the majority needs some of these controllers, which name no rack and so may be in this one".to_owned(),
            cure: "set broker.rack in their config files and restart them one at a time, or check only the brokers with --role broker".to_owned(),
            ..HealthReason::default()
        })
    })
}

fn majority_of(voters: usize) -> usize {
    voters / 2 + 1
}

/// Returns the obstacle, if any, to stopping `count` controllers in a quorum of `voters`
/// controllers. `down` names the other voters that are stopped or lagging.
fn quorum_obstacle(
    stopping: Stopping,
    voters: usize,
    count: usize,
    down: Vec<String>,
) -> Option<HealthReason> {
    let (others, majority) = (voters - count, majority_of(voters));
    let (what, add_voters) = match stopping {
        Stopping::Node => ("this controller", "add controllers until there are three"),
        Stopping::Rack => (
            "this rack",
            "run controllers in three racks, with fewer than half of them in each",
        ),
    };
    if others < majority {
        return Some(HealthReason {
            code: StopCheck::TOO_FEW_VOTERS.to_owned(),
            count,
            sample: Vec::new(),
            cause: format!("a quorum of {voters} has no majority without {what}"),
            cure: add_voters.to_owned(),
            ..HealthReason::default()
        });
    }
    (others - down.len() < majority).then(|| HealthReason {
        code: "TOO_FEW_CONTROLLERS_UP".to_owned(),
        count: down.len(),
        sample: down,
        cause: format!("these controllers are stopped or behind, so the majority needs {what}"),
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
            let found = quorum_obstacle(Stopping::Node, voters, 1, vec![String::new(); down]);
            let found = found.map(|obstacle| obstacle.code).unwrap_or_default();
            assert_eq!(found, code, "{down} of {voters} are down");
        }
    }

    #[test]
    fn a_rack_may_stop_if_the_voters_known_to_be_elsewhere_form_a_majority() {
        // Each word is a voter's rack. `?` runs without a rack, and `-` does not respond.
        for (racks, code) in [
            ("", ""),
            ("a b c", ""),
            ("b b c", ""),
            ("- b c", ""),
            ("? b c", ""),
            ("a a b b c", ""),
            ("a", "TOO_FEW_VOTERS"),
            ("a a b", "TOO_FEW_VOTERS"),
            ("a a b b", "TOO_FEW_VOTERS"),
            ("a b -", "TOO_FEW_CONTROLLERS_UP"),
            ("a ? -", "TOO_FEW_CONTROLLERS_UP"),
            ("a b ?", "VOTER_RACK_UNKNOWN"),
            ("? ? ?", "VOTER_RACK_UNKNOWN"),
        ] {
            let voters = (1..).zip(racks.split_whitespace()).map(|(id, rack)| Voter {
                id,
                rack: Some(rack).filter(|rack| !["?", "-"].contains(rack)),
                is_caught_up: rack != "-",
            });
            let found = rack_quorum_obstacle(&Vec::from_iter(voters), "a");
            let found = found.map(|obstacle| obstacle.code).unwrap_or_default();
            assert_eq!(found, code, "{racks}");
        }
    }
}
