//! Process handling shared by the broker and controller programs: stop signals, exit and restart.

use std::fmt::Display;
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::logging;

/// The signals that ask a server to stop: SIGTERM and SIGINT.
#[derive(Debug)]
pub struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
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
        })
    }

    /// Waits for the next signal.
    pub async fn recv(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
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
#[allow(clippy::print_stderr)] // Logging may not be set up yet.
pub fn exit(program: &str, result: Result<(), impl Display>) -> ExitCode {
    logging::flush();
    let Err(error) = result else {
        return ExitCode::SUCCESS;
    };
    // Print the line with a single write, so that a panic message from another thread cannot split
    // it.
    let line = format!("{program}: {error:#}\n");
    eprint!("{line}");
    ExitCode::FAILURE
}

/// Executes this program again, with the same arguments. Returns only on failure.
pub fn restart() -> io::Error {
    logging::flush();
    let mut arguments = std::env::args_os();
    let program = arguments.next().unwrap_or_default();
    let program = std::env::current_exe().unwrap_or_else(|_| program.into());
    Command::new(program).args(arguments).exec()
}
