//! A user changes their address to street A ("Jl. A") and then to street B. Storing address A
//! fails, so its record goes to a dead-letter topic. Replaying that record later overwrites the
//! newer address B. To prevent this, B's record must go to the dead-letter topic too, and be
//! replayed after A's.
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
