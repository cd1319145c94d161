//! Which producers may begin a transaction here (KIP-890).
//! Law: nobody begins one that its coordinator does not know of, for nobody would end it. What a
//! coordinator has said counts for one append, in the leader epoch that it was asked in, and only
//! if no marker came in between.

use std::collections::BTreeMap;

use kuorum_protocol::record::{BatchMut, BatchView, TransactionEnd};
use kuorum_protocol::{Now, ProducerEpoch, ProducerId, Sequence, Timestamp};
use kuorum_storage::producer_state::Verdict;
use kuorum_storage::{AppendError, Dir};

use super::{Appended, Effects, Partition, ProduceError};

/// So many producers are remembered. One that was forgotten is asked about again.
const MOST: usize = 10_000;

/// A question to a producer's coordinator, whether its transaction is to write here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Question(u64);

/// Producers whose coordinators were asked and who have not written since.
#[derive(Debug, Default)]
pub(super) struct Verifications {
    asked: BTreeMap<ProducerId, Asked>,
    questions: u64,
}

#[derive(Debug)]
struct Asked {
    question: Question,
    epoch: ProducerEpoch,
    /// Of all batches that wait or were turned away: none may overtake the first (KAFKA-14920).
    first: Sequence,
    at: Timestamp,
}

impl Verifications {
    fn ask(&mut self, batch: &BatchView<'_>, first: Sequence, now: Now) -> Question {
        let epoch = batch.producer_epoch();
        if self.asked.len() >= MOST {
            let oldest = self.asked.iter().min_by_key(|(_, asked)| asked.at);
            let oldest = oldest.map(|(id, _)| *id);
            oldest.map(|id| self.asked.remove(&id));
        }
        self.questions += 1;
        let question = Question(self.questions);
        let asked = self.asked.entry(batch.producer_id()).or_insert(Asked {
            question,
            epoch,
            first,
            at: now.wall,
        });
        if asked.epoch < epoch {
            (asked.question, asked.epoch, asked.first) = (question, epoch, first);
        }
        asked.first = asked.first.min(first);
        asked.at = now.wall;
        asked.question
    }

    fn check(&self, batch: &BatchView<'_>, question: Question) -> Result<(), AppendError> {
        let asked = self.asked.get(&batch.producer_id());
        let Some(asked) = asked.filter(|asked| asked.question == question) else {
            return Err(AppendError::InvalidTransactionState);
        };
        let (expected, found) = (asked.first, batch.base_sequence());
        match found > expected {
            true => Err(AppendError::OutOfOrderSequence { expected, found }),
            false => Ok(()),
        }
    }

    /// Another leader epoch begins. Questions of before are never mistaken for later ones.
    pub(super) fn forget_all(&mut self) {
        self.asked.clear();
    }

    /// A transaction has ended: whoever asked for it asks again.
    pub(super) fn end(&mut self, end: &TransactionEnd) {
        let asked = self.asked.get(&end.producer_id);
        if asked.is_some_and(|asked| end.ends(end.producer_id, asked.epoch)) {
            self.forget(end.producer_id);
        }
    }

    /// The producer has written: whoever asked before asks again.
    pub(super) fn forget(&mut self, id: ProducerId) {
        self.asked.remove(&id);
    }

    /// Forgets those who were not heard of for so long.
    pub(super) fn expire(&mut self, now: Now, expiration_ms: i64) {
        self.asked
            .retain(|_, asked| now.wall.millis_since(asked.at) < expiration_ms);
    }
}

impl<D: Dir, T> Partition<D, T> {
    /// What has to be asked before a batch may begin a transaction here; `None` if it need not, or
    /// will be refused anyway. The answer goes to [`Self::append_verified`]. Where each transaction
    /// `has_own_epoch`, it begins with sequence 0.
    pub fn to_verify(
        &mut self,
        batch: &BatchView<'_>,
        has_own_epoch: bool,
        now: Now,
    ) -> Option<Question> {
        if !self.is_leader() || !self.begins_transaction(batch) {
            return None;
        }
        let first = match has_own_epoch {
            true => Sequence(0),
            false => batch.base_sequence(),
        };
        Some(self.verifications.ask(batch, first, now))
    }

    /// For a batch outside an open transaction that the log will refuse. Kafka asks the coordinator
    /// first all the same, so that a fenced producer hears that it is fenced, and not that its
    /// sequence is wrong. The question permits no append.
    pub fn to_verify_before_refusal(&self, batch: &BatchView<'_>) -> Option<Question> {
        let is_refused = self.log.producers().check(batch).is_err();
        (self.is_leader() && self.is_outside_transaction(batch) && is_refused)
            .then_some(Question(0))
    }

    /// As [`Self::append`], for a batch whose transaction is known to its coordinator.
    ///
    /// # Errors
    /// As `append`; `InvalidTransactionState` if the transaction has ended since.
    pub fn append_verified(
        &mut self,
        batch: &mut [u8],
        question: Option<Question>,
        now: Now,
        fx: &mut Effects<T>,
    ) -> Result<Appended, ProduceError> {
        let mut begins = None;
        if let Ok(patched) = BatchMut::parse(batch)
            && self.begins_transaction(&patched.view())
        {
            let unknown = AppendError::InvalidTransactionState;
            let question = question.ok_or(ProduceError::Refused(unknown))?;
            let checked = self.verifications.check(&patched.view(), question);
            checked.map_err(ProduceError::Refused)?;
            begins = Some(patched.view().producer_id());
        }
        let appended = self.append_with(now, fx, |log, epoch| {
            log.append_as_leader(batch, epoch, now)
        })?;
        if let Some(id) = begins {
            self.verifications.forget(id);
        }
        Ok(appended)
    }

    /// Whether a batch is the first of its transaction here, and new.
    fn begins_transaction(&self, batch: &BatchView<'_>) -> bool {
        self.is_outside_transaction(batch)
            && matches!(self.log.producers().check(batch), Ok(Verdict::New))
    }

    /// Whether a batch is transactional, and its producer has no open transaction here.
    fn is_outside_transaction(&self, batch: &BatchView<'_>) -> bool {
        // Who coordinates a group asks before it decides what the group commits; such records have
        // no sequence.
        if !batch.is_transactional()
            || batch.is_control()
            || batch.base_sequence() == Sequence::NONE
        {
            return false;
        }
        let known = self.log.producers().get(batch.producer_id());
        !known.is_some_and(|known| {
            known.open_transaction.is_some() && known.epoch == batch.producer_epoch()
        })
    }
}

#[cfg(test)]
mod tests;
