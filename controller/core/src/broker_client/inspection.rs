//! Queries brokers for their activity, records, settings and clients, and has them truncate logs.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use kuorum_admin_api::{ClientQuery, ClientUsage, TopicRecord};
use kuorum_metadata::rpc::activity::{ActivityCursor, ActivityReport, PATH_ACTIVITY};
use kuorum_metadata::rpc::inspection::{
    ClientsReport, PATH_CLIENTS, PATH_RECORD, PATH_RETENTION, PATH_SCAN, PATH_SETTINGS,
    PATH_TRUNCATE, ReadRecord, RecordScan, RetentionCount, RetentionLimits, ScannedPartition,
    TruncateRequest, Truncated,
};
use kuorum_metadata::rpc::{HEADER_CLUSTER_ID, Reply, RpcError};
use kuorum_metadata::{BrokerImage, MetadataImage};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, PartitionIndex, TopicId};
use kuorum_transport::http::client::RequestBuilder;
use serde::de::DeserializeOwned;
use tokio::task::spawn_blocking;

use super::coordinated::CHANGE_TIMEOUT;
use super::{BrokerClient, QueryResult};

/// Timeout for requests during which the broker waits or reads from disk.
const SLOW_TIMEOUT: Duration = Duration::from_secs(5);
/// Keeps the request for a retention preview below the broker's limit on bodies.
const TOPICS_PER_PREVIEW: usize = 5_000;
/// The limit on a response with records. A whole record of 64 MiB fits, in base64 and decoded.
const MAX_RECORDS_BYTES: usize = 192 * 1024 * 1024;
/// How many whole records are fetched at a time.
pub(super) const WHOLE_RECORDS: usize = 2;
const WHOLE_RECORD_TIMEOUT: Duration = Duration::from_secs(10);

impl BrokerClient {
    /// Fetches the traffic counts and leadership changes that a broker has recorded after the
    /// position `cursor`. If there are none yet, the broker waits briefly for some.
    pub async fn activity(
        &self,
        broker: &BrokerImage,
        cursor: ActivityCursor,
    ) -> Option<ActivityReport> {
        self.fetch_within(
            self.client.get(broker, PATH_ACTIVITY).query(&cursor),
            SLOW_TIMEOUT,
        )
        .await
    }

    /// Returns the settings in a broker's file.
    pub async fn settings(&self, broker: &BrokerImage) -> Option<BTreeMap<String, String>> {
        self.fetch_json(self.client.get(broker, PATH_SETTINGS))
            .await
    }

    /// Returns what each unfenced broker that responds would delete under these limits.
    pub async fn preview_retention(
        &self,
        image: &MetadataImage,
        topics: &[RetentionLimits],
    ) -> Vec<RetentionCount> {
        let mut requests = Vec::new();
        for broker in image.brokers().filter(|broker| !broker.fenced) {
            for part in topics.chunks(TOPICS_PER_PREVIEW) {
                let request = self.client.post(broker, PATH_RETENTION).json(&part);
                requests.push(self.fetch_within::<RetentionCount>(request, SLOW_TIMEOUT));
            }
        }
        join_all(requests).await.into_iter().flatten().collect()
    }

    /// Returns the clients of each unfenced broker, or `None` for a broker that did not respond.
    /// Older brokers ignore `query`.
    pub async fn clients(
        &self,
        image: &MetadataImage,
        query: &ClientQuery,
    ) -> Vec<(BrokerId, Option<ClientsReport<ClientUsage>>)> {
        let brokers = image.brokers().filter(|broker| !broker.fenced);
        let ask = |broker: &BrokerImage| {
            self.fetch_json(self.client.get(broker, PATH_CLIENTS).query(query))
        };
        let reports = brokers.map(|broker| {
            let (id, report) = (broker.id, ask(broker));
            async move { (id, report.await) }
        });
        join_all(reports).await
    }

    /// Reads records from the leaders. Partitions that could not be read are left out.
    pub async fn scan(
        &self,
        image: &MetadataImage,
        cluster_id: &str,
        scan: &RecordScan,
    ) -> Vec<ScannedPartition<TopicRecord>> {
        let mut requests = Vec::new();
        for (leader, partitions) in
            by_leader(image, scan.topic_id, &scan.partitions, |(index, _)| *index)
        {
            let Some(leader) = leader else { continue };
            let part = RecordScan {
                partitions,
                ..scan.clone()
            };
            let request = self
                .client
                .post(leader, PATH_SCAN)
                .header(HEADER_CLUSTER_ID, cluster_id);
            requests.push(self.fetch_records::<Vec<ScannedPartition<TopicRecord>>>(
                request.json(&part),
                SLOW_TIMEOUT,
            ));
        }
        join_all(requests)
            .await
            .into_iter()
            .flatten()
            .flatten()
            .collect()
    }

