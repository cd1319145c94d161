//! The transactional producer's state machine. It uses no clock, sockets or tasks, and has at most
//! one coordinator request in flight.
//!
//! Invariants:
//!
//! - A transaction commits only if all its records were acknowledged. One failed record fails the
//!   whole transaction.
//! - A commit is retried until its outcome is known, and no new transaction begins until the
//!   application has retrieved that outcome.
//! - In transaction version 1, only the epoch distinguishes delayed requests from new ones. So the
//!   epoch is bumped after an abort, and after a request that got no response. In version 2, every
//!   transaction has its own epoch.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kuorum_protocol::messages::add_offsets_to_txn::AddOffsetsToTxnRequest;
use kuorum_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic,
};
use kuorum_protocol::messages::end_txn::EndTxnRequest;
use kuorum_protocol::messages::init_producer_id::InitProducerIdRequest;
use kuorum_protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kuorum_protocol::{ApiKey, ErrorCode, LeaderEpoch, Monotonic, ProducerEpoch, ProducerId};
use kuorum_transport::Backoff;

use super::super::core::{CONCURRENT_TRANSACTIONS_BACKOFF, Key};
use crate::cluster::TransactionVersion;
use crate::consumer::TopicPartition;
use crate::error::{ProduceError, TransactionError};
use crate::group::GroupMetadata;

/// Timeout of a request's first attempt, kept short in case the broker is hung. It doubles with
/// each retry.
const INITIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// The producer settings that the state machine uses.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) id: String,
    pub(crate) timeout: Duration,
    pub(crate) request_timeout: Duration,
    pub(crate) retry_backoff: Duration,
    pub(crate) retry_backoff_max: Duration,
}

/// A group's consumed offsets, to be committed with the transaction.
#[derive(Clone, Debug)]
pub(crate) struct Offsets {
    pub(crate) group: GroupMetadata,
    pub(crate) next: BTreeMap<TopicPartition, i64>,
}

#[derive(Clone, Debug, PartialEq)]
enum Phase {
    /// The producer needs a producer id or an epoch bump.
    Uninitialised,
    Ready,
    InTransaction,
    /// In a transaction that can only be aborted.
    Failed(String),
    Committing,
    Aborting,
    /// The producer has failed fatally.
    FatalError(TransactionError),
}

/// The outcome of the last transaction that the application tried to commit.
#[derive(Clone, Debug, PartialEq)]
enum CommitResult {
    /// The outcome is not known yet.
    Pending,
    Committed,
    Aborted(String),
}

/// Which request to send to a coordinator. The state machine keeps this instead of the request
/// message, which is built from it for each attempt.
#[derive(Clone, Debug, PartialEq)]
enum RequestKind {
    InitProducerId,
    Partitions(BTreeSet<Key>),
    /// An AddOffsetsToTxn request, which adds a consumer group to the transaction.
    Group,
    Offsets,
    End {
        is_commit: bool,
    },
}

/// A request for the transaction coordinator or, for `Offsets`, the group coordinator.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum CoordinatorRequest {
    InitProducerId(InitProducerIdRequest),
    Partitions(AddPartitionsToTxnRequest),
    Group(AddOffsetsToTxnRequest),
    Offsets(TxnOffsetCommitRequest),
    End(EndTxnRequest),
}

/// The relevant fields of a coordinator's response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CoordinatorResponse {
    pub(crate) code: ErrorCode,
    /// The new producer id and epoch, if the response has them.
    pub(crate) producer: Option<(ProducerId, ProducerEpoch)>,
}

/// What the transaction state machine needs to know about the producer's record batches in order to
/// choose its next coordinator request in `step`.
#[derive(Clone, Debug, Default)]
pub(crate) struct BatchState {
    /// Partitions that must be added to the transaction before their batches can be sent.
    pub(crate) to_add: BTreeSet<Key>,
    /// Whether every record has been acknowledged or has failed.
    pub(crate) is_resolved: bool,
    /// Whether no produce request is in flight.
    pub(crate) is_quiet: bool,
}

/// A request to send to the transaction or group coordinator, with the transaction protocol version
/// (KIP-890) to use and the timeout for this attempt.
#[derive(Debug)]
pub(crate) struct PendingCall {
    pub(crate) coordinator_request: CoordinatorRequest,
    pub(crate) version: TransactionVersion,
    pub(crate) attempt_timeout: Duration,
}

