//! CreateAcls (30): creates ACLs.

use crate::message::message;

message! {
    /// A CreateAcls request.
    CreateAclsRequest (CreateAcls) {
        /// The ACLs to create.
        creations: Vec<AclCreation> [0..],
    }

    /// One ACL.
    AclCreation {
        /// The resource type.
        resource_type: i8 [0..],
        /// The resource name.
        resource_name: String [0..],
        /// The resource pattern type; 3 means literal.
        resource_pattern_type: i8 [1..] = 3,
        /// The principal.
        principal: String [0..],
        /// The client host.
        host: String [0..],
        /// The operation.
        operation: i8 [0..],
        /// The permission type: allow or deny.
        permission_type: i8 [0..],
    }

    /// A CreateAcls response.
    CreateAclsResponse (CreateAcls) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The results for each ACL, in request order.
        results: Vec<AclCreationResult> [0..],
    }

    /// The result for one ACL.
    AclCreationResult {
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
    }
}
