//! Checks that `docs/configuration.md` matches the tables of settings.
//! `KUORUM_UPDATE=1 cargo test --test configuration_page` regenerates it.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use kuorum_metadata::config_def::{
    ConfigKey, KeyDefault, Kind, Scope, file_keys, group, topic_keys,
};
use kuorum_metadata::health::capitalized;

const INTRODUCTION: &str = "\
# Configuration

<!-- Generated from controller/metadata/src/config_def/. -->

This page lists every setting. It begins with the twenty that matter most, and ends with
[the settings that have no effect](#settings-without-effect). Names, types and defaults are Kafka's,
except for settings marked \"Kuorum only\".

## The twenty settings that matter
Review these settings before you run payments, or any other workload that must not lose a record, on
three or more brokers. Producers also need `acks=all` and [idempotence](exactly-once.md).

| key | section | default | advice |
|--|--|--|--|
";

/// The settings that the page begins with, each with advice.
const ESSENTIAL: [(&str, &str); 20] = [
    (
        "default.replication.factor",
        "Set it to 3, so that a new topic survives the loss of a broker.",
    ),
    (
        "min.insync.replicas",
        "Set it to 2. With three replicas, a write with `acks=all` is then on at least two brokers, and writes \
         continue while one broker is down.",
    ),
    (
        "unclean.leader.election.enable",
        "Keep `false`. With `true`, a partition [comes back sooner, but can lose acknowledged \
         records](loss-versus-availability.md).",
    ),
    (
        "acks.durability",
        "Keep `flushed`: a write is [on disk before it is \
         acknowledged](operations.md#what-an-acknowledgement-means), so it survives a power failure of all \
         brokers. Kuorum only.",
    ),
    (
        "topic.floor.min.insync.replicas",
        "Set it to 2, and `topic.floor.replication.factor` to 3. The cluster then [refuses to create a topic with \
         lower values](operations.md#a-floor-for-topics). Kuorum only.",
    ),
    (
        "offsets.topic.replication.factor",
        "Keep 3. If committed offsets are lost, consumers repeat or skip records.",
    ),
    (
        "transaction.state.log.replication.factor",
        "Keep 3, with `transaction.state.log.min.isr=2`, so that transactions continue while one broker is down.",
    ),
    (
        "broker.rack",
        "Set it to the node's rack or availability zone, so that a partition's replicas do not fail together. With \
         `min.insync.racks=2`, acknowledged records then [survive the loss of a site](sites.md).",
    ),
    (
        "auto.create.topics.enable",
        "Set it to `false`, so that a misspelled topic name is an error and not a new topic.",
    ),
    (
        "num.partitions",
        "Choose the number before the first write. Adding partitions later moves keys to other partitions, which \
         breaks the order of a key's records.",
    ),
    (
        "retention.ms",
        "The default is seven days. Older records are deleted even if no consumer has read them, so choose a time that \
         covers your longest consumer outage and your longest replay.",
    ),
    (
        "offsets.retention.minutes",
        "The default is seven days. A group that stays empty for longer than this time loses its offsets, and its \
         consumers restart according to `auto.offset.reset`.",
    ),
    (
        "transaction.max.timeout.ms",
        "If a producer crashes, its open transaction blocks `read_committed` consumers. This setting limits how long \
         they can be blocked.",
    ),
    (
        "broker.session.timeout.ms",
        "How long the partitions of a frozen or disconnected broker wait for new leaders. If unset, the timeout is 2 s \
         with the default heartbeat interval.",
    ),
    (
        "replica.lag.time.max.ms",
        "How long a slow follower can delay writes with `acks=all` before the follower is removed from the ISR.",
    ),
    (
        "log.dirs",
        "List one directory for each disk, on storage that outlives the process or container.",
    ),
    (
        "archive.url",
        "Set it to [back up the cluster to an object store](archive.md). Replication does not protect against a \
         deleted topic or the loss of every disk. Kuorum only.",
    ),
    (
        "advertised.listeners",
        "List addresses that clients and the other nodes can reach.",
    ),
    (
        "listener.security.protocol.map",
        "Listeners are plaintext by default. [Use `SASL_SSL` or `SSL`](security.md) for clients, and `SSL` between \
         nodes.",
    ),
    (
        "authorizer.class.name",
        "Set it, together with `super.users`, on every node. Without an authorizer there are no ACLs, and any client \
         can read, write and delete any topic.",
    ),
];

const RULES: &str = "
## How settings are read
Brokers and controllers ignore each other's settings. Both reject a setting that Kuorum does not know,
and suggest a similar name. [deploy/config](../deploy/config) has a commented file for each role.

A topic uses the first of these values that exists:

1. The topic's own setting.
2. The cluster's default, set at runtime.
3. The value that the [nodes' files agree on](operations.md#defaults-in-files).
4. The built-in default.

TLS, SASL and login settings, `plaintext.allowed`, `max.connections` and
`max.connection.creation.rate` can be set for one listener, as `listener.name.<name>.<key>`. SASL
settings can also be set for one mechanism, as `listener.name.<name>.<mechanism>.<key>`.

To keep a secret out of a node's file, write `${file:PATH:KEY}` for a key of another properties
file, `${directory:PATH:FILE}` for a whole file, or `${env:NAME}` for an environment variable. Values of
type password are never logged, and DescribeConfigs does not return them.

Two kinds of value are refused at runtime: a value of more than 32,767 bytes, which Kafka's protocol
cannot carry, and [topic patterns](operations.md#a-floor-for-topics) that are too slow to match. In a
node's file, either kind only causes a warning when the node starts. DescribeConfigs shows a value
that is too long as null.

Special values, such as -1 and 0, mean what they do in Kafka, with
[these exceptions](protocol.md#special-values).

In the tables, ranges are written [minimum, maximum], and `–` means unset.
`kuorum-server` has [defaults](server.md#defaults) for the required listeners and directories.
";

const WITHOUT_EFFECT: &str = "
## Settings without effect
Kuorum accepts these settings of Kafka so that existing files, tools and scripts work, but does not
use their values. To see where a setting is accepted, follow the link in its row.

| key | section | type | default | why it has no effect |
|--|--|--|--|--|
";

const SECTIONS: [(Scope, &str, &str); 7] = [
    (
        Scope::Topic,
        "Topics",
        "Set per topic at runtime, with `kuorum configs` or `kafka-configs`. The *cluster key* sets the default for \
         all topics.",
    ),
    (
        Scope::Group,
        "Groups",
        "Set [per group](consumer-groups.md#settings-of-one-group) at runtime. If a broker setting has the same name \
         with the prefix `group.`, that setting supplies the default.",
    ),
    (
        Scope::Cluster,
        "The whole cluster",
        "Set in the controllers' or brokers' files, or at runtime for all brokers. Replication throttles can also be \
         set per broker.",
    ),
    (
        Scope::Process,
        "Every process",
        "Set in the file of each controller and broker. A change needs a restart.",
    ),
    (
        Scope::Controller,
        "Controllers",
        "Set in the controllers' files. A change needs a restart.",
    ),
    (
        Scope::Broker,
        "Brokers",
        "Set in the brokers' files. A change needs a restart.",
    ),
    (
        Scope::BrokerLive,
        "Brokers, changed live",
        "Set in the brokers' files, or at runtime for one broker or for all brokers. A value that is set at runtime \
         overrides the file.",
    ),
];

fn keys() -> impl Iterator<Item = &'static ConfigKey> {
    topic_keys()
        .chain(file_keys())
        .chain(&*group::KEYS)
        .chain(&*group::INTERNAL_KEYS)
}

/// Returns the reason why `key` has no effect in Kuorum, or `None` if it does have an effect. If
/// `key` only supplies the default of a topic key, the answer for that topic key is returned.
fn why_no_effect(key: &ConfigKey) -> Option<&'static str> {
    let topic_key =
        topic_keys().find(|it| it.synonyms.iter().any(|synonym| synonym.name == key.name));
    topic_key.unwrap_or(key).doc.strip_prefix("No effect: ")
}

fn section_link(scope: Scope) -> String {
    let section = SECTIONS.iter().find(|section| section.0 == scope);
    let (_, title, _) = section.expect("every scope has a section");
    let anchor = title.to_lowercase().replace(',', "").replace(' ', "-");
    format!("[{title}](#{anchor})")
}

fn essential_rows() -> String {
    String::from_iter(ESSENTIAL.map(|(name, advice)| {
        let key = keys().find(|key| key.name == name && why_no_effect(key).is_none());
        let key = key.unwrap_or_else(|| panic!("{name} is not a setting, or has no effect"));
        let (section, default) = (section_link(key.scope), default(key.default));
        format!("| `{name}` | {section} | {default} | {advice} |\n")
    }))
}

fn rows_without_effect() -> String {
    let mut keys = Vec::from_iter(keys());
    keys.sort_by_key(|key| key.name);
    String::from_iter(keys.into_iter().filter_map(|key| {
        let why = why_no_effect(key)?;
        Some(format!(
            "| `{}` | {} | {} | {} | {} |\n",
            key.name,
            section_link(key.scope),
            kind(&key.kind),
            default(key.default),
            capitalized(why)
        ))
    }))
}

fn page() -> String {
    let mut page = format!("{INTRODUCTION}{}{RULES}", essential_rows());
    for (scope, title, what) in SECTIONS {
        let with_synonyms = scope == Scope::Topic;
        write!(page, "\n## {title}\n{what}\n\n").expect("writing to a string cannot fail");
        page.push_str(match with_synonyms {
            true => "| key | type | default | cluster key | description |\n|--|--|--|--|--|\n",
            false => "| key | type | default | description |\n|--|--|--|--|\n",
        });
        for key in keys().filter(|key| key.scope == scope && why_no_effect(key).is_none()) {
            let cluster_keys = match with_synonyms {
                true => format!(" {} |", synonyms(key)),
                false => String::new(),
            };
            let doc = description(key);
            writeln!(
                page,
                "| `{}` | {} | {} |{cluster_keys} {doc} |",
                key.name,
                kind(&key.kind),
                default(key.default)
            )
            .expect("writing to a string cannot fail");
        }
    }
    page + WITHOUT_EFFECT + &rows_without_effect()
}

/// Returns the description of `key`. For a cluster key with the same description as a topic key,
/// returns a link to the topic key instead.
fn description(key: &ConfigKey) -> String {
    let may_refer = key.scope == Scope::Cluster;
    match topic_keys().find(|topic_key| may_refer && topic_key.doc == key.doc) {
        Some(topic_key) => format!(
            "The default of the topic setting [`{}`](#topics).",
            topic_key.name
        ),
        None => key.doc.replace('|', "\\|"),
    }
}

fn kind(kind: &Kind) -> String {
    let words = |words: &[&str]| words.join(", ");
    match kind {
        Kind::Boolean => "boolean".to_owned(),
        Kind::Short { min } => format!("short, [{min}, …]"),
        Kind::Int { min } if *min == i64::from(i32::MIN) => "int".to_owned(),
        Kind::Int { min } => format!("int, [{min}, …]"),
        Kind::Level { min, max, or } => match or {
            Some(or) => format!("int, [{min}, {max}] or {or}"),
            None => format!("int, [{min}, {max}]"),
        },
        Kind::Long { min: i64::MIN } => "long".to_owned(),
        Kind::Long { min } => format!("long, [{min}, …]"),
        Kind::Double { min, max } if max.is_infinite() => format!("double, [{min}, …]"),
        Kind::Double { min, max } => format!("double, [{min}, {max}]"),
        Kind::Text => "string".to_owned(),
        Kind::Password => "password".to_owned(),
        Kind::Choice(choices) => format!("one of {}", words(choices)),
        Kind::List => "list".to_owned(),
        Kind::ListOf(choices) => format!("list of {}", words(choices)),
        Kind::Replicas => "`partition:broker` list, or `*`".to_owned(),
    }
}

fn default(default: KeyDefault) -> String {
    match default {
        KeyDefault::Is("") => "empty".to_owned(),
        KeyDefault::Is(value) => format!("`{value}`"),
        KeyDefault::Null => "–".to_owned(),
        KeyDefault::Required => "**required**".to_owned(),
    }
}

fn synonyms(key: &ConfigKey) -> String {
    let names = key.synonyms.iter().map(|synonym| match synonym.factor {
        1 => format!("`{}`", synonym.name),
        factor => format!("`{}` × {factor}", synonym.name),
    });
    match names.collect::<Vec<_>>() {
        names if names.is_empty() => "–".to_owned(),
        names => names.join(", "),
    }
}

#[test]
fn the_page_is_the_table() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/configuration.md");
    let page = page();
    if std::env::var_os("KUORUM_UPDATE").is_some() {
        #[allow(
            clippy::disallowed_methods,
            reason = "the test regenerates the page on request"
        )]
        fs::write(&path, &page).expect("written");
    }
    let written = fs::read_to_string(&path).unwrap_or_default();
    assert!(
        written == page,
        "docs/configuration.md is out of date; run KUORUM_UPDATE=1 cargo test --test configuration_page"
    );
}
