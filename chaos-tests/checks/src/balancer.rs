//! Checks every move of the balancer against the metadata from just before it. Both simulations
//! use this. It shares no code with the planner, and sees only the metadata log.

use std::collections::BTreeMap;
use std::time::Duration;

use kuorum_metadata::record::{BalancerGoal, PartitionChange};
use kuorum_metadata::{LogState, MetadataImage, MetadataRecord, PartitionImage};
use kuorum_protocol::BrokerId;

/// The name under which violations are reported.
pub const NAME: &str = "balancer-keeps-its-rules";

/// Follows the metadata log, one applied entry at a time.
#[derive(Debug, Default)]
pub struct BalancerAudit {
    /// Each broker's total time inactive under the current active controller.
    out_for: BTreeMap<BrokerId, Duration>,
    at: Duration,
}

impl BalancerAudit {
    /// Checks the `records` that were applied to `before` at the time `at`.
    ///
    /// # Errors
    /// The rule that a move broke.
    pub fn entry(
        &mut self,
        before: &MetadataImage,
        records: &[MetadataRecord],
        at: Duration,
    ) -> Result<(), String> {
        for broker in before.brokers().filter(|broker| !broker.is_active()) {
            *self.out_for.entry(broker.id).or_default() += at.saturating_sub(self.at);
        }
        self.at = self.at.max(at);
        let mut image = before.clone();
        for record in records {
            let earlier = image.clone();
            image.apply_records(before.offset(), std::slice::from_ref(record));
            match record {
                MetadataRecord::ControllerEpoch { .. } => self.out_for.clear(),
                MetadataRecord::PartitionChange(change) if is_move(record) => {
                    self.check(&earlier, &image, change).map_err(|rule| {
                        format!(
                            "{rule}: {change:?}, on {:?}",
                            earlier.partition(change.topic_id, change.partition)
                        )
                    })?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn check(
        &self,
        image: &MetadataImage,
        after: &MetadataImage,
        change: &PartitionChange,
    ) -> Result<(), &'static str> {
        let (topic, index) = (change.topic_id, change.partition);
        let (Some(old), Some(new)) = (image.partition(topic, index), after.partition(topic, index))
        else {
            return Err("it moved a partition that does not exist");
        };
        let (from, to) = (old.target_replicas(), new.target_replicas());
        let counted = image.brokers().filter(|broker| {
            broker.is_active() || !broker.decommissioning && image.load(broker.id).replicas > 0
        });
        let (up, out): (Vec<_>, Vec<_>) = counted.partition(|broker| broker.is_active());
        let is_serving = |id: &BrokerId| {
            let broker = image.broker(*id);
            broker.is_some_and(|it| it.is_active() && !it.draining && !it.decommissioning)
        };
        let is_healing = matches!(
            change.balancer_goal,
            Some(BalancerGoal::Heal | BalancerGoal::Decommission)
        );
        let may_leave = |id: &BrokerId| match is_healing {
            true => self.may_be_replaced(image, old, *id),
            false => is_serving(id),
        };
        let rules = [
            (to.len() == from.len(), "it changed the replication factor"),
            (old.leader.is_some(), "it moved a leaderless partition"),
            (
                !old.is_reassigning() || image.balancer_goal(topic, index).is_some(),
                "it replaced an operator's move",
            ),
            (
                2 * out.len() < up.len(),
                "a third or more of the brokers are out",
            ),
            (
                to.iter().filter(|id| !from.contains(id)).all(is_serving),
                "a target is out, draining or decommissioned",
            ),
            (
                from.iter().filter(|id| !to.contains(id)).all(may_leave),
                "a source is draining, or has not been out for long enough",
            ),
        ];
        rules
            .into_iter()
            .find(|(holds, _)| !holds)
            .map_or(Ok(()), |(_, rule)| Err(rule))
    }

    fn may_be_replaced(
        &self,
        image: &MetadataImage,
        partition: &PartitionImage,
        id: BrokerId,
    ) -> bool {
        let Some(broker) = image.broker(id) else {
            return true;
        };
        // Require only a quarter of the delay. The controller starts counting when it decides to
        // fence a broker, but this audit only when that commits, which can be much later.
        let delay = image
            .cluster_number("balancer.replace.after.ms")
            .unsigned_abs();
        let out_for = self.out_for.get(&id).copied().unwrap_or_default();
        let is_lost = !broker.is_active() && out_for >= Duration::from_millis(delay / 4);
        let is_unreadable = image.log_state(partition, id) == LogState::Unreadable;
        broker.decommissioning || !broker.draining && (is_lost || is_unreadable)
    }
}

/// Whether the record starts one of the balancer's moves.
pub fn is_move(record: &MetadataRecord) -> bool {
    matches!(record, MetadataRecord::PartitionChange(change) if change.balancer_goal.is_some())
}
