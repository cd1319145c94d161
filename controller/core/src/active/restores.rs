//! The active controller's decisions about restoring topics from the archive.

use kuorum_metadata::record::Actor;
use kuorum_metadata::restore::TopicRestore;
use kuorum_metadata::rpc::RpcError;
use kuorum_protocol::TopicId;
use kuorum_rules::recovery::check_not_pending;
use kuorum_rules::restore::{self, ArchivedTopic, Replaced, RestoreTopic, SourcePoint};
use kuorum_rules::{Decision, lost_partitions};

use super::Active;

impl Active {
    /// Creates a topic whose leaders load it from the archive.
    ///
    /// # Errors
    /// If the request is refused, or NOT_CONTROLLER.
    pub async fn restore_topic(
        &self,
        request: &RestoreTopic,
        replaced: Option<&Replaced>,
        actor: Actor,
    ) -> Result<TopicRestore, RpcError> {
        let decided = self.decide(|image, _, now, random| {
            check_not_pending(image)?;
            restore::topic(image, request, replaced, now.wall, random).map(|it| it.by(Some(actor)))
        });
        Ok(decided.await?.response)
    }

    /// Restores the partitions whose replicas have all lost their logs. See
    /// [`lost_partitions::restore`].
    ///
    /// # Errors
    /// NOT_CONTROLLER.
    pub async fn restore_lost_partitions(
        &self,
        point: &SourcePoint,
        archived: &[ArchivedTopic],
        actor: Actor,
    ) -> Result<lost_partitions::Plan, RpcError> {
        let decided = self.decide(|image, _, now, _| {
            check_not_pending(image)?;
            Ok(lost_partitions::restore(image, point, archived, now.wall).by(Some(actor)))
        });
        Ok(decided.await?.response)
    }

    /// Makes the replicas of restored topics download their older records from the archive. See
    /// [`restore::begin_refills`].
    ///
    /// # Errors
    /// NOT_CONTROLLER.
    pub async fn begin_refills(&self) -> Result<(), RpcError> {
        let decided = self.decide(|image, _, _, _| {
            Ok(Decision {
                records: restore::begin_refills(image),
                response: (),
            })
        });
        decided.await.map(drop)
    }

    /// Records that the groups' offsets on a restored topic are back, except for `missing`.
    ///
    /// # Errors
    /// NOT_CONTROLLER.
    pub async fn offsets_restored(
        &self,
        topic_id: TopicId,
        groups: usize,
        missing: &[String],
    ) -> Result<(), RpcError> {
        let decided = self.decide(|image, _, _, _| {
            Ok(restore::offsets_restored(image, topic_id, groups, missing))
        });
        decided.await.map(drop)
    }
}
