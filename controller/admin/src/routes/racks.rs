//! `GET /racks`, `POST /racks/{rack}/give-up` and `POST /racks/{rack}/confirm`.

use std::collections::BTreeMap;

use axum::Extension;
use axum::extract::State;
use kuorum_admin_api::{
    Broker, ConfirmRack, GiveUpRack, PartitionSample, Rack, RackGivenUp, Racks,
};
use kuorum_metadata::acl::{Operation, ResourceType};
use kuorum_protocol::{BrokerId, PartitionIndex};

use super::brokers;
use super::health::voters;
use crate::Admin;
use crate::auth::access::Access;
use crate::http::context::Json;
use crate::http::extract::{Body, NoParameters, Path, Query};
use crate::http::problem::ApiError;

/// The maximum number of partitions that are named in each list of a rack's effect.
const SAMPLE: usize = 1_000;

/// Lists the racks, each with its brokers and voters, and says whether it is given up.
#[utoipa::path(get, operation_id = "listRacks", tag = "racks", path = "/api/v1/racks", responses(
    (status = 200, body = Racks)))]
pub(crate) async fn list(State(admin): State<Admin>, _: Query<NoParameters>) -> Json<Racks> {
    let voters = voters::check(&admin).await;
    let (image, silent) = (admin.quorum.image(), admin.active.silent());
    let mut racks = BTreeMap::new();
    let mut found = Racks::default();
    for broker in image.brokers() {
        let id = broker.id.0;
        let Some(name) = broker.rack.as_deref().filter(|name| !name.is_empty()) else {
            found.brokers_without_rack.push(id);
            continue;
        };
        let rack = entry(&mut racks, name);
        let is_active = broker.is_active() && !silent.contains_key(&broker.id);
        rack.brokers.push(id);
        rack.active_brokers.extend(is_active.then_some(id));
        (rack.unconfirmed_brokers).extend(broker.former_rack.is_some().then_some(id));
    }
    for voter in &voters {
        match voter.rack() {
            Some(name) => entry(&mut racks, name).voters.push(voter.id),
            None => found.voters_without_rack.push(voter.id),
        }
    }
    if let Some((name, partitions)) = image.given_up_rack() {
        let rack = entry(&mut racks, name);
        (rack.given_up, rack.waived_partitions) = (true, partitions);
    }
    found.items = racks.into_values().collect();
    Json(found)
}

fn entry<'a>(racks: &'a mut BTreeMap<String, Rack>, name: &str) -> &'a mut Rack {
    racks.entry(name.to_owned()).or_insert_with(|| Rack {
        name: name.to_owned(),
        ..Rack::default()
    })
}

/// Goes on without a rack that is lost or cut off. One decision fences the rack's brokers, and
/// waives the rack for the partitions that cannot meet `min.insync.racks` without it. The brokers
/// may return as followers, and each waiver ends when the partition's ISR spans the racks again. No
/// election is unclean. Fails if another rack is given up. Idempotent.
#[utoipa::path(post, operation_id = "giveUpRack", tag = "racks", path = "/api/v1/racks/{rack}/give-up",
    params(("rack" = String, Path)), request_body = GiveUpRack, responses((status = 200, body = RackGivenUp)))]
pub(crate) async fn give_up(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Path(rack): Path<String>,
    Body(GiveUpRack { dry_run }): Body<GiveUpRack>,
) -> Result<Json<RackGivenUp>, ApiError> {
    let decided = admin.active.give_up_rack(&rack, dry_run, access.actor());
    let (effect, running) = decided.await?;
    let numbers = |brokers: &[BrokerId]| brokers.iter().map(|broker| broker.0).collect();
    let is_visible = |topic: &str| access.may_describe_topic(topic);
    Ok(Json(RackGivenUp {
        rack,
        fenced_brokers: numbers(&effect.fenced),
        running_brokers: numbers(&running),
        waived_partitions: effect.waived,
        new_leaders: effect.elected,
        leaderless: sample(&effect.leaderless, is_visible),
        under_min_isr: sample(&effect.under_min_isr, is_visible),
        dry_run,
        filtered: access.filters(Operation::Describe, ResourceType::Topic),
    }))
}

/// Counts all `partitions`, and names some of those whose topic is visible. Internal topics come
/// last, so that they do not fill the sample.
fn sample(
    partitions: &[(String, PartitionIndex)],
    is_visible: impl Fn(&str) -> bool,
) -> PartitionSample {
    let (internal, others): (Vec<_>, Vec<_>) =
        (partitions.iter()).partition(|(topic, _)| topic.starts_with("__"));
    let visible = (others.into_iter().chain(internal)).filter(|(topic, _)| is_visible(topic));
    let names = visible.map(|(topic, index)| format!("{topic}-{index}"));
    PartitionSample {
        count: partitions.len(),
        sample: names.take(SAMPLE).collect(),
    }
}

/// Confirms that a broker has really moved to the rack with which it has registered, so that it
/// counts for that rack in `min.insync.racks`. Returns the updated broker. Idempotent.
#[utoipa::path(post, operation_id = "confirmRack", tag = "racks", path = "/api/v1/racks/{rack}/confirm",
    params(("rack" = String, Path)), request_body = ConfirmRack, responses((status = 200, body = Broker)))]
pub(crate) async fn confirm(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Path(rack): Path<String>,
    Body(request): Body<ConfirmRack>,
) -> Result<Json<Broker>, ApiError> {
    let id = BrokerId(request.broker);
    admin.active.confirm_rack(id, &rack, access.actor()).await?;
    brokers::after_change(&admin, id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_is_bounded_and_filtered_but_its_count_is_exact() {
        let of = |topic: &'static str, count| (0..count).map(|index| (topic.to_owned(), index));
        let partitions = of("__consumer_offsets", 2_000)
            .chain(of("hidden", 2_000))
            .chain(of("payments", 1));
        let found = sample(&Vec::from_iter(partitions), |topic| topic != "hidden");
        assert_eq!((found.count, found.sample.len()), (4_001, SAMPLE));
        assert_eq!(found.sample[..2], ["payments-0", "__consumer_offsets-0"]);
    }
}
