//! What a client may see of the image: addresses by listener, leaders, and the bits of what it may
//! do.
//! Law: pure; one image in, plain values out.

use kuorum_metadata::image::{BrokerImage, MetadataImage, PartitionImage};
use kuorum_protocol::BrokerId;
use kuorum_protocol::error_code::ErrorCode;

/// "Not asked for" in every field of authorized operations.
pub const OPERATIONS_NOT_ASKED: i32 = i32::MIN;
/// Everything that may be done with a topic: read, write, create, delete, alter, describe, describe
/// and alter configs.
pub const TOPIC_OPERATIONS: i32 = bits(&[3, 4, 5, 6, 7, 8, 10, 11]);
/// Everything that may be done with a cluster: create, alter, describe, cluster action, describe
/// and alter configs, idempotent write.
pub const CLUSTER_OPERATIONS: i32 = bits(&[5, 7, 8, 9, 10, 11, 12]);

const fn bits(operations: &[u32]) -> i32 {
    let mut set = 0;
    let mut i = 0;
    while i < operations.len() {
        set |= 1 << operations[i];
        i += 1;
    }
    set
}

/// Topics the brokers keep for themselves.
pub fn is_internal(topic: &str) -> bool {
    matches!(topic, "__consumer_offsets" | "__transaction_state")
}

/// A broker as a client of one listener sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    pub id: i32,
    pub host: String,
    pub port: i32,
    pub rack: Option<String>,
    pub fenced: bool,
    /// It is about to go, and gives its leaderships away.
    pub leaving: bool,
}

/// The broker's address on `listener`; `None` if it has none there.
pub fn node(broker: &BrokerImage, listener: &str) -> Option<Node> {
    let address = broker.listener(listener)?;
    Some(Node {
        id: broker.id.0,
        host: address.host.clone(),
        port: i32::from(address.port),
        rack: broker.rack.clone(),
        fenced: broker.fenced,
        leaving: broker.in_controlled_shutdown,
    })
}

/// The brokers in service that can be reached through `listener`, by id.
pub fn nodes_in_service(image: &MetadataImage, listener: &str) -> Vec<Node> {
    image
        .brokers()
        .filter(|broker| !broker.fenced)
        .filter_map(|broker| node(broker, listener))
        .collect()
}

/// Who answers, and what only he knows.
#[derive(Clone, Debug, Default)]
pub struct Answering {
    /// The broker that answers, if it is in service.
    pub me: Option<BrokerId>,
    /// Brokers that it has just lost from sight; the controllers may not have said so yet.
    pub lost: Vec<BrokerId>,
    /// Picks one of several.
    pub draw: u64,
}

/// Whom clients send what a controller must decide: any broker in service passes it on. Clients
/// stay with the one they are told, librdkafka until it answers or the request's time is over, so
/// it must live. Who answers does, and names itself. Who is not in service, or is about to go,
/// names another. −1 if there is none.
pub fn controller_id(nodes: &[Node], who: &Answering) -> i32 {
    let stays = |node: &&Node| !node.leaving;
    let is_me = |node: &&Node| who.me == Some(BrokerId(node.id));
    if let Some(me) = nodes.iter().filter(stays).find(is_me) {
        return me.id;
    }
    let is_seen = |node: &&Node| !who.lost.contains(&BrokerId(node.id));
    let seen: Vec<&Node> = nodes.iter().filter(is_seen).collect();
    let staying: Vec<&Node> = seen.iter().copied().filter(stays).collect();
    let candidates = if staying.is_empty() { seen } else { staying };
    match candidates.len() as u64 {
        0 => BrokerId::NONE.0,
        count => candidates[(who.draw % count) as usize].id,
    }
}

/// A partition as a client of one listener sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionView {
    pub error: ErrorCode,
    /// −1 if nobody leads, or the leader cannot be reached through the listener.
    pub leader: i32,
    pub leader_epoch: i32,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
    /// Replicas whose broker is out of service, or whose log directory is.
    pub offline: Vec<i32>,
}

/// Looks at a partition through `listener`.
pub fn partition(
    image: &MetadataImage,
    partition: &PartitionImage,
    listener: &str,
) -> PartitionView {
    let in_service = |id: BrokerId| image.broker(id).filter(|broker| !broker.fenced);
    let (error, leader) = match partition.leader {
        None => (ErrorCode::LeaderNotAvailable, BrokerId::NONE),
        Some(leader) => match in_service(leader) {
            None => (ErrorCode::LeaderNotAvailable, BrokerId::NONE),
            Some(broker) if broker.listener(listener).is_none() => {
                (ErrorCode::ListenerNotFound, BrokerId::NONE)
            }
            Some(_) => (ErrorCode::None, leader),
        },
    };
    PartitionView {
        error,
        leader: leader.0,
        leader_epoch: partition.leader_epoch.0,
        replicas: numbers(&partition.replicas),
        isr: numbers(&partition.isr),
        offline: partition
            .replicas
            .iter()
            .filter(|replica| {
                in_service(**replica).is_none_or(|broker| has_failed_disk(partition, broker))
            })
            .map(|replica| replica.0)
            .collect(),
    }
}

/// Whether a broker's replica lies in a directory that is not online. One that has not said where
/// it lies is new.
fn has_failed_disk(partition: &PartitionImage, broker: &BrokerImage) -> bool {
    let directory = partition.directory(broker.id);
    directory.is_some_and(|directory| !broker.directories.contains(&directory))
}

/// Broker ids as the wire carries them.
pub fn numbers(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|broker| broker.0).collect()
}

/// A topic's name as Kafka allows it: 1 to 249 of `[a-zA-Z0-9._-]`, and neither `.` nor `..`.
pub fn is_valid_topic_name(name: &str) -> bool {
    !name.is_empty()
        && name.len() <= 249
        && name != "."
        && name != ".."
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-'))
}
