//! File descriptors: as many as the system allows this process.
//! Law: connections never take those that files need. A client that opens too many is turned away,
//! and no disk is taken for broken.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Below this a broker carries few replicas.
const FEW: u64 = 16_384;

/// Raises the limit of this process to the highest that it may have, and says so if that is little.
pub fn raise() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let wanted = Rlimit {
        current: maximum,
        maximum,
    };
    if let Err(error) = setrlimit(Resource::Nofile, wanted) {
        tracing::warn!(%error, "the limit on open files could not be raised");
    }
    let limit = limit();
    if limit < FEW {
        tracing::warn!(
            limit,
            "few files may be open at once: a broker carries half as many replicas, and half as many connections. Raise the \
             hard limit (ulimit -Hn)"
        );
    }
}

/// How many connections all listeners together may hold: half of what may be open.
pub fn for_connections() -> usize {
    usize::try_from(limit() / 2).unwrap_or(usize::MAX)
}

/// How many replicas a broker can carry. Only those in use hold files open, and of those the ones
/// used last.
pub fn for_replicas() -> u32 {
    u32::try_from(limit() / 2).unwrap_or(u32::MAX)
}

/// How many files this process may have open.
pub(crate) fn limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}
