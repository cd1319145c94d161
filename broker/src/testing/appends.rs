//! Appends batches and transaction markers straight to a leader's log.

use std::time::Duration;

use kuorum_partition::{Appended, Effects, Partition, ProduceError};
use kuorum_protocol::record::{BatchBuilder, BatchView, Codec, TransactionEnd};
use kuorum_protocol::{ProducerEpoch, ProducerId, Sequence};
use kuorum_storage::AnyDir;
use tokio::sync::oneshot;

use super::{TestBroker, topic_id};

/// Appends to `orders`, and waits until consumers may see it.
async fn append(
    broker: &TestBroker,
    act: impl FnOnce(&mut Partition<AnyDir>, &mut Effects) -> Result<Appended, ProduceError>,
) -> i64 {
    let hosted = broker.services.replicas.get(topic_id("orders"), 0).unwrap();
    let deadline = broker.services.clock.now().monotonic + Duration::from_secs(10);
    let (sender, receiver) = oneshot::channel();
    let appended = hosted.with(|partition, fx| {
        let appended = act(partition, fx).expect("appended");
        partition.park(appended.until, deadline, sender, fx);
        appended
    });
    receiver.await.expect("an answer").expect("replicated");
    appended.base_offset.0
}

pub(crate) async fn write(broker: &TestBroker, producer: i64, sequence: i32) -> i64 {
    let now = broker.services.clock.now();
    let batch = BatchBuilder::new(Codec::None)
        .producer(ProducerId(producer), ProducerEpoch(0), Sequence(sequence))
        .transactional()
        .push(now.wall, None, Some(b"v"), &[])
        .build();
    append(broker, |it, fx| {
        let view = BatchView::parse(&batch).expect("a batch");
        let guard = it.to_verify(&view, false, now);
        it.append_verified(&mut batch.to_vec(), guard, now, fx)
    })
    .await
}

pub(crate) async fn end(broker: &TestBroker, producer: i64, committed: bool) -> i64 {
    let now = broker.services.clock.now();
    let end = TransactionEnd {
        producer_id: ProducerId(producer),
        producer_epoch: ProducerEpoch(0),
        committed,
        coordinator_epoch: 0,
        transaction_version: 1,
    };
    append(broker, |it, fx| it.end_transaction(&end, now, fx)).await
}
