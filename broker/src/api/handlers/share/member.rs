//! What ShareFetch and ShareAcknowledge have in common: checking the sender, applying
//! acknowledgements, closing the session and naming new leaders.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use kuorum_coordinator::share::partition::{AcknowledgeError, Acknowledgement, Ticket};
use kuorum_coordinator::share::settings::ShareSettings;
use kuorum_metadata::MetadataImage;
use kuorum_partition::LeaderHint;
use kuorum_partition::replica_set::Key;
use kuorum_protocol::Offset;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::share_fetch::{
    AcknowledgementBatch, LeaderIdAndEpoch, NodeEndpoint,
};
use tokio::time::Instant;

use crate::api::authorizer::Operation;
use crate::api::context::{Allowed, Context, GroupAccess};
use crate::api::handlers::log::leaders::{self, Endpoints};
use crate::api::share_session::ShareSession;
use crate::coordinators::group_configs::share_settings;
use crate::coordinators::shares::led_partition::LedPartition;

/// Kafka's limit, which is the length of a UUID.
const MAX_MEMBER_ID_LENGTH: usize = 36;

/// The sender of a request, who may read its group.
pub(super) struct Member<'a> {
    pub cx: &'a Context,
    pub group: GroupAccess<'a>,
    pub id: &'a str,
    pub settings: ShareSettings,
    image: Arc<MetadataImage>,
}

/// A request's acknowledgements, by partition.
pub(super) type Acknowledgements<'a> = BTreeMap<Key, Vec<Acknowledgement<'a>>>;

/// The result of one partition's acknowledgements. The default is success.
#[derive(Default)]
pub(super) struct Verdict {
    pub error: ErrorCode,
    pub message: Option<String>,
}

/// Acknowledgements that have taken effect in memory, with the write that they wait for.
type Applied = Result<Option<(Arc<LedPartition>, Ticket)>, Verdict>;

impl<'a> Member<'a> {
    pub fn check(
        cx: &'a Context,
        group: Option<&'a str>,
        id: Option<&'a str>,
    ) -> Result<Self, ErrorCode> {
        let image = cx.metadata.image();
        if image.share_version() == 0 {
            return Err(ErrorCode::UnsupportedVersion);
        }
        let name = group.ok_or(ErrorCode::InvalidRequest)?;
        let group = cx.group(Operation::Read, name)?;
        let id = id.filter(|it| (1..=MAX_MEMBER_ID_LENGTH).contains(&it.encode_utf16().count()));
        Ok(Self {
            cx,
            group,
            id: id.ok_or(ErrorCode::InvalidRequest)?,
            settings: share_settings(&cx.config.share, &image, name),
            image,
        })
    }

    pub fn lock_timeout_ms(&self) -> i32 {
        i32::try_from(self.settings.lock_duration.as_millis()).unwrap_or(i32::MAX)
    }

    /// Checks that the member may read a partition, and that this broker leads it. Every request
    /// does so, so that a session does not outlive its permissions.
    pub fn find(&self, key: Key) -> Result<Allowed<Key>, ErrorCode> {
        let topic = leaders::topic_by_id(self.cx, Operation::Read, &self.image, key.0)?;
        let partition = topic
            .partition(key.1)
            .ok_or(ErrorCode::UnknownTopicOrPartition)?;
        match partition.leader == Some(self.cx.membership.id) {
            true => Ok(topic.with(key)),
            false => Err(ErrorCode::NotLeaderOrFollower),
        }
    }

    /// Applies acknowledgements in memory. They are confirmed by [`commit`].
    pub fn acknowledge(
        &self,
        session: &ShareSession,
        all: &Acknowledgements<'_>,
        may_renew: bool,
    ) -> Vec<(Key, Applied)> {
        let apply = |key: Key, batches: &[Acknowledgement<'_>]| -> Applied {
            self.image
                .topic_by_id(key.0)
                .ok_or(ErrorCode::UnknownTopicId)?;
            let renews = batches
                .iter()
                .any(|it| it.types.contains(&Acknowledgement::RENEW));
            if !Acknowledgement::are_well_formed(batches) || (renews && !may_renew) {
                return Err(ErrorCode::InvalidRequest.into());
            }
            let allowed = match self.find(key) {
                Ok(_) | Err(ErrorCode::NotLeaderOrFollower) if batches.is_empty() => {
                    return Ok(None);
                }
                found => found?,
            };
            let partition = self
                .group
                .share_partition(allowed)
                .ok_or(ErrorCode::UnknownTopicOrPartition)?;
            let ticket = partition.acknowledge(self.id, batches)??;
            self.count_acknowledged(batches);
            if renews && partition.is_ordered() {
                session.hold_ordered(&partition, Instant::now() + self.settings.lock_duration);
            }
            Ok(Some((partition, ticket)))
        };
        all.iter()
            .map(|(key, batches)| (*key, apply(*key, batches)))
            .collect()
    }

