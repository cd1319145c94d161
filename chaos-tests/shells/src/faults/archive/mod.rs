//! The archive in a whole cluster, on an object store in memory.

pub(super) mod cases;
#[cfg(test)]
mod disaster_tests;
#[cfg(test)]
mod finishing_tests;
mod innocent;
mod lab;
#[cfg(test)]
mod load_tests;
mod mixed;
#[cfg(test)]
#[cfg(feature = "mutations")]
mod mutations;
#[cfg(test)]
mod points_tests;
#[cfg(test)]
mod read_tests;
#[cfg(test)]
mod restore_tests;
#[cfg(test)]
mod share_tests;
#[cfg(test)]
mod upkeep_tests;
#[cfg(test)]
mod upload_tests;
