//! Runs the balancer on every controller tick during the faults, while an operator starts and
//! cancels decommissions.

use std::sync::Arc;

use kuorum_checks::balancer::is_move;
use kuorum_metadata::MetadataImage;
use kuorum_metadata::image::Applied;
use kuorum_protocol::BrokerId;

use super::World;
use crate::checkers::Event;

impl World {
    pub(super) fn run_balancer(&mut self) {
        if self.plan.balancer.is_some() && self.rough {
            let now = self.now();
            self.decided(|controller, _| controller.balance(now));
        }
    }

    pub(super) fn decommission(&mut self, victim: BrokerId) {
        let wanted = self.random.below(3) > 0;
        self.note(|| format!("broker {victim} is to be decommissioned: {wanted}"));
        self.decided(|controller, _| controller.decommission(victim, wanted));
    }

    /// Shows the checkers the entries from `from` on, which were applied to `image`.
    pub(super) fn watch_balancer(&mut self, mut image: MetadataImage, from: i64) {
        if self.plan.balancer.is_none() {
            return;
        }
        for (offset, batch) in self.controller.entries(from) {
            let before = Arc::new(image.clone());
            if let Applied::Done(_) = image.apply_batch(offset, batch) {
                self.tally.balanced += batch.records.iter().filter(|it| is_move(it)).count() as u64;
                self.checkers.event(&Event::Applied {
                    before,
                    records: batch.records.clone(),
                    at: self.queue.elapsed(),
                });
            }
        }
    }
}
