//! Starts and controls a "family": one process that runs the soak test's applications on one
//! client library.

use std::fs::File;
use std::process::Stdio;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result, bail, ensure};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::reports::Recorder;
use super::{GROUPS, PARTITIONS};
use crate::chaos::lab::{Lab, SETTLE};
use crate::chaos::stock::{self, Login};
use kuorum_checks::history::{Event, Membership};

/// The client libraries. Each entry has the library's name, and the name under which
/// `conformance/install.sh` installs the library's test program.
const FAMILIES: [(&str, &str); 3] = [
    ("librdkafka", "librdkafka"),
    ("java", "java"),
    ("franz-go", stock::FRANZ_GO_SOAK),
];
const WRITERS: [&str; 3] = ["writes", "table", "transfers"];
const READERS: [&str; 4] = ["auditor", "bookkeeper", "classic-group", "consumer-group"];
/// Each client library gets its own range of this many record ids, so that ids are unique in a run.
/// The first range belongs to the share group's topic.
const IDS_PER_FAMILY: u64 = 1_000_000_000;

#[derive(Debug)]
pub(super) struct Family {
    name: &'static str,
    applications: Vec<&'static str>,
    child: Child,
    input: ChildStdin,
    recorder: Arc<Mutex<Recorder>>,
    reading: JoinHandle<()>,
}

impl Family {
    pub(super) fn start_all(lab: &Lab, login: &Login) -> Result<Vec<Self>> {
        for (group, topic) in GROUPS {
            // These timeouts, in milliseconds, are the client libraries' defaults.
            let happened = Membership::Subscribes {
                topic: topic.into(),
                session_timeout: 45e3,
                rebalance_timeout: 300e3,
            };
            let group = group.into();
            lab.history.note(Event::Group { group, happened });
        }
        let clients = FAMILIES.map(|(_, client)| client);
        Self::start_some(lab, login, &clients, &[&WRITERS[..], &READERS].concat())
    }

    /// Starts only `applications`, on only `clients`. franz-go's program always runs all
    /// applications.
    pub(super) fn start_some(
        lab: &Lab,
        login: &Login,
        clients: &[&str],
        applications: &[&'static str],
    ) -> Result<Vec<Self>> {
        (1..)
            .zip(FAMILIES)
            .filter(|(_, (_, client))| clients.contains(client))
            .map(|(range, family)| Self::start(lab, login, family, range, applications))
            .collect()
    }

    fn start(
        lab: &Lab,
        login: &Login,
        (name, client): (&'static str, &str),
        range: u64,
        applications: &[&'static str],
    ) -> Result<Self> {
        let log = format!("applications-{name}.log");
        let mut child = stock::program(client, &stock::usual_folder(), "Soak.java", "soak.py")
            .envs(login.variables())
            .env("KUORUM_BOOTSTRAP", lab.bootstrap().servers)
            .env("APPLICATIONS", applications.join(","))
            .env("PARTITIONS", PARTITIONS.to_string())
            .env("FIRST_ID", (range * IDS_PER_FAMILY).to_string())
            .env("SEED", lab.seed.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(lab.faults.cluster.directory().join(log))?)
            .kill_on_drop(true)
            .spawn()
            .context(name)?;
        let input = child.stdin.take().context("its input is a pipe")?;
        let output = child.stdout.take().context("its output is a pipe")?;
        let recorder = Arc::new(Mutex::new(Recorder::new(
            name,
            lab.history.clone(),
            lab.wall(),
        )));
        let shared = Arc::clone(&recorder);
        let reading = tokio::spawn(async move {
            let mut lines = BufReader::new(output).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                lock(&shared).record(&line);
            }
        });
        Ok(Self {
            name,
            applications: applications.to_vec(),
            child,
            input,
            recorder,
            reading,
        })
    }

    pub(super) fn progress(&self) -> Result<Vec<(String, u64)>> {
        let (name, recorder) = (self.name, lock(&self.recorder));
        if let Some(failure) = &recorder.failure {
            bail!("{failure}");
        }
        ensure!(
            !self.reading.is_finished(),
            "{name} has exited: see applications-{name}.log"
        );
        let counts = self.applications.iter().map(|&application| {
            let successes = recorder.successes.get(application).copied();
            (format!("{name} {application}"), successes.unwrap_or(0))
        });
        Ok(counts.collect())
    }

    /// Tells the writers to send nothing more, and to wait for the outcomes of the writes already
    /// sent.
    pub(super) async fn stop_writers(&mut self) -> Result<()> {
        self.input.write_all(b"\n").await.context(self.name)
    }

    pub(super) fn ensure_writers_stopped(&self) -> Result<()> {
        let recorder = lock(&self.recorder);
        for &writer in self.applications.iter().filter(|it| WRITERS.contains(it)) {
            let has_stopped = recorder.stopped.contains(writer);
            ensure!(has_stopped, "{} {writer} waits for an outcome", self.name);
        }
        Ok(())
    }

    pub(super) async fn stop(mut self) -> Result<()> {
        self.progress()?;
        drop(self.input);
        timeout(SETTLE, self.child.wait())
            .await
            .context(self.name)??;
        Ok(self.reading.await?)
    }
}

fn lock(recorder: &Mutex<Recorder>) -> MutexGuard<'_, Recorder> {
    recorder.lock().unwrap_or_else(PoisonError::into_inner)
}