/// The result of `step`: the coordinator request to send now, or the time at which to call `step`
/// again.
#[derive(Debug, Default)]
pub(crate) struct Step {
    /// The request to send, if one is due.
    pub(crate) coordinator_request: Option<PendingCall>,
    /// When to call `step` again, if no event occurs earlier.
    pub(crate) wake_at: Option<Monotonic>,
}

/// How a coordinator's response affects the sending of the producer's batches.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Effect {
    None,
    /// New batches use this producer id and epoch.
    Producer(ProducerId, ProducerEpoch),
    /// These partitions were added to the transaction and may be written to.
    Added(BTreeSet<Key>),
}

/// How to react to a response's error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reaction {
    Done,
    Again,
    /// Retry after a short delay, because the previous transaction is still ending.
    Soon,
    Abortable,
    Fatal,
}

#[derive(Debug)]
pub(crate) struct Transactions {
    settings: Settings,
    phase: Phase,
    commit_result: CommitResult,
    /// Whether the application has retrieved `commit_result`.
    is_outcome_reported: bool,
    producer: Option<(ProducerId, ProducerEpoch)>,
    /// The transaction protocol version (KIP-890) used with the current producer epoch, or `None`
    /// if no transaction has begun in this epoch.
    version: Option<TransactionVersion>,
    /// Whether the transaction coordinator may already have state for the current transaction,
    /// which must then be ended with an EndTxn request.
    is_begun: bool,
    /// Whether a coordinator request sent with the current producer epoch got no response, so that
    /// it may still reach the coordinator later.
    is_in_doubt: bool,
    offsets: Option<Offsets>,
    /// The group that AddOffsetsToTxn has added to the transaction.
    group: Option<String>,
    outstanding: Option<RequestKind>,
    /// The last request, if it must be retried.
    to_repeat: Option<RequestKind>,
    retry_at: Monotonic,
    backoff: Backoff,
    last_failure: String,
}

impl Transactions {
    pub(crate) fn new(settings: Settings) -> Self {
        Self {
            phase: Phase::Uninitialised,
            commit_result: CommitResult::Committed,
            is_outcome_reported: true,
            producer: None,
            version: None,
            is_begun: false,
            is_in_doubt: false,
            offsets: None,
            group: None,
            outstanding: None,
            to_repeat: None,
            retry_at: Monotonic::default(),
            backoff: Backoff::new(settings.retry_backoff, settings.retry_backoff_max),
            last_failure: "the coordinator has not responded yet".to_owned(),
            settings,
        }
    }

    /// Begins a transaction with this version. Returns `false` if the producer is not ready yet.
    pub(crate) fn begin(&mut self, version: TransactionVersion) -> Result<bool, TransactionError> {
        match &self.phase {
            Phase::FatalError(error) => return Err(error.clone()),
            _ if !self.is_outcome_reported => return Err(self.unknown()),
            // The application leaked the previous `Transaction` without committing or aborting it,
            // so abort it here.
            Phase::InTransaction | Phase::Failed(_) => {
                self.abort();
                return Ok(false);
            }
            Phase::Ready => {}
            Phase::Uninitialised | Phase::Committing | Phase::Aborting => return Ok(false),
        }
        if self.version.is_some_and(|used| used != version) {
            // The cluster's transaction version has changed. Reinitialise to bump the producer
            // epoch, so that delayed requests from before the change cannot join this transaction.
            self.phase = Phase::Uninitialised;
            return Ok(false);
        }
        self.version = Some(version);
        self.phase = Phase::InTransaction;
        Ok(true)
    }

    /// Checks that the transaction is open before a record is queued. If it is, notes that the
    /// coordinator may now have state for the transaction. If it is not, returns the error with
    /// which the record fails.
    pub(crate) fn take_record(&mut self) -> Result<(), ProduceError> {
        match &self.phase {
            Phase::InTransaction => {
                self.is_begun = true;
                Ok(())
            }
            _ => Err(self
                .refusal()
                .unwrap_or_else(|| aborted_error("it has ended"))),
        }
    }

    /// Adds offsets to the transaction. Wait for [`offsets_outcome`](Self::offsets_outcome) before
    /// adding more.
    pub(crate) fn take_offsets(&mut self, offsets: Offsets) {
        self.is_begun = true;
        self.offsets = Some(offsets);
    }

    /// Returns the result of adding offsets, or `None` while it is pending.
    pub(crate) fn offsets_outcome(&self) -> Option<Result<(), TransactionError>> {
        match self.error() {
            Some(error) => Some(Err(error)),
            None => self.offsets.is_none().then_some(Ok(())),
        }
    }

