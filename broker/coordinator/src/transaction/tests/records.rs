//! Compares the records of `__transaction_state` with the bytes that Kafka's schemas define.

use bytes::Bytes;
use kuorum_protocol::{ProducerEpoch, ProducerId, Timestamp};

use super::{ID, Transaction, partitions, producer};
use crate::transaction::{NO_EPOCH, State, records};

const KEY: &[u8] = b"\0\0\0\x04shop";
/// Producer 7 in epoch 3 with a timeout of a minute, ongoing in two partitions of a topic, updated
/// at 1234 and begun at 1000.
const NEW: &[u8] =
    b"\0\x01\0\0\0\0\0\0\0\x07\0\x03\0\0\xea\x60\x01\x02\x02t\x03\0\0\0\0\0\0\0\x02\0\
    \0\0\0\0\0\0\x04\xd2\0\0\0\0\0\0\x03\xe8";
const OLD: &[u8] =
    b"\0\0\0\0\0\0\0\0\0\x07\0\x03\0\0\xea\x60\x01\0\0\0\x01\0\x01t\0\0\0\x02\0\0\0\0\0\0\0\x02\
    \0\0\0\0\0\0\x04\xd2\0\0\0\0\0\0\x03\xe8";

fn transaction() -> Transaction {
    Transaction {
        producer: producer(7, 3),
        previous_id: ProducerId::NONE,
        next_id: ProducerId::NONE,
        last_epoch: NO_EPOCH,
        timeout_ms: 60_000,
        state: State::Ongoing,
        partitions: partitions(&[("t", &[0, 2])]),
        started_at: Timestamp(1000),
        updated_at: Timestamp(1234),
        version: 0,
    }
}

#[test]
fn a_transaction_is_written_as_kafka_does_and_older_ones_are_read() {
    let full = Transaction {
        previous_id: ProducerId(6),
        next_id: ProducerId(8),
        version: 2,
        last_epoch: ProducerEpoch(2),
        ..transaction()
    };
    let tags = b"\x04\0\x08\0\0\0\0\0\0\0\x06\x01\x08\0\0\0\0\0\0\0\x08\x02\x02\0\x02\xf5\x96\x01\x02\0\x02";
    for (value, expected, is_written) in [
        ([NEW, &[0]].concat(), transaction(), true),
        ([NEW, tags].concat(), full, true),
        (OLD.to_vec(), transaction(), false),
    ] {
        let (key, value) = (Bytes::from_static(KEY), Bytes::from(value));
        let read = records::decode(&key, Some(&value)).unwrap();
        assert_eq!(read, Some((ID.to_owned(), Some(expected.clone()))));
        if is_written {
            let written = records::encode(ID, Some(&expected)).unwrap();
            assert_eq!(written, (key, Some(value)));
        }
    }
}

#[test]
fn an_empty_transaction_has_no_list_of_partitions_and_a_forgotten_id_no_value() {
    let empty = Transaction {
        state: State::Empty,
        partitions: partitions(&[]),
        ..transaction()
    };
    let (key, value) = records::encode(ID, Some(&empty)).unwrap();
    let value = value.unwrap();
    assert_eq!(value[16..18], [0, 0], "the state, and null");
    let read = records::decode(&key, Some(&value)).unwrap();
    assert_eq!(read, Some((ID.to_owned(), Some(empty))));

    let (key, value) = records::encode(ID, None).unwrap();
    assert_eq!((&key[..], &value), (KEY, &None));
    let read = records::decode(&key, None).unwrap();
    assert_eq!(read, Some((ID.to_owned(), None)));
}
