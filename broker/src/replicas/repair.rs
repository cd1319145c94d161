//! Runs the [repairs](kuorum_storage::repair) of this broker's damaged replicas, and answers those
//! of other brokers.
//!
//! Invariant: a replica has one repair at a time, and is reported as damaged until that succeeds.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::panic::resume_unwind;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kuorum_metadata::archive::RemoteLog;
use kuorum_metadata::image::{INTEGRITY_LEVEL, KUORUM_VERSION};
use kuorum_metadata::rpc::HEADER_CLUSTER_ID;
use kuorum_metadata::rpc::damage::{DamageReport, PATH_REPAIR, SetAsideFile};
use kuorum_partition::replica_set::Key;
use kuorum_process::Supervisor;
use kuorum_protocol::{BrokerId, Offset, PartitionIndex, TopicId};
use kuorum_storage::repair::{
    self, Peers, Progress, RepairError, Repaired, Replica, Request, Response,
};
use kuorum_storage::{AnyDir, Log};
use kuorum_transport::http::client::{Client, read_body};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::cluster::MetadataCache;
use crate::cluster::peers::post_to;
use crate::replicas::archive::{self, Archive};
use crate::replicas::disk_threads::run_blocking;
use crate::replicas::hosted::Hosted;
use crate::replicas::replica_manager::ReplicaManager;

/// Stands for the archive among the sources of a repair.
const ARCHIVE: BrokerId = BrokerId(-1);
/// The most replicas that are repaired at once.
const MAX_REPAIRS: usize = 4;
const STEP_PAUSE: Duration = Duration::from_millis(10);
/// The least wait after a failed attempt. One that took longer is followed by as long a wait.
const RETRY: Duration = Duration::from_millis(500);
/// A read of a worn sector can take seconds to fail. Retries are therefore spaced out, so that they
/// use at most 1/`READ_RETRY_SHARE` of the disk's time. `MAX_READ_RETRY` caps the wait between two
/// retries.
const READ_RETRY_SHARE: u32 = 10;
const MAX_READ_RETRY: Duration = Duration::from_secs(60);
/// The timeouts for a request that is answered from memory, and for one that reads the disk.
const QUICK_TIMEOUT: Duration = Duration::from_secs(2);
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_RESPONSE_BYTES: usize = 256 * 1024 * 1024;
/// How long a read for another replica's repair holds off compaction, which would restart it.
const COMPACTION_PAUSE: Duration = Duration::from_secs(10);
/// The directories of `CHECKED_LOGS` replicas are listed every `CHECK_INTERVAL`.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const CHECKED_LOGS: usize = 256;

/// The body of a request to [`PATH_REPAIR`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RepairRequest {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub request: Request,
}

/// Repairs the replicas of one broker.
#[derive(Debug)]
pub(crate) struct Repairer {
    pub cluster_id: String,
    pub metadata: Arc<MetadataCache>,
    pub replicas: Arc<ReplicaManager>,
    pub archive: Arc<Archive>,
    pub http: Client,
}

impl Repairer {
    /// Spawns the tasks, which run until `stop` is cancelled. The logs must be open.
    pub fn start(self, supervisor: &Supervisor, stop: &CancellationToken) {
        // The first heartbeat must already name the damage that recovery found.
        self.replicas.report_damaged();
        let task = watch_files(Arc::clone(&self.replicas), stop.clone());
        supervisor.spawn("segment file check", task);
        supervisor.spawn("log repair", Arc::new(self).run(stop.clone()));
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) {
        let (mut tasks, mut running) = (JoinSet::new(), BTreeSet::new());
        let mut retry_at: BTreeMap<Key, Instant> = BTreeMap::new();
        loop {
            let mut due = self.replicas.report_damaged();
            let is_idle = due.is_empty();
            if is_idle {
                retry_at.clear();
            }
            due.retain(|hosted| {
                let is_due = retry_at.get(&hosted.key()) <= Some(&Instant::now());
                is_due && !hosted.hangs() && !running.contains(&hosted.key())
            });
            due.sort_by_key(|hosted| retry_at.get(&hosted.key()).copied());
            for hosted in due.into_iter().take(MAX_REPAIRS - running.len()) {
                running.insert(hosted.key());
                tasks.spawn(Arc::clone(&self).attempt(hosted));
            }
            tokio::select! {
                () = stop.cancelled() => return tasks.shutdown().await,
                () = self.replicas.damage_changed() => {}
                () = sleep(RETRY), if !is_idle => {}
                Some(ended) = tasks.join_next() => match ended {
                    Ok((key, wait)) => {
                        running.remove(&key);
                        retry_at.insert(key, Instant::now() + wait);
                    }
                    Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
                    // The runtime is shutting down.
                    Err(_) => return,
                },
            }
        }
    }

