//! Where a transactional producer stands: what it asks its coordinators, and what it makes of their
//! answers.
//! Law: no clock, no socket, no task; one question at a time.
//!
//! - Only a transaction that was delivered whole is committed: one record that is given up takes
//!   all others with it.
//! - Whether a commit counts is asked until somebody knows. Nothing new begins before the
//!   application has heard it.
//! - In version 1 of transactions only the epoch tells what is late from what is new. So after an
//!   abort, and after a question without an answer, the next transaction has a higher one. In
//!   version 2 each has its own.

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

/// The first broker asked has so long to answer, and twice as long each further time: it may be
/// frozen.
const FIRST_ANSWER: Duration = Duration::from_secs(2);

/// What of the producer's configuration counts here.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) id: String,
    pub(crate) timeout: Duration,
    pub(crate) request_timeout: Duration,
    pub(crate) retry_backoff: Duration,
    pub(crate) retry_backoff_max: Duration,
}

/// How far a group has come, to be committed with the transaction.
#[derive(Clone, Debug)]
pub(crate) struct Offsets {
    pub(crate) group: GroupMetadata,
    pub(crate) next: BTreeMap<TopicPartition, i64>,
}

#[derive(Clone, Debug, PartialEq)]
enum Phase {
    /// It needs an identity, or a higher epoch.
    Uninitialised,
    Ready,
    InTransaction,
    /// In a transaction that can only be aborted.
    Failed(String),
    Committing,
    Aborting,
    /// Nothing can be done any more.
    Over(TransactionError),
}

/// What became of the last transaction that the application wanted committed.
#[derive(Clone, Debug, PartialEq)]
enum Verdict {
    /// Nobody knows.
    Pending,
    Committed,
    Aborted(String),
}

/// What is asked, without the words.
#[derive(Clone, Debug, PartialEq)]
enum Asked {
    Identity,
    Partitions(BTreeSet<Key>),
    /// That a group's offsets become part of the transaction.
    Group,
    Offsets,
    End {
        is_commit: bool,
    },
}

/// A question for the coordinator of the transactional id, or of the group for `Offsets`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Question {
    Identity(InitProducerIdRequest),
    Partitions(AddPartitionsToTxnRequest),
    Group(AddOffsetsToTxnRequest),
    Offsets(TxnOffsetCommitRequest),
    End(EndTxnRequest),
}

/// What counts of an answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Answer {
    pub(crate) code: ErrorCode,
    /// Who the producer is from now on, if that changes.
    pub(crate) producer: Option<(ProducerId, ProducerEpoch)>,
}

/// What the records are waiting for.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outlook {
    /// These partitions must be part of the transaction first.
    pub(crate) to_add: BTreeSet<Key>,
    /// Every record has its outcome.
    pub(crate) is_resolved: bool,
    /// No request for a partition is under way.
    pub(crate) is_quiet: bool,
}

/// A question with what it may take.
#[derive(Debug)]
pub(crate) struct Asking {
    pub(crate) question: Question,
    pub(crate) version: TransactionVersion,
    pub(crate) patience: Duration,
}

/// What is to be done now.
#[derive(Debug, Default)]
pub(crate) struct Step {
    /// To be asked, with the time that the answer may take.
    pub(crate) question: Option<Asking>,
    /// When to look again, if nothing happens before.
    pub(crate) wake_at: Option<Monotonic>,
}

/// What an answer means for the records.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum News {
    None,
    /// They are numbered under this identity from now on.
    Producer(ProducerId, ProducerEpoch),
    /// These partitions may be written to.
    Added(BTreeSet<Key>),
}

/// What becomes of a question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Meaning {
    Done,
    Again,
    /// The transaction before is still ending: that does not take long.
    Soon,
    Abortable,
    Fatal,
}

#[derive(Debug)]
pub(crate) struct Transactions {
    settings: Settings,
    phase: Phase,
    verdict: Verdict,
    /// The application knows the verdict.
    is_heard: bool,
    producer: Option<(ProducerId, ProducerEpoch)>,
    /// The rules by which this epoch was used; `None` while it is new.
    version: Option<TransactionVersion>,
    /// The coordinator may have heard of the transaction.
    is_begun: bool,
    /// Something of this epoch was never answered.
    is_in_doubt: bool,
    offsets: Option<Offsets>,
    /// The transaction's coordinator knows that offsets of this group come.
    group: Option<String>,
    under_way: Option<Asked>,
    /// What was asked last, if that did not help.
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

