//! Tests that run the simulation.

#[cfg(feature = "mutations")]
mod mutations;
mod seeds;
mod stories;
