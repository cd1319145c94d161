//! Partition lookup and leader hints (KIP-951).
//!
//! Invariant: a partition is reported as unknown only if the metadata image lacks it. One that is
//! hosted elsewhere gives NOT_LEADER_OR_FOLLOWER.

use std::collections::BTreeMap;
use std::sync::Arc;

use kuorum_metadata::image::{MetadataImage, TopicImage};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, PartitionIndex, TopicId};

use crate::api::authorizer::{Operation, Resource};
use crate::api::context::{Allowed, Context};
use crate::replicas::hosted::Hosted;
use kuorum_partition::LeaderHint;

/// Why this broker cannot serve a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotServed {
    /// The caller lacks the permission. The topic may or may not exist.
    Denied,
    /// No such topic or partition.
    UnknownPartition,
    /// No topic has this id.
    UnknownTopicId,
    /// The partition exists, but this broker does not have its log, at least not yet.
    NotHere(LeaderHint),
}

impl From<NotServed> for ErrorCode {
    fn from(elsewhere: NotServed) -> Self {
        match elsewhere {
            NotServed::Denied => Self::TopicAuthorizationFailed,
            NotServed::UnknownPartition => Self::UnknownTopicOrPartition,
            NotServed::UnknownTopicId => Self::UnknownTopicId,
            NotServed::NotHere(_) => Self::NotLeaderOrFollower,
        }
    }
}

/// Checks that the caller may perform `operation` on the topic `name`, and then looks the topic up.
/// In this order, an unauthorized caller cannot learn whether the topic exists.
pub fn topic<'a>(
    cx: &Context,
    operation: Operation,
    image: &'a MetadataImage,
    name: &str,
) -> Result<Allowed<&'a TopicImage>, NotServed> {
    let allowed = cx.authorize(operation, Resource::topic(name));
    find(image, allowed.map_err(|_| NotServed::Denied)?.with(name))
}

/// Finds a topic by id, and checks that the caller may perform `operation` on it. ACLs refer to
/// names, so an unknown id is reported as unknown without any check.
pub fn topic_by_id<'a>(
    cx: &Context,
    operation: Operation,
    image: &'a MetadataImage,
    id: TopicId,
) -> Result<Allowed<&'a TopicImage>, NotServed> {
    let topic = image.topic_by_id(id).ok_or(NotServed::UnknownTopicId)?;
    let allowed = cx.authorize(operation, Resource::topic(&topic.name));
    Ok(allowed.map_err(|_| NotServed::Denied)?.with(&**topic))
}

/// Looks up a topic that is already authorized.
pub fn find<'a>(
    image: &'a MetadataImage,
    name: Allowed<&str>,
) -> Result<Allowed<&'a TopicImage>, NotServed> {
    let topic = image.topic(*name).ok_or(NotServed::UnknownPartition)?;
    Ok(name.with(&**topic))
}

/// Finds the replica of a partition on this broker.
pub fn replica(
    cx: &Context,
    topic: Allowed<&TopicImage>,
    index: PartitionIndex,
) -> Result<Arc<Hosted>, NotServed> {
    let partition = topic.partition(index).ok_or(NotServed::UnknownPartition)?;
    // Treat a replica on a hung disk as if this broker did not have it. A call into it could block,
    // and it is about to lose leadership anyway.
    cx.replica(topic.with(topic.id), index)
        .filter(|hosted| !hosted.hangs())
        .ok_or(NotServed::NotHere(LeaderHint {
            leader: partition.leader,
            leader_epoch: partition.leader_epoch,
        }))
}

/// The deduplicated endpoints of the leaders named in a response.
#[derive(Debug, Default)]
pub struct Endpoints {
    nodes: BTreeMap<BrokerId, Endpoint>,
}

/// A broker's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub id: BrokerId,
    pub host: String,
    pub port: u16,
    pub rack: Option<String>,
}

impl Endpoints {
    /// Adds the endpoint on `listener` of the leader that `hint` names. Returns the leader id to
    /// put in the response, or −1 if there is no leader.
    pub fn add(&mut self, image: &MetadataImage, listener: &str, hint: LeaderHint) -> BrokerId {
        let Some(leader) = hint.leader else {
            return BrokerId::NONE;
        };
        let Some(broker) = image.broker(leader) else {
            return BrokerId::NONE;
        };
        if let Some(address) = broker.listener(listener) {
            self.nodes.entry(leader).or_insert_with(|| Endpoint {
                id: leader,
                host: address.host.clone(),
                port: address.port,
                rack: broker.rack.clone(),
            });
        }
        leader
    }

    /// Returns the endpoints in broker id order.
    pub fn into_nodes(self) -> impl Iterator<Item = Endpoint> {
        self.nodes.into_values()
    }
}
