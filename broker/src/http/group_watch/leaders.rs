//! Queries partition leaders for start offsets, end offsets and unread record counts.
//!
//! Each request is bounded in size and time, but the number of requests is not. Leaders that do not
//! respond are listed in the result.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use kuorum_metadata::MetadataImage;
use kuorum_metadata::image::configs::TRANSACTION_STATE;
use kuorum_metadata::rpc::internal::PATH_OFFSETS;
use kuorum_protocol::{BrokerId, Now, Offset, PartitionIndex, Timestamp};
use kuorum_storage::Backlog;
use kuorum_transport::Clock;
use kuorum_transport::coop::yield_now;
use kuorum_transport::http::client::{Client, MIN_REQUEST_TIMEOUT, read_body};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout, timeout_at};

use super::arrivals::Arrivals;
use super::backlogs::{Backlogs, Pending};
use crate::cluster::MetadataCache;
use crate::cluster::peers::post_to;
use crate::replicas::archive::reader::{CONCURRENT_READS, RemoteReader};
use crate::replicas::hosted::Hosted;
use crate::replicas::replica_manager::ReplicaManager;
use kuorum_partition::{Isolation, OffsetQuery, Reader, RemotePart};

/// The base timeout for a request to another broker.
const DEADLINE: Duration = MIN_REQUEST_TIMEOUT;
/// Added to the timeout for each query in the request.
const TIMEOUT_PER_QUERY: Duration = Duration::from_micros(100);
/// How long searches by time wait for the archive.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a request waits for the first unread records in the archive. Those that arrive later
/// are cached for the next request.
const UNREAD_TIMEOUT: Duration = Duration::from_millis(200);
/// Maximum number of queries per request.
const PER_REQUEST: usize = 10_000;
/// Requests in flight to one leader.
const IN_FLIGHT: usize = 4;
/// Maximum size of a response.
const MAX_RESPONSE_BYTES: usize = 8 * 1024 * 1024;
/// Yield to the runtime after this many partitions.
const YIELD_INTERVAL: usize = 64;

/// A query to a partition's leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct OffsetsQuery {
    pub topic: String,
    pub partition: PartitionIndex,
    /// A group's committed offset. If it is set, the leader also counts the unread records from
    /// this offset onwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<Offset>,
    /// If set, the leader also looks up the offset of the first record at or after this timestamp.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Timestamp>,
}

impl OffsetsQuery {
    /// Creates a query for only the start and end offsets.
    pub fn new(topic: &str, partition: PartitionIndex) -> Self {
        Self {
            topic: topic.to_owned(),
            partition,
            next: None,
            time: None,
        }
    }
}

/// A leader's response for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PartitionOffsets {
    pub start: Offset,
    /// The high watermark.
    pub end: Offset,
    /// The number of records from the committed offset in the query onwards. `None` if the leader
    /// did not count them; leaders that run an earlier Kuorum release never do.
    #[serde(default)]
    pub unread: Option<Unread>,
    /// The timestamp of the first unread record. `None` if there is none or it is unknown.
    pub unread_since: Option<Timestamp>,
    /// The offset of the first record at or after the queried timestamp, if any.
    pub at_time: Option<Offset>,
    /// Whether the cluster has used transactions, whose markers take up offsets.
    #[serde(default)]
    pub may_have_markers: bool,
    /// The first unread record is known to have arrived after this time. The requesting broker
    /// fills in this field, not the leader.
    #[serde(skip)]
    pub absent_at: Option<Timestamp>,
}

impl PartitionOffsets {
    /// Returns the time since which the first unread record has been waiting. This is the record's
    /// timestamp, or `absent_at` if that is later.
    pub fn waiting_since(self) -> Option<Timestamp> {
        (self.unread_since).map(|stamped| self.absent_at.map_or(stamped, |at| at.max(stamped)))
    }

    /// Returns how many offsets from `next` on have been deleted, if any. If the log may have
    /// transaction markers, a single deleted offset is ignored. A consumer that has read every
    /// record can still be one offset behind, because the last offset is a marker.
    pub fn deleted_from(self, next: Offset) -> Option<i64> {
        Some(self.start.0 - next.0).filter(|deleted| *deleted > i64::from(self.may_have_markers))
    }

    /// Returns the number of unread records from offset `next` onwards. `next` must be the
    /// committed offset that was sent in the query. If the leader sent no count, estimates it as
    /// the distance to the end offset.
    pub fn unread_from(self, next: Offset) -> Unread {
        let offsets = (self.end.0 - next.max(self.start).0).max(0);
        self.unread.unwrap_or(Unread {
            records: offsets,
            estimated: offsets > 0,
        })
    }

    fn with(self, backlog: Backlog, until: Offset) -> Self {
        Self {
            unread: Some(Unread {
                records: backlog.records(until),
                estimated: !backlog.is_complete(until),
            }),
            unread_since: backlog.first_timestamp(),
            ..self
        }
    }
}

/// The number of records that a `read_committed` consumer has yet to receive from a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Unread {
    pub records: i64,
    /// The count is unfinished, and `records` is an upper bound.
    pub estimated: bool,
}