    /// Returns the error that has failed the transaction or the producer, if any.
    pub(crate) fn error(&self) -> Option<TransactionError> {
        match &self.phase {
            Phase::Failed(why) => Some(TransactionError::Abortable(why.clone())),
            Phase::FatalError(error) => Some(error.clone()),
            _ => None,
        }
    }

    /// Starts committing the transaction. [`outcome`](Self::outcome) returns the result.
    pub(crate) fn commit(&mut self) {
        self.is_outcome_reported = false;
        self.commit_result = match self.phase.clone() {
            Phase::InTransaction if !self.is_begun => {
                self.phase = Phase::Ready;
                CommitResult::Committed
            }
            Phase::InTransaction => {
                self.phase = Phase::Committing;
                CommitResult::Pending
            }
            Phase::Failed(why) => {
                self.abort();
                CommitResult::Aborted(why)
            }
            _ => CommitResult::Pending,
        };
    }

    /// Starts aborting the transaction. Returns `false` if none is open or it is already ending.
    pub(crate) fn abort(&mut self) -> bool {
        let is_open = matches!(self.phase, Phase::InTransaction | Phase::Failed(_));
        if is_open {
            self.phase = match self.is_begun {
                true => Phase::Aborting,
                false => Phase::Ready,
            };
            self.offsets = None;
        }
        is_open
    }

    /// Returns the result of the last commit, or `None` while it is pending or the transaction is
    /// still being aborted.
    pub(crate) fn outcome(&mut self) -> Option<Result<(), TransactionError>> {
        let outcome = match (&self.commit_result, &self.phase) {
            (CommitResult::Committed, _) => Ok(()),
            (_, Phase::FatalError(error)) => Err(error.clone()),
            (CommitResult::Pending, _) => return None,
            (CommitResult::Aborted(_), Phase::Aborting) if !self.is_outcome_reported => {
                return None;
            }
            (CommitResult::Aborted(why), _) => Err(TransactionError::Abortable(why.clone())),
        };
        self.is_outcome_reported = true;
        Some(outcome)
    }

    /// Returns the error to report when waiting for the commit's result times out.
    pub(crate) fn late_outcome(&mut self) -> TransactionError {
        match &self.commit_result {
            CommitResult::Aborted(why) => {
                self.is_outcome_reported = true;
                TransactionError::Abortable(why.clone())
            }
            _ => self.unknown(),
        }
    }

    fn unknown(&self) -> TransactionError {
        let kind = self.outstanding.as_ref().or(self.to_repeat.as_ref());
        TransactionError::Unknown(match (&self.commit_result, kind) {
            (CommitResult::Pending, Some(RequestKind::End { .. })) => self.last_failure.clone(),
            (CommitResult::Pending, _) => "not all of its records are acknowledged yet".to_owned(),
            _ => "call outcome() to get the result of the last commit".to_owned(),
        })
    }

    /// Returns `Some(Ok(()))` if a transaction can begin now, `Some(Err(_))` if the producer has
    /// failed fatally, and `None` if it is not ready yet.
    pub(crate) fn is_ready(&self) -> Option<Result<(), TransactionError>> {
        match &self.phase {
            Phase::Ready => Some(Ok(())),
            Phase::FatalError(error) => Some(Err(error.clone())),
            _ => None,
        }
    }

    /// Returns a description of the latest failure.
    pub(crate) fn last_failure(&self) -> &str {
        &self.last_failure
    }

    /// Returns the highest Produce version that the current transaction protocol (KIP-890) allows.
    pub(crate) fn newest_produce(&self) -> i16 {
        self.version().newest(ApiKey::Produce)
    }

    /// Returns the transaction protocol version (KIP-890) currently in use.
    pub(crate) fn version(&self) -> TransactionVersion {
        self.version.unwrap_or(TransactionVersion::One)
    }

    /// If the transaction can no longer commit, returns the error with which its pending records,
    /// and any sent later, must fail.
    pub(crate) fn refusal(&self) -> Option<ProduceError> {
        match (&self.phase, &self.commit_result) {
            (Phase::FatalError(TransactionError::Fatal { reason, .. }), _) => {
                Some(ProduceError::Fenced(reason.clone()))
            }
            (Phase::Failed(why), _) => Some(aborted_error(why)),
            (Phase::Aborting, CommitResult::Aborted(why)) if !self.is_outcome_reported => {
                Some(aborted_error(why))
            }
            (Phase::Aborting, _) => Some(aborted_error("the application aborted it")),
            _ => None,
        }
    }

