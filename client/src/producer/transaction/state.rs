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

use super::super::core::{Key, STILL_ENDING};
use crate::cluster::TransactionVersion;
use crate::consumer::TopicPartition;
use crate::error::{ProduceError, TransactionError};
use crate::group::GroupMetadata;

/// Timeout of a request's first attempt, kept short in case the broker is hung. It doubles with
/// each retry.
const FIRST_ANSWER: Duration = Duration::from_secs(2);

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
    Over(TransactionError),
}

/// The outcome of the last transaction that the application tried to commit.
#[derive(Clone, Debug, PartialEq)]
enum Verdict {
    /// The outcome is not known yet.
    Pending,
    Committed,
    Aborted(String),
}

/// The kind of a coordinator request, from which the message is built.
#[derive(Clone, Debug, PartialEq)]
enum Asked {
    Identity,
    Partitions(BTreeSet<Key>),
    /// AddOffsetsToTxn.
    Group,
    Offsets,
    End {
        is_commit: bool,
    },
}

/// A request for the transaction coordinator or, for `Offsets`, the group coordinator.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Question {
    Identity(InitProducerIdRequest),
    Partitions(AddPartitionsToTxnRequest),
    Group(AddOffsetsToTxnRequest),
    Offsets(TxnOffsetCommitRequest),
    End(EndTxnRequest),
}

/// The relevant fields of a coordinator's response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Answer {
    pub(crate) code: ErrorCode,
    /// The new producer id and epoch, if the response has them.
    pub(crate) producer: Option<(ProducerId, ProducerEpoch)>,
}

/// The state of the producer's batches, as input to `step`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outlook {
    /// Partitions that must be added to the transaction before their batches can be sent.
    pub(crate) to_add: BTreeSet<Key>,
    /// Whether every record has been acknowledged or has failed.
    pub(crate) is_resolved: bool,
    /// Whether no produce request is in flight.
    pub(crate) is_quiet: bool,
}

/// A coordinator request with its transaction version and timeout.
#[derive(Debug)]
pub(crate) struct Asking {
    pub(crate) question: Question,
    pub(crate) version: TransactionVersion,
    pub(crate) patience: Duration,
}

/// The request to send now, or when to step again.
#[derive(Debug, Default)]
pub(crate) struct Step {
    /// The request to send, if one is due.
    pub(crate) question: Option<Asking>,
    /// When to step again if no event occurs earlier.
    pub(crate) wake_at: Option<Monotonic>,
}

/// The effect of a coordinator's response on the producer core.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum News {
    None,
    /// New batches use this producer id and epoch.
    Producer(ProducerId, ProducerEpoch),
    /// These partitions were added to the transaction and may be written to.
    Added(BTreeSet<Key>),
}

/// How to react to a response's error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Meaning {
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
    verdict: Verdict,
    /// Whether the application has retrieved `verdict`.
    is_heard: bool,
    producer: Option<(ProducerId, ProducerEpoch)>,
    /// The transaction version used with this epoch, or `None` while the epoch is unused.
    version: Option<TransactionVersion>,
    /// Whether the coordinator may know of the current transaction.
    is_begun: bool,
    /// Whether a coordinator request in this epoch got no response.
    is_in_doubt: bool,
    offsets: Option<Offsets>,
    /// The group that AddOffsetsToTxn has added to the transaction.
    group: Option<String>,
    under_way: Option<Asked>,
    /// The last request, if it must be retried.
    to_repeat: Option<Asked>,
    retry_at: Monotonic,
    backoff: Backoff,
    trouble: String,
}

impl Transactions {
    pub(crate) fn new(settings: Settings) -> Self {
        Self {
            phase: Phase::Uninitialised,
            verdict: Verdict::Committed,
            is_heard: true,
            producer: None,
            version: None,
            is_begun: false,
            is_in_doubt: false,
            offsets: None,
            group: None,
            under_way: None,
            to_repeat: None,
            retry_at: Monotonic::default(),
            backoff: Backoff::new(settings.retry_backoff, settings.retry_backoff_max),
            trouble: "nobody was asked yet".to_owned(),
            settings,
        }
    }

    /// Begins a transaction with this version. Returns `false` if the producer is not ready yet.
    pub(crate) fn begin(&mut self, version: TransactionVersion) -> Result<bool, TransactionError> {
        match &self.phase {
            Phase::Over(error) => return Err(error.clone()),
            _ if !self.is_heard => return Err(self.unknown()),
            // The application leaked the previous transaction, so abort it here.
            Phase::InTransaction | Phase::Failed(_) => {
                self.abort();
                return Ok(false);
            }
            Phase::Ready => {}
            Phase::Uninitialised | Phase::Committing | Phase::Aborting => return Ok(false),
        }
        if self.version.is_some_and(|used| used != version) {
            // Bump the epoch, so that delayed requests from before the version change cannot join
            // this transaction.
            self.phase = Phase::Uninitialised;
            return Ok(false);
        }
        self.version = Some(version);
        self.phase = Phase::InTransaction;
        Ok(true)
    }

