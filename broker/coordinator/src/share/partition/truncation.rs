//! Finds how much of a stored state still describes the log after an unclean election.

use kuorum_protocol::{LeaderEpoch, Offset};

use super::types::LogPosition;
use crate::share::state::StoredState;

/// Each state write has this much of the epoch history. A leader that has missed more epochs
/// delivers its whole log again, so the number allows for many rolling restarts.
const STORED_EPOCHS: usize = 64;

pub(super) fn epochs_to_store(
    history: &[(LeaderEpoch, Offset)],
    data_epoch: LeaderEpoch,
) -> Vec<(LeaderEpoch, Offset)> {
    let end = history.partition_point(|entry| entry.0 <= data_epoch);
    history[end.saturating_sub(STORED_EPOCHS)..end].to_vec()
}

/// Returns the offset from which the log may have other records than the state describes.
///
/// The data epoch's end is not enough. A former leader that returns can have its own records at the
/// offsets of the epochs that it missed. The two logs agree until either ends their last common
/// epoch.
#[cfg_attr(feature = "mutations", without(ShareIgnoresTruncation => Offset(i64::MAX)))]
pub(super) fn valid_end(stored: &StoredState, log: &LogPosition) -> Offset {
    let history = &log.epoch_starts;
    let mut end = log.data_epoch_end;
    for (missed, &(epoch, start)) in stored.epoch_starts.iter().rev().enumerate() {
        match history.binary_search_by_key(&epoch, |entry| entry.0) {
            // The log has the data epoch, or retention or tiering has removed it.
            Ok(_) | Err(0) if missed == 0 => break,
            Ok(common) => return history.get(common + 1).map_or(end, |next| end.min(next.1)),
            Err(0) => return end.min(history[0].1),
            // The logs may differ from before the stored history, so no record counts as finished.
            Err(_) if missed + 1 == STORED_EPOCHS => return end.min(history[0].1),
            Err(_) => end = end.min(start),
        }
    }
    end
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(text: &str) -> Vec<(LeaderEpoch, Offset)> {
        let entries = text.split(' ').filter_map(|entry| entry.split_once('@'));
        entries
            .map(|(epoch, start)| {
                (
                    LeaderEpoch(epoch.parse().unwrap()),
                    Offset(start.parse().unwrap()),
                )
            })
            .collect()
    }

    #[test]
    fn a_state_is_valid_until_the_histories_differ() {
        let long = String::from_iter((0..=STORED_EPOCHS).map(|n| format!("{n}@{n} ")));
        // The stored history, the log's, the data epoch's end in the log, and the result.
        let rows = [
            ("clean election", "1@0 2@50", "1@0 2@50 3@80", 80, 80),
            ("empty epoch", "1@0 2@50", "1@0 3@50", 50, 50),
            ("compacted epoch", "1@0 2@5 3@9", "1@0 3@9 4@80", 80, 80),
            ("retention", "1@0 2@50", "3@90", 90, 90),
            ("offset reset", "", "1@0 3@90", 90, 90),
            ("nothing in common", "0@0 2@99", "1@0 4@50", 50, 0),
            ("too many missed", long.as_str(), "0@0 100@50", 50, 0),
            ("one fewer missed", long.as_str(), "0@0 1@1 100@50", 50, 2),
            ("shorter log", "1@0 2@50", "1@0 3@40", 40, 40),
            ("former leader", "1@0 2@50", "1@0 3@99", 99, 50),
            ("two missed epochs", "1@0 2@50 3@70", "1@0 4@99", 99, 50),
            ("alternating leaders", "1@0 3@50", "1@0 2@30 4@99", 99, 30),
        ];
        for (name, before, now, data_epoch_end, expected) in rows {
            let mut stored = StoredState::new(Offset::ZERO);
            stored.epoch_starts = epochs_to_store(&history(before), LeaderEpoch(99));
            let log = LogPosition {
                leader_epoch: LeaderEpoch(100),
                epoch_starts: history(now),
                data_epoch_end: Offset(data_epoch_end),
                initial_offset: Offset::ZERO,
            };
            assert_eq!(valid_end(&stored, &log), Offset(expected), "{name}");
        }
    }
}