    /// Handles a failed record by failing the transaction or, for a fatal error, the producer.
    pub(crate) fn fail(&mut self, error: &ProduceError) {
        match error {
            _ if matches!(self.phase, Phase::FatalError(_)) => {}
            ProduceError::Refused { code, .. } if is_fatal(*code) => {
                self.end(explain(*code), false);
            }
            ProduceError::Authentication { reason, .. } => self.end(reason.clone(), false),
            error => self.give_up(&error.to_string()),
        }
    }

    /// Handles a coordinator request that could not be sent because authentication with the broker
    /// failed. This is a fatal error for the producer.
    pub(crate) fn login_rejected(&mut self, reason: String) {
        let is_commit = self.outstanding.take() == Some(RequestKind::End { is_commit: true });
        if !matches!(self.phase, Phase::FatalError(_)) {
            self.end(reason, is_commit && self.to_repeat.is_some());
        }
    }

    /// Returns whether the coordinator may know of a transaction that this producer has not ended.
    pub(crate) fn is_begun(&self) -> bool {
        self.is_begun
    }

    /// Marks the current transaction, if any, as one that can only be aborted.
    fn give_up(&mut self, why: &str) {
        match self.phase {
            Phase::InTransaction => self.phase = Phase::Failed(why.to_owned()),
            Phase::Committing => {
                self.phase = Phase::Aborting;
                self.commit_result = CommitResult::Aborted(why.to_owned());
            }
            _ => return,
        }
        self.offsets = None;
    }

    fn end(&mut self, reason: String, possibly_committed: bool) {
        self.phase = Phase::FatalError(TransactionError::Fatal {
            reason,
            possibly_committed,
        });
    }

    /// Returns the next coordinator request, if one is due.
    pub(crate) fn step(&mut self, now: Monotonic, batch_state: BatchState) -> Step {
        let next = match self.outstanding {
            Some(_) => None,
            None => self.next(batch_state),
        };
        let Some(next) = next else {
            return Step::default();
        };
        if now < self.retry_at {
            return Step {
                coordinator_request: None,
                wake_at: Some(self.retry_at),
            };
        }
        if self.to_repeat.as_ref() != Some(&next) {
            self.to_repeat = None;
            self.backoff.reset();
        }
        let attempt_timeout = INITIAL_TIMEOUT * 2_u32.pow(self.backoff.tries().min(8));
        let attempt_timeout = attempt_timeout.min(self.settings.request_timeout);
        let coordinator_request = self.coordinator_request(&next);
        self.outstanding = Some(next);
        Step {
            coordinator_request: Some(PendingCall {
                coordinator_request,
                version: self.version(),
                attempt_timeout,
            }),
            wake_at: None,
        }
    }

    fn next(&self, batch_state: BatchState) -> Option<RequestKind> {
        let is_first = self.version == Some(TransactionVersion::One);
        match &self.phase {
            Phase::Uninitialised => Some(RequestKind::InitProducerId),
            Phase::Ready | Phase::Failed(_) | Phase::FatalError(_) => None,
            // Wait for in-flight batches before aborting. A batch that reached its broker after the
            // abort would leave a hanging transaction in that partition.
            Phase::Aborting if is_first && !batch_state.is_quiet => None,
            Phase::Aborting => Some(RequestKind::End { is_commit: false }),
            Phase::InTransaction | Phase::Committing => match &self.offsets {
                _ if !batch_state.to_add.is_empty() => {
                    Some(RequestKind::Partitions(batch_state.to_add))
                }
                Some(offsets)
                    if is_first && self.group.as_deref() != Some(offsets.group.group_id()) =>
                {
                    Some(RequestKind::Group)
                }
                Some(_) => Some(RequestKind::Offsets),
                None => (self.phase == Phase::Committing && batch_state.is_resolved)
                    .then_some(RequestKind::End { is_commit: true }),
            },
        }
    }

