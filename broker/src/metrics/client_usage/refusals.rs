//! Distinguishes errors that lock a client out ("refusals") from the ordinary errors of a failover
//! or a rebalance, and keeps each client's latest refusals.
//!
//! Invariant: if clients normally recover from an error by themselves, the error counts as a
//! refusal only if it keeps recurring.

use std::cmp::Reverse;
use std::time::Duration;

use kuorum_admin_api::ClientUsage;
use kuorum_protocol::api_key::ApiKey;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_transport::Instant;

use super::Failure;

/// How long a client's refused request is reported after its last occurrence.
const KEPT: Duration = Duration::from_secs(15 * 60);
/// How long retries must fail before the client counts as refused. A failover is over sooner.
const LASTING: Duration = Duration::from_secs(15);
/// If two errors are further apart than this, assume that a retry has succeeded. By default,
/// clients wait at most a second between retries.
const MAX_RETRY_GAP: Duration = Duration::from_secs(5);

/// What an error means for the client that gets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Severity {
    /// The error is part of normal operation: the client finds the new leader, rejoins its group,
    /// or expects this answer.
    Ordinary,
    /// A retry normally succeeds, but the cause can persist (a full disk, for example).
    RefusalIfLasting,
    Refusal,
}

impl Severity {
    pub fn of(api: ApiKey, code: ErrorCode) -> Self {
        use ErrorCode as E;
        match (api, code) {
            (
                ApiKey::Produce,
                E::NotEnoughReplicas
                | E::KafkaStorageError
                | E::UnknownTopicOrPartition
                | E::UnknownTopicId
                // Producers recover from the errors in this list by sending the batch again, or
                // with a new epoch.
                | E::OutOfOrderSequenceNumber
                | E::DuplicateSequenceNumber
                | E::UnknownProducerId
                | E::TransactionAbortable,
            ) => Self::RefusalIfLasting,
            // Kafka classifies CORRUPT_MESSAGE as retriable. Count it as a refusal anyway, because
            // the retry sends the same bytes and fails again.
            (ApiKey::Produce, _) if code == E::CorruptMessage || !code.is_retriable() => Self::Refusal,
            (ApiKey::Metadata, E::InvalidTopicException)
            | (
                _,
                E::TopicAuthorizationFailed
                | E::GroupAuthorizationFailed
                | E::ClusterAuthorizationFailed
                | E::TransactionalIdAuthorizationFailed
                | E::InvalidTransactionTimeout
                | E::ProducerFenced
                | E::InvalidSessionTimeout
                | E::InconsistentGroupProtocol
                | E::UnsupportedAssignor
                | E::GroupMaxSizeReached
                | E::FencedInstanceId
                | E::OffsetMetadataTooLarge
                | E::UnsupportedCompressionType,
            ) => Self::Refusal,
            _ => Self::Ordinary,
        }
    }
}

/// The refused requests that have the same API, error and topic.
#[derive(Clone, Debug)]
pub(super) struct Refusal {
    pub last: Failure,
    pub since: Instant,
    pub count: u64,
}

/// The refusals of one connection or several.
#[derive(Clone, Debug, Default)]
pub(super) struct Refusals {
    /// The refusals, with the most recent first.
    kept: Vec<Refusal>,
    /// The first and the last time in the current series of [`Severity::RefusalIfLasting`] errors.
    retries: Option<(Instant, Instant)>,
}

impl Refusals {
    pub fn record(&mut self, failure: Failure, severity: Severity) {
        let is_refusal = match severity {
            Severity::Ordinary => false,
            Severity::RefusalIfLasting => self.retry_failed(failure.at) >= LASTING,
            Severity::Refusal => true,
        };
        if is_refusal {
            self.add(Refusal {
                since: failure.at,
                last: failure,
                count: 1,
            });
        }
    }

    pub fn merge(&mut self, other: Self) {
        for refusal in other.kept {
            self.add(refusal);
        }
    }

    /// Returns the refusals that are still reported, the latest first.
    pub fn recent(&self, now: Instant) -> impl Iterator<Item = &Refusal> {
        self.kept
            .iter()
            .filter(move |refusal| now - refusal.last.at < KEPT)
    }

    /// Records a failed retry, and returns for how long the client's retries have been failing.
    fn retry_failed(&mut self, now: Instant) -> Duration {
        let series = self
            .retries
            .filter(|(_, last)| now - *last <= MAX_RETRY_GAP);
        let first = series.map_or(now, |(first, _)| first);
        self.retries = Some((first, now));
        now - first
    }

    fn add(&mut self, new: Refusal) {
        let is_same = |known: &Refusal| {
            let (known, new) = (&known.last, &new.last);
            (known.api, known.error, &known.topic) == (new.api, new.error, &new.topic)
        };
        let merged = match self.kept.iter().position(is_same) {
            Some(index) => self.kept.remove(index).merged(new),
            None => new,
        };
        self.kept.push(merged);
        self.kept.sort_by_key(|refusal| Reverse(refusal.last.at));
        self.kept.truncate(ClientUsage::MAX_REFUSALS);
    }
}

