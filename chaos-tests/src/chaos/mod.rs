//! Fault injection on real processes. A [`lab`] is a cluster under test, [`faults`] and [`network`]
//! break it, and a history records what clients saw. [`kuorum_checks`] judges the history and
//! [`report`] renders it as one page.
//!
//! Each of the [`scenarios`] names the rule that it guards, waits for conditions rather than for
//! fixed times, and leaves no process or file behind.

pub mod applications;
mod bank;
pub mod bookkeeper;
pub mod faults;
pub mod group;
pub mod lab;
pub mod network;
mod queue;
pub mod report;
pub mod sandbox;
pub mod scenarios;
mod scripted_producer;
pub mod share_worker;
pub mod soak;
pub mod stock;
pub mod stories;
mod timeline;
pub mod watch;
