//! The findings about racks that given cluster states produce.

use kuorum_admin_api::Health;
use kuorum_protocol::BrokerId;

use super::super::finding::{Finding, Subject, report, unfiltered};
use super::super::tests::image;
use super::super::{metadata, replication};
use super::{findings, last_argument, notes};

/// A sound cluster of two sites. A row's own words come first, and so override these.
const TWO_SITES: &str = "racks=a,a,b,b alive=1,2,3,4 replicas=1,2,3,4 leader=1 isr=1,2,3,4 min=2 \
    default.min.insync.racks=2 default.offsets.topic.replication.factor=4 \
    default.transaction.state.log.replication.factor=4";

fn all_findings(words: &str) -> Vec<Finding> {
    let image = image(&format!("{words} {TWO_SITES}"));
    let mut all = findings(&image, &[]);
    all.extend(notes::findings(&image));
    all.extend(metadata::findings(&image));
    all.extend(replication::findings(&image));
    all
}

/// Returns each finding's code and all its text, except for the two codes that any stopped broker
/// causes.
fn texts(health: Health) -> Vec<(String, String)> {
    let reasons = (health.reasons.into_iter())
        .map(|it| (it.code, format!("{} {} {:?}", it.cause, it.cure, it.sample)));
    let notes = health.notes.into_iter();
    let notes = notes.map(|it| (it.code, format!("{} {:?}", it.meaning, it.sample)));
    let usual = ["FENCED_BROKERS", "UNDER_REPLICATED_PARTITIONS"];
    let all = reasons.chain(notes);
    all.filter(|(code, _)| !usual.contains(&&**code)).collect()
}

/// Each row has a cluster, all the codes that it produces, and parts of their texts. A part that
/// starts with `!` must be absent.
fn assert_rows(rows: &[(&str, &str, &[&str])]) {
    for (words, codes, parts) in rows {
        let (mut found, texts): (Vec<_>, Vec<_>) =
            texts(unfiltered(all_findings(words))).into_iter().unzip();
        found.sort();
        let text = texts.join("\n");
        assert_eq!(found.join(" "), *codes, "{words}: {text}");
        for part in *parts {
            let holds = match part.strip_prefix('!') {
                Some(absent) => !text.contains(absent),
                None => text.contains(part),
            };
            assert!(holds, "{words}: {part:?} does not hold for {text}");
        }
    }
}

#[test]
fn a_rack_is_suggested_only_if_giving_it_up_is_the_clear_way_on() {
    let code = "RACK_UNAVAILABLE";
    let (give_up_b, choose) = ("`kuorum racks give-up b`", "you must choose");
    #[rustfmt::skip]
    assert_rows(&[
        ("", "", &[]),
        ("alive=1,3,4 isr=1,3,4", "", &[]),
        ("alive=1,2 isr=1,2", code, &["rack b is gone", "1 partition(s) wait", "(broker 3, 4)", give_up_b, "!also"]),
        ("alive=1,2 isr=1,2 topic=__consumer_offsets", code, &["also stops offset commits"]),
        ("alive=1,2 isr=1,2 topic=__transaction_state", code, &["also stops transactions"]),
        ("alive=1,2 isr=1,2 racks=a,a,b's,b's", code, &[r"give-up 'b'\''s'`"]),
        ("alive=1 isr=1", code, &[give_up_b, "1 partition(s) also need more in-sync replicas"]),
        ("isr=1,2", code, &["rack b is running, but cut off", give_up_b]),
        // The sites have lost each other. In the second row, only one has noticed so far.
        ("isr=1,2 leader1=3 isr1=3,4", code, &["wait for each other", choose, "!give-up a", "!give-up b"]),
        ("isr=1,2 leader1=3 isr1=1,2,3,4", code, &[choose, "!give-up b", "!each other"]),
        ("alive=1,2,4 replicas=1,2,3 isr=1,2", "RACK_UNAVAILABLE TOPICS_NEED_ONE_RACK", &["partly down", "!give-up"]),
        // Rack b is the only one that runs.
        ("alive=3,4 isr=1,2", code, &["!give-up"]),
        ("racks=a,b,c replicas=1,2,3 alive=1,2 isr=1,2", "", &[]),
        ("racks=a,b,c replicas=1,2,3 alive=1 isr=1", code, &["rack b is gone", "rack c is gone", "!give-up"]),
        ("racks=a,a,b,c alive=1,2 isr=1,2 default.min.insync.racks=3", code, &["!give-up"]),
        ("racks=a,a,b,c alive=1,2,4 isr=1,2,4 default.min.insync.racks=3", code, &[give_up_b]),
        (
            "racks=a,a,b,c alive=1,2 isr=1,2 default.min.insync.racks=3 waived=c",
            "RACK_GIVEN_UP RACK_UNAVAILABLE",
            &["Rack c is given up, so no other", "!give-up"],
        ),
    ]);
}

#[test]
fn a_rack_is_not_suggested_while_no_other_has_contacted_the_controller() {
    let image = image(&format!("isr=1,2 {TWO_SITES}"));
    let health = unfiltered(findings(&image, &[BrokerId(1), BrokerId(2)]));
    assert!(!health.reasons[0].cure.contains("give-up"), "{health:?}");
}

