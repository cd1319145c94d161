//! `kuorum dev`: a cluster of one node. It executes `kuorum-server`, so that this program does not
//! have to contain a broker.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use clap::Args;

use crate::failure::Failure;

const SERVER: &str = "kuorum-server";

#[derive(Debug, Args)]
pub(crate) struct Dev {
    /// The port for clients. The node also uses this port plus 10, 20, 30 and 40. With 0, it picks
    /// free ports
    #[arg(long, default_value_t = 9092)]
    port: u16,
    /// Keep the data in this directory. By default it is deleted when the node stops
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// A setting of the node; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
}

impl Dev {
    /// Replaces this process with the server. Returns only on failure.
    pub(crate) fn exec(&self) -> Failure {
        // Prefer the server binary in this program's directory over one on the `PATH`, because it
        // has the same version.
        let beside = std::env::current_exe().map(|path| path.with_file_name(SERVER));
        let program = beside.ok().filter(|path| path.is_file());
        let mut command = Command::new(program.unwrap_or_else(|| SERVER.into()));
        command.args(["dev", "--port", &self.port.to_string()]);
        if let Some(data) = &self.data {
            command.arg("--data").arg(data);
        }
        command.args(self.set.iter().map(|setting| format!("--set={setting}")));
        Failure::usage(format!(
            "cannot run {SERVER}: {}. It must be beside kuorum or on the PATH; from a checkout, run `make install` or \
             `cargo install --locked --path deploy/server`",
            command.exec()
        ))
    }
}
