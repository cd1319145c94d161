//! Why a group shares its partitions out anew, and how often it did.
//! Law: only told. Nothing is decided by it, and a new coordinator begins to count again.

use std::collections::VecDeque;
use std::fmt::Write;

use kuorum_protocol::Timestamp;

use crate::ration::{Ration, Worth};

/// So many rebalances of late are remembered.
pub const REMEMBERED: usize = 10;

/// So many members are remembered of what led to one rebalance.
const MOST_CAUSES: usize = 10;

/// The longest text about what led to a rebalance, in bytes. Events hold 256, and may say a little
/// more.
const WORDS: usize = 200;

/// The longest part of a member's id in such a text, in letters.
const ID_LETTERS: usize = 60;

/// What happened to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// It is new.
    Joined,
    /// It was in the group and has joined again: it wants other topics, or it leads and asks for
    /// another assignment.
    JoinedAgain,
    /// It said so, or an operator did.
    Left,
    /// Its session is over.
    NotHeardOf,
    /// It lives and did not join the next generation in time.
    DidNotRejoin,
    /// It never asked for its assignment.
    DidNotSync,
    /// It leads, and what it assigned could not be written.
    NotWritten,
    /// KIP-848: it subscribes to other topics.
    ReadsOthers,
    /// KIP-848: it kept too long what it had to give back.
    GaveNothingBack,
    /// KIP-848: not a member, but a topic is new, gone, or has more partitions.
    IsNotAsBefore,
}

impl Change {
    fn words(self) -> &'static str {
        match self {
            Self::Joined => "joined",
            Self::JoinedAgain => "joined again",
            Self::Left => "left",
            Self::NotHeardOf => "was not heard of",
            Self::DidNotRejoin => "did not join again in time",
            Self::DidNotSync => "did not ask for its assignment",
            Self::NotWritten => "assigned what could not be written",
            Self::ReadsOthers => "subscribes to other topics",
            Self::GaveNothingBack => "did not give its partitions back in time",
            Self::IsNotAsBefore => "is not as before",
        }
    }
}

/// A generation began.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rebalance {
    pub generation: i32,
    /// How many members it has.
    pub members: usize,
    /// What led to it, in the order in which it happened.
    pub causes: Vec<(String, Change)>,
    /// How many more causes there were.
    pub more: usize,
    /// Whether the cluster is to remember it.
    pub worth: Worth,
}

impl Rebalance {
    /// What led to it, in words for people: `reader-1 joined, reader-2 was not heard of`.
    #[must_use]
    pub fn why(&self) -> String {
        let mut text = String::new();
        let mut told = 0;
        for (member, change) in &self.causes {
            let mut id: String = member.chars().take(ID_LETTERS).collect();
            if id.len() < member.len() {
                id.push('…');
            }
            let comma = if told == 0 { "" } else { ", " };
            let next = format!("{comma}{id} {}", change.words());
            // Room is left for how many are not named.
            if text.len() + next.len() + 30 > WORDS {
                break;
            }
            text.push_str(&next);
            told += 1;
        }
        let more = self.causes.len() - told + self.more;
        match (told, more) {
            (0, 0) => text.push_str("the members share the partitions out anew"),
            (_, 0) => {}
            (0, more) => {
                let _ = write!(text, "{more} changes of members");
            }
            (_, more) => {
                let _ = write!(text, ", and {more} more");
            }
        }
        text
    }

    /// What the cluster is to remember of it, if anything.
    #[must_use]
    pub fn event(&self) -> Option<String> {
        self.worth.event(|| self.why())
    }
}

/// What a group's coordinator remembers of its rebalances.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rebalances {
    causes: Vec<(String, Change)>,
    more: usize,
    /// When the last [`REMEMBERED`] began that may be a sign of trouble.
    began: VecDeque<Timestamp>,
    /// Who joined with the last one.
    newcomers: Vec<String>,
    events: Ration,
    count: u64,
}

