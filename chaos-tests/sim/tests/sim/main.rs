//! Tests that run the simulation.

#[cfg(feature = "mutations")]
mod mutations;
mod parts;
mod scripted;
mod seeds;
