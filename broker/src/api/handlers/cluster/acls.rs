//! DescribeAcls, CreateAcls and DeleteAcls (APIs 29 to 31). There is no authorizer, so all return
//! SECURITY_DISABLED.

use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::create_acls::{
    AclCreationResult, CreateAclsRequest, CreateAclsResponse,
};
use kuorum_protocol::messages::delete_acls::{
    DeleteAclsFilterResult, DeleteAclsRequest, DeleteAclsResponse,
};
use kuorum_protocol::messages::describe_acls::{DescribeAclsRequest, DescribeAclsResponse};

use crate::api::context::Context;

const WHY: &str = "no authorizer is configured on the broker";

/// Returns SECURITY_DISABLED.
pub async fn describe_acls(
    _cx: &Context,
    _request: DescribeAclsRequest,
    _version: i16,
) -> DescribeAclsResponse {
    DescribeAclsResponse {
        error_code: ErrorCode::SecurityDisabled.code(),
        error_message: Some(WHY.to_owned()),
        ..Default::default()
    }
}

/// Returns SECURITY_DISABLED for each ACL.
pub async fn create_acls(
    _cx: &Context,
    request: CreateAclsRequest,
    _version: i16,
) -> CreateAclsResponse {
    let refused = AclCreationResult {
        error_code: ErrorCode::SecurityDisabled.code(),
        error_message: Some(WHY.to_owned()),
    };
    CreateAclsResponse {
        results: vec![refused; request.creations.len()],
        ..Default::default()
    }
}

/// Returns SECURITY_DISABLED for each filter.
pub async fn delete_acls(
    _cx: &Context,
    request: DeleteAclsRequest,
    _version: i16,
) -> DeleteAclsResponse {
    let refused = DeleteAclsFilterResult {
        error_code: ErrorCode::SecurityDisabled.code(),
        error_message: Some(WHY.to_owned()),
        ..Default::default()
    };
    DeleteAclsResponse {
        filter_results: vec![refused; request.filters.len()],
        ..Default::default()
    }
}
