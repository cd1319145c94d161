//! Process handling shared by the broker and controller programs: stop signals and exit.

use std::ffi::OsString;
use std::fmt::Display;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::logging;

const LOGGER: &str = "kuorum_transport::program";

/// The signals that ask a server to stop: SIGTERM and SIGINT. SIGHUP is ignored, because log
/// rotation and closing terminals send it.
#[derive(Debug)]
pub struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
    stops_on_hangup: bool,
}

impl StopSignals {
    /// Installs the handlers. A signal that arrives before [`Self::recv`] is called is kept.
    ///
    /// # Errors
    /// If a handler cannot be installed.
    pub fn listen() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
            stops_on_hangup: false,
        })
    }

    /// Makes SIGHUP a stop signal too, for a process that should end with its terminal.
    pub fn stop_on_hangup(&mut self) {
        self.stops_on_hangup = true;
    }

    /// Waits for the next stop signal.
    pub async fn recv(&mut self) {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => return,
                _ = self.interrupt.recv() => return,
                _ = self.hangup.recv() => match self.stops_on_hangup {
                    true => return,
                    false => tracing::info!(target: LOGGER, "SIGHUP is ignored; SIGTERM stops this node"),
                },
            }
        }
    }
}

/// Prints the result of a command that has done its work. A closed pipe, as after `| head`, is not
/// an error.
///
/// # Errors
/// If stdout cannot be written for another reason.
pub fn print_line(text: &str) -> io::Result<()> {
    match writeln!(io::stdout().lock(), "{text}") {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        result => result,
    }
}

/// Flushes the log, prints the error with its causes if there is one, and returns the exit code.
pub fn exit(program: &str, result: Result<(), impl Display>) -> ExitCode {
    logging::flush();
    let Err(error) = result else {
        return ExitCode::SUCCESS;
    };
    logging::write_fatal(&format!("{program}: {error:#}\n"));
    ExitCode::FAILURE
}

/// The name by which this program was called, without its directory.
#[must_use]
pub fn name() -> OsString {
    let called = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    called.file_name().unwrap_or_default().to_owned()
}
