//! `/metrics`: the broker's counters, and the gauges that are computed at each scrape.
//!
//! Invariant: per-partition series are served on a separate page ([`partitions`]).

mod groups;
pub mod partitions;
mod shares;

use std::collections::HashSet;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use kuorum_coordinator::transaction::State;
use kuorum_metadata::PartitionImage;
use kuorum_metadata::image::MetadataImage;
use kuorum_metadata::rpc::condition::Condition;
use kuorum_process::usage::Process;
use kuorum_protocol::BrokerId;
use kuorum_storage::Dir;
use kuorum_transport::metrics::MetricsFormat;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;

use crate::api::services::BrokerServices;
use crate::metrics::metric_table;

/// A single label with a static name and value.
type Label = [(&'static str, &'static str); 1];

/// The label that names a log directory.
type PathLabel = [(&'static str, String); 1];

/// As in Kafka, a transaction counts as late once it exceeds the maximum transaction timeout by
/// this much.
const LATE: Duration = Duration::from_secs(5 * 60);

metric_table! {
    /// The values of one scrape.
    struct Gauges {
        partitions: Gauge = "kafka_server_replicamanager_partitioncount", "Replicas on this broker";
        leaders: Gauge = "kafka_server_replicamanager_leadercount", "Partitions led by this broker";
        under_replicated: Gauge = "kafka_server_replicamanager_underreplicatedpartitions",
            "Partitions led by this broker that have out-of-sync replicas";
        under_min_isr: Gauge = "kafka_server_replicamanager_underminisrpartitioncount",
            "Partitions led by this broker whose ISR is smaller than min.insync.replicas";
        at_min_isr: Gauge = "kafka_server_replicamanager_atminisrpartitioncount",
            "Partitions led by this broker whose ISR size equals min.insync.replicas";
        offline_replicas: Gauge = "kafka_server_replicamanager_offlinereplicacount",
            "Replicas on this broker whose partition has no leader";
        preferred_imbalance: Gauge = "kafka_server_replicamanager_preferredreplicaimbalancecount",
            "Partitions for which this broker is the preferred leader but not the leader";
        late_transactions: Gauge = "kafka_server_replicamanager_partitionswithlatetransactionscount",
            "Partitions led by this broker with a transaction that is open beyond transaction.max.timeout.ms";
        isr_shrinks: Gauge = "kafka_server_replicamanager_isrshrinkspersec",
            "ISR shrinks since startup, under the name that some dashboards use";
        isr_expands: Gauge = "kafka_server_replicamanager_isrexpandspersec",
            "ISR expansions since startup, under the name that some dashboards use";
        producer_ids: Gauge = "kafka_server_replicamanager_produceridcount",
            "Producer ids that this broker's logs track, counted per log";
        max_lag: Gauge = "kafka_server_replicafetchermanager_maxlag",
            "Largest lag of a replica on this broker behind its leader's last known high watermark, in records";
        followers_max_lag: Gauge = "kuorum_broker_followers_maxlag",
            "Largest lag of a follower of a partition led by this broker, in records";
        fetch_sessions: Gauge = "kafka_server_fetchsessioncache_numincrementalfetchsessions", "Fetch sessions";
        fetch_session_partitions: Gauge = "kafka_server_fetchsessioncache_numincrementalfetchpartitionscached",
            "Partitions in all fetch sessions";
        fetch_session_evictions: Gauge = "kafka_server_fetchsessioncache_incrementalfetchsessionevictions",
            "Fetch sessions evicted from the cache";
        fetch_memory: Gauge = "kuorum_broker_fetch_memory_bytes",
            "Bytes of Fetch responses that consumers have not read yet";
        share_sessions: Gauge = "kafka_server_sharesessioncache_sharesessionscount", "Share sessions";
        share_memory: Gauge = "kuorum_broker_share_memory_bytes", "The part of share.memory.max.bytes that is in use";
        purgatory: Family<Label, Gauge> = "kafka_server_delayedoperationpurgatory_purgatorysize",
            "Delayed requests: produces waiting for the high watermark, and fetches waiting for records";
        metadata_offset: Gauge = "kafka_server_brokermetadatametrics_last_applied_record_offset",
            "Offset of the last metadata record that this broker has applied";
        security_findings: Family<Label, Gauge> = "kuorum_security_findings",
            "This node's findings about its security, by their code in the health report";
        unfenced: Gauge = "kuorum_broker_in_service", "1 while this broker is unfenced";
        offline_directories: Gauge = "kafka_log_logmanager_offlinelogdirectorycount",
            "Log directories that have failed";
        disk_bytes: Family<PathLabel, Gauge> = "kuorum_disk_size_bytes", "Size of a directory's disk";
        disk_available: Family<PathLabel, Gauge> = "kuorum_disk_available_bytes", "Free space on a directory's disk";
        disk_full: Family<PathLabel, Gauge> = "kuorum_disk_full",
            "1 while no more than the reserve is free on a directory's disk";
        journal_bytes: Family<PathLabel, Gauge> = "kuorum_broker_journal_size_bytes",
            "Capacity of a log directory's journal; 0 while it has none";
        journal_used: Family<PathLabel, Gauge> = "kuorum_broker_journal_used_bytes",
            "Bytes of a journal that wait for their segments to be synced";
        background_share: Gauge<f64, AtomicU64> = "kuorum_broker_background_share_ratio",
            "Share of the time in which background work may run, on the disk where it is lowest";
        unreachable_peers: Gauge = "kuorum_broker_unreachable_peers",
            "Active brokers whose internal listener does not answer this broker";
        log_bytes: Gauge = "kuorum_broker_log_size_bytes", "Total size of this broker's logs";
        transactions: Family<Label, Gauge> = "kuorum_broker_transactions",
            "Transactional ids that this broker coordinates, by transaction state";
        max_files: Gauge = "process_max_fds", "Maximum number of open file descriptors";
        open_files: Gauge = "process_open_fds", "Open file descriptors";
        threads: Gauge = "process_threads", "Threads";
        resident_bytes: Gauge = "process_resident_memory_bytes", "Resident memory size";
        virtual_bytes: Gauge = "process_virtual_memory_bytes", "Virtual memory size";
        start_seconds: Gauge<f64, AtomicU64> = "process_start_time_seconds",
            "Start time of the process, since the Unix epoch";
        cpu_seconds: Counter<f64, AtomicU64> = "process_cpu_seconds", "CPU time used";
    }
}

fn path_label(path: &str) -> PathLabel {
    // The encoder does not escape label values.
    [("path", path.replace(['"', '\\', '\n'], "_"))]
}

/// Encodes all metrics except the per-partition ones for Prometheus.
pub fn scrape(services: &BrokerServices, format: MetricsFormat) -> String {
    let mut registry = Registry::default();
    services.metrics.register(&mut registry);
    services.archive.store().register_metrics(&mut registry);
    let image = services.metadata.image();
    let gauges = Gauges::default();
    gauges.collect(services, &image);
    let percent = services.replicas.background_share().percent();
    gauges.background_share.set(f64::from(percent) / 100.0);
    gauges
        .share_sessions
        .set(services.share_sessions.count() as i64);
    gauges
        .share_memory
        .set(services.shares.memory_bytes() as i64);
    for (code, count) in super::health::security_report(services).counts(services.clock.wall()) {
        gauges
            .security_findings
            .get_or_create(&[("code", code)])
            .set(count);
    }
    gauges.register(&mut registry);
    groups::register_counts(
        &mut registry,
        &services.coordinators,
        &services.metrics.rebalances,
    );
    registry.register(
        "kuorum_audit_records_dropped",
        "Audit records that were lost because the queue was full or the file could not be written",
        ConstCounter::new(services.audit.dropped()),
    );
    registry.register(
        "kuorum_log_lines_dropped",
        "Lines of this process's own log that were lost because stderr failed or was not read",
        ConstCounter::new(kuorum_process::logging::dropped()),
    );
    let build = Info::new([("version", env!("CARGO_PKG_VERSION"))]);
    registry.register("kuorum_build", "Build information", build);
    let node = [
        ("node_id", services.membership.id.to_string()),
        ("role", "broker".to_owned()),
    ];
    registry.register("kuorum_node", "The node's id and role", Info::new(node));
    // Chaos tests compare this hash between processes, to check that they have the same metadata.
    // Production builds omit it, because it is too expensive to compute at every scrape.
    #[cfg(feature = "chaos")]
    registry.register(
        "kuorum_metadata_digest",
        "Hash of the metadata image",
        gauge(image.digest().cast_signed()),
    );
    format.encode(&registry)
}

fn gauge(value: i64) -> Gauge {
    let gauge = Gauge::default();
    gauge.set(value);
    gauge
}

impl Gauges {
    fn collect(&self, services: &BrokerServices, image: &MetadataImage) {
        self.collect_partitions(image, services.membership.id);
        self.collect_logs(services);
        self.collect_transactions(services);
        let (sessions, evictions) = services.sessions.counts();
        self.fetch_sessions.set(sessions as i64);
        let cached = services.sessions.cached_partitions();
        self.fetch_session_partitions.set(cached as i64);
        self.fetch_session_evictions.set(evictions as i64);
        self.fetch_memory.set(services.fetch_memory.used() as i64);
        self.metadata_offset.set(image.offset());
        self.isr_shrinks
            .set(services.metrics.isr_shrinks.get().cast_signed());
        self.isr_expands
            .set(services.metrics.isr_expands.get().cast_signed());
        self.unfenced
            .set(i64::from(services.membership.is_unfenced()));
        self.offline_directories
            .set(services.membership.offline_directories().len() as i64);
        self.collect_condition(&services.membership.condition());
        self.collect_journals(services);
        self.collect_process();
    }

    fn collect_journals(&self, services: &BrokerServices) {
        let log_dirs = services.replicas.log_dirs();
        for (id, dir) in log_dirs.roots() {
            let usage = log_dirs.journal(id).and_then(|journal| journal.usage());
            let ((used, size), label) = (usage.unwrap_or_default(), path_label(&dir.path()));
            self.journal_used.get_or_create(&label).set(used as i64);
            self.journal_bytes.get_or_create(&label).set(size as i64);
        }
    }

    fn collect_condition(&self, condition: &Condition) {
        self.unreachable_peers
            .set(condition.unreachable.len() as i64);
        for disk in condition.disks.values().filter(|it| it.total_bytes > 0) {
            let label = path_label(&disk.path);
            for (family, value) in [
                (&self.disk_bytes, disk.total_bytes),
                (&self.disk_available, disk.available_bytes),
                (&self.disk_full, disk.is_full.into()),
            ] {
                family
                    .get_or_create(&label)
                    .set(i64::try_from(value).unwrap_or(i64::MAX));
            }
        }
    }

    fn collect_partitions(&self, image: &MetadataImage, me: BrokerId) {
        let [
            mut here,
            mut led,
            mut under_replicated,
            mut under_min,
            mut at_min,
        ] = [0; 5];
        let [mut offline, mut imbalanced] = [0; 2];
        for topic in image.topics() {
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
                let health = IsrHealth::of(image, &topic.name, partition);
                under_replicated += i64::from(health.under_replicated);
                under_min += i64::from(health.under_min_isr);
                at_min += i64::from(health.at_min_isr);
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

    fn collect_logs(&self, services: &BrokerServices) {
        let [mut bytes, mut lag, mut followers_lag] = [0_u64; 3];
        let [mut parked, mut producers, mut late] = [0_usize; 3];
        let longest = services.config.transaction_max_timeout + LATE;
        let latest = services.clock.now().wall.0 - longest.as_millis() as i64;
        let mut fetches = HashSet::new();
        for hosted in services.replicas.all() {
            let Some(stats) = hosted.stats() else {
                continue;
            };
            bytes += stats.size_bytes;
            lag = lag.max(stats.lag);
            followers_lag = followers_lag.max(stats.followers_lag);
            parked += stats.parked;
            producers += stats.producers;
            let is_late = stats.silent_since.is_some_and(|since| since.0 < latest);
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

    fn collect_transactions(&self, services: &BrokerServices) {
        let mut counts = State::ALL.map(|state| (state, 0));
        services.transactions.for_each_loaded(|shard| {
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

    fn collect_process(&self) {
        let process = Process::snapshot();
        self.resident_bytes.set(process.resident_bytes);
        self.virtual_bytes.set(process.virtual_bytes);
        self.cpu_seconds.inc_by(process.cpu_seconds);
        self.start_seconds.set(process.start_seconds);
        self.max_files.set(process.max_files);
        self.open_files.set(process.open_files);
        self.threads.set(process.threads);
    }
}

/// A partition's replication health, based on its ISR.
#[derive(Clone, Copy, Debug)]
struct IsrHealth {
    under_replicated: bool,
    under_min_isr: bool,
    at_min_isr: bool,
}

impl IsrHealth {
    fn of(image: &MetadataImage, topic: &str, partition: &PartitionImage) -> Self {
        let min_isr = kuorum_metadata::MinIsr::of(image, topic, partition);
        Self {
            under_replicated: partition.isr.len() < partition.replication_factor(),
            under_min_isr: !min_isr.is_met_by(&partition.isr),
            at_min_isr: min_isr.is_barely_met_by(&partition.isr),
        }
    }
}