    /// Admits a record to the transaction, or fails if the transaction is not open.
    pub(crate) fn take_record(&mut self) -> Result<(), ProduceError> {
        match &self.phase {
            Phase::InTransaction => {
                self.is_begun = true;
                Ok(())
            }
            _ => Err(self.refusal().unwrap_or_else(|| given_up("it has ended"))),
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
            Phase::Over(error) => Some(error.clone()),
            _ => None,
        }
    }

    /// Starts committing the transaction. [`outcome`](Self::outcome) returns the result.
    pub(crate) fn commit(&mut self) {
        self.is_heard = false;
        self.verdict = match self.phase.clone() {
            Phase::InTransaction if !self.is_begun => {
                self.phase = Phase::Ready;
                Verdict::Committed
            }
            Phase::InTransaction => {
                self.phase = Phase::Committing;
                Verdict::Pending
            }
            Phase::Failed(why) => {
                self.abort();
                Verdict::Aborted(why)
            }
            _ => Verdict::Pending,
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
        let outcome = match (&self.verdict, &self.phase) {
            (Verdict::Committed, _) => Ok(()),
            (_, Phase::Over(error)) => Err(error.clone()),
            (Verdict::Pending, _) => return None,
            (Verdict::Aborted(_), Phase::Aborting) if !self.is_heard => return None,
            (Verdict::Aborted(why), _) => Err(TransactionError::Abortable(why.clone())),
        };
        self.is_heard = true;
        Some(outcome)
    }

    /// Returns the error to report when waiting for the commit's result times out.
    pub(crate) fn late_outcome(&mut self) -> TransactionError {
        match &self.verdict {
            Verdict::Aborted(why) => {
                self.is_heard = true;
                TransactionError::Abortable(why.clone())
            }
            _ => self.unknown(),
        }
    }

    fn unknown(&self) -> TransactionError {
        let asked = self.under_way.as_ref().or(self.to_repeat.as_ref());
        TransactionError::Unknown(match (&self.verdict, asked) {
            (Verdict::Pending, Some(Asked::End { .. })) => self.trouble.clone(),
            (Verdict::Pending, _) => "not all of its records are acknowledged yet".to_owned(),
            _ => "it is known by now, and nobody has asked for it".to_owned(),
        })
    }

    /// Returns `Ok` if a transaction can begin, an error if none ever can, and otherwise `None`.
    pub(crate) fn is_ready(&self) -> Option<Result<(), TransactionError>> {
        match &self.phase {
            Phase::Ready => Some(Ok(())),
            Phase::Over(error) => Some(Err(error.clone())),
            _ => None,
        }
    }

    /// Returns a description of the latest failure.
    pub(crate) fn trouble(&self) -> &str {
        &self.trouble
    }

    /// Returns the highest Produce version that the transaction version allows.
    pub(crate) fn newest_produce(&self) -> i16 {
        self.version().newest(ApiKey::Produce)
    }

    /// Returns the current transaction version.
    pub(crate) fn version(&self) -> TransactionVersion {
        self.version.unwrap_or(TransactionVersion::One)
    }

    /// Returns the error for the transaction's records, if the transaction can no longer commit.
    pub(crate) fn refusal(&self) -> Option<ProduceError> {
        match (&self.phase, &self.verdict) {
            (Phase::Over(TransactionError::Fatal { reason, .. }), _) => {
                Some(ProduceError::Fenced(reason.clone()))
            }
            (Phase::Failed(why), _) => Some(given_up(why)),
            (Phase::Aborting, Verdict::Aborted(why)) if !self.is_heard => Some(given_up(why)),
            (Phase::Aborting, _) => Some(given_up("the application gave it up")),
            _ => None,
        }
    }

    /// Handles a failed record by failing the transaction or, for a fatal error, the producer.
    pub(crate) fn fail(&mut self, error: &ProduceError) {
        match error {
            _ if matches!(self.phase, Phase::Over(_)) => {}
            ProduceError::Refused { code, .. } if is_fatal(*code) => {
                self.end(explain(*code), false);
            }
            ProduceError::Authentication { reason, .. } => self.end(reason.clone(), false),
            error => self.give_up(&error.to_string()),
        }
    }

    /// Fails the producer because authentication failed, so the in-flight request was not sent.
    pub(crate) fn login_rejected(&mut self, reason: String) {
        let is_commit = self.under_way.take() == Some(Asked::End { is_commit: true });
        if !matches!(self.phase, Phase::Over(_)) {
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
                self.verdict = Verdict::Aborted(why.to_owned());
            }
            _ => return,
        }
        self.offsets = None;
    }

