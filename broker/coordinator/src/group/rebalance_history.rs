//! The causes and counts of a group's rebalances.
//!
//! The history is for diagnostics only: it affects no decisions, and a new coordinator starts it
//! afresh.

use std::collections::VecDeque;
use std::fmt::Write;

use kuorum_protocol::Timestamp;

use crate::event_limiter::{EventDecision, EventLimiter};

/// How many recent rebalances are tracked.
pub const TRACKED_REBALANCES: usize = 10;

/// Maximum number of causes kept per rebalance.
const MAX_CAUSES: usize = 10;

/// Maximum length of a rebalance's description, in bytes. An event's message is limited to 256
/// bytes, and may add a suffix to the description.
const MAX_DESCRIPTION_BYTES: usize = 200;

/// Maximum characters of a member id in a description.
const MAX_ID_CHARS: usize = 60;

/// A change to a member or its topics that causes a rebalance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// A new member joined.
    Joined,
    /// An existing member rejoined, because its subscription changed or it is the leader.
    Rejoined,
    /// The member left, or an operator removed it.
    Left,
    /// The member's session expired.
    SessionExpired,
    /// The member is alive but did not rejoin in time.
    DidNotRejoin,
    /// The member did not send SyncGroup in time.
    DidNotSync,
    /// The leader's assignment could not be written.
    NotWritten,
    /// KIP-848: the member's subscription changed.
    SubscriptionChanged,
    /// KIP-848: the member did not revoke its partitions in time.
    DidNotRevoke,
    /// KIP-848: a subscribed topic was created, deleted or given more partitions.
    TopicChanged,
}

impl Change {
    fn description(self) -> &'static str {
        match self {
            Self::Joined => "joined",
            Self::Rejoined => "rejoined",
            Self::Left => "left",
            Self::SessionExpired => "timed out",
            Self::DidNotRejoin => "did not rejoin in time",
            Self::DidNotSync => "did not send SyncGroup in time",
            Self::NotWritten => "sent an assignment that could not be written",
            Self::SubscriptionChanged => "changed its subscription",
            Self::DidNotRevoke => "did not revoke its partitions in time",
            Self::TopicChanged => "changed",
        }
    }
}

/// A rebalance that started a new generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rebalance {
    pub generation: i32,
    /// The number of members in the new generation.
    pub members: usize,
    /// The causes, in chronological order.
    pub causes: Vec<(String, Change)>,
    /// How many more causes this rebalance had than fit in `causes`.
    pub more: usize,
    /// Whether to record the rebalance as a cluster event.
    pub decision: EventDecision,
}

impl Rebalance {
    /// Formats the causes: `reader-1 joined, reader-2 timed out`.
    #[must_use]
    pub fn why(&self) -> String {
        let mut text = String::new();
        let mut listed = 0;
        for (member, change) in &self.causes {
            let mut id: String = member.chars().take(MAX_ID_CHARS).collect();
            if id.len() < member.len() {
                id.push('…');
            }
            let comma = if listed == 0 { "" } else { ", " };
            let next = format!("{comma}{id} {}", change.description());
            // Reserve 30 bytes for the suffix that says how many causes were left out.
            if text.len() + next.len() + 30 > MAX_DESCRIPTION_BYTES {
                break;
            }
            text.push_str(&next);
            listed += 1;
        }
        let more = self.causes.len() - listed + self.more;
        match (listed, more) {
            (0, 0) => text.push_str("the partitions were reassigned"),
            (_, 0) => {}
            (0, more) => {
                let _ = write!(text, "{more} membership changes");
            }
            (_, more) => {
                let _ = write!(text, ", and {more} more");
            }
        }
        text
    }

    /// Returns the message of the cluster event that reports this rebalance, or `None` if rate
    /// limiting suppresses the event.
    #[must_use]
    pub fn event(&self) -> Option<String> {
        self.decision.event(|| self.why())
    }
}

/// A group's recent rebalance history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rebalances {
    causes: Vec<(String, Change)>,
    more: usize,
    /// Start times of the last [`TRACKED_REBALANCES`] rebalances, not counting routine ones such as
    /// a member leaving cleanly. They are used to detect a group that rebalances too often.
    began: VecDeque<Timestamp>,
    /// The members that joined in the last rebalance.
    newcomers: Vec<String>,
    events: EventLimiter,
    count: u64,
}

impl Rebalances {
    /// Records a cause of the next rebalance.
    pub(crate) fn note(&mut self, member_id: &str, change: Change) {
        match self.causes.len() < MAX_CAUSES {
            true => self.causes.push((member_id.to_owned(), change)),
            false => self.more += 1,
        }
    }

    /// Records the start of a new generation.
    pub(crate) fn begin(&mut self, generation: i32, members: usize, now: Timestamp) -> Rebalance {
        self.count += 1;
        let causes = std::mem::take(&mut self.causes);
        let more = std::mem::take(&mut self.more);
        if members > 0 && !(more == 0 && self.is_routine(&causes)) {
            if self.began.len() == TRACKED_REBALANCES {
                self.began.pop_front();
            }
            self.began.push_back(now);
        }
        self.newcomers = causes
            .iter()
            .filter(|(_, change)| *change == Change::Joined)
            .map(|(id, _)| id.clone())
            .collect();
        Rebalance {
            decision: self.events.take(now),
            generation,
            members,
            causes,
            more,
        }
    }