    fn coordinator_request(&self, kind: &RequestKind) -> CoordinatorRequest {
        let transactional_id = self.settings.id.clone();
        let none = (ProducerId::NONE, ProducerEpoch(-1));
        let (ProducerId(producer_id), ProducerEpoch(producer_epoch)) =
            self.producer.unwrap_or(none);
        match kind {
            RequestKind::InitProducerId => {
                CoordinatorRequest::InitProducerId(InitProducerIdRequest {
                    transactional_id: Some(transactional_id),
                    transaction_timeout_ms: i32::try_from(self.settings.timeout.as_millis())
                        .unwrap_or(i32::MAX),
                    producer_id,
                    producer_epoch,
                })
            }
            RequestKind::Partitions(keys) => {
                CoordinatorRequest::Partitions(AddPartitionsToTxnRequest {
                    v3_and_below_transactional_id: transactional_id,
                    v3_and_below_producer_id: producer_id,
                    v3_and_below_producer_epoch: producer_epoch,
                    v3_and_below_topics: by_topic(keys),
                    ..AddPartitionsToTxnRequest::default()
                })
            }
            RequestKind::Group => CoordinatorRequest::Group(AddOffsetsToTxnRequest {
                transactional_id,
                producer_id,
                producer_epoch,
                group_id: self.offsets_now().group.group_id().to_owned(),
            }),
            RequestKind::Offsets => {
                let Offsets { group, next } = self.offsets_now();
                let (generation_id, member_id) = group.member();
                CoordinatorRequest::Offsets(TxnOffsetCommitRequest {
                    transactional_id,
                    group_id: group.group_id().to_owned(),
                    producer_id,
                    producer_epoch,
                    generation_id,
                    member_id: member_id.to_owned(),
                    group_instance_id: group.instance().map(str::to_owned),
                    topics: offsets_by_topic(next),
                })
            }
            RequestKind::End { is_commit } => CoordinatorRequest::End(EndTxnRequest {
                transactional_id,
                producer_id,
                producer_epoch,
                committed: *is_commit,
            }),
        }
    }

    fn offsets_now(&self) -> &Offsets {
        self.offsets
            .as_ref()
            .expect("offsets are requested only while some are pending")
    }

    /// Handles the response to the in-flight request, or the reason why there was none.
    pub(crate) fn on_response(
        &mut self,
        now: Monotonic,
        random: u64,
        response: Result<CoordinatorResponse, String>,
    ) -> Effect {
        let Some(kind) = self.outstanding.take() else {
            return Effect::None;
        };
        if matches!(self.phase, Phase::FatalError(_)) {
            return Effect::None;
        }
        let is_repeated = self.to_repeat.is_some();
        let (reaction, response) = match response {
            Ok(response) => (reaction(&kind, response.code, self.version()), response),
            Err(why) => {
                self.is_in_doubt = true;
                self.last_failure = why;
                (Reaction::Again, CoordinatorResponse::default())
            }
        };
        if response.code != ErrorCode::None {
            self.last_failure = explain(response.code);
        }
        match reaction {
            Reaction::Done => {
                self.to_repeat = None;
                self.backoff.reset();
                return self.done(kind, response);
            }
            Reaction::Soon | Reaction::Again => {
                let wait = match reaction {
                    Reaction::Soon => CONCURRENT_TRANSACTIONS_BACKOFF,
                    _ => self.backoff.next_wait(random),
                };
                self.retry_at = now + wait;
                self.to_repeat = Some(kind);
            }
            Reaction::Abortable => self.give_up(&explain(response.code)),
            Reaction::Fatal => {
                let is_commit = kind == RequestKind::End { is_commit: true };
                self.end(explain(response.code), is_commit && is_repeated);
            }
        }
        Effect::None
    }

    fn done(&mut self, kind: RequestKind, response: CoordinatorResponse) -> Effect {
        match kind {
            RequestKind::Partitions(keys) => return Effect::Added(keys),
            RequestKind::Group => {
                let offsets = self.offsets.as_ref();
                self.group = offsets.map(|offsets| offsets.group.group_id().to_owned());
            }
            RequestKind::Offsets => self.offsets = None,
            RequestKind::InitProducerId => self.phase = Phase::Ready,
            RequestKind::End { is_commit } => {
                self.is_begun = false;
                self.group = None;
                self.phase = match is_commit && !self.is_in_doubt {
                    true => Phase::Ready,
                    false => Phase::Uninitialised,
                };
                if is_commit {
                    self.commit_result = CommitResult::Committed;
                }
            }
        }
        let Some((id, epoch)) = response.producer else {
            return Effect::None;
        };
        self.producer = response.producer;
        self.version = None;
        self.is_in_doubt = false;
        self.phase = Phase::Ready;
        Effect::Producer(id, epoch)
    }
}

fn by_topic(keys: &BTreeSet<Key>) -> Vec<AddPartitionsToTxnTopic> {
    let keys: Vec<&Key> = keys.iter().collect();
    keys.chunk_by(|one, two| one.topic == two.topic)
        .map(|of_topic| AddPartitionsToTxnTopic {
            name: of_topic[0].topic.to_string(),
            partitions: of_topic.iter().map(|key| key.partition).collect(),
        })
        .collect()
}

