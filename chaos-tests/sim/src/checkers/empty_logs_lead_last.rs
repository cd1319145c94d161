//! An automatic unclean election never picks a replica that restarted empty while another may have
//! records, because the others would then truncate their whole logs.

use super::{Checker, Event, Verdict};

#[derive(Debug, Default)]
pub struct EmptyLogsLeadLast;

impl Checker for EmptyLogsLeadLast {
    fn name(&self) -> &'static str {
        "empty-logs-lead-last"
    }

    fn on_event(&mut self, event: &Event) -> Verdict {
        match event {
            Event::UncleanElection {
                partition,
                leader,
                leader_epoch,
                passed_over,
                ..
            } if !passed_over.is_empty() => Err(format!(
                "partition {partition}: {leader} was elected in epoch {leader_epoch} with an empty log, and {passed_over:?} have records"
            )),
            _ => Ok(()),
        }
    }
}
