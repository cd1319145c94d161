//! Detects admin addresses that belong to different quorums, which no single controller can see.

use std::time::Duration;

use futures_util::future::join_all;
use kuorum_admin_api::{BASE_PATH, HealthReason, Quorum};
use kuorum_metadata::health::HealthCode;
use reqwest::Method;

use super::{Admin, read};

/// Long enough for a controller that itself waits for a silent voter.
const TIMEOUT: Duration = Duration::from_secs(2);

impl Admin {
    /// Asks every address for its voters, and returns a problem if two have none in common.
    pub(crate) async fn two_quorums(&self) -> Option<HealthReason> {
        if self.addresses.len() < 2 {
            return None;
        }
        let requests = self.addresses.iter().map(|address| async move {
            let url = format!("{address}{BASE_PATH}/quorum");
            let request = self.http.request(Method::GET, &url).await.ok()?;
            let response = request.timeout(TIMEOUT).send().await.ok()?;
            let quorum: Quorum = read(response).await.ok()?;
            let voters = quorum.voters.into_iter().map(|it| (it.id, it.directory_id));
            Some((address.as_str(), voters.collect()))
        });
        compare(join_all(requests).await.into_iter().flatten().collect())
    }
}

/// Compares the voters, by node and directory id, that each address knows.
fn compare(mut views: Vec<(&str, Vec<(u64, String)>)>) -> Option<HealthReason> {
    views.retain(|(_, voters)| !voters.is_empty());
    let (_, first) = views.first()?;
    views
        .iter()
        .find(|(_, voters)| !voters.iter().any(|it| first.contains(it)))?;
    let sample = views.iter().map(|(address, voters)| {
        let ids: Vec<String> = voters.iter().map(|(id, _)| id.to_string()).collect();
        format!("{address} (voters {})", ids.join(" "))
    });
    let code = HealthCode::TwoQuorums.definition();
    Some(HealthReason {
        code: code.name.to_owned(),
        count: views.len(),
        sample: sample.collect(),
        cause: code.meaning.to_owned(),
        cure: code.remedy.to_owned(),
        severity: Some(code.severity.name().to_owned()),
        fault: Some(code.fault.name().to_owned()),
        caused_by: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_without_a_common_voter_belong_to_two_quorums() {
        // Each letter is the directory of one voter.
        for (views, is_split) in [
            (["abc", "abc", "abc"], false),
            (["ab", "abc", "abc"], false),
            (["", "abc", "abc"], false),
            (["x", "abc", "abc"], true),
            (["abc", "abc", "x"], true),
        ] {
            let voters = |view: &str| (1..).zip(view.chars().map(String::from)).collect();
            let found = compare(views.map(|view| ("address", voters(view))).into());
            assert_eq!(found.is_some(), is_split, "{views:?}");
        }
    }
}
