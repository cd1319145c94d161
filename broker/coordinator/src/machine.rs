//! What consumer groups and transactions have in common: a replicated state machine for each
//! partition of a topic of their own.
//! Law: pure. Whoever runs a machine appends its writes in their order, and tells it when each is
//! committed.

use std::time::Duration;

use bytes::Bytes;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::wire::WireError;
use kuorum_protocol::{Now, ProducerEpoch, ProducerId};

/// [`Machine::tick`] is called at least this often.
pub const TICK_AT_LEAST: Duration = Duration::from_secs(1);

/// One batch for the partition. It is committed as a whole or not at all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// For [`Machine::written`].
    pub number: u64,
    /// Keys and values; without a value it is a tombstone.
    pub records: Vec<(Bytes, Option<Bytes>)>,
    /// They count when the transaction of this producer is committed.
    pub producer: Option<TransactionalProducer>,
}

/// Who has a transaction, as it is known in every partition that the transaction writes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionalProducer {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

/// Everything that one or more calls have led to. `T` is who waits for an `A`.
#[must_use]
#[derive(Debug)]
pub struct Effects<T, A, E> {
    /// Requests that are over.
    pub answers: Vec<(T, Result<A, ErrorCode>)>,
    /// To be appended in this order.
    pub writes: Vec<Write>,
    /// What happened, for others to act on.
    pub events: Vec<E>,
}

impl<T, A, E> Default for Effects<T, A, E> {
    fn default() -> Self {
        Self {
            answers: Vec::new(),
            writes: Vec::new(),
            events: Vec::new(),
        }
    }
}

/// The [`Effects`] of one kind of machine.
pub type EffectsOf<M> =
    Effects<<M as Machine>::Token, <M as Machine>::Answer, <M as Machine>::Event>;

/// Everything that one partition coordinates, while this broker leads it.
pub trait Machine: Sized {
    /// Who waits for an answer.
    type Token;
    /// What a request that succeeded hears.
    type Answer;
    /// What others act on.
    type Event;

    /// Takes over one record of the log.
    ///
    /// # Errors
    /// If it cannot be read.
    fn replay(&mut self, key: &Bytes, value: Option<&Bytes>, now: Now) -> Result<(), WireError>;

    /// The same, if it counts when the transaction of that producer is committed. Only groups write
    /// such records.
    ///
    /// # Errors
    /// If it cannot be read.
    fn replay_staged(
        &mut self,
        _producer: ProducerId,
        key: &Bytes,
        value: Option<&Bytes>,
        now: Now,
    ) -> Result<(), WireError> {
        self.replay(key, value, now)
    }

    /// The transaction of that producer has ended: its marker is in the log, and committed.
    fn transaction_ended(&mut self, _producer: ProducerId, _committed: bool) {}

    /// All is replayed, however long that took.
    fn loaded(&mut self, now: Now, fx: &mut EffectsOf<Self>);

    /// The next write in order is committed, or was refused before anything was written.
    fn written(
        &mut self,
        number: u64,
        result: Result<(), ErrorCode>,
        now: Now,
        fx: &mut EffectsOf<Self>,
    );

    /// Does what is due. To be called every [`TICK_AT_LEAST`], or more often.
    fn tick(&mut self, now: Now, fx: &mut EffectsOf<Self>);

    /// This broker does not lead the partition any more: nobody here can say what becomes of what
    /// was asked.
    fn resign(self, fx: &mut EffectsOf<Self>);

    /// How many groups or transactional ids it knows.
    fn len(&self) -> usize;

    /// Whether it knows none.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
