//! Runs the share-group worker from `docs/ordering.md`, a Java equivalent, and a mock database in
//! which both workers store the records.
//!
//! As `docs/queues.md` advises, the database ignores a record unless its offset is above the last
//! offset stored for its key. The database can also make the workers' record handlers crash, hang
//! or wait.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::lab::Lab;
use super::stock;

const PAGE: &str = include_str!("../../../docs/ordering.md");
/// A record with this amount crashes every worker that handles it.
pub(super) const POISON: i64 = -1;

/// The records that the mock database has stored, and the faults that it simulates.
#[derive(Debug, Default)]
pub(super) struct Books {
    /// For each key, the offset and amount of each record that the database accepted, in order of
    /// acceptance.
    pub booked: BTreeMap<String, Vec<(i64, i64)>>,
    pub is_away: bool,
    /// How long each call from a worker to the database takes.
    pub delay: Duration,
    /// The number of upcoming database calls that will hang forever.
    pub hangs: usize,
}

/// The running database and workers, which all stop when this value is dropped.
pub(super) struct Bank {
    pub books: Arc<Mutex<Books>>,
    _tasks: JoinSet<Result<()>>,
}

/// Returns the first code block in `docs/ordering.md` that is marked as `language`.
pub(super) fn printed(language: &str) -> Result<&'static str> {
    let block = PAGE
        .split_once(&format!("```{language}\n"))
        .and_then(|(_, rest)| rest.split("```").next());
    block.with_context(|| format!("docs/ordering.md has no {language} block"))
}

impl Bank {
    /// Starts the database, and workers that are restarted whenever they exit.
    pub(super) async fn start(lab: &Lab, clients: &[&str]) -> Result<Self> {
        let (books, mut tasks) = (Arc::<Mutex<Books>>::default(), JoinSet::new());
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let directory = lab.faults.cluster.directory();
        let worker = std::path::absolute(directory.join("worker.py"))?;
        File::create(&worker)?.write_all(printed("python")?.as_bytes())?;
        for client in clients {
            let log = File::options()
                .create(true)
                .append(true)
                .open(directory.join(format!("{client}.log")))?;
            let mut command = stock::program(
                client,
                &stock::usual_folder(),
                "BankWorker.java",
                &worker.to_string_lossy(),
            );
            command
                .env("KUORUM_BOOTSTRAP", lab.bootstrap().servers)
                .env("BANK_PORT", listener.local_addr()?.port().to_string())
                .env("PYTHONPATH", stock::scripts().join("python"))
                .stdin(Stdio::null())
                .stderr(log)
                .kill_on_drop(true);
            tasks.spawn(supervise(command));
        }
        tasks.spawn(serve(listener, Arc::clone(&books)));
        Ok(Self {
            books,
            _tasks: tasks,
        })
    }
}

async fn supervise(mut command: Command) -> Result<()> {
    loop {
        command.spawn()?.wait().await?;
    }
}

async fn serve(listener: TcpListener, books: Arc<Mutex<Books>>) -> Result<()> {
    let mut calls = JoinSet::new();
    loop {
        calls.spawn(call(listener.accept().await?.0, Arc::clone(&books)));
        while calls.try_join_next().is_some() {}
    }
}

async fn call(mut stream: TcpStream, books: Arc<Mutex<Books>>) -> Result<()> {
    let mut line = String::new();
    BufReader::new(&mut stream).read_line(&mut line).await?;
    let [key, offset, amount] = Vec::from_iter(line.split_whitespace())[..] else {
        return Ok(());
    };
    let (offset, amount) = (offset.parse()?, amount.parse()?);
    let delay = {
        let mut books = books.lock().await;
        match books.hangs.checked_sub(1) {
            Some(left) => {
                books.hangs = left;
                Duration::MAX
            }
            None => books.delay,
        }
    };
    sleep(delay).await;
    let mut books = books.lock().await;
    let reply = if amount == POISON {
        "crash\n"
    } else if books.is_away {
        "away\n"
    } else {
        let booked = books.booked.entry(key.to_owned()).or_default();
        if booked.last().is_none_or(|(last, _)| *last < offset) {
            booked.push((offset, amount));
        }
        "booked\n"
    };
    Ok(stream.write_all(reply.as_bytes()).await?)
}
