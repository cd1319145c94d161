//! Handlers for requests on partition logs. Each finds the partition, calls it under its lock, and
//! converts the result to a response.

pub mod delete_records;
pub mod describe_producers;
pub mod fetch;
pub mod leaders;
pub mod list_offsets;
pub mod offset_for_leader_epoch;
pub mod produce;
pub mod write_txn_markers;

#[cfg(test)]
mod tests;
