//! Asks the leaders of mirrored partitions how far they have copied.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_metadata::rpc::mirror::{MirrorReport, PATH_MIRRORS};
use kuorum_metadata::{BrokerImage, MetadataImage};
use kuorum_protocol::{BrokerId, PartitionIndex, TopicId};

use super::{BrokerClient, QueryResult};

pub type MirrorReports = BTreeMap<(TopicId, PartitionIndex), MirrorReport>;

impl BrokerClient {
    /// Returns the reports of the partitions that follow a source. A partition is missing unless
    /// its leader answered in the leader epoch that `image` has.
    pub async fn mirror_reports(&self, image: &MetadataImage) -> MirrorReports {
        let following = image.mirrored_topics().filter(|(_, it)| it.is_following());
        let partitions = following.flat_map(|(topic, _)| topic.partitions.values());
        let leaders: BTreeSet<BrokerId> = partitions.filter_map(|it| it.leader).collect();
        let brokers = image.brokers().filter(|it| leaders.contains(&it.id));
        let request = |broker: &BrokerImage| self.client.get(broker, PATH_MIRRORS);
        let mut reports = Vec::new();
        for (broker, result) in self
            .send_to_each::<Vec<MirrorReport>>(brokers, request)
            .await
        {
            if let QueryResult::Found(found) = result {
                reports.extend(found.into_iter().map(|report| (broker, report)));
            }
        }
        current_mirror_reports(image, reports)
    }
}

/// Keeps only the mirror reports that come from a partition's current leader and leader epoch,
/// according to `image`.
pub fn current_mirror_reports(
    image: &MetadataImage,
    reports: impl IntoIterator<Item = (BrokerId, MirrorReport)>,
) -> MirrorReports {
    let current = reports.into_iter().filter(|(broker, report)| {
        let partition = image.partition(report.topic_id, report.partition);
        partition
            .is_some_and(|it| it.leader == Some(*broker) && it.leader_epoch == report.leader_epoch)
    });
    current
        .map(|(_, report)| ((report.topic_id, report.partition), report))
        .collect()
}
