//! A stock producer that a scenario controls call by call. The commands are those of
//! `conformance/python/scripted.py`.

use std::fs::File;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout};
use tokio::time::timeout;

use super::lab::{Lab, SETTLE};
use super::stock;

/// The producer's process, which is killed on drop.
#[derive(Debug)]
pub(super) struct ScriptedProducer {
    _child: Child,
    commands: ChildStdin,
    results: Lines<BufReader<ChildStdout>>,
}

impl ScriptedProducer {
    /// Starts an idempotent librdkafka producer with the additional `settings`.
    pub fn start(lab: &Lab, settings: &[&str]) -> Result<Self> {
        Self::start_on("librdkafka", lab, settings)
    }

    /// Starts an idempotent producer on the library `client`. The producer logs to `producer.log`
    /// in the cluster's directory.
    pub fn start_on(client: &str, lab: &Lab, settings: &[&str]) -> Result<Self> {
        let folder = stock::usual_folder();
        let log = File::create(lab.faults.cluster.directory().join("producer.log"))?;
        let mut child = stock::program(client, &folder, "Scripted.java", "scripted.py")
            .arg(format!("bootstrap.servers={}", lab.bootstrap().servers))
            .arg("enable.idempotence=true")
            .args(settings)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .context("cannot start the producer")?;
        Ok(Self {
            commands: child.stdin.take().context("its input is a pipe")?,
            results: BufReader::new(child.stdout.take().context("its output is a pipe")?).lines(),
            _child: child,
        })
    }

    /// Runs a command and returns its result.
    pub async fn attempt(&mut self, command: &str) -> Result<String> {
        let line = format!("{command}\n");
        self.commands.write_all(line.as_bytes()).await?;
        let result = timeout(SETTLE, self.results.next_line()).await;
        let result = result.with_context(|| format!("`{command}` did not return"))??;
        result.context("the producer has exited; see producer.log")
    }

    /// Runs a command that must succeed.
    pub async fn run(&mut self, command: &str) -> Result<()> {
        let result = self.attempt(command).await?;
        ensure!(result == "ok", "`{command}`: {result}");
        Ok(())
    }

    /// Queues a record.
    pub async fn send(&mut self, (topic, partition): (&str, i32), value: &[u8]) -> Result<()> {
        let value = str::from_utf8(value)?;
        self.run(&format!("send {topic} {partition} {value}")).await
    }

    /// Waits until the client library logs a line that matches the regular expression `pattern`.
    pub async fn expect(&mut self, pattern: &str) -> Result<()> {
        self.run(&format!("expect {pattern}")).await
    }
}
