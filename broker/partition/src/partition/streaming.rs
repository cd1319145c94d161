//! Streamed replication: the leader sends Fetch responses ("frames") without waiting for requests,
//! and the follower sends progress reports that say what it has stored. Records are read and
//! appended, and the follower's progress is tracked, in the same way as for a fetch.
//!
//! Invariant: a stream only appends to the follower's log. After a gap, an error or a divergence,
//! the stream ends, and an ordinary fetch handles the cause.

use kuorum_protocol::Now;
use kuorum_replication::{FollowerStep, Ticket};
use kuorum_storage::Dir;

use super::{Effects, Fetched, Partition, ReadError, ReadSpec, Role};

impl<D: Dir, T> Partition<D, T> {
    /// Updates the leader's record of a streaming follower's progress from that follower's progress
    /// report. `spec.from` is the end of the records that the follower has stored.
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
            // The follower's log has diverged. Nothing is needed here: the leader's next read for
            // this follower detects the divergence too, and ends the stream.
            Some(_) => Ok(()),
        }
    }

    /// Returns the progress report that this follower should send to its leader. Returns `None` if
    /// the replica may not stream now, in which case the caller uses [`Self::next_step`].
    #[must_use]
    pub fn next_report(&self) -> Option<FollowerStep> {
        match &self.role {
            Role::Follower(follower) if !self.loading && self.log.unknown_epochs().is_empty() => {
                follower.next_report(&self.log_view(), self.terms.durability)
            }
            _ => None,
        }
    }

    /// Handles this partition's part of a streamed Fetch response. `ticket` holds the id of the
    /// stream, and the offset at which the leader began reading.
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

    /// Stops streaming from the leader. Does nothing if `ticket` belongs to an earlier stream.
    pub fn end_stream(&mut self, ticket: &Ticket, fx: &mut Effects<T>) {
        if let Role::Follower(follower) = &mut self.role {
            follower.end_stream(ticket);
            self.generation = follower.generation();
            fx.fetcher_ready = true;
        }
    }
}
