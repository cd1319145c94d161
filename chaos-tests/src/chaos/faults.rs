//! Injects faults into processes, hosts, disks and clocks. The history records when each fault
//! begins and ends.
//!
//! The cluster script controls the processes, and [`Network`] controls the hosts. A full disk is
//! made by really filling the disk. Clock faults and other disk faults are requested through
//! control files. Only the chaos build (the servers compiled with test features) reads those files,
//! so requesting such a fault from another build is an error.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use kuorum_storage::META_PROPERTIES;
use kuorum_storage::journal::JOURNAL;

use super::lab::every_process;
use super::network::{CLIENTS_HOST, FIRST_SITE, Network, SECOND_SITE};
use crate::cluster::{LocalCluster, Process, Ready};
use kuorum_checks::history::{Event, History};

/// The one who hurts a cluster.
#[derive(Debug)]
pub struct Faults {
    pub(crate) cluster: LocalCluster,
    network: Option<Network>,
    history: History,
    is_chaos_build: bool,
}

/// What a power cut took from all processes together.
#[derive(Clone, Copy, Debug, Default)]
pub struct PowerCut {
    /// Changes that were not durable when the power went.
    pub pending: usize,
    /// How many of them are undone.
    pub undone: usize,
    /// Bytes at the ends of files that are gone.
    pub bytes_lost: u64,
    /// Writes that are half there.
    pub torn: usize,
}

/// What takes the room of a disk that is full.
const FILLER: &str = "filler";

/// Whether the journal of a log directory has been started.
///
/// # Errors
/// If the directory is not formatted.
pub fn has_journal(data: &Path) -> Result<bool> {
    Ok(fs::read_to_string(data.join(META_PROPERTIES))?.contains("version=2"))
}

/// Makes the log directory of a broker that is not running look as if it never had a journal.
///
/// # Errors
/// If its files cannot be changed.
pub fn discard_journal(data: &Path) -> Result<()> {
    if data.join(JOURNAL).exists() {
        fs::remove_file(data.join(JOURNAL))?;
    }
    let meta = data.join(META_PROPERTIES);
    let lines = fs::read_to_string(&meta)?;
    Ok(fs::write(meta, lines.replace("version=2", "version=1"))?)
}

/// Runs a program of the system.
///
/// # Errors
/// If it is missing or fails.
pub fn run(program: &str, words: &[&str]) -> Result<()> {
    let done = Command::new(program).args(words).output();
    let done = done.with_context(|| format!("{program} is needed"))?;
    let said = String::from_utf8_lossy(&done.stderr);
    ensure!(
        done.status.success(),
        "{program} {}: {}",
        words.join(" "),
        said.trim()
    );
    Ok(())
}

/// Returns a path as an argument for [`run`].
///
/// # Errors
/// If it is not UTF-8.
pub fn text(path: &Path) -> Result<&str> {
    path.to_str().context("a path that is text")
}

/// Runs something that blocks without holding up the streams.
fn blocking<R>(act: impl FnOnce() -> R) -> R {
    tokio::task::block_in_place(act)
}

impl Faults {
    /// Creates the fault injector for a newly started cluster. Pass `network` if each node has its
    /// own host.
    #[must_use]
    pub fn new(cluster: LocalCluster, network: Option<Network>, history: History) -> Self {
        // Each process starts with an empty `chaos` directory. Only servers built with the test
        // features create files there.
        let is_chaos_build = every_process().into_iter().all(|process| {
            fs::read_dir(cluster.homes(process)[0].join("chaos"))
                .is_ok_and(|mut entries| entries.next().is_some())
        });
        Self {
            cluster,
            network,
            history,
            is_chaos_build,
        }
    }

    /// Whether the nodes were built with the test features that simulate faults. The test harness
    /// itself may have been built differently.
    #[must_use]
    pub fn is_chaos_build(&self) -> bool {
        self.is_chaos_build
    }

