//! Queries coordinators for consumer groups and transactions.
//!
//! Each coordinator gets one request. Partitions that no coordinator reported on are listed as
//! missing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kuorum_metadata::rpc::internal::{CoordinatorPage, ListQuery};
use kuorum_metadata::rpc::{HEADER_CLUSTER_ID, Reply, RpcError};
use kuorum_metadata::{BrokerImage, MetadataImage};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::group_partition::partition_of;
use kuorum_protocol::{BrokerId, PartitionIndex};
use kuorum_transport::http::client::RequestBuilder;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Answer, DEADLINE, Fleet};

/// Timeout for describe requests, during which a coordinator may query other brokers.
pub(super) const DESCRIBE_DEADLINE: Duration = Duration::from_secs(2);
/// Timeout for change requests, which wait for replication.
pub(super) const CHANGE_DEADLINE: Duration = Duration::from_secs(8);

/// An entity whose name maps to a partition of an internal topic. That partition's leader is its
/// coordinator.
pub trait Coordinated: DeserializeOwned {
    /// The topic.
    const TOPIC: &str;
    /// The broker endpoint that lists these entities.
    const LIST_PATH: &str;
    /// The broker endpoint that describes one of them.
    const DESCRIBE_PATH: &str;
    /// The name of the entity type in error messages.
    const KIND: &str;
    /// The error code for an unknown name.
    const NOT_FOUND: ErrorCode;

    fn name(&self) -> &str;

    /// Returns a version for resolving duplicates. While coordination moves, two brokers may report
    /// the entity, and the higher version wins.
    fn version(&self) -> i64;

    /// Sets the broker that reported the entity.
    fn set_coordinator(&mut self, broker: BrokerId);
}

/// The merged responses of the coordinators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Told<T> {
    /// By name.
    pub items: BTreeMap<String, T>,
    /// The brokers that did not respond to this controller or to a coordinator.
    pub unreachable: BTreeSet<BrokerId>,
    /// The partitions of the internal topic that no coordinator reported on.
    pub missing: BTreeSet<PartitionIndex>,
}

impl<T> Default for Told<T> {
    fn default() -> Self {
        Self {
            items: BTreeMap::new(),
            unreachable: BTreeSet::new(),
            missing: BTreeSet::new(),
        }
    }
}

impl<T: Coordinated> Told<T> {
    /// Merges the brokers' responses. `None` marks a broker that did not respond.
    fn of(
        mut missing: BTreeSet<PartitionIndex>,
        answers: Vec<(BrokerId, Option<CoordinatorPage<T>>)>,
    ) -> Self {
        let (mut items, mut unreachable) = (BTreeMap::<String, T>::new(), BTreeSet::new());
        for (broker, answer) in answers {
            let Some(answer) = answer else {
                unreachable.insert(broker);
                continue;
            };
            unreachable.extend(answer.unreachable_brokers);
            for partition in answer.partitions {
                missing.remove(&partition);
            }
            for mut item in answer.items {
                item.set_coordinator(broker);
                let older = items.get(item.name()).map(T::version);
                if older.is_none_or(|older| older <= item.version()) {
                    items.insert(item.name().to_owned(), item);
                }
            }
        }
        Self {
            items,
            unreachable,
            missing,
        }
    }
}

impl Fleet {
    /// Fetches one page of entities from every coordinator.
    pub async fn coordinated<T: Coordinated>(
        &self,
        image: &MetadataImage,
        query: &ListQuery,
    ) -> Told<T> {
        let request = |http: &str| self.client.get(http, T::LIST_PATH).query(query);
        let answers = self.ask_coordinators(image, T::TOPIC, request).await;
        Told::of(partitions_of(image, T::TOPIC), answers)
    }