    /// Begins a transaction by these rules. `false` if something has to end first.
    pub(crate) fn begin(&mut self, version: TransactionVersion) -> Result<bool, TransactionError> {
        match &self.phase {
            Phase::Over(error) => return Err(error.clone()),
            _ if !self.is_heard => return Err(self.unknown()),
            // Whoever forgot it will not end it.
            Phase::InTransaction | Phase::Failed(_) => {
                self.abort();
                return Ok(false);
            }
            Phase::Ready => {}
            Phase::Uninitialised | Phase::Committing | Phase::Aborting => return Ok(false),
        }
        if self.version.is_some_and(|used| used != version) {
            // What is late from before the change must not be taken for a part of this transaction.
            self.phase = Phase::Uninitialised;
            return Ok(false);
        }
        self.version = Some(version);
        self.phase = Phase::InTransaction;
        Ok(true)
    }

    /// A record becomes part of the transaction.
    pub(crate) fn take_record(&mut self) -> Result<(), ProduceError> {
        match &self.phase {
            Phase::InTransaction => {
                self.is_begun = true;
                Ok(())
            }
            _ => Err(self.refusal().unwrap_or_else(|| given_up("it has ended"))),
        }
    }

    /// Offsets become part of the transaction; [`offsets_outcome`](Self::offsets_outcome) says
    /// when. One after the other.
    pub(crate) fn take_offsets(&mut self, offsets: Offsets) {
        self.is_begun = true;
        self.offsets = Some(offsets);
    }

    /// Whether offsets are part of the transaction; `None` as long as nobody knows.
    pub(crate) fn offsets_outcome(&self) -> Option<Result<(), TransactionError>> {
        match self.error() {
            Some(error) => Some(Err(error)),
            None => self.offsets.is_none().then_some(Ok(())),
        }
    }

    /// Why nothing more can become part of the transaction.
    pub(crate) fn error(&self) -> Option<TransactionError> {
        match &self.phase {
            Phase::Failed(why) => Some(TransactionError::Abortable(why.clone())),
            Phase::Over(error) => Some(error.clone()),
            _ => None,
        }
    }

    /// The application wants the transaction to count. What comes of it is for
    /// [`outcome`](Self::outcome).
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

    /// The application gives the transaction up. `false` if there is none, or it has decided
    /// already.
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

    /// What became of the last transaction that was to be committed; `None` while nobody knows, or
    /// it is being aborted.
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

    /// What is known of it when the application waits no longer.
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

    /// Whether nothing has to end before the next transaction; an error if there can be none.
    pub(crate) fn is_ready(&self) -> Option<Result<(), TransactionError>> {
        match &self.phase {
            Phase::Ready => Some(Ok(())),
            Phase::Over(error) => Some(Err(error.clone())),
            _ => None,
        }
    }

    /// What went wrong last.
    pub(crate) fn trouble(&self) -> &str {
        &self.trouble
    }

    /// The newest version of Produce that the rules of the transaction allow.
    pub(crate) fn newest_produce(&self) -> i16 {
        self.version().newest(ApiKey::Produce)
    }

    /// The rules of the transaction.
    pub(crate) fn version(&self) -> TransactionVersion {
        self.version.unwrap_or(TransactionVersion::One)
    }

    /// Why no record of the transaction will count, if that is so.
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

    /// A record cannot be delivered.
    pub(crate) fn fail(&mut self, error: &ProduceError) {
        match error {
            _ if matches!(self.phase, Phase::Over(_)) => {}
            ProduceError::Refused { code, .. } if is_fatal(*code) => {
                self.end(explain(*code), false);
            }
            error => self.give_up(&error.to_string()),
        }
    }

    /// If there is a transaction, it can only be aborted.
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

    /// Decides what to ask now.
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
            // A batch that comes after the end would begin a transaction that nobody ends.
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

    /// What came of the question that was under way. One that nobody answered says why.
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

/// What a record hears whose transaction will not count.
pub(crate) fn given_up(why: &str) -> ProduceError {
    ProduceError::Refused {
        code: ErrorCode::TransactionAbortable,
        message: format!("the transaction is aborted: {why}"),
        possibly_persisted: true,
    }
}

/// Whether the producer is not, or no longer, who may write under its id.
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

/// What a code means as the answer to a question. A transaction can be given up for whatever
/// concerns only what is in it.
fn meaning(asked: &Asked, code: ErrorCode, version: TransactionVersion) -> Meaning {
    let is_first = version == TransactionVersion::One;
    match (asked, code) {
        (_, ErrorCode::None) => Meaning::Done,
        (_, ErrorCode::ConcurrentTransactions) => Meaning::Soon,
        (_, code) if code.is_retriable() => Meaning::Again,
        // It never heard of the transaction: there is nothing to abort.
        (Asked::End { is_commit: false }, ErrorCode::InvalidTxnState) if is_first => Meaning::Done,
        (Asked::End { is_commit: true }, ErrorCode::TransactionAbortable) => Meaning::Abortable,
        // The transaction may have timed out. The abort then returns the next epoch, and fails if
        // the producer has a successor.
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
        _ => return code.name().to_owned(),
    };
    format!("{}: {words}", code.name())
}

#[cfg(test)]
mod tests;
