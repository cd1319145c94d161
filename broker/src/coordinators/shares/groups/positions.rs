//! A share group's start offsets and lag. Any broker can look them up.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use kuorum_coordinator::share::state::ShareKey;
use kuorum_partition::{Isolation, OffsetQuery, Reader};
use kuorum_protocol::messages::list_offsets::{
    LATEST, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use kuorum_protocol::{BrokerId, ErrorCode, LeaderEpoch, Offset, PartitionIndex, TopicId};

use super::ShareGroups;
use crate::coordinators::groups::COMMIT_TIMEOUT;

const LIST_OFFSETS_VERSION: i16 = 7;

type Ends = BTreeMap<(TopicId, PartitionIndex), Result<Offset, ErrorCode>>;

/// How far a share group has come in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// `UNKNOWN` if the group has not read the partition yet.
    pub start_offset: Offset,
    pub leader_epoch: LeaderEpoch,
    /// How many offsets below the high watermark are unfinished, if the start is known.
    pub lag: Option<i64>,
}

impl ShareGroups {
    /// Returns the group's position in each of `partitions`, which must be distinct.
    pub async fn positions(
        &self,
        group: &str,
        partitions: &[(TopicId, PartitionIndex)],
    ) -> Vec<Result<Position, ErrorCode>> {
        let calls = partitions.iter().copied().map(|(topic, index)| async move {
            self.state
                .summary(&ShareKey::new(group, topic, index))
                .await
        });
        let summaries = join_all(calls).await;
        // The ends are read last, so that they include everything that was finished.
        let ends = self.high_watermarks(partitions).await;
        let positions = partitions
            .iter()
            .zip(summaries)
            .map(|(partition, summary)| {
                let summary = summary?;
                let end = ends
                    .get(partition)
                    .copied()
                    .unwrap_or(Err(ErrorCode::LeaderNotAvailable));
                let finished = i64::from(summary.delivery_complete_count);
                Ok(Position {
                    start_offset: summary.start_offset,
                    leader_epoch: summary.leader_epoch,
                    lag: match summary.start_offset.0 {
                        start @ 0.. => Some((end?.0 - start).saturating_sub(finished)),
                        _ => None,
                    },
                })
            });
        positions.collect()
    }

    /// Leaves out the partitions whose leaders do not answer.
    async fn high_watermarks(&self, partitions: &[(TopicId, PartitionIndex)]) -> Ends {
        let image = self.groups.metadata.image();
        let mut ends = Ends::new();
        let mut remote: BTreeMap<(BrokerId, TopicId), ListOffsetsTopic> = BTreeMap::new();
        for &(id, index) in partitions {
            let leader = image.partition(id, index).and_then(|it| it.leader);
            if leader == Some(self.groups.me) {
                ends.insert((id, index), self.local_end(id, index));
            } else if let (Some(leader), Some(topic)) = (leader, image.topic_by_id(id)) {
                let asked = remote.entry((leader, id)).or_default();
                asked.name.clone_from(&topic.name);
                asked.partitions.push(ListOffsetsPartition {
                    partition_index: index,
                    timestamp: LATEST,
                    ..Default::default()
                });
            }
        }
        let calls = remote
            .into_iter()
            .map(|((leader, id), topic)| self.remote_ends(leader, id, topic));
        ends.extend(join_all(calls).await.into_iter().flatten());
        ends
    }

    fn local_end(&self, topic: TopicId, index: PartitionIndex) -> Result<Offset, ErrorCode> {
        let hosted = self
            .groups
            .replicas
            .get(topic, index)
            .ok_or(ErrorCode::NotLeaderOrFollower)?;
        let reader = Reader::Consumer {
            isolation: Isolation::ReadUncommitted,
        };
        let found = hosted.with(|it, fx| it.list_offset(OffsetQuery::Latest, None, reader, fx));
        let found = found.map_err(|error| ErrorCode::from(&error))?;
        Ok(found.ok_or(ErrorCode::OffsetNotAvailable)?.offset)
    }

    async fn remote_ends(&self, leader: BrokerId, id: TopicId, topic: ListOffsetsTopic) -> Ends {
        let request = ListOffsetsRequest {
            topics: vec![topic],
            ..Default::default()
        };
        let asked = self
            .peers
            .ask(leader, LIST_OFFSETS_VERSION, &request, COMMIT_TIMEOUT);
        let topics = asked.await.unwrap_or_default().topics.into_iter();
        let ends = topics.flat_map(|it| it.partitions).map(|it| {
            let end = match ErrorCode::from(it.error_code) {
                ErrorCode::None => Ok(Offset(it.offset)),
                error => Err(error),
            };
            ((id, it.partition_index), end)
        });
        ends.collect()
    }
}
