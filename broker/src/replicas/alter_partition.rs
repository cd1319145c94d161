//! Sends leaders' ISR proposals to the active controller in batched AlterPartition requests.
//!
//! Invariant: at most one request is in flight, and each proposal sent gets exactly one reply. The
//! partition interprets the reply.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use kuorum_metadata::rpc::{AlterPartition, AlterPartitionRequest};
use kuorum_protocol::BrokerEpoch;
use kuorum_replication::{IsrProposal, IsrReply};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use crate::cluster::{ControllerClient, Membership};
use crate::replicas::hosted::Hosted;
use kuorum_partition::replica_set::Key;

/// How long an AlterPartition request is retried. After that, the partitions are told that the
/// controller did not answer their ISR proposals.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of proposals per request.
const MAX_PROPOSALS: usize = 1000;

/// An ISR proposal that is waiting to be sent: the replica that made it, the proposal, and whether
/// the proposed ISR is larger or smaller than the committed one.
type Waiting = (Arc<Hosted>, IsrProposal, Ordering);

/// Proposals waiting to be sent. Only the newest is kept for each partition.
#[derive(Debug, Default)]
pub struct IsrProposals {
    waiting: Mutex<HashMap<Key, Waiting>>,
    wake: Notify,
}

impl IsrProposals {
    /// Queues an ISR proposal, replacing any older one for the same partition. The proposals'
    /// sequence numbers decide which is older, because two threads may call this in either order.
    pub fn push(&self, hosted: &Arc<Hosted>, proposal: IsrProposal) {
        // Determine now whether the proposal grows or shrinks the ISR. By the time the controller
        // replies, the metadata log may already have replaced the old ISR with the proposed one.
        let grows = hosted.with(|partition, _| {
            partition.leader().map_or(Ordering::Equal, |leader| {
                let present = leader.isr().committed().len();
                proposal.new_isr.len().cmp(&present)
            })
        });
        let mut waiting = self.waiting.lock();
        let key = hosted.key();
        let newer_waits = waiting
            .get(&key)
            .is_some_and(|(_, known, _)| known.number > proposal.number);
        if !newer_waits {
            waiting.insert(key, (Arc::clone(hosted), proposal, grows));
        }
        drop(waiting);
        self.wake.notify_one();
    }

    /// Drops all queued proposals. Used at shutdown.
    pub fn clear(&self) {
        self.waiting.lock().clear();
    }

    fn take(&self) -> Vec<Waiting> {
        let mut waiting = self.waiting.lock();
        let keys: Vec<_> = waiting.keys().take(MAX_PROPOSALS).copied().collect();
        keys.iter().filter_map(|key| waiting.remove(key)).collect()
    }
}

/// Sends proposals until `stop` is cancelled.
pub async fn run(
    proposals: Arc<IsrProposals>,
    controllers: ControllerClient,
    membership: Arc<Membership>,
    stop: CancellationToken,
) {
    loop {
        let batch = proposals.take();
        if batch.is_empty() {
            tokio::select! {
                () = stop.cancelled() => return,
                () = proposals.wake.notified() => continue,
            }
        }
        let broker_epoch = membership.epoch();
        let replies = tokio::select! {
            () = stop.cancelled() => return,
            replies = send_proposals(&controllers, &membership, broker_epoch, &batch) => replies,
        };
        for (hosted, proposal, grows) in batch {
            let reply = replies
                .get(&(hosted.topic_id, hosted.index))
                .cloned()
                .unwrap_or(IsrReply::Unanswered);
            report(&hosted, &proposal, &reply, broker_epoch, grows);
            match reply {
                IsrReply::Accepted { .. } => hosted.count_isr_change(grows),
                _ => hosted.count_failed_isr_update(),
            }
            hosted.isr_decided(proposal.number, reply);
        }
    }
}

async fn send_proposals(
    controllers: &ControllerClient,
    membership: &Membership,
    broker_epoch: Option<BrokerEpoch>,
    batch: &[Waiting],
) -> HashMap<Key, IsrReply> {
    let Some(broker_epoch) = broker_epoch else {
        return HashMap::new();
    };
    let partitions = batch
        .iter()
        .map(|(hosted, proposal, _)| AlterPartition {
            topic_id: hosted.topic_id,
            partition: hosted.index,
            leader_epoch: proposal.leader_epoch,
            partition_epoch: proposal.partition_epoch,
            new_isr: proposal.new_isr.clone(),
            leader_recovery_state: proposal.leader_recovery_state,
            high_watermark: proposal.stalled_at,
        })
        .collect();
    let request = AlterPartitionRequest {
        broker_id: membership.id,
        broker_epoch,
        partitions,
    };
    match controllers.alter_partition(&request, REQUEST_TIMEOUT).await {
        Ok(reply) => reply
            .partitions
            .iter()
            .map(|result| ((result.topic_id, result.partition), IsrReply::from(result)))
            .collect(),
        Err(error) => {
            info!(cause = %error, proposals = batch.len(), "an AlterPartition request got no response");
            HashMap::new()
        }
    }
}

/// Returns the reason for a leader's ISR proposal, as text. It is inferred from `grows`, which
/// compares the size of the proposed ISR with that of the old one.
fn cause(grows: Ordering) -> &'static str {
    match grows {
        Ordering::Greater => "a follower has caught up",
        Ordering::Less => {
            "a follower's disk is full or hung, or it lags beyond replica.lag.time.max.ms"
        }
        Ordering::Equal => "the leader has recovered after an unclean election",
    }
}

fn report(
    hosted: &Hosted,
    proposal: &IsrProposal,
    reply: &IsrReply,
    broker_epoch: Option<BrokerEpoch>,
    grows: Ordering,
) {
    let broker_epoch = broker_epoch.map(|epoch| epoch.0);
    let cause = cause(grows);
    match reply {
        IsrReply::Accepted {
            partition_epoch, ..
        } if *partition_epoch == proposal.partition_epoch => {
            debug!(topic = %hosted.topic, partition = hosted.index, leader_epoch = proposal.leader_epoch.0,
                   broker_epoch,
                   "the controllers confirm the leader");
        }
        IsrReply::Accepted {
            partition_epoch,
            isr,
            ..
        } => {
            let isr: Vec<i32> = isr.iter().map(|broker| broker.0).collect();
            info!(topic = %hosted.topic, partition = hosted.index, leader_epoch = proposal.leader_epoch.0, broker_epoch,
                  partition_epoch = partition_epoch.0, ?isr, cause, "the ISR changed");
        }
        other => {
            let asked: Vec<i32> = proposal
                .new_isr
                .iter()
                .map(|(broker, _)| broker.0)
                .collect();
            debug!(topic = %hosted.topic, partition = hosted.index, leader_epoch = proposal.leader_epoch.0,
                   broker_epoch,
                   ?asked, cause, reply = ?other, "the ISR did not change");
        }
    }
}
