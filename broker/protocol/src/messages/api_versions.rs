//! ApiVersions (18): lists the API versions that a broker supports. Clients send it first.

use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::api_key::ApiKey;
use crate::message::{Message, message};
use crate::wire::{Decoder, WireError};

/// Decodes a request, rejecting trailing bytes. Invalid UTF-8 in its strings is replaced, so that
/// the handler can validate them and report an error in the response.
pub fn decode_request(version: i16, body: Bytes) -> Result<ApiVersionsRequest, WireError> {
    let mut input = Decoder::new(body);
    input.set_lossy_utf8(true);
    let request = ApiVersionsRequest::decode(version, &mut input)?;
    input.finish().map(|()| request)
}

message! {
    /// An ApiVersions request.
    ApiVersionsRequest (ApiVersions) {
        /// The name of the client software (KIP-511).
        client_software_name: String [3..],
        /// The version of the client software.
        client_software_version: String [3..],
        /// The cluster that the client means to reach; null if unknown (KIP-1242).
        cluster_id: Option<String> [5..],
        /// The broker that the client means to reach; −1 if unknown.
        node_id: i32 [5..] = -1,
    }

    /// An ApiVersions response.
    ApiVersionsResponse (ApiVersions) {
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The supported versions of each API.
        api_keys: Vec<ApiVersion> [0..],
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [1..],
        /// The features that this broker supports (KIP-584).
        supported_features: Vec<SupportedFeatureKey> [3..] tag 0,
        /// Increases with every change to the finalized features; −1 if they are unknown.
        finalized_features_epoch: i64 [3..] tag 1 = -1,
        /// The cluster's finalized features.
        finalized_features: Vec<FinalizedFeatureKey> [3..] tag 2,
        /// Whether the controller is ready to migrate the metadata of a ZooKeeper-based cluster
        /// (KIP-866).
        zk_migration_ready: bool [3..] tag 3,
    }

    /// The versions of one API.
    ApiVersion {
        /// The API key.
        api_key: i16 [0..],
        /// The lowest version.
        min_version: i16 [0..],
        /// The highest version.
        max_version: i16 [0..],
    }

    /// The levels of one feature that this broker supports.
    SupportedFeatureKey {
        /// The feature name.
        name: String [3..],
        /// The lowest level.
        min_version: i16 [3..],
        /// The highest level.
        max_version: i16 [3..],
    }

    /// The finalized level of one feature.
    FinalizedFeatureKey {
        /// The feature name.
        name: String [3..],
        /// The highest finalized level.
        max_version_level: i16 [3..],
        /// The lowest finalized level.
        min_version_level: i16 [3..],
    }
}

impl ApiVersion {
    /// Returns the entry for `api` with its advertised versions.
    pub fn advertise(api: ApiKey) -> Self {
        Self::of(api, &api.advertised())
    }

    /// Returns the entry for `api` with the given versions.
    pub fn of(api: ApiKey, versions: &RangeInclusive<i16>) -> Self {
        Self {
            api_key: api.key(),
            min_version: *versions.start(),
            max_version: *versions.end(),
        }
    }
}
