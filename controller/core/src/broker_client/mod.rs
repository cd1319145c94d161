//! Queries brokers for runtime state that is not in the metadata.
//!
//! Queries send one request per broker, by default with a one-second timeout. Results may be
//! partial and list the brokers that did not respond.

mod archive_check;
mod archive_points;
mod audit;
mod coordinated;
mod exceptions;
mod groups;
mod hanging;
mod health;
mod http;
mod inspection;
mod inventory;
mod listeners;
mod mirror_sync;
mod mirrors;
mod produce;
mod salvage;
mod scrub;
mod transactions;
mod usage;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use bytes::Bytes;
use futures_util::future::join_all;
use kuorum_metadata::rpc::internal::{
    EpochReport, EpochsQuery, PATH_EPOCHS, PATH_PARTITIONS, PartitionReport, PartitionsQuery,
};
use kuorum_metadata::{BrokerImage, MetadataImage};
use kuorum_protocol::{BrokerId, Monotonic, PartitionIndex, TopicId};
use kuorum_transport::Clock;
use kuorum_transport::http::client::{Client, RequestBuilder, read_body};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;

pub use coordinated::{Coordinated, Merged};
pub use exceptions::Exceptions;
pub use hanging::Hanging;
pub use health::{BrokerReport, HealthReports};
pub use mirrors::{MirrorReports, current_mirror_reports};
pub use produce::ProduceConnection;
pub use salvage::{LocatedItem, SalvageSurvey, history_of};

/// The default timeout for a request to a broker. It allows time to connect to a distant broker,
/// and for that broker to wait up to 800 ms for other brokers.
const TIMEOUT: Duration = Duration::from_millis(1500);
/// Maximum response size.
const MAX_RESPONSE_BYTES: usize = 8 * 1024 * 1024;
/// How many partition reports one request asks for.
const REPORTS_PER_PAGE: usize = 5_000;
/// The size limit for a page of partition reports. Older brokers return all of them in one page.
const MAX_PAGE_BYTES: usize = 64 * 1024 * 1024;

/// The reports gathered from partition leaders.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    /// Each partition's state as reported by its leader. If a partition has no leader, this is the
    /// cached report of its last leader, and the duration is that report's age. For a fresh report
    /// the duration is `None`.
    pub reports: BTreeMap<PartitionIndex, (PartitionReport, Option<Duration>)>,
    /// The brokers that did not respond.
    pub unreachable: BTreeSet<BrokerId>,
}

/// The state of each partition of the metadata as its leader last reported it. The cache lets the
/// admin API show the last known state of a partition that has no leader.
type ReportCache = HashMap<(TopicId, PartitionIndex), CachedReport>;

/// The last report from a partition's leader.
#[derive(Clone, Debug, PartialEq)]
pub struct CachedReport {
    pub report: PartitionReport,
    /// When the report was received.
    pub at: Monotonic,
}

/// The result of a broker request.
pub(crate) enum QueryResult<T> {
    Found(T),
    /// The broker does not have the resource.
    NotFound,
    /// The request timed out or failed.
    Failed,
}

impl<T> QueryResult<T> {
    fn found(self) -> Option<T> {
        match self {
            Self::Found(found) => Some(found),
            Self::NotFound | Self::Failed => None,
        }
    }
}

/// A client for querying brokers. Clones share the report cache.
#[derive(Clone, Debug)]
pub struct BrokerClient {
    client: http::BrokerHttp,
    clock: Clock,
    cache: Arc<Mutex<ReportCache>>,
    usage: Arc<Mutex<Option<usage::CachedUsage>>>,
    whole_records: Arc<Semaphore>,
}

impl BrokerClient {
    /// Creates a client with an empty cache.
    pub fn new(client: Client, clock: Clock) -> Self {
        Self {
            client: http::BrokerHttp::new(client),
            clock,
            cache: Arc::default(),
            usage: Arc::default(),
            whole_records: Arc::new(Semaphore::new(inspection::WHOLE_RECORDS)),
        }
    }

