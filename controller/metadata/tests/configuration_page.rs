//! Checks that `docs/configuration.md` matches the tables of settings.
//! `KUORUM_UPDATE=1 cargo test --test configuration_page` regenerates it.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use kuorum_metadata::config_def::{
    ConfigKey, KeyDefault, Kind, Scope, file_keys, group, topic_keys,
};

const INTRODUCTION: &str = "\
# Configuration

<!-- Generated from controller/metadata/src/config_def/. -->

This page lists every setting. Names, types and defaults are Kafka's, except
for settings marked \"Kuorum only\". Brokers and controllers ignore each other's settings, and reject unknown ones with a suggestion.
[deploy/config](../deploy/config) has a commented file for each role.

A topic uses the first of these values that exists:

1. The topic's own setting.
2. The cluster's default, set at runtime.
3. The value that the [nodes' files agree on](operations.md#defaults-in-files).
4. The built-in default.

TLS, SASL and login settings, `plaintext.allowed`, `max.connections` and `max.connection.creation.rate` can be set for one listener, as
`listener.name.<name>.<key>`. SASL settings can also be set for one mechanism, as `listener.name.<name>.<mechanism>.<key>`.

To keep a secret out of a node's file, write `${file:PATH:KEY}` for a key of another properties file, `${directory:PATH:FILE}` for a
whole file, or `${env:NAME}`. Values of type password are never logged or described.

A value that could not work is refused at runtime: one of more than 32,767 bytes, which Kafka's protocol cannot carry, or
[patterns that are too slow](operations.md#a-floor-for-topics). In a file it causes a warning at the start. DescribeConfigs shows
a value that is too long as null.

Special values, such as -1 and 0, mean what they do in Kafka, with [these exceptions](protocol.md#special-values).

Ranges are written [minimum, maximum]. `–` means unset.
`kuorum-server` has [defaults](server.md#defaults) for the required listeners and directories.
";

const SECTIONS: [(Scope, &str, &str); 7] = [
    (
        Scope::Topic,
        "Topics",
        "Set per topic at runtime, with `kuorum configs` or `kafka-configs`. The *cluster key* sets the default for all topics.",
    ),
    (
        Scope::Group,
        "Groups",
        "Set [per group](consumer-groups.md#settings-of-one-group) at runtime. The broker setting of the same name with the prefix \
         `group.`, if there is one, supplies the default.",
    ),
    (
        Scope::Cluster,
        "The whole cluster",
        "Set in the controllers' or brokers' files, or at runtime for all brokers. Replication throttles can also be set per broker.",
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
        "Set in the brokers' files, or at runtime for one broker or for all, which overrides the file. Settings of Kafka that have \
         no effect are accepted so that existing tools and scripts work.",
    ),
];

fn page() -> String {
    let mut page = INTRODUCTION.to_owned();
    for (scope, title, what) in SECTIONS {
        let with_synonyms = scope == Scope::Topic;
        write!(page, "\n## {title}\n{what}\n\n").expect("writing to a string cannot fail");
        page.push_str(match with_synonyms {
            true => "| key | type | default | cluster key | description |\n|--|--|--|--|--|\n",
            false => "| key | type | default | description |\n|--|--|--|--|\n",
        });
        let keys = topic_keys()
            .chain(file_keys())
            .chain(&*group::KEYS)
            .chain(&*group::INTERNAL_KEYS);
        for key in keys.filter(|key| key.scope == scope) {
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
    page
}

/// A cluster key refers to its topic key instead of repeating that key's description.
fn description(key: &ConfigKey) -> String {
    let may_refer = key.scope == Scope::Cluster && !key.doc.starts_with("No effect");
    match topic_keys().find(|topic_key| may_refer && topic_key.doc == key.doc) {
        Some(topic_key) => format!("Topics' default for [`{}`](#topics).", topic_key.name),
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