    /// Sends one request to each broker that leads a partition of `topic`. `None` marks a broker
    /// that did not respond.
    pub(super) async fn ask_coordinators<T: DeserializeOwned>(
        &self,
        image: &MetadataImage,
        topic: &str,
        question: impl Fn(&str) -> RequestBuilder,
    ) -> Vec<(BrokerId, Option<CoordinatorPage<T>>)> {
        let partitions = image.topic(topic).into_iter();
        let partitions = partitions.flat_map(|topic| topic.partitions.values());
        let leaders: BTreeSet<BrokerId> = partitions.filter_map(|it| it.leader).collect();
        let brokers = image.brokers().filter(|it| leaders.contains(&it.id));
        let answers = self.ask_these(brokers, question).await;
        let said = answers.into_iter().map(|(broker, answer)| match answer {
            Answer::Said(coordinated) => (broker, Some(coordinated)),
            Answer::NotFound | Answer::Nothing => (broker, None),
        });
        said.collect()
    }

    /// Describes one entity through its coordinator. Returns the coordinator's id and its response.
    ///
    /// # Errors
    /// `T::NOT_FOUND`, or an error such as COORDINATOR_NOT_AVAILABLE if the coordinator cannot
    /// respond.
    pub(super) async fn described<T: Coordinated, A: DeserializeOwned>(
        &self,
        image: &MetadataImage,
        name: &str,
        question: &impl Serialize,
    ) -> Result<(BrokerId, A), RpcError> {
        let coordinator = coordinator_of::<T>(image, name)?;
        let described = self
            .ask_coordinator(
                coordinator,
                T::DESCRIBE_PATH,
                question,
                "",
                DESCRIBE_DEADLINE,
            )
            .await;
        let answer = described.unwrap_or_else(|| {
            let sentence = format!(
                "broker {} coordinates {} {name:?} and does not answer",
                coordinator.id,
                T::KIND
            );
            Err(RpcError::new(ErrorCode::CoordinatorNotAvailable, sentence))
        })?;
        Ok((coordinator.id, answer))
    }

    /// Sends a change request for one entity to its coordinator.
    ///
    /// # Errors
    /// The coordinator's error, or REQUEST_TIMED_OUT if the outcome is unknown.
    pub(super) async fn changed<T: Coordinated, A: DeserializeOwned>(
        &self,
        image: &MetadataImage,
        cluster_id: &str,
        name: &str,
        path: &str,
        question: &impl Serialize,
    ) -> Result<A, RpcError> {
        let coordinator = coordinator_of::<T>(image, name)?;
        let changed = self
            .ask_coordinator(coordinator, path, question, cluster_id, CHANGE_DEADLINE)
            .await;
        changed.unwrap_or_else(|| {
            let sentence = format!(
                "broker {} coordinates the {} and does not answer: it may have been carried out, so look before you ask again",
                coordinator.id,
                T::KIND
            );
            Err(RpcError::new(ErrorCode::RequestTimedOut, sentence))
        })
    }

    async fn ask_coordinator<A: DeserializeOwned>(
        &self,
        coordinator: &BrokerImage,
        path: &str,
        question: &impl Serialize,
        cluster_id: &str,
        deadline: Duration,
    ) -> Option<Result<A, RpcError>> {
        let question = self.client.post(&coordinator.http, path).json(question);
        let question = question.header(HEADER_CLUSTER_ID, cluster_id);
        self.reply(question, deadline.max(DEADLINE)).await
    }

    /// Sends a request and parses the reply. Returns `None` if the broker does not respond.
    pub(super) async fn reply<A: DeserializeOwned>(
        &self,
        question: RequestBuilder,
        deadline: Duration,
    ) -> Option<Result<A, RpcError>> {
        let Answer::Said(bytes) = self.ask_one(question, deadline).await else {
            return None;
        };
        Some(match serde_json::from_slice(&bytes).ok()? {
            Reply::Ok(answer) => Ok(answer),
            Reply::Err(refusal) => Err(refusal),
        })
    }
}

pub(super) fn partitions_of(image: &MetadataImage, topic: &str) -> BTreeSet<PartitionIndex> {
    let topic = image.topic(topic);
    topic.map_or_else(BTreeSet::new, |topic| {
        topic.partitions.keys().copied().collect()
    })
}