#[test]
fn each_cause_of_refused_writes_has_one_critical_code() {
    #[rustfmt::skip]
    assert_rows(&[
        ("alive=1,2 isr=1,2 waived=b", "RACK_GIVEN_UP", &["rack b is given up: 1 partition(s)", "start or replace"]),
        ("isr=1,2 waived=b", "RACK_GIVEN_UP", &["wait until they have caught up"]),
        ("alive=1 isr=1 waived=b", "RACK_GIVEN_UP UNDER_MIN_ISR_PARTITIONS", &["1 of 2 in sync"]),
        ("alive=1,3 isr=1,3 min=3", "TOPICS_NEED_ONE_RACK UNDER_MIN_ISR_PARTITIONS", &["--per-rack 3"]),
        ("alive= leader= isr=1", "LEADERLESS_PARTITIONS NO_ACTIVE_BROKER", &[]),
        ("racks=a,a,a,a isr=1", "TOPICS_TOO_FEW_RACKS", &["t (1 partition(s) in fewer than 2 racks)"]),
        (
            "racks=a,a,a,c former=b",
            "BROKER_RACK_UNCONFIRMED TOPICS_TOO_FEW_RACKS",
            &["broker-4 (was in rack b, now in rack c)", "former rack and restart", "confirm --broker 4 c`"],
        ),
    ]);
}

#[test]
fn weak_protection_against_the_loss_of_a_rack_is_noted() {
    let (one_rack, crowded) = ("TOPICS_NEED_ONE_RACK", "REPLICAS_NOT_SPREAD");
    #[rustfmt::skip]
    assert_rows(&[
        ("min=1", "", &[]),
        ("replicas=1 isr=1", "MIN_RACKS_CAPPED TOPICS_NOT_REPLICATED", &["t (1 replica(s), min.insync.racks=2)"]),
        ("replicas=1 isr=1", "MIN_RACKS_CAPPED TOPICS_NOT_REPLICATED", &["TOPIC --per-rack 2", "!--replication-factor"]),
        ("replicas=1 isr=1 default.min.insync.racks=1", "TOPICS_NOT_REPLICATED", &["--replication-factor 3"]),
        ("replicas=1,2,3 isr=1,2,3", one_rack, &["t (needs rack a)", "replicate --all --per-rack 2`", "!not created"]),
        ("replicas=1,2,3 isr=1,2,3 default.min.insync.racks=1", "", &[]),
        (
            "default.transaction.state.log.replication.factor=3",
            one_rack,
            &["__transaction_state (not created yet)", "transaction.state.log.replication.factor=4`", "!--per-rack"],
        ),
        (
            "minracks=2 default.min.insync.racks=1",
            "INTERNAL_TOPICS_FEWER_RACKS",
            &["__consumer_offsets (min.insync.racks=1)", "--add-config min.insync.racks=2`"],
        ),
        ("isr=1,2 default.min.insync.racks=1", "ISR_IN_ONE_RACK", &["t (1 partition(s))"]),
        ("racks=a,a,b,b,-", "BROKERS_WITHOUT_RACK", &["broker-5"]),
        ("racks=a,a,b,b,- alive=1,2,3,4,5 default.min.insync.racks=1", "", &[]),
        ("racks=a,a,b,- former=b", "BROKER_RACK_UNCONFIRMED", &["now has none", "its new broker.rack"]),
        ("default.leader.preferred.racks=b,a", "", &[]),
        ("default.leader.preferred.racks=A,b", "PREFERRED_RACK_UNKNOWN", &["default (no rack A)\"]"]),
        ("preferred=x", "PREFERRED_RACK_UNKNOWN", &["t (no rack x)"]),
        ("racks=a,a,b,b,c alive=1,2,3,4,5", crowded, &["leaves these replicas", "balancer.mode=balance"]),
        ("racks=a,a,b,b,c alive=1,2,3,4,5 default.balancer.mode=balance level=6", crowded, &["by itself"]),
        ("racks=a,a,b,b,c reduced=yes default.balancer.mode=heal level=6", crowded, &["brokers of rack c", "by itself"]),
        ("racks=a,a,b,b,c reduced=yes default.balancer.mode=off level=6", crowded, &["leaves these replicas"]),
        ("reduced=yes", "", &[]),
    ]);
}

#[test]
fn a_rack_that_the_quorum_cannot_lose_is_noted() {
    let (a, b) = (Some("a"), Some("b"));
    let rows: [(_, &[_], &[&str]); 6] = [
        ("a,b", &[a, b, Some("c")], &[]),
        ("a,b", &[a, b, a], &["rack a has 2 of 3 voters"]),
        ("a,b", &[a, None, None], &[]),
        ("a,b", &[None, None, None], &[]),
        ("a,b", &[a, a, b, None], &["rack a has 2 of 4 voters"]),
        ("a,a", &[a, a, a], &[]),
    ];
    for (racks, voters, expected) in rows {
        let note = notes::voters_in_one_rack(&image(&format!("racks={racks}")), voters);
        let found = unfiltered([note]).notes.into_iter();
        let found = Vec::from_iter(found.flat_map(|it| it.sample));
        assert_eq!(found, expected, "{racks} {voters:?}");
    }
}

#[test]
fn a_hidden_topic_is_not_named() {
    for words in [
        "alive=1,2 isr=1,2",
        "alive=1,2 isr=1,2 waived=b",
        "racks=a,a,a,a",
        "replicas=1 isr=1 preferred=x",
        "racks=a,a,b,c replicas=1,2,3 isr=1,2,3",
    ] {
        let findings = || all_findings(&format!("topic=payroll {words}"));
        let names_it = |health: Health| format!("{health:?}").contains("payroll");
        let hidden = report(findings(), |it| *it == Subject::Cluster);
        assert!(
            names_it(unfiltered(findings())) && !names_it(hidden),
            "{words}"
        );
    }
}

#[test]
fn a_rack_stays_one_argument_in_a_shell() {
    for (rack, expected) in [
        ("/eu/west-1a", "/eu/west-1a"),
        ("hall 2", "'hall 2'"),
        ("$(x);", "'$(x);'"),
        ("-y", "-- -y"),
    ] {
        assert_eq!(last_argument(rack), expected);
    }
}
