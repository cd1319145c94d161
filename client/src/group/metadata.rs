//! Who commits a group's offsets.

use std::collections::BTreeMap;
use std::sync::Arc;

use kuorum_protocol::TopicId;

/// Says for which group, and as which member of it, offsets are committed in a transaction: see
/// [`Transaction::send_offsets`](crate::Transaction::send_offsets).
///
/// ```
/// use kuorum_client::GroupMetadata;
///
/// // A member asks `GroupConsumer::group_metadata` instead.
/// let group = GroupMetadata::new("billing");
/// assert_eq!(group.group_id(), "billing");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMetadata {
    group: String,
    instance: Option<String>,
    standing: Standing,
    /// The topics that the member's positions are in.
    pub(crate) topic_ids: BTreeMap<Arc<str>, TopicId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Standing {
    /// Nobody's partitions are shared out: the application chooses them itself.
    Outside,
    Member {
        generation: i32,
        id: String,
    },
    /// A member that the group does not count at the moment.
    Missing,
}

impl GroupMetadata {
    /// For an application that is no member and chooses its partitions itself. Nothing keeps two of
    /// them apart.
    pub fn new(group_id: impl Into<String>) -> Self {
        Self {
            group: group_id.into(),
            instance: None,
            standing: Standing::Outside,
            topic_ids: BTreeMap::new(),
        }
    }

    /// `generation`: none if the group does not count the member.
    pub(crate) fn of_member(
        group: &str,
        instance: Option<&str>,
        generation: Option<i32>,
        id: &str,
        topic_ids: BTreeMap<Arc<str>, TopicId>,
    ) -> Self {
        Self {
            group: group.to_owned(),
            instance: instance.map(str::to_owned),
            standing: match generation {
                Some(generation) => Standing::Member {
                    generation,
                    id: id.to_owned(),
                },
                None => Standing::Missing,
            },
            topic_ids,
        }
    }

    /// The group.
    pub fn group_id(&self) -> &str {
        &self.group
    }

    /// Whether others may have the partitions of this member.
    pub(crate) fn is_missing(&self) -> bool {
        self.standing == Standing::Missing
    }

    pub(crate) fn instance(&self) -> Option<&str> {
        self.instance.as_deref()
    }

    /// Generation and member id, as requests have them.
    pub(crate) fn member(&self) -> (i32, &str) {
        match &self.standing {
            Standing::Member { generation, id } => (*generation, id),
            Standing::Outside | Standing::Missing => (-1, ""),
        }
    }
}
