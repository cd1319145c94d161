//! `GET /balancer`, and `GET`, `POST` and `DELETE /brokers/{id}/decommission`.
//!
//! Each request runs the balancer's planner afresh, so the response reflects the current state of
//! the cluster.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use kuorum_admin_api::{
    Balancer, BalancerBlocker, BalancerBroker, BalancerMode, BalancerMove, BalancerQuery,
    Decommission, DecommissionState,
};
use kuorum_metadata::MetadataImage;
use kuorum_metadata::acl::{Operation, ResourceType};
use kuorum_metadata::throttle::{self, LEADER_RATE};
use kuorum_metadata::usage::Usage;
use kuorum_protocol::BrokerId;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_rules::balance::{self, BalancerGoal, Mode, Move, Plan, Settings, Standing, Standings};

use crate::Admin;
use crate::auth::access::Access;
use crate::http::context::Json;
use crate::http::extract::{NoParameters, Path, Query};
use crate::http::problem::ApiError;

/// The maximum number of partitions listed as examples for each reason why the balancer cannot move
/// replicas.
const SAMPLE: usize = 10;

/// Returns the balancer's running and planned replica moves, and anything that blocks them.
#[utoipa::path(get, operation_id = "getBalancer", tag = "balancer", path = "/api/v1/balancer", params(BalancerQuery), responses(
    (status = 200, body = Balancer)))]
pub(crate) async fn get(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Query(query): Query<BalancerQuery>,
) -> Result<Json<Balancer>, ApiError> {
    let mode = query.mode.map(|mode| match mode {
        BalancerMode::Off => Mode::Off,
        BalancerMode::Heal => Mode::Heal,
        BalancerMode::Balance => Mode::Balance,
    });
    let view = View::new(&admin, mode).await?;
    let settings = Settings::of(&view.image);
    let brokers = view.image.brokers().map(|broker| {
        let disk = view.usage.brokers.get(&broker.id).copied().flatten();
        let state = match view.standings.standing(broker, settings.replace_after) {
            Standing::Serving => "serving",
            Standing::Draining => "draining",
            Standing::Out => "out",
            Standing::Lost => "lost",
            Standing::Decommissioning => "decommissioning",
        };
        BalancerBroker {
            id: broker.id.0,
            state: state.to_owned(),
            out_ms: view
                .standings
                .out_for(broker.id)
                .map(|out| out.as_millis() as u64),
            replicas: view.image.load(broker.id).replicas,
            used_bytes: disk.map(|disk| disk.used_bytes),
            available_bytes: disk.map(|disk| disk.available_bytes),
        }
    });
    Ok(Json(Balancer {
        mode: match settings.mode {
            Mode::Off => BalancerMode::Off,
            Mode::Heal => BalancerMode::Heal,
            Mode::Balance => BalancerMode::Balance,
        },
        replace_after_ms: settings.replace_after.as_millis() as u64,
        throttle: match view.image.cluster_number(LEADER_RATE) {
            i64::MAX => view.image.cluster_number(throttle::BALANCER_RATE),
            operators => operators,
        },
        moves: view.moves(&access),
        queued: view.plan.queued,
        blockers: view.blockers(&access),
        brokers: brokers.collect(),
        filtered: access.filters(Operation::Describe, ResourceType::Topic),
    }))
}

/// Starts moving all replicas off a broker, whether or not it is running, and stops placing new
/// replicas on it. Fails if no other broker can take one of its replicas. Idempotent.
#[utoipa::path(post, operation_id = "decommissionBroker", tag = "brokers", path = "/api/v1/brokers/{id}/decommission",
    params(("id" = i32, Path)), responses((status = 202, body = Decommission)))]
pub(crate) async fn decommission(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Path(id): Path<i32>,
) -> Result<(StatusCode, Json<Decommission>), ApiError> {
    let usage = admin.broker_client.usage(&admin.quorum.image()).await;
    admin
        .active
        .decommission(BrokerId(id), &usage, access.actor())
        .await?;
    // The decommission has already started, so an error from here on must not tell the caller that
    // nothing changed.
    let view = View::new(&admin, None).await;
    let view = view.map_err(|_| ApiError::unknown_outcome("the active controller has changed"))?;
    Ok((
        StatusCode::ACCEPTED,
        Json(view.progress(BrokerId(id), &access)),
    ))
}

/// Returns the progress of a broker's decommission, and anything that blocks it.
#[utoipa::path(get, operation_id = "getDecommission", tag = "brokers", path = "/api/v1/brokers/{id}/decommission",
    params(("id" = i32, Path)), responses((status = 200, body = Decommission)))]
pub(crate) async fn progress(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Path(id): Path<i32>,
    _: Query<NoParameters>,
) -> Result<Json<Decommission>, ApiError> {
    let view = View::new(&admin, None).await?;
    if view.image.broker(BrokerId(id)).is_none() {
        let detail = format!("no broker {id} is registered");
        return Err(ApiError::kafka(ErrorCode::BrokerIdNotRegistered, detail));
    }
    Ok(Json(view.progress(BrokerId(id), &access)))
}

