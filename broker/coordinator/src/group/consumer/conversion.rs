//! Converts a group that has members between the classic protocol and the KIP-848 consumer
//! protocol.
//!
//! Invariant: every member keeps its id, generation and partitions, so its offset commits stay
//! valid.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_protocol::Now;

use super::Consumer;
use super::classic_members::by_id;
use super::decide::fingerprint;
use super::reconcile::without;
use super::table::Draft;
use super::topics::Topics;
use crate::group::classic::{Classic, State};
use crate::group::member::{Member, Waiting};
use crate::group::{from_millis, to_millis};
use crate::records::Entry;
use crate::records::consumer::{
    ClassicMetadata, ConsumerRecord, Current, GroupEpoch, MemberValue, TargetEpoch, flatten,
};
use crate::subscription;

/// The reason why a non-empty classic group refuses a KIP-848 member, or a KIP-848 group refuses a
/// classic member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MigrationError {
    #[error(
        "mixing protocols needs kuorum.version 1; once every node is upgraded, run `kuorum \
         features upgrade`"
    )]
    FeatureLevel,
    #[error("group.consumer.migration.policy does not allow it")]
    Policy,
    #[error("its members are not consumers")]
    ProtocolType,
    #[error("it has more members than group.consumer.max.size")]
    Size,
    #[error("the subscription or assignment of a member is malformed")]
    Malformed,
    #[error("its assignor adds user data that would be lost; switch to a standard assignor first")]
    CustomAssignor,
}

/// The client-side assignors that do not need the user data field of an assignment. A classic group
/// that uses one of them can be converted to KIP-848, which drops that field. The field is not
/// always empty even for these assignors, because a librdkafka group leader fills it with the user
/// data of the member's subscription.
const STANDARD_ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];

/// Whether each partition of each subscribed topic is assigned to a member.
pub(crate) fn is_fully_assigned<T>(classic: &Classic<T>, topics: &dyn Topics) -> bool {
    let mut assigned = BTreeMap::<String, BTreeSet<i32>>::new();
    for (_, member) in classic.members() {
        for (topic, partitions) in subscription::assigned(&member.assignment).unwrap_or_default() {
            assigned.entry(topic).or_default().extend(partitions);
        }
    }
    classic.subscriptions().into_iter().flatten().all(|topic| {
        let count = topics.find(&topic).map_or(0, |(_, count)| count);
        let assigned = assigned.get(&topic);
        (0..count).all(|index| assigned.is_some_and(|assigned| assigned.contains(&index)))
    })
}

impl Consumer {
    /// Converts a classic group to a KIP-848 group with the same members. Returns the new group and
    /// the records that create it.
    pub(crate) fn from_classic<T>(
        classic: &Classic<T>,
        topics: &dyn Topics,
        now: Now,
    ) -> Result<(Self, Vec<ConsumerRecord>), MigrationError> {
        let generation = classic.generation();
        let protocol = classic.protocol().unwrap_or_default();
        let is_standard = STANDARD_ASSIGNORS.contains(&protocol);
        let mut this = Self {
            rebalances: classic.rebalances().clone(),
            ..Self::default()
        };
        let mut draft = Draft::new(&mut this.table);
        // Skip members that are still waiting for their first JoinGroup response, because they may
        // not know their member id yet. They own no partitions, and will simply join again.
        for (id, member) in classic.members().filter(|(_, member)| !member.is_new()) {
            let (value, current) = convert(member, generation, is_standard, topics)?;
            let target = current.assigned.clone();
            draft.put(ConsumerRecord::Member(id.to_owned(), Some(value)));
            draft.put(ConsumerRecord::Target(id.to_owned(), Some(target)));
            draft.put(ConsumerRecord::Current(id.to_owned(), Some(current)));
        }
        // If the classic group was rebalancing or has unassigned partitions, the coordinator must
        // compute a new assignment after the conversion.
        let is_settled = classic.state() == State::Stable && is_fully_assigned(classic, topics);
        draft.put(ConsumerRecord::Epoch(Some(GroupEpoch {
            epoch: generation,
            // If a new assignment is needed, store a wrong hash of the topic metadata on purpose.
            // The next heartbeat takes the mismatch for a metadata change and bumps the group
            // epoch.
            topics: fingerprint(draft.table, topics) ^ i64::from(!is_settled),
        })));
        draft.put(ConsumerRecord::TargetEpoch(Some(TargetEpoch {
            epoch: generation,
            at: now.wall,
        })));
        let records = draft.changes.records;
        this.update_timers(now.monotonic);
        for (id, member) in classic.members() {
            if let Some(connection) = this.commit_connection(id) {
                *connection = member.commit_connection;
            }
        }
        Ok((this, records))
    }

