//! DeleteAcls (31): deletes ACLs.

use crate::message::message;

message! {
    /// A DeleteAcls request.
    DeleteAclsRequest (DeleteAcls) {
        /// The filters. ACLs that match any of them are deleted.
        filters: Vec<DeleteAclsFilter> [0..],
    }

    /// One filter.
    DeleteAclsFilter {
        /// The resource type.
        resource_type_filter: i8 [0..],
        /// The resource name to match; null for any.
        resource_name_filter: Option<String> [0..],
        /// The resource pattern type that an ACL must have, as Kafka's numeric code. The default,
        /// 3, selects ACLs for an exact (literal) resource name.
        pattern_type_filter: i8 [1..] = 3,
        /// The principal to match; null for any.
        principal_filter: Option<String> [0..],
        /// The host to match; null for any.
        host_filter: Option<String> [0..],
        /// The ACL operation to match, such as read or write, as Kafka's numeric code.
        operation: i8 [0..],
        /// The permission type: allow or deny.
        permission_type: i8 [0..],
    }

    /// A DeleteAcls response.
    DeleteAclsResponse (DeleteAcls) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The results for each filter, in request order.
        filter_results: Vec<DeleteAclsFilterResult> [0..],
    }

    /// The result for one filter.
    DeleteAclsFilterResult {
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
        /// The ACLs that matched.
        matching_acls: Vec<DeleteAclsMatchingAcl> [0..],
    }

    /// One ACL that matched.
    DeleteAclsMatchingAcl {
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
        /// The resource type.
        resource_type: i8 [0..],
        /// The resource name.
        resource_name: String [0..],
        /// The resource pattern type; 3 means literal.
        pattern_type: i8 [1..] = 3,
        /// The principal.
        principal: String [0..],
        /// The client host.
        host: String [0..],
        /// The operation.
        operation: i8 [0..],
        /// The permission type: allow or deny.
        permission_type: i8 [0..],
    }
}
