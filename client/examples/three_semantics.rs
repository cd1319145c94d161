//! Runs one pipeline with at-most-once, at-least-once and exactly-once delivery. Each run suffers
//! the same two failures. A proxy drops the acknowledgement of one record, and the consumer crashes
//! between processing that record and committing its offset.
//!
//! Needs a cluster in `KUORUM_BOOTSTRAP`: `cargo run -p kuorum-client --example three_semantics`
//!
//! The client code is in `support/semantics.rs`, which `make tour` runs too.

#![allow(clippy::print_stdout, reason = "an example shows what it does")]

mod support;

use crate::support::semantics::{self, UNLUCKY};
use crate::support::{Brokers, Result, unique};

#[tokio::main]
async fn main() -> Result {
    let brokers = Brokers::from_env()?;
    for (name, guarantee) in semantics::ALL {
        let (input, output) = (unique("readings"), unique("counted"));
        let outcome = semantics::run(&brokers, guarantee, &input, &output).await?;
        if outcome.in_doubt > 0 {
            println!("a reading is in doubt");
        }
        let (written, counted) = (outcome.written.len(), outcome.counted.len());
        println!("acknowledgements from {UNLUCKY} on: {}", outcome.answers);
        println!("{name}: {written} of 3 in the log, {counted} of 3 counted");
    }
    Ok(())
}
