//! Consumer group lag, summed over partitions.
//!
//! Invariant: a partition with unknown lag is counted as unknown, never as zero.

use std::fmt;

use kuorum_admin_api::Group;
use serde::Serialize;

/// The total lag of several partitions. Displayed as `55`, as `55+` if some are unknown, or as `-`
/// if all are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Lag {
    /// The sum of the known lags, or `None` if none is known.
    #[serde(rename = "lag")]
    pub(super) records: Option<i64>,
    /// Whether `records` is only an upper bound on the lag.
    #[serde(rename = "lag_estimated")]
    pub(super) estimated: bool,
    /// The number of partitions whose lag is unknown, or `None` if they were not counted.
    pub(super) unknown_partitions: Option<usize>,
}

impl Lag {
    /// Whether the lag of some partitions is unknown.
    pub(super) fn is_partial(self) -> bool {
        self.unknown_partitions.is_some_and(|count| count > 0)
    }
}

impl FromIterator<Option<i64>> for Lag {
    fn from_iter<I: IntoIterator<Item = Option<i64>>>(partitions: I) -> Self {
        let (mut records, mut unknown) = (None, 0);
        for lag in partitions {
            match lag {
                Some(lag) => records = Some(records.unwrap_or(0) + lag),
                None => unknown += 1,
            }
        }
        Self {
            records,
            estimated: false,
            unknown_partitions: Some(unknown),
        }
    }
}

impl From<&Group> for Lag {
    fn from(group: &Group) -> Self {
        Self {
            records: group.lag,
            estimated: group.lag_estimated,
            unknown_partitions: Some(group.unknown_partitions),
        }
    }
}

impl fmt::Display for Lag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.records {
            None => f.write_str("-"),
            Some(records) if self.is_partial() => write!(f, "{records}+"),
            Some(records) => write!(f, "{records}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sum_says_that_there_may_be_more() {
        let rows: [(&[Option<i64>], &str); 5] = [
            (&[], "-"),
            (&[Some(40), Some(15)], "55"),
            (&[Some(40), None, Some(15)], "55+"),
            (&[Some(0), None], "0+"),
            (&[None, None], "-"),
        ];
        for (partitions, shown) in rows {
            let lag: Lag = partitions.iter().copied().collect();
            assert_eq!(lag.to_string(), shown, "{partitions:?}");
        }
        assert_eq!(Lag::default().to_string(), "-", "nobody could say");
    }
}
