//! The state of one machine: its disk, properties file, clock and process.

use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::Result;
use kuorum_archive::{Fault, Memory, Operation};
use kuorum_broker::api::services::BrokerServices;
use kuorum_controller::active::Active;
use kuorum_controller::archive::Archive;
use kuorum_controller::identity;
use kuorum_controller::quorum::Quorum;
use kuorum_metadata::config_def::{RawConfig, parse_properties};
use kuorum_process::Ended;
use kuorum_protocol::DirectoryId;
use kuorum_storage::{Dir, LogDirs};
use kuorum_transport::Clock;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::machine::Machine;
use super::properties::{self, Properties};
use crate::disk::Disk;

pub(crate) const CLUSTER_ID: &str = "shells";

type StoreFaults = Arc<dyn Fn(Machine, Operation, &str) -> Fault + Send + Sync>;
type StartHook = Rc<dyn Fn(&Process)>;

pub(crate) struct Node {
    pub(super) machine: Machine,
    /// The disk that contains all of the node's directories.
    pub(crate) disk: Disk,
    /// The ids that the latest formatting gave to the directories.
    pub(crate) directory_ids: Vec<DirectoryId>,
    pub(crate) properties: Properties,
    /// How long a disk sync takes. A controller reads this value only when it starts.
    pub(crate) sync_time: SyncTime,
    /// How long a host name lookup takes. A change takes effect at the node's next start.
    pub(crate) lookup_time: Duration,
    /// The clock of the node's latest process. `clock_skew_ms` is how far that clock is set ahead.
    pub(super) clock: Option<Clock>,
    pub(super) clock_skew_ms: i64,
    /// The object store of the archive. A change takes effect at the node's next start.
    pub(crate) bucket: Option<Memory>,
    pub(crate) store_faults: Arc<Mutex<StoreFaults>>,
    /// Called on the node's runtime whenever its process has started.
    pub(crate) on_start: Option<StartHook>,
    /// Whether this controller is no longer part of the quorum, and so is not expected to run.
    pub(crate) is_retired: bool,
    /// Whether the service manager keeps the process running.
    pub(super) is_enabled: bool,
    pub(super) is_started: bool,
    pub(crate) process: Option<Process>,
    /// The Tokio runtime of the node's latest process. The process's clock is valid only on this
    /// runtime.
    pub(crate) runtime: Option<Handle>,
    /// Cancelling this token begins a graceful shutdown of the process.
    pub(crate) stop: CancellationToken,
    /// Asks the simulation to end the process after the current step.
    pub(super) exit: Option<Exit>,
    /// The errors that have ended the node's process since the operator last started the node.
    pub(crate) failures: Vec<Ended>,
}

/// The components of a running process, which the test's checks inspect.
pub(crate) enum Process {
    /// A running broker. The reference is weak, because a strong one would keep the broker's logs
    /// open after the broker has stopped.
    Broker(Weak<BrokerServices>),
    Controller(Quorum, Active, Box<Archive>),
}

/// How a process ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    /// Only the process ends, so unsynced writes survive in the page cache.
    Process,
    /// The machine loses power, so unsynced writes may be lost.
    PowerCut,
    /// Every write that was not synced is lost.
    UnsyncedLost,
}

/// How long a sync takes.
#[derive(Clone, Copy)]
pub(crate) enum SyncTime {
    /// Every sync takes this long. On a controller, the delay applies only after
    /// [`CONTROLLER_SLOW_AFTER`](super::CONTROLLER_SLOW_AFTER).
    Exactly(Duration),
    /// Each sync takes a random time, up to this limit.
    UpTo(Duration),
}

impl Node {
    pub(super) fn new(machine: Machine, seed: u64) -> Self {
        Self {
            machine,
            disk: Disk::new(seed, None),
            directory_ids: Vec::new(),
            properties: properties::required(machine),
            sync_time: SyncTime::Exactly(Duration::ZERO),
            lookup_time: Duration::ZERO,
            clock: None,
            clock_skew_ms: 0,
            bucket: None,
            store_faults: Arc::new(Mutex::new(Arc::new(|_: Machine, _: Operation, _: &str| {
                Fault::None
            }))),
            on_start: None,
            is_retired: false,
            is_enabled: false,
            is_started: false,
            process: None,
            runtime: None,
            stop: CancellationToken::new(),
            exit: None,
            failures: Vec::new(),
        }
    }

    /// How far the wall clock has been set ahead. The skew persists across restarts.
    pub(crate) fn clock_skew_ms(&self) -> i64 {
        self.clock_skew_ms
    }

    pub(crate) fn step_clock(&mut self, millis: i64) {
        self.clock_skew_ms += millis;
        if let Some(clock) = &self.clock {
            clock.move_wall(millis);
        }
    }

    /// Returns the directories that the properties file names: a broker's log directories, or a
    /// controller's metadata directory.
    pub(crate) fn directories(&self) -> Vec<Disk> {
        let key = match self.machine {
            Machine::Broker(_) => "log.dirs",
            Machine::Controller(_) => "metadata.log.dir",
        };
        let paths = self.properties[key].split(',');
        paths
            .map(|path| self.disk.subdirectory(path.trim_start_matches('/')))
            .collect()
    }

    /// Gives the node an empty disk. A running process keeps the old disk.
    pub(crate) fn replace_disk(&mut self, seed: u64) {
        self.disk = Disk::new(seed, self.disk.lie);
    }

    pub(crate) fn format(&mut self) -> Result<()> {
        self.directory_ids.clear();
        for dir in self.directories() {
            self.directory_ids.push(match self.machine {
                Machine::Broker(id) => {
                    let directory_id = DirectoryId(Uuid::new_v4());
                    LogDirs::format(&dir, CLUSTER_ID, id, directory_id)?;
                    directory_id
                }
                Machine::Controller(id) => identity::format_dir(dir, CLUSTER_ID, id)?.directory_id,
            });
        }
        Ok(())
    }

    /// Gives a stopped broker a second, empty log directory.
    pub(crate) fn add_directory(&mut self) -> Result<()> {
        let Machine::Broker(id) = self.machine else {
            anyhow::bail!("a controller has one directory");
        };
        self.properties.insert("log.dirs", "/data,/more".to_owned());
        let (dir, directory_id) = (self.disk.subdirectory("more"), DirectoryId(Uuid::new_v4()));
        Ok(LogDirs::format(&dir, CLUSTER_ID, id, directory_id)?)
    }

    /// Makes the process exit with an error after the current step.
    pub(crate) fn fail(&mut self, failure: Ended) {
        tracing::info!("{} exits: {}", self.machine, failure.what);
        self.failures.push(failure);
        self.exit.get_or_insert(Exit::Process);
    }

    pub(super) fn store(&self) -> Option<Memory> {
        let (machine, faults) = (self.machine, Arc::clone(&self.store_faults));
        let bucket = self.bucket.as_ref()?;
        Some(bucket.with_faults(move |operation, name| faults.lock()(machine, operation, name)))
    }

    pub(crate) fn config(&self) -> Result<RawConfig> {
        let lines = self
            .properties
            .iter()
            .map(|(key, value)| format!("{key}={value}"));
        Ok(parse_properties(&lines.collect::<Vec<_>>().join("\n"))?)
    }
}
