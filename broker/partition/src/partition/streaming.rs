//! Streamed replication: the leader sends frames without waiting for requests, and the follower
//! reports what it has stored. Reading, appending and counting progress are the same as for a
//! fetch.
//!
//! Invariant: a stream only appends to the follower's log. After a gap, an error or a divergence,
//! the stream ends, and an ordinary fetch handles the cause.

use kuorum_protocol::Now;
use kuorum_replication::{FollowerStep, Ticket};
use kuorum_storage::Dir;

use super::{Effects, Fetched, Partition, ReadError, ReadSpec, Role};

impl<D: Dir, T> Partition<D, T> {
    /// Counts a streaming follower's report as its progress. `spec.from` is the end of the records
    /// that the follower has stored.
    ///
    /// # Errors
    /// As [`Self::plan_read`]. The stream must then end.
    pub fn on_report(
        &mut self,
        spec: &ReadSpec,
        now: Now,
        fx: &mut Effects<T>,
    ) -> Result<(), ReadError> {
        self.check_leader(spec.current_leader_epoch)?;
        self.check_not_restoring(spec.reader)?;
        match self.check_position(spec)? {
            None => self.follower_progress(spec, now, fx),
            // The next read for this stream finds the divergence too, and ends the stream.
            Some(_) => Ok(()),
        }
    }

    /// Returns this follower's report for its stream, or `None` if it must use
    /// [`Self::next_step`] instead.
    #[must_use]
    pub fn next_report(&self) -> Option<FollowerStep> {
        match &self.role {
            Role::Follower(follower) if !self.loading && self.log.unknown_epochs().is_empty() => {
                follower.next_report(&self.log_view(), self.terms.durability)
            }
            _ => None,
        }
    }

    /// Handles this partition's part of a frame. `ticket` names the stream and the offset that the
    /// leader read from.
    #[cfg_attr(feature = "mutations", without(
        StaleFramesAppended if ticket.offset == self.log.end_offset() && fetched.diverging.is_none()
            => self.apply_fetched(ticket, fetched, now, fx)
    ))]
    pub fn on_frame(&mut self, ticket: &Ticket, fetched: &Fetched, now: Now, fx: &mut Effects<T>) {
        let continues_log = ticket.offset == self.log_view().log_end && fetched.diverging.is_none();
        match continues_log && self.next_report().is_some() {
            true => self.on_fetched(ticket, fetched, now, fx),
            false => self.end_stream(ticket, fx),
        }
    }

    /// Ends the stream that `ticket` names, unless that stream has already ended.
    pub fn end_stream(&mut self, ticket: &Ticket, fx: &mut Effects<T>) {
        if let Role::Follower(follower) = &mut self.role {
            follower.end_stream(ticket);
            self.generation = follower.generation();
            fx.fetcher_ready = true;
        }
    }
}
