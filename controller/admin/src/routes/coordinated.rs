//! Requests to the coordinators of groups and transactions. A list is gathered from all
//! coordinators, and names the brokers that did not respond.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kuorum_admin_api::{MAX_PAGE_SIZE, Page, PageQuery};
use kuorum_controller_core::broker_client::Coordinated;
use kuorum_metadata::MetadataImage;
use kuorum_metadata::rpc::RpcError;
use kuorum_metadata::rpc::internal::ListQuery;
use kuorum_protocol::error_code::ErrorCode;

use crate::Admin;
use crate::http::pagination::{after, page};
use crate::http::problem::{ApiError, ProblemCode};

/// How long a request is retried while its coordinator moves or loads.
const MOVE_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// Runs `request` with the current metadata, and retries while the coordinator moves or loads.
///
/// Controllers and brokers apply a change of leader at different times, so after every election
/// the broker that this controller picks can refuse for a moment.
pub(crate) async fn call<T, F: Future<Output = Result<T, RpcError>>>(
    admin: &Admin,
    request: impl Fn(Arc<MetadataImage>) -> F,
) -> Result<T, RpcError> {
    let deadline = admin.clock.now().monotonic + MOVE_TIMEOUT;
    loop {
        match request(admin.quorum.image()).await {
            Err(error) if is_moving(&error) && admin.clock.now().monotonic < deadline => {}
            result => return result,
        }
        admin.clock.sleep(RETRY_BACKOFF).await;
    }
}

fn is_moving(error: &RpcError) -> bool {
    matches!(
        ErrorCode::from(error.code),
        ErrorCode::NotCoordinator | ErrorCode::CoordinatorLoadInProgress
    )
}

/// A page of groups or transactions. It also lists the brokers and coordinator partitions that
/// could not be queried, because their items may be missing from the page.
pub(crate) struct Listed<T> {
    pub page: Page<T>,
    pub unreachable_brokers: Vec<i32>,
    pub missing_partitions: Vec<i32>,
}

/// Returns one page of groups or transactions. `name` identifies the list in page tokens. `filter`
/// is sent to the brokers, and `wanted`, if given, further filters their results here.
pub(crate) async fn list<T: Coordinated>(
    admin: &Admin,
    requested: &PageQuery,
    name: &str,
    filter: ListQuery,
    wanted: Option<impl Fn(&T) -> bool>,
) -> Result<Listed<T>, ApiError> {
    // Validate the token and page size before querying brokers.
    let after = after(requested, name)?.unwrap_or_default();
    let size = requested.page_size.unwrap_or(MAX_PAGE_SIZE);
    // Fetch one extra item to detect whether there is a next page.
    let batch_size = match wanted {
        Some(_) => MAX_PAGE_SIZE + 1,
        None => size + 1,
    };
    let image = admin.quorum.image();
    let (mut found, mut unreachable, mut missing) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    let mut query = ListQuery {
        after,
        limit: Some(batch_size),
        ..filter
    };
    loop {
        let merged = admin.broker_client.coordinated::<T>(&image, &query).await;
        unreachable.extend(merged.unreachable);
        missing.extend(merged.missing);
        let is_all = merged.items.len() < batch_size;
        // Use only the first `batch_size` names of the merged, sorted list. Each broker returned at
        // most that many, so beyond that point the list may lack names that a broker has not sent
        // yet.
        for (name, item) in merged.items.into_iter().take(batch_size) {
            query.after = name;
            if wanted.as_ref().is_none_or(|wanted| wanted(&item)) {
                found.push(item);
            }
        }
        if is_all || found.len() > size {
            break;
        }
    }
    Ok(Listed {
        page: page(requested, name, found.into_iter(), |item| {
            item.name().to_owned()
        })?,
        unreachable_brokers: unreachable.iter().map(|broker| broker.0).collect(),
        missing_partitions: missing.into_iter().collect(),
    })
}

/// Looks up the requested group or transaction state in `states`, ignoring case, and returns it as
/// Kafka spells it.
pub(crate) fn state(
    requested: &str,
    states: &'static [&'static str],
) -> Result<&'static str, ApiError> {
    let mut known = states.iter();
    let found = known.find(|state| state.eq_ignore_ascii_case(requested));
    found.copied().ok_or_else(|| {
        let detail = format!("state is one of {}, not {requested:?}", states.join(", "));
        ApiError::new(ProblemCode::InvalidQuery, detail)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_has_kafkas_name() {
        let states = &["Empty", "PreparingRebalance"];
        assert_eq!(
            state("preparingrebalance", states).ok(),
            Some("PreparingRebalance")
        );
        assert!(state("stabel", states).is_err());
    }
}
