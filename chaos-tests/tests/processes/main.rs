//! Tests with real processes. They run in parallel, so each needs its own port base.

mod cluster;
mod files;
mod inspection;
mod ordered;
mod reassignment;
mod restore;
mod roll;
mod salvage;
