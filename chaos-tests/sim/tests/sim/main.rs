//! Tests that run the simulation.

#[cfg(feature = "mutations")]
mod mutations;
mod scripted;
mod seeds;