    fn end(&mut self, reason: String, possibly_committed: bool) {
        self.phase = Phase::Over(TransactionError::Fatal {
            reason,
            possibly_committed,
        });
    }

    /// Returns the next coordinator request, if one is due.
    pub(crate) fn step(&mut self, now: Monotonic, outlook: Outlook) -> Step {
        let next = match self.under_way {
            Some(_) => None,
            None => self.next(outlook),
        };
        let Some(next) = next else {
            return Step::default();
        };
        if now < self.retry_at {
            return Step {
                question: None,
                wake_at: Some(self.retry_at),
            };
        }
        if self.to_repeat.as_ref() != Some(&next) {
            self.to_repeat = None;
            self.backoff.reset();
        }
        let patience = FIRST_ANSWER * 2_u32.pow(self.backoff.tries().min(8));
        let patience = patience.min(self.settings.request_timeout);
        let question = self.question(&next);
        self.under_way = Some(next);
        Step {
            question: Some(Asking {
                question,
                version: self.version(),
                patience,
            }),
            wake_at: None,
        }
    }

    fn next(&self, outlook: Outlook) -> Option<Asked> {
        let is_first = self.version == Some(TransactionVersion::One);
        match &self.phase {
            Phase::Uninitialised => Some(Asked::Identity),
            Phase::Ready | Phase::Failed(_) | Phase::Over(_) => None,
            // Wait for in-flight batches: one that arrived after the abort would leave a hanging
            // transaction.
            Phase::Aborting if is_first && !outlook.is_quiet => None,
            Phase::Aborting => Some(Asked::End { is_commit: false }),
            Phase::InTransaction | Phase::Committing => match &self.offsets {
                _ if !outlook.to_add.is_empty() => Some(Asked::Partitions(outlook.to_add)),
                Some(offsets)
                    if is_first && self.group.as_deref() != Some(offsets.group.group_id()) =>
                {
                    Some(Asked::Group)
                }
                Some(_) => Some(Asked::Offsets),
                None => (self.phase == Phase::Committing && outlook.is_resolved)
                    .then_some(Asked::End { is_commit: true }),
            },
        }
    }

