//! Lets a client read its own writes on a leader that is the only in-sync replica.
//!
//! In Kafka, consumers see a record on such a leader as soon as it is appended. In Kuorum the high
//! watermark advances only after the record is flushed. So an `acks=1` response waits for the
//! flush, and so does a later read on the producing connection. Neither request fails if that wait
//! times out.

use std::collections::HashMap;
use std::time::Duration;

use kuorum_protocol::{Offset, PartitionIndex, TopicId};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout_at;

use crate::api::context::{Allowed, Context};

/// The longest wait for a flush. It is independent of the request's timeout, which clients may
/// leave at 0 because Kafka ignores it with `acks=1`.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(5);

/// For each partition, the end offset of the records that this connection appended and that may not
/// be visible yet.
#[derive(Debug, Default)]
pub struct PendingWrites(Mutex<HashMap<(TopicId, PartitionIndex), Allowed<Offset>>>);

impl PendingWrites {
    pub(super) fn add(&self, topic: Allowed<TopicId>, index: PartitionIndex, until: Offset) {
        let mut pending = self.0.lock();
        let end = pending.entry((*topic, index)).or_insert(topic.with(until));
        *end = topic.with(until.max(**end));
    }
}

/// Waits until the records that this connection has produced are visible to consumers. It waits
/// only where the leader's flush alone would make the records visible, and never waits for
/// replication.
pub(super) async fn await_own_writes(cx: &Context) {
    let pending = std::mem::take(&mut *cx.pending_writes.0.lock());
    if pending.is_empty() {
        return;
    }
    let deadline = cx.clock.now().monotonic + MAX_WAIT;
    for ((topic, index), until) in pending {
        let Some(hosted) = cx.replica(until.with(topic), index) else {
            continue;
        };
        let (sender, receiver) = oneshot::channel();
        hosted.with(|partition, fx| {
            if partition.awaits_only_flush(*until) {
                partition.park(*until, deadline, sender, fx);
            }
        });
        // Ignore the result. If the disk has failed or the leader has changed, the read that
        // follows reports it.
        let _ = timeout_at(cx.clock.instant(deadline), receiver).await;
    }
}