fn offsets_by_topic(next: &BTreeMap<TopicPartition, i64>) -> Vec<TxnOffsetCommitRequestTopic> {
    let next: Vec<_> = next.iter().collect();
    let part = |(at, offset): &(&TopicPartition, &i64)| TxnOffsetCommitRequestPartition {
        partition_index: at.partition,
        committed_offset: **offset,
        committed_leader_epoch: LeaderEpoch::UNKNOWN.0,
        committed_metadata: Some(String::new()),
    };
    next.chunk_by(|(one, _), (two, _)| one.topic == two.topic)
        .map(|of_topic| TxnOffsetCommitRequestTopic {
            name: of_topic[0].0.topic.to_string(),
            partitions: of_topic.iter().map(part).collect(),
            ..TxnOffsetCommitRequestTopic::default()
        })
        .collect()
}

/// Builds the error for a record whose transaction will not commit.
pub(crate) fn aborted_error(why: &str) -> ProduceError {
    ProduceError::Refused {
        code: ErrorCode::TransactionAbortable,
        message: format!("the transaction is aborted: {why}"),
        possibly_persisted: true,
    }
}

/// Returns whether the error is fatal for a transactional producer: it was fenced, is not
/// authorized, or is otherwise unable to write under its transactional id.
pub(crate) fn is_fatal(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::ProducerFenced
            | ErrorCode::InvalidProducerIdMapping
            | ErrorCode::TransactionalIdAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
            | ErrorCode::UnsupportedVersion
    )
}

/// Decides how to react to a response's error code. An error that concerns only the transaction's
/// contents fails the transaction, but leaves the producer usable.
fn reaction(kind: &RequestKind, code: ErrorCode, version: TransactionVersion) -> Reaction {
    let is_first = version == TransactionVersion::One;
    match (kind, code) {
        (_, ErrorCode::None) => Reaction::Done,
        (_, ErrorCode::ConcurrentTransactions) => Reaction::Soon,
        (_, code) if code.is_retriable() => Reaction::Again,
        // The coordinator never saw the transaction, so there is nothing to abort.
        (RequestKind::End { is_commit: false }, ErrorCode::InvalidTxnState) if is_first => {
            Reaction::Done
        }
        (RequestKind::End { is_commit: true }, ErrorCode::TransactionAbortable) => {
            Reaction::Abortable
        }
        // In transaction version 2, these errors need not mean that the producer was fenced. The
        // coordinator may just have aborted the transaction after its timeout. So abort the
        // transaction instead of failing the producer. The abort either returns the next producer
        // epoch, or fails if a newer producer has fenced this one.
        (RequestKind::End { is_commit: true }, ErrorCode::InvalidTxnState)
        | (RequestKind::Offsets, ErrorCode::InvalidProducerEpoch)
            if !is_first =>
        {
            Reaction::Abortable
        }
        (RequestKind::InitProducerId | RequestKind::End { .. }, _) => Reaction::Fatal,
        (
            _,
            ErrorCode::InvalidProducerEpoch
            | ErrorCode::UnknownProducerId
            | ErrorCode::InvalidTxnState,
        ) => Reaction::Fatal,
        (_, code) if is_fatal(code) => Reaction::Fatal,
        _ => Reaction::Abortable,
    }
}

fn explain(code: ErrorCode) -> String {
    let words = match code {
        ErrorCode::ProducerFenced | ErrorCode::InvalidProducerEpoch => {
            "another instance has taken the transactional.id, or the transaction took longer than transaction.timeout.ms"
        }
        ErrorCode::InvalidProducerIdMapping | ErrorCode::UnknownProducerId => {
            "the transactional.id has expired, or now has another producer id"
        }
        ErrorCode::InvalidTxnState => {
            "the transaction is not open, perhaps because it took longer than transaction.timeout.ms"
        }
        ErrorCode::InvalidTransactionTimeout => {
            "transaction.timeout.ms is above what the brokers allow (transaction.max.timeout.ms)"
        }
        ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration | ErrorCode::StaleMemberEpoch => {
            "another member may own the consumer's partitions now"
        }
        ErrorCode::FencedInstanceId => "another consumer has taken the group.instance.id",
        ErrorCode::TransactionalIdAuthorizationFailed => {
            "not authorized to write with this transactional.id"
        }
        _ => return code.name().to_owned(),
    };
    format!("{}: {words}", code.name())
}

#[cfg(test)]
mod tests;
