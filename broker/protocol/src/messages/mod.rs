//! Request and response messages, one file per API, listed in API key order.
//!
//! Struct and field names follow Kafka's schemas, and fields have plain types. Where the request
//! and the response of an API share a struct name, the response's struct has the suffix `Response`.
//! Fields with tags from 19317 on are Kuorum's own.

use bytes::Bytes;

use crate::api_key::ApiKey;
use crate::frame::decode_body;
use crate::message::{Message, RequestMessage};
use crate::wire::{Encoder, WireError};

#[cfg(test)]
pub(crate) mod sample;
#[cfg(test)]
mod tests;

macro_rules! apis {
    ($($api:ident: $module:ident::{$request:ident, $response:ident},)+) => {
        $(pub mod $module;)+

        /// Any request that this crate can decode.
        #[derive(Clone, Debug, PartialEq)]
        pub enum Request {
            $(
                #[doc = concat!("A `", stringify!($request), "`.")]
                $api($module::$request),
            )+
        }

        impl Request {
            #[allow(unreachable_patterns)] // Arms with custom decoding precede the generated ones.
            /// Decodes a request body. Trailing bytes are an error, except those that
            /// librdkafka sends.
            pub fn decode(api: ApiKey, version: i16, body: Bytes) -> Result<Self, WireError> {
                match api {
                    ApiKey::Metadata => metadata::decode_request(version, body).map(Self::Metadata),
                    ApiKey::ApiVersions => {
                        api_versions::decode_request(version, body).map(Self::ApiVersions)
                    }
                    ApiKey::AlterUserScramCredentials => {
                        decode_with_repeated_tags(version, &body).map(Self::AlterUserScramCredentials)
                    }
                    $(ApiKey::$api => decode_body(version, body).map(Self::$api),)+
                }
            }

            /// Encodes the body. Fails in the same cases as `Message::encode`.
            pub fn encode(&self, version: i16, out: &mut Encoder) -> Result<(), WireError> {
                match self {
                    $(Self::$api(message) => message.encode(version, out),)+
                }
            }

            /// Returns the request's API key.
            pub fn api(&self) -> ApiKey {
                match self {
                    $(Self::$api(_) => ApiKey::$api,)+
                }
            }
        }

        /// Any response that this crate can decode.
        #[derive(Clone, Debug, PartialEq)]
        pub enum Response {
            $(
                #[doc = concat!("A `", stringify!($response), "`.")]
                $api($module::$response),
            )+
        }

        impl Response {
            /// Decodes a response body. Trailing bytes are an error.
            pub fn decode(api: ApiKey, version: i16, body: Bytes) -> Result<Self, WireError> {
                match api {
                    $(ApiKey::$api => decode_body(version, body).map(Self::$api),)+
                }
            }

            /// Encodes the body. Fails in the same cases as `Message::encode`.
            pub fn encode(&self, version: i16, out: &mut Encoder) -> Result<(), WireError> {
                match self {
                    $(Self::$api(message) => message.encode(version, out),)+
                }
            }

            /// Returns how long the client is throttled, or 0 if the API has no such field.
            pub fn throttle_time_ms(&self) -> i32 {
                match self {
                    $(Self::$api(message) => message.throttle_time_ms(),)+
                }
            }

            /// Sets how long the client is throttled. Does nothing if the API has no such field.
            pub fn set_throttle_time_ms(&mut self, ms: i32) {
                match self {
                    $(Self::$api(message) => message.set_throttle_time_ms(ms),)+
                }
            }

            /// Returns the response's API key.
            pub fn api(&self) -> ApiKey {
                match self {
                    $(Self::$api(_) => ApiKey::$api,)+
                }
            }
        }

        $(
            impl RequestMessage for $module::$request {
                type Response = $module::$response;
            }
        )+

        /// Calls `visitor` with every message type and its counterpart in the `kafka_protocol`
        /// crate.
        #[cfg(test)]
        pub(crate) fn for_every_message(visitor: &mut impl tests::Visitor) {
            use kafka_protocol::messages as theirs;
            $(
                visitor.visit::<$module::$request, theirs::$request>(stringify!($request));
                visitor.visit::<$module::$response, theirs::$response>(stringify!($response));
            )+
        }
    };
}

