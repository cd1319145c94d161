//! Delays a fetcher's next request while replicas are flushing, so that one request covers them all.

use std::sync::Arc;

use tokio::time::Instant;

use crate::replicas::hosted::Hosted;

/// A wait that ends when all of the listed replicas have flushed, or at a deadline.
#[derive(Debug, Default)]
pub(super) struct FlushWait {
    replicas: Vec<Arc<Hosted>>,
    deadline: Option<Instant>,
}

impl FlushWait {
    pub(super) fn new(replicas: Vec<Arc<Hosted>>, deadline: Instant) -> Self {
        let deadline = Some(deadline);
        Self { replicas, deadline }
    }

    /// Returns the deadline if the wait continues, or `None` if it is over. Replicas that have
    /// flushed are dropped from the list, because this method runs after every finished flush and
    /// would otherwise check them again each time.
    pub(super) fn until(&mut self, now: Instant) -> Option<Instant> {
        let deadline = self.deadline?;
        while now < deadline
            && let Some(hosted) = self.replicas.last()
        {
            let log = hosted.try_with(|partition, _| partition.log_view());
            if log.is_none_or(|log| log.flushed_end < log.log_end) {
                return Some(deadline);
            }
            self.replicas.pop();
        }
        self.replicas.clear();
        None
    }
}
