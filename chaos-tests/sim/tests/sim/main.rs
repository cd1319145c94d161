//! Tests that run the simulation.

mod handovers;
#[cfg(feature = "mutations")]
mod mutations;
mod parts;
mod scripted;
mod seeds;