    /// Reads one whole record from its leader.
    ///
    /// # Errors
    /// If there is no such record, or it cannot be read.
    pub async fn record(
        &self,
        image: &MetadataImage,
        cluster_id: &str,
        wanted: ReadRecord,
    ) -> Result<TopicRecord, RpcError> {
        let unavailable = |why: &str| RpcError::new(ErrorCode::LeaderNotAvailable, why);
        let partition = image.partition(wanted.topic_id, wanted.partition);
        let leader = partition.and_then(|it| image.broker(it.leader?));
        let leader = leader.ok_or_else(|| unavailable("the partition has no leader"))?;
        let permit = tokio::time::timeout(SLOW_TIMEOUT, self.whole_records.acquire()).await;
        let _permit = permit.map_err(|_| unavailable("too many records are being read"))?;
        let request = self.client.post(leader, PATH_RECORD);
        let request = request.header(HEADER_CLUSTER_ID, cluster_id).json(&wanted);
        match self
            .fetch_records::<Reply<TopicRecord>>(request, WHOLE_RECORD_TIMEOUT)
            .await
        {
            Some(Reply::Ok(record)) => Ok(record),
            Some(Reply::Err(error)) => Err(error),
            None => Err(unavailable(&format!(
                "broker {} did not respond, or runs an older version",
                leader.id
            ))),
        }
    }

    /// Parses the response off the runtime, which the quorum needs.
    async fn fetch_records<T: DeserializeOwned + Send + 'static>(
        &self,
        request: RequestBuilder,
        timeout: Duration,
    ) -> Option<T> {
        let response = self.send_limited(request, timeout, MAX_RECORDS_BYTES).await;
        let QueryResult::Found(bytes) = response else {
            return None;
        };
        let parsed = spawn_blocking(move || serde_json::from_slice::<T>(&bytes).ok());
        parsed.await.ok()?
    }

    /// Has the leaders truncate their partitions. Returns a result for each, by partition.
    pub async fn truncate(
        &self,
        image: &MetadataImage,
        cluster_id: &str,
        request: &TruncateRequest,
    ) -> Vec<Truncated> {
        let mut requests = Vec::new();
        for (leader, partitions) in
            by_leader(image, request.topic_id, &request.partitions, |index| *index)
        {
            let part = TruncateRequest {
                partitions,
                ..request.clone()
            };
            requests.push(self.truncate_at(leader, cluster_id, part));
        }
        let mut results: Vec<Truncated> = join_all(requests).await.into_iter().flatten().collect();
        results.sort_by_key(|result| result.partition);
        results
    }

    async fn truncate_at(
        &self,
        leader: Option<&BrokerImage>,
        cluster_id: &str,
        part: TruncateRequest,
    ) -> Vec<Truncated> {
        let error = match leader {
            None => RpcError::new(ErrorCode::LeaderNotAvailable, "the partition has no leader"),
            Some(leader) => {
                let request = self
                    .client
                    .post(leader, PATH_TRUNCATE)
                    .header(HEADER_CLUSTER_ID, cluster_id);
                if let Some(results) = self.fetch_within(request.json(&part), CHANGE_TIMEOUT).await
                {
                    return results;
                }
                let silent = format!(
                    "broker {} did not respond, or runs an older version",
                    leader.id
                );
                match part.dry_run {
                    true => RpcError::new(ErrorCode::LeaderNotAvailable, silent),
                    false => RpcError::new(
                        ErrorCode::RequestTimedOut,
                        silent + "; it may have deleted the records",
                    ),
                }
            }
        };
        let failed = part.partitions.into_iter().map(|partition| Truncated {
            partition,
            starts: Err(error.clone()),
        });
        failed.collect()
    }
}

/// Groups items by the leader of their partition.
fn by_leader<'a, T: Clone>(
    image: &'a MetadataImage,
    topic_id: TopicId,
    items: &[T],
    index_of: fn(&T) -> PartitionIndex,
) -> Vec<(Option<&'a BrokerImage>, Vec<T>)> {
    let mut groups: BTreeMap<Option<BrokerId>, Vec<T>> = BTreeMap::new();
    for item in items {
        let leader = image
            .partition(topic_id, index_of(item))
            .and_then(|partition| partition.leader);
        groups.entry(leader).or_default().push(item.clone());
    }
    let broker = |id: Option<BrokerId>| image.broker(id?).map(|broker| &**broker);
    groups
        .into_iter()
        .map(|(leader, items)| (broker(leader), items))
        .collect()
}
