//! The glob patterns that select a mirror's topics and groups, and that exempt topics from the
//! `topic.floor.*` minimums.

use std::fmt;

use kuorum_protocol::glob::{matches_with, searched_len};
use serde::{Deserialize, Serialize};

/// The maximum cost of a list of patterns, measured as the sum of each pattern's [`searched_len`].
/// Matching must stay fast, because the active controller cannot handle heartbeats while it matches
/// names against the list.
const MAX_SEARCHED_LEN: usize = 500;

/// Globs in which `*` stands for any text and `?` for one character. A glob that starts with `!`
/// excludes the names that it matches, wherever it stands in the list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Patterns(pub Vec<String>);

impl Patterns {
    /// Refuses a list that could take too long to match.
    pub fn check_cost(&self) -> Result<(), String> {
        let searched: usize = self.0.iter().map(|glob| searched_len(glob)).sum();
        match searched <= MAX_SEARCHED_LEN {
            true => Ok(()),
            false => Err(format!(
                "matching these patterns could stall the controller: they have {searched} \
                 characters from their first to their last *, and the limit is \
                 {MAX_SEARCHED_LEN}; use patterns with a single *"
            )),
        }
    }

    pub fn matches(&self, name: &str) -> bool {
        self.included().any(|glob| matches(glob, name)) && !self.excludes(name)
    }

    /// Whether a glob with a leading `!` matches the name.
    pub fn excludes(&self, name: &str) -> bool {
        self.excluded().any(|glob| matches(glob, name))
    }

    /// Whether every name that starts with `prefix` matches.
    pub fn matches_all_with(&self, prefix: &str) -> bool {
        let all = format!("{prefix}*");
        self.included().any(|glob| covers(glob, &all))
            && !self.excluded().any(|glob| intersect(glob, &all))
    }

    /// Returns a glob of each list such that some name matches both. An exclusion resolves such a
    /// pair only if it covers one of the two globs entirely.
    pub fn overlap<'a>(&'a self, other: &'a Self) -> Option<(&'a str, &'a str)> {
        let is_left = |glob: &&str| {
            let mut exclusions = self.excluded().chain(other.excluded());
            !exclusions.any(|exclusion| covers(exclusion, glob))
        };
        let theirs: Vec<&str> = other.included().filter(is_left).collect();
        self.included()
            .filter(is_left)
            .find_map(|ours| Some((ours, *theirs.iter().find(|theirs| intersect(ours, theirs))?)))
    }

    pub fn included(&self) -> impl Iterator<Item = &str> {
        let globs = self.0.iter().map(String::as_str);
        globs.filter(|glob| !glob.starts_with('!'))
    }

    fn excluded(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|glob| glob.strip_prefix('!'))
    }
}

impl<'a> FromIterator<&'a str> for Patterns {
    fn from_iter<I: IntoIterator<Item = &'a str>>(globs: I) -> Self {
        Self(globs.into_iter().map(str::to_owned).collect())
    }
}

impl fmt::Display for Patterns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

fn matches(glob: &str, name: &str) -> bool {
    matches_with(glob, name, |wanted, found| wanted == '?' || wanted == found)
}

/// Whether every name that matches `inner` also matches `outer`.
fn covers(outer: &str, inner: &str) -> bool {
    matches_with(outer, inner, |wanted, found| {
        wanted == found || (wanted == '?' && found != '*')
    })
}

/// Whether some name matches both globs.
fn intersect(left: &str, right: &str) -> bool {
    if !left.contains('*') || !right.contains('*') {
        let (glob, fixed) = match left.contains('*') {
            true => (left, right),
            false => (right, left),
        };
        return matches_with(glob, fixed, can_be_equal);
    }
    // Each glob's star can absorb the middle of the other glob, so only their ends can conflict.
    let is_fixed = |(left, right): &(char, char)| *left != '*' && *right != '*';
    let heads = left.chars().zip(right.chars()).take_while(is_fixed);
    let tails = left.chars().rev().zip(right.chars().rev());
    let mut ends = heads.chain(tails.take_while(is_fixed));
    ends.all(|(left, right)| can_be_equal(left, right))
}

fn can_be_equal(left: char, right: char) -> bool {
    left == right || left == '?' || right == '?'
}
