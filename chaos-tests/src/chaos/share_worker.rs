//! A member of a share group on a stock client. The harness drives the client's process with the
//! commands of `conformance/python/share_members.py`, so all workers' events are on one clock.

use std::collections::HashMap;
use std::fs::File;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::lab::{Lab, SETTLE};
use super::queue::{GROUP, TOPIC};
use super::stock::{self, Login};
use crate::transfers::number_in;
use kuorum_checks::history::{Event, History, ShareStep};

/// The clients that have share consumers, as `conformance/install.sh` calls them.
pub const CLIENTS: &[&str] = &["librdkafka", "java", stock::FRANZ_GO_SHARE];
/// How long a worker holds a poll's records, so that most faults find some in flight.
const WORK_TIME: Duration = Duration::from_millis(50);

/// A running worker.
#[derive(Debug)]
pub struct ShareWorker {
    client: &'static str,
    must_die: Arc<AtomicBool>,
    confirmed: Arc<AtomicU64>,
    task: JoinHandle<Result<()>>,
}

impl ShareWorker {
    /// Starts a worker. Its client logs to a file beside the cluster.
    ///
    /// # Errors
    /// If the client cannot be started.
    pub async fn start(lab: &Lab, client: &'static str, login: &Login) -> Result<Self> {
        let log = lab.faults.cluster.directory().join(format!("{client}.log"));
        let folder = stock::usual_folder();
        let mut child = stock::program(client, &folder, "ShareMembers.java", "share_members.py")
            .envs(login.variables())
            .env("KUORUM_BOOTSTRAP", lab.bootstrap().servers)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::options().create(true).append(true).open(log)?)
            .kill_on_drop(true)
            .spawn()
            .context(client)?;
        let confirmed = Arc::default();
        let mut process = ClientProcess {
            client,
            commands: child.stdin.take().context("its input is a pipe")?,
            replies: BufReader::new(child.stdout.take().context("its output is a pipe")?).lines(),
            child,
            confirmed: Arc::clone(&confirmed),
            history: lab.history.clone(),
        };
        process.call(&format!("open m {GROUP} {TOPIC} 0")).await?;
        process.note_down(false);
        let must_die = Arc::new(AtomicBool::new(false));
        let task = tokio::spawn(process.work(Arc::clone(&must_die)));
        Ok(Self {
            client,
            must_die,
            confirmed,
            task,
        })
    }

    /// Returns how many of this worker's accept and reject acknowledgements the broker has
    /// confirmed.
    ///
    /// # Errors
    /// If the worker has failed.
    pub fn confirmed(&self) -> Result<u64> {
        let client = self.client;
        ensure!(
            !self.task.is_finished(),
            "the queue's worker on {client} has failed: see {client}.log"
        );
        Ok(self.confirmed.load(Ordering::Relaxed))
    }

    /// Kills the worker when it next holds records.
    ///
    /// # Errors
    /// If it gets none, or had failed.
    pub async fn kill_while_holding(self) -> Result<()> {
        self.must_die.store(true, Ordering::Relaxed);
        let ended = timeout(SETTLE, self.task).await;
        ended.with_context(|| format!("{} gets no records", self.client))??
    }

    /// Kills the worker at once.
    ///
    /// # Errors
    /// If it had failed.
    pub async fn kill(self) -> Result<()> {
        self.task.abort();
        match self.task.await {
            Err(error) if error.is_cancelled() => Ok(()),
            ended => ended?,
        }
    }
}

struct ClientProcess {
    client: &'static str,
    child: Child,
    commands: ChildStdin,
    replies: Lines<BufReader<ChildStdout>>,
    confirmed: Arc<AtomicU64>,
    history: History,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Reply {
    records: Vec<Record>,
    /// The acknowledgements' error code for each partition.
    results: HashMap<i32, i32>,
    error: Option<String>,
}

#[derive(Deserialize)]
struct Record {
    partition: i32,
    offset: i64,
    deliveries: u16,
    key: String,
    value: String,
}

const ACCEPT: &str = "ACCEPT";
const RELEASE: &str = "RELEASE";
const REJECT: &str = "REJECT";

/// A few records are invalid, a few always fail, and more fail once.
fn acknowledgement(id: u64, deliveries: u16) -> &'static str {
    match (id % 97, deliveries) {
        (0, _) => REJECT,
        (1, _) | (2..10, 1) => RELEASE,
        _ => ACCEPT,
    }
}

impl ClientProcess {
    async fn work(mut self, must_die: Arc<AtomicBool>) -> Result<()> {
        let mut last_poll = Vec::new();
        loop {
            let mut held = Vec::new();
            for record in self.call("poll m").await?.records {
                let id = number_in(record.value.as_bytes())?;
                held.push((id, record.partition, acknowledgement(id, record.deliveries)));
                let step = ShareStep::Delivered {
                    worker: self.client.into(),
                    key: record.key,
                    offset: record.offset,
                    // Only the Java client acknowledges a record in a later share session than the
                    // session that fetched it.
                    prefetched: self.client == "java" && last_poll.contains(&id),
                };
                self.note(id, step);
            }
            last_poll = held.iter().map(|&(id, ..)| id).collect();
            if held.is_empty() {
                continue;
            }
            if must_die.load(Ordering::Relaxed) {
                self.note_down(true);
                return Ok(self.child.kill().await?);
            }
            sleep(WORK_TIME).await;
            let mut command = vec!["acknowledge m"];
            for &(id, _, kind) in &held {
                command.push(kind);
                if kind == ACCEPT {
                    self.note(id, ShareStep::Accepting);
                }
            }
            let results = self.call(&command.join(" ")).await?.results;
            for (id, partition, kind) in held {
                if kind != RELEASE && results.get(&partition) == Some(&0) {
                    self.note(id, ShareStep::Confirmed);
                    self.confirmed.fetch_add(1, Ordering::Relaxed);
                }
            }
        }
    }

    async fn call(&mut self, command: &str) -> Result<Reply> {
        let line = format!("{command}\n");
        self.commands.write_all(line.as_bytes()).await?;
        let line = self.replies.next_line().await?;
        let line = line.with_context(|| format!("{} has exited", self.client))?;
        let reply: Reply = serde_json::from_str(&line).context(line.clone())?;
        if let Some(error) = &reply.error {
            let text = format!("{} reports: {error}", self.client);
            self.history.note(Event::Step { text });
        }
        Ok(reply)
    }

    fn note(&self, id: u64, step: ShareStep) {
        self.history.note(Event::Share { id, step });
    }

    fn note_down(&self, begins: bool) {
        self.history.note(Event::Fault {
            fault: "down".to_owned(),
            target: format!("worker ({})", self.client),
            begins,
        });
    }
}
