//! Metadata (API 3): topics, partition leaders and broker addresses.
//!
//! Invariant: a response is built from one metadata image, with the addresses of the listener that
//! received the request.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use kuorum_metadata::image::{MetadataImage, TopicImage};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::metadata::{
    MetadataRequest, MetadataResponse, MetadataResponseBroker, MetadataResponsePartition,
    MetadataResponseTopic,
};
use kuorum_protocol::{BrokerId, TopicId};
use tokio::time::Instant;

use super::{new_topics, view};
use crate::api::authorizer::{Operation, Resource};
use crate::api::context::{Allowed, Context};
use crate::api::handlers::forward;
use crate::api::reply::Reply;
use crate::cluster::MetadataCache;

/// How long to wait for auto-created topics before returning a retriable error.
const AUTO_CREATE_TIMEOUT: Duration = Duration::from_millis(1500);

/// How often to check whether a lost leader is reachable again.
const RECHECK_INTERVAL: Duration = Duration::from_millis(25);

/// Responds from the latest metadata image. Missing topics are created if both the request and the
/// broker allow it, unless a mirror may come to need the name.
pub async fn metadata(
    cx: &Context,
    request: MetadataRequest,
    version: i16,
) -> Reply<MetadataResponse> {
    let query = MetadataQuery::read(&request, version);
    new_topics::wait_until_created(cx, Operation::Describe, query.names().collect()).await;
    let image = cx.metadata.image();
    let mut refused = BTreeMap::new();
    if query.may_create && cx.config.auto_create_topics_enable {
        let mut missing = Vec::new();
        for name in query.names() {
            let topic = Resource::topic(name);
            if image.topic(name).is_none()
                && view::is_valid_topic_name(name)
                && cx.may(Operation::Describe, topic)
            {
                match cx.authorize_unless(Operation::Create, Operation::Create, topic) {
                    Ok(allowed) => missing.push(allowed.with(name.to_owned())),
                    Err(error) => {
                        refused.insert(name.to_owned(), error);
                    }
                }
            }
        }
        let names: Vec<&str> = missing.iter().map(|name| name.as_str()).collect();
        refused.extend(cx.mirrored_names.refusals(&image, &names, &cx.clock).await);
        missing.retain(|name| !refused.contains_key(name.as_str()));
        if let Some(missing) = Allowed::all(missing) {
            refused.extend(forward::create_missing_topics(cx, missing, AUTO_CREATE_TIMEOUT).await);
        }
    }
    if query
        .unreachable_leader(&cx.metadata.image(), &cx.unreachable_leaders())
        .is_none()
    {
        return Reply::Now(build_response(cx, &query, &refused, version));
    }
    let cx = cx.clone();
    Reply::Later(Box::pin(async move {
        wait_for_new_leaders(&cx.metadata, &query, || cx.unreachable_leaders()).await;
        build_response(&cx, &query, &refused, version)
    }))
}

/// Returns this broker's id and the leaders that it has just lost contact with.
pub(super) fn responder(cx: &Context) -> view::Responder {
    let lost = cx.unreachable_leaders();
    view::Responder {
        me: cx.membership.is_unfenced().then_some(cx.membership.id),
        lost: lost.into_iter().map(|(leader, _)| leader).collect(),
        draw: cx.clock.random(),
    }
}

fn build_response(
    cx: &Context,
    query: &MetadataQuery,
    refused: &BTreeMap<String, ErrorCode>,
    version: i16,
) -> MetadataResponse {
    let cluster = Cluster {
        who: responder(cx),
        id: &cx.config.cluster_id,
        listener: &cx.listener,
        refused,
    };
    let image = cx.metadata.image();
    let mut response = query.build_response(&image, &cluster, version);
    authorize(cx, query, &mut response);
    if cx.authorizer.is_enforcing() && response.cluster_id.is_some() {
        // Now that the topics that the caller may not describe have been hidden, choose again which
        // broker to advertise as the controller. The choice prefers a broker that leads one of the
        // response's partitions, so the earlier choice could reveal that a hidden topic exists.
        let nodes = view::nodes_in_service(&image, cluster.listener);
        response.controller_id = controller_id(&nodes, &response.topics, &cluster.who);
    }
    response
}

