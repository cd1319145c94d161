//! The broker's counters, named to match existing Kafka dashboards.
//!
//! Counting costs one atomic addition. Values that need a lookup are computed at scrape time, in
//! `http::metrics`.
//!
//! Invariant: no histogram has a topic or partition label.

pub mod activity;
pub mod client_usage;
pub mod clients;
pub mod connections;
pub mod histogram;
pub mod listeners;
pub mod logins;
pub mod mirrors;
pub mod quotas;
pub mod slow_writes;
pub mod traffic;

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use kuorum_protocol::api_key::ApiKey;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_transport::{Instant, Outcome};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use activity::Activity;
use clients::Clients;
use connections::Connections;
use histogram::Histogram;
use listeners::Listeners;
use logins::Logins;
use mirrors::MirrorFamilies;
use quotas::Throttles;
use slow_writes::SlowWrites;
use traffic::Topics;

/// Declares a struct of metrics and its `register` method. Each row has the field, its type, the
/// exported name and the help text, and may end with `=> constructor` to replace `Default`.
macro_rules! metric_table {
    (@new) => { Default::default() };
    (@new $new:expr) => { $new };
    (
        $(#[$attribute:meta])*
        $visibility:vis struct $table:ident {
            $($public:vis $field:ident: $type:ty = $name:literal, $help:literal $(=> $new:expr)?;)+
        }
    ) => {
        $(#[$attribute])*
        #[derive(Debug)]
        $visibility struct $table {
            $(#[doc = $help] $public $field: $type,)+
        }

        impl Default for $table {
            fn default() -> Self {
                Self { $($field: $crate::metrics::metric_table!(@new $($new)?),)+ }
            }
        }

        impl $table {
            fn register(&self, registry: &mut prometheus_client::registry::Registry) {
                $(registry.register($name, $help, self.$field.clone());)+
            }
        }
    };
}
pub(crate) use metric_table;

metric_table! {
    /// The broker-wide metrics that have no labels.
    pub struct Counters {
        pub connections: Gauge = "kafka_server_socketservermetrics_connection_count", "Open connections";
        pub connections_created: Counter = "kafka_server_socketservermetrics_connection_creation",
            "Connections accepted";
        pub bytes_in: Counter = "kafka_server_brokertopicmetrics_bytesin", "Bytes produced by clients";
        pub bytes_out: Counter = "kafka_server_brokertopicmetrics_bytesout", "Bytes fetched by consumers";
        pub messages_in: Counter = "kafka_server_brokertopicmetrics_messagesin", "Records produced by clients";
        pub replication_bytes_in: Counter = "kafka_server_brokertopicmetrics_replicationbytesin",
            "Bytes fetched from leaders";
        pub replication_bytes_out: Counter = "kafka_server_brokertopicmetrics_replicationbytesout",
            "Bytes fetched by followers";
        pub reassignment_bytes_in: Counter = "kafka_server_brokertopicmetrics_reassignmentbytesin",
            "Bytes fetched from leaders for replicas that are being reassigned to this broker";
        pub produce_requests: Counter = "kafka_server_brokertopicmetrics_totalproducerequests", "Produce requests";
        pub failed_produce_requests: Counter = "kafka_server_brokertopicmetrics_failedproducerequests",
            "Partitions that failed in Produce requests";
        pub fetch_requests: Counter = "kafka_server_brokertopicmetrics_totalfetchrequests", "Fetch requests";
        pub failed_fetch_requests: Counter = "kafka_server_brokertopicmetrics_failedfetchrequests",
            "Partitions that failed in Fetch requests";
        pub log_repairs: Counter = "kuorum_broker_log_repairs", "Repairs of damaged logs";
        pub log_repair_bytes: Counter = "kuorum_broker_log_repair_bytes",
            "Bytes copied from other replicas to repair logs";
        pub isr_shrinks: Counter = "kafka_server_replicamanager_isrshrinks", "ISR shrinks";
        pub isr_expands: Counter = "kafka_server_replicamanager_isrexpands", "ISR expansions";
        pub failed_isr_updates: Counter = "kafka_server_replicamanager_failedisrupdates",
            "Proposed ISR changes that the controller did not accept";
        pub flush_seconds: Histogram = "kafka_log_logflushstats_logflushtime_seconds",
            "Duration of log flushes";
        pub cleaner_yield_seconds: Counter<f64> = "kuorum_broker_log_cleaner_yield_seconds",
            "Time for which compaction paused to keep writes fast";
        pub cleaner_behind: Gauge = "kuorum_broker_log_cleaner_behind",
            "1 while compaction does not yield, because its backlog keeps growing or a disk is nearly full";
        pub scrub_bytes: Counter = "kuorum_broker_scrub_bytes", "Bytes that the scrub has checked";
        pub scrub_progress: Gauge<f64, AtomicU64> = "kuorum_broker_scrub_progress_ratio",
            "Share of the scrub's current pass that is done; 1 between passes";
        pub scrub_last_pass: Gauge = "kuorum_broker_scrub_last_pass_timestamp_seconds",
            "When the scrub last completed a pass; 0 until every log directory has had one";
        pub scrub_period: Gauge = "kuorum_broker_scrub_period_seconds",
            "Expected time between two checks of a record by the scrub, in the slowest log directory";
        pub events_dropped: Counter = "kuorum_broker_events_dropped",
            "Events that were not reported to the controllers because the queue was full";
        pub authorization_denied: Counter = "kuorum_broker_authorization_denied",
            "Permission checks that denied a request or one of its items";
        pub authorization_would_deny: Counter = "kuorum_broker_authorization_would_deny",
            "Permission checks that passed only because authorizer.mode is audit";
        pub share_acknowledgements: Family<[(&'static str, &'static str); 1], Counter> =
            "kafka_server_sharegroupmetrics_recordacknowledgements", "Offsets that share consumers acknowledged";
        pub transaction_timeouts: Counter = "kuorum_broker_transaction_timeouts",
            "Transactions that this coordinator aborted because they timed out";
    }
}

metric_table! {
    /// The metrics that are labelled by API.
    struct RequestFamilies {
        total: Family<RequestLabel, Counter> = "kafka_network_requestmetrics_requests", "Requests";
        bytes: Family<RequestLabel, Counter> = "kafka_network_requestmetrics_requestbytes", "Bytes of requests";
        errors: Family<ErrorLabel, Counter> = "kafka_network_requestmetrics_errors",
            "Error codes in responses, counted per partition, and connections closed without a response";
        seconds: Family<RequestLabel, Histogram> = "kafka_network_requestmetrics_totaltime_seconds",
            "Time from the last byte of a request until its response is ready";
    }
}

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

/// The error label for a request that closed the connection instead of getting a response.
pub(crate) const CLOSED: &str = "CONNECTION_CLOSED";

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

/// The metrics of one API.
#[derive(Clone, Debug)]
pub struct RequestMetrics {
    total: Counter,
    bytes: Counter,
    errors: ErrorCounts,
    seconds: Histogram,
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

/// All of a broker's counters.
#[derive(Debug)]
pub struct Metrics {
    counters: Counters,
    request_families: RequestFamilies,
    /// In the order of [`ApiKey::ALL`].
    requests: Vec<RequestMetrics>,
    /// Connections by client software.
    pub clients: Arc<Clients>,
    /// The open connections and the client of each.
    pub open_connections: Arc<Connections>,
    /// Connections by listener, and their limits.
    pub listeners: Listeners,
    /// Logins by listener.
    pub logins: Logins,
    /// Copying by mirror.
    pub mirrors: MirrorFamilies,
    /// Throttling by quota.
    pub throttles: Throttles,
    /// Slow Produce requests by phase.
    pub slow_writes: SlowWrites,
    /// Client traffic by topic, served at `/metrics/partitions`.
    pub topics: Topics,
    /// The recent history of client traffic and of this broker becoming a partition's leader.
    pub activity: Activity,
    /// The number of consumer group rebalances. It only grows, but is exported as a gauge: a
    /// counter would get a `_total` suffix, which Kafka's name for this metric lacks.
    pub rebalances: Counter,
}

impl Default for Metrics {
    fn default() -> Self {
        let families = RequestFamilies::default();
        let requests = ApiKey::ALL.iter().map(|api| {
            let label = RequestLabel {
                request: api.name(),
            };
            RequestMetrics {
                total: families.total.get_or_create(&label).clone(),
                bytes: families.bytes.get_or_create(&label).clone(),
                errors: ErrorCounts {
                    errors: families.errors.clone(),
                    request: label.request,
                },
                seconds: families.seconds.get_or_create(&label).clone(),
            }
        });
        Self {
            counters: Counters::default(),
            requests: requests.collect(),
            request_families: families,
            clients: Arc::default(),
            open_connections: Arc::default(),
            listeners: Listeners::default(),
            logins: Logins::default(),
            mirrors: MirrorFamilies::default(),
            throttles: Throttles::default(),
            slow_writes: SlowWrites::default(),
            topics: Topics::default(),
            activity: Activity::default(),
            rebalances: Counter::default(),
        }
    }
}

impl Metrics {
    /// Returns the metrics of one API.
    pub fn request(&self, api: ApiKey) -> &RequestMetrics {
        &self.requests[ApiKey::ALL.partition_point(|other| *other < api)]
    }

    /// Returns the error counter of one API.
    pub fn errors(&self, api: ApiKey) -> ErrorCounts {
        self.request(api).errors.clone()
    }

    /// Adds the broker-wide counters to the registry of a scrape.
    pub(crate) fn register(&self, registry: &mut Registry) {
        self.request_families.register(registry);
        self.counters.register(registry);
        self.clients.register(registry);
        self.throttles.register(registry);
        self.slow_writes.register(registry);
        self.listeners.register(registry);
        self.logins.add_to(registry);
        self.mirrors.add_to(registry);
    }
}

impl Deref for Metrics {
    type Target = Counters;

    fn deref(&self) -> &Counters {
        &self.counters
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_api_has_its_own_metrics() {
        let metrics = Metrics::default();
        for &api in ApiKey::ALL {
            assert_eq!(metrics.errors(api).request, api.name());
        }
    }
}
