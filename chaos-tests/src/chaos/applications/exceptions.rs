//! The client errors and delays that do not fail a soak test, because only the client library could
//! prevent them (see docs/exactly-once.md).

use std::time::Duration;

/// The error that franz-go returns when it cannot connect to the group's coordinator. It returns
/// the same error when it cannot connect to a broker to look up the coordinator.
const DIAL_FAILED: &str = "unable to commit transaction offsets: unable to dial";

/// A fatal client error that the soak test tolerates. The error has a real cause, such as a
/// transaction timeout, but the client library cannot recover without a new producer.
///
/// The error still counts as a forced abort (a transaction aborted by an error). In a round without
/// faults, a forced abort fails the test if [`is_avoidable`] returns `true` for it.
#[derive(Debug)]
pub(super) struct Exception {
    family: &'static str,
    pub version: &'static str,
    /// The minimum time that the transaction must have been open for this exception to apply. For a
    /// timeout error, this is the client's default timeout.
    min_age: Duration,
    /// The exception applies if the error's text contains one of these strings.
    errors: &'static [&'static str],
    pub reason: &'static str,
}

const ALL: &[Exception] = &[
    Exception {
        family: "librdkafka",
        version: "2.16",
        min_age: Duration::from_secs(60),
        errors: &["_FENCED"],
        reason: "it cannot tell a timed-out transaction from a newer producer",
    },
    Exception {
        family: "java",
        version: "4.4",
        min_age: Duration::from_secs(60),
        errors: &["ProducerFenced", "InvalidProducerEpoch"],
        reason: "a timed-out transaction's offsets or commit fail the producer",
    },
    Exception {
        family: "franz-go",
        version: "1.22",
        min_age: Duration::from_secs(40),
        errors: &[
            "PRODUCER_FENCED",
            "INVALID_PRODUCER_EPOCH",
            "INVALID_TXN_STATE",
        ],
        reason: "it does not recover the producer id of a timed-out transaction",
    },
    Exception {
        family: "franz-go",
        version: "1.22",
        min_age: Duration::ZERO,
        errors: &[DIAL_FAILED],
        reason: "it gives up on unreachable brokers, and no error of a session's End is retriable",
    },
];

/// Finds the exception that tolerates `error` from the client library `family`, in a transaction
/// that had been open for `age`.
pub(super) fn find(family: &str, error: &str, age: Duration) -> Option<&'static Exception> {
    ALL.iter().find(|exception| {
        exception.family == family
            && age >= exception.min_age
            && exception.errors.iter().any(|name| error.contains(name))
    })
}

/// Returns how much longer than usual `application` may take to make progress after a fault.
///
/// The members of the soak test's consumer groups keep leaving and rejoining. If a member's leave
/// request does not reach the coordinator, the client does not retry it. The group then waits for
/// that member's session to expire. The wait starts over when the coordinator moves back to its
/// preferred broker.
///
/// If TCP resets were dropped (`resets_were_lost`), a client may wait on a connection that the
/// broker has already closed. librdkafka closes such a connection only after `socket.timeout.ms`.
/// That timeout is a minute, which is all the time that is normally allowed for recovery.
pub(crate) fn extra_recovery_time(application: &str, resets_were_lost: bool) -> Duration {
    const SESSION_TIMEOUT: Duration = Duration::from_secs(45);
    const AFTER_SOCKET_TIMEOUT: Duration = Duration::from_secs(10);
    if application.ends_with("-group") {
        SESSION_TIMEOUT
    } else if resets_were_lost && application.starts_with("librdkafka") {
        AFTER_SOCKET_TIMEOUT
    } else {
        Duration::ZERO
    }
}

/// Whether the cluster could have avoided `abort`. An avoidable abort fails a round that had no
/// faults. Two kinds of abort are unavoidable, because the client causes them:
///
/// - librdkafka reuses a sequence number after the application has aborted an unacknowledged batch.
///   The broker must refuse the reused number.
/// - franz-go aborts when two coordinator lookups in a row fail, and it sends lookups to stopped
///   brokers too. It does the same while Apache Kafka restarts.
pub(crate) fn is_avoidable(abort: &str, brokers_were_stopped: bool) -> bool {
    let reused_sequence =
        abort.starts_with("librdkafka transfers") && abort.contains("UNKNOWN_PRODUCER_ID");
    let dial_failed = abort.starts_with("franz-go bookkeeper") && abort.contains(DIAL_FAILED);
    !(reused_sequence || dial_failed && brokers_were_stopped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fencing_is_excused_only_after_the_clients_timeout() {
        for (family, error, seconds, is_excused) in [
            ("franz-go", "PRODUCER_FENCED: …", 41, true),
            ("franz-go", "PRODUCER_FENCED: …", 39, false),
            ("franz-go", "OUT_OF_ORDER_SEQUENCE_NUMBER", 41, false),
            ("librdkafka", "PRODUCER_FENCED", 41, false),
        ] {
            let found = find(family, error, Duration::from_secs(seconds));
            assert_eq!(found.is_some(), is_excused, "{family} {error} {seconds}");
        }
    }

    #[test]
    fn a_failed_dial_is_excused_only_for_franz_go_while_brokers_stop() {
        for (application, error, brokers_were_stopped, expected) in [
            ("franz-go bookkeeper", DIAL_FAILED, true, false),
            ("franz-go bookkeeper", DIAL_FAILED, false, true),
            ("franz-go bookkeeper", "INVALID_TXN_STATE", true, true),
            ("java bookkeeper", DIAL_FAILED, true, true),
            ("librdkafka transfers", "UNKNOWN_PRODUCER_ID", false, false),
            ("java transfers", "UNKNOWN_PRODUCER_ID", false, true),
        ] {
            let abort = format!("{application} at 1.0 s: {error}");
            let found = is_avoidable(&abort, brokers_were_stopped);
            assert_eq!(found, expected, "{abort} {brokers_were_stopped}");
        }
    }
}
