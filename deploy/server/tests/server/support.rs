//! Runs `kuorum-server` on loopback, and commits a transaction against it.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use kuorum_client::{
    ConsumerConfig, GroupConsumer, ProducerConfig, ProducerRecord, TransactionalProducer,
};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::net::TcpSocket;

pub const APACHE: &str = include_str!("examples/apache.env");
pub const CONFLUENT: &str = include_str!("examples/confluent.env");
pub const BITNAMI: &str = include_str!("examples/bitnami.env");
pub const TESTCONTAINERS: &str = include_str!("examples/testcontainers.env");
pub const SERVER_PROPERTIES: &str = include_str!("examples/server.properties");

/// What Testcontainers waits for.
pub const READY: &str = "Transitioning from RECOVERY to RUNNING";
const TIMEOUT: Duration = Duration::from_secs(60);

/// Parses lines of `NAME=value`. A later line wins.
pub fn variables(text: &str) -> BTreeMap<String, String> {
    let lines = text.split('\n').filter_map(|line| line.split_once('='));
    lines
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

/// Stands in for a container: it has a volume, and maps the examples' ports to free loopback ports.
pub struct Sandbox {
    directory: TempDir,
    /// A bound socket that does not listen keeps other tests from picking its port.
    ports: BTreeMap<u16, TcpSocket>,
}

impl Sandbox {
    pub fn new() -> Self {
        let reserve = |port| {
            let socket = TcpSocket::new_v4().unwrap();
            socket.set_reuseaddr(true).unwrap();
            socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
            (port, socket)
        };
        Self {
            directory: TempDir::new().unwrap(),
            ports: [9092, 9093, 9094, 9112, 9132, 19092, 29092, 29093]
                .map(reserve)
                .into(),
        }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Returns the address that stands in for a port.
    pub fn address(&self, port: u16) -> String {
        self.ports[&port].local_addr().unwrap().to_string()
    }

    /// Replaces the addresses in an example.
    pub fn localize(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for port in self.ports.keys() {
            for before in ["//", "@", "="] {
                for host in ["", "0.0.0.0", "localhost", "broker", "kafka"] {
                    let local = format!("{before}{}", self.address(*port));
                    text = text.replace(&format!("{before}{host}:{port}"), &local);
                }
            }
        }
        text
    }

    /// Returns the program with the variables of `example`, then the sandbox's own, then `more`.
    pub fn command(&self, example: &str, more: &str) -> Command {
        let mut command = program();
        command
            .envs(variables(&self.localize(example)))
            .env("KUORUM_LOG_DIRS", self.path("data"))
            .env("KUORUM_HTTP_LISTENER", self.address(9112))
            .env("KUORUM_ADMIN_LISTENER", self.address(9132))
            .envs(variables(more));
        command
    }

    /// Returns every file in the sandbox with its content.
    pub fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        fn add(directory: &Path, files: &mut BTreeMap<PathBuf, Vec<u8>>) {
            for entry in std::fs::read_dir(directory).unwrap() {
                let path = entry.unwrap().path();
                files.insert(path.clone(), std::fs::read(&path).unwrap_or_default());
                if path.is_dir() {
                    add(&path, files);
                }
            }
        }
        let mut files = BTreeMap::new();
        add(self.directory.path(), &mut files);
        files
    }
}

pub fn program() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_kuorum-server"));
    command.env_clear();
    command
}

/// A process that is killed when it is dropped.
pub struct Process {
    child: Child,
    lines: Receiver<String>,
    /// What has been read from stdout and stderr.
    pub output: String,
}

impl Process {
    pub fn spawn(command: &mut Command) -> Self {
        Self::with_stderr(command, Stdio::piped())
    }

    pub fn with_stderr(command: &mut Command, stderr: Stdio) -> Self {
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(stderr)
            .spawn()
            .unwrap();
        let (sender, lines) = mpsc::channel();
        let streams: [Box<dyn Read + Send>; 2] = [
            Box::new(child.stdout.take().unwrap()),
            match child.stderr.take() {
                Some(stderr) => Box::new(stderr),
                None => Box::new(std::io::empty()),
            },
        ];
        for stream in streams {
            let sender = sender.clone();
            let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
            std::thread::spawn(move || lines.try_for_each(|line| sender.send(line)));
        }
        let output = String::new();
        Self {
            child,
            lines,
            output,
        }
    }

    /// Starts a node and waits until it is ready.
    pub fn ready(command: &mut Command) -> Self {
        let mut process = Self::spawn(command);
        process.wait_for(READY);
        process
    }

    /// Waits for a line that contains `text`, and returns the rest of it.
    pub fn wait_for(&mut self, text: &str) -> String {
        let deadline = Instant::now() + TIMEOUT;
        while let Some(line) = self.next_line(deadline) {
            if let Some((_, rest)) = line.split_once(text) {
                return rest.to_owned();
            }
        }
        panic!("the process ended without `{text}`:\n{}", self.output);
    }

    fn next_line(&mut self, deadline: Instant) -> Option<String> {
        let line = self
            .lines
            .recv_timeout(deadline.saturating_duration_since(Instant::now()));
        assert_ne!(line, Err(RecvTimeoutError::Timeout), "{}", self.output);
        line.ok()
            .inspect(|line| self.output += &format!("{line}\n"))
    }

    /// Waits for the end of the process, and checks its exit code. Returns its output.
    pub fn exits_with(mut self, code: i32) -> String {
        let deadline = Instant::now() + TIMEOUT;
        while self.next_line(deadline).is_some() {}
        assert_eq!(
            self.child.wait().unwrap().code(),
            Some(code),
            "{}",
            self.output
        );
        std::mem::take(&mut self.output)
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Sends a signal, after which the process must exit with 0. Returns its output.
    pub fn stop(self, signal: Signal) -> String {
        self.signal(signal);
        self.exits_with(0)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Commits a transaction that writes `value`.
pub async fn commit(bootstrap: &str, value: &'static str) {
    let config = ProducerConfig::new(bootstrap).unwrap();
    let config = config.with("transactional.id", "transfers").unwrap();
    let mut producer = TransactionalProducer::new(config).await.unwrap();
    let transaction = producer.begin().await.unwrap();
    drop(
        transaction
            .send(ProducerRecord::new("payments", value))
            .await
            .unwrap(),
    );
    transaction.commit().await.unwrap();
    assert!(producer.close(TIMEOUT).await);
}

/// Reads the first `count` committed values through a new group.
pub async fn read(bootstrap: &str, count: usize) -> Vec<String> {
    let settings = [
        ("group.id", "billing"),
        ("auto.offset.reset", "earliest"),
        ("isolation.level", "read_committed"),
    ];
    let config = ConsumerConfig::new(bootstrap)
        .unwrap()
        .with_all(settings)
        .unwrap();
    let mut consumer = GroupConsumer::new(config).unwrap();
    consumer.subscribe(["payments"]).unwrap();
    let (mut values, deadline) = (Vec::new(), Instant::now() + TIMEOUT);
    while values.len() < count {
        assert!(Instant::now() < deadline, "only {values:?}");
        for record in consumer.poll(Duration::from_secs(1)).await.unwrap() {
            values.push(String::from_utf8_lossy(&record.value.unwrap()).into_owned());
        }
    }
    consumer.close(TIMEOUT).await.unwrap();
    values
}
