//! Admin commands, which brokers and the admin API send to the controller, and their responses.
//!
//! As in Kafka's requests, a partition count or replication factor of −1 selects the default.

use std::collections::BTreeMap;

use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, PartitionIndex, TopicId};
use kuorum_security::{ScramCredential, ScramMechanism};
use serde::{Deserialize, Serialize};

use crate::acl::{AclBinding, AclFilter};
use crate::quota::QuotaAlteration;
use crate::record::{Annotation, ConfigResource};
use crate::refusal::Refusal;

/// An admin request from a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    CreateTopics(CreateTopics),
    DeleteTopics(DeleteTopics),
    CreatePartitions(CreatePartitions),
    /// IncrementalAlterConfigs: each operation changes one value.
    AlterConfigs(AlterConfigs),
    /// Legacy AlterConfigs: the given values replace all configs of the resource.
    ReplaceConfigs(ReplaceConfigs),
    ElectLeaders(ElectLeaders),
    /// AlterPartitionReassignments: begins, replaces or cancels moves of replicas.
    Reassign(Reassign),
    UnregisterBroker {
        broker_id: BrokerId,
    },
    /// Starts or stops draining a broker, which means moving the leadership of its partitions to
    /// other brokers.
    DrainBroker {
        broker_id: BrokerId,
        draining: bool,
    },
    /// Changes the cluster's finalized feature levels.
    UpdateFeatures(UpdateFeatures),
    CreateAcls(Vec<AclBinding>),
    DeleteAcls(Vec<AclFilter>),
    AlterScramCredentials(Vec<ScramChange>),
    AlterQuotas(AlterQuotas),
    /// Adds a note to the event history.
    Annotate(Annotation),
}

/// The response to a command. Each variant is named after its command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CommandReply {
    /// One result per requested topic, in the request's order.
    CreateTopics(Vec<CreateTopicResult>),
    DeleteTopics(Vec<DeleteTopicResult>),
    CreatePartitions(Vec<CreatePartitionsResult>),
    /// The response to both `AlterConfigs` and `ReplaceConfigs`.
    AlterConfigs(Vec<AlterConfigsResult>),
    ElectLeaders(Vec<ElectLeadersResult>),
    /// One result per requested partition, in the request's order.
    Reassign(Vec<ReassignResult>),
    UnregisterBroker(Outcome),
    DrainBroker(Outcome),
    UpdateFeatures(Outcome),
    /// One result per ACL, in the request's order.
    CreateAcls(Vec<Outcome>),
    /// One result per filter, in the request's order.
    DeleteAcls(Vec<DeleteAclsResult>),
    /// One result per user.
    AlterScramCredentials(Vec<ScramResult>),
    /// One result per alteration, in the request's order.
    AlterQuotas(Vec<Outcome>),
    Annotate(Outcome),
}

/// A command that counts against a client's `controller_mutation_rate`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeteredCommand {
    pub command: Command,
    pub client: QuotaClient,
}

/// The client whose quota a command counts against.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaClient {
    /// The principal's name, without its type.
    pub user: String,
    pub client_id: String,
    /// Whether the client understands THROTTLING_QUOTA_EXCEEDED. If so, changes over the quota are
    /// refused with that error. Otherwise they are applied, and the client is only throttled.
    pub strict: bool,
}

/// The response to a [`MeteredCommand`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeteredReply {
    pub reply: CommandReply,
    pub throttle_time_ms: i32,
}

/// The result of one item of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// Kafka's error code, 0 for success.
    pub error: i16,
    /// The error message, if this part of the request failed.
    pub message: Option<String>,
}

impl Outcome {
    /// Success.
    pub fn ok() -> Self {
        Self::default()
    }

    /// Whether the item succeeded.
    pub fn is_ok(&self) -> bool {
        self.error == 0
    }

    /// The error as Kafka names it.
    pub fn code(&self) -> ErrorCode {
        ErrorCode::from(self.error)
    }
}

