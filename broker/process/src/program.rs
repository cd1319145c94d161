//! Process handling shared by the broker and controller programs: stop signals, exit and restart.

use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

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

/// Executes this program again, with the same name and arguments. Returns only on failure.
pub fn restart() -> io::Error {
    logging::flush();
    let mut arguments = std::env::args_os();
    let called = arguments.next().unwrap_or_default();
    let path = match std::env::current_exe() {
        Ok(executable) => link_or_executable(executable, &name()),
        Err(_) => called.clone().into(),
    };
    Command::new(path).arg0(called).args(arguments).exec()
}

/// Returns the path of the link `name` in the directory of `executable`, if that link points to
/// `executable`. Otherwise returns `executable`. The link is preferred because `ps` and `pgrep`
/// identify a process by the name of the file that was executed.
fn link_or_executable(executable: PathBuf, name: &OsStr) -> PathBuf {
    let link = executable.with_file_name(name);
    match link.canonicalize() {
        Ok(target) if target == executable => link,
        _ => executable,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_restart_uses_a_link_only_if_it_leads_to_the_running_program() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().canonicalize().unwrap().join(name);
        for program in ["server", "other"] {
            std::fs::write(path(program), b"").unwrap();
        }
        symlink("server", path("controller")).unwrap();
        symlink("other", path("broker")).unwrap();
        for (called, executed) in [
            ("controller", "controller"),
            ("server", "server"),
            ("broker", "server"),
            ("other", "server"),
            ("missing", "server"),
            ("", "server"),
        ] {
            let chosen = link_or_executable(path("server"), called.as_ref());
            assert_eq!(chosen, path(executed), "called as {called:?}");
        }
    }
}
