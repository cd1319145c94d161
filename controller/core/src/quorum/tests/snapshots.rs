//! Tests of sending a snapshot in chunks.

use std::time::Duration;

use kuorum_metadata::{MetadataRecord, RecordBatch};
use kuorum_protocol::TopicId;
use uuid::Uuid;

use super::elections::{ALL, others};
use super::id;
use super::members::Members;
use crate::quorum::snapshot_transfer::{CHUNK_BYTES, Incoming, Outgoing};
use crate::quorum::types::{Snapshot, SnapshotMeta, Vote};
use crate::quorum::{QuorumConfig, SnapshotChunk};

fn snapshot(last: u64, size: usize) -> Snapshot {
    Snapshot {
        meta: SnapshotMeta {
            last_log_id: Some(id(1, last)),
            ..SnapshotMeta::default()
        },
        snapshot: (0..size).map(|at| (at % 251) as u8).collect(),
    }
}

/// Returns the chunks that the leader of `term` sends if each is acknowledged.
fn chunks(term: u64, snapshot: &Snapshot) -> Vec<SnapshotChunk> {
    let (mut outgoing, mut chunks) = (Outgoing::default(), Vec::<SnapshotChunk>::new());
    while chunks.last().is_none_or(|chunk| !chunk.done) {
        let chunk = outgoing.next_chunk(Vote::new_committed(term, 1), snapshot);
        outgoing.acknowledge(&chunk);
        chunks.push(chunk);
    }
    chunks
}

#[test]
fn a_snapshot_of_any_size_arrives_whole() {
    for (size, count) in [(0, 1), (1, 1), (CHUNK_BYTES, 1), (CHUNK_BYTES + 1, 2)] {
        let (sent, mut incoming) = (snapshot(5, size), Incoming::default());
        let results = chunks(1, &sent).into_iter();
        let results: Vec<_> = results.map(|chunk| incoming.push(chunk).unwrap()).collect();
        assert_eq!(results.len(), count, "{size} bytes");
        let received = results[count - 1].as_ref().unwrap();
        assert_eq!(received.meta, sent.meta);
        assert!(received.snapshot == sent.snapshot, "{size} bytes");
    }
}

#[test]
fn only_the_chunks_of_one_transfer_are_joined() {
    let (whole, later) = (snapshot(5, 3 * CHUNK_BYTES), snapshot(6, 3 * CHUNK_BYTES));
    let transfers = [chunks(1, &whole), chunks(1, &later), chunks(2, &whole)];
    // Each row names its chunks by transfer and number. The result of each is `.` if it is kept,
    // `x` if it is refused, and `!` if it completes the snapshot.
    for (what, sent, expected) in [
        ("a repeated chunk", "00 01 01 02", "...!"),
        ("a repeated last chunk", "00 01 02 02", "..!x"),
        ("a missing chunk", "00 02 01 02", ".x.!"),
        ("a restarted receiver", "01 00 01 02", "x..!"),
        ("a restarted sender", "00 01 00 02", "...x"),
        ("another snapshot", "00 01 12 10 02", "..x.x"),
        ("another leader", "00 01 22 20 21 22", "..x..!"),
    ] {
        let mut incoming = Incoming::default();
        let results = sent.split(' ').map(|name| {
            let [transfer, number] = [0, 1].map(|at| usize::from(name.as_bytes()[at] - b'0'));
            match incoming.push(transfers[transfer][number].clone()) {
                Ok(None) => '.',
                Err(_) => 'x',
                Ok(Some(received)) => {
                    assert!(received.snapshot == whole.snapshot, "{what}");
                    '!'
                }
            }
        });
        assert_eq!(results.collect::<String>(), expected, "{what}");
    }
}

#[test]
fn a_transfer_resumes_unless_the_snapshot_has_changed() {
    let (vote, mut outgoing) = (Vote::new_committed(1, 1), Outgoing::default());
    let sent = snapshot(5, 2 * CHUNK_BYTES);
    let first = outgoing.next_chunk(vote, &sent);
    assert_eq!(outgoing.next_chunk(vote, &sent).offset, 0);
    outgoing.acknowledge(&first);
    assert_eq!(outgoing.next_chunk(vote, &sent).offset, CHUNK_BYTES);
    assert_eq!(outgoing.next_chunk(vote, &snapshot(6, 9)).offset, 0);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_restarts_during_a_transfer_catches_up() {
    let config = QuorumConfig {
        snapshot_entries: 5,
        kept_entries: 0,
        ..QuorumConfig::default()
    };
    let mut members = Members::bootstrap(1, &config, &[]).await;
    let active = members.active(&ALL).await;
    let (leader, lagging) = (members.quorum(active), others(active)[0]);
    members.network.cut_off(lagging);
    for number in 1..=12 {
        // Snapshots are compressed, so only random names make this one larger than a chunk.
        let random = (0..CHUNK_BYTES / 128).map(|_| members.clock.random_u128().to_string());
        let batch = RecordBatch {
            controller_epoch: leader.image().controller_epoch(),
            decided_at: members.clock.now().wall,
            records: vec![MetadataRecord::Topic {
                name: random.collect(),
                topic_id: TopicId(Uuid::from_u128(number)),
            }],
        };
        leader.propose(batch).await.unwrap();
    }
    members.clock.sleep(Duration::from_secs(5)).await;
    assert!(leader.published().snapshot().unwrap().bytes > CHUNK_BYTES as u64);

    members.network.cut_off_at_second_chunk();
    members.network.mend();
    while members.network.alone().is_empty() {
        members.clock.sleep(Duration::from_millis(10)).await;
    }
    members.restart(lagging).await;
    members.network.mend();
    members.clock.sleep(Duration::from_secs(10)).await;
    let image = members.quorum(lagging).image();
    assert_eq!(image.digest(), leader.image().digest());
    assert_eq!(image.topic_count(), 12);
}
