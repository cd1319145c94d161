//! `GET /partitions`: the partitions of all topics, by state.

use std::collections::BTreeSet;

use axum::Extension;
use axum::extract::State;
use kuorum_admin_api::{MatrixQuery, MatrixTopic, NameQuery, PartitionMatrix, PartitionState};
use kuorum_metadata::acl::{Operation, ResourceType};
use kuorum_metadata::image::is_internal_topic;
use kuorum_metadata::{MinIsr, PartitionImage};
use kuorum_protocol::BrokerId;

use crate::Admin;
use crate::auth::access::Access;
use crate::http::context::Json;
use crate::http::extract::Query;

/// Lists the leaders and replicas of all partitions in one response, without contacting brokers.
#[utoipa::path(get, operation_id = "listAllPartitions", tag = "partitions", path = "/api/v1/partitions",
    params(MatrixQuery), responses((status = 200, body = PartitionMatrix)))]
pub(crate) async fn list(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Query(query): Query<MatrixQuery>,
) -> Json<PartitionMatrix> {
    let image = admin.quorum.image();
    let names = NameQuery {
        name: query.topic,
        ..NameQuery::default()
    };
    let mut matrix = PartitionMatrix {
        filtered: access.filters(Operation::Describe, ResourceType::Topic),
        ..PartitionMatrix::default()
    };
    let mut brokers: BTreeSet<BrokerId> = image.brokers().map(|broker| broker.id).collect();
    let ids = |brokers: &[BrokerId]| brokers.iter().map(|broker| broker.0).collect();
    for topic in image
        .topics()
        .filter(|it| names.matches(&it.name) && access.may_describe_topic(&it.name))
    {
        let mut row = MatrixTopic {
            name: topic.name.clone(),
            internal: is_internal_topic(&topic.name),
            min_insync_replicas: image.min_insync_replicas(&topic.name),
            ..MatrixTopic::default()
        };
        for (&index, partition) in &topic.partitions {
            let min_isr = MinIsr::of(&image, &topic.name, partition);
            let is = |state| is_in(state, partition, &min_isr);
            let counts = &mut matrix.counts;
            counts.total += 1;
            counts.offline += usize::from(is(PartitionState::Offline));
            counts.under_min_isr += usize::from(is(PartitionState::UnderMinIsr));
            counts.at_min_isr += usize::from(is(PartitionState::AtMinIsr));
            counts.under_replicated += usize::from(is(PartitionState::UnderReplicated));
            counts.not_preferred += usize::from(is(PartitionState::NotPreferred));
            counts.reassigning += usize::from(is(PartitionState::Reassigning));
            if query.state.is_none_or(is) {
                brokers.extend(&partition.replicas);
                row.partitions.push(index);
                row.leaders.push(partition.leader.map(|leader| leader.0));
                row.leader_epochs.push(partition.leader_epoch.0);
                row.replicas.push(ids(&partition.replicas));
                row.isr.push(ids(partition.in_sync()));
                row.reassigning
                    .extend(partition.is_reassigning().then_some(index));
            }
        }
        if !row.partitions.is_empty() {
            matrix.topics.push(row);
        }
    }
    matrix.brokers = brokers.iter().map(|broker| broker.0).collect();
    brokers.retain(|id| image.broker(*id).is_none_or(|broker| broker.fenced));
    matrix.offline_brokers = brokers.iter().map(|broker| broker.0).collect();
    Json(matrix)
}

fn is_in(state: PartitionState, partition: &PartitionImage, min_isr: &MinIsr) -> bool {
    let (has_leader, in_sync) = (partition.leader.is_some(), partition.in_sync());
    match state {
        PartitionState::Offline => !has_leader,
        PartitionState::UnderMinIsr => has_leader && !min_isr.is_met_by(in_sync),
        PartitionState::AtMinIsr => has_leader && min_isr.is_barely_met_by(in_sync),
        PartitionState::UnderReplicated => in_sync.len() < partition.replication_factor(),
        PartitionState::NotPreferred => {
            has_leader && partition.leader != partition.preferred_leader()
        }
        PartitionState::Reassigning => partition.is_reassigning(),
    }
}
