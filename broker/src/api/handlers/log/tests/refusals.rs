//! Tests what happens to a producer's in-flight batches after an earlier batch is refused or
//! dropped.

use ErrorCode::{CorruptMessage, LeaderNotAvailable, NotEnoughReplicas, OutOfOrderSequenceNumber};
use Step::{Accepted, Closed, Corrupt, Elected, Elsewhere, Library, Oversized, Refused};

use super::*;
use crate::api::client_library::ClientLibrary;
use crate::api::refused_batches::GAP_RETRIES;

/// One step of a test scenario. Each number is the sequence number of a batch with one record.
#[derive(Clone, Copy, Debug)]
enum Step {
    Accepted(i32),
    Refused(i32, ErrorCode),
    /// The batch arrives while the partition takes no writes.
    Closed(i32),
    /// The batch is damaged on its way.
    Corrupt(i32),
    /// The batch exceeds `max.message.bytes`.
    Oversized(i32),
    /// The batch is accepted on another connection.
    Elsewhere(i32),
    /// The broker becomes the leader in a new leader epoch.
    Elected,
    /// The client names its library, as it would in ApiVersions.
    Library(ClientLibrary),
}

async fn run(name: &str, steps: &[Step]) {
    let broker = TestBroker::with(&[Topic::default()]).await;
    let (mut own, other) = (broker.client(), broker.client());
    let hosted = broker.services.replicas.get(topic_id("orders"), 0).unwrap();
    for (at, step) in steps.iter().enumerate() {
        let (cx, sequence, expected) = match *step {
            Accepted(sequence) => (&own, sequence, ErrorCode::None),
            Refused(sequence, code) => (&own, sequence, code),
            Closed(sequence) => (&own, sequence, LeaderNotAvailable),
            Corrupt(sequence) => (&own, sequence, CorruptMessage),
            Oversized(sequence) => (&own, sequence, ErrorCode::MessageTooLarge),
            Elsewhere(sequence) => (&other, sequence, ErrorCode::None),
            Library(library) => {
                own.library = library;
                continue;
            }
            Elected => {
                let elected = leader_change("orders", Some(ME.0), 1);
                broker.apply_metadata(vec![elected]).await;
                continue;
            }
        };
        hosted.with(|partition, _| partition.set_closed(matches!(step, Closed(_)), i64::MAX));
        let size = if matches!(step, Oversized(_)) {
            2 << 20
        } else {
            1
        };
        let value = vec![b'v'; size];
        let mut records = BatchBuilder::new(Codec::None)
            .producer(ProducerId(9), ProducerEpoch(0), Sequence(sequence))
            .push(broker.services.clock.now().wall, None, Some(&value), &[])
            .build()
            .to_vec();
        *records.last_mut().unwrap() ^= u8::from(matches!(step, Corrupt(_)));
        let proposals = || hosted.with(|it, _| it.leader().unwrap().next_proposal());
        let next = proposals();
        let answer = produce(
            cx,
            produce_request("orders", 0, -1, records.into()),
            PRODUCE,
        )
        .await;
        if proposals() > next {
            let accepted = hosted.with(|partition, _| IsrReply::Accepted {
                leader_epoch: partition.leader().unwrap().leader_epoch(),
                partition_epoch: partition.leader().unwrap().partition_epoch(),
                isr: [ME].into(),
                elr: [].into(),
            });
            hosted.isr_decided(next, accepted);
        }
        let code = ErrorCode::from(only(settle(answer).await).error_code);
        assert_eq!(code, expected, "{name}: step {at}");
    }
}

#[tokio::test]
async fn a_refused_batch_is_not_overtaken_and_causes_no_sequence_error() {
    let behind = |sequence| Refused(sequence, NotEnoughReplicas);
    let jump = |sequence| Refused(sequence, OutOfOrderSequenceNumber);
    let stories: [(&str, &[Step]); 6] = [
        (
            "a known producer",
            &[
                Accepted(0),
                Closed(1),
                behind(2),
                behind(3),
                Accepted(1),
                Accepted(2),
            ],
        ),
        (
            "a new producer",
            &[
                Closed(410),
                behind(411),
                behind(412),
                Accepted(410),
                Accepted(411),
            ],
        ),
        (
            "a damaged batch",
            &[Accepted(0), Corrupt(1), behind(2), Accepted(1), Accepted(2)],
        ),
        (
            "the retry went elsewhere",
            &[Accepted(0), Closed(1), Elsewhere(1), Accepted(2)],
        ),
        (
            "the producer gave up",
            &[Accepted(0), Closed(1), behind(2), jump(2)],
        ),
        (
            "a jump after the retry",
            &[Accepted(0), Closed(1), Accepted(1), jump(3)],
        ),
    ];
    for (name, steps) in stories {
        run(name, steps).await;
    }
}