    fn count_acknowledged(&self, batches: &[Acknowledgement<'_>]) {
        for (kind, name) in [
            (Acknowledgement::ACCEPT, "Accept"),
            (Acknowledgement::RELEASE, "Release"),
            (Acknowledgement::REJECT, "Reject"),
            (Acknowledgement::RENEW, "Renew"),
        ] {
            let offsets = batches.iter().map(|batch| match batch.types {
                [all] if *all == kind => batch.last.0.abs_diff(batch.first.0).saturating_add(1),
                each => each.iter().filter(|it| **it == kind).count() as u64,
            });
            let offsets = offsets.fold(0, u64::saturating_add);
            if offsets > 0 {
                let counters = &self.cx.metrics.share_acknowledgements;
                counters.get_or_create(&[("ackType", name)]).inc_by(offsets);
            }
        }
    }

    /// Closes the session, and waits until the release of its records is stored.
    pub async fn close(&self, session: &Arc<ShareSession>) {
        for (partition, ticket) in self.cx.share_sessions.close(session) {
            // If this fails, the records return when their locks end.
            let _ = partition.commit(ticket).await;
        }
    }

    /// Names a partition's leader if `error` sends the member to another broker (KIP-951).
    pub fn current_leader(
        &self,
        key: Key,
        error: ErrorCode,
        endpoints: &mut Endpoints,
    ) -> LeaderIdAndEpoch {
        if error != ErrorCode::NotLeaderOrFollower {
            return LeaderIdAndEpoch::default();
        }
        let image = self.cx.metadata.image();
        match image.partition(key.0, key.1) {
            Some(it)
                if it
                    .leader
                    .is_some_and(|leader| leader != self.cx.membership.id) =>
            {
                let hint = LeaderHint {
                    leader: it.leader,
                    leader_epoch: it.leader_epoch,
                };
                LeaderIdAndEpoch {
                    leader_id: endpoints.add(&image, &self.cx.listener, hint).0,
                    leader_epoch: it.leader_epoch.0,
                }
            }
            _ => LeaderIdAndEpoch {
                leader_id: -1,
                leader_epoch: -1,
            },
        }
    }
}

/// Waits until acknowledgements are stored.
pub(super) async fn commit(applied: Vec<(Key, Applied)>) -> Vec<(Key, Verdict)> {
    join_all(applied.into_iter().map(commit_one)).await
}

async fn commit_one((key, applied): (Key, Applied)) -> (Key, Verdict) {
    let failure = match applied {
        Ok(Some((partition, ticket))) => partition.commit(ticket).await.err().map(Verdict::from),
        other => other.err(),
    };
    (key, failure.unwrap_or_default())
}

/// Adds a partition's acknowledgements. If a request repeats a partition, all its entries count.
pub(super) fn add<'a>(
    all: &mut Acknowledgements<'a>,
    key: Key,
    batches: &'a [AcknowledgementBatch],
) {
    all.entry(key)
        .or_default()
        .extend(batches.iter().map(|it| Acknowledgement {
            first: Offset(it.first_offset),
            last: Offset(it.last_offset),
            types: &it.acknowledge_types,
        }));
}

pub(super) fn node_endpoints(endpoints: Endpoints) -> Vec<NodeEndpoint> {
    let nodes = endpoints.into_nodes().map(|node| NodeEndpoint {
        node_id: node.id.0,
        host: node.host,
        port: node.port.into(),
        rack: node.rack,
    });
    nodes.collect()
}

impl From<ErrorCode> for Verdict {
    fn from(error: ErrorCode) -> Self {
        Self {
            error,
            message: None,
        }
    }
}

impl From<AcknowledgeError> for Verdict {
    fn from(error: AcknowledgeError) -> Self {
        Self {
            error: error.into(),
            message: Some(error.to_string()),
        }
    }
}
