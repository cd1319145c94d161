//! Fetches each consumer group's lag, and whether the group is stuck, from the admin API, because
//! brokers do not expose these through the Kafka protocol.
//!
//! Requests have a short timeout. A response is rejected if it comes from a different cluster than
//! the brokers that the command is using.

use std::collections::BTreeMap;

use kuorum_admin_api::{Group, GroupDetail, GroupPage, Quorum};

use crate::Global;
use crate::admin::{Admin, percent_encoded};
use crate::failure::Failure;

/// Timeout for the admin API, in seconds.
const TIMEOUT_SECONDS: u64 = 3;

/// A result and the id of the cluster that returned it.
pub(super) struct Found<T> {
    cluster_id: String,
    found: T,
}

impl<T> Found<T> {
    /// Returns the admin API's result, or an error if the admin API belongs to a different cluster
    /// than the brokers, whose cluster id is `cluster_id`.
    pub(super) fn of(self, cluster_id: Option<String>) -> Result<T, Failure> {
        match cluster_id {
            Some(id) if id != self.cluster_id => Err(Failure::usage(format!(
                "--admin or KUORUM_ADMIN names controllers of another cluster ({}) than that of the brokers ({id})",
                self.cluster_id
            ))),
            _ => Ok(self.found),
        }
    }
}

async fn fetch(global: &Global) -> Result<(Admin, String), Failure> {
    let admin = Admin::new(&Global {
        timeout: Some(TIMEOUT_SECONDS.min(global.timeout().as_secs())),
        ..global.clone()
    })?;
    let quorum: Quorum = admin.get_now("/quorum").await?;
    Ok((admin, quorum.cluster_id))
}

/// Fetches all groups from the admin API, by name.
pub(super) async fn all(global: &Global) -> Result<Found<BTreeMap<String, Group>>, Failure> {
    let (admin, cluster_id) = fetch(global).await?;
    let mut found = BTreeMap::new();
    let mut path = "/groups".to_owned();
    loop {
        let page: GroupPage = admin.get_now(&path).await?;
        found.extend(
            page.items
                .into_iter()
                .map(|group| (group.name.clone(), group)),
        );
        match page.next_page_token {
            Some(token) => path = format!("/groups?page_token={}", percent_encoded(&token)),
            None => return Ok(Found { cluster_id, found }),
        }
    }
}

/// Fetches one group from the admin API.
pub(super) async fn one(global: &Global, group: &str) -> Result<Found<GroupDetail>, Failure> {
    let (admin, cluster_id) = fetch(global).await?;
    let path = format!("/groups/{}", percent_encoded(group));
    let detail: GroupDetail = admin.get_now(&path).await?;
    Ok(Found {
        cluster_id,
        found: detail,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_groups_of_another_cluster_are_ignored() {
        for (asked, is_believed) in [(Some("a"), true), (None, true), (Some("b"), false)] {
            let found = Found {
                cluster_id: "a".to_owned(),
                found: (),
            };
            let found = found.of(asked.map(str::to_owned));
            assert_eq!(found.is_ok(), is_believed, "{asked:?}");
        }
    }
}