    /// Checks that the nodes can simulate power cuts, disk faults, clock jumps and removed rules.
    ///
    /// # Errors
    /// If the nodes were built without the test features.
    pub fn require_chaos_build(&self) -> Result<()> {
        ensure!(
            self.is_chaos_build,
            "these programs cannot simulate power cuts, disk faults, clock jumps or removed rules: \
             use those of `make chaos-build`, without FROM"
        );
        Ok(())
    }

    /// Whether each node is a host of its own.
    #[must_use]
    pub fn has_hosts(&self) -> bool {
        self.network.is_some()
    }

    fn note(&self, fault: &str, target: &dyn std::fmt::Display, begins: bool) {
        self.history.note(Event::Fault {
            fault: fault.to_owned(),
            target: target.to_string(),
            begins,
        });
    }

    /// SIGKILL.
    ///
    /// # Errors
    /// When it does not run.
    pub fn kill(&self, process: Process) -> Result<()> {
        self.note("down", &process, true);
        blocking(|| self.cluster.kill(process))
    }

    /// Gets ready for a SIGKILL that must hit a moment.
    ///
    /// # Errors
    /// When the process does not run.
    pub fn ready_to_kill(&self, process: Process) -> Result<Ready> {
        blocking(|| self.cluster.ready_to_kill(process))
    }

    /// That SIGKILL.
    ///
    /// # Errors
    /// When the process does not go.
    pub fn kill_now(&self, process: Process, ready: Ready) -> Result<()> {
        let killed = blocking(|| ready.kill());
        self.note("down", &process, true);
        killed
    }

    /// SIGKILL to several at the same moment.
    ///
    /// # Errors
    /// When one does not run.
    pub fn kill_all(&self, processes: &[Process]) -> Result<()> {
        for process in processes {
            self.note("down", &process, true);
        }
        blocking(|| self.cluster.kill_all(processes))
    }

    /// SIGTERM; returns when it has ended by itself.
    ///
    /// # Errors
    /// When it does not end.
    pub fn stop(&self, process: Process) -> Result<()> {
        self.note("down", &process, true);
        blocking(|| self.cluster.stop(process))
    }

    /// Starts it.
    ///
    /// # Errors
    /// When it does not come up.
    pub fn start(&self, process: Process) -> Result<()> {
        let started = blocking(|| self.cluster.start(process));
        self.note("down", &process, false);
        started
    }

    /// Starts several, one after the other.
    ///
    /// # Errors
    /// When one does not come up.
    pub fn start_all(&self, processes: &[Process]) -> Result<()> {
        processes
            .iter()
            .try_for_each(|process| self.start(*process))
    }

    /// SIGSTOP.
    ///
    /// # Errors
    /// When it does not run.
    pub fn pause(&self, process: Process) -> Result<()> {
        self.note("paused", &process, true);
        blocking(|| self.cluster.pause(process))
    }

    /// SIGCONT.
    ///
    /// # Errors
    /// When it does not run.
    pub fn resume(&self, process: Process) -> Result<()> {
        let resumed = blocking(|| self.cluster.resume(process));
        self.note("paused", &process, false);
        resumed
    }

    /// What node `from` sends to node `to` is lost.
    ///
    /// # Errors
    /// When the nodes are not hosts.
    pub fn cut(&self, from: i32, to: i32) -> Result<()> {
        self.note("cut", &format!("{from} → {to}"), true);
        self.hosts()?.cut(from, to)
    }

    /// What node `from` sends to node `to` arrives again.
    ///
    /// # Errors
    /// When the nodes are not hosts.
    pub fn mend(&self, from: i32, to: i32) -> Result<()> {
        self.note("cut", &format!("{from} → {to}"), false);
        self.hosts()?.mend(from, to)
    }

