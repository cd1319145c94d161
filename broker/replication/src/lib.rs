//! Replication logic for one partition: ISR membership, the high watermark and truncation.
//!
//! Invariant: this crate does no I/O and reads no clock. The caller passes in the time and carries
//! out the returned actions.

#[cfg(feature = "mutations")]
#[macro_use(without)]
extern crate kuorum_mutations;

pub mod assignment;
pub mod leader;

pub mod isr;

pub mod follower_progress;

pub mod acks;
pub mod archive;
pub mod clocks;
pub mod fetch_class;
pub mod follower;
pub mod history;
pub mod hold;
pub mod loading;
pub mod mirror;
pub mod pacing;
mod stall;
pub mod stream;

pub mod waiters;

pub use kuorum_metadata::mutation;

pub use assignment::{Assignment, Durability, Registration, ReplicationSettings};
pub use follower::{Follower, FollowerStep, Ticket};
pub use isr::{Isr, IsrProposal, IsrReply};
pub use leader::Leader;
pub use mutation::Mutation;
pub use waiters::Waiters;