/// Hides the topics that the caller may not describe, and fills in the authorized operations. It
/// checks the finished response rather than the request, so that it also covers topics that were
/// created while the request waited.
fn authorize(cx: &Context, query: &MetadataQuery, response: &mut MetadataResponse) {
    match &query.wanted {
        Wanted::Everything => response.topics.retain(|topic| {
            let name = topic.name.as_deref().unwrap_or_default();
            cx.may(Operation::Describe, Resource::topic(name))
        }),
        Wanted::These(subjects) => {
            for (subject, topic) in subjects.iter().zip(&mut response.topics) {
                // A denied topic's entry may contain only the name or id that the client sent.
                // Anything more would reveal that the topic exists.
                let (requested_name, id) = match subject {
                    Subject::Name(name) => (Some(name), TopicId::ZERO),
                    Subject::Id(id) => (None, *id),
                    Subject::Invalid { .. } => continue,
                };
                if let Some(name) = &topic.name
                    && let Err(error) = cx.authorize(Operation::Describe, Resource::topic(name))
                {
                    *topic = MetadataResponseTopic {
                        error_code: error.code(),
                        name: requested_name.cloned(),
                        topic_id: id.0,
                        ..Default::default()
                    };
                }
            }
        }
    }
    for topic in response
        .topics
        .iter_mut()
        .filter(|_| query.topic_operations)
    {
        let error = ErrorCode::from(topic.error_code);
        if let Some(name) = &topic.name
            && !matches!(
                error,
                ErrorCode::TopicAuthorizationFailed | ErrorCode::InvalidRequest
            )
        {
            topic.topic_authorized_operations = cx.authorized_operations(Resource::topic(name));
        }
    }
    if query.cluster_operations && response.cluster_id.is_some() {
        response.cluster_authorized_operations = cx.cluster_authorized_operations();
    }
}

/// Delays a Metadata response while a requested partition has an unreachable leader. If the
/// response named a dead leader, librdkafka would wait a whole second before it asked again.
///
/// `lost` returns the unreachable brokers. The wait ends when the leader is replaced, is reachable
/// again, or has been unreachable for a second.
#[cfg_attr(feature = "mutations", without(MetadataHidesLostLeader => ()))]
pub(super) async fn wait_for_new_leaders(
    metadata: &MetadataCache,
    query: &MetadataQuery,
    lost: impl Fn() -> Vec<(BrokerId, Instant)>,
) {
    while let Some(leader) = query.unreachable_leader(&metadata.image(), &lost()) {
        let word = |image: &MetadataImage| !query.is_led_by(image, leader);
        metadata.wait_until(word, RECHECK_INTERVAL).await;
    }
}

/// A Metadata request in version-independent form.
#[derive(Debug)]
pub(super) struct MetadataQuery {
    wanted: Wanted,
    may_create: bool,
    topic_operations: bool,
    cluster_operations: bool,
}

#[derive(Debug)]
enum Wanted {
    Everything,
    These(Vec<Subject>),
}

#[derive(Debug)]
enum Subject {
    Name(String),
    Id(TopicId),
    /// The request identifies a topic by a combination of name and id that its version does not
    /// allow.
    Invalid {
        name: Option<String>,
        id: TopicId,
    },
}

impl Subject {
    fn find<'a>(&self, image: &'a MetadataImage) -> Option<&'a Arc<TopicImage>> {
        match self {
            Self::Name(name) => image.topic(name),
            Self::Id(id) => image.topic_by_id(*id),
            Self::Invalid { .. } => None,
        }
    }
}

/// Everything that is needed to build a Metadata response, apart from the request and the metadata
/// image.
#[derive(Debug)]
pub(super) struct Cluster<'a> {
    pub(super) id: &'a str,
    pub(super) listener: &'a str,
    /// The responding broker's own id, and the brokers that it has lost contact with.
    pub(super) who: view::Responder,
    /// The topics that could not be auto-created, with their errors.
    pub(super) refused: &'a BTreeMap<String, ErrorCode>,
}

