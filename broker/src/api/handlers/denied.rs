//! The responses to requests whose caller lacks a permission on the cluster.

use std::collections::BTreeSet;

use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::message::RequestMessage;
use kuorum_protocol::messages::{
    add_raft_voter, alter_client_quotas, alter_partition_reassignments as alter_reassignments,
    alter_replica_log_dirs, alter_user_scram_credentials as alter_scram, create_acls, delete_acls,
    describe_acls, describe_client_quotas, describe_log_dirs, describe_quorum,
    describe_user_scram_credentials as describe_scram, elect_leaders, list_config_resources,
    list_partition_reassignments as list_reassignments, remove_raft_voter, unregister_broker,
    update_features,
};

/// A request whose cluster permission is checked before its handler runs. This trait builds the
/// error response for a caller that lacks the permission.
pub(super) trait Denied: RequestMessage {
    /// Builds a response that reports `error` for the whole request and for each topic, partition
    /// or other entry in it, as Kafka does.
    fn denied(self, error: ErrorCode) -> Self::Response;
}

fn message() -> Option<String> {
    Some("Cluster authorization failed.".to_owned())
}

/// Implements [`Denied`] for requests whose response has only a top-level error.
macro_rules! top_level {
    ($($request:path => $module:ident::$response:ident $(, $message:ident)?;)+) => {$(
        impl Denied for $request {
            fn denied(self, error: ErrorCode) -> Self::Response {
                $module::$response {
                    error_code: error.code(),
                    $($message: message(),)?
                    ..Default::default()
                }
            }
        }
    )+};
}

top_level! {
    describe_acls::DescribeAclsRequest => describe_acls::DescribeAclsResponse, error_message;
    describe_client_quotas::DescribeClientQuotasRequest => describe_client_quotas::DescribeClientQuotasResponse,
        error_message;
    describe_log_dirs::DescribeLogDirsRequest => describe_log_dirs::DescribeLogDirsResponse;
    describe_quorum::DescribeQuorumRequest => describe_quorum::DescribeQuorumResponse, error_message;
    add_raft_voter::AddRaftVoterRequest => add_raft_voter::AddRaftVoterResponse, error_message;
    remove_raft_voter::RemoveRaftVoterRequest => remove_raft_voter::RemoveRaftVoterResponse, error_message;
    list_config_resources::ListConfigResourcesRequest => list_config_resources::ListConfigResourcesResponse;
    list_reassignments::ListPartitionReassignmentsRequest => list_reassignments::ListPartitionReassignmentsResponse,
        error_message;
    unregister_broker::UnregisterBrokerRequest => unregister_broker::UnregisterBrokerResponse, error_message;
    update_features::UpdateFeaturesRequest => update_features::UpdateFeaturesResponse, error_message;
}

impl Denied for create_acls::CreateAclsRequest {
    fn denied(self, error: ErrorCode) -> Self::Response {
        let result = create_acls::AclCreationResult {
            error_code: error.code(),
            error_message: message(),
        };
        create_acls::CreateAclsResponse {
            results: vec![result; self.creations.len()],
            ..Default::default()
        }
    }
}

impl Denied for delete_acls::DeleteAclsRequest {
    fn denied(self, error: ErrorCode) -> Self::Response {
        let result = delete_acls::DeleteAclsFilterResult {
            error_code: error.code(),
            error_message: message(),
            matching_acls: Vec::new(),
        };
        delete_acls::DeleteAclsResponse {
            filter_results: vec![result; self.filters.len()],
            ..Default::default()
        }
    }
}

impl Denied for alter_client_quotas::AlterClientQuotasRequest {
    fn denied(self, error: ErrorCode) -> Self::Response {
        let entries = self.entries.into_iter();
        let entries = entries.map(|entry| alter_client_quotas::EntryDataResponse {
            error_code: error.code(),
            error_message: message(),
            entity: entry.entity,
        });
        alter_client_quotas::AlterClientQuotasResponse {
            entries: entries.collect(),
            ..Default::default()
        }
    }
}

impl Denied for describe_scram::DescribeUserScramCredentialsRequest {
    fn denied(self, error: ErrorCode) -> Self::Response {
        let result = describe_scram::DescribeUserScramCredentialsResult {
            error_code: error.code(),
            error_message: message(),
            ..Default::default()
        };
        describe_scram::DescribeUserScramCredentialsResponse {
            error_code: error.code(),
            error_message: message(),
            results: vec![result; self.users.map_or(0, |users| users.len())],
            ..Default::default()
        }
    }
}

impl Denied for alter_scram::AlterUserScramCredentialsRequest {
    fn denied(self, error: ErrorCode) -> Self::Response {
        let deleted = self.deletions.into_iter().map(|it| it.name);
        let set = self.upsertions.into_iter().map(|it| it.name);
        let users: BTreeSet<String> = deleted.chain(set).collect();
        let results = users.into_iter();
        let results = results.map(|user| alter_scram::AlterUserScramCredentialsResult {
            user,
            error_code: error.code(),
            error_message: message(),
        });
        alter_scram::AlterUserScramCredentialsResponse {
            results: results.collect(),
            ..Default::default()
        }
    }
}

impl Denied for elect_leaders::ElectLeadersRequest {
    fn denied(self, error: ErrorCode) -> Self::Response {
        let partition = |partition_id| elect_leaders::PartitionResult {
            partition_id,
            error_code: error.code(),
            error_message: message(),
        };
        let topics = self.topic_partitions.into_iter().flatten();
        let topics = topics.map(|topic| elect_leaders::ReplicaElectionResult {
            topic: topic.topic,
            partition_result: topic.partitions.into_iter().map(partition).collect(),
        });
        elect_leaders::ElectLeadersResponse {
            error_code: error.code(),
            replica_election_results: topics.collect(),
            ..Default::default()
        }
    }
}

impl Denied for alter_reassignments::AlterPartitionReassignmentsRequest {
    fn denied(self, error: ErrorCode) -> Self::Response {
        let topics = self.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter();
            let partitions =
                partitions.map(|it| alter_reassignments::ReassignablePartitionResponse {
                    partition_index: it.partition_index,
                    error_code: error.code(),
                    error_message: message(),
                });
            alter_reassignments::ReassignableTopicResponse {
                partitions: partitions.collect(),
                name: topic.name,
            }
        });
        alter_reassignments::AlterPartitionReassignmentsResponse {
            error_code: error.code(),
            error_message: message(),
            responses: topics.collect(),
            ..Default::default()
        }
    }
}

impl Denied for alter_replica_log_dirs::AlterReplicaLogDirsRequest {
    fn denied(self, error: ErrorCode) -> Self::Response {
        let partition =
            |partition_index| alter_replica_log_dirs::AlterReplicaLogDirPartitionResult {
                partition_index,
                error_code: error.code(),
            };
        let topics = self.dirs.into_iter().flat_map(|dir| dir.topics);
        let topics = topics.map(
            |topic| alter_replica_log_dirs::AlterReplicaLogDirTopicResult {
                topic_name: topic.name,
                partitions: topic.partitions.into_iter().map(partition).collect(),
            },
        );
        alter_replica_log_dirs::AlterReplicaLogDirsResponse {
            results: topics.collect(),
            ..Default::default()
        }
    }
}
