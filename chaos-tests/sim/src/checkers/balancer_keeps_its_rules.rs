//! The balancer waits before it replaces a broker, moves nothing while a third of the brokers are
//! out, and leaves alone draining brokers, leaderless partitions and operators' moves.

use kuorum_checks::balancer::{BalancerAudit, NAME};

use super::{Checker, Event, Verdict};

#[derive(Debug, Default)]
pub struct BalancerKeepsItsRules(BalancerAudit);

impl Checker for BalancerKeepsItsRules {
    fn name(&self) -> &'static str {
        NAME
    }

    fn on_event(&mut self, event: &Event) -> Verdict {
        match event {
            Event::Applied {
                before,
                records,
                at,
            } => self.0.entry(before, records, *at),
            _ => Ok(()),
        }
    }
}
