//! Transactions between a leader, its followers and consumers.

use kuorum_protocol::record::{BatchView, EndMarker, batches};
use kuorum_protocol::{ProducerEpoch, ProducerId};
use kuorum_replication::acks::Acks;

use super::*;
use crate::partition::tests::{Replica, consume, exchange, terms};
use crate::partition::{Isolation, ReadOutcome, ReadSpec, Reader};

const PRODUCER: ProducerId = ProducerId(9999);

fn end(committed: bool) -> TransactionEnd {
    TransactionEnd {
        producer_id: PRODUCER,
        producer_epoch: ProducerEpoch(1),
        committed,
        coordinator_epoch: 0,
        transaction_version: 2,
    }
}

impl Replica {
    fn end(&mut self, end: &TransactionEnd) -> Result<Appended, ProduceError> {
        self.step(|it, now, fx| {
            it.admit(Acks::All)?;
            it.end_transaction(end, now, fx)
        })
    }

    fn read_committed(&mut self, from: i64) -> ReadOutcome {
        let spec = ReadSpec {
            reader: Reader::Consumer {
                isolation: Isolation::ReadCommitted,
            },
            ..consume(from)
        };
        self.read(spec).unwrap()
    }
}

/// A transaction marker advances the last stable offset only once the followers have replicated it,
/// so that the high watermark passes it.
#[test]
fn a_marker_counts_when_the_followers_have_it() {
    for committed in [true, false] {
        let (mut leader, mut follower) = (Replica::new(1, terms(2)), Replica::new(2, terms(2)));
        leader.lead(5, 1, &[1, 2]);
        follower.follow(1, 5, 1);
        leader.append(1).unwrap();
        leader.append_in_transaction(2, 0).unwrap();
        leader.flush();
        (0..4).for_each(|_| exchange(&mut leader, &mut follower));
        assert_eq!(leader.it.high_watermark(), Offset(3));
        assert_eq!(leader.it.last_stable_offset(), Offset(1));
        let told = leader.read_committed(0);
        assert_eq!(batches(&told.records).count(), 1);
        assert!(leader.read_committed(1).records.is_empty());

        let ended = leader.end(&end(committed)).unwrap();
        assert_eq!((ended.base_offset, ended.until), (Offset(3), Offset(4)));
        leader.park(ended.until, 60, "first");
        let again = leader.end(&end(committed)).unwrap();
        assert!(again.duplicate && again.until == ended.until);
        leader.park(again.until, 60, "again");
        leader.flush();
        assert_eq!(leader.it.last_stable_offset(), Offset(1));
        assert!(leader.completed.is_empty());
        exchange(&mut leader, &mut follower);
        exchange(&mut leader, &mut follower);
        assert_eq!(leader.completed, [("first", None), ("again", None)]);
        assert!(leader.last.high_watermark_advanced);
        assert_eq!(leader.it.last_stable_offset(), Offset(4));

        let told = leader.read_committed(1);
        let last = batches(&told.records).last().unwrap().unwrap();
        assert_eq!(EndMarker::of(&last).map(|it| it.committed), Some(committed));
        let aborted: Vec<_> = told.aborted.iter().map(|it| it.first).collect();
        assert_eq!(aborted, if committed { vec![] } else { vec![Offset(1)] });
        // The follower has the same state when it becomes leader.
        exchange(&mut leader, &mut follower);
        follower.lead(6, 2, &[2]);
        assert_eq!(follower.it.last_stable_offset(), Offset(4));
        assert_eq!(follower.read_committed(1).aborted, told.aborted);
    }
}

#[test]
fn a_marker_needs_the_leader_and_enough_replicas() {
    let mut leader = Replica::new(1, terms(2));
    leader.lead(5, 1, &[1]);
    assert!(matches!(
        leader.end(&end(true)),
        Err(ProduceError::NotEnoughReplicas)
    ));
    leader.follow(2, 6, 2);
    assert!(matches!(
        leader.end(&end(true)),
        Err(ProduceError::NotLeader(_))
    ));
    assert!(leader.it.producers().is_err());
    leader.lead(7, 3, &[1, 2]);
    leader.end(&end(true)).unwrap();
    assert!(leader.it.producers().unwrap().get(PRODUCER).is_some());
    let first = leader.it.log().read(Offset(0), Offset(1), 1, true).unwrap();
    assert!(BatchView::parse(&first).unwrap().is_control());
}