impl Cluster<'_> {
    /// Returns the leader's id even if the leader is unreachable. Answering "no leader" would be
    /// worse, because librdkafka caches that answer. If it neither reads nor writes the topic, it
    /// does not refresh the metadata for minutes, and all its offset queries fail meanwhile.
    #[cfg_attr(feature = "mutations", without(
        MetadataHidesLostLeader if self.who.lost.contains(&BrokerId(partition.leader)) => BrokerId::NONE.0
    ))]
    fn leader_to_name(&self, partition: &view::PartitionView) -> i32 {
        partition.leader
    }
}

impl MetadataQuery {
    pub(super) fn read(request: &MetadataRequest, version: i16) -> Self {
        let mut seen = HashSet::new();
        let wanted = match &request.topics {
            None => Wanted::Everything,
            Some(topics) if topics.is_empty() && version == 0 => Wanted::Everything,
            Some(topics) => Wanted::These(
                topics
                    .iter()
                    // Drop duplicates, because the controller refuses to create a topic that is
                    // named twice.
                    .filter(|topic| seen.insert((&topic.name, topic.topic_id)))
                    .map(|topic| {
                        let id = TopicId(topic.topic_id);
                        match &topic.name {
                            Some(name) if id.is_zero() => Subject::Name(name.clone()),
                            None if !id.is_zero() && version >= 12 => Subject::Id(id),
                            name if version >= 12 && !id.is_zero() && name.is_some() => {
                                Subject::Id(id)
                            }
                            name => Subject::Invalid {
                                name: name.clone(),
                                id,
                            },
                        }
                    })
                    .collect(),
            ),
        };
        Self {
            wanted,
            may_create: version < 4 || request.allow_auto_topic_creation,
            topic_operations: request.include_topic_authorized_operations,
            cluster_operations: request.include_cluster_authorized_operations,
        }
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        let subjects = match &self.wanted {
            Wanted::Everything => &[][..],
            Wanted::These(subjects) => subjects,
        };
        subjects.iter().filter_map(|subject| match subject {
            Subject::Name(name) => Some(name.as_str()),
            Subject::Id(_) | Subject::Invalid { .. } => None,
        })
    }

    /// Returns a broker that leads a requested partition, and that became unreachable so recently
    /// that an election may be pending.
    fn unreachable_leader(
        &self,
        image: &MetadataImage,
        lost: &[(BrokerId, Instant)],
    ) -> Option<BrokerId> {
        lost.iter()
            .map(|(leader, _)| *leader)
            .find(|leader| self.is_led_by(image, *leader))
    }

    /// Whether `broker` leads any requested partition.
    fn is_led_by(&self, image: &MetadataImage, broker: BrokerId) -> bool {
        let leads = |topic: &Arc<TopicImage>| {
            let mut partitions = topic.partitions.values();
            partitions.any(|partition| partition.leader == Some(broker))
        };
        match &self.wanted {
            Wanted::Everything => image.topics().any(leads),
            Wanted::These(subjects) => subjects
                .iter()
                .filter_map(|subject| subject.find(image))
                .any(leads),
        }
    }

    pub(super) fn build_response(
        &self,
        image: &MetadataImage,
        cluster: &Cluster<'_>,
        version: i16,
    ) -> MetadataResponse {
        let nodes = view::nodes_in_service(image, cluster.listener);
        let topics: Vec<_> = match &self.wanted {
            Wanted::Everything => image
                .topics()
                .map(|topic| self.topic(image, topic, cluster, version))
                .collect(),
            Wanted::These(subjects) => subjects
                .iter()
                .map(|subject| self.subject(image, subject, cluster, version))
                .collect(),
        };
        let is_invalid =
            |topic: &MetadataResponseTopic| topic.error_code == ErrorCode::InvalidRequest.code();
        if version < 12 && !topics.is_empty() && topics.iter().all(is_invalid) {
            return MetadataResponse {
                topics,
                ..Default::default()
            };
        }
        MetadataResponse {
            controller_id: controller_id(&nodes, &topics, &cluster.who),
            cluster_id: Some(cluster.id.to_owned()),
            brokers: view::nodes_to_list(image, cluster.listener)
                .into_iter()
                .map(|node| MetadataResponseBroker {
                    node_id: node.id,
                    host: node.host,
                    port: node.port,
                    rack: node.rack,
                })
                .collect(),
            topics,

            ..Default::default()
        }
    }

