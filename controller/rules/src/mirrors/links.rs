//! Creating, changing, pausing and deleting a mirror.

use kuorum_metadata::config_def::ListenAddress;
use kuorum_metadata::image::{INTEGRITY_LEVEL, KUORUM_VERSION, MetadataImage, OPERATIONS_LEVEL};
use kuorum_metadata::mirror::{
    AccessFact, MirrorLink, Patterns, SourceProperties, is_never_mirrored,
};
use kuorum_metadata::record::MetadataRecord;
use kuorum_protocol::error_code::ErrorCode;

use super::{Refusal, some_of, violation};

const MAX_MIRRORS: usize = 100;
const MAX_NAME_BYTES: usize = 64;
/// The most addresses or patterns in one list.
const MAX_ITEMS: usize = 1_000;
const MAX_ITEM_BYTES: usize = 255;
/// The limit for the client properties. It leaves room for a bundle of public CA certificates.
const MAX_PROPERTIES_BYTES: usize = 512 * 1024;

/// The changes to a mirror. `None` keeps a value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorUpdate {
    pub addresses: Option<Vec<String>>,
    pub properties: Option<SourceProperties>,
    pub topics: Option<Patterns>,
    pub groups: Option<Patterns>,
    pub copy_acls: Option<bool>,
    pub copy_quotas: Option<bool>,
    pub own_retention: Option<bool>,
    /// `Some(None)` removes the limit.
    pub throttle: Option<Option<u64>>,
}

impl MirrorUpdate {
    /// Returns `link` with these changes.
    ///
    /// # Errors
    /// If the stored credentials would be sent to new addresses, where anybody could be listening.
    pub fn apply(&self, link: &MirrorLink) -> Result<MirrorLink, Refusal> {
        let (update, link) = (self.clone(), link.clone());
        let moves = (update.addresses.as_ref()).is_some_and(|it| *it != link.addresses);
        if moves && update.properties.is_none() && !link.properties.0.is_empty() {
            return Err(Refusal::invalid_request(
                "stored credentials are never sent to new addresses: give the source's client \
                 properties again",
            ));
        }
        Ok(MirrorLink {
            addresses: update.addresses.unwrap_or(link.addresses),
            properties: update.properties.unwrap_or(link.properties),
            topics: update.topics.unwrap_or(link.topics),
            groups: update.groups.unwrap_or(link.groups),
            copy_acls: update.copy_acls.unwrap_or(link.copy_acls),
            copy_quotas: update.copy_quotas.unwrap_or(link.copy_quotas),
            own_retention: update.own_retention.unwrap_or(link.own_retention),
            throttle: update.throttle.unwrap_or(link.throttle),
            ..link
        })
    }
}

pub(super) fn create(
    image: &MetadataImage,
    link: &MirrorLink,
    cluster_id: &str,
) -> Result<Vec<MetadataRecord>, Refusal> {
    if image.mirror(&link.name).is_some() {
        let message = format!("mirror {} already exists", link.name);
        return Err(Refusal::new(ErrorCode::DuplicateResource, message));
    }
    check_link(image, link)?;
    if image.mirrors().count() >= MAX_MIRRORS {
        return Err(violation(format!(
            "a cluster has at most {MAX_MIRRORS} mirrors: delete one first"
        )));
    }
    if link.source_cluster_id == cluster_id {
        return Err(Refusal::invalid_request(format!(
            "the source at {} is this cluster: both have the cluster id {cluster_id}",
            link.addresses.join(",")
        )));
    }
    Ok(vec![MetadataRecord::MirrorLink(link.clone())])
}

pub(super) fn update(
    image: &MetadataImage,
    link: &MirrorLink,
    update: &MirrorUpdate,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let updated = update.apply(link)?;
    if link.ended.is_some() && (update.topics.is_some() || update.groups.is_some()) {
        return Err(violation(format!(
            "mirror {} was promoted or failed over, and copies nothing any more: create another one",
            link.name
        )));
    }
    check_link(image, &updated)?;
    // The ACLs that exist at this point must not be taken for an older version's copies.
    if updated.copy_acls && !link.copy_acls && image.feature(KUORUM_VERSION) >= INTEGRITY_LEVEL {
        let tracked = MetadataRecord::MirrorAccess {
            mirror: link.name.clone(),
            fact: AccessFact::Tracked,
            holds: true,
        };
        return Ok(vec![MetadataRecord::MirrorLink(updated), tracked]);
    }
    Ok(changed(link, updated))
}