    /// Starts or stops dropping the packets that `host` sends to the clients. The clients' requests
    /// still arrive.
    ///
    /// # Errors
    /// If the nodes do not have their own hosts.
    pub fn lose_responses(&self, host: i32, lose: bool) -> Result<()> {
        self.note("cut", &format!("{host} → clients"), lose);
        let network = self.hosts()?;
        if lose {
            return network.cut(host, CLIENTS_HOST);
        }
        // Reset the connections first. Otherwise TCP would retransmit the dropped responses, which
        // would then be late instead of lost.
        network.reset_client_connections(host)?;
        network.mend(host, CLIENTS_HOST)
    }

    /// Limits what `host` sends from `port` to `limit` bits per second. `None` lifts the limit.
    ///
    /// # Errors
    /// If the nodes do not have their own hosts.
    pub fn limit_bandwidth(&self, host: i32, port: u16, limit: Option<u64>) -> Result<()> {
        self.note("limited", &format!("{host}:{port}"), limit.is_some());
        match limit {
            Some(bits_per_second) => self.hosts()?.limit_bandwidth(host, port, bits_per_second),
            None => self.hosts()?.lift_limit(host),
        }
    }

    /// Cuts or mends every link between the two sites. Clients reach both sites throughout.
    ///
    /// # Errors
    /// When there is no second site.
    pub fn separate_sites(&self, separate: bool) -> Result<()> {
        self.note("cut", &"first site ↔ second site", separate);
        let network = self.hosts()?;
        let change = if separate {
            Network::cut
        } else {
            Network::mend
        };
        for first in FIRST_SITE {
            for second in SECOND_SITE {
                change(network, first, second)?;
                change(network, second, first)?;
            }
        }
        Ok(())
    }

    pub(super) fn hosts(&self) -> Result<&Network> {
        self.network
            .as_ref()
            .context("the nodes of this cluster are no hosts of their own")
    }

    /// Takes node `id` out of the others' sight, and them out of its. Where nodes are no hosts its
    /// broker is paused instead.
    ///
    /// # Errors
    /// When that is refused.
    pub fn separate(&self, id: i32) -> Result<()> {
        if !self.has_hosts() {
            return self.pause(Process::Broker(id));
        }
        for other in (1..=3).filter(|other| *other != id) {
            self.cut(id, other)?;
            self.cut(other, id)?;
        }
        Ok(())
    }

    /// Ends [`separate`](Self::separate).
    ///
    /// # Errors
    /// When that is refused.
    pub fn join(&self, id: i32) -> Result<()> {
        if !self.has_hosts() {
            return self.resume(Process::Broker(id));
        }
        for other in (1..=3).filter(|other| *other != id) {
            self.mend(id, other)?;
            self.mend(other, id)?;
        }
        Ok(())
    }

    /// The disk of a stopped broker is replaced by an empty one.
    ///
    /// # Errors
    /// When it still runs.
    pub fn wipe(&self, broker: i32) -> Result<()> {
        self.note("wiped", &Process::Broker(broker), true);
        self.note("wiped", &Process::Broker(broker), false);
        self.new_laboratory(Process::Broker(broker))?;
        blocking(|| self.cluster.wipe_broker(broker))
    }

    /// The disk of a stopped controller is replaced by an empty one.
    ///
    /// # Errors
    /// When it still runs.
    pub fn wipe_controller(&self, id: i32) -> Result<()> {
        self.note("wiped", &Process::Controller(id), true);
        self.note("wiped", &Process::Controller(id), false);
        self.new_laboratory(Process::Controller(id))?;
        blocking(|| self.cluster.wipe_controller(id))
    }

