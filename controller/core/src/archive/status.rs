//! What the archive's tasks have found.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use kuorum_admin_api::{ArchiveSize, ArchiveVerified};
use kuorum_archive::{ArchiveError, ErrorKind};
use kuorum_metadata::rpc::health::Omission;

/// The most problems that are kept of one task.
pub(super) const MAX_PROBLEMS: usize = 100;

/// The latest results of the tasks.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// Whether all brokers were found to use this controller's store.
    pub is_ready: bool,
    /// The prefixes of other clusters at the same URL.
    pub other_clusters: Vec<String>,
    /// The prefixes of the earlier clusters' archives that are no longer needed, because the newest
    /// restore point refers to copies of their objects.
    pub unneeded_sources: BTreeSet<String>,
    /// The last measured size of this cluster's objects in the archive.
    pub size: Option<ArchiveSize>,
    /// The last verification of a whole restore point, and the archive URL that it read from.
    pub(super) verified: Option<(String, ArchiveVerified)>,
    /// How long active controllers have waited since garbage collection's last counted pass.
    pub(super) since_collection_ms: u64,
    /// What is wrong with objects, by [`object_name`]. An entry stays until garbage collection
    /// finds the object intact or no longer needed.
    pub(super) damage: BTreeMap<String, String>,
    /// The archive's previous location, if the archive has moved. Cleared once garbage collection
    /// has checked every object at the new location.
    pub(super) moved_from: Option<String>,
    problems: BTreeMap<Task, Vec<Problem>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Task {
    StoreCheck,
    Thinning,
    Collection,
    Verification,
    Points,
    Sources,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub kind: ProblemKind,
    pub text: String,
    /// The name of the missing or damaged object.
    pub object: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProblemKind {
    /// A request failed.
    Unavailable,
    /// The store could not be checked, because a broker or the quorum did not respond. The store
    /// itself may be healthy.
    Unchecked,
    /// A node uses another store, or none.
    NotShared,
    /// The store is not the one that the metadata refers to.
    Replaced,
    /// A copy of this cluster writes to the same prefix.
    PrefixInUse,
    /// The store has restore points that are newer than this cluster's metadata, so the cluster has
    /// lost part of its history.
    Ahead,
    /// An object that is needed is missing or damaged.
    Damaged,
}

impl Status {
    /// Returns the texts of the problems of one kind.
    pub fn problems(&self, kind: ProblemKind) -> BTreeSet<&str> {
        let all = self.problems.values().flatten();
        let wanted = all.filter(|it| it.kind == kind);
        let damage = self
            .damage
            .values()
            .filter(|_| kind == ProblemKind::Damaged);
        let texts = wanted.map(|it| &it.text).chain(damage);
        texts.map(String::as_str).collect()
    }

    /// Says so if further damaged objects would not be remembered.
    pub fn omission(&self) -> Option<Omission> {
        (self.damage.len() >= MAX_PROBLEMS).then(|| Omission {
            what: format!("only {MAX_PROBLEMS} damaged objects of the archive are listed, and there may be more"),
            may_hide_problem: false,
        })
    }

    /// Moves the problems of single objects to `damage`, and returns the others.
    pub(super) fn add_damage(&mut self, mut problems: Vec<Problem>) -> Vec<Problem> {
        for Problem { object, text, .. } in &problems {
            if let Some(name) = object
                && self.damage.len() < MAX_PROBLEMS
                && let Entry::Vacant(entry) = self.damage.entry(name.clone())
            {
                entry.insert(text.clone());
                tracing::warn!("the archive has a problem: {text}");
            }
        }
        problems.retain(|it| it.object.is_none());
        problems
    }

    /// Returns whether garbage collection must run another pass. A pass checks the archive's
    /// objects, so it is needed to check an archive that has moved, or to confirm that a known
    /// problem is gone.
    pub(super) fn needs_another_pass(&self) -> bool {
        self.moved_from.is_some()
            || !self.damage.is_empty()
            || self.first_problem(Task::Collection).is_some()
    }

    pub(super) fn first_problem(&self, task: Task) -> Option<&Problem> {
        self.problems.get(&task)?.first()
    }

    /// Replaces a task's problems. Logs them only if their kinds have changed, because the texts of
    /// one lasting failure name another object each time.
    pub(super) fn report(&mut self, task: Task, problems: Vec<Problem>) {
        let known = self.problems.entry(task).or_default();
        let kinds = |all: &[Problem]| Vec::from_iter(all.iter().map(|it| it.kind));
        if kinds(known) != kinds(&problems) {
            for problem in &problems {
                tracing::warn!(?task, "the archive has a problem: {}", problem.text);
            }
        }
        *known = problems;
    }
}

/// Returns the last part of an object's key or URL, which is unique.
pub(super) fn object_name(key: &str) -> &str {
    key.rsplit_once('/').map_or(key, |(_, name)| name)
}

impl Problem {
    /// Creates the problem to report when a needed object cannot be read.
    pub(super) fn unreadable(error: &ArchiveError) -> Self {
        Self {
            object: Some(object_name(&error.location).to_owned()),
            ..ProblemKind::Damaged.with(error)
        }
    }

    pub(super) fn is_loss_of(&self, key: &str) -> bool {
        self.object.as_deref() == Some(object_name(key))
    }
}

impl ProblemKind {
    pub(super) fn with(self, text: impl Display) -> Problem {
        Problem {
            kind: self,
            text: text.to_string(),
            object: None,
        }
    }
}

impl From<ArchiveError> for Problem {
    fn from(error: ArchiveError) -> Self {
        match error.is_loss() || error.kind == ErrorKind::Newer {
            true => Self::unreadable(&error),
            false => ProblemKind::Unavailable.with(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_list_of_damaged_objects_says_so() {
        for (count, is_full) in [(MAX_PROBLEMS - 1, false), (MAX_PROBLEMS + 1, true)] {
            let problems = (0..count).map(|number| Problem {
                kind: ProblemKind::Damaged,
                text: String::new(),
                object: Some(number.to_string()),
            });
            let mut status = Status::default();
            status.add_damage(problems.collect());
            assert_eq!(status.omission().is_some(), is_full);
        }
    }
}