impl From<Refusal> for Outcome {
    fn from(refusal: Refusal) -> Self {
        Self {
            error: refusal.code.into(),
            message: Some(refusal.message),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateFeatures {
    pub updates: Vec<FeatureUpdate>,
    /// Validates the request without applying it.
    pub validate_only: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureUpdate {
    pub feature: String,
    /// The requested feature level.
    pub level: i16,
    /// Whether this is a downgrade.
    pub downgrade: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateTopics {
    pub topics: Vec<NewTopic>,
    /// Validates the request without applying it.
    pub validate_only: bool,
}

/// A topic to create.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTopic {
    pub name: String,
    /// −1 to use `num.partitions`. Also −1 when `assignments` is given.
    pub num_partitions: i32,
    /// −1 to use `default.replication.factor`. Also −1 when `assignments` is given.
    pub replication_factor: i16,
    /// The replicas of each partition, if the client wants to choose; empty otherwise.
    pub assignments: Vec<(PartitionIndex, Vec<BrokerId>)>,
    /// The topic's config overrides. A value of `None` selects the default.
    pub configs: Vec<(String, Option<String>)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateTopicResult {
    pub name: String,
    /// The new topic's id. It is all zeros if the creation failed, or if the request only asked for
    /// validation.
    pub topic_id: TopicId,
    pub outcome: Outcome,
    /// The topic's partition count, or −1 if the creation failed.
    pub num_partitions: i32,
    /// The topic's replication factor, or −1 if the creation failed.
    pub replication_factor: i16,
    /// The topic's initial config overrides.
    pub configs: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteTopics {
    pub topics: Vec<TopicSelector>,
    /// Whether to refuse the deletion of archived topics if their final restore point cannot be
    /// taken.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub require_point: bool,
}

impl DeleteTopics {
    /// Builds a request that deletes `topics` even if their final restore point cannot be taken.
    pub fn new(topics: Vec<TopicSelector>) -> Self {
        Self {
            topics,
            require_point: false,
        }
    }
}

/// A topic by name or by id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TopicSelector {
    Name(String),
    Id(TopicId),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteTopicResult {
    /// `None` if the request named an unknown topic id.
    pub name: Option<String>,
    /// Zero if the request named an unknown topic name.
    pub topic_id: TopicId,
    pub outcome: Outcome,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatePartitions {
    pub topics: Vec<NewPartitions>,
    pub validate_only: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewPartitions {
    pub name: String,
    /// The new total number of partitions.
    pub count: i32,
    /// The replicas of each new partition, if the client wants to choose.
    pub assignments: Option<Vec<Vec<BrokerId>>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatePartitionsResult {
    pub name: String,
    pub outcome: Outcome,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterConfigs {
    pub resources: Vec<AlterConfigsResource>,
    pub validate_only: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterConfigsResource {
    pub resource: ConfigResource,
    pub ops: Vec<ConfigOp>,
}

/// One operation of an IncrementalAlterConfigs request, on one config key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigOp {
    pub name: String,
    pub kind: ConfigOpKind,
    /// The value to set, append or subtract. `None` for a delete operation.
    pub value: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConfigOpKind {
    /// Sets the value. Its wire code is 0.
    Set,
    /// Resets the value to its default. Its wire code is 1.
    Delete,
    /// Appends items to a list value. Its wire code is 2.
    Append,
    /// Removes items from a list value. Its wire code is 3.
    Subtract,
}

impl ConfigOpKind {
    /// Converts the operation code used on the wire.
    pub fn from_wire(kind: i8) -> Option<Self> {
        match kind {
            0 => Some(Self::Set),
            1 => Some(Self::Delete),
            2 => Some(Self::Append),
            3 => Some(Self::Subtract),
            _ => None,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplaceConfigs {
    pub resources: Vec<ReplaceConfigsResource>,
    pub validate_only: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplaceConfigsResource {
    pub resource: ConfigResource,
    pub values: Vec<(String, Option<String>)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterConfigsResult {
    pub resource: ConfigResource,
    pub outcome: Outcome,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectLeaders {
    pub election: ElectionType,
    /// The partitions to hold elections for. `None` selects all partitions, and the response then
    /// omits those that needed no election.
    pub partitions: Option<Vec<(String, PartitionIndex)>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ElectionType {
    /// Gives leadership back to the first replica of the assignment. Its wire code is 0.
    Preferred,
    /// Elects a replica that may lack records, if the partition has no leader. Its wire code is 1.
    Unclean,
}

impl ElectionType {
    /// Converts the election type code used on the wire.
    pub fn from_wire(kind: i8) -> Option<Self> {
        match kind {
            0 => Some(Self::Preferred),
            1 => Some(Self::Unclean),
            _ => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectLeadersResult {
    pub topic: String,
    pub partition: PartitionIndex,
    pub outcome: Outcome,
}

/// A partition reassignment request (KIP-455).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reassign {
    pub partitions: Vec<ReassignPartition>,
    /// Whether the reassignment may change a partition's number of replicas.
    pub allow_replication_factor_change: bool,
    /// Whether one rejected partition fails the whole request.
    pub all_or_nothing: bool,
    /// Per-broker replication throttle for the added replicas, in bytes per second. `None` leaves
    /// it unchanged. It is removed when the reassignments finish.
    pub throttle: Option<i64>,
    /// Validates the request without applying it.
    pub validate_only: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReassignPartition {
    pub topic: String,
    pub partition: PartitionIndex,
    /// The target replicas, preferred leader first. `None` cancels the ongoing reassignment.
    pub replicas: Option<Vec<BrokerId>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReassignResult {
    pub topic: String,
    pub partition: PartitionIndex,
    pub outcome: Outcome,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteAclsResult {
    pub outcome: Outcome,
    pub deleted: Vec<AclBinding>,
}

/// A change to one SCRAM credential of a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramChange {
    pub user: String,
    pub action: ScramAction,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ScramAction {
    Set {
        mechanism: ScramMechanism,
        #[serde(with = "kuorum_security::credential::stored")]
        credential: ScramCredential,
    },
    Delete {
        mechanism: ScramMechanism,
    },
    /// A credential change that failed validation on the node that received the request. The node
    /// forwards it anyway, so that the controller also rejects the request's other changes to the
    /// same user.
    Invalid(Outcome),
}

impl ScramChange {
    /// Converts one credential deletion from an AlterUserScramCredentials request.
    pub fn deletion(user: &str, mechanism: i8) -> Self {
        Self::new(user, mechanism, |mechanism| {
            Ok(ScramAction::Delete { mechanism })
        })
    }

    /// Converts one credential upsert from an AlterUserScramCredentials request. The SCRAM stored
    /// key and server key are derived here, so that the salted password need not be sent on to the
    /// controller.
    pub fn upsertion(
        user: &str,
        mechanism: i8,
        salt: &[u8],
        salted_password: &[u8],
        iterations: i32,
    ) -> Self {
        let iterations = u32::try_from(iterations).unwrap_or(0);
        Self::new(user, mechanism, |mechanism| {
            ScramCredential::from_salted_password(mechanism, salt, salted_password, iterations)
                .map(|credential| ScramAction::Set {
                    mechanism,
                    credential,
                })
                .map_err(|error| Refusal::new(ErrorCode::UnacceptableCredential, error.to_string()))
        })
    }

    fn new(
        user: &str,
        mechanism: i8,
        action: impl FnOnce(ScramMechanism) -> Result<ScramAction, Refusal>,
    ) -> Self {
        let unknown = || {
            Refusal::new(
                ErrorCode::UnsupportedSaslMechanism,
                format!("unknown SCRAM mechanism {mechanism}"),
            )
        };
        let action = ScramMechanism::from_id(mechanism)
            .ok_or_else(unknown)
            .and_then(action);
        Self {
            user: user.to_owned(),
            action: action.unwrap_or_else(|refusal| ScramAction::Invalid(refusal.into())),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramResult {
    pub user: String,
    pub outcome: Outcome,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterQuotas {
    pub alterations: Vec<QuotaAlteration>,
    /// Validates the request without applying it.
    pub validate_only: bool,
}
