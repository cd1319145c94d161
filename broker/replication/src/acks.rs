//! Decides when an `acks=all` produce request may append, and when it is complete.
//!
//! Invariant: whether a request may append depends on the ISR that the controller has committed. It
//! completes once the high watermark passes its records, in the same leader epoch in which they
//! were appended.

use kuorum_protocol::Offset;

/// Which replicas must have a record before the producer gets a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// `acks=0`: no response is sent.
    None,
    /// `acks=1`: the leader has appended the record.
    Leader,
    /// `acks=-1`: all in-sync replicas have the record.
    All,
}

impl Acks {
    /// Parses the wire value. Returns `None` for anything but −1, 0 and 1 (INVALID_REQUIRED_ACKS).
    #[must_use]
    pub fn from_wire(acks: i16) -> Option<Self> {
        match acks {
            -1 => Some(Self::All),
            0 => Some(Self::None),
            1 => Some(Self::Leader),
            _ => None,
        }
    }
}

/// Returns whether a produce request may append. With `acks=all` the committed ISR must meet the
/// minimum ISR. Otherwise the request fails with NOT_ENOUGH_REPLICAS and appends nothing.
#[must_use]
pub fn admits(acks: Acks, has_min_isr: bool) -> bool {
    acks != Acks::All || has_min_isr
}

/// The outcome of an `acks=all` produce request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Completion {
    /// All required replicas have the records.
    Done,
    /// The records are below the high watermark, but the ISR has since shrunk below its
    /// minimum. The client must treat the outcome as unknown (NOT_ENOUGH_REPLICAS_AFTER_APPEND).
    NotEnoughReplicas,
}

/// Returns the outcome of a produce request whose records end before `until`, or `None` if it must
/// keep waiting. `has_min_isr` says whether the maximal ISR meets the minimum.
#[must_use]
pub fn completion(until: Offset, high_watermark: Offset, has_min_isr: bool) -> Option<Completion> {
    if high_watermark < until {
        return None;
    }
    Some(match has_min_isr {
        true => Completion::Done,
        false => Completion::NotEnoughReplicas,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admission_rows() {
        for (acks, committed, min, admitted) in [
            (Acks::All, 3, 2, true),
            (Acks::All, 2, 2, true),
            (Acks::All, 1, 2, false),
            (Acks::Leader, 1, 2, true),
            (Acks::None, 1, 2, true),
        ] {
            assert_eq!(
                admits(acks, committed >= min),
                admitted,
                "{acks:?} {committed} {min}"
            );
        }
    }

    #[test]
    fn completion_rows() {
        use Completion::{Done, NotEnoughReplicas};
        for (until, high_watermark, maximal, min, expected) in [
            (10, 9, 3, 2, None),
            (10, 10, 3, 2, Some(Done)),
            (10, 12, 2, 2, Some(Done)),
            (10, 10, 1, 2, Some(NotEnoughReplicas)),
            (10, 9, 1, 2, None),
        ] {
            let is = completion(Offset(until), Offset(high_watermark), maximal >= min);
            assert_eq!(is, expected, "{until} {high_watermark} {maximal} {min}");
        }
    }
}
