//! Starts the tour's cluster, without touching any cluster that a tour did not create.

use std::fs::{self, File, TryLockError};
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use kuorum_chaos_tests::chaos::lab::{Lab, Options};
use kuorum_chaos_tests::cluster::LocalCluster;

/// The file that marks a directory as created by a tour. A running tour holds a lock on it.
const MARKER: &str = "tour.lock";

/// The cluster's `replica.lag.time.max.ms`. It is a third of the default, so that the `failover`
/// demonstration waits less for its slow follower. It must stay well below the session timeout, so
/// that the follower leaves the ISR before it is fenced.
pub const REPLICA_LAG: Duration = Duration::from_secs(10);

const SETTINGS: [&str; 4] = [
    // The timeout is long, so that a busy machine does not cause an election. A killed broker is
    // still fenced at once, because its address refuses connections.
    "broker.session.timeout.ms=30000",
    // The demonstrations expect specific brokers to lead. So keep the controller from moving
    // leadership back to a restarted broker.
    "leader.return.delay.ms=3600000",
    // Fewer internal partitions make the restarts quicker.
    "offsets.topic.num.partitions=3",
    "transaction.state.log.num.partitions=3",
];

/// Replaces the previous tour's cluster with a new one. Returns the lock that keeps other tours out
/// of the directory, and a lab that deletes the cluster when it is dropped.
pub fn start(folder: &Path, port_base: u16, scale: u64) -> Result<(File, Lab)> {
    let binaries = LocalCluster::built_binaries()?;
    let cluster = LocalCluster::at(folder, port_base, &binaries).isolated();
    delete_previous(&cluster)?;
    for port in cluster.ports() {
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).with_context(|| {
            format!("port {port} is not free: choose other ports with TOUR_PORT_BASE=n")
        })?;
    }
    fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
    let lock = lock(folder)?;

    let cluster = cluster.for_test();
    let (settings, lag) = (SETTINGS.join(" "), REPLICA_LAG.as_millis());
    let settings = format!("{settings} replica.lag.time.max.ms={lag}");
    tokio::task::block_in_place(|| cluster.up(&settings))?;
    let options = Options {
        folder: folder.to_owned(),
        port_base,
        binaries,
        seed: 0,
        scale,
        hosts: false,
        secure: false,
        soak_time: Duration::ZERO,
    };
    Ok((lock, Lab::on(cluster, None, "tour", &options)?))
}

/// Copies the nodes' logs to a directory beside the cluster's, and returns that directory.
pub fn keep_logs(lab: &Lab) -> Result<PathBuf> {
    let mut logs = lab.cluster().directory().canonicalize()?.into_os_string();
    logs.push("-logs");
    lab.keep_logs(logs.as_ref())?;
    Ok(logs.into())
}

fn delete_previous(cluster: &LocalCluster) -> Result<()> {
    let folder = cluster.directory();
    if !folder.join(MARKER).exists() {
        let has_files = fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_some());
        ensure!(
            !has_files,
            "{} was not created by a tour: choose another directory with TOUR_DIR=path",
            folder.display()
        );
        return Ok(());
    }
    let _lock = lock(folder)?;
    // Run `cluster.sh clean` only if the file `port_base` exists. Without that file, the previous
    // tour started no process, and the script would refuse the directory.
    if folder.join("port_base").exists() {
        cluster.clean()?;
    }
    Ok(())
}

fn lock(folder: &Path) -> Result<File> {
    let path = folder.join(MARKER);
    let file = File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => bail!("another tour is running in {}", folder.display()),
        Err(TryLockError::Error(error)) => Err(error.into()),
    }
}