/// What is left to do for a query after the partition's offsets were read.
struct Unfinished {
    count: Option<Pending>,
    /// Set if the query concerns records that are only in the archive.
    remote: Option<(Arc<Hosted>, RemotePart)>,
}

/// The results of a set of queries.
#[derive(Debug, Default)]
pub(super) struct QueryResults {
    /// One result per query, in order.
    pub places: Vec<Option<PartitionOffsets>>,
    /// Leaders that did not respond.
    pub silent: BTreeSet<BrokerId>,
}

/// Queries partition leaders, including this broker.
#[derive(Debug)]
pub(super) struct Leaders {
    pub me: BrokerId,
    pub clock: Clock,
    pub metadata: Arc<MetadataCache>,
    pub replicas: Arc<ReplicaManager>,
    pub remote: Arc<RemoteReader>,
    pub http: Client,
    pub backlogs: Arc<Backlogs>,
    pub arrivals: Mutex<Arrivals>,
}

impl Leaders {
    /// Sends each distinct query once to its partition's leader.
    pub async fn ask(&self, queries: &[OffsetsQuery]) -> QueryResults {
        let (image, asked_at) = (self.metadata.image(), self.clock.now());
        let mut led: BTreeMap<BrokerId, Vec<&OffsetsQuery>> = BTreeMap::new();
        // Maps each distinct query to the broker that leads its partition, and to its position in
        // the list of queries for that broker.
        let mut slots = HashMap::new();
        let slots: Vec<Option<(BrokerId, usize)>> = queries
            .iter()
            .map(|offsets_query| {
                *slots.entry(offsets_query).or_insert_with(|| {
                    let topic = image.topic(&offsets_query.topic)?;
                    let leader = topic.partition(offsets_query.partition)?.leader?;
                    let theirs = led.entry(leader).or_default();
                    theirs.push(offsets_query);
                    Some((leader, theirs.len() - 1))
                })
            })
            .collect();
        let mut requests = Vec::new();
        for (leader, theirs) in &led {
            let chunks = theirs.chunks(PER_REQUEST);
            let chunks: Vec<_> = chunks.map(|it| self.ask_one(&image, *leader, it)).collect();
            requests.push(stream::iter(chunks).buffered(IN_FLIGHT).collect::<Vec<_>>());
        }
        let replies: BTreeMap<_, _> = led.keys().copied().zip(join_all(requests).await).collect();
        let place = |(leader, at): (BrokerId, usize)| {
            replies[&leader][at / PER_REQUEST].as_ref()?[at % PER_REQUEST]
        };
        let silent = replies.iter().filter(|(_, it)| it.contains(&None));
        let answered = slots.into_iter().zip(queries);
        let places = answered
            .map(|(slot, query)| Some(self.with_arrival(&image, query, place(slot?)?, asked_at)));
        QueryResults {
            places: places.collect(),
            silent: silent.map(|(leader, _)| *leader).collect(),
        }
    }

    /// Records the partition's current end offset, and fills in `place.absent_at` from the end
    /// offsets that were recorded earlier.
    fn with_arrival(
        &self,
        image: &MetadataImage,
        query: &OffsetsQuery,
        mut place: PartitionOffsets,
        asked_at: Now,
    ) -> PartitionOffsets {
        if let Some(topic) = image.topic(&query.topic) {
            let (key, mut arrivals) = ((topic.id, query.partition), self.arrivals.lock());
            arrivals.observe(key, place.end, asked_at.monotonic);
            let absent_at = query.next.and_then(|next| arrivals.absent_at(key, next));
            let ago = absent_at.map(|at| asked_at.monotonic.since(at).as_millis() as i64);
            place.absent_at = ago.map(|millis| Timestamp(asked_at.wall.0 - millis));
        }
        place
    }

    /// Queries one leader. Returns one result per query, or `None` if the request fails.
    async fn ask_one(
        &self,
        image: &MetadataImage,
        leader: BrokerId,
        queries: &[&OffsetsQuery],
    ) -> Option<Vec<Option<PartitionOffsets>>> {
        if leader == self.me {
            return Some(self.answer(queries).await);
        }
        let mut search = Duration::ZERO;
        if queries.iter().any(|it| it.time.is_some()) && image.remote_logs().next().is_some() {
            search = SEARCH_TIMEOUT;
        }
        self.post(image, leader, PATH_OFFSETS, queries, search)
            .await
    }

    /// Sends queries to another broker, and waits `extra` longer than their number warrants.
    pub async fn post<Q: Serialize, A: DeserializeOwned>(
        &self,
        image: &MetadataImage,
        leader: BrokerId,
        path: &str,
        queries: &[Q],
        extra: Duration,
    ) -> Option<Vec<A>> {
        let request = post_to(&self.http, image.broker(leader)?, path).json(queries);
        let exchange = async {
            let answer = request.send().await.ok()?;
            if !answer.status().is_success() {
                return None;
            }
            let body = read_body(answer.into_body(), MAX_RESPONSE_BYTES)
                .await
                .ok()?;
            let places: Vec<_> = serde_json::from_slice(&body).ok()?;
            (places.len() == queries.len()).then_some(places)
        };
        let deadline = DEADLINE + TIMEOUT_PER_QUERY * queries.len() as u32 + extra;
        timeout(deadline, exchange).await.ok()?
    }

