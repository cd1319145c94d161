//! Describes applied metadata changes in the controller's diagnostic log output, for operators to
//! read.

use kuorum_metadata::{MetadataImage, MetadataRecord};
use kuorum_protocol::ControllerEpoch;

/// The maximum number of partition changes that are logged for one controller operation. Writing
/// 100,000 lines would delay the operations that follow.
const MAX_PARTITION_LINES: usize = 1_000;

/// Logs the applied records that matter to operators, one line each.
pub(super) fn log_records(
    image: &MetadataImage,
    controller_epoch: ControllerEpoch,
    records: &[MetadataRecord],
) {
    let mut partitions = 0;
    for record in records {
        match record {
            MetadataRecord::BrokerRegistrationChange {
                broker_id,
                broker_epoch,
                fenced,
                in_controlled_shutdown,
                cause,
                ..
            } => tracing::info!(
                %controller_epoch, broker = %broker_id, %broker_epoch, ?fenced, ?in_controlled_shutdown, cause,
                "broker changed"
            ),
            MetadataRecord::UnregisterBroker {
                broker_id,
                broker_epoch,
            } => tracing::info!(
                %controller_epoch, broker = %broker_id, %broker_epoch, "broker unregistered"
            ),
            MetadataRecord::BrokerDrain {
                broker_id,
                draining,
            } => tracing::info!(%controller_epoch, broker = %broker_id, draining, "broker drained"),
            MetadataRecord::BrokerDecommission {
                broker_id,
                decommissioning,
            } => tracing::info!(
                %controller_epoch, broker = %broker_id, decommissioning, "broker's decommission changed"
            ),
            MetadataRecord::BrokerFormerRack { broker_id, rack } => tracing::info!(
                %controller_epoch, broker = %broker_id, former_rack = rack, "broker's rack changed or confirmed"
            ),
            MetadataRecord::Topic { name, topic_id } => {
                tracing::info!(%controller_epoch, topic = name, %topic_id, "topic created");
            }
            MetadataRecord::RemoveTopic { topic_id } => {
                tracing::info!(%controller_epoch, %topic_id, "topic deleted");
            }
            MetadataRecord::PartitionChange(change)
                if change.leader.is_some() || change.isr.is_some() =>
            {
                partitions += 1;
                if partitions > MAX_PARTITION_LINES {
                    continue;
                }
                let topic = image
                    .topic_by_id(change.topic_id)
                    .map(|topic| topic.name.as_str());
                let Some(now) = image.partition(change.topic_id, change.partition) else {
                    continue;
                };
                let isr: Vec<i32> = now.isr.iter().map(|broker| broker.0).collect();
                let elr: Vec<i32> = now.elr.iter().map(|broker| broker.0).collect();
                // Log the leader's broker epoch too, which tells apart successive runs of the same
                // broker.
                let leader = now.leader.and_then(|leader| image.broker(leader));
                let broker_epoch = leader.map(|broker| broker.epoch.0);
                tracing::info!(
                    %controller_epoch,
                    topic,
                    partition = change.partition,
                    leader = now.leader.map(|leader| leader.0),
                    leader_epoch = now.leader_epoch.0,
                    broker_epoch,
                    partition_epoch = change.partition_epoch.0,
                    ?isr,
                    ?elr,
                    cause = change.cause,
                    "partition changed"
                );
            }
            MetadataRecord::Config {
                resource,
                name,
                value,
            } => tracing::info!(
                %controller_epoch, ?resource, name, value, "configuration changed"
            ),
            _ => {}
        }
    }
    if partitions > MAX_PARTITION_LINES {
        let partitions = partitions - MAX_PARTITION_LINES;
        tracing::info!(%controller_epoch, partitions, "more partitions changed than are logged");
    }
}