    /// Takes one step of a repair, and returns how long to wait before the next.
    async fn attempt(self: Arc<Self>, hosted: Arc<Hosted>) -> (Key, Duration) {
        let Some(ids) = hosted.with(|partition, _| partition.repair_sources()) else {
            return (hosted.key(), RETRY);
        };
        let (replica, began) = (Local(Arc::clone(&hosted)), Instant::now());
        let remembers = self.metadata.image().feature(KUORUM_VERSION) >= INTEGRITY_LEVEL;
        let sources = Sources {
            repairer: self,
            key: hosted.key(),
            ids,
            remote: hosted.with(|partition, _| partition.archive_for_repair()),
            archive_error: OnceLock::new(),
        };
        let mut step = pin!(repair::step(&replica, &sources));
        // Between its requests, a step blocks on the disk.
        let result = poll_fn(|cx| run_blocking(|| step.as_mut().poll(cx))).await;
        run_blocking(|| {
            check_files(&hosted);
            if remembers {
                // Without the marks, a restart leaves the damage to the next read or scrub.
                let _ = repair::remember(&replica);
            }
        });
        record(&hosted, &result, sources.archive_error.get());
        // However a step ends, a replica must not keep the task spinning.
        sleep(STEP_PAUSE).await;
        let wait = match result {
            Ok(_) => Duration::ZERO,
            Err(RepairError::Unreadable) => {
                (began.elapsed() * READ_RETRY_SHARE).clamp(RETRY, MAX_READ_RETRY)
            }
            Err(_) => RETRY.max(began.elapsed()),
        };
        (hosted.key(), wait)
    }
}

/// Logs and counts the result of a step.
fn record(hosted: &Hosted, result: &Result<Repaired, RepairError>, archive_error: Option<&String>) {
    let (topic, partition, metrics) = (&*hosted.topic, hosted.index, &hosted.sinks.metrics);
    let obstacle = result.as_ref().err().map(|error| match error {
        RepairError::NoResponse(ARCHIVE) => {
            let cause = archive_error.map_or("it does not answer in time", String::as_str);
            format!("the archive cannot supply the records: {cause}")
        }
        error => error.to_string(),
    });
    let is_new =
        std::mem::replace(&mut hosted.damage.lock().obstacle, obstacle.clone()) != obstacle;
    match result {
        Ok(Repaired::Locally) => {
            metrics.log_repairs.inc();
            info!(topic, partition, "repaired a log from its own records");
        }
        Ok(Repaired::Copied {
            from,
            offsets,
            bytes,
        }) => {
            metrics.log_repairs.inc();
            metrics.log_repair_bytes.inc_by(*bytes);
            let (first, end) = (offsets.start.0, offsets.end.0);
            if *from == ARCHIVE {
                info!(
                    topic,
                    partition, first, end, bytes, "repaired a log from the archive"
                );
            } else {
                info!(topic, partition, first, end, bytes, %from, "repaired a log from another replica");
            }
        }
        Ok(Repaired::GaveUp(offsets)) => {
            error!(
                topic,
                partition,
                first = offsets.start.0,
                end = offsets.end.0,
                "records are lost: every replica lacks them, and consumers now skip them"
            );
        }
        Err(_) if is_new => {
            let cause = obstacle.unwrap_or_default();
            warn!(topic, partition, %cause, "a log cannot be repaired yet; retrying");
        }
        Ok(Repaired::Nothing | Repaired::Surveyed) | Err(_) => {}
    }
}

