//! DescribeClientQuotas and AlterClientQuotas (APIs 48 and 49). Quotas are not enforced, so none
//! exists and none can be set.

use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, EntryData, EntryDataResponse,
};
use kuorum_protocol::messages::describe_client_quotas::{
    DescribeClientQuotasRequest, DescribeClientQuotasResponse,
};

use crate::api::context::Context;

/// Lists no quotas, whatever the filter.
pub async fn describe_client_quotas(
    _cx: &Context,
    _request: DescribeClientQuotasRequest,
    _version: i16,
) -> DescribeClientQuotasResponse {
    DescribeClientQuotasResponse {
        error_message: Some(String::new()),
        entries: Some(Vec::new()),
        ..Default::default()
    }
}

/// Refuses to set a quota. Removing one that does not exist succeeds, as in Kafka.
pub async fn alter_client_quotas(
    _cx: &Context,
    request: AlterClientQuotasRequest,
    _version: i16,
) -> AlterClientQuotasResponse {
    let result = |entry: EntryData| {
        let set = entry.ops.iter().find(|op| !op.remove);
        let error = set.map_or(ErrorCode::None, |_| ErrorCode::InvalidRequest);
        EntryDataResponse {
            error_code: error.code(),
            error_message: set.map(|_| "client quotas are not supported".to_owned()),
            entity: entry.entity,
        }
    };
    AlterClientQuotasResponse {
        entries: request.entries.into_iter().map(result).collect(),
        ..Default::default()
    }
}
