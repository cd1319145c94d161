//! Queries brokers for runtime state that is not in the metadata.
//!
//! Queries send one request per broker, by default with a one-second timeout. Results may be
//! partial and list the brokers that did not respond.

mod archive_check;
mod archive_points;
mod audit;
mod coordinated;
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
use kuorum_protocol::{BrokerId, Monotonic, PartitionIndex, Timestamp, TopicId};
use kuorum_transport::Clock;
use kuorum_transport::http::client::{Client, RequestBuilder, read_body};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;

pub use coordinated::{Coordinated, Merged};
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
/// Maximum number of cached partition reports, each of which is the state of one partition as its
/// leader last reported it. The cache lets the admin API show the last known state of a partition
/// that has no leader.
const MAX_CACHED_REPORTS: usize = 20_000;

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
                Some(image) => self.fetch_reports(image, Some(&topic.name)).await,
                None => None,
            };
            (broker, indexes, result)
        });
        for (broker, indexes, result) in join_all(requests).await {
            let Some(result) = result else {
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
        if cache.len() > MAX_CACHED_REPORTS {
            cache.retain(|(topic_id, _), _| image.topic_by_id(*topic_id).is_some());
        }
        for index in partitions {
            match survey.reports.get(index) {
                Some((report, _)) if cache.len() <= MAX_CACHED_REPORTS => {
                    let report = report.clone();
                    cache.insert((topic_id, *index), CachedReport { report, at });
                }
                Some(_) => {}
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
        self.filter_reports(image, |report| report.damaged_offset)
    }

    /// Returns the partitions whose current leader's latest report says that record timestamps
    /// appear to be in a unit other than milliseconds.
    pub fn wrong_unit_timestamps(
        &self,
        image: &MetadataImage,
    ) -> Vec<(TopicId, PartitionIndex, Timestamp)> {
        let odd = |time: &Timestamp| time.wrong_unit().is_some();
        self.filter_reports(image, |report| report.latest_timestamp.filter(odd))
    }

    fn filter_reports<T>(
        &self,
        image: &MetadataImage,
        wanted: impl Fn(&PartitionReport) -> Option<T>,
    ) -> Vec<(TopicId, PartitionIndex, T)> {
        let cache = self.cache.lock();
        let found = cache.iter().filter_map(|((topic_id, index), known)| {
            let found = wanted(&known.report)?;
            let now = image.partition(*topic_id, *index)?;
            let is_leader = now.leader.is_some() && now.leader_epoch.0 == known.report.leader_epoch;
            is_leader.then_some((*topic_id, *index, found))
        });
        found.collect()
    }

    /// Refreshes the cache from all unfenced brokers, so that reports are available if a partition
    /// loses its leader.
    pub async fn refresh_reports(&self, image: &MetadataImage) {
        let brokers = image.brokers().filter(|broker| !broker.fenced);
        let requests = brokers.map(|broker| self.fetch_reports(broker, None));
        let results = join_all(requests).await;
        let at = self.clock.now().monotonic;
        let mut cache = self.cache.lock();
        cache.retain(|(topic_id, index), _| image.partition(*topic_id, *index).is_some());
        for report in results.into_iter().flatten().flatten() {
            let Some(topic) = image.topic(&report.topic) else {
                continue;
            };
            let key = (topic.id, report.partition);
            let older = cache
                .get(&key)
                .is_some_and(|known| known.report.leader_epoch > report.leader_epoch);
            if !older && (cache.len() < MAX_CACHED_REPORTS || cache.contains_key(&key)) {
                cache.insert(key, CachedReport { report, at });
            }
        }
    }

    /// Fetches a broker's partition reports for one topic, or for all partitions it leads.
    async fn fetch_reports(
        &self,
        broker: &BrokerImage,
        topic: Option<&str>,
    ) -> Option<Vec<PartitionReport>> {
        let query = PartitionsQuery {
            topic: topic.map(str::to_owned),
        };
        self.fetch_json(self.client.get(broker, PATH_PARTITIONS).query(&query))
            .await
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