    /// Converts this group to a classic group and its record, if all members are classic. A classic
    /// group has a single generation, so this returns `None` until all members have the same epoch
    /// and no partitions to revoke.
    pub(crate) fn to_classic<T>(
        &self,
        group: &str,
        topics: &dyn Topics,
        now: Now,
    ) -> Option<(Classic<T>, Entry)> {
        let generation = self.members().next()?.current.epoch;
        let is_ready = self.members().all(|member| {
            member.value.classic.is_some()
                && member.current.epoch == generation
                && member.current.pending_revocation.is_empty()
        });
        if !is_ready {
            return None;
        }
        let mut members = BTreeMap::new();
        for member in self.members() {
            let (value, classic) = (member.value, member.value.classic.as_ref()?);
            let session_timeout = from_millis(classic.session_timeout_ms);
            let timers = self.timers.get(member.id)?;
            let converted = Member {
                instance_id: value.instance_id.clone(),
                client_id: value.client_id.clone(),
                client_host: value.client_host.clone(),
                session_timeout,
                rebalance_timeout: from_millis(value.rebalance_timeout_ms),
                protocols: classic.protocols.clone(),
                assignment: member.classic_assignment(topics),
                waiting: Waiting::Nothing,
                deadline: timers.last + session_timeout,
                commit_connection: timers.commit_connection,
            };
            members.insert(member.id.to_owned(), converted);
        }
        let history = self.rebalances.clone();
        Some(Classic::without_leader(
            group, generation, members, history, now,
        ))
    }

    /// The records that delete the group.
    pub(crate) fn tombstones(&self) -> Vec<ConsumerRecord> {
        self.table.tombstones()
    }
}

fn convert<T>(
    member: &Member<T>,
    generation: i32,
    is_standard: bool,
    topics: &dyn Topics,
) -> Result<(MemberValue, Current), MigrationError> {
    let classic = ClassicMetadata {
        session_timeout_ms: to_millis(member.session_timeout),
        protocols: member.protocols.clone(),
    };
    let subscription = classic.subscription().ok_or(MigrationError::Malformed)?;
    let assignment = subscription::parse_assignment(&member.assignment);
    let (assigned, has_user_data) = assignment.ok_or(MigrationError::Malformed)?;
    if has_user_data && !is_standard {
        return Err(MigrationError::CustomAssignor);
    }
    let assigned = by_id(&assigned, topics);
    // A member that uses cooperative rebalancing keeps reading revoked partitions until it rejoins.
    // So the partitions that it reported owning but is no longer assigned are pending revocation.
    let pending_revocation = without(&by_id(&subscription.owned, topics), &assigned);
    let owned = flatten(&assigned).chain(flatten(&pending_revocation));
    let current = Current {
        epoch: generation,
        previous_epoch: generation,
        assignment_epochs: owned.map(|partition| (partition, generation)).collect(),
        assigned,
        pending_revocation,
    };
    let value = MemberValue {
        instance_id: member.instance_id.clone(),
        rack_id: subscription.rack_id,
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        topics: subscription.topics,
        expression: None,
        rebalance_timeout_ms: to_millis(member.rebalance_timeout),
        assignor: None,
        classic: Some(classic),
    };
    Ok((value, current))
}