/// The broker that leads the partition which the name belongs to.
fn coordinator_of<'a, T: Coordinated>(
    image: &'a MetadataImage,
    name: &str,
) -> Result<&'a Arc<BrokerImage>, RpcError> {
    let Some(topic) = image.topic(T::TOPIC) else {
        let sentence = format!("there is no {} {name:?}, nor any other yet", T::KIND);
        return Err(RpcError::new(T::NOT_FOUND, sentence));
    };
    let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    let index = partition_of(name, count);
    let leader = topic
        .partition(index)
        .and_then(|partition| partition.leader);
    leader
        .and_then(|leader| image.broker(leader))
        .ok_or_else(|| {
            let sentence = format!(
                "nobody coordinates {} {name:?}: {}-{index} has no leader",
                T::KIND,
                T::TOPIC
            );
            RpcError::new(ErrorCode::CoordinatorNotAvailable, sentence)
        })
}

#[cfg(test)]
mod tests {
    use kuorum_admin_api::Group;

    use super::*;

    /// `name generation` of each group, the partitions, and who did not answer the coordinator.
    type Said<'a> = Option<(&'a [(&'a str, i32)], &'a [i32], &'a [i32])>;

    fn coordinated(said: Said<'_>) -> Option<CoordinatorPage<Group>> {
        let (groups, partitions, silent) = said?;
        let items = groups.iter().map(|(name, generation)| {
            serde_json::json!({
                "name": name, "state": "Stable", "protocol_type": "consumer", "members": 1, "generation": generation,
                "rebalances": 1, "lag": 0, "lag_ms": 0, "unknown_partitions": 0, "last_commit_ms": null, "stuck": null
            })
        });
        let answer = serde_json::json!({
            "items": items.collect::<Vec<_>>(), "partitions": partitions, "unreachable_brokers": silent
        });
        Some(serde_json::from_value(answer).expect("an answer of a broker"))
    }

    #[test]
    fn groups_of_whom_nobody_tells_are_missing_and_that_is_said() {
        // What brokers 1 and 2 say; then the groups with their coordinators, who did not answer,
        // and what is missing of partitions 0 to 2.
        type Row<'a> = ([Said<'a>; 2], &'a [(&'a str, i32)], &'a [i32], &'a [i32]);
        let rows: [Row<'_>; 5] = [
            (
                [
                    Some((&[("b", 1)], &[0, 2], &[])),
                    Some((&[("a", 1)], &[1], &[])),
                ],
                &[("a", 2), ("b", 1)],
                &[],
                &[],
            ),
            (
                [Some((&[("b", 1)], &[0, 2], &[])), None],
                &[("b", 1)],
                &[2],
                &[1],
            ),
            // One is still loading a partition; a leader did not answer it.
            (
                [Some((&[], &[0], &[3])), Some((&[], &[1], &[]))],
                &[],
                &[3],
                &[2],
            ),
            // A group that has moved.
            (
                [
                    Some((&[("a", 4)], &[0, 1], &[])),
                    Some((&[("a", 5)], &[1, 2], &[])),
                ],
                &[("a", 2)],
                &[],
                &[],
            ),
            ([None, None], &[], &[1, 2], &[0, 1, 2]),
        ];
        for (said, groups, unreachable, missing) in rows {
            let answers = [BrokerId(1), BrokerId(2)]
                .into_iter()
                .zip(said.map(coordinated));
            let told = Told::of((0..3).collect(), answers.collect());
            let found: Vec<_> = told.items.values().collect();
            let found: Vec<_> = found
                .iter()
                .map(|group| (group.name.as_str(), group.coordinator.unwrap_or(0)))
                .collect();
            assert_eq!(found, groups, "{said:?}");
            let silent: Vec<i32> = told.unreachable.iter().map(|broker| broker.0).collect();
            assert_eq!(silent, unreachable, "{said:?}");
            let gone: Vec<i32> = told.missing.into_iter().collect();
            assert_eq!(gone, missing, "{said:?}");
        }
    }
}
