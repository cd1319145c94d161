//! `GET /topics/{t}/partitions` and `GET /topics/{t}/partitions/{p}`: partition metadata combined
//! with the leaders' reports.

use axum::extract::State;
use kuorum_admin_api::{
    Page, PageQuery, Partition, PartitionDetail, PartitionPage, Replica, ReplicaState,
};
use kuorum_controller_core::broker_client::Survey;
use kuorum_metadata::rpc::internal::PartitionReport;
use kuorum_metadata::{MetadataImage, PartitionImage, TopicImage};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, PartitionIndex};
use kuorum_rules::election::manual_unclean_candidate;

use super::topics::unknown;
use crate::Admin;
use crate::http::context::Json;
use crate::http::extract::{NoParameters, Path, Query};
use crate::http::pagination::{number_key, page};
use crate::http::problem::ApiError;

/// Lists a topic's partitions, one page at a time, with live state from their leaders.
#[utoipa::path(get, operation_id = "listPartitions", tag = "partitions", path = "/api/v1/topics/{topic}/partitions", params(("topic" = String, Path), PageQuery), responses(
    (status = 200, body = PartitionPage)))]
pub(crate) async fn list(
    State(admin): State<Admin>,
    Path(name): Path<String>,
    Query(query): Query<PageQuery>,
) -> Result<Json<PartitionPage>, ApiError> {
    let image = admin.quorum.image();
    let topic = image.topic(&name).ok_or_else(|| unknown(&image, &name))?;
    let list = format!("topics/{name}/partitions");
    let Page {
        items: indexes,
        next_page_token,
        ..
    } = page(&query, &list, topic.partitions.keys().copied(), |index| {
        number_key(*index)
    })?;
    let survey = admin.broker_client.survey(&image, topic.id, &indexes).await;
    Ok(Json(PartitionPage {
        items: indexes
            .into_iter()
            .filter_map(|index| Some(view(&image, topic, index, topic.partition(index)?, &survey)))
            .collect(),
        next_page_token,
        unreachable_brokers: unreachable(&survey),
    }))
}

/// Describes a partition, with live state from its leader.
#[utoipa::path(get, operation_id = "getPartition", tag = "partitions", path = "/api/v1/topics/{topic}/partitions/{partition}",
    params(("topic" = String, Path), ("partition" = i32, Path)), responses(
    (status = 200, body = PartitionDetail)))]
pub(crate) async fn get(
    State(admin): State<Admin>,
    Path((name, index)): Path<(String, PartitionIndex)>,
    _: Query<NoParameters>,
) -> Result<Json<PartitionDetail>, ApiError> {
    let image = admin.quorum.image();
    let topic = image.topic(&name).ok_or_else(|| unknown(&image, &name))?;
    let partition = topic.partition(index).ok_or_else(|| {
        ApiError::kafka(
            ErrorCode::UnknownTopicOrPartition,
            format!("topic {name:?} has no partition {index}"),
        )
    })?;
    let survey = admin.broker_client.survey(&image, topic.id, &[index]).await;
    Ok(Json(PartitionDetail {
        partition: view(&image, topic, index, partition, &survey),
        unreachable_brokers: unreachable(&survey),
    }))
}

fn unreachable(survey: &Survey) -> Vec<i32> {
    survey.unreachable.iter().map(|broker| broker.0).collect()
}

fn view(
    image: &MetadataImage,
    topic: &TopicImage,
    index: PartitionIndex,
    partition: &PartitionImage,
    survey: &Survey,
) -> Partition {
    let found = survey.reports.get(&index);
    let report = found.map(|(report, _)| report);
    let age = found.and_then(|(_, age)| *age);
    let ids = |brokers: &[BrokerId]| brokers.iter().map(|broker| broker.0).collect::<Vec<_>>();
    Partition {
        topic: topic.name.clone(),
        partition: index,
        leader: partition.leader.map(|leader| leader.0),
        leader_epoch: partition.leader_epoch.0,
        partition_epoch: partition.partition_epoch.0,
        replicas: ids(&partition.replicas),
        adding_replicas: ids(&partition.adding_replicas),
        removing_replicas: ids(&partition.removing_replicas),
        isr: ids(&partition.isr),
        osr: partition
            .replicas
            .iter()
            .filter(|replica| !partition.isr.contains(replica))
            .map(|replica| replica.0)
            .collect(),
        elr: ids(&partition.elr),
        last_known_elr: ids(&partition.last_known_elr),
        unfilled: ids(&partition.unfilled),
        unclean_heir: match partition.leader {
            Some(_) => None,
            None => manual_unclean_candidate(image, partition).map(|heir| heir.0),
        },
        waived_rack: partition.waived_rack.clone(),
        log_start_offset: report.and_then(|report| report.log_start_offset),
        high_watermark: report.and_then(|report| report.high_watermark),
        last_stable_offset: report.and_then(|report| report.last_stable_offset),
        log_end_offset: report.and_then(|report| report.log_end_offset),
        dirty_bytes: report.and_then(|report| report.dirty_bytes),
        dirty_ratio: report.and_then(|report| report.dirty_ratio),
        stale: partition.leader.is_none(),
        known_ms_ago: age.map(|age| age.as_millis() as u64),
        replica_states: partition
            .replicas
            .iter()
            .map(|replica| replica_view(image, partition, *replica, report))
            .collect(),
    }
}

fn replica_view(
    image: &MetadataImage,
    partition: &PartitionImage,
    broker: BrokerId,
    report: Option<&PartitionReport>,
) -> Replica {
    let leads = partition.leader == Some(broker);
    let state = if leads {
        ReplicaState::Leader
    } else if image.broker(broker).is_none_or(|broker| broker.fenced) {
        ReplicaState::Offline
    } else if partition.in_sync().contains(&broker) {
        ReplicaState::InSync
    } else {
        ReplicaState::OutOfSync
    };
    let follower =
        report.and_then(|report| report.replicas.iter().find(|seen| seen.broker == broker.0));
    let end = report.and_then(|report| report.log_end_offset);
    let leo = if leads {
        end
    } else {
        follower.and_then(|follower| follower.leo)
    };
    Replica {
        broker: broker.0,
        state,
        leo,
        lag: end
            .zip(leo)
            .map(|(end, leo)| end.saturating_sub(leo).max(0)),
        last_fetch_ms_ago: follower.and_then(|follower| follower.last_fetch_ms_ago),
        caught_up_ms_ago: if leads {
            report.map(|_| 0)
        } else {
            follower.and_then(|follower| follower.caught_up_ms_ago)
        },
    }
}
