//! Runs one seed of any world: disables a rule if asked to, and reports a panic as a violation.

use std::panic::{AssertUnwindSafe, catch_unwind};

use kuorum_checks::seeds::panic_message;
use kuorum_replication::Mutation;

use crate::checkers::Violation;

/// Options of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Keeps events, to print them with a violation.
    pub trace: bool,
    /// A rule to disable. Needs the feature `mutations`.
    pub without: Option<Mutation>,
}

/// The result of a run. `T` is the world's tally.
#[derive(Clone, Debug, Default)]
pub struct Outcome<T> {
    pub seed: u64,
    /// The cluster and fault rates that the seed chose, if the world has such a plan.
    pub plan: String,
    pub tally: T,
    /// A hash of what happened and of the randomness used.
    pub digest: u64,
    pub violation: Option<Violation>,
    /// Events, with [`Options::trace`].
    pub trace: Vec<String>,
}

pub(crate) fn run<T: Default>(
    seed: u64,
    options: Options,
    play: impl FnOnce() -> Outcome<T>,
) -> Outcome<T> {
    let play = move || catch_unwind(AssertUnwindSafe(play));
    #[cfg(feature = "mutations")]
    let played = kuorum_replication::mutation::without(options.without, play);
    #[cfg(not(feature = "mutations"))]
    let played = {
        assert!(
            options.without.is_none(),
            "disabling a rule needs the feature `mutations`"
        );
        play()
    };
    let outcome = played.unwrap_or_else(|panic| Outcome {
        violation: Some(Violation {
            checker: "no-panic",
            what: panic_message(panic.as_ref()).to_owned(),
        }),
        ..Outcome::default()
    });
    Outcome { seed, ..outcome }
}
