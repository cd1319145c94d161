//! Decisions that take several log entries.

use kuorum_metadata::MetadataRecord;
use kuorum_metadata::rpc::{FeedLine, HeartbeatReply, PATH_HEARTBEAT};
use kuorum_protocol::BrokerId;

use crate::support::{Cluster, heartbeat};

const PARTITIONS: usize = 2_500;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_decision_reaches_brokers_and_restarted_controllers_whole() {
    let settings = [
        ("broker.session.timeout.ms", "600000"),
        ("metadata.log.max.records.between.snapshots", "7"),
        ("quorum.heartbeat.interval.ms", "400"),
    ];
    let mut cluster = Cluster::start_with(3, &settings).await;
    let epoch = cluster.join(1).await;
    let active = cluster.active().await;
    let from = cluster.running[&active].quorum().published().applied_end();
    let mut feed = cluster.follow(active, from).await;
    cluster.create_topic("wide", PARTITIONS as i32, 1).await;
    let (offset, records) = loop {
        if let FeedLine::Entry { offset, records } = feed.next().await.unwrap() {
            break (offset, records);
        }
    };
    assert!(offset > from + 10, "it took several entries");
    assert!(matches!(records[0], MetadataRecord::Topic { .. }));
    assert_eq!(records.len(), 1 + PARTITIONS);

    // Fencing and unfencing the broker change every partition.
    let mut request = heartbeat(1, epoch);
    request.want_fence = true;
    let _: HeartbeatReply = cluster.ask(PATH_HEARTBEAT, &request).await;
    let epoch = cluster.join(1).await;

    let image = cluster.running[&cluster.active().await].quorum().image();
    assert_eq!(image.broker(BrokerId(1)).unwrap().epoch, epoch);
    assert!(image.partitions().all(|(_, _, it)| it.leader.is_some()));
    let standby = active % 3 + 1;
    cluster.stop_one(standby).await;
    cluster.start_one(standby).await;
    cluster.caught_up(image.offset()).await;
    for controller in cluster.running.values() {
        let found = controller.quorum().image();
        assert!(found.topic("wide") == image.topic("wide"));
    }
}
