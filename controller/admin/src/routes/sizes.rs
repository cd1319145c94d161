//! `GET /sizes`: the sizes of logs, by topic and by broker.

use std::collections::BTreeMap;

use axum::Extension;
use axum::extract::State;
use kuorum_admin_api::{BrokerDisk, BrokerSize, NameQuery, Sizes, SizesQuery, TopicSize};
use kuorum_metadata::acl::{Operation, Resource, ResourceType};
use kuorum_metadata::usage::ReplicaUsage;

use crate::Admin;
use crate::auth::access::Access;
use crate::http::context::Json;
use crate::http::extract::Query;

/// Returns the sizes of all topics and brokers. Each broker is queried at most every ten seconds.
#[utoipa::path(get, operation_id = "getSizes", tag = "topics", path = "/api/v1/sizes", params(SizesQuery),
    responses((status = 200, body = Sizes)))]
pub(crate) async fn get(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Query(query): Query<SizesQuery>,
) -> Json<Sizes> {
    let image = admin.quorum.image();
    let usage = admin.broker_client.usage(&image).await;
    let names = NameQuery {
        name: query.topic,
        ..NameQuery::default()
    };
    let topics = image
        .topics()
        .filter(|it| names.matches(&it.name) && access.may_describe_topic(&it.name));
    let topics = topics.map(|topic| {
        let partitions = || {
            topic
                .partitions
                .keys()
                .map(|index| usage.of(topic.id, *index).0)
        };
        let largest =
            partitions().filter_map(|replicas| replicas.iter().map(|replica| replica.bytes).max());
        let brokers = by_broker(partitions().flatten());
        TopicSize {
            name: topic.name.clone(),
            bytes: brokers.iter().map(|broker| broker.bytes).sum(),
            log_bytes: largest.sum(),
            brokers,
        }
    });
    let unreachable = image
        .brokers()
        .filter(|broker| !usage.brokers.contains_key(&broker.id));
    let may_describe_cluster = access.allows(Operation::Describe, Resource::CLUSTER);
    let disks = usage.brokers.iter().filter_map(|(id, disk)| {
        disk.filter(|_| may_describe_cluster)
            .map(|disk| BrokerDisk {
                id: id.0,
                used_bytes: disk.used_bytes,
                available_bytes: disk.available_bytes,
            })
    });
    Json(Sizes {
        topics: topics.filter(|topic| !topic.brokers.is_empty()).collect(),
        brokers: match may_describe_cluster {
            true => by_broker(usage.replicas.values().flatten()),
            false => Vec::new(),
        },
        disks: disks.collect(),
        unreachable_brokers: unreachable.map(|broker| broker.id.0).collect(),
        filtered: access.filters(Operation::Describe, ResourceType::Topic),
    })
}

fn by_broker<'a>(replicas: impl Iterator<Item = &'a ReplicaUsage>) -> Vec<BrokerSize> {
    let mut sizes: BTreeMap<i32, BrokerSize> = BTreeMap::new();
    for replica in replicas {
        let size = sizes.entry(replica.broker.0).or_default();
        size.id = replica.broker.0;
        size.bytes += replica.bytes;
        size.replicas += 1;
    }
    sizes.into_values().collect()
}
