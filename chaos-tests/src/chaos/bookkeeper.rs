//! Consume-transform-produce applications on stock clients. Each books bank transfers in its own
//! process, and the others or its successor must recover when it fails.

use std::fs::File;
use std::process::Stdio;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

use super::lab::Lab;
use super::stock::{self, Kind};
use kuorum_checks::history::Event;

/// What all of them do.
#[derive(Clone, Copy, Debug)]
pub struct Books {
    pub from: &'static str,
    pub to: &'static str,
    pub group: &'static str,
}

/// One of them.
#[derive(Debug)]
pub struct Bookkeeper {
    /// Its place among them: who takes it over has the same transactional id.
    pub place: usize,
    child: Child,
}

/// The client that the one in this place has.
fn kind(place: usize) -> &'static Kind {
    match place % 2 {
        0 => &stock::OLDER_LIBRDKAFKA,
        _ => &stock::JAVA,
    }
}

impl Bookkeeper {
    /// Begins to book. What the client logs goes to a file beside the cluster.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn begin(lab: &Lab, books: Books, place: usize) -> Result<Self> {
        let log = format!("bookkeeper-{place}.log");
        let log = lab.faults.cluster.directory().join(log);
        let complaints = File::options().create(true).append(true).open(log)?;
        let (folder, kind) = (stock::usual_folder(), kind(place));
        let mut program: Command =
            stock::program(kind.client, &folder, "Bookkeeper.java", "bookkeeper.py");
        let child = program
            .env("KUORUM_BOOTSTRAP", lab.bootstrap().servers)
            .args([books.from, books.to, books.group])
            .arg(format!("{}-{place}", books.group))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(complaints)
            .kill_on_drop(true)
            .spawn()
            .context(kind.name)?;
        Ok(Self { place, child })
    }

    /// SIGKILL.
    ///
    /// # Errors
    /// When it had ended before.
    pub async fn kill(mut self, lab: &Lab) -> Result<()> {
        self.note(lab, "down", true);
        self.signal(Signal::KILL)?;
        self.child.wait().await?;
        Ok(())
    }

    /// SIGSTOP, and SIGCONT.
    ///
    /// # Errors
    /// When it has ended.
    pub fn stand_still(&self, lab: &Lab, stands_still: bool) -> Result<()> {
        self.note(lab, "paused", stands_still);
        self.signal(match stands_still {
            true => Signal::STOP,
            false => Signal::CONT,
        })
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        let id = self
            .child
            .id()
            .context("a bookkeeper has ended by itself")?;
        let pid = Pid::from_raw(i32::try_from(id)?).context("a process has a number")?;
        Ok(kill_process(pid, signal)?)
    }

    fn note(&self, lab: &Lab, fault: &str, begins: bool) {
        lab.history.note(Event::Fault {
            fault: fault.to_owned(),
            target: format!("bookkeeper {} ({})", self.place, kind(self.place).name),
            begins,
        });
    }
}
