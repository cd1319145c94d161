//! Describes which failures an acknowledged record survives. The CLI, health reports and
//! documentation share this wording.
//!
//! Invariant: each value of `acks.durability` has one description, and a test checks that
//! docs/operations.md matches it.

/// The topic config that selects the durability level.
pub const ACKS_DURABILITY: &str = "acks.durability";

/// Acknowledges a record once it is on disk on every in-sync replica. The default.
pub const FLUSHED: &str = "flushed";

/// Acknowledges a record once it is in the page cache of every in-sync replica.
pub const PAGE_CACHE: &str = "page.cache";

/// Describes the failures that a record acknowledged with `acks=all` survives. Returns `None` if
/// `durability` is not a valid `acks.durability`. `min_isr` is the required number of in-sync
/// replicas, including the leader, and `unclean` is whether unclean leader election is enabled.
#[must_use]
pub fn survives(durability: &str, min_isr: usize, unclean: bool) -> Option<String> {
    survives_in_racks(durability, min_isr, 1, unclean)
}

/// Like [`survives`], for a topic whose in-sync replicas must be in `min_racks` racks. Like
/// `min_isr`, that number must already be capped at the number of replicas.
#[must_use]
pub fn survives_in_racks(
    durability: &str,
    min_isr: usize,
    min_racks: usize,
    unclean: bool,
) -> Option<String> {
    // Each of the racks has at least one in-sync replica.
    let min_isr = min_isr.max(min_racks);
    let mut text = match durability {
        FLUSHED => {
            let disks = match min_isr.saturating_sub(1) {
                0 => "; not for certain the loss of a disk (one replica in sync is enough)".to_owned(),
                1 => ", and the loss of any one disk".to_owned(),
                more => format!(", and the loss of any {more} disks"),
            };
            format!("the power failing everywhere at once{disks}")
        }
        PAGE_CACHE => {
            "the death of any number of processes, and of machines as long as the machine of one in-sync replica stays up; \
             not the power failing everywhere at once"
                .to_owned()
        }
        _ => return None,
    };
    if min_racks > 1 {
        let racks = match min_racks - 1 {
            1 => "one rack".to_owned(),
            more => format!("{more} racks"),
        };
        text.push_str(&format!(
            ". It also survives the loss of any {racks} (min.insync.racks), unless it was acknowledged while a rack was given up"
        ));
    }
    if unclean {
        text.push_str(
            ". All of that only while there is no unclean election (unclean.leader.election.enable is true)",
        );
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documentation_says_the_same() {
        let page = include_str!("../../../docs/operations.md");
        for (value, sentence) in [
            (FLUSHED, "the power failing everywhere at once".to_owned()),
            (PAGE_CACHE, survives(PAGE_CACHE, 1, false).expect("a value")),
        ] {
            let row = page
                .lines()
                .find(|line| line.contains(&format!("`{ACKS_DURABILITY}={value}`")))
                .unwrap_or_else(|| panic!("docs/operations.md has no row for {value}"));
            assert!(
                row.contains(&sentence),
                "{value}: {sentence:?} is not in {row:?}"
            );
        }
    }

    #[test]
    fn settings_that_promise_less_say_less() {
        for (durability, min_isr, unclean, words) in [
            (
                FLUSHED,
                3,
                false,
                &["everywhere at once, and the loss of any 2 disks"][..],
            ),
            (FLUSHED, 2, false, &["any one disk"]),
            (FLUSHED, 1, false, &["not for certain the loss of a disk"]),
            (
                FLUSHED,
                2,
                true,
                &["any one disk", "only while there is no unclean election"],
            ),
            (
                PAGE_CACHE,
                2,
                true,
                &["stays up", "only while there is no unclean election"],
            ),
        ] {
            let text = survives(durability, min_isr, unclean).expect("a value");
            for words in words {
                assert!(text.contains(words), "{words:?} is not in {text:?}");
            }
            assert_eq!(text.contains("unclean"), unclean, "{text}");
        }
        assert_eq!(survives("ram", 2, false), None);
    }

    #[test]
    fn racks_are_named_only_if_several_are_required() {
        for (min_racks, disks, racks) in [
            (1, "not for certain the loss of a disk", None),
            (2, "any one disk", Some("any one rack")),
            (3, "any 2 disks", Some("any 2 racks")),
        ] {
            let text = survives_in_racks(FLUSHED, 1, min_racks, false).expect("a value");
            assert!(text.contains(disks), "{text}");
            assert_eq!(text.contains(racks.unwrap_or("rack")), racks.is_some());
        }
    }
}