    /// Fetches the current state of some partitions of one topic from their leaders.
    pub async fn survey(
        &self,
        image: &MetadataImage,
        topic_id: TopicId,
        partitions: &[PartitionIndex],
    ) -> Survey {
        let mut survey = Survey::default();
        let Some(topic) = image.topic_by_id(topic_id) else {
            return survey;
        };
        let mut led: BTreeMap<BrokerId, BTreeSet<PartitionIndex>> = BTreeMap::new();
        for index in partitions {
            if let Some(leader) = topic
                .partition(*index)
                .and_then(|partition| partition.leader)
            {
                led.entry(leader).or_default().insert(*index);
            }
        }
        let requests = led.into_iter().map(|(broker, indexes)| async move {
            let result = match image.broker(broker) {
                Some(image) => {
                    let query = PartitionsQuery {
                        topic: Some(topic.name.clone()),
                        ..PartitionsQuery::default()
                    };
                    self.fetch_reports(image, query).await
                }
                None => QueryResult::Failed,
            };
            (broker, indexes, result)
        });
        for (broker, indexes, result) in join_all(requests).await {
            let QueryResult::Found(result) = result else {
                survey.unreachable.insert(broker);
                continue;
            };
            for report in result
                .into_iter()
                .filter(|report| indexes.contains(&report.partition))
            {
                survey.reports.insert(report.partition, (report, None));
            }
        }
        self.update_cache(topic_id, partitions, image, &mut survey);
        survey
    }

    /// Caches the partition reports that leaders have just returned in `survey`. For each partition
    /// without a leader, adds the cached report of its last leader to `survey`.
    fn update_cache(
        &self,
        topic_id: TopicId,
        partitions: &[PartitionIndex],
        image: &MetadataImage,
        survey: &mut Survey,
    ) {
        let at = self.clock.now().monotonic;
        let mut cache = self.cache.lock();
        // Forget deleted topics before the cache has to grow.
        if cache.len() + partitions.len() > cache.capacity() {
            cache.retain(|(topic_id, _), _| image.topic_by_id(*topic_id).is_some());
        }
        for index in partitions {
            match survey.reports.get(index) {
                Some((report, _)) => {
                    let report = report.clone();
                    cache.insert((topic_id, *index), CachedReport { report, at });
                }
                None => {
                    let leaderless = image
                        .partition(topic_id, *index)
                        .is_some_and(|p| p.leader.is_none());
                    if leaderless && let Some(last) = cache.get(&(topic_id, *index)) {
                        let age = at.since(last.at);
                        let cached = (last.report.clone(), Some(age));
                        survey.reports.insert(*index, cached);
                    }
                }
            }
        }
    }

    /// Asks a partition's leader at which offsets the leader epochs begin.
    pub async fn epochs(
        &self,
        leader: &BrokerImage,
        topic: &str,
        partition: PartitionIndex,
    ) -> Option<EpochReport> {
        let query = EpochsQuery {
            topic: topic.to_owned(),
            partition,
        };
        self.fetch_json(self.client.get(leader, PATH_EPOCHS).query(&query))
            .await
    }

    /// Returns the cached report of a partition's most recent leader, if any.
    pub fn last_known(&self, topic_id: TopicId, index: PartitionIndex) -> Option<CachedReport> {
        self.cache.lock().get(&(topic_id, index)).cloned()
    }

    /// Returns the partitions whose current leader last reported log corruption, with the offset.
    pub fn damaged(&self, image: &MetadataImage) -> Vec<(TopicId, PartitionIndex, i64)> {
        let cache = self.cache.lock();
        let found = cache.iter().filter_map(|((topic_id, index), known)| {
            let offset = known.report.damaged_offset?;
            is_current(image, *topic_id, &known.report).then_some((*topic_id, *index, offset))
        });
        found.collect()
    }

    /// Refreshes the cache from all unfenced brokers, so that reports are available if a partition
    /// loses its leader.
    pub async fn refresh_reports(&self, image: &MetadataImage) {
        let brokers = image.brokers().filter(|broker| !broker.fenced);
        let requests = brokers.map(|broker| self.fetch_reports(broker, PartitionsQuery::default()));
        let results = join_all(requests).await;
        let at = self.clock.now().monotonic;
        let mut cache = self.cache.lock();
        cache.retain(|(topic_id, index), _| image.partition(*topic_id, *index).is_some());
        for report in results.into_iter().filter_map(QueryResult::found).flatten() {
            let Some(topic) = image.topic(&report.topic) else {
                continue;
            };
            let key = (topic.id, report.partition);
            let older = cache
                .get(&key)
                .is_some_and(|known| known.report.leader_epoch > report.leader_epoch);
            if !older {
                cache.insert(key, CachedReport { report, at });
            }
        }
    }

