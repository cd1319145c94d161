//! Lets several transactional Produce requests of one connection wait concurrently for the
//! transaction coordinator to verify their partitions, and still append in order
//! (docs/adr/0061-transactions-and-timers-at-a-distance.md).
//!
//! Invariant: a queued request appends only after the request before it has finished appending. Any
//! other request of the connection starts only once the queue is empty.

use std::sync::{Arc, Weak};

use kuorum_coordinator::transaction::{Partitions, Producer};
use kuorum_protocol::PartitionIndex;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, Semaphore, oneshot};

use crate::coordinators::transactions::verifier::{IdVerifier, Verdicts, VerifyMode};

/// The most verification requests that one client connection may have in flight to the transaction
/// coordinator. Produce requests that arrive at this limit share the next verification request.
const MAX_CALLS: usize = 4;

/// The transactional Produce requests of one connection that have not finished appending.
#[derive(Debug)]
pub struct AppendQueue {
    state: Mutex<State>,
    calls: Semaphore,
}

#[derive(Debug, Default)]
struct State {
    last: Option<Predecessor>,
    /// The partitions whose verification has been requested since the queue was last empty.
    requested: Partitions,
    /// The newest verification request for the coordinator. Later Produce requests can add their
    /// partitions to it until it is sent.
    newest: Weak<Call>,
}

/// A handle with which a Produce request waits until the request ahead of it in the queue has
/// finished appending.
#[derive(Debug)]
pub struct Predecessor(oneshot::Receiver<()>);

/// A Produce request's place in the queue. The next request waits until [`Place::leave`] is called.
#[derive(Debug)]
pub struct Place(oneshot::Sender<()>);

/// One verification request to the transaction coordinator, which several Produce requests may
/// share.
#[derive(Debug)]
pub struct Call {
    verifier: IdVerifier,
    producer: Producer,
    mode: VerifyMode,
    contents: Mutex<Contents>,
    verdicts: OnceCell<Verdicts>,
}

#[derive(Debug, Default)]
struct Contents {
    partitions: Partitions,
    is_sent: bool,
}

impl Default for AppendQueue {
    fn default() -> Self {
        Self {
            state: Mutex::default(),
            calls: Semaphore::new(MAX_CALLS),
        }
    }
}

impl AppendQueue {
    /// Takes the handle for waiting on the last queued request, or returns `None` if the queue is
    /// empty. The queue then no longer tracks that request, so the caller must either wait on the
    /// handle at once, or [`Self::join`] the queue as its new last request.
    pub fn take_last(&self) -> Option<Predecessor> {
        let mut state = self.state.lock();
        let mut last = state.last.take()?;
        if last.0.try_recv().is_ok() {
            *state = State::default();
            return None;
        }
        Some(last)
    }

    /// Waits until every queued request has finished appending.
    pub async fn drained(&self) {
        if let Some(last) = self.take_last() {
            last.appended().await;
            *self.state.lock() = State::default();
        }
    }

    /// Puts a request at the end of the queue.
    pub fn join(&self) -> Place {
        let (place, last) = oneshot::channel();
        self.state.lock().last = Some(Predecessor(last));
        Place(place)
    }

    /// Whether an earlier request in the queue has asked to verify this partition.
    pub fn is_requested(&self, topic: &str, index: PartitionIndex) -> bool {
        let state = self.state.lock();
        (state.requested.get(topic)).is_some_and(|it| it.contains(&index))
    }

    /// Returns a verification request that covers `partitions`: the newest one if it is unsent and
    /// for the same producer, or else a new one.
    ///
    /// The caller must already hold each partition's verification guard, which detects a
    /// transaction that ends during the verification. A request that has been sent is never reused,
    /// because the coordinator may have answered it before those guards were taken.
    pub fn request(
        &self,
        verifier: &IdVerifier,
        producer: Producer,
        partitions: Partitions,
        mode: VerifyMode,
    ) -> Arc<Call> {
        let mut state = self.state.lock();
        extend(&mut state.requested, &partitions);
        let newest = state.newest.upgrade().filter(|call| {
            (call.verifier.id(), call.producer, call.mode) == (verifier.id(), producer, mode)
        });
        if let Some(call) = newest.filter(|call| call.try_add(&partitions)) {
            return call;
        }
        let call = Arc::new(Call {
            verifier: verifier.clone(),
            producer,
            mode,
            contents: Mutex::new(Contents {
                partitions,
                is_sent: false,
            }),
            verdicts: OnceCell::new(),
        });
        state.newest = Arc::downgrade(&call);
        call
    }

    /// Sends the verification request `call` to the coordinator, unless another Produce request
    /// that shares it has already done so. Then waits for the coordinator's answer.
    pub async fn verdicts<'a>(&self, call: &'a Call) -> &'a Verdicts {
        let send = async || {
            let _slot = self.calls.acquire().await;
            let partitions = call.close();
            (call.verifier)
                .ask(call.producer, partitions, call.mode)
                .await
        };
        call.verdicts.get_or_init(send).await
    }
}

impl Call {
    fn try_add(&self, partitions: &Partitions) -> bool {
        let mut contents = self.contents.lock();
        if !contents.is_sent {
            extend(&mut contents.partitions, partitions);
        }
        !contents.is_sent
    }

    /// Marks this verification request as sent, and returns a copy of its partitions. The original
    /// list is kept: if the Produce request that sends it times out, another one sends it again.
    fn close(&self) -> Partitions {
        let mut contents = self.contents.lock();
        contents.is_sent = true;
        contents.partitions.clone()
    }
}

impl Predecessor {
    /// Waits until the preceding request has finished appending. Never returns if that request was
    /// cancelled, so that no later batch overtakes the cancelled one. A request is cancelled only
    /// when its connection is closing.
    pub async fn appended(self) {
        if self.0.await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

impl Place {
    /// Lets the next request append.
    pub fn leave(self) {
        let _ = self.0.send(());
    }
}

fn extend(all: &mut Partitions, more: &Partitions) {
    for (topic, indexes) in more {
        all.entry(topic.clone()).or_default().extend(indexes);
    }
}
