//! UpdateFeatures (57): changes the cluster's finalized feature levels (KIP-584, KIP-778).

use crate::message::message;

message! {
    /// An UpdateFeatures request.
    UpdateFeaturesRequest (UpdateFeatures) {
        /// The request timeout, in milliseconds.
        timeout_ms: i32 [0..] = 60_000,
        /// The updates for each feature.
        feature_updates: Vec<FeatureUpdateKey> [0..],
        /// Whether to validate the request without applying it.
        validate_only: bool [1..],
    }

    /// One feature.
    FeatureUpdateKey {
        /// The feature name.
        feature: String [0..],
        /// The new level. A value below 1 removes the feature.
        max_version_level: i16 [0..],
        /// Whether the level may be lowered.
        allow_downgrade: bool [..=0],
        /// The upgrade type: 1 upgrade, 2 safe (lossless) downgrade, 3 unsafe downgrade.
        upgrade_type: i8 [1..] = 1,
    }

    /// An UpdateFeatures response.
    UpdateFeaturesResponse (UpdateFeatures) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The top-level error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
        /// The results for each feature. From version 2 this field is absent, because either all
        /// updates are applied or none.
        results: Vec<UpdatableFeatureResult> [..=1],
    }

    /// The result for one feature.
    UpdatableFeatureResult {
        /// The feature name.
        feature: String [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
    }
}