#[tokio::test]
async fn a_new_leader_reports_a_gap_only_if_the_retry_has_it_too() {
    let behind = |sequence| Refused(sequence, NotEnoughReplicas);
    let jump = |sequence| Refused(sequence, OutOfOrderSequenceNumber);
    let stories: [(&str, &[Step]); 4] = [
        (
            "the old leader dropped a batch",
            &[
                Accepted(0),
                Elected,
                behind(2),
                behind(3),
                Accepted(1),
                Accepted(2),
            ],
        ),
        ("a jump", &[Accepted(0), Elected, behind(2), jump(2)]),
        (
            "a jump after a write to this leader",
            &[Accepted(0), Elected, Accepted(1), jump(3)],
        ),
        ("a jump without an election", &[Accepted(0), jump(2)]),
    ];
    for (name, steps) in stories {
        run(name, steps).await;
    }
}

#[tokio::test]
async fn librdkafka_gets_time_to_requeue_what_the_old_leader_dropped() {
    let behind = |sequence| Refused(sequence, NotEnoughReplicas);
    let jump = |sequence| Refused(sequence, OutOfOrderSequenceNumber);
    let retries = [behind(2), behind(3)].repeat(GAP_RETRIES.into());
    let elected = [Accepted(0), Elected];
    let stories: [(&str, &[&[Step]]); 8] = [
        ("late", &[&elected, &retries, &[Accepted(1), Accepted(2)]]),
        (
            "one of two batches",
            &[&elected, &[Accepted(1), behind(3), Accepted(2)]],
        ),
        (
            "its first batch",
            &[&[Elected, behind(1), Accepted(0), Accepted(1)]],
        ),
        ("it has expired", &[&[Elected, behind(7), Accepted(7)]]),
        ("no earlier leader", &[&[Accepted(7), jump(9)]]),
        (
            "a rejected batch",
            &[&elected, &[Accepted(1), Oversized(2), jump(3)]],
        ),
        (
            "a rejected first batch here",
            &[&elected, &[Oversized(1), jump(2)]],
        ),
        (
            "more batches than were in flight",
            &[&elected, &[1, 2, 3, 4, 5].map(Accepted), &[jump(7)]],
        ),
    ];
    for (name, steps) in stories {
        let library = vec![Library(ClientLibrary::Librdkafka)];
        run(name, &[library, steps.concat()].concat()).await;
    }
}

#[tokio::test]
async fn the_java_clients_first_batch_is_not_overtaken_at_a_new_leader() {
    let behind = |sequence| Refused(sequence, NotEnoughReplicas);
    let stories: [(&str, &[Step]); 3] = [
        (
            "its first batch is with the old leader",
            &[
                Elected,
                behind(1),
                behind(2),
                Accepted(0),
                Accepted(1),
                Accepted(2),
            ],
        ),
        (
            "it has expired",
            &[Elected, behind(7), behind(8), Accepted(7), Accepted(8)],
        ),
        ("no earlier leader", &[Accepted(7)]),
    ];
    for (name, steps) in stories {
        run(name, &[&[Library(ClientLibrary::Java)], steps].concat()).await;
    }
}

#[cfg(feature = "mutations")]
#[test]
#[ignore = "a mutation: `make sim-mutations` runs it"]
#[should_panic(expected = "a known producer: step 2")]
fn mutation_of_the_order_after_a_refusal_is_caught() {
    kuorum_mutations::without(
        Some(kuorum_mutations::Mutation::RefusedBatchesAreOvertaken),
        a_refused_batch_is_not_overtaken_and_causes_no_sequence_error,
    );
}

#[cfg(feature = "mutations")]
#[test]
#[ignore = "a mutation: `make sim-mutations` runs it"]
#[should_panic(expected = "the old leader dropped a batch: step 2")]
fn mutation_of_a_new_leaders_first_gap_is_caught() {
    kuorum_mutations::without(
        Some(kuorum_mutations::Mutation::NewLeaderReportsGaps),
        a_new_leader_reports_a_gap_only_if_the_retry_has_it_too,
    );
}
