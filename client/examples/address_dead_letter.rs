//! A user moves to street A ("Jl. A") and then to street B. Storing A fails, so it becomes a dead
//! letter. Replaying it overwrites B, unless B was dead-lettered too and is replayed after A.
//!
//! Needs a cluster: `KUORUM_BOOTSTRAP=localhost:9092 cargo run -p kuorum-client --example
//! address_dead_letter`
//!
//! The client code is in `support/addresses.rs`, which `make tour` runs too.

#![allow(clippy::print_stdout, reason = "an example shows what it does")]

mod support;

use crate::support::addresses::dead_letter_and_replay;
use crate::support::{Brokers, Result, unique};

#[tokio::main]
async fn main() -> Result {
    let brokers = Brokers::from_env()?;
    for (label, in_order) in [
        ("the dead letter alone", false),
        ("with what followed it", true),
    ] {
        let replay = dead_letter_and_replay(&brokers, &unique("addresses"), in_order).await?;
        let address = replay.address;
        println!("{label}: after its replay the user lives at {address}");
    }
    Ok(())
}
