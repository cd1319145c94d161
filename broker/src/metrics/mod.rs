//! Broker metrics, named to match existing Kafka dashboards.
//!
//! Counting costs one atomic addition, and values that need a lookup are computed at scrape time.
//!
//! Invariant: no histogram has a topic or partition label, and per-partition series are served on a
//! separate page ([`partitions`]).

pub mod clients;
mod groups;
pub mod listeners;
pub mod partitions;
pub mod traffic;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use kuorum_coordinator::transaction::State;
use kuorum_metadata::PartitionImage;
use kuorum_metadata::image::MetadataImage;
use kuorum_protocol::BrokerId;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_transport::metrics::MetricsFormat;
use kuorum_transport::process::Process;
use kuorum_transport::{Instant, Outcome};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;

use crate::context::Rooms;
use crate::handlers::TABLE;

use clients::Clients;
use groups::GroupCounts;
use listeners::Listeners;
use traffic::Topics;

/// The label of per-request series.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct RequestLabel {
    request: &'static str,
}

/// The labels of error series: the request type and the error name.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct ErrorLabel {
    request: &'static str,
    error: &'static str,
}

/// A single label with a static name and value.
type Label = [(&'static str, &'static str); 1];

/// As in Kafka, a transaction counts as late once it exceeds the maximum transaction timeout by
/// this much.
const LATE: Duration = Duration::from_secs(5 * 60);

/// The error label for a request that closed the connection instead of getting a response.
const CLOSED: &str = "CONNECTION_CLOSED";

/// Counts the error codes in the responses of one API.
#[derive(Clone, Debug)]
pub struct ErrorCounts {
    errors: Family<ErrorLabel, Counter>,
    request: &'static str,
}

impl ErrorCounts {
    /// Counts one error code. This costs a map lookup, which is acceptable because errors are rare.
    pub fn count(&self, code: i16) {
        self.count_named(ErrorCode::from(code).name());
    }

    fn count_named(&self, error: &'static str) {
        let request = self.request;
        self.errors
            .get_or_create(&ErrorLabel { request, error })
            .inc();
    }
}

/// All of a broker's metrics.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    requests: Vec<RequestMetrics>,
    gauges: Gauges,

    /// Clients by their software.
    pub clients: Arc<Clients>,
    /// Connections by listener, and their limits.
    pub listeners: Listeners,
    /// Client traffic by topic, served by [`partitions`].
    pub topics: Topics,

    pub connections: Gauge,
    pub connections_created: Counter,
    pub bytes_in: Counter,
    pub bytes_out: Counter,
    pub messages_in: Counter,
    pub replication_bytes_in: Counter,
    pub replication_bytes_out: Counter,
    pub produce_requests: Counter,
    pub failed_produce_requests: Counter,
    pub fetch_requests: Counter,
    pub failed_fetch_requests: Counter,
    pub isr_shrinks: Counter,
    pub isr_expands: Counter,
    pub failed_isr_updates: Counter,
    pub reassignment_bytes_in: Counter,
    pub flush_seconds: Histogram,
    pub events_dropped: Counter,
    pub transaction_timeouts: Counter,
    /// Exported without the `_total` suffix, to match Kafka's metric name.
    pub rebalances: Counter,
}

/// The metrics of one API.
#[derive(Clone, Debug)]
pub struct RequestMetrics {
    total: Counter,
    bytes: Counter,
    errors: ErrorCounts,
    seconds: Histogram,
}

/// Values that are computed at each scrape.
#[derive(Debug, Default)]
struct Gauges {
    partitions: Gauge,
    leaders: Gauge,
    under_replicated: Gauge,
    under_min_isr: Gauge,
    at_min_isr: Gauge,
    offline_replicas: Gauge,
    preferred_imbalance: Gauge,
    fetch_sessions: Gauge,
    fetch_session_evictions: Gauge,
    fetch_memory: Gauge,
    metadata_offset: Gauge,
    /// Chaos tests compare this between processes. Too expensive to compute in production scrapes.
    #[cfg(feature = "chaos")]
    metadata_digest: Gauge,
    unfenced: Gauge,
    offline_directories: Gauge,
    isr_shrinks: Gauge,
    isr_expands: Gauge,
    max_lag: Gauge,
    followers_max_lag: Gauge,
    log_bytes: Gauge,
    producer_ids: Gauge,
    purgatory: Family<Label, Gauge>,
    resident_bytes: Gauge<i64, AtomicI64>,
    virtual_bytes: Gauge<i64, AtomicI64>,
    cpu_seconds: Counter<f64, AtomicU64>,
    start_seconds: Gauge<f64, AtomicU64>,
    open_files: Gauge,
    max_files: Gauge,
    threads: Gauge,
    late_transactions: Gauge,
    transactions: Family<Label, Gauge>,
    groups: GroupCounts,
}