    /// Fetches all pages of the partition reports that `query` selects.
    async fn fetch_reports(
        &self,
        broker: &BrokerImage,
        mut query: PartitionsQuery,
    ) -> QueryResult<Vec<PartitionReport>> {
        query.limit = Some(REPORTS_PER_PAGE);
        let mut reports = Vec::new();
        loop {
            let request = self.client.get(broker, PATH_PARTITIONS).query(&query);
            let bytes = match self.send_limited(request, TIMEOUT, MAX_PAGE_BYTES).await {
                QueryResult::Found(bytes) => bytes,
                QueryResult::NotFound => return QueryResult::NotFound,
                QueryResult::Failed => return QueryResult::Failed,
            };
            let Ok(mut page) = serde_json::from_slice::<Vec<PartitionReport>>(&bytes) else {
                return QueryResult::Failed;
            };
            // An older broker ignores the position and the limit, and returns everything again.
            page.retain(|report| query.selects(&report.topic, report.partition));
            let last = page.last().filter(|_| page.len() == REPORTS_PER_PAGE);
            let next = last.map(|report| (report.topic.clone(), report.partition));
            reports.extend(page);
            match next {
                Some(next) => (query.after_topic, query.after_partition) = next,
                None => return QueryResult::Found(reports),
            }
        }
    }

    async fn fetch_json<T: DeserializeOwned>(&self, request: RequestBuilder) -> Option<T> {
        self.fetch_within(request, TIMEOUT).await
    }

    async fn fetch_within<T: DeserializeOwned>(
        &self,
        request: RequestBuilder,
        timeout: Duration,
    ) -> Option<T> {
        match self.send(request, timeout).await {
            QueryResult::Found(bytes) => serde_json::from_slice(&bytes).ok(),
            QueryResult::NotFound | QueryResult::Failed => None,
        }
    }

    /// Sends one request to each broker. An empty response body is parsed as JSON `null`.
    async fn send_to_each<T: DeserializeOwned>(
        &self,
        brokers: impl Iterator<Item = &Arc<BrokerImage>>,
        build: impl Fn(&BrokerImage) -> RequestBuilder,
    ) -> Vec<(BrokerId, QueryResult<T>)> {
        let requests = brokers.map(|broker| {
            let request = build(broker);
            async move {
                let result = match self.send(request, TIMEOUT).await {
                    QueryResult::Found(bytes) => {
                        let bytes: &[u8] = if bytes.is_empty() { b"null" } else { &bytes };
                        serde_json::from_slice(bytes)
                            .map_or(QueryResult::Failed, QueryResult::Found)
                    }
                    QueryResult::NotFound => QueryResult::NotFound,
                    QueryResult::Failed => QueryResult::Failed,
                };
                (broker.id, result)
            }
        });
        join_all(requests).await
    }

    async fn send(&self, request: RequestBuilder, timeout: Duration) -> QueryResult<Bytes> {
        self.send_limited(request, timeout, MAX_RESPONSE_BYTES)
            .await
    }

    async fn send_limited(
        &self,
        request: RequestBuilder,
        timeout: Duration,
        max_bytes: usize,
    ) -> QueryResult<Bytes> {
        let exchange = async {
            let Ok(response) = request.send().await else {
                return QueryResult::Failed;
            };
            if response.status() == StatusCode::NOT_FOUND {
                return QueryResult::NotFound;
            }
            if !response.status().is_success() {
                return QueryResult::Failed;
            }
            let body = read_body(response.into_body(), max_bytes).await;
            body.map_or(QueryResult::Failed, QueryResult::Found)
        };
        tokio::select! {
            result = exchange => result,
            () = self.clock.sleep(timeout) => QueryResult::Failed,
        }
    }
}

/// Whether `report` comes from the partition's current leader.
fn is_current(image: &MetadataImage, topic_id: TopicId, report: &PartitionReport) -> bool {
    let partition = image.partition(topic_id, report.partition);
    partition.is_some_and(|now| now.leader.is_some() && now.leader_epoch.0 == report.leader_epoch)
}