/// Cancels a broker's decommission. Replica moves that have already started continue. Idempotent.
#[utoipa::path(delete, operation_id = "cancelDecommission", tag = "brokers", path = "/api/v1/brokers/{id}/decommission",
    params(("id" = i32, Path)), responses((status = 204, description = "Cancelled")))]
pub(crate) async fn cancel(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Path(id): Path<i32>,
) -> Result<StatusCode, ApiError> {
    admin
        .active
        .cancel_decommission(BrokerId(id), access.actor())
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// A plan with its inputs.
pub(crate) struct View {
    image: MetadataImage,
    standings: Standings,
    usage: Arc<Usage>,
    pub(crate) plan: Plan,
}

impl View {
    /// Runs the balancer's planner in `mode`, or in the configured mode if that is `None`. Fails
    /// unless this controller is active.
    pub(crate) async fn new(admin: &Admin, mode: Option<Mode>) -> Result<Self, ApiError> {
        let usage = admin.broker_client.usage(&admin.quorum.image()).await;
        let Some((image, standings)) = admin.active.standings(Some(&usage)) else {
            return Err(admin.active.not_controller().into());
        };
        let mut settings = Settings::of(&image);
        settings.mode = mode.unwrap_or(settings.mode);
        let plan = balance::plan(&image, &standings, &usage, settings);
        Ok(Self {
            image,
            standings,
            usage,
            plan,
        })
    }

    fn moves(&self, access: &Access) -> Vec<BalancerMove> {
        let running = self
            .image
            .balancer_moves()
            .filter_map(|(topic_id, partition, goal)| {
                let replicas = self.image.partition(topic_id, partition)?.target_replicas();
                self.describe(
                    &Move {
                        topic_id,
                        partition,
                        goal,
                        replicas,
                    },
                    "running",
                )
            });
        let planned = self
            .plan
            .moves
            .iter()
            .filter_map(|it| self.describe(it, "planned"));
        running
            .chain(planned)
            .filter(|it| access.may_describe_topic(&it.topic))
            .collect()
    }

    fn describe(&self, wanted: &Move, state: &str) -> Option<BalancerMove> {
        let topic = self.image.topic_by_id(wanted.topic_id)?;
        let partition = topic.partition(wanted.partition)?;
        let mut adding = wanted.replicas.clone();
        adding.retain(|id| {
            partition.adding_replicas.contains(id) || !partition.replicas.contains(id)
        });
        let mut removing = partition.replicas.clone();
        removing.retain(|id| !wanted.replicas.contains(id));
        let numbers = |brokers: &[BrokerId]| brokers.iter().map(|broker| broker.0).collect();
        let sizes = self.usage.of(topic.id, wanted.partition);
        let goal = match wanted.goal {
            BalancerGoal::Decommission => "decommission",
            BalancerGoal::Heal => "heal",
            BalancerGoal::Disk => "disk",
            BalancerGoal::Rack => "rack",
            BalancerGoal::Replicas => "replicas",
            BalancerGoal::Leaders => "leaders",
            BalancerGoal::PreferredRacks => "preferred_racks",
        };
        Some(BalancerMove {
            topic: topic.name.clone(),
            partition: wanted.partition,
            goal: goal.to_owned(),
            state: state.to_owned(),
            replicas: numbers(&wanted.replicas),
            adding: numbers(&adding),
            removing: numbers(&removing),
            size_bytes: sizes.size(),
            bytes_remaining: sizes.missing(&adding),
        })
    }

    fn blockers(&self, access: &Access) -> Vec<BalancerBlocker> {
        let blockers = self.plan.blockers.iter().map(|blocker| {
            let names = blocker.partitions.iter().filter_map(|(topic_id, index)| {
                let topic = &self.image.topic_by_id(*topic_id)?.name;
                access
                    .may_describe_topic(topic)
                    .then(|| format!("{topic}-{index}"))
            });
            BalancerBlocker {
                code: blocker.obstacle.code().to_owned(),
                broker: blocker.broker.map(|broker| broker.0),
                partitions: blocker.partitions.len(),
                sample: names.take(SAMPLE).collect(),
                message: blocker.obstacle.to_string(),
            }
        });
        blockers.collect()
    }

    fn progress(&self, id: BrokerId, access: &Access) -> Decommission {
        let broker = self.image.broker(id);
        let replicas = self.image.load(id).replicas;
        let hosted = self
            .image
            .partitions()
            .filter(|(_, _, it)| it.replicas.contains(&id));
        let sizes = hosted.filter_map(|(topic, index, _)| self.usage.of(topic.id, index).size());
        let mut moves = self.moves(access);
        moves.retain(|it| it.removing.contains(&id.0));
        let mut blockers = self.blockers(access);
        blockers.retain(|it| replicas > 0 && it.broker.is_none_or(|broker| broker == id.0));
        Decommission {
            broker: id.0,
            state: match (broker.is_none_or(|broker| broker.decommissioning), replicas) {
                (false, _) => DecommissionState::None,
                (true, 0) => DecommissionState::Done,
                (true, _) => DecommissionState::Moving,
            },
            stopped: broker.is_none_or(|broker| broker.fenced),
            replicas,
            bytes: sizes.fold(0, u64::saturating_add),
            moves,
            blockers,
            filtered: access.filters(Operation::Describe, ResourceType::Topic),
        }
    }
}
