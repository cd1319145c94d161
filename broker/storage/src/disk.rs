//! Access to directories and files: the [`Dir`](crate::Dir) trait, its real and simulated
//! implementations, and what is tracked about each disk.

pub(crate) mod activity;
pub(crate) mod any_dir;
pub(crate) mod bad_blocks;
#[cfg(feature = "chaos")]
pub mod chaos_dir;
pub(crate) mod dir;
pub(crate) mod file_range;
pub(crate) mod health;
pub(crate) mod open_files;
mod reclaim;
pub(crate) mod rewrite;
pub(crate) mod shortage;
pub(crate) mod sim_dir;
pub(crate) mod space;
mod spare;