impl Refusal {
    fn merged(self, other: Self) -> Self {
        let (earlier, mut later) = match self.last.at <= other.last.at {
            true => (self, other),
            false => (other, self),
        };
        if later.since.saturating_duration_since(earlier.last.at) < KEPT {
            later.since = later.since.min(earlier.since);
            later.count += earlier.count;
        }
        later
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(at: Instant, code: ErrorCode) -> Failure {
        Failure {
            at,
            api: ApiKey::Produce,
            error: code.name(),
            topic: None,
            message: None,
        }
    }

    #[test]
    fn the_errors_of_failovers_and_rebalances_are_no_refusals() {
        use ErrorCode as E;
        use Severity::{Ordinary, Refusal, RefusalIfLasting};
        for (api, code, expected) in [
            (ApiKey::Produce, E::MessageTooLarge, Refusal),
            (ApiKey::Produce, E::InvalidRecord, Refusal),
            (ApiKey::Produce, E::CorruptMessage, Refusal),
            (ApiKey::Produce, E::PolicyViolation, Refusal),
            (ApiKey::Metadata, E::TopicAuthorizationFailed, Refusal),
            (
                ApiKey::InitProducerId,
                E::ClusterAuthorizationFailed,
                Refusal,
            ),
            (ApiKey::JoinGroup, E::InvalidSessionTimeout, Refusal),
            (ApiKey::Produce, E::NotEnoughReplicas, RefusalIfLasting),
            (ApiKey::Produce, E::KafkaStorageError, RefusalIfLasting),
            (
                ApiKey::Produce,
                E::OutOfOrderSequenceNumber,
                RefusalIfLasting,
            ),
            (ApiKey::Produce, E::NotLeaderOrFollower, Ordinary),
            (ApiKey::Produce, E::RequestTimedOut, Ordinary),
            (ApiKey::Metadata, E::LeaderNotAvailable, Ordinary),
            (ApiKey::Metadata, E::UnknownTopicOrPartition, Ordinary),
            (ApiKey::Fetch, E::OffsetOutOfRange, Ordinary),
            (ApiKey::Heartbeat, E::UnknownMemberId, Ordinary),
            (ApiKey::OffsetCommit, E::IllegalGeneration, Ordinary),
            (ApiKey::EndTxn, E::ConcurrentTransactions, Ordinary),
            (ApiKey::CreateTopics, E::TopicAlreadyExists, Ordinary),
        ] {
            assert_eq!(Severity::of(api, code), expected, "{api} {code:?}");
        }
    }

    #[test]
    fn refusals_are_counted_while_they_are_recent_and_retries_only_once_they_last() {
        use ErrorCode::{MessageTooLarge, NotEnoughReplicas, NotLeaderOrFollower};
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        // Each row is `(code, seconds, now, expected)`. The error `code` occurs at each time in
        // `seconds`, and the report is read at second `now`. If a refusal should be reported,
        // `expected` holds its start time and its count.
        let rows: [(ErrorCode, &[u64], u64, _); 8] = [
            (MessageTooLarge, &[0], 899, Some((0, 1))),
            (MessageTooLarge, &[0], 900, None),
            (MessageTooLarge, &[0, 600, 1_200], 1_200, Some((0, 3))),
            (MessageTooLarge, &[0, 1_000], 1_000, Some((1_000, 1))),
            (NotEnoughReplicas, &[0, 5, 10, 14], 14, None),
            (NotEnoughReplicas, &[0, 5, 10, 15, 16], 16, Some((15, 2))),
            (NotEnoughReplicas, &[0, 5, 11, 16, 21], 21, None),
            (NotLeaderOrFollower, &[0, 5, 10, 15, 20], 20, None),
        ];
        for (code, seconds, now, expected) in rows {
            let mut refusals = Refusals::default();
            for second in seconds {
                refusals.record(
                    failure(at(*second), code),
                    Severity::of(ApiKey::Produce, code),
                );
            }
            let found = refusals.recent(at(now)).next();
            let found = found.map(|refusal| ((refusal.since - start).as_secs(), refusal.count));
            assert_eq!(found, expected, "{code:?} at {seconds:?}");
        }
    }

    #[test]
    fn only_the_latest_refusals_are_kept() {
        let (start, mut refusals) = (Instant::now(), Refusals::default());
        for (second, code) in (0..20).zip(ErrorCode::ALL) {
            let at = start + Duration::from_secs(second);
            refusals.record(failure(at, *code), Severity::Refusal);
        }
        let seconds = refusals
            .kept
            .iter()
            .map(|refusal| (refusal.since - start).as_secs());
        assert_eq!(Vec::from_iter(seconds), [19, 18, 17, 16, 15, 14, 13, 12]);
    }
}
