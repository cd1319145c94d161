//! One member of a classic group.

use std::time::Duration;

use bytes::Bytes;
use kuorum_protocol::Monotonic;

use super::{UNKNOWN_CONNECTION, from_millis, to_millis};
use crate::records::{MemberValue, Protocol};

/// A member's pending request.
#[derive(Clone, Debug)]
pub(crate) enum Waiting<T> {
    Nothing,
    /// The member is waiting for its JoinGroup response. A new member is removed at `until`,
    /// because its client may have disconnected without notice.
    Join {
        token: T,
        until: Option<Monotonic>,
    },
    /// A pending SyncGroup.
    Sync(T),
}

/// A member.
#[derive(Clone, Debug)]
pub(crate) struct Member<T> {
    pub instance_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub session_timeout: Duration,
    pub rebalance_timeout: Duration,
    /// The supported protocols, in order of preference.
    pub protocols: Vec<Protocol>,
    pub assignment: Bytes,
    pub waiting: Waiting<T>,
    /// The time at which the session expires. It is ignored while a request is pending.
    pub deadline: Monotonic,
    /// The id of the newest connection on which the member has committed offsets. Used to recognize
    /// a late commit from an older connection.
    pub commit_connection: u64,
}

impl<T> Member<T> {
    pub fn is_joining(&self) -> bool {
        matches!(self.waiting, Waiting::Join { .. })
    }

    /// Whether the member waits for its first generation, and so has never owned a partition.
    pub fn is_new(&self) -> bool {
        matches!(self.waiting, Waiting::Join { until: Some(_), .. })
    }

    pub fn is_syncing(&self) -> bool {
        matches!(self.waiting, Waiting::Sync(_))
    }

    /// Renews the member's session.
    pub fn seen(&mut self, now: Monotonic) {
        self.deadline = now + self.session_timeout;
    }

    /// Returns when the member will be removed from the group for inactivity. Returns `None` while
    /// it waits for a JoinGroup or SyncGroup response, except that a new member's first JoinGroup
    /// has its own deadline.
    pub fn expires(&self) -> Option<Monotonic> {
        match self.waiting {
            Waiting::Nothing => Some(self.deadline),
            Waiting::Join { until, .. } => until,
            Waiting::Sync(_) => None,
        }
    }

    /// Removes and returns the token that identifies the member's unanswered JoinGroup or SyncGroup
    /// request.
    pub fn take_waiting(&mut self) -> Option<T> {
        match std::mem::replace(&mut self.waiting, Waiting::Nothing) {
            Waiting::Nothing => None,
            Waiting::Join { token, .. } | Waiting::Sync(token) => Some(token),
        }
    }

    /// Returns the member's metadata for `protocol`.
    pub fn metadata(&self, protocol: Option<&str>) -> Bytes {
        let spoken = self
            .protocols
            .iter()
            .find(|spoken| Some(spoken.name.as_str()) == protocol);
        spoken.map_or_else(Bytes::new, |spoken| spoken.metadata.clone())
    }

    pub fn supports(&self, protocol: &str) -> bool {
        self.protocols.iter().any(|spoken| spoken.name == protocol)
    }

    /// Restores a member from its entry in the group's log record. Its session timeout starts again
    /// at `now`.
    pub fn of_record(value: &MemberValue, protocol: Option<&str>, now: Monotonic) -> Self {
        let session_timeout = from_millis(value.session_timeout_ms);
        Self {
            instance_id: value.instance_id.clone(),
            client_id: value.client_id.clone(),
            client_host: value.client_host.clone(),
            session_timeout,
            rebalance_timeout: from_millis(value.rebalance_timeout_ms),
            protocols: vec![Protocol {
                name: protocol.unwrap_or_default().to_owned(),
                metadata: value.subscription.clone(),
            }],
            assignment: value.assignment.clone(),
            waiting: Waiting::Nothing,
            deadline: now + session_timeout,
            commit_connection: UNKNOWN_CONNECTION,
        }
    }

    /// Builds the member's entry for the group's log record. `assignment` is passed in because a
    /// new assignment is written to the log before the member adopts it.
    pub fn to_record(
        &self,
        member_id: &str,
        protocol: Option<&str>,
        assignment: Bytes,
    ) -> MemberValue {
        MemberValue {
            member_id: member_id.to_owned(),
            instance_id: self.instance_id.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            rebalance_timeout_ms: to_millis(self.rebalance_timeout),
            session_timeout_ms: to_millis(self.session_timeout),
            subscription: self.metadata(protocol),
            assignment,
        }
    }
}
