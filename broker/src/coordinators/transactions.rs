//! The transaction coordinator's implementation of `Coordinated` (KIP-98), and its entry points for
//! producers and partition leaders.
//!
//! The coordinator's state machine decides whether each transaction commits or aborts. This module
//! passes those transactions on to the task that writes their markers.

pub mod marker_writer;
pub mod markers;
mod points;
pub mod verifier;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kuorum_coordinator::transaction::{
    Effects, Event, FenceReason, Fenced, Producer, RAISES_EPOCHS, Request, Response, Settings,
    Shard,
};
use kuorum_metadata::image::MetadataImage;
use kuorum_metadata::image::configs::TRANSACTION_STATE;
use kuorum_metadata::record::FencedProducer;
use kuorum_metadata::rpc::MAX_TEXT_BYTES;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{LeaderEpoch, Now};
use tokio::sync::mpsc;
use tracing::{info, warn};

use crate::cluster::producer_ids::ProducerIds;
use crate::coordinators::{Coordinated, Coordinators, Token};
use crate::replicas::hosted::Hosted;
use markers::Decided;

/// How long a producer's request may wait for the coordinator's write to be replicated.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// The transaction coordinator, with its settings. It stores the state of transactional ids in
/// `__transaction_state`.
#[derive(Debug)]
pub struct Transactions {
    settings: Settings,
    /// The channel on which committed or aborted transactions are passed to the task that writes
    /// their markers. It needs no size limit, because it holds at most one transaction per
    /// transactional id.
    decided: mpsc::UnboundedSender<Decided>,
}

impl Transactions {
    /// Creates the transaction coordinator. Also returns the channel from which a
    /// [`markers::MarkerSender`] receives the transactions that need commit or abort markers.
    pub fn new(settings: Settings) -> (Self, mpsc::UnboundedReceiver<Decided>) {
        let (decided, told) = mpsc::unbounded_channel();
        (Self { settings, decided }, told)
    }
}

impl Coordinated for Transactions {
    type Response = Response;
    type Event = Event;
    type Shard = Shard<Token<Response>>;

    const TOPIC: &str = TRANSACTION_STATE;
    const NAME: &str = "transactions";

    fn shard(&self, now: Now) -> Self::Shard {
        Shard::new(self.settings.clone(), now)
    }

    fn set_image(&self, shard: &mut Self::Shard, image: Arc<MetadataImage>) {
        let own = self.settings.expiration;
        shard.set_expiration(image.longest_retention("transactional.id.expiration.ms", own));
    }

    /// Frees the names for new topics. Transactions need no cleanup, because a deleted partition is
    /// skipped when its marker is due.
    fn forget(
        &self,
        shard: &mut Self::Shard,
        deleted: &BTreeSet<String>,
        _: Now,
        _: &mut Effects<Token<Response>>,
    ) {
        shard.reopen_topics(deleted);
    }

    fn on_event(&self, event: Event, hosted: &Hosted, epoch: LeaderEpoch, now: Now) {
        match event {
            Event::Decided(markers) => {
                let decided = Decided {
                    coordinator: (hosted.index, epoch),
                    markers,
                };
                // Ignore a send error. The task that writes transaction markers is gone only during
                // shutdown, and the broker that takes over as coordinator then writes them.
                let _ = self.decided.send(decided);
            }
            Event::Fenced(fenced) => report_fenced_producer(fenced, hosted, now),
        }
    }
}

/// Reports a fenced producer as an event, unless events for that transactional id are being
/// rate-limited.
fn report_fenced_producer(fenced: Fenced, hosted: &Hosted, now: Now) {
    let timeout_ms = match fenced.reason {
        FenceReason::TimedOut(timeout_ms) => Some(timeout_ms),
        FenceReason::TakenOver
        | FenceReason::Aborted
        | FenceReason::TopicDeleted
        | FenceReason::StaleRequest => None,
    };
    if timeout_ms.is_some() {
        hosted.count_transaction_timeout();
    }
    let Some(cause) = fenced
        .decision
        .event(|| fenced.reason.description().to_owned())
    else {
        return;
    };
    let (mut transactional_id, producer) = (fenced.id, fenced.producer);
    info!(
        transactional_id,
        producer_id = producer.id.0,
        producer_epoch = producer.epoch.0,
        cause,
        "a producer is fenced"
    );
    transactional_id.truncate(transactional_id.floor_char_boundary(MAX_TEXT_BYTES));
    hosted.report_fenced(FencedProducer {
        at: now.wall,
        topic_id: hosted.topic_id,
        partition: hosted.index,
        transactional_id,
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        timeout_ms,
        cause,
    });
}

impl Coordinators<Transactions> {
    /// Handles a request for a transactional id that this broker coordinates. Invalid requests are
    /// rejected on any broker.
    ///
    /// # Errors
    /// As [`Request::check`] and [`Coordinators::act`], plus any error that the shard responds with.
    pub async fn take(
        &self,
        id: &str,
        ask: Request,
        fresh: &ProducerIds,
    ) -> Result<Response, ErrorCode> {
        ask.check(id, &self.what().settings)?;
        let mut again = ask.clone();
        match self.handle_once(id, ask).await? {
            Response::NeedsId => {}
            answer => return Ok(answer),
        }
        let fresh = fresh.next().await.map_err(|error| {
            warn!(cause = %error, "a producer id could not be allocated");
            // Report the failure as COORDINATOR_LOAD_IN_PROGRESS, because clients retry after that
            // error but treat most others as fatal.
            ErrorCode::CoordinatorLoadInProgress
        })?;
        again.set_fresh_id(fresh);
        self.handle_once(id, again).await
    }

    async fn handle_once(&self, id: &str, ask: Request) -> Result<Response, ErrorCode> {
        let led = self.shard_of(id)?;
        // In the older protocol, a retried EndTxn looks like the EndTxn of the next transaction. A
        // deposed coordinator could confirm an outcome that it never wrote, so a response that
        // needed no write waits until the controllers confirm this coordinator.
        let ends_in_same_epoch = matches!(&ask, Request::End(end) if end.version < RAISES_EPOCHS);
        let mut is_repeated_end = false;
        let response = self.ask(id, Some(WRITE_TIMEOUT), |shard, token, now, fx| {
            shard.request(id, ask, token, now, fx);
            is_repeated_end = ends_in_same_epoch && !fx.responses.is_empty();
        });
        let response = response.await;
        if is_repeated_end || response.is_err_and(is_final) {
            led.confirm(WRITE_TIMEOUT).await?;
        }
        response
    }
}

/// Whether `error` makes clients abort or stop. A deposed coordinator must not derive such an error
/// from its own state, which lacks what the new coordinator has recorded.
fn is_final(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::ProducerFenced
            | ErrorCode::InvalidProducerIdMapping
            | ErrorCode::InvalidTxnState
            | ErrorCode::TransactionAbortable
    )
}

/// Extracts the producer id and epoch from a shard's response.
///
/// # Errors
/// UNKNOWN_SERVER_ERROR if the response is of another kind.
pub fn producer_of(answer: Response) -> Result<Producer, ErrorCode> {
    match answer {
        Response::Producer(producer) => Ok(producer),
        Response::Added | Response::NeedsId => Err(ErrorCode::UnknownServerError),
    }
}
