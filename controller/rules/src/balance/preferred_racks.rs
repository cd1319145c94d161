//! Orders each partition's replicas by `leader.preferred.racks`, which copies no data. Ordinary
//! preferred elections then move the leadership.

use super::BalancerGoal;
use super::model::Model;

/// Plans a new order for every partition whose replicas are not sorted by preferred rack.
pub(super) fn order_replicas(model: &mut Model<'_>) {
    for position in 0..model.parts.len() {
        if model.is_saturated() {
            return;
        }
        let part = &model.parts[position];
        let rank = |node: &usize| model.rack_rank(part, *node);
        let is_free = !part.is_planned && !part.image.is_reassigning();
        if part.replicas.is_sorted_by_key(rank) || !is_free || part.image.leader.is_none() {
            continue;
        }
        let mut target = part.replicas.clone();
        target.sort_by_key(rank);
        // Keep the preferred leaders even within the best rack.
        let leads =
            |node: usize| model.nodes[node].preferred - usize::from(node == part.replicas[0]);
        let first =
            (0..target.len()).min_by_key(|place| (rank(&target[*place]), leads(target[*place])));
        target.swap(0, first.unwrap_or(0));
        model.propose(position, target, BalancerGoal::PreferredRacks);
    }
}