impl RequestMetrics {
    /// Records a decoded request of `size` bytes.
    pub fn began(&self, size: usize) {
        self.total.inc();
        self.bytes.inc_by(size as u64);
    }

    /// Records a completed request. The latency includes any time spent waiting.
    pub fn ended(&self, began: Instant, outcome: &Outcome) {
        self.seconds.observe(began.elapsed().as_secs_f64());
        if matches!(outcome, Outcome::Close(_)) {
            self.errors.count_named(CLOSED);
        }
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

impl Metrics {
    /// Creates and registers all metrics.
    pub fn new() -> Self {
        let mut registry = Registry::default();
        let requests = request_metrics(&mut registry);
        let gauges = Gauges::default();
        gauges.register(&mut registry);
        registry.register(
            "kuorum_build",
            "The software",
            Info::new([("version", env!("CARGO_PKG_VERSION"))]),
        );
        let mut counter = |name: &str, help: &str| {
            let counter = Counter::default();
            registry.register(name, help, counter.clone());
            counter
        };
        const TOPICS: &str = "kafka_server_brokertopicmetrics";
        let mut topics = |name: &str, help: &str| counter(&format!("{TOPICS}_{name}"), help);
        let bytes_in = topics("bytesin", "Bytes produced by clients");
        let bytes_out = topics("bytesout", "Bytes fetched by consumers");
        let messages_in = topics("messagesin", "Records produced by clients");
        let replication_bytes_in = topics("replicationbytesin", "Bytes fetched from leaders");
        let replication_bytes_out = topics("replicationbytesout", "Bytes fetched by followers");
        let produce_requests = topics("totalproducerequests", "Produce requests");
        let failed_produce_requests = topics(
            "failedproducerequests",
            "Partitions that did not take their batch",
        );
        let fetch_requests = topics("totalfetchrequests", "Fetch requests");
        let failed_fetch_requests =
            topics("failedfetchrequests", "Partitions that could not be read");
        let reassignment_bytes_in = topics(
            "reassignmentbytesin",
            "Bytes fetched from leaders for replicas that a reassignment brings here",
        );
        let isr_shrinks = counter(
            "kafka_server_replicamanager_isrshrinks",
            "In-sync sets made smaller",
        );
        let isr_expands = counter(
            "kafka_server_replicamanager_isrexpands",
            "In-sync sets made larger",
        );
        let failed_isr_updates = counter(
            "kafka_server_replicamanager_failedisrupdates",
            "Changes of in-sync sets that were proposed and not decided so",
        );
        let events_dropped = counter(
            "kuorum_broker_events_dropped",
            "Events that the controllers were never told, because too many waited",
        );
        let transaction_timeouts = counter(
            "kuorum_broker_transaction_timeouts",
            "Transactions coordinated here that were aborted because their producers did not end them in time",
        );
        let connections_created = counter(
            "kafka_server_socketservermetrics_connection_creation",
            "Connections accepted",
        );
        let connections = Gauge::default();
        registry.register(
            "kafka_server_socketservermetrics_connection_count",
            "Open connections",
            connections.clone(),
        );
        let clients = Arc::new(Clients::default());
        registry.register(
            "kafka_server_socketservermetrics_connections",
            "Open connections of clients, by the software that they say they are",
            clients.shown(),
        );
        let listeners = Listeners::new(&mut registry);
        let flush_seconds = Histogram::new(times());
        registry.register(
            "kafka_log_logflushstats_logflushtime_seconds",
            "One flush of one log; how many there were is its count",
            flush_seconds.clone(),
        );
        Self {
            registry,
            requests,
            gauges,
            clients,
            listeners,
            topics: Topics::default(),
            connections,
            connections_created,
            bytes_in,
            bytes_out,
            messages_in,
            replication_bytes_in,
            replication_bytes_out,
            produce_requests,
            failed_produce_requests,
            fetch_requests,
            failed_fetch_requests,
            isr_shrinks,
            isr_expands,
            failed_isr_updates,
            reassignment_bytes_in,
            flush_seconds,
            events_dropped,
            transaction_timeouts,
            rebalances: Counter::default(),
        }
    }

    /// Returns the metrics for the API at index `place` of the API table.
    pub fn request(&self, place: usize) -> &RequestMetrics {
        &self.requests[place]
    }

    /// Returns the error counter for the API at index `place` of the API table.
    pub fn errors(&self, place: usize) -> ErrorCounts {
        self.requests[place].errors.clone()
    }

    /// Encodes all metrics except the per-partition ones for Prometheus.
    pub fn scrape(&self, rooms: &Rooms, format: MetricsFormat) -> String {
        self.gauges.look(rooms);
        let copy = |from: &Counter, to: &Gauge| to.set(from.get().cast_signed());
        copy(&self.isr_shrinks, &self.gauges.isr_shrinks);
        copy(&self.isr_expands, &self.gauges.isr_expands);
        let groups = &self.gauges.groups;
        groups.look(&rooms.coordinators, &self.rebalances);
        format.encode(&self.registry)
    }
}

/// Returns the latency buckets, in seconds: 100 µs to 53 s.
fn times() -> impl Iterator<Item = f64> {
    exponential_buckets(0.0001, 3.0, 13)
}

fn request_metrics(registry: &mut Registry) -> Vec<RequestMetrics> {
    let total = Family::<RequestLabel, Counter>::default();
    let bytes = Family::<RequestLabel, Counter>::default();
    let errors = Family::<ErrorLabel, Counter>::default();
    let buckets = || Histogram::new(times());
    let seconds = Family::<RequestLabel, Histogram>::new_with_constructor(buckets);
    const NAME: &str = "kafka_network_requestmetrics";
    registry.register(format!("{NAME}_requests"), "Requests", total.clone());
    registry.register(
        format!("{NAME}_requestbytes"),
        "Bytes of requests",
        bytes.clone(),
    );
    registry.register(
        format!("{NAME}_errors"),
        "Error codes in answers, each partition's counted, and connections closed instead of an answer",
        errors.clone(),
    );
    registry.register(
        format!("{NAME}_totaltime_seconds"),
        "From the last byte of a request until its answer is ready",
        seconds.clone(),
    );
    TABLE
        .iter()
        .map(|row| {
            let label = RequestLabel {
                request: row.api.name(),
            };
            RequestMetrics {
                total: total.get_or_create(&label).clone(),
                bytes: bytes.get_or_create(&label).clone(),
                errors: ErrorCounts {
                    errors: errors.clone(),
                    request: label.request,
                },
                seconds: seconds.get_or_create(&label).clone(),
            }
        })
        .collect()
}

impl Gauges {
    fn register(&self, registry: &mut Registry) {
        const REPLICAS: &str = "kafka_server_replicamanager";
        let rows: [(String, &str, &Gauge); 23] = [
            (
                format!("{REPLICAS}_partitioncount"),
                "Replicas on this broker",
                &self.partitions,
            ),
            (
                format!("{REPLICAS}_leadercount"),
                "Partitions led by this broker",
                &self.leaders,
            ),
            (
                format!("{REPLICAS}_underreplicatedpartitions"),
                "Partitions led here whose replicas are not all in sync",
                &self.under_replicated,
            ),
            (
                format!("{REPLICAS}_underminisrpartitioncount"),
                "Partitions led here with fewer in sync than acks=all needs",
                &self.under_min_isr,
            ),
            (
                format!("{REPLICAS}_atminisrpartitioncount"),
                "Partitions led here with exactly as many in sync as acks=all needs",
                &self.at_min_isr,
            ),
            (
                format!("{REPLICAS}_offlinereplicacount"),
                "Replicas on this broker of partitions nobody leads",
                &self.offline_replicas,
            ),
            (
                format!("{REPLICAS}_preferredreplicaimbalancecount"),
                "Partitions whose first replica is here and does not lead",
                &self.preferred_imbalance,
            ),
            (
                format!("{REPLICAS}_partitionswithlatetransactionscount"),
                "Partitions led here with a transaction that should have ended long ago",
                &self.late_transactions,
            ),
            (
                "kafka_server_fetchsessioncache_numincrementalfetchsessions".to_owned(),
                "Fetch sessions",
                &self.fetch_sessions,
            ),
            (
                "kafka_server_fetchsessioncache_incrementalfetchsessionevictions".to_owned(),
                "Fetch sessions that had to make room",
                &self.fetch_session_evictions,
            ),
            (
                "kuorum_broker_fetch_memory_bytes".to_owned(),
                "What consumers have been answered and not taken yet",
                &self.fetch_memory,
            ),
            (
                "kafka_server_brokermetadatametrics_last_applied_record_offset".to_owned(),
                "How far this broker has followed the metadata log",
                &self.metadata_offset,
            ),
            (
                "kuorum_broker_in_service".to_owned(),
                "1 while the controllers let this broker serve",
                &self.unfenced,
            ),
            (
                "kafka_log_logmanager_offlinelogdirectorycount".to_owned(),
                "Log directories that have failed",
                &self.offline_directories,
            ),
            (
                format!("{REPLICAS}_isrshrinkspersec"),
                "In-sync sets made smaller since the start, as some boards call it",
                &self.isr_shrinks,
            ),
            (
                format!("{REPLICAS}_isrexpandspersec"),
                "In-sync sets made larger since the start, as some boards call it",
                &self.isr_expands,
            ),
            (
                "kafka_server_replicafetchermanager_maxlag".to_owned(),
                "Records that the replica furthest behind here lacks of what its leader last called committed",
                &self.max_lag,
            ),
            (
                "kuorum_broker_followers_maxlag".to_owned(),
                "Records that the follower furthest behind lacks of a log led here",
                &self.followers_max_lag,
            ),
            (
                "kuorum_broker_log_size_bytes".to_owned(),
                "Bytes of all logs here",
                &self.log_bytes,
            ),
            (
                format!("{REPLICAS}_produceridcount"),
                "Idempotent producers that the logs here know, each log's counted",
                &self.producer_ids,
            ),
            (
                "process_max_fds".to_owned(),
                "How many file descriptors may be open",
                &self.max_files,
            ),
            (
                "process_open_fds".to_owned(),
                "Open file descriptors",
                &self.open_files,
            ),
            ("process_threads".to_owned(), "Threads", &self.threads),
        ];
        for (name, help, gauge) in rows {
            registry.register(name, help, gauge.clone());
        }
        self.groups.register(registry);
        #[cfg(feature = "chaos")]
        registry.register(
            "kuorum_metadata_digest",
            "All of the metadata as one number",
            self.metadata_digest.clone(),
        );
        registry.register(
            "process_resident_memory_bytes",
            "Memory in use",
            self.resident_bytes.clone(),
        );
        registry.register(
            "kafka_server_delayedoperationpurgatory_purgatorysize",
            "Requests that wait: produces for the high watermark, fetches for records",
            self.purgatory.clone(),
        );
        registry.register(
            "kuorum_broker_transactions",
            "Transactional ids coordinated here, by how their last transaction stands",
            self.transactions.clone(),
        );
        registry.register(
            "process_virtual_memory_bytes",
            "Addresses in use",
            self.virtual_bytes.clone(),
        );
        registry.register(
            "process_start_time_seconds",
            "When the process began, since 1970",
            self.start_seconds.clone(),
        );
        registry.register(
            "process_cpu_seconds",
            "Processor time used",
            self.cpu_seconds.clone(),
        );
    }

    fn look(&self, rooms: &Rooms) {
        let image = rooms.metadata.image();
        self.look_at_partitions(&image, rooms.membership.id);
        self.look_at_logs(rooms);
        self.look_at_transactions(rooms);
        let (sessions, evictions) = rooms.sessions.counts();
        self.fetch_sessions.set(sessions as i64);
        self.fetch_session_evictions.set(evictions as i64);
        self.fetch_memory.set(rooms.fetch_memory.used() as i64);
        self.metadata_offset.set(image.offset());
        #[cfg(feature = "chaos")]
        self.metadata_digest.set(image.digest().cast_signed());
        self.unfenced.set(i64::from(rooms.membership.is_unfenced()));
        self.offline_directories
            .set(rooms.membership.offline_directories().len() as i64);
        self.look_at_process();
    }

    fn look_at_partitions(&self, image: &MetadataImage, me: BrokerId) {
        let [
            mut here,
            mut led,
            mut under_replicated,
            mut under_min,
            mut at_min,
        ] = [0; 5];
        let [mut offline, mut imbalanced] = [0; 2];
        for topic in image.topics() {
            let mut min_isr = None;
            for partition in topic.partitions.values() {
                if !partition.replicas.contains(&me) {
                    continue;
                }
                here += 1;
                offline += i64::from(partition.leader.is_none());
                let is_leader = partition.leader == Some(me);
                imbalanced += i64::from(partition.preferred_leader() == Some(me) && !is_leader);
                if !is_leader {
                    continue;
                }
                led += 1;
                let min_isr =
                    *min_isr.get_or_insert_with(|| image.min_insync_replicas(&topic.name));
                let standing = Standing::of(partition, min_isr);
                under_replicated += i64::from(standing.under_replicated);
                under_min += i64::from(standing.under_min_isr);
                at_min += i64::from(standing.at_min_isr);
            }
        }
        self.partitions.set(here);
        self.leaders.set(led);
        self.under_replicated.set(under_replicated);
        self.under_min_isr.set(under_min);
        self.at_min_isr.set(at_min);
        self.offline_replicas.set(offline);
        self.preferred_imbalance.set(imbalanced);
    }

    fn look_at_logs(&self, rooms: &Rooms) {
        let [mut bytes, mut lag, mut followers_lag] = [0_u64; 3];
        let [mut parked, mut producers, mut late] = [0_usize; 3];
        let longest = rooms.config.transaction_max_timeout + LATE;
        let latest = rooms.clock.now().wall.0 - longest.as_millis() as i64;
        let mut fetches = HashSet::new();
        for hosted in rooms.replicas.all() {
            let Some(figures) = hosted.figures() else {
                continue;
            };
            bytes += figures.size_bytes;
            lag = lag.max(figures.lag);
            followers_lag = followers_lag.max(figures.followers_lag);
            parked += figures.parked;
            producers += figures.producers;
            let is_late = figures.silent_since.is_some_and(|since| since.0 < latest);
            late += usize::from(is_late);
            hosted.note_parked(&mut fetches);
        }
        self.log_bytes.set(bytes.cast_signed());
        self.max_lag.set(lag.cast_signed());
        self.followers_max_lag.set(followers_lag.cast_signed());
        self.producer_ids.set(producers as i64);
        self.late_transactions.set(late as i64);
        for (operation, waiting) in [("Produce", parked), ("Fetch", fetches.len())] {
            self.purgatory
                .get_or_create(&[("delayedOperation", operation)])
                .set(waiting as i64);
        }
    }

    fn look_at_transactions(&self, rooms: &Rooms) {
        let mut counts = State::ALL.map(|state| (state, 0));
        rooms.transactions.for_each_loaded(|shard| {
            for (_, known) in shard.iter() {
                let same = counts.iter_mut().find(|(state, _)| *state == known.state);
                same.into_iter().for_each(|(_, count)| *count += 1);
            }
        });
        for (state, count) in counts {
            let label = [("state", state.name())];
            self.transactions.get_or_create(&label).set(count);
        }
    }

    fn look_at_process(&self) {
        let process = Process::look();
        self.resident_bytes.set(process.resident_bytes);
        self.virtual_bytes.set(process.virtual_bytes);
        // The kernel keeps this total, so overwrite the counter, which stores the bits of an `f64`.
        let cpu_seconds = process.cpu_seconds.to_bits();
        self.cpu_seconds
            .inner()
            .store(cpu_seconds, Ordering::Relaxed);
        self.start_seconds.set(process.start_seconds);
        self.max_files.set(process.max_files);
        self.open_files.set(process.open_files);
        self.threads.set(process.threads);
    }
}

/// A partition's replication health, based on the size of its ISR.
#[derive(Clone, Copy, Debug)]
struct Standing {
    under_replicated: bool,
    under_min_isr: bool,
    at_min_isr: bool,
}

impl Standing {
    fn of(partition: &PartitionImage, min_isr: usize) -> Self {
        let (isr, replicas) = (partition.isr.len(), partition.replication_factor());
        let min_isr = min_isr.min(replicas);
        Self {
            under_replicated: isr < replicas,
            under_min_isr: isr < min_isr,
            at_min_isr: isr == min_isr,
        }
    }
}
