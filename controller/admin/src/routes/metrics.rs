//! `/metrics` of a controller.

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use kuorum_admin_api::durability;
use kuorum_metadata::MetadataImage;
use kuorum_metadata::config_def::Durability;
use kuorum_metadata::rpc::security::SecurityReport;
use kuorum_process::usage::Process;
use kuorum_protocol::Timestamp;
use kuorum_transport::metrics::MetricsFormat;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;

use super::mirrors;
use super::probes::waiting;
use crate::Admin;

/// The label for metrics broken down by `acks.durability`.
const LABEL_DURABILITY: &str = "acks_durability";

/// A metric label set that has a single label, with a static name and value.
type Label = [(&'static str, &'static str); 1];

/// Registers one gauge per row: `name = value, help;`.
macro_rules! gauges {
    ($registry:expr; $($name:literal = $value:expr, $help:literal;)+) => {
        $(register_gauge(&mut $registry, $name, $help, $value);)+
    };
}

/// Registers a gauge, unless its value is `None`.
fn register_gauge(registry: &mut Registry, name: &str, help: &str, value: impl Into<Option<i64>>) {
    if let Some(value) = value.into() {
        registry.register(name, help, ConstGauge::new(value));
    }
}

/// Serves the metrics, named to match existing Kafka dashboards.
pub(crate) async fn metrics(State(admin): State<Admin>, headers: HeaderMap) -> Response {
    let mirrors = async {
        match admin.active.may_decide() {
            true => mirrors::status::of_all(&admin, &admin.quorum.image()).await,
            false => Vec::new(),
        }
    };
    let (mirrors, health) = tokio::join!(mirrors, Box::pin(admin.health_gauge.read(&admin)));
    let has_archive = admin.archive.is_enabled() || admin.quorum.image().archive_url().is_some();
    let archive_problems = match has_archive {
        true => health.of_archive(),
        false => Vec::new(),
    };
    let status = admin.quorum.status();
    let published = admin.quorum.published();
    let image = published.image();
    let mut registry = Registry::default();
    let count = |n: usize| i64::try_from(n).unwrap_or(i64::MAX);
    let id = |id: Option<u64>| id.and_then(|id| i64::try_from(id).ok()).unwrap_or(-1);
    let fenced = count(image.brokers().filter(|broker| broker.fenced).count());
    let unfenced = count(image.brokers().count()) - fenced;
    let (mut partitions, mut offline, mut imbalanced) = (0, 0, 0);
    for (_, _, partition) in image.partitions() {
        partitions += 1;
        offline += i64::from(partition.leader.is_none());
        imbalanced += i64::from(partition.leader != partition.preferred_leader());
    }
    let now = admin.clock.now().wall;
    let age = |at: Timestamp| (now.0 - at.0).max(0);
    let decided_at = published.last_decided_at();
    let lag = decided_at.filter(|_| waiting(&status) > 0).map_or(0, age);
    let snapshot = published.snapshot();
    gauges! { registry;
        "kafka_controller_kafkacontroller_activecontrollercount" = i64::from(admin.active.may_decide()),
            "1 on the active controller, otherwise 0";
        "kafka_controller_kafkacontroller_fencedbrokercount" = fenced, "Registered brokers that are fenced";
        "kafka_controller_kafkacontroller_activebrokercount" = unfenced, "Registered brokers that are not fenced";
        "kafka_controller_kafkacontroller_globaltopiccount" = count(image.topic_count()), "Topics in the cluster";
        "kafka_controller_kafkacontroller_globalpartitioncount" = partitions, "Partitions in the cluster";
        "kafka_controller_kafkacontroller_offlinepartitionscount" = offline, "Partitions without a leader";
        "kafka_controller_kafkacontroller_preferredreplicaimbalancecount" = imbalanced,
            "Partitions not led by their preferred replica";
        "kafka_controller_kafkacontroller_lastappliedrecordoffset" = status.applied_end - 1,
            "The last applied offset of the metadata log";
        "kafka_server_raftmetrics_current_leader" = id(status.leader), "The id of the quorum's leader, or -1";
        "kafka_server_raftmetrics_current_epoch" = i64::try_from(status.term).unwrap_or(i64::MAX),
            "The current Raft term";
        "kafka_server_raftmetrics_log_end_offset" = status.log.1 as i64,
            "The end offset of this controller's metadata log";
        "kafka_server_raftmetrics_high_watermark" = status.applied_end,
            "The offset up to which this controller has applied the committed metadata log";
        "kafka_brokers" = unfenced, "Registered brokers that are not fenced";
        "kafka_server_raftmetrics_current_vote" = id(status.vote),
            "The id of the controller that this one voted for or follows in this term, or -1";
        "kafka_server_raftmetrics_number_of_voters" = count(status.voters.len()), "Voters in the quorum";
        "kafka_controller_kafkacontroller_lastappliedrecordlagms" = lag,
            "The age of the last applied record while others wait to be applied, otherwise 0";
        "kafka_controller_kafkacontroller_lastappliedrecordtimestamp" = decided_at.map(|at| at.0),
            "The timestamp of the last applied record, in epoch milliseconds";
        "kafka_server_snapshotemitter_latestsnapshotgeneratedbytes" =
            snapshot.map(|snapshot| i64::try_from(snapshot.bytes).unwrap_or(i64::MAX)),
            "The size of the latest metadata snapshot";
        "kuorum_controller_snapshot_end_offset" = snapshot.map(|snapshot| snapshot.end),
            "The offset after the last entry in the latest metadata snapshot";
        "kafka_server_snapshotemitter_latestsnapshotgeneratedagems" = snapshot.and_then(|it| it.as_of).map(age),
            "The age of the last record in the latest snapshot; absent unless this process wrote the snapshot";
    }
    // Chaos tests compare this digest of the metadata across processes. It is too expensive to
    // compute on every scrape in production.
    #[cfg(feature = "chaos")]
    register_gauge(
        &mut registry,
        "kuorum_metadata_digest",
        "A digest of all metadata",
        image.digest().cast_signed(),
    );
    let state = Family::<Label, Gauge>::default();
    state.get_or_create(&[("state", status.role)]).set(1);
    registry.register(
        "kafka_server_raftmetrics_current_state",
        "1 for this controller's role in the quorum",
        state,
    );
    admin.active.metrics().register(&mut registry);
    register_durability(&mut registry, &image);
    register_conditions(&mut registry, &admin);
    mirrors::metrics::register(&mut registry, &mirrors);
    register_archive(&mut registry, &admin, &archive_problems);
    register_security(&mut registry, admin.security_report(), admin.clock.wall());
    register_process(&mut registry);
    health.register(&mut registry);
    let node = [
        ("node_id", admin.config.node_id.to_string()),
        ("role", "controller".to_owned()),
    ];
    registry.register("kuorum_node", "The node's id and role", Info::new(node));
    registry.register(
        "kuorum_audit_records_dropped",
        "Audit records that were lost because the queue was full or the file could not be written",
        ConstCounter::new(admin.security.audit.dropped()),
    );
    let format = MetricsFormat::accepted(&headers);
    format.response(format.encode(&registry))
}

