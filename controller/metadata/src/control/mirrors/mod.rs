//! The rules for mirrors: an operator's commands, following the source's topics, the leaders'
//! reports, and what prevents a promotion.
//!
//! Invariant: no rule deletes a topic, and only a promotion or failover lets producers into one.

mod follow;
mod links;
pub mod promotion;
mod reports;
mod switch;

use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{Timestamp, TopicId};

pub use follow::{SourceTopic, follow};
pub use links::{MirrorUpdate, check_link, check_local_topics};
pub use reports::alter;

use super::{Decision, Refusal, recovery};
use crate::image::{MetadataImage, TopicImage};
use crate::mirror::{MirrorLink, Switch, SwitchKind};
use crate::record::{ConfigResource, MetadataRecord};

/// An operator's request about a mirror.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MirrorCommand {
    Create {
        link: MirrorLink,
        /// The id of this cluster, which must not be the source.
        cluster_id: String,
    },
    Update {
        name: String,
        update: MirrorUpdate,
    },
    SetPaused {
        name: String,
        paused: bool,
    },
    Delete {
        name: String,
    },
    /// Promotes or fails over. Topics that were switched before are left alone.
    Switch {
        name: String,
        kind: SwitchKind,
        /// `None` switches all topics and ends the mirror.
        topics: Option<Vec<TopicId>>,
    },
}

/// Validates a command and returns its records.
pub fn decide(
    image: &MetadataImage,
    command: &MirrorCommand,
    now: Timestamp,
) -> Result<Decision<()>, Refusal> {
    recovery::check_not_pending(image)?;
    let records = match command {
        MirrorCommand::Create { link, cluster_id } => links::create(image, link, cluster_id)?,
        MirrorCommand::Update { name, update } => {
            links::update(image, existing(image, name)?, update)?
        }
        MirrorCommand::SetPaused { name, paused } => {
            links::set_paused(existing(image, name)?, *paused)?
        }
        MirrorCommand::Delete { name } => links::delete(image, existing(image, name)?)?,
        MirrorCommand::Switch { name, kind, topics } => {
            let switch = Switch {
                kind: *kind,
                at: now,
            };
            switch::begin(image, existing(image, name)?, switch, topics.as_deref())?
        }
    };
    Ok(Decision {
        records,
        response: (),
    })
}

/// Looks up a mirror.
pub fn existing<'a>(image: &'a MetadataImage, name: &str) -> Result<&'a MirrorLink, Refusal> {
    let missing = || {
        let message = format!("there is no mirror {name:?}");
        Refusal::new(ErrorCode::ResourceNotFound, message)
    };
    image.mirror(name).map(|link| &**link).ok_or_else(missing)
}

/// The mirror through which a topic follows a source, if it does.
pub fn followed_by<'a>(image: &'a MetadataImage, topic: &TopicImage) -> Option<&'a MirrorLink> {
    let mirrored = image
        .mirror_topic(topic.id)
        .filter(|it| it.is_following())?;
    image.mirror(&mirrored.mirror).map(|link| &**link)
}

/// Refuses a change that only the source may make to a topic that follows it.
pub(super) fn check_not_following(
    image: &MetadataImage,
    topic: &TopicImage,
    change: &str,
) -> Result<(), Refusal> {
    match followed_by(image, topic) {
        None => Ok(()),
        Some(link) => Err(violation(format!(
            "topic {} follows the source of mirror {}: {change} at the source, or promote the \
             topic first",
            topic.name, link.name
        ))),
    }
}

/// Refuses changes of the settings that a mirror would overwrite in its next round.
pub(super) fn check_settings(
    image: &MetadataImage,
    changes: &[MetadataRecord],
) -> Result<(), Refusal> {
    for change in changes {
        if let MetadataRecord::Config {
            resource: ConfigResource::Topic(topic),
            name,
            ..
        } = change
            && let Some(topic) = image.topic(topic)
            && followed_by(image, topic).is_some_and(|link| link.follows_setting(name))
        {
            check_not_following(image, topic, &format!("change {name}"))?;
        }
    }
    Ok(())
}

/// Refuses to delete a topic that its mirror would at once copy anew. That is allowed if the topic
/// has stopped or the mirror is paused, because it is how an operator starts over.
pub(super) fn check_deletion(image: &MetadataImage, topic: &TopicImage) -> Result<(), Refusal> {
    let mirrored = image.mirror_topic(topic.id);
    let has_stopped = mirrored.is_some_and(|it| it.stops().next().is_some());
    match followed_by(image, topic) {
        Some(link) if link.is_copying() && link.selects(&topic.name) && !has_stopped => {
            Err(violation(format!(
                "mirror {} would copy topic {} again: pause the mirror, or exclude the topic from \
                 its patterns, before you delete the topic",
                link.name, topic.name
            )))
        }
        _ => Ok(()),
    }
}

fn violation(message: String) -> Refusal {
    Refusal::new(ErrorCode::PolicyViolation, message)
}

/// Formats the first few names, and says how many more there are.
fn some_of(mut names: Vec<&str>) -> String {
    const SHOWN: usize = 5;
    names.sort_unstable();
    match names.len().checked_sub(SHOWN) {
        None | Some(0) => names.join(", "),
        Some(more) => format!("{} and {more} more", names[..SHOWN].join(", ")),
    }
}