    /// The data of a stopped broker moves to a disk of its own, of so many MiB. Only inside the
    /// sandbox: the mount ends with it. Nobody watches that disk: it forgets nothing and fails by
    /// no order.
    ///
    /// # Errors
    /// When that disk cannot be made.
    pub fn small_disk(&self, broker: i32, mib: u32) -> Result<()> {
        let data = self.cluster.broker_data(broker);
        let kept = data.with_extension("kept");
        fs::rename(&data, &kept)?;
        fs::create_dir(&data)?;
        let size = format!("size={mib}m");
        run("mount", &["-t", "tmpfs", "-o", &size, "none", text(&data)?])?;
        run("cp", &["-a", text(&kept.join("."))?, text(&data)?])?;
        fs::remove_dir_all(kept)?;
        let laboratory = self.laboratory(Process::Broker(broker));
        if laboratory.is_dir() {
            fs::remove_dir_all(laboratory)?;
        }
        Ok(())
    }

    /// Takes the last byte of room on a small disk.
    ///
    /// # Errors
    /// When it cannot be filled.
    pub fn fill(&self, broker: i32) -> Result<()> {
        self.note("full", &Process::Broker(broker), true);
        let mut filler = File::create(self.cluster.broker_data(broker).join(FILLER))?;
        let bytes = vec![0; 64 * 1024];
        loop {
            match filler.write(&bytes) {
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::StorageFull => return Ok(()),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Gives the room back.
    ///
    /// # Errors
    /// When it was not taken.
    pub fn make_room(&self, broker: i32) -> Result<()> {
        fs::remove_file(self.cluster.broker_data(broker).join(FILLER))?;
        self.note("full", &Process::Broker(broker), false);
        Ok(())
    }

    /// The data of a stopped broker moves back from its small disk.
    ///
    /// # Errors
    /// When something there is still in use.
    pub fn usual_disk(&self, broker: i32) -> Result<()> {
        let data = self.cluster.broker_data(broker);
        let kept = data.with_extension("kept");
        fs::create_dir(&kept)?;
        run("cp", &["-a", text(&data.join("."))?, text(&kept)?])?;
        run("umount", &[text(&data)?])?;
        fs::remove_dir(&data)?;
        fs::rename(&kept, &data)?;
        Ok(fs::create_dir(self.laboratory(Process::Broker(broker)))?)
    }

    /// What a stopped broker's laboratory knows of its files is of other files.
    fn new_laboratory(&self, process: Process) -> Result<()> {
        let laboratory = self.laboratory(process);
        if laboratory.is_dir() {
            fs::remove_dir_all(&laboratory)?;
            fs::create_dir(&laboratory)?;
        }
        Ok(())
    }

    /// The power of these processes goes: they are gone at the same moment, and with them what was
    /// not synced, as the seed decides.
    ///
    /// # Errors
    /// When the programs are not those of the chaos build.
    pub fn cut_power(&self, processes: &[Process], seed: u64) -> Result<PowerCut> {
        self.require_chaos_build()?;
        for process in processes {
            self.note("no power", &process, true);
        }
        self.kill_all(processes)?;
        let homes = processes
            .iter()
            .flat_map(|process| self.cluster.homes(*process));
        let mut all = PowerCut::default();
        for (home, number) in homes.zip(0..) {
            let cut = forget_unsynced(
                &home.join("chaos"),
                seed.wrapping_mul(31).wrapping_add(number),
            )
            .with_context(|| home.display().to_string())?;
            all.pending += cut.pending;
            all.undone += cut.undone;
            all.bytes_lost += cut.bytes_lost;
            all.torn += cut.torn;
        }
        for process in processes {
            self.note("no power", &process, false);
        }
        Ok(all)
    }

    /// Makes the disk of `process` fail as `lines` describe, in the format of
    /// `broker/storage/src/disk/chaos_dir.rs`. An empty string ends the faults.
    ///
    /// # Errors
    /// If the control file cannot be written, or the nodes were built without the test features.
    pub fn disk(&self, process: Process, lines: &str) -> Result<()> {
        self.require_chaos_build()?;
        let name = format!("disk: {}", lines.trim());
        let file = self.laboratory(process).join("faults");
        if lines.is_empty() {
            self.note("disk", &process, false);
        } else {
            self.note(&name, &process, true);
            self.note(&name, &process, false);
            self.note("disk", &process, true);
        }
        // A reader sees the old text or the new one.
        let temporary = file.with_extension("tmp");
        fs::write(&temporary, lines)?;
        Ok(fs::rename(temporary, file)?)
    }

    /// Applies `effect` to every sync that can make a topic's records durable: those of its own
    /// files, and the journal's.
    ///
    /// # Errors
    /// As [`Self::disk`].
    pub fn syncs(&self, process: Process, topic: &str, effect: &str) -> Result<()> {
        let lines = format!("sync {topic} {effect}\nsync data/{JOURNAL} {effect}\n");
        self.disk(process, &lines)
    }

    /// Shifts the wall clock of `process` by `millis` from the true time.
    ///
    /// # Errors
    /// As [`Self::disk`].
    pub fn clock(&self, process: Process, millis: i64) -> Result<()> {
        self.require_chaos_build()?;
        self.note("clock", &process, millis != 0);
        let file = self.laboratory(process).join("clock-offset-ms");
        Ok(fs::write(file, millis.to_string())?)
    }

    /// What a process keeps.
    #[must_use]
    pub fn homes(&self, process: Process) -> Vec<PathBuf> {
        self.cluster.homes(process)
    }

    fn laboratory(&self, process: Process) -> PathBuf {
        self.cluster.homes(process).remove(0).join("chaos")
    }
}

#[cfg(feature = "chaos")]
fn forget_unsynced(home: &Path, seed: u64) -> Result<PowerCut> {
    let cut = kuorum_storage::chaos_dir::cut_power(home, seed, false)?;
    Ok(PowerCut {
        pending: cut.pending,
        undone: cut.undone,
        bytes_lost: cut.bytes_lost,
        torn: cut.torn,
    })
}

#[cfg(not(feature = "chaos"))]
fn forget_unsynced(_: &Path, _: u64) -> Result<PowerCut> {
    anyhow::bail!("only programs of the chaos build forget what was not synced: `make chaos-build`")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a fault injector for a fake cluster. Only the processes in `writers` appear to be
    /// built with the test features.
    fn faults_with(directory: &Path, writers: &[Process]) -> Faults {
        let cluster = LocalCluster::at(directory, 1, directory);
        for process in every_process() {
            let chaos = cluster.homes(process)[0].join("chaos");
            fs::create_dir_all(&chaos).unwrap();
            if writers.contains(&process) {
                fs::write(chaos.join("journal"), "").unwrap();
            }
        }
        Faults::new(cluster, None, History::default())
    }

    /// Release binaries cannot simulate faults. If the fault injector did not refuse them, a
    /// simulated power cut would report success without undoing any write.
    #[test]
    fn simulated_faults_are_refused_unless_every_node_has_the_test_features() {
        let broker = Process::Broker(1);
        for count in [0, 3, 5] {
            let directory = tempfile::tempdir().unwrap();
            let faults = faults_with(directory.path(), &every_process()[..count]);
            for error in [
                faults.cut_power(&[broker], 1).unwrap_err(),
                faults.disk(broker, "write payments enospc").unwrap_err(),
                faults.syncs(broker, "payments", "eio").unwrap_err(),
                faults.clock(broker, 1_000).unwrap_err(),
            ] {
                assert!(error.to_string().contains("cannot simulate"), "{error}");
            }
            assert!(faults.history.entries().is_empty());
        }
    }

    #[test]
    fn simulated_faults_reach_nodes_with_the_test_features() {
        let directory = tempfile::tempdir().unwrap();
        let faults = faults_with(directory.path(), &every_process());
        faults.clock(Process::Broker(1), 1_000).unwrap();
        let file = directory.path().join("broker-1/chaos/clock-offset-ms");
        assert_eq!(fs::read_to_string(file).unwrap(), "1000");
    }
}
