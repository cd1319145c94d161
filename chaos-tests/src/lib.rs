//! Drives clusters of real processes: starts and kills them, writes and reads records, and injects
//! faults. The `harness` program, the benchmarks and the tests in `tests/` are built on it.

pub mod admin;
pub mod brokers;
pub mod chaos;
pub mod cluster;
pub mod credentials;
pub mod handover;
pub mod kills;
pub mod many_replicas;
pub mod member_wire;
pub mod read_work_write;
pub mod reassignment;
pub mod transactional_producer;
pub mod transfers;
pub mod workload;
