//! The rules for changing the quorum's members (KIP-853), free of I/O.
//!
//! Invariant: one change runs at a time. An address is recorded only if a controller with the
//! expected directory id has just responded there. A voter is removed only if a majority of the
//! remaining voters has just responded.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_metadata::config_def::ListenAddress;
use kuorum_metadata::image::{KUORUM_VERSION, OPERATIONS_LEVEL};
use kuorum_metadata::rpc::{RpcError, VoterChange};
use kuorum_metadata::{MetadataImage, Refusal};
use kuorum_protocol::DirectoryId;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_rules::features;

use super::network::{ControllerInfo, Identity};
use super::types::{ControllerId, Membership, Voter};

/// Why a change of the voters was refused or did not finish.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// Another change has not finished.
    #[error("{0}")]
    InProgress(String),
    /// The quorum would lose its majority.
    #[error("{0}")]
    VoterNeeded(String),
    /// The controller at the given address does not answer, or cannot serve as the quorum member
    /// that the request names.
    #[error("{0}")]
    Unsuitable(String),
    #[error(transparent)]
    Refused(#[from] Refusal),
}

impl From<ChangeError> for RpcError {
    fn from(error: ChangeError) -> Self {
        let code = match &error {
            // Kafka also returns REQUEST_TIMED_OUT if an earlier change of the voters is still
            // pending.
            ChangeError::InProgress(_) => ErrorCode::RequestTimedOut,
            ChangeError::VoterNeeded(_) | ChangeError::Unsuitable(_) => ErrorCode::InvalidRequest,
            ChangeError::Refused(refusal) => refusal.code,
        };
        Self::new(code, error.to_string())
    }
}

/// The quorum's voters and learners, according to the latest membership entry in a controller's
/// Raft log.
#[derive(Clone, Debug, Default)]
pub(super) struct Members {
    /// One set normally, or the old and the new set in a joint configuration.
    pub voters: Vec<BTreeSet<ControllerId>>,
    /// The voters and the learners.
    pub nodes: BTreeMap<ControllerId, Voter>,
    /// The offset of the Raft log entry that holds this list of voters and learners.
    pub offset: i64,
    pub is_committed: bool,
}

impl Members {
    pub fn new(offset: Option<u64>, membership: &Membership, applied_end: i64) -> Self {
        let offset = offset.map_or(-1, |offset| offset as i64);
        Self {
            voters: membership.get_joint_config().clone(),
            nodes: membership
                .nodes()
                .map(|(id, node)| (*id, node.clone()))
                .collect(),
            offset,
            is_committed: offset < applied_end,
        }
    }

    pub fn is_voter(&self, id: ControllerId) -> bool {
        self.voters.iter().any(|set| set.contains(&id))
    }

    pub fn learner(&self) -> Option<ControllerId> {
        self.nodes.keys().copied().find(|id| !self.is_voter(*id))
    }

    pub fn is_changing(&self) -> bool {
        !self.is_committed || self.voters.len() > 1 || self.learner().is_some()
    }

    /// Returns the next step of an unfinished change of the quorum's members, if one is due.
    /// `has_caught_up` and `is_overdue` tell whether the controller that is being added has caught
    /// up with the log, and whether it has run out of time to do so.
    pub fn next_step(&self, has_caught_up: bool, is_overdue: bool) -> Option<Step> {
        match (&self.voters[..], self.learner()) {
            _ if !self.is_committed => None,
            ([_, new], _) => Some(Step::LeaveJoint(new.clone())),
            (_, Some(id)) if has_caught_up => Some(Step::Promote(id)),
            (_, Some(id)) if is_overdue => Some(Step::RemoveLearner(id)),
            _ => None,
        }
    }
}

/// One change of the Raft membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    AddLearner(ControllerId, Voter),
    Promote(ControllerId),
    RemoveLearner(ControllerId),
    RemoveVoter(ControllerId),
    SetAddress(ControllerId, Voter),
    /// Completes a change of voters: switches Raft from the joint configuration (old and new voters
    /// together) to these new voters alone.
    LeaveJoint(BTreeSet<ControllerId>),
}

/// The information that the Raft leader uses to validate and plan a change of the quorum's voters.
#[derive(Debug)]
pub(super) struct Facts<'a> {
    pub leader: &'a Identity,
    pub image: &'a MetadataImage,
    pub members: &'a Members,
    /// The members that have just answered.
    pub responding: BTreeMap<ControllerId, ControllerInfo>,
    /// The address from [`address_to_check`], with the identity of the controller that responded
    /// there, or the error if none did.
    pub found: Option<(String, Result<ControllerInfo, String>)>,
}

