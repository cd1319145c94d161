//! Which part of the ring is in use, and which is durable. Does no I/O.
//!
//! A position counts all bytes since the process started, so it also names a frame.

use std::collections::VecDeque;

#[derive(Debug, Default)]
pub(super) struct Ring {
    /// The oldest frame that a replay would read.
    tail: u64,
    /// The next frame.
    head: u64,
    /// The frames from the oldest unfinished one on, each with whether it is finished.
    in_flight: VecDeque<(u64, bool)>,
}

impl Ring {
    pub(super) fn head(&self) -> u64 {
        self.head
    }

    pub(super) fn used(&self) -> u64 {
        self.head - self.tail
    }

    /// Returns the position below which every frame is durable.
    #[cfg_attr(feature = "mutations", without(
        JournalFramesUnordered if self.in_flight.back().is_some_and(|it| it.1) => self.head
    ))]
    pub(super) fn durable(&self) -> u64 {
        self.in_flight.front().map_or(self.head, |(at, _)| *at)
    }

    #[cfg_attr(feature = "mutations", without(JournalOverwritesLive => bytes as u64 <= capacity))]
    pub(super) fn has_room(&self, bytes: usize, capacity: u64) -> bool {
        self.used() + bytes as u64 <= capacity
    }

    /// Allocates a frame and returns its position.
    pub(super) fn begin(&mut self, bytes: usize) -> u64 {
        let position = self.head;
        self.in_flight.push_back((position, false));
        self.head += bytes as u64;
        position
    }

    /// Notes that a frame is synced. Returns `false` if the ring was cleared since it began.
    pub(super) fn finish(&mut self, position: u64) -> bool {
        let Some(frame) = self.in_flight.iter_mut().find(|it| it.0 == position) else {
            return false;
        };
        frame.1 = true;
        while self.in_flight.pop_front_if(|it| it.1).is_some() {}
        true
    }

    /// Frees the frames before `position`.
    pub(super) fn free(&mut self, position: u64) {
        self.tail = self.tail.max(position);
    }

    /// Frees all frames and counts them as durable, because their segments are synced.
    pub(super) fn clear(&mut self) {
        self.in_flight.clear();
        self.tail = self.head;
    }
}
