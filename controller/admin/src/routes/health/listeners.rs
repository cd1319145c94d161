//! Reports listeners that have reached their connection limit, and listeners that refuse every
//! login.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_metadata::health::HealthCode;
use kuorum_metadata::rpc::internal::{ListenerReport, LoginRefusal, RefusalKind};
use kuorum_protocol::BrokerId;

use super::Context;
use super::finding::{Finding, Item};

/// A listener is reported only after this many refused logins. Fewer refusals may just be one
/// person mistyping a password.
const MIN_REFUSALS: u64 = 5;

pub(super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    let listeners = cx.brokers.each(|report| &report.listeners);
    let listeners = Vec::from_iter(listeners.map(|(broker, report)| (broker, report.clone())));
    let mut problems = BTreeMap::<HealthCode, Vec<Item>>::new();
    for (broker, listener) in &listeners {
        if let Some((code, why)) = login_problem(listener, &listeners) {
            let item = Item::broker(*broker).detail(format!("{} ({why})", listener.name));
            problems.entry(code).or_default().push(item);
        }
    }
    let problems = problems.into_iter();
    let problems = problems.map(|(code, items)| Finding::new(code, items));
    problems.chain([finding(&listeners)]).collect()
}

/// Whether `listener` refuses clients that should be able to log in. `all` has the listeners of all
/// brokers, including this listener.
pub(crate) fn locks_clients_out(
    listener: &ListenerReport,
    all: &[(BrokerId, ListenerReport)],
) -> bool {
    login_problem(listener, all).is_some_and(|(code, _)| code != HealthCode::LoginsRefused)
}

/// Returns why clients cannot log in to `listener`. `all` has the listeners of all brokers,
/// including this listener.
fn login_problem(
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
    // A trust store without a CA certificate can still work, because it may contain the clients'
    // own certificates. So first look for a broker on which the same listener also lacks a CA
    // certificate but has accepted logins. If there is one, do not report the trust store.
    let works_without_issuer = |(_, other): &(BrokerId, ListenerReport)| {
        other.name == listener.name && other.lacks_issuer && other.logins > Some(0)
    };
    if listener.lacks_issuer && !all.iter().any(works_without_issuer) {
        let why = "no trusted certificate is an authority, and nobody has logged in";
        return Some((HealthCode::TrustStoreUnusable, why.to_owned()));
    }
    let refused = listener.refused_logins;
    if refused < MIN_REFUSALS {
        return None;
    }
    // The listener is at fault only if another broker would accept the clients that it refused.
    // Brokers of older releases do not report which clients they refused, so their listeners never
    // count as at fault.
    let refusals = (listener.recent_logins.as_ref()).map_or(&[][..], |recent| &recent.refusals);
    let is_at_fault = all.iter().any(|(_, other)| {
        other.name == listener.name && other.logins != Some(0) && would_accept(other, refusals)
    });
    let code = match is_at_fault {
        true => HealthCode::LoginsFailing,
        false => HealthCode::LoginsRefused,
    };
    Some((code, format!("{refused} refused")))
}

/// Returns whether `listener` would probably accept a client that another broker refused.
/// `refusals` lists the logins that the other broker refused. The caller must already have checked
/// that `listener` accepts some logins.
fn would_accept(listener: &ListenerReport, refusals: &[LoginRefusal]) -> bool {
    let (outdated, others): (Vec<_>, Vec<_>) =
        (refusals.iter()).partition(|refusal| refusal.kind == RefusalKind::Outdated);
    let Some(recent) = &listener.recent_logins else {
        // The broker of `listener` runs an older release. It reports how many logins it refused,
        // but not whose. If it refused any, assume that it refused one of the clients in
        // `refusals`. It can then be expected to accept a client only if `refusals` has a second
        // one.
        return clients(others.into_iter()) > usize::from(listener.refused_logins > 0);
    };
    let is_accepted = |refusal: &&LoginRefusal| {
        let is_known =
            refusal.kind == RefusalKind::Unnamed || recent.users.contains(&refusal.client);
        is_known && !recent.refusals.contains(refusal)
    };
    // A wrong password or an expired token (`outdated`) counts only if it affects at least two
    // users who have logged in to `listener`. With a single user, the likely explanation is that
    // the password changed after that user's last successful login.
    others.iter().any(is_accepted) || clients(outdated.into_iter().filter(is_accepted)) > 1
}

