//! Removes the names of topics from a health report, for a caller who may not describe them.
//!
//! Invariant: codes and counts stay as they are, so a cluster never looks healthier to such a caller.

use kuorum_admin_api::{Health, HealthReason};
use kuorum_metadata::acl::{Operation, ResourceType};

use crate::admin::auth::access::Access;

/// The codes of health problems whose examples are file paths. A path may contain the name of a
/// deleted topic, so these examples are removed altogether.
const PATH_CODES: [&str; 2] = ["STRAY_LOGS", "UNIDENTIFIED_LOGS"];

/// Redacts a report for the caller.
pub(super) fn redact(health: &mut Health, access: &Access) {
    if access.filters(Operation::Describe, ResourceType::TransactionalId)
        || access.filters(Operation::Read, ResourceType::Topic)
    {
        health.reasons.iter_mut().for_each(redact_hanging);
    }
    health.filtered = access.filters(Operation::Describe, ResourceType::Topic);
    if health.filtered {
        hide_topics(health, &|name| is_hidden(access, name));
    }
}

/// Filters the examples of a health problem, so that they name only topics that the caller may
/// describe.
pub(crate) fn redact_sample(sample: &mut Vec<String>, access: &Access) {
    sample.retain(|item| !names_any(item, &|name| is_hidden(access, name)));
}

fn is_hidden(access: &Access, name: &str) -> bool {
    access.image.topic(name).is_some() && !access.may_describe_topic(name)
}

/// Removes the examples from a health problem about hanging transactions. The examples contain
/// transactional ids, which the rest of the API shows only to callers with READ permission on the
/// transactions' topics.
fn redact_hanging(reason: &mut HealthReason) {
    if reason.code == "HANGING_TRANSACTIONS" {
        reason.sample.clear();
        "`kuorum transactions find-hanging` lists those that you may see, and how to abort them"
            .clone_into(&mut reason.cure);
    }
}

fn hide_topics(health: &mut Health, is_hidden: &dyn Fn(&str) -> bool) {
    let reasons = health
        .reasons
        .iter_mut()
        .map(|it| (&it.code, &mut it.sample, &mut it.cure));
    let notes = health
        .notes
        .iter_mut()
        .map(|it| (&it.code, &mut it.sample, &mut it.meaning));
    for (code, sample, advice) in reasons.chain(notes) {
        sample.retain(|item| !PATH_CODES.contains(&code.as_str()) && !names_any(item, is_hidden));
        let mut previous = "";
        let words = advice.split(' ').map(|word| {
            let is_topic = std::mem::replace(&mut previous, word) == "--topic";
            if is_topic && names_any(word, is_hidden) {
                "TOPIC"
            } else {
                word
            }
        });
        *advice = words.collect::<Vec<_>>().join(" ");
    }
}

/// Whether any word of the text is a hidden topic, or a partition of one.
fn names_any(text: &str, is_hidden: &dyn Fn(&str) -> bool) -> bool {
    let mut words =
        text.split(|letter: char| !letter.is_ascii_alphanumeric() && !"._-".contains(letter));
    words.any(|word| {
        let partition = word
            .rsplit_once('-')
            .filter(|(_, index)| index.parse::<u32>().is_ok());
        is_hidden(word) || partition.is_some_and(|(topic, _)| is_hidden(topic))
    })
}

#[cfg(test)]
mod tests {
    use super::super::reason::reason;
    use super::*;

    #[test]
    fn hidden_topics_are_counted_but_not_named() {
        let found = [
            "pay-roll-0",
            "pay-roll-12 (1 of 2 in sync)",
            "pay-roll (seconds)",
            "pay-0",
            "broker-1",
        ];
        let cure = "run: kuorum elect-leaders --topic pay-roll --partition 0, or --topic pay";
        let mut health = Health {
            healthy: false,
            reasons: vec![
                reason("LEADERLESS_PARTITIONS", found.map(str::to_owned), "", cure),
                reason(
                    "STRAY_LOGS",
                    ["broker-2: /d/gone-0.0-stray".to_owned()],
                    "",
                    "",
                ),
            ],
            notes: Vec::new(),
            filtered: true,
        };
        hide_topics(&mut health, &|name| name == "pay-roll");
        let [leaderless, strays] = &health.reasons[..] else {
            panic!("{health:?}")
        };
        assert_eq!(leaderless.sample, ["pay-0", "broker-1"]);
        assert_eq!(
            leaderless.cure,
            "run: kuorum elect-leaders --topic TOPIC --partition 0, or --topic pay"
        );
        assert_eq!(
            (leaderless.count, strays.count, strays.sample.len()),
            (5, 1, 0)
        );
    }
}