    /// Answers queries in order, with `None` for partitions that this broker does not lead.
    pub async fn answer(&self, queries: &[&OffsetsQuery]) -> Vec<Option<PartitionOffsets>> {
        let image = self.metadata.image();
        let mut places = Vec::with_capacity(queries.len());
        let (mut pending, mut awaited, mut tiered) = (Vec::new(), Vec::new(), Vec::new());
        for some in queries.chunks(YIELD_INTERVAL) {
            for offsets_query in some {
                let Some((place, rest)) = self.place(&image, offsets_query) else {
                    places.push(None);
                    continue;
                };
                tiered.extend(rest.remote.map(|it| (places.len(), it)));
                if let Some(count) = rest.count {
                    awaited.push((places.len(), count.key, count.until));
                    pending.push(count);
                }
                places.push(Some(place));
            }
            yield_now().await;
        }
        self.backlogs.count(pending, &self.clock).await;
        for (at, key, until) in awaited {
            if let Some(backlog) = self.backlogs.get(&key) {
                places[at] = places[at].map(|place| place.with(backlog, until));
            }
        }
        let began = Instant::now();
        let searches = stream::iter(tiered).map(|(at, (hosted, part))| {
            let (query, place) = (queries[at], places[at]);
            async move {
                (
                    at,
                    self.add_remote(query, place, &hosted, &part, began).await,
                )
            }
        });
        let found: Vec<_> = searches.buffer_unordered(CONCURRENT_READS).collect().await;
        for (at, place) in found {
            places[at] = place;
        }
        places
    }

    /// Extends the local log's answer to the records in the archive. Unread ones are not downloaded
    /// to be counted: each offset from the first of them on counts as a record.
    async fn add_remote(
        &self,
        query: &OffsetsQuery,
        place: Option<PartitionOffsets>,
        hosted: &Arc<Hosted>,
        part: &RemotePart,
        began: Instant,
    ) -> Option<PartitionOffsets> {
        let mut place = place?;
        if let Some(time) = query.time {
            let found = self.remote.offset_at(hosted, time, began + SEARCH_TIMEOUT);
            place.at_time = found.await.ok()?;
        }
        if let Some(next) = query.next.filter(|it| *it < part.end) {
            let next = next.max(part.start);
            let search = self.remote.first_unread(hosted, part, next);
            let found = timeout_at(began + UNREAD_TIMEOUT, search).await;
            let (first, since) = found.ok().and_then(Result::ok).unwrap_or((next, None));
            if let Some(unread) = place.unread.as_mut().filter(|_| first < part.end) {
                unread.records += part.end.0 - first.0;
                unread.estimated = true;
                place.unread_since = since.or(place.unread_since);
            }
        }
        Some(place)
    }

    /// Answers an offsets query for one partition as far as that is possible without scanning the
    /// log or reading the archive.
    fn place(
        &self,
        image: &MetadataImage,
        offsets_query: &OffsetsQuery,
    ) -> Option<(PartitionOffsets, Unfinished)> {
        let topic = image.topic(&offsets_query.topic)?;
        let hosted = self.replicas.get(topic.id, offsets_query.partition)?;
        if hosted.hangs() {
            return None;
        }
        let reader = Reader::Consumer {
            isolation: Isolation::ReadUncommitted,
        };
        hosted.with(|partition, fx| {
            let mut find = |query| partition.list_offset(query, None, reader, fx);
            let start = find(OffsetQuery::Earliest).ok()??.offset;
            let end = find(OffsetQuery::Latest).ok()??;
            let at_time = match offsets_query.time {
                Some(time) => find(OffsetQuery::At(time)).ok()?.map(|found| found.offset),
                None => None,
            };
            let place = PartitionOffsets {
                start,
                end: end.offset,
                unread: None,
                unread_since: None,
                at_time,
                may_have_markers: image.topic(TRANSACTION_STATE).is_some(),
                absent_at: None,
            };
            let remote = partition.remote_part().filter(|part| {
                offsets_query.time.is_some() || offsets_query.next.is_some_and(|it| it < part.end)
            });
            let remote = remote.map(|part| (Arc::clone(&hosted), part));
            let Some(next) = offsets_query.next else {
                return Some((
                    place,
                    Unfinished {
                        count: None,
                        remote,
                    },
                ));
            };
            let key = (hosted.key(), end.leader_epoch, next);
            let until = partition.last_stable_offset();
            let backlog = partition.log().backlog(next, self.backlogs.get(&key));
            if next < until {
                self.backlogs.put(key, backlog, self.clock.now().monotonic);
            }
            let count = (!backlog.is_complete(until)).then(|| Pending {
                hosted: Arc::clone(&hosted),
                key,
                backlog,
                until,
            });
            Some((place.with(backlog, until), Unfinished { count, remote }))
        })
    }
}