fn clients<'a>(refusals: impl Iterator<Item = &'a LoginRefusal>) -> usize {
    BTreeSet::from_iter(refusals.map(|refusal| refusal.client)).len()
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
    use kuorum_metadata::rpc::internal::RecentLogins;

    use super::super::finding::unfiltered;
    use super::*;

    #[test]
    fn a_listener_that_lets_nobody_in_is_a_problem() {
        let (store, logins) = (
            Some(HealthCode::TrustStoreUnusable),
            Some(HealthCode::LoginsRefused),
        );
        // Columns:
        // - The report of the listener under test, as JSON.
        // - The report of the same listener on another broker.
        // - The health code that is expected for the listener under test.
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

    /// Builds a listener's report from the space-separated words in `text`. There are three kinds
    /// of word:
    /// - A single letter, such as `a`, is a user who logged in.
    /// - A word such as `!a1` is a refused login. The symbol is the `RefusalKind`: `!` for
    ///   `Outdated`, `-` for `User`, `?` for `Unnamed`. The letter is the client, and the digit is
    ///   the reason.
    /// - `old` omits `recent_logins` from the report, as brokers of older releases do.
    fn listener(text: &str) -> ListenerReport {
        let mut recent = RecentLogins::default();
        for word in text.split_whitespace().filter(|word| *word != "old") {
            match *word.as_bytes() {
                [kind, client, reason] => recent.refusals.push(LoginRefusal {
                    kind: match kind {
                        b'!' => RefusalKind::Outdated,
                        b'-' => RefusalKind::User,
                        _ => RefusalKind::Unnamed,
                    },
                    client: client.into(),
                    reason: reason.into(),
                }),
                _ => recent.users.push(word.as_bytes()[0].into()),
            }
        }
        ListenerReport {
            logins: Some(recent.users.len() as u64),
            refused_logins: MIN_REFUSALS * recent.refusals.len() as u64,
            recent_logins: (!text.contains("old")).then_some(recent),
            ..ListenerReport::default()
        }
    }

    #[test]
    fn only_a_listener_that_refuses_what_works_elsewhere_is_at_fault() {
        for (story, own, other, is_at_fault) in [
            ("an old password", "!a1", "b", false),
            ("it was changed after the last login", "!a1", "a", false),
            ("two users never had the right one", "!a1 !b1", "c", false),
            ("no password works", "!a1 !b1", "a b", true),
            ("a user that nobody knows", "-a1", "b", false),
            ("a user that both refuse", "-a1", "a -a1", false),
            ("a user was dropped from the settings", "-a1", "a", true),
            ("also beside an old password", "-a1 !b2", "a !b2", true),
            ("a port scan", "?x1", "a ?x1", false),
            ("a bad certificate", "?x1", "a", true),
            ("also beside a port scan", "?x1 ?x2", "a ?x1", true),
            ("nobody logs in anywhere", "?x1", "", false),
            (
                "an old password beside an older broker",
                "!a1 !b1",
                "old a",
                false,
            ),
            (
                "an older broker refuses somebody too",
                "-a1",
                "old b -a1",
                false,
            ),
            ("the first upgraded broker", "?x1", "old a", true),
            (
                "also beside a client that both refuse",
                "-a1 -b1",
                "old a -b1",
                true,
            ),
            (
                "an older broker refuses an old password",
                "old !a1",
                "a",
                false,
            ),
        ] {
            let all = [own, other].map(|text| (BrokerId(1), listener(text)));
            assert!(login_problem(&all[0].1, &all).is_some(), "{story}");
            assert_eq!(locks_clients_out(&all[0].1, &all), is_at_fault, "{story}");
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
