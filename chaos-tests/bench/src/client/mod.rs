//! The client's part of `make bench`. `client.sh` starts a cluster and runs `compare` on it.

mod compare;
mod load;
mod work;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use tokio::runtime::Builder;

pub use self::load::Load;

const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Measures everything, and fails if a limit is missed.
    Compare(compare::Compare),
    /// One run of the producer.
    Produce(Load),
    /// One run of the consumer.
    Consume(Load),
    /// Fills the producer's buffer, whatever RECORDS is.
    Fill(Load),
}

pub fn run(command: Command) -> Result<ExitCode> {
    let mut runtime = match command {
        Command::Fill(_) => Builder::new_current_thread(),
        _ => Builder::new_multi_thread(),
    };
    let runtime = runtime.enable_all().build()?;
    match command {
        Command::Compare(compare) => return runtime.block_on(compare.run()),
        Command::Produce(load) => runtime.block_on(load.produce())?,
        Command::Consume(load) => runtime.block_on(load.consume())?,
        Command::Fill(load) => runtime.block_on(load.fill())?,
    }
    Ok(ExitCode::SUCCESS)
}
