//! The state machine interface shared by the group and transaction coordinators.
//!
//! A machine does no I/O. Its caller must append the writes in order and report when each is
//! committed.

use std::time::Duration;

use bytes::Bytes;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::wire::WireError;
use kuorum_protocol::{Now, ProducerEpoch, ProducerId};

/// The maximum time between two calls of [`Machine::tick`].
pub const MAX_TICK_INTERVAL: Duration = Duration::from_secs(1);

/// One record batch to append to the coordinator's partition. It is committed as a whole or not at
/// all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// The number that identifies this write in [`Machine::written`].
    pub number: u64,
    /// The records' keys and values. A record without a value is a tombstone.
    pub records: Vec<(Bytes, Option<Bytes>)>,
    /// If set, the records take effect only when this producer's transaction commits.
    pub producer: Option<TransactionalProducer>,
}

/// The id and epoch of a transactional producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionalProducer {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

/// The responses, log writes and events that a coordinator produces for its caller to act on. `T`
/// identifies a pending request, `A` is a response and `E` an event.
#[must_use]
#[derive(Debug)]
pub struct Effects<T, A, E> {
    /// The responses to completed requests, each with the token that identifies its request.
    pub responses: Vec<(T, Result<A, ErrorCode>)>,
    /// The batches to append, in order.
    pub writes: Vec<Write>,
    /// Events for the caller to act on.
    pub events: Vec<E>,
}

impl<T, A, E> Default for Effects<T, A, E> {
    fn default() -> Self {
        Self {
            responses: Vec::new(),
            writes: Vec::new(),
            events: Vec::new(),
        }
    }
}

/// The [`Effects`] of one kind of machine.
pub type EffectsOf<M> =
    Effects<<M as Machine>::Token, <M as Machine>::Response, <M as Machine>::Event>;

/// A group or transaction coordinator, as a state machine for one partition of `__consumer_offsets`
/// or `__transaction_state`. It exists while this broker leads that partition.
pub trait Machine: Sized {
    /// Identifies a pending request.
    type Token;
    /// A successful response.
    type Response;
    /// An event for the caller to act on.
    type Event;

    /// Applies one record from the log.
    ///
    /// # Errors
    /// If the record cannot be read.
    fn replay(&mut self, key: &Bytes, value: Option<&Bytes>, now: Now) -> Result<(), WireError>;

    /// Applies a record that takes effect when its producer's transaction commits. Only the group
    /// coordinator writes such records.
    ///
    /// # Errors
    /// If the record cannot be read.
    fn replay_staged(
        &mut self,
        _producer: ProducerId,
        key: &Bytes,
        value: Option<&Bytes>,
        now: Now,
    ) -> Result<(), WireError> {
        self.replay(key, value, now)
    }

    /// Called when a producer's transaction marker is committed in the log.
    fn transaction_ended(&mut self, _producer: ProducerId, _committed: bool) {}

    /// Called once the whole log has been replayed.
    fn loaded(&mut self, now: Now, fx: &mut EffectsOf<Self>);

    /// Reports the result of a write: either it was committed, or it was rejected before it reached
    /// the log. Results are reported in the order in which the writes were issued.
    fn written(
        &mut self,
        number: u64,
        result: Result<(), ErrorCode>,
        now: Now,
        fx: &mut EffectsOf<Self>,
    );

    /// Handles expired timers. Must be called at least every [`MAX_TICK_INTERVAL`].
    fn tick(&mut self, now: Now, fx: &mut EffectsOf<Self>);

    /// Called when this broker stops leading the coordinator's partition. Writes that are still
    /// pending may or may not be committed, so the outcome of the requests that wait for them is
    /// unknown.
    fn resign(self, fx: &mut EffectsOf<Self>);

    /// Returns the number of groups or transactional ids.
    fn len(&self) -> usize;

    /// Whether there are no groups or transactional ids.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