/// Checks the replicas' directories in turn, until `stop` is cancelled.
async fn watch_files(replicas: Arc<ReplicaManager>, stop: CancellationToken) {
    for round in 0_usize.. {
        run_blocking(|| {
            let all = replicas.all();
            let turn = round % all.len().div_ceil(CHECKED_LOGS).max(1);
            let some = all.iter().skip(turn * CHECKED_LOGS).take(CHECKED_LOGS);
            some.filter(|hosted| !hosted.hangs()).for_each(check_files);
        });
        tokio::select! {
            () = stop.cancelled() => return,
            () = sleep(CHECK_INTERVAL) => {}
        }
    }
}

fn check_files(hosted: &Arc<Hosted>) {
    // A disk that cannot be read is reported by the log's own next operation.
    if let Ok(files) = repair::check_files(&Local(Arc::clone(hosted))) {
        let files = files.into_iter().map(|file| SetAsideFile {
            path: file.path,
            lost: file.lost,
        });
        hosted.damage.lock().set_aside = files.collect();
    }
}

/// Answers another broker's request for a replica. Blocks.
pub(crate) fn answer(hosted: Arc<Hosted>, request: &Request) -> Result<Response, RepairError> {
    if !matches!(request, Request::Holdings) {
        let until = hosted.sinks.clock.now().monotonic + COMPACTION_PAUSE;
        hosted.damage.lock().is_source_until = until;
    }
    repair::answer(&Local(hosted), request)
}

/// Returns the first offset that was given up, while the file that reports it exists. Blocks.
pub(crate) fn lost_at(hosted: &Arc<Hosted>) -> Option<Offset> {
    check_files(hosted);
    let files = report(hosted)?.set_aside.into_iter();
    files.filter_map(|it| Some(it.lost?.start)).min()
}

/// Describes a replica for the health check, unless there is nothing to say.
pub(crate) fn report(hosted: &Hosted) -> Option<DamageReport> {
    let damage = hosted.damage.lock();
    (damage.at.is_some() || !damage.set_aside.is_empty()).then(|| DamageReport {
        topic_id: hosted.topic_id,
        partition: hosted.index,
        damaged_at: damage.at,
        obstacle: damage.obstacle.clone(),
        set_aside: damage.set_aside.clone(),
    })
}

struct Local(Arc<Hosted>);

impl Replica for Local {
    type Dir = AnyDir;

    fn with<R>(&self, act: impl FnOnce(&mut Log<AnyDir>, Progress) -> R) -> Option<R> {
        let now = self.0.sinks.clock.now();
        self.0.with(|partition, fx| partition.repair(now, fx, act))
    }
}

struct Sources {
    repairer: Arc<Repairer>,
    key: Key,
    ids: Vec<BrokerId>,
    remote: Option<RemoteLog>,
    archive_error: OnceLock<String>,
}

impl Peers for Sources {
    fn ids(&self) -> Vec<BrokerId> {
        let archive = self.remote.is_some().then_some(ARCHIVE);
        self.ids.iter().copied().chain(archive).collect()
    }

    async fn ask(&self, id: BrokerId, request: &Request) -> Option<Response> {
        let limit = match request {
            Request::Holdings => QUICK_TIMEOUT,
            Request::Batches(_) | Request::Outline(_) => READ_TIMEOUT,
        };
        if id == ARCHIVE {
            let answer =
                archive::repair::answer(&self.repairer.archive, self.remote.as_ref()?, request);
            return timeout(limit, answer).await.ok()?.unwrap_or_else(|error| {
                self.archive_error.get_or_init(|| error.to_string());
                None
            });
        }
        let body = RepairRequest {
            topic_id: self.key.0,
            partition: self.key.1,
            request: request.clone(),
        };
        let image = self.repairer.metadata.image();
        let broker = image.broker(id).filter(|broker| !broker.fenced)?;
        let request = post_to(&self.repairer.http, broker, PATH_REPAIR);
        let request = request.header(HEADER_CLUSTER_ID, self.repairer.cluster_id.as_str());
        let exchange = async {
            let response = request.json(&body).send().await.ok()?;
            let body = response
                .status()
                .is_success()
                .then(|| response.into_body())?;
            serde_json::from_slice(&read_body(body, MAX_RESPONSE_BYTES).await.ok()?).ok()
        };
        timeout(limit, exchange).await.ok()?
    }
}