impl Rebalances {
    /// Something happened that leads to a rebalance.
    pub(crate) fn note(&mut self, member_id: &str, change: Change) {
        match self.causes.len() < MOST_CAUSES {
            true => self.causes.push((member_id.to_owned(), change)),
            false => self.more += 1,
        }
    }

    /// The next generation begins.
    pub(crate) fn begin(&mut self, generation: i32, members: usize, now: Timestamp) -> Rebalance {
        self.count += 1;
        let causes = std::mem::take(&mut self.causes);
        let more = std::mem::take(&mut self.more);
        if members > 0 && !(more == 0 && self.is_usual(&causes)) {
            if self.began.len() == REMEMBERED {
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
            worth: self.events.take(now),
            generation,
            members,
            causes,
            more,
        }
    }

    /// Whether this is what consumers do that start and are closed in good order. Each start still
    /// counts once, so that whoever starts without end is found.
    fn is_usual(&self, causes: &[(String, Change)]) -> bool {
        let is_usual = |(id, change): &(String, Change)| match change {
            Change::Left => true,
            // Some clients join a second time as soon as they know the topics' partitions.
            Change::JoinedAgain => self.newcomers.contains(id),
            _ => false,
        };
        !causes.is_empty() && causes.iter().all(is_usual)
    }

    /// How many there were since this coordinator has the group.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.count
    }

    /// When the last [`REMEMBERED`] began that may be a sign of trouble, the first of them; `None`
    /// if there were fewer.
    #[must_use]
    pub fn tenth_last(&self) -> Option<Timestamp> {
        let first = self.began.front().copied();
        first.filter(|_| self.began.len() == REMEMBERED)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn what_led_to_it_is_said_in_bounded_words() {
        use Change::{Joined, Left, NotHeardOf};
        let long = "é".repeat(200);
        type Row<'a> = (&'a [(&'a str, Change)], usize, &'a str);
        let rows: [Row<'_>; 6] = [
            (&[], 0, "the members share the partitions out anew"),
            (&[("a", Joined)], 0, "a joined"),
            (
                &[("a", Left), ("b", NotHeardOf)],
                0,
                "a left, b was not heard of",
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
                worth: Worth::LastFor(Duration::from_secs(3_600)),
            };
            let why = rebalance.why();
            assert!(why.ends_with(end), "{why}");
            assert!(why.len() <= WORDS, "{why}");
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
        // How many others are in the group, how often one comes and goes, and whether that looks
        // like trouble.
        for (others, times, is_trouble) in [(0, 4, false), (3, 9, false), (0, 10, true)] {
            let mut rebalances = Rebalances::default();
            for _ in 0..times {
                rebalances.note("a", Change::Joined);
                rebalances.begin(1, others + 1, Timestamp(1));
                rebalances.note("a", Change::JoinedAgain);
                rebalances.begin(2, others + 1, Timestamp(1));
                rebalances.note("a", Change::Left);
                rebalances.begin(3, others, Timestamp(1));
            }
            assert_eq!(rebalances.tenth_last().is_some(), is_trouble, "{times}");
            assert_eq!(rebalances.count(), 3 * times);
        }
        let mut restless = Rebalances::default();
        for change in [[Change::Joined; 1].as_slice(), &[Change::JoinedAgain; 10]].concat() {
            restless.note("a", change);
            restless.begin(1, 1, Timestamp(1));
        }
        assert!(restless.tenth_last().is_some(), "it joins without end");
    }

    #[test]
    fn the_last_event_for_a_while_says_so() {
        let mut rebalances = Rebalances::default();
        let told = (0..12).map(|minute| {
            rebalances.note("a", Change::Joined);
            let began = rebalances.begin(1, 1, Timestamp(minute * 60_000));
            began.event()
        });
        let told: Vec<_> = told.collect();
        assert_eq!(told[8].as_deref(), Some("a joined"));
        let last = "a joined; further ones are not listed for 51 min";
        assert_eq!(told[9].as_deref(), Some(last));
        assert_eq!(told[10], None);
    }
}