pub(super) fn set_paused(link: &MirrorLink, paused: bool) -> Result<Vec<MetadataRecord>, Refusal> {
    if link.ended.is_some() {
        return Err(violation(format!(
            "mirror {} was promoted or failed over, and copies nothing any more",
            link.name
        )));
    }
    let updated = MirrorLink {
        paused,
        ..link.clone()
    };
    Ok(changed(link, updated))
}

pub(super) fn delete(
    image: &MetadataImage,
    link: &MirrorLink,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let topics = image.topics_of_mirror(&link.name);
    let closed = topics.filter(|(_, mirrored)| !mirrored.is_open());
    let closed: Vec<&str> = closed.map(|(topic, _)| topic.name.as_str()).collect();
    if !closed.is_empty() {
        return Err(violation(format!(
            "mirror {} has topics that are not open for writing ({}): promote them or fail them \
             over, or pause the mirror and delete them",
            link.name,
            some_of(closed)
        )));
    }
    let name = link.name.clone();
    let topics = image.topics_of_mirror(&link.name);
    let former = topics.filter_map(|(topic, _)| image.former_mirror_record(topic.id));
    Ok(former
        .chain([MetadataRecord::RemoveMirrorLink { name }])
        .collect())
}

fn changed(link: &MirrorLink, updated: MirrorLink) -> Vec<MetadataRecord> {
    Vec::from_iter((updated != *link).then_some(MetadataRecord::MirrorLink(updated)))
}

/// Checks everything about a new or changed mirror that can be known without asking its source.
pub fn check_link(image: &MetadataImage, link: &MirrorLink) -> Result<(), Refusal> {
    if image.feature(KUORUM_VERSION) < OPERATIONS_LEVEL {
        let message = format!(
            "mirrors need {KUORUM_VERSION} {OPERATIONS_LEVEL}; once every node is upgraded, run \
             `kuorum features upgrade --feature {KUORUM_VERSION}={OPERATIONS_LEVEL}`"
        );
        return Err(Refusal::new(ErrorCode::UnsupportedVersion, message));
    }
    if link.copy_quotas && image.feature(KUORUM_VERSION) < INTEGRITY_LEVEL {
        let message = format!(
            "copying quotas needs {KUORUM_VERSION} {INTEGRITY_LEVEL}; once every node is upgraded, \
             run `kuorum features upgrade --feature {KUORUM_VERSION}={INTEGRITY_LEVEL}`"
        );
        return Err(Refusal::new(ErrorCode::UnsupportedVersion, message));
    }
    check_name(&link.name)
        .and_then(|()| check_source(link))
        .and_then(|()| check_topics(&link.topics))
        .and_then(|()| check_list("group patterns", &link.groups.0))
        .and_then(|()| check_cost(image, link))
        .map_err(Refusal::invalid_request)?;
    let others = image.mirrors().filter(|other| other.name != link.name);
    for other in others.filter(|other| other.ended.is_none() && link.ended.is_none()) {
        if let Some((ours, theirs)) = link.topics.overlap(&other.topics) {
            return Err(violation(format!(
                "the pattern {ours} overlaps {theirs} of mirror {}, and a topic can have only one \
                 source: narrow one of them, or exclude it from the other with a leading !",
                other.name
            )));
        }
    }
    Ok(())
}

