//! After healing, every ISR is full again and every produce request completes, whichever messages
//! were lost.

use super::{Checker, Event, Verdict};

#[derive(Debug, Default)]
pub struct NoWedge;

impl Checker for NoWedge {
    fn name(&self) -> &'static str {
        "no-wedge"
    }

    fn on_event(&mut self, event: &Event) -> Verdict {
        match event {
            Event::NotHealed { what } => Err(what.clone()),
            _ => Ok(()),
        }
    }
}