apis! {
    Produce: produce::{ProduceRequest, ProduceResponse},
    Fetch: fetch::{FetchRequest, FetchResponse},
    ListOffsets: list_offsets::{ListOffsetsRequest, ListOffsetsResponse},
    Metadata: metadata::{MetadataRequest, MetadataResponse},
    OffsetCommit: offset_commit::{OffsetCommitRequest, OffsetCommitResponse},
    OffsetFetch: offset_fetch::{OffsetFetchRequest, OffsetFetchResponse},
    FindCoordinator: find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse},
    JoinGroup: join_group::{JoinGroupRequest, JoinGroupResponse},
    Heartbeat: heartbeat::{HeartbeatRequest, HeartbeatResponse},
    LeaveGroup: leave_group::{LeaveGroupRequest, LeaveGroupResponse},
    SyncGroup: sync_group::{SyncGroupRequest, SyncGroupResponse},
    DescribeGroups: describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse},
    ListGroups: list_groups::{ListGroupsRequest, ListGroupsResponse},
    SaslHandshake: sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse},
    ApiVersions: api_versions::{ApiVersionsRequest, ApiVersionsResponse},
    CreateTopics: create_topics::{CreateTopicsRequest, CreateTopicsResponse},
    DeleteTopics: delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse},
    DeleteRecords: delete_records::{DeleteRecordsRequest, DeleteRecordsResponse},
    InitProducerId: init_producer_id::{InitProducerIdRequest, InitProducerIdResponse},
    OffsetForLeaderEpoch: offset_for_leader_epoch::{
        OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse
    },
    AddPartitionsToTxn: add_partitions_to_txn::{
        AddPartitionsToTxnRequest, AddPartitionsToTxnResponse
    },
    AddOffsetsToTxn: add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse},
    EndTxn: end_txn::{EndTxnRequest, EndTxnResponse},
    WriteTxnMarkers: write_txn_markers::{WriteTxnMarkersRequest, WriteTxnMarkersResponse},
    TxnOffsetCommit: txn_offset_commit::{TxnOffsetCommitRequest, TxnOffsetCommitResponse},
    DescribeAcls: describe_acls::{DescribeAclsRequest, DescribeAclsResponse},
    CreateAcls: create_acls::{CreateAclsRequest, CreateAclsResponse},
    DeleteAcls: delete_acls::{DeleteAclsRequest, DeleteAclsResponse},
    DescribeConfigs: describe_configs::{DescribeConfigsRequest, DescribeConfigsResponse},
    AlterConfigs: alter_configs::{AlterConfigsRequest, AlterConfigsResponse},
    AlterReplicaLogDirs: alter_replica_log_dirs::{
        AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse
    },
    DescribeLogDirs: describe_log_dirs::{DescribeLogDirsRequest, DescribeLogDirsResponse},
    SaslAuthenticate: sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse},
    CreatePartitions: create_partitions::{CreatePartitionsRequest, CreatePartitionsResponse},
    CreateDelegationToken: create_delegation_token::{
        CreateDelegationTokenRequest, CreateDelegationTokenResponse
    },
    RenewDelegationToken: renew_delegation_token::{
        RenewDelegationTokenRequest, RenewDelegationTokenResponse
    },
    ExpireDelegationToken: expire_delegation_token::{
        ExpireDelegationTokenRequest, ExpireDelegationTokenResponse
    },
    DescribeDelegationToken: describe_delegation_token::{
        DescribeDelegationTokenRequest, DescribeDelegationTokenResponse
    },
    DeleteGroups: delete_groups::{DeleteGroupsRequest, DeleteGroupsResponse},
    ElectLeaders: elect_leaders::{ElectLeadersRequest, ElectLeadersResponse},
    IncrementalAlterConfigs: incremental_alter_configs::{
        IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse
    },
    AlterPartitionReassignments: alter_partition_reassignments::{
        AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse
    },
    ListPartitionReassignments: list_partition_reassignments::{
        ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse
    },
    OffsetDelete: offset_delete::{OffsetDeleteRequest, OffsetDeleteResponse},
    DescribeClientQuotas: describe_client_quotas::{
        DescribeClientQuotasRequest, DescribeClientQuotasResponse
    },
    AlterClientQuotas: alter_client_quotas::{AlterClientQuotasRequest, AlterClientQuotasResponse},
    DescribeUserScramCredentials: describe_user_scram_credentials::{
        DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse
    },
    AlterUserScramCredentials: alter_user_scram_credentials::{
        AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse
    },
    DescribeQuorum: describe_quorum::{DescribeQuorumRequest, DescribeQuorumResponse},
    UpdateFeatures: update_features::{UpdateFeaturesRequest, UpdateFeaturesResponse},
    DescribeCluster: describe_cluster::{DescribeClusterRequest, DescribeClusterResponse},
    DescribeProducers: describe_producers::{DescribeProducersRequest, DescribeProducersResponse},
    UnregisterBroker: unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse},
    DescribeTransactions: describe_transactions::{
        DescribeTransactionsRequest, DescribeTransactionsResponse
    },
    ListTransactions: list_transactions::{ListTransactionsRequest, ListTransactionsResponse},
    ConsumerGroupHeartbeat: consumer_group_heartbeat::{
        ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse
    },
    ConsumerGroupDescribe: consumer_group_describe::{
        ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse
    },
    ListConfigResources: list_config_resources::{
        ListConfigResourcesRequest, ListConfigResourcesResponse
    },
    DescribeTopicPartitions: describe_topic_partitions::{
        DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse
    },
    ShareGroupHeartbeat: share_group_heartbeat::{
        ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse
    },
    ShareGroupDescribe: share_group_describe::{
        ShareGroupDescribeRequest, ShareGroupDescribeResponse
    },
    ShareFetch: share_fetch::{ShareFetchRequest, ShareFetchResponse},
    ShareAcknowledge: share_acknowledge::{ShareAcknowledgeRequest, ShareAcknowledgeResponse},
    AddRaftVoter: add_raft_voter::{AddRaftVoterRequest, AddRaftVoterResponse},
    RemoveRaftVoter: remove_raft_voter::{RemoveRaftVoterRequest, RemoveRaftVoterResponse},
    InitializeShareGroupState: initialize_share_group_state::{
        InitializeShareGroupStateRequest, InitializeShareGroupStateResponse
    },
    ReadShareGroupState: read_share_group_state::{
        ReadShareGroupStateRequest, ReadShareGroupStateResponse
    },
    WriteShareGroupState: write_share_group_state::{
        WriteShareGroupStateRequest, WriteShareGroupStateResponse
    },
    DeleteShareGroupState: delete_share_group_state::{
        DeleteShareGroupStateRequest, DeleteShareGroupStateResponse
    },
    ReadShareGroupStateSummary: read_share_group_state_summary::{
        ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse
    },
    StreamsGroupHeartbeat: streams_group_heartbeat::{
        StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse
    },
    StreamsGroupDescribe: streams_group_describe::{
        StreamsGroupDescribeRequest, StreamsGroupDescribeResponse
    },
    DescribeShareGroupOffsets: describe_share_group_offsets::{
        DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse
    },
    AlterShareGroupOffsets: alter_share_group_offsets::{
        AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse
    },
    DeleteShareGroupOffsets: delete_share_group_offsets::{
        DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse
    },
}

/// Decodes a request, tolerating one trailing byte. In some requests librdkafka writes the final,
/// empty list of tagged fields twice, which adds one byte. Kafka ignores that byte too.
fn decode_with_repeated_tags<M: Message>(version: i16, body: &Bytes) -> Result<M, WireError> {
    match decode_body(version, body.clone()) {
        Err(WireError::TrailingBytes(1)) => decode_body(version, body.slice(..body.len() - 1)),
        result => result,
    }
}