/// Refuses a mirror that selects a topic of the source whose name is taken in this cluster.
pub fn check_local_topics<'a>(
    image: &MetadataImage,
    link: &MirrorLink,
    source_topics: impl IntoIterator<Item = &'a str>,
) -> Result<(), Refusal> {
    let is_taken = |name: &&str| {
        image.topic(name).is_some_and(|topic| {
            let mirrored = image.mirror_topic(topic.id);
            mirrored.is_none_or(|it| it.mirror != link.name)
        })
    };
    let selected = source_topics.into_iter().filter(|name| link.selects(name));
    let taken: Vec<&str> = selected.filter(is_taken).collect();
    if taken.is_empty() {
        return Ok(());
    }
    let message = format!(
        "a local topic of the same name already exists for {}: delete it, or exclude it with the \
         pattern !NAME. If the source is a copy of it, create the mirror with --fail-back",
        some_of(taken)
    );
    Err(Refusal::new(ErrorCode::TopicAlreadyExists, message))
}

fn check_name(name: &str) -> Result<(), String> {
    let starts_plainly = name.starts_with(|first: char| first.is_ascii_alphanumeric());
    match starts_plainly && name.len() <= MAX_NAME_BYTES && name.chars().all(is_name_character) {
        true => Ok(()),
        false => Err(format!(
            "a mirror's name has 1 to {MAX_NAME_BYTES} letters, digits, '.', '_' and '-', and \
             starts with a letter or digit"
        )),
    }
}

fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '.' | '_' | '-')
}

fn check_source(link: &MirrorLink) -> Result<(), String> {
    if link.addresses.is_empty() {
        return Err("the source needs at least one address".to_owned());
    }
    check_list("addresses", &link.addresses)?;
    let is_address = |text: &String| ListenAddress::parse(text).is_some() && !text.contains('@');
    // The address is not quoted, because it may be a URL with a password in it.
    if let Some(index) = link.addresses.iter().position(|it| !is_address(it)) {
        return Err(format!(
            "address {} of the source is not HOST:PORT",
            index + 1
        ));
    }
    let properties = link.properties.0.iter();
    let bytes = properties.map(|(name, value)| name.len() + value.expose().len());
    if bytes.sum::<usize>() > MAX_PROPERTIES_BYTES {
        return Err(format!(
            "the source's client properties take more than {MAX_PROPERTIES_BYTES} bytes"
        ));
    }
    Ok(())
}

fn check_topics(topics: &Patterns) -> Result<(), String> {
    check_list("topic patterns", &topics.0)?;
    if topics.included().next().is_none() {
        return Err("a mirror needs a topic pattern that does not start with !".to_owned());
    }
    for pattern in &topics.0 {
        let glob = pattern.strip_prefix('!').unwrap_or(pattern);
        let is_legal = |it: char| is_name_character(it) || matches!(it, '*' | '?');
        if !glob.chars().all(is_legal) {
            return Err(format!(
                "no topic can match {pattern:?}: patterns are globs with * and ?, not regular \
                 expressions"
            ));
        }
    }
    match topics.included().find(|name| is_never_mirrored(name)) {
        None => Ok(()),
        Some(name) => Err(format!(
            "{name} is an internal topic and is never mirrored; group patterns copy offsets"
        )),
    }
}

/// Refuses a mirror whose glob patterns could take too long to match. Only changed patterns are
/// checked, so that a mirror whose existing patterns are too slow can still be paused.
fn check_cost(image: &MetadataImage, link: &MirrorLink) -> Result<(), String> {
    let known = image.mirror(&link.name);
    if known.is_none_or(|known| known.topics != link.topics) {
        link.topics.check_cost()?;
    }
    if known.is_none_or(|known| known.groups != link.groups) {
        link.groups.check_cost()?;
    }
    Ok(())
}

fn check_list(what: &str, items: &[String]) -> Result<(), String> {
    let is_sound = |item: &String| {
        !matches!(item.as_str(), "" | "!")
            && item.len() <= MAX_ITEM_BYTES
            && !item.contains(char::is_control)
    };
    match items.len() <= MAX_ITEMS && items.iter().all(is_sound) {
        true => Ok(()),
        false => Err(format!(
            "a mirror has at most {MAX_ITEMS} {what}, each of 1 to {MAX_ITEM_BYTES} bytes without \
             control codes"
        )),
    }
}