    /// Whether a rebalance with these causes is routine. Routine rebalances are ignored when
    /// deciding whether a group rebalances too often. A rebalance is routine if it was caused only
    /// by members that left cleanly or that rejoined right after their first join. A first join
    /// itself is not routine, so that a consumer that keeps restarting is still detected.
    fn is_routine(&self, causes: &[(String, Change)]) -> bool {
        let is_routine = |(id, change): &(String, Change)| match change {
            Change::Left => true,
            // A rejoin by a member that has only just joined is routine. Some clients join a second
            // time as soon as they know the partitions of their topics.
            Change::Rejoined => self.newcomers.contains(id),
            _ => false,
        };
        !causes.is_empty() && causes.iter().all(is_routine)
    }

    /// Returns the number of rebalances since this coordinator loaded the group.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Returns when the oldest of the last [`TRACKED_REBALANCES`] rebalances began, not counting
    /// routine ones such as a member leaving cleanly. Returns `None` if there have not been that
    /// many.
    #[must_use]
    pub fn tenth_last(&self) -> Option<Timestamp> {
        let first = self.began.front().copied();
        first.filter(|_| self.began.len() == TRACKED_REBALANCES)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn what_led_to_it_is_said_in_bounded_words() {
        use Change::{Joined, Left, SessionExpired};
        let long = "é".repeat(200);
        type Row<'a> = (&'a [(&'a str, Change)], usize, &'a str);
        let rows: [Row<'_>; 6] = [
            (&[], 0, "the partitions were reassigned"),
            (&[("a", Joined)], 0, "a joined"),
            (
                &[("a", Left), ("b", SessionExpired)],
                0,
                "a left, b timed out",
            ),
            (&[("a", Joined)], 7, "a joined, and 7 more"),
            (&[("a", Joined), (&long, Left)], 0, "é… left"),
            (&[(&long, Joined), (&long, Left)], 1, "joined, and 2 more"),
        ];
        for (causes, more, end) in rows {
            let owned = causes
                .iter()
                .map(|(id, change)| ((*id).to_owned(), *change));
            let rebalance = Rebalance {
                generation: 1,
                members: 1,
                causes: owned.collect(),
                more,
                decision: EventDecision::LastFor(Duration::from_secs(3_600)),
            };
            let why = rebalance.why();
            assert!(why.ends_with(end), "{why}");
            assert!(why.len() <= MAX_DESCRIPTION_BYTES, "{why}");
            let event = rebalance.event().expect("it is one");
            assert!(
                event.len() <= 256 && event.ends_with("for 60 min"),
                "{event}"
            );
        }
    }

    #[test]
    fn the_last_ten_are_remembered() {
        let mut rebalances = Rebalances::default();
        for at in 1..=12 {
            let tenth = rebalances.tenth_last();
            assert_eq!(tenth.is_some(), at > 10, "before the {at}th");
            rebalances.begin(at, 1, Timestamp(i64::from(at)));
        }
        assert_eq!(rebalances.tenth_last(), Some(Timestamp(3)));
        assert_eq!(rebalances.count(), 12);
    }

    #[test]
    fn a_consumer_that_is_started_and_closed_again_is_no_trouble() {
        // Each row has the number of other members, how many times one member joins and leaves, and
        // whether the group should then count as rebalancing too often.
        for (others, times, is_trouble) in [(0, 4, false), (3, 9, false), (0, 10, true)] {
            let mut rebalances = Rebalances::default();
            for _ in 0..times {
                rebalances.note("a", Change::Joined);
                rebalances.begin(1, others + 1, Timestamp(1));
                rebalances.note("a", Change::Rejoined);
                rebalances.begin(2, others + 1, Timestamp(1));
                rebalances.note("a", Change::Left);
                rebalances.begin(3, others, Timestamp(1));
            }
            assert_eq!(rebalances.tenth_last().is_some(), is_trouble, "{times}");
            assert_eq!(rebalances.count(), 3 * times);
        }
        let mut restless = Rebalances::default();
        for change in [[Change::Joined; 1].as_slice(), &[Change::Rejoined; 10]].concat() {
            restless.note("a", change);
            restless.begin(1, 1, Timestamp(1));
        }
        assert!(restless.tenth_last().is_some(), "it joins without end");
    }

    #[test]
    fn the_last_event_for_a_while_says_so() {
        let mut rebalances = Rebalances::default();
        let listed = (0..12).map(|minute| {
            rebalances.note("a", Change::Joined);
            let began = rebalances.begin(1, 1, Timestamp(minute * 60_000));
            began.event()
        });
        let listed: Vec<_> = listed.collect();
        assert_eq!(listed[8].as_deref(), Some("a joined"));
        let last = "a joined; further events are suppressed for 51 min";
        assert_eq!(listed[9].as_deref(), Some(last));
        assert_eq!(listed[10], None);
    }
}
