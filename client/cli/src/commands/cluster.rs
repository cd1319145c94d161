//! `kuorum cluster`: commands that concern the whole cluster.

mod backup;
mod recover;
mod roll;

use clap::Subcommand;

use crate::Global;
use crate::failure::Failure;

#[derive(Debug, Subcommand)]
pub(crate) enum Cluster {
    /// Save the cluster's metadata to a new file; it holds no records and no group offsets
    Backup(backup::Backup),
    /// Compare a recovered quorum with the brokers' logs, then let the brokers serve again
    ///
    /// This is the step after `kuorum-controller recover`. It shows every difference, and changes
    /// nothing until you confirm.
    Recover(recover::Recover),
    /// Restart one node at a time, each when it is safe
    Roll(roll::Roll),
}

impl Cluster {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        match self {
            Self::Backup(command) => command.run(global).await,
            Self::Recover(command) => command.run(global).await,
            Self::Roll(command) => command.run(global).await,
        }
    }
}