/// Registers this controller's disk space, and what it knows of the brokers' disks and links.
fn register_conditions(registry: &mut Registry, admin: &Admin) {
    let (disk, impairments) = (admin.quorum.info().disk, admin.active.impairments());
    let disk = disk.as_deref();
    gauges! { *registry;
        "kuorum_disk_size_bytes" = disk.and_then(|it| i64::try_from(it.total_bytes).ok()),
            "Size of a directory's disk";
        "kuorum_disk_available_bytes" = disk.and_then(|it| i64::try_from(it.available_bytes).ok()),
            "Free space on a directory's disk";
        "kuorum_disk_full" = disk.map(|it| i64::from(it.is_full)),
            "1 while no more than the reserve is free on a directory's disk";
        "kuorum_controller_slow_disks" = impairments.slow_disks().count() as i64,
            "Log directories whose syncs are much slower than those of the other brokers";
        "kuorum_controller_broker_links_down" = impairments.links().down().len() as i64,
            "Links between running brokers that are down, counting each direction";
    }
}

/// Registers the archive's metrics. Only the active controller has counts of `problems`.
fn register_archive(registry: &mut Registry, admin: &Admin, problems: &[(&'static str, usize)]) {
    admin.archive.store().register_metrics(registry);
    if problems.is_empty() {
        return;
    }
    let counts = Family::<Label, Gauge>::default();
    for (code, count) in problems {
        counts.get_or_create(&[("code", *code)]).set(*count as i64);
    }
    let help = "The archive's problems, by their code in the health report";
    registry.register("kuorum_archive_problems", help, counts);
    let points = admin.archive.point_status();
    if let Some(age) = points.age {
        registry.register(
            "kuorum_archive_point_age_seconds",
            "The age of the newest restore point",
            ConstGauge::new(age.as_secs_f64()),
        );
    }
    if let Some(delay) = points.commit_delay {
        registry.register(
            "kuorum_archive_commit_delay_seconds",
            "For how long the latest restore point paused commit decisions",
            ConstGauge::new(delay.as_secs_f64()),
        );
    }
    registry.register(
        "kuorum_archive_points",
        "Restore points that this controller has written",
        ConstCounter::new(points.taken),
    );
    registry.register(
        "kuorum_archive_failed_points",
        "Attempts at a restore point that failed",
        ConstCounter::new(points.failed),
    );
}

/// Registers topic and partition counts per `acks.durability` value.
fn register_durability(registry: &mut Registry, image: &MetadataImage) {
    let (topics, partitions) = (
        Family::<Label, Gauge>::default(),
        Family::<Label, Gauge>::default(),
    );
    let [flushed, page_cache] = [durability::FLUSHED, durability::PAGE_CACHE].map(|value| {
        let label = [(LABEL_DURABILITY, value)];
        // Create the topic count and the partition count for this label up front, so that they are
        // exported even if they are zero.
        (
            topics.get_or_create_owned(&label),
            partitions.get_or_create_owned(&label),
        )
    });
    for topic in image.topics() {
        let (topics, partitions) = match image.durability(&topic.name) {
            Durability::Flushed => &flushed,
            Durability::PageCache => &page_cache,
        };
        topics.inc();
        partitions.inc_by(topic.partitions.len() as i64);
    }
    registry.register(
        "kuorum_topics",
        "Topics, by their acks.durability: flushed or page.cache",
        topics,
    );
    registry.register(
        "kuorum_partitions",
        "Partitions, by their topic's acks.durability",
        partitions,
    );
}

fn register_security(registry: &mut Registry, report: SecurityReport, now: Timestamp) {
    let expiry = Family::<[(&'static str, String); 1], Gauge>::default();
    let failed = Family::<[(&'static str, String); 1], Gauge>::default();
    for certificate in &report.certificates {
        let label = [("listener", certificate.name.clone())];
        if let Some(at) = certificate.expires_at {
            expiry.get_or_create(&label).set(at.0 / 1000);
        }
        failed
            .get_or_create(&label)
            .set(certificate.reload_error.is_some().into());
    }
    if !report.certificates.is_empty() {
        registry.register(
            "kuorum_certificate_expiry_timestamp_seconds",
            "When the certificate or one of its issuers expires, in epoch seconds",
            expiry,
        );
        registry.register(
            "kuorum_certificate_reload_failed",
            "1 if a changed key store or trust store is invalid, so that the previous one is in use",
            failed,
        );
    }
    gauges! { *registry;
        "kuorum_open_listeners" = report.open_listeners.len() as i64,
            "Listeners that other machines can use without authenticating";
        "kuorum_authorizer_audit_mode" = i64::from(report.audit_mode),
            "1 if requests that the ACLs deny are recorded but allowed";
    }
    let findings = Family::<[(&'static str, &'static str); 1], Gauge>::default();
    for (code, count) in report.counts(now) {
        findings.get_or_create(&[("code", code)]).set(count);
    }
    registry.register(
        "kuorum_security_findings",
        "This node's findings about its security, by their code in the health report",
        findings,
    );
}

fn register_process(registry: &mut Registry) {
    let process = Process::snapshot();
    registry.register(
        "kuorum_log_lines_dropped",
        "Lines of this process's own log that were lost because stderr failed or was not read",
        ConstCounter::new(kuorum_process::logging::dropped()),
    );
    registry.register(
        "kuorum_build",
        "The software version",
        Info::new([("version", env!("CARGO_PKG_VERSION"))]),
    );
    registry.register(
        "process_cpu_seconds",
        "Processor time used",
        ConstCounter::new(process.cpu_seconds),
    );
    registry.register(
        "process_start_time_seconds",
        "The start time of the process, in epoch seconds",
        ConstGauge::new(process.start_seconds),
    );
    gauges! { *registry;
        "process_resident_memory_bytes" = process.resident_bytes, "Resident memory size";
        "process_virtual_memory_bytes" = process.virtual_bytes, "Virtual memory size";
        "process_open_fds" = process.open_files, "Open file descriptors";
        "process_max_fds" = process.max_files, "Maximum number of open file descriptors";
        "process_threads" = process.threads, "Operating system threads";
    }
}
