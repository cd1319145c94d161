//! Stops a controller that founded a second cluster by mistake, when it should have joined an
//! existing cluster as a voter.
//!
//! Invariant: a controller is stopped for this reason only if it founded a quorum alone, and that
//! quorum has never had another member. A quorum that a recovery created is exempt, so the old
//! quorum cannot stop the recovered quorum.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kuorum_storage::Dir;
use openraft::async_runtime::WatchReceiver;

use super::Quorum;
use super::file::SUPERSEDED;

/// A node that formats itself may generate a new cluster id. For this long after the founding, a
/// quorum with another id therefore counts too. Later, a wrong address is the likelier cause.
const OTHER_CLUSTER_WINDOW: Duration = Duration::from_secs(600);

/// Fails if the controller of this directory has been stopped before.
pub(super) fn check<D: Dir>(dir: &D) -> io::Result<()> {
    match SUPERSEDED.read_json::<_, String>(dir)? {
        Some(why) => Err(io::Error::other(why)),
        None => Ok(()),
    }
}

impl Quorum {
    /// Whether this controller must stop, because it founded a second quorum for a cluster that
    /// already had one, or because its log has diverged from the majority's.
    pub fn is_superseded(&self) -> bool {
        self.inner.is_superseded.load(Ordering::Relaxed)
    }

    /// Handles the fact that `sender`, of cluster `cluster_id`, has addressed a Raft request to this
    /// controller's id. A lone founder has no peers, so the sender belongs to another quorum.
    pub async fn addressed_as_voter(&self, sender: &str, cluster_id: &str) {
        let now = self.inner.clock.now().monotonic;
        let founded_at = self.inner.founded_at.get();
        let is_new = founded_at.is_some_and(|at| now.since(*at) < OTHER_CLUSTER_WINDOW);
        if !self.is_lone_founder() || (cluster_id != self.identity().cluster_id && !is_new) {
            return;
        }
        let why = format!(
            "this node runs a cluster of its own, but {sender} of cluster {cluster_id} counts it as \
             a voter: its volume is new, or a copy from before the cluster grew. Mount the original \
             volume, or see \"The first node has lost its disk\" in docs/quorum.md"
        );
        self.stop_as_superseded(why).await;
    }

    /// Ends the process, and marks the metadata directory so that no controller starts on it again.
    pub(super) async fn stop_as_superseded(&self, why: String) {
        if self.inner.is_superseded.swap(true, Ordering::Relaxed) {
            return;
        }
        let quorum = self.clone();
        // A task of its own finishes even if the sender gives up on its request.
        let stopped = tokio::task::spawn_blocking(move || {
            if let Err(cause) = quorum.inner.log.write_marker(SUPERSEDED, &why) {
                tracing::error!(%cause, "cannot write the file {:?}", SUPERSEDED.name);
            }
            quorum.supervisor().report(why);
        });
        drop(stopped.await);
    }

    fn is_lone_founder(&self) -> bool {
        let stored = self
            .inner
            .raft
            .metrics()
            .borrow_watched()
            .membership_config
            .clone();
        let directories = stored.nodes().map(|(_, node)| node.directory_id);
        stored.log_id().is_some_and(|id| id.index == 0)
            && directories.eq([self.identity().directory_id])
    }
}