/// Returns the controller address that this change of voters would store in the Raft membership.
/// The caller must first check which controller answers there.
pub(super) fn address_to_check(
    change: &VoterChange,
    members: &Members,
) -> Result<Option<String>, Refusal> {
    let text = match change {
        VoterChange::Remove { .. } => return Ok(None),
        VoterChange::Replace { id, address: None } => {
            return Ok(members.nodes.get(id).map(|node| node.address.clone()));
        }
        VoterChange::Add { address, .. }
        | VoterChange::SetAddress { address, .. }
        | VoterChange::Replace {
            address: Some(address),
            ..
        } => address,
    };
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:".contains(&byte);
    let address = ListenAddress::parse(text)
        .filter(|it| it.host.len() <= 253 && it.host.bytes().all(is_plain))
        .filter(|it| it.port != 0 && !it.is_unspecified());
    let message = "the address must be the host:port at which other nodes reach the \
                   controller's controller.listener";
    match address {
        Some(address) => Ok(Some(address.to_string())),
        None => Err(Refusal::new(ErrorCode::InvalidRequest, message)),
    }
}

impl Facts<'_> {
    /// Returns the Raft membership operations, such as adding a learner, that start the requested
    /// change of voters. The list is empty if they have already been carried out.
    pub fn plan(&self, change: &VoterChange) -> Result<Vec<Step>, ChangeError> {
        let (id, members) = (change.id(), self.members);
        let learner = members.learner().filter(|_| members.is_committed);
        if learner == Some(id) {
            match change {
                VoterChange::Remove { directory_id, .. } => {
                    self.member(id, *directory_id)?;
                    return Ok(vec![Step::RemoveLearner(id)]);
                }
                // If the controller is already a learner, this is a retry of the same request,
                // which only has to wait for it to catch up.
                VoterChange::Add { directory_id, .. }
                    if self.newcomer(id, *directory_id).as_ref() == Ok(&members.nodes[&id]) =>
                {
                    return Ok(Vec::new());
                }
                _ => {}
            }
        }
        if members.is_changing() {
            return Err(ChangeError::InProgress(match learner {
                Some(learner) => format!(
                    "controller {learner} is still being added: wait for it, or cancel that with \
                     `kuorum quorum remove {learner}`"
                ),
                None => {
                    "another change of the voters is under way: try again in a moment".to_owned()
                }
            }));
        }
        match change {
            VoterChange::Add { directory_id, .. } => {
                if members.is_voter(id) {
                    let message = format!(
                        "controller {id} is a voter already. If it has lost its directory, run \
                         `kuorum quorum replace {id}`"
                    );
                    return Err(Refusal::new(ErrorCode::DuplicateVoter, message).into());
                }
                self.require_level()?;
                Ok(vec![Step::AddLearner(
                    id,
                    self.newcomer(id, *directory_id)?,
                )])
            }
            VoterChange::Remove { directory_id, .. } => {
                self.member(id, *directory_id)?;
                self.require_majority_without(id)?;
                Ok(vec![Step::RemoveVoter(id)])
            }
            VoterChange::Replace { .. } => {
                let voter = self.member(id, None)?;
                self.require_level()?;
                let newcomer = self.newcomer(id, None)?;
                if newcomer.directory_id == voter.directory_id {
                    let message = format!(
                        "controller {id} at {} still has the voter's directory, so there is \
                         nothing to replace",
                        newcomer.address
                    );
                    return Err(Refusal::new(ErrorCode::DuplicateVoter, message).into());
                }
                if id == self.leader.controller_id {
                    return Err(ChangeError::VoterNeeded(format!(
                        "the old controller {id} is the active one: stop it first"
                    )));
                }
                self.require_majority_without(id)?;
                Ok(vec![Step::RemoveVoter(id), Step::AddLearner(id, newcomer)])
            }
            VoterChange::SetAddress { .. } => {
                let voter = self.member(id, None)?;
                let (moved, _) = self.found(id, Some(voter.directory_id))?;
                Ok(Vec::from_iter(
                    (moved != *voter).then_some(Step::SetAddress(id, moved)),
                ))
            }
        }
    }

    fn member(&self, id: ControllerId, directory: Option<DirectoryId>) -> Result<&Voter, Refusal> {
        let message = match (self.members.nodes.get(&id), directory) {
            (Some(voter), Some(named)) if named != voter.directory_id => format!(
                "voter {id} has directory {}, not {named}",
                voter.directory_id
            ),
            (Some(voter), _) => return Ok(voter),
            (None, _) => format!(
                "controller {id} is not a voter: `kuorum quorum status` lists the voters, and \
                 `kuorum quorum add` adds one"
            ),
        };
        Err(Refusal::new(ErrorCode::VoterNotFound, message))
    }

    /// Checks that controller `id` of this cluster answered at the address that the voter change
    /// would store.
    fn found(
        &self,
        id: ControllerId,
        directory: Option<DirectoryId>,
    ) -> Result<(Voter, &ControllerInfo), ChangeError> {
        let unsuitable = |message| Err(ChangeError::Unsuitable(message));
        let (address, info) = match &self.found {
            Some((address, Ok(info))) => (address, info),
            Some((address, Err(why))) => {
                return unsuitable(format!(
                    "no controller answers at {address} ({why}): start controller {id}, and give \
                     the address of its controller.listener"
                ));
            }
            None => return unsuitable(format!("give the address of controller {id}")),
        };
        if info.cluster_id != self.leader.cluster_id {
            let message = format!(
                "the controller at {address} belongs to cluster {}: format it with --cluster-id {}",
                info.cluster_id, self.leader.cluster_id
            );
            return Err(Refusal::new(ErrorCode::InconsistentClusterId, message).into());
        }
        if info.controller_id != id {
            let other = info.controller_id;
            return unsuitable(format!(
                "the controller at {address} has node.id {other}, not {id}"
            ));
        }
        if let Some(expected) = directory.filter(|it| *it != info.directory_id) {
            return unsuitable(format!(
                "controller {id} at {address} has directory {}, not {expected}",
                info.directory_id
            ));
        }
        let voter = Voter {
            address: address.clone(),
            directory_id: info.directory_id,
        };
        Ok((voter, info))
    }

    /// Checks that a controller that is to be added to the quorum can replicate this quorum's log.
    fn newcomer(
        &self,
        id: ControllerId,
        directory: Option<DirectoryId>,
    ) -> Result<Voter, ChangeError> {
        let (voter, info) = self.found(id, directory)?;
        let is_member = self
            .members
            .nodes
            .get(&id)
            .is_some_and(|it| it.directory_id == voter.directory_id);
        let has_our_log =
            is_member || (info.quorum_id.is_some() && info.quorum_id == self.image.quorum_id());
        // Reject a controller that has another quorum's log. Its entries can have the same terms
        // and offsets as ours, so Raft would mistake them for ours.
        if !info.pristine && !has_our_log {
            return Err(ChangeError::Unsuitable(format!(
                "controller {id} holds a metadata log that is not known to be this quorum's: stop \
                 it, move its metadata.log.dir aside, and format it again. So that it founds no \
                 quorum of its own, set controller.quorum.bootstrap.servers to the other controllers"
            )));
        }
        if let Some((name, level)) = features::first_unsupported(self.image, &info.features) {
            return Err(ChangeError::Unsuitable(format!(
                "controller {id} does not support {name} {level}: upgrade it"
            )));
        }
        let is_local =
            |address: &str| ListenAddress::parse(address).is_some_and(|it| it.is_loopback());
        let mut others = self.members.nodes.iter().filter(|(other, _)| **other != id);
        if let Some((other, node)) = others.find(|(_, node)| is_local(&node.address))
            && !is_local(&voter.address)
        {
            return Err(ChangeError::Unsuitable(format!(
                "controller {id} cannot reach controller {other} at {}: record another address \
                 with `kuorum quorum set-address {other} HOST:PORT` first",
                node.address
            )));
        }
        Ok(voter)
    }

    /// Checks that the cluster's feature level allows adding a controller. Older releases reject
    /// requests from voters that they do not know yet.
    fn require_level(&self) -> Result<(), Refusal> {
        if self.image.feature(KUORUM_VERSION) >= OPERATIONS_LEVEL {
            return Ok(());
        }
        let message = format!(
            "adding a controller needs {KUORUM_VERSION} {OPERATIONS_LEVEL}: run `kuorum features \
             upgrade`. If a lost voter prevents that, run `kuorum quorum remove` for it first"
        );
        Err(Refusal::new(ErrorCode::UnsupportedVersion, message))
    }

    fn require_majority_without(&self, id: ControllerId) -> Result<(), ChangeError> {
        let remaining = self.members.nodes.keys().filter(|other| **other != id);
        let (up, down): (Vec<ControllerId>, Vec<_>) =
            remaining.partition(|other| self.responding.contains_key(*other));
        if up.len() <= down.len() {
            let down: Vec<_> = down.iter().map(ToString::to_string).collect();
            return Err(ChangeError::VoterNeeded(match down.is_empty() {
                true => format!("controller {id} is the only voter: add another one first"),
                false => format!(
                    "without controller {id} the quorum has no majority, because these controllers \
                     do not answer: {}. Start them, or remove them first",
                    down.join(", ")
                ),
            }));
        }
        // Check that the members support voter changes. A controller of an older release would not
        // finish the change if it became leader midway.
        let level =
            |other: &ControllerId| self.responding[other].features.get(KUORUM_VERSION).copied();
        match up
            .iter()
            .find(|other| level(other) < Some(OPERATIONS_LEVEL))
        {
            Some(old) => {
                let message = format!("controller {old} runs an older version: upgrade it first");
                Err(Refusal::new(ErrorCode::UnsupportedVersion, message).into())
            }
            None => Ok(()),
        }
    }
}
