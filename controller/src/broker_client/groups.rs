//! Consumer groups, which only their coordinators know.

use kuorum_admin_api::{Group, GroupDetail, OffsetReset, ResetOffsets};
use kuorum_metadata::MetadataImage;
use kuorum_metadata::image::configs::CONSUMER_OFFSETS;
use kuorum_metadata::rpc::RpcError;
use kuorum_metadata::rpc::internal::{
    GroupRequest, PATH_DELETE_GROUP, PATH_DESCRIBE_GROUP, PATH_GROUPS, PATH_RESET_GROUP,
};
use kuorum_protocol::BrokerId;
use kuorum_protocol::error_code::ErrorCode;
use serde::Serialize;

use super::BrokerClient;
use super::coordinated::Coordinated;

impl Coordinated for Group {
    const TOPIC: &str = CONSUMER_OFFSETS;
    const LIST_PATH: &str = PATH_GROUPS;
    const DESCRIBE_PATH: &str = PATH_DESCRIBE_GROUP;
    const KIND: &str = "group";
    const NOT_FOUND: ErrorCode = ErrorCode::GroupIdNotFound;

    fn name(&self) -> &str {
        &self.name
    }

    fn version(&self) -> i64 {
        self.generation.into()
    }

    fn set_coordinator(&mut self, broker: BrokerId) {
        self.coordinator = Some(broker.0);
    }
}

#[derive(Serialize)]
struct Reset<'a> {
    group: &'a str,
    #[serde(flatten)]
    reset: &'a ResetOffsets,
}

impl BrokerClient {
    /// Describes a group through its coordinator.
    ///
    /// # Errors
    /// GROUP_ID_NOT_FOUND, or an error such as COORDINATOR_NOT_AVAILABLE if the coordinator cannot
    /// respond.
    pub async fn group(&self, image: &MetadataImage, group: &str) -> Result<GroupDetail, RpcError> {
        let request = GroupRequest {
            group: group.to_owned(),
        };
        let (coordinator, mut detail): (_, GroupDetail) =
            self.described::<Group, _>(image, group, &request).await?;
        detail.group.set_coordinator(coordinator);
        Ok(detail)
    }

    /// Resets the offsets of a group without members, or previews the reset.
    ///
    /// # Errors
    /// The coordinator's error, or REQUEST_TIMED_OUT if the outcome is unknown.
    pub async fn reset_group(
        &self,
        image: &MetadataImage,
        cluster_id: &str,
        group: &str,
        reset: &ResetOffsets,
    ) -> Result<Vec<OffsetReset>, RpcError> {
        let reset = Reset { group, reset };
        self.changed::<Group, _>(image, cluster_id, group, PATH_RESET_GROUP, &reset)
            .await
    }

    /// Deletes a group without members.
    ///
    /// # Errors
    /// As [`Self::reset_group`].
    pub async fn delete_group(
        &self,
        image: &MetadataImage,
        cluster_id: &str,
        group: &str,
    ) -> Result<(), RpcError> {
        let request = GroupRequest {
            group: group.to_owned(),
        };
        self.changed::<Group, _>(image, cluster_id, group, PATH_DELETE_GROUP, &request)
            .await
    }
}
