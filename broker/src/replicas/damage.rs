//! What the broker knows about one replica's damage, readable without the replica's lock.

use kuorum_metadata::rpc::damage::SetAsideFile;
use kuorum_protocol::{Monotonic, Offset};

#[derive(Debug, Default)]
pub(super) struct Damage {
    /// The lowest offset that awaits a repair.
    pub(super) at: Option<Offset>,
    /// Why the last attempt at the repair failed.
    pub(super) obstacle: Option<String>,
    pub(super) set_aside: Vec<SetAsideFile>,
    /// Until when the log is not compacted, because another replica is copying from it.
    pub(super) is_source_until: Monotonic,
}
