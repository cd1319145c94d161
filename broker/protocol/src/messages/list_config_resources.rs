//! ListConfigResources (74): lists the resources that have their own configs (KIP-714, KIP-1142).

use crate::message::message;

message! {
    /// A ListConfigResources request.
    ListConfigResourcesRequest (ListConfigResources) {
        /// The resource types to list, with the same codes as in DescribeConfigs; empty for all.
        /// Version 0 lacks this field and lists only client metrics resources.
        resource_types: Vec<i8> [1..],
    }

    /// A ListConfigResources response.
    ListConfigResourcesResponse (ListConfigResources) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The resources.
        config_resources: Vec<ConfigResource> [0..],
    }

    /// One resource.
    ConfigResource {
        /// The resource name.
        resource_name: String [0..],
        /// The resource type, with the same codes as in DescribeConfigs. Version 0 lacks this
        /// field, so it defaults to 16 (client metrics).
        resource_type: i8 [1..] = 16,
    }
}
