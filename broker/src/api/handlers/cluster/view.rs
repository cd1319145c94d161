//! Pure functions that derive the client's view from a metadata image: addresses by listener,
//! leaders and authorized operations.

use kuorum_metadata::image::{BrokerImage, MetadataImage, PartitionImage};
use kuorum_protocol::BrokerId;
use kuorum_protocol::error_code::ErrorCode;

/// The value of an `authorized_operations` field when the client did not ask for its authorized
/// operations.
pub const OPERATIONS_OMITTED: i32 = i32::MIN;

/// Whether a topic is internal.
pub fn is_internal(topic: &str) -> bool {
    kuorum_metadata::image::is_internal_topic(topic)
}

/// A broker as a client of one listener sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    pub id: i32,
    pub host: String,
    pub port: i32,
    pub rack: Option<String>,
    pub fenced: bool,
    /// The broker is in controlled shutdown.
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

/// Returns the unfenced brokers that have an address on `listener`, ordered by id.
pub fn nodes_in_service(image: &MetadataImage, listener: &str) -> Vec<Node> {
    image
        .brokers()
        .filter(|broker| !broker.fenced)
        .filter_map(|broker| node(broker, listener))
        .collect()
}

/// Returns the brokers that a Metadata response lists. These are normally the brokers in service.
/// If there are none, the fenced brokers are listed instead. librdkafka forgets every address that
/// a response omits, so an empty list would leave it with no broker to ask.
#[cfg_attr(feature = "mutations", without(MetadataListsNoBroker => nodes_in_service(image, listener)))]
pub fn nodes_to_list(image: &MetadataImage, listener: &str) -> Vec<Node> {
    let in_service = nodes_in_service(image, listener);
    if !in_service.is_empty() {
        return in_service;
    }
    let registered = image.brokers();
    registered
        .filter_map(|broker| node(broker, listener))
        .collect()
}

/// The local state of the broker that answers a request, which affects the leaders and the
/// controller that its response names.
#[derive(Clone, Debug, Default)]
pub struct Responder {
    /// The responding broker, unless it is fenced.
    pub me: Option<BrokerId>,
    /// Brokers that the responding broker has just lost contact with. They may not be fenced yet.
    pub lost: Vec<BrokerId>,
    /// A random number, used to choose which other broker to advertise as the controller.
    pub draw: u64,
}

/// Returns the broker to advertise as controller, or −1 if there is none. Any unfenced broker
/// forwards admin requests.
///
/// Clients keep using the advertised broker (librdkafka until its request times out), so that
/// broker must be alive. The responding broker therefore names itself, unless it is fenced or
/// shutting down.
pub fn controller_id(nodes: &[Node], who: &Responder) -> i32 {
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
    /// The leader's broker id. It is −1 if the partition has no leader, or if the leader cannot be
    /// reached through the listener that the client uses.
    pub leader: i32,
    pub leader_epoch: i32,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
    /// The replicas whose broker is unavailable or whose log directory is offline.
    pub offline: Vec<i32>,
}

/// Returns a partition as seen through `listener`.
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

/// Whether a broker's replica is in an offline directory. A replica without an assigned directory
/// is new, not failed.
fn has_failed_disk(partition: &PartitionImage, broker: &BrokerImage) -> bool {
    let directory = partition.directory(broker.id);
    directory.is_some_and(|directory| !broker.directories.contains(&directory))
}

/// Converts broker ids to the integers of the wire format.
pub fn numbers(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|broker| broker.0).collect()
}

/// Whether Kafka allows this topic name: 1 to 249 characters of `[a-zA-Z0-9._-]`, and neither `.`
/// nor `..`.
pub fn is_valid_topic_name(name: &str) -> bool {
    !name.is_empty()
        && name.len() <= 249
        && name != "."
        && name != ".."
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-'))
}
