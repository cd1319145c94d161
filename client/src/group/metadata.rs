//! The group identity used for transactional offset commits.

use std::collections::BTreeMap;
use std::sync::Arc;

use kuorum_protocol::TopicId;

/// Identifies the group and the member for which a transaction commits offsets. See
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
    member_state: MemberState,
    /// The ids of the topics that the member's positions belong to.
    pub(crate) topic_ids: BTreeMap<Arc<str>, TopicId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum MemberState {
    /// Not a group member: the application assigns partitions manually.
    Outside,
    Member {
        generation: i32,
        id: String,
    },
    /// A group consumer that currently has no valid generation.
    Missing,
}

impl GroupMetadata {
    /// Creates group metadata for an application that assigns partitions manually instead of
    /// joining the group. The coordinator then cannot stop two such applications from committing
    /// offsets for the same partition.
    pub fn new(group_id: impl Into<String>) -> Self {
        Self {
            group: group_id.into(),
            instance: None,
            member_state: MemberState::Outside,
            topic_ids: BTreeMap::new(),
        }
    }

    /// Creates metadata for a group consumer. `generation` is `None` if it is not currently a
    /// member.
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
            member_state: match generation {
                Some(generation) => MemberState::Member {
                    generation,
                    id: id.to_owned(),
                },
                None => MemberState::Missing,
            },
            topic_ids,
        }
    }

    /// Returns the group id.
    pub fn group_id(&self) -> &str {
        &self.group
    }

    /// Returns whether the consumer has no valid generation, so that others may own its partitions.
    pub(crate) fn is_missing(&self) -> bool {
        self.member_state == MemberState::Missing
    }

    pub(crate) fn instance(&self) -> Option<&str> {
        self.instance.as_deref()
    }

    /// Returns the generation and member id to put in a request.
    pub(crate) fn member(&self) -> (i32, &str) {
        match &self.member_state {
            MemberState::Member { generation, id } => (*generation, id),
            MemberState::Outside | MemberState::Missing => (-1, ""),
        }
    }
}