    fn question(&self, asked: &Asked) -> Question {
        let transactional_id = self.settings.id.clone();
        let none = (ProducerId::NONE, ProducerEpoch(-1));
        let (ProducerId(producer_id), ProducerEpoch(producer_epoch)) =
            self.producer.unwrap_or(none);
        match asked {
            Asked::Identity => Question::Identity(InitProducerIdRequest {
                transactional_id: Some(transactional_id),
                transaction_timeout_ms: i32::try_from(self.settings.timeout.as_millis())
                    .unwrap_or(i32::MAX),
                producer_id,
                producer_epoch,
            }),
            Asked::Partitions(keys) => Question::Partitions(AddPartitionsToTxnRequest {
                v3_and_below_transactional_id: transactional_id,
                v3_and_below_producer_id: producer_id,
                v3_and_below_producer_epoch: producer_epoch,
                v3_and_below_topics: by_topic(keys),
                ..AddPartitionsToTxnRequest::default()
            }),
            Asked::Group => Question::Group(AddOffsetsToTxnRequest {
                transactional_id,
                producer_id,
                producer_epoch,
                group_id: self.offsets_now().group.group_id().to_owned(),
            }),
            Asked::Offsets => {
                let Offsets { group, next } = self.offsets_now();
                let (generation_id, member_id) = group.member();
                Question::Offsets(TxnOffsetCommitRequest {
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
            Asked::End { is_commit } => Question::End(EndTxnRequest {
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
            .expect("only offsets that are there are asked for")
    }

    /// Handles the response to the in-flight request, or the reason why there was none.
    pub(crate) fn answered(
        &mut self,
        now: Monotonic,
        random: u64,
        answer: Result<Answer, String>,
    ) -> News {
        let Some(asked) = self.under_way.take() else {
            return News::None;
        };
        if matches!(self.phase, Phase::Over(_)) {
            return News::None;
        }
        let is_repeated = self.to_repeat.is_some();
        let (meaning, answer) = match answer {
            Ok(answer) => (meaning(&asked, answer.code, self.version()), answer),
            Err(why) => {
                self.is_in_doubt = true;
                self.trouble = why;
                (Meaning::Again, Answer::default())
            }
        };
        if answer.code != ErrorCode::None {
            self.trouble = explain(answer.code);
        }
        match meaning {
            Meaning::Done => {
                self.to_repeat = None;
                self.backoff.reset();
                return self.done(asked, answer);
            }
            Meaning::Soon | Meaning::Again => {
                let wait = match meaning {
                    Meaning::Soon => STILL_ENDING,
                    _ => self.backoff.next_wait(random),
                };
                self.retry_at = now + wait;
                self.to_repeat = Some(asked);
            }
            Meaning::Abortable => self.give_up(&explain(answer.code)),
            Meaning::Fatal => {
                let is_commit = asked == Asked::End { is_commit: true };
                self.end(explain(answer.code), is_commit && is_repeated);
            }
        }
        News::None
    }

    fn done(&mut self, asked: Asked, answer: Answer) -> News {
        match asked {
            Asked::Partitions(keys) => return News::Added(keys),
            Asked::Group => {
                let offsets = self.offsets.as_ref();
                self.group = offsets.map(|offsets| offsets.group.group_id().to_owned());
            }
            Asked::Offsets => self.offsets = None,
            Asked::Identity => self.phase = Phase::Ready,
            Asked::End { is_commit } => {
                self.is_begun = false;
                self.group = None;
                self.phase = match is_commit && !self.is_in_doubt {
                    true => Phase::Ready,
                    false => Phase::Uninitialised,
                };
                if is_commit {
                    self.verdict = Verdict::Committed;
                }
            }
        }
        let Some((id, epoch)) = answer.producer else {
            return News::None;
        };
        self.producer = answer.producer;
        self.version = None;
        self.is_in_doubt = false;
        self.phase = Phase::Ready;
        News::Producer(id, epoch)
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
        })
        .collect()
}

/// Builds the error for a record whose transaction will not commit.
pub(crate) fn given_up(why: &str) -> ProduceError {
    ProduceError::Refused {
        code: ErrorCode::TransactionAbortable,
        message: format!("the transaction is aborted: {why}"),
        possibly_persisted: true,
    }
}

/// Returns whether the error means that this producer may not write under its transactional id.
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

/// Classifies a response's error code. Errors that concern only the transaction's contents are
/// abortable.
fn meaning(asked: &Asked, code: ErrorCode, version: TransactionVersion) -> Meaning {
    let is_first = version == TransactionVersion::One;
    match (asked, code) {
        (_, ErrorCode::None) => Meaning::Done,
        (_, ErrorCode::ConcurrentTransactions) => Meaning::Soon,
        (_, code) if code.is_retriable() => Meaning::Again,
        // The coordinator never saw the transaction, so there is nothing to abort.
        (Asked::End { is_commit: false }, ErrorCode::InvalidTxnState) if is_first => Meaning::Done,
        (Asked::End { is_commit: true }, ErrorCode::TransactionAbortable) => Meaning::Abortable,
        // The transaction may have timed out. The abort then returns the next epoch, or fails if a
        // newer producer has fenced this one.
        (Asked::End { is_commit: true }, ErrorCode::InvalidTxnState)
        | (Asked::Offsets, ErrorCode::InvalidProducerEpoch)
            if !is_first =>
        {
            Meaning::Abortable
        }
        (Asked::Identity | Asked::End { .. }, _) => Meaning::Fatal,
        (
            _,
            ErrorCode::InvalidProducerEpoch
            | ErrorCode::UnknownProducerId
            | ErrorCode::InvalidTxnState,
        ) => Meaning::Fatal,
        (_, code) if is_fatal(code) => Meaning::Fatal,
        _ => Meaning::Abortable,
    }
}

fn explain(code: ErrorCode) -> String {
    let words = match code {
        ErrorCode::ProducerFenced | ErrorCode::InvalidProducerEpoch => {
            "another instance has taken the transactional.id, or the transaction took longer than transaction.timeout.ms"
        }
        ErrorCode::InvalidProducerIdMapping | ErrorCode::UnknownProducerId => {
            "the cluster has forgotten the transactional.id, or given it another producer"
        }
        ErrorCode::InvalidTxnState => {
            "the transaction is not open, perhaps because it took longer than transaction.timeout.ms"
        }
        ErrorCode::InvalidTransactionTimeout => {
            "transaction.timeout.ms is above what the brokers allow (transaction.max.timeout.ms)"
        }
        ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration | ErrorCode::StaleMemberEpoch => {
            "the consumer's partitions may be another's by now"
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
