//! The share coordinator's implementation of `Coordinated`.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use kuorum_coordinator::share::shard::{Effects, Shard};
use kuorum_coordinator::share::state::{ShareKey, StateRequest, StateResponse};
use kuorum_metadata::config_def::ShareConfig;
use kuorum_metadata::image::configs::SHARE_GROUP_STATE;
use kuorum_metadata::image::{INTEGRITY_LEVEL, KUORUM_VERSION, MetadataImage};
use kuorum_protocol::{ErrorCode, LeaderEpoch, Now};

use super::state_messages::Outcome;
use crate::coordinators::topics::KnownTopics;
use crate::coordinators::{Coordinated, Coordinators, Token};
use crate::replicas::hosted::Hosted;

/// The share coordinator, with its settings. It stores share-partitions in `__share_group_state`.
#[derive(Debug)]
pub struct ShareStates {
    pub config: Arc<ShareConfig>,
}

impl Coordinated for ShareStates {
    type Response = StateResponse;
    type Event = Infallible;
    type Shard = Shard<Token<StateResponse>>;

    const TOPIC: &str = SHARE_GROUP_STATE;
    const NAME: &str = "share-partitions";
    const HAS_TIMERS: bool = false;

    fn shard(&self, _: Now) -> Self::Shard {
        Shard::new(self.config.updates_per_snapshot)
    }

    fn set_image(&self, shard: &mut Self::Shard, image: Arc<MetadataImage>) {
        shard.learn(Arc::new(KnownTopics(image)));
    }

    fn forget(
        &self,
        shard: &mut Self::Shard,
        _: &BTreeSet<String>,
        now: Now,
        fx: &mut Effects<Token<StateResponse>>,
    ) {
        shard.forget_deleted(now, fx);
    }

    fn on_event(&self, _: Infallible, _: &Hosted, _: LeaderEpoch, _: Now) {}
}

impl Coordinators<ShareStates> {
    /// Handles a request about a share-partition that this broker coordinates.
    pub async fn handle(&self, key: &ShareKey, request: StateRequest) -> Outcome {
        check(&self.metadata.image(), key, &request)?;
        let timeout = Some(self.what().config.write_timeout);
        self.ask(&key.to_string(), timeout, |shard, token, now, fx| {
            shard.request(key, request, token, now, fx);
        })
        .await
    }
}

/// Checks a request against the cluster's metadata.
pub(super) fn check(
    image: &MetadataImage,
    key: &ShareKey,
    request: &StateRequest,
) -> Result<(), ErrorCode> {
    let restore = image.topic_restore(key.topic_id);
    if image.feature(KUORUM_VERSION) < INTEGRITY_LEVEL {
        Err(ErrorCode::UnsupportedVersion)
    } else if key.partition < 0 {
        Err(ErrorCode::InvalidRequest)
    } else if image.partition(key.topic_id, key.partition).is_none() {
        Err(ErrorCode::UnknownTopicOrPartition)
    } else if matches!(request, StateRequest::Load(_))
        && restore.is_some_and(|it| it.awaits_offsets())
    {
        // The leader would apply `share.auto.offset.reset` before the archived position is back.
        Err(ErrorCode::CoordinatorLoadInProgress)
    } else {
        Ok(())
    }
}
