//! Reports listeners that are at their connection limit, or let nobody log in.

use std::collections::BTreeSet;

use kuorum_metadata::health::HealthCode;
use kuorum_metadata::rpc::internal::ListenerReport;
use kuorum_protocol::BrokerId;

use super::Context;
use super::finding::{Finding, Item};

/// Fewer refusals may be one person's typing errors.
const MIN_REFUSALS: u64 = 5;

pub(super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    let listeners = cx.brokers.each(|report| &report.listeners);
    let listeners = Vec::from_iter(listeners.map(|(broker, report)| (broker, report.clone())));
    let refusing = listeners.iter().filter_map(|(broker, listener)| {
        let (code, why) = login_problem(listener, &listeners)?;
        Some((
            code,
            Item::broker(*broker).detail(format!("{} ({why})", listener.name)),
        ))
    });
    let (stores, others): (Vec<_>, Vec<_>) =
        refusing.partition(|(code, _)| *code == HealthCode::TrustStoreUnusable);
    vec![
        finding(&listeners),
        Finding::new(
            HealthCode::TrustStoreUnusable,
            stores.into_iter().map(|(_, item)| item),
        ),
        Finding::new(
            HealthCode::LoginsFailing,
            others.into_iter().map(|(_, item)| item),
        ),
    ]
}

/// Returns why clients cannot log in to `listener`, which is one of `all` in the cluster.
pub(crate) fn login_problem(
    listener: &ListenerReport,
    all: &[(BrokerId, ListenerReport)],
) -> Option<(HealthCode, String)> {
    if let Some(issuer) = &listener.unusable_issuer {
        let why = format!("{issuer} has issued a client's certificate, but is not an authority");
        return Some((HealthCode::TrustStoreUnusable, why));
    }
    if listener.logins != Some(0) {
        return None;
    }
    // A store may hold the clients' own certificates instead of their issuer.
    let works_without_issuer = |(_, other): &(BrokerId, ListenerReport)| {
        other.name == listener.name && other.lacks_issuer && other.logins > Some(0)
    };
    if listener.lacks_issuer && !all.iter().any(works_without_issuer) {
        let why = "no trusted certificate is an authority, and nobody has logged in";
        return Some((HealthCode::TrustStoreUnusable, why.to_owned()));
    }
    let refused = listener.refused_logins;
    (refused >= MIN_REFUSALS).then(|| (HealthCode::LoginsFailing, format!("{refused} refused")))
}

fn finding(listeners: &[(BrokerId, ListenerReport)]) -> Finding {
    let full = listeners
        .iter()
        .filter(|(_, it)| it.connections >= it.limit);
    let advice: BTreeSet<&str> = full.clone().map(|(_, it)| it.advice.as_str()).collect();
    Finding::new(
        HealthCode::ConnectionLimitReached,
        full.map(|(broker, it)| {
            Item::broker(*broker).detail(format!("{} ({} connections)", it.name, it.limit))
        }),
    )
    .remedy(format!(
        "close idle clients, or {}",
        Vec::from_iter(advice).join("; ")
    ))
}

#[cfg(test)]
mod tests {
    use super::super::finding::unfiltered;
    use super::*;

    #[test]
    fn a_listener_that_lets_nobody_in_is_a_problem() {
        let (store, logins) = (
            Some(HealthCode::TrustStoreUnusable),
            Some(HealthCode::LoginsFailing),
        );
        // The listener's report, the same listener's on another broker, and the problem.
        let rows = [
            (r#"{"logins": 0, "refused_logins": 4}"#, "{}", None),
            (r#"{"logins": 0, "refused_logins": 5}"#, "{}", logins),
            (r#"{"logins": 1, "refused_logins": 500}"#, "{}", None),
            (r#"{"logins": 9, "unusable_issuer": "CN=a"}"#, "{}", store),
            (r#"{"logins": 0, "lacks_issuer": true}"#, "{}", store),
            (
                r#"{"logins": 0, "lacks_issuer": true}"#,
                r#"{"logins": 3}"#,
                store,
            ),
            (
                r#"{"logins": 0, "lacks_issuer": true}"#,
                r#"{"logins": 3, "lacks_issuer": true}"#,
                None,
            ),
            (r#"{"logins": 1, "lacks_issuer": true}"#, "{}", None),
        ];
        for row @ (own, other, expected) in rows {
            let all = [own, other].map(|text| (BrokerId(1), serde_json::from_str(text).unwrap()));
            assert_eq!(
                login_problem(&all[0].1, &all).map(|(code, _)| code),
                expected,
                "{row:?}"
            );
        }
    }

    #[test]
    fn a_full_listener_is_named_with_its_limit_and_what_raises_it() {
        let reasons = |connections| {
            let listener = ListenerReport {
                name: "CLIENT".to_owned(),
                connections,
                limit: 500,
                advice: "raise max.connections".to_owned(),
                ..ListenerReport::default()
            };
            unfiltered([finding(&[(BrokerId(2), listener)])]).reasons
        };
        assert_eq!(reasons(499), []);
        let reason = &reasons(500)[0];
        assert_eq!(reason.sample, ["broker-2 CLIENT (500 connections)"]);
        assert!(reason.cure.ends_with("raise max.connections"), "{reason:?}");
    }
}
