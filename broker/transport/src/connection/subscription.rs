//! A subscription: a request that has any number of responses, called frames.
//!
//! Invariant: the total size of the responses that are buffered for the subscriber is limited. At
//! the limit, the connection stops reading, so TCP slows the sender down.

use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use kuorum_protocol::message::RequestMessage;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::{CallError, Connection, Outgoing, decode, lock};

/// The handle through which the connection passes incoming responses to a [`Subscription`].
#[derive(Clone, Debug)]
pub(super) struct Subscriber {
    pub(super) correlation_id: i32,
    frames: mpsc::UnboundedSender<(Bytes, OwnedSemaphorePermit)>,
    /// Limits the total size of the responses queued in `frames`. One permit stands for one byte.
    room: Arc<Semaphore>,
    max_bytes: u32,
}

impl Subscriber {
    /// Queues a response once there is room for it. A response that is larger than `max_bytes`
    /// waits until the queue is empty.
    pub(super) async fn deliver(self, frame: Bytes) {
        let bytes = u32::try_from(frame.len()).unwrap_or(u32::MAX);
        if let Ok(permit) = (self.room.acquire_many_owned(bytes.min(self.max_bytes))).await {
            // Sending fails only if the `Subscription` has been dropped, and the response is then
            // not needed.
            drop(self.frames.send((frame, permit)));
        }
    }
}

/// The stream of responses to one request of type `Q`, in order of arrival.
#[derive(Debug)]
pub struct Subscription<Q> {
    connection: Connection,
    version: i16,
    frames: mpsc::UnboundedReceiver<(Bytes, OwnedSemaphorePermit)>,
    request: PhantomData<fn(Q)>,
}

impl Connection {
    /// Sends a request that the server answers with a stream of responses
    /// ([`crate::Outcome::Frames`]). Up to `max_bytes` of responses are buffered. A connection can
    /// have only one subscription, but can carry ordinary requests at the same time.
    pub fn subscribe<Q: RequestMessage>(
        self,
        version: i16,
        request: &Q,
        max_bytes: usize,
    ) -> Result<Subscription<Q>, CallError> {
        let max_bytes = max_bytes.clamp(1, 1 << 28) as u32;
        let (sender, frames) = mpsc::unbounded_channel();
        let mut waiting = lock(&self.shared.waiting);
        if let Some(why) = &waiting.closed {
            return Err(why.clone());
        }
        let correlation_id = waiting.take_correlation_id();
        waiting.subscriber = Some(Subscriber {
            correlation_id,
            frames: sender,
            room: Arc::new(Semaphore::new(max_bytes as usize)),
            max_bytes,
        });
        drop(waiting);
        self.try_enqueue(version, correlation_id, request)?;
        Ok(Subscription {
            connection: self,
            version,
            frames,
            request: PhantomData,
        })
    }

    fn try_enqueue<Q: RequestMessage>(
        &self,
        version: i16,
        correlation_id: i32,
        request: &Q,
    ) -> Result<(), CallError> {
        let frame = Outgoing::Frame(self.frame(version, correlation_id, request)?);
        (self.shared.outgoing.try_send(frame)).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => CallError::Busy,
            mpsc::error::TrySendError::Closed(_) => self.closed_error(),
        })
    }
}

impl<Q: RequestMessage> Subscription<Q> {
    pub fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Waits for the next response. The caller must enforce a deadline. Cancel safe.
    pub async fn next(&mut self) -> Result<Q::Response, CallError> {
        match self.frames.recv().await {
            Some((frame, _)) => decode::<Q>(self.version, frame),
            None => Err(self.connection.closed_error()),
        }
    }

    /// Returns the next response if it has already arrived.
    pub fn try_next(&mut self) -> Option<Result<Q::Response, CallError>> {
        let (frame, _) = self.frames.try_recv().ok()?;
        Some(decode::<Q>(self.version, frame))
    }

    /// Sends a further request that has no response of its own. Returns [`CallError::Busy`] instead
    /// of waiting if the connection's write queue is full.
    pub fn try_send(&self, request: &Q) -> Result<(), CallError> {
        let correlation_id = lock(&self.connection.shared.waiting).take_correlation_id();
        self.connection
            .try_enqueue(self.version, correlation_id, request)
    }
}