    fn subject(
        &self,
        image: &MetadataImage,
        subject: &Subject,
        cluster: &Cluster<'_>,
        version: i16,
    ) -> MetadataResponseTopic {
        if let Some(topic) = subject.find(image) {
            return self.topic(image, topic, cluster, version);
        }
        let (error, name, id) = match subject {
            Subject::Name(name) => (missing(name, cluster), Some(name.clone()), TopicId::ZERO),
            Subject::Id(id) => (ErrorCode::UnknownTopicId, None, *id),
            Subject::Invalid { name, id } => (ErrorCode::InvalidRequest, name.clone(), *id),
        };
        MetadataResponseTopic {
            error_code: error.code(),
            // The name is nullable only from version 12.
            name: if version < 12 {
                Some(name.unwrap_or_default())
            } else {
                name
            },
            topic_id: id.0,

            ..Default::default()
        }
    }

    fn topic(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        cluster: &Cluster<'_>,
        version: i16,
    ) -> MetadataResponseTopic {
        if image
            .topic_restore(topic.id)
            .is_some_and(|it| it.awaits_offsets() && !it.name_reused)
        {
            // A coordinator whose metadata lacks the restored topic would tell its consumers that
            // they have no offsets. Once the offsets are back, their coordinators know the topic.
            // If the name was reused, members must rejoin meanwhile, and librdkafka would then keep
            // an empty assignment for minutes.
            return MetadataResponseTopic {
                error_code: ErrorCode::LeaderNotAvailable.code(),
                name: Some(topic.name.clone()),
                topic_id: topic.id.0,
                ..Default::default()
            };
        }
        let partitions = topic.partitions.iter().map(|(index, partition)| {
            let seen = view::partition(image, partition, cluster.listener);
            let error = match seen.error {
                // Clients before version 6 do not know LISTENER_NOT_FOUND.
                ErrorCode::ListenerNotFound if version < 6 => ErrorCode::LeaderNotAvailable,
                error => error,
            };
            MetadataResponsePartition {
                error_code: error.code(),
                partition_index: *index,
                leader_id: cluster.leader_to_name(&seen),
                leader_epoch: seen.leader_epoch,
                replica_nodes: seen.replicas,
                isr_nodes: seen.isr,
                offline_replicas: seen.offline,
            }
        });
        MetadataResponseTopic {
            error_code: ErrorCode::None.code(),
            name: Some(topic.name.clone()),
            topic_id: topic.id.0,
            is_internal: view::is_internal(&topic.name),
            partitions: partitions.collect(),
            ..Default::default()
        }
    }
}

/// Picks the broker to advertise as the controller, preferring one that leads a partition of
/// `topics`. librdkafka refreshes its metadata when it cannot reach the leader of a partition that
/// it uses, but not when it cannot reach the controller. If the advertised controller is also such
/// a leader, the client therefore notices when that broker dies.
fn controller_id(
    nodes: &[view::Node],
    topics: &[MetadataResponseTopic],
    who: &view::Responder,
) -> i32 {
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let ids: HashSet<i32> = partitions.map(|partition| partition.leader_id).collect();
    let leaders = nodes
        .iter()
        .filter(|node| !who.lost.contains(&BrokerId(node.id)))
        .filter(|node| !node.leaving && ids.contains(&node.id));
    let leaders: Vec<_> = leaders.cloned().collect();
    view::controller_id(if leaders.is_empty() { nodes } else { &leaders }, who)
}

/// Returns the error for a missing topic. It is retriable while the topic is being created.
fn missing(name: &str, cluster: &Cluster<'_>) -> ErrorCode {
    if !view::is_valid_topic_name(name) {
        return ErrorCode::InvalidTopicException;
    }
    cluster
        .refused
        .get(name)
        .copied()
        .unwrap_or(ErrorCode::UnknownTopicOrPartition)
}
