//! Reports the partitions that this broker leads to the controllers.

use axum::extract::{Query, State};
use axum::response::{IntoResponse, Json, Response};
use kuorum_metadata::rpc::internal::{PartitionReport, PartitionsQuery, ReplicaReport};
use kuorum_storage::DirtyBytes;

use super::common::{WeakServices, shutting_down};
use super::transaction_watch::producers::silent_transactions;
use crate::api::services::BrokerServices;

pub(super) async fn list(
    State(services): WeakServices,
    Query(query): Query<PartitionsQuery>,
) -> Response {
    match services.upgrade() {
        Some(services) => Json(reports(&services, &query)).into_response(),
        None => shutting_down(),
    }
}

fn reports(services: &BrokerServices, query: &PartitionsQuery) -> Vec<PartitionReport> {
    let (now, me) = (services.clock.now(), services.membership.id.0);
    let all = services.replicas.all();
    let mut selected = Vec::from_iter(all.iter().filter(|hosted| {
        // Health reports a hung disk separately, and must not wait for the locks of its replicas.
        query.selects(&hosted.topic, hosted.index) && !(query.exceptions && hosted.hangs())
    }));
    selected.sort_by(|a, b| (&*a.topic, a.index).cmp(&(&*b.topic, b.index)));
    let reports = selected.into_iter().filter_map(|hosted| {
        services.replicas.with(hosted, |partition, _| {
            let epoch_start = partition.leader()?.epoch_start();
            let log = partition.log();
            // A mirrored transaction's coordinator is in the source, so it only seems to hang.
            let silent = match partition.is_mirrored() {
                true => Vec::new(),
                false => silent_transactions(log.producers(), now.wall),
            };
            let latest = log.latest_timestamp();
            let has_wrong_unit = latest.is_some_and(|time| time.wrong_unit().is_some());
            if query.exceptions && silent.is_empty() && !has_wrong_unit {
                return None;
            }
            let (status, dirt) = (partition.status(now), partition.dirt(now));
            let mut replicas = vec![ReplicaReport {
                broker: me,
                leo: Some(status.log_end.0),
                bytes_behind: Some(0),
                last_fetch_ms_ago: Some(0),
                caught_up_ms_ago: Some(0),
            }];
            replicas.extend(status.followers.iter().map(|follower| ReplicaReport {
                broker: follower.broker.0,
                leo: follower.log_end.map(|end| end.0),
                bytes_behind: follower.log_end.map(|end| log.bytes_after(end)),
                last_fetch_ms_ago: follower.last_fetch_ms_ago,
                caught_up_ms_ago: follower.caught_up_ms_ago,
            }));
            Some(PartitionReport {
                topic: hosted.topic.to_string(),
                partition: hosted.index,
                leader_epoch: status.leader_epoch.0,
                leader_epoch_start_offset: Some(epoch_start.0),
                log_start_offset: Some(status.log_start.0),
                high_watermark: Some(status.high_watermark.0),
                last_stable_offset: Some(partition.last_stable_offset().0),
                log_end_offset: Some(status.log_end.0),
                flushed_end_offset: Some(status.flushed_end.0),
                damaged_offset: log.damaged_at().map(|offset| offset.0),
                latest_timestamp: latest,
                silent_transactions: silent,
                size_bytes: Some(log.size_bytes()),
                dirty_bytes: dirt.map(|dirt| dirt.bytes),
                dirty_ratio: dirt.map(DirtyBytes::ratio),
                replicas,
            })
        })
    });
    reports.take(query.limit.unwrap_or(usize::MAX)).collect()
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kuorum_protocol::record::{BatchBuilder, BatchView, Codec};
    use kuorum_protocol::{ProducerEpoch, ProducerId, Sequence};
    use kuorum_transport::http::client::read_body;

    use super::*;
    use crate::testing::{TestBroker, Topic, appends, batch_at, topic_id};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_leader_reports_its_partitions_in_pages_or_only_the_exceptions() {
        let pay = Topic {
            name: "pay",
            partitions: 3,
            ..Topic::default()
        };
        let followed = Topic {
            name: "far",
            replicas: &[2, 1],
            ..Topic::default()
        };
        let broker = TestBroker::with(&[pay, followed, Topic::default()]).await;
        let (services, now) = (&broker.services, broker.services.clock.now());
        for (index, timestamp) in [(0, now.wall.0), (2, now.wall.0 / 1_000)] {
            let mut records = BytesMut::from(&batch_at(timestamp, &["a"])[..]);
            let hosted = services.replicas.get(topic_id("pay"), index).unwrap();
            hosted
                .with(|partition, fx| partition.append(&mut records, now, fx).map(drop))
                .unwrap();
        }
        appends::write(&broker, 7, 0).await;
        let address = broker.listen_http().await;
        let client = crate::cluster::http_client(None);
        let listed = async |query: &str| {
            let request = client.get(&address, &format!("/internal/v1/partitions{query}"));
            let body = read_body(request.send().await.unwrap().into_body(), usize::MAX).await;
            let reports: Vec<PartitionReport> = serde_json::from_slice(&body.unwrap()).unwrap();
            let names = reports
                .iter()
                .map(|report| format!("{}-{}", report.topic, report.partition));
            Vec::from_iter(names).join(" ")
        };
        for (query, expected) in [
            ("", "orders-0 pay-0 pay-1 pay-2"),
            ("?topic=orders", "orders-0"),
            ("?limit=2", "orders-0 pay-0"),
            ("?limit=2&after_topic=pay&after_partition=0", "pay-1 pay-2"),
            ("?exceptions=true&limit=1", "pay-2"),
        ] {
            assert_eq!(listed(query).await, expected, "{query}");
        }
        let mut earlier = now;
        earlier.wall.0 -= 61_000;
        let batch = BatchBuilder::new(Codec::None)
            .producer(ProducerId(8), ProducerEpoch(0), Sequence(0))
            .transactional()
            .push(earlier.wall, None, None, &[])
            .build();
        let hosted = services.replicas.get(topic_id("pay"), 1).unwrap();
        hosted.with(|partition, fx| {
            let guard = partition.to_verify(&BatchView::parse(&batch).unwrap(), false, earlier);
            partition
                .append_verified(&mut batch.to_vec(), guard, earlier, fx)
                .unwrap();
        });
        assert_eq!(listed("?exceptions=true").await, "pay-1 pay-2");
    }
}
