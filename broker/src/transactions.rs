//! The transactions that this broker coordinates (KIP-98), as what is coordinated, and how
//! producers and leaders ask for them.
//! Law: what becomes of a transaction is decided in its shard; here its decisions are carried out.

pub mod markers;
pub mod verifier;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kuorum_coordinator::transaction::{
    Answer, Ask, Effects, Event, Fenced, Producer, Settings, Shard, Why,
};
use kuorum_metadata::control::reports::WORDS_MOST;
use kuorum_metadata::image::MetadataImage;
use kuorum_metadata::image::configs::TRANSACTION_STATE;
use kuorum_metadata::record::FencedProducer;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{LeaderEpoch, Now};
use tokio::sync::mpsc;
use tracing::{info, warn};

use crate::coordinators::{Coordinated, Coordinators, Token};
use crate::producer_ids::ProducerIds;
use crate::replica_manager::Hosted;
use markers::Decided;

/// How long what a producer asks for may wait for the replicas of its coordinator.
pub(crate) const PATIENCE: Duration = Duration::from_secs(5);

/// Transactions, which live in `__transaction_state`.
#[derive(Debug)]
pub struct Transactions {
    settings: Settings,
    /// Each transactional id has one outcome in it at most.
    decided: mpsc::UnboundedSender<Decided>,
}

impl Transactions {
    /// And the outcomes that partitions are to hear of, for a [`markers::MarkerSender`].
    pub fn new(settings: Settings) -> (Self, mpsc::UnboundedReceiver<Decided>) {
        let (decided, told) = mpsc::unbounded_channel();
        (Self { settings, decided }, told)
    }
}

impl Coordinated for Transactions {
    type Answer = Answer;
    type Event = Event;
    type Shard = Shard<Token<Answer>>;

    const TOPIC: &str = TRANSACTION_STATE;
    const NAME: &str = "transactions";

    fn shard(&self, now: Now) -> Self::Shard {
        Shard::new(self.settings.clone(), now)
    }

    fn learn(&self, _: &mut Self::Shard, _: Arc<MetadataImage>) {}

    /// Partitions that are gone are found out when they are to hear of an outcome.
    fn forget(&self, _: &mut Self::Shard, _: &BTreeSet<String>, _: &mut Effects<Token<Answer>>) {}

    fn happened(&self, event: Event, hosted: &Hosted, epoch: LeaderEpoch, now: Now) {
        match event {
            Event::Decided(markers) => {
                let decided = Decided {
                    coordinator: (hosted.index, epoch),
                    markers,
                };
                // Nobody listens any more when the broker goes down. The next coordinator tells the
                // partitions.
                let _ = self.decided.send(decided);
            }
            Event::Fenced(fenced) => tell(fenced, hosted, now),
        }
    }
}

/// Has the cluster remember that a producer was cut off, unless it has heard of that id often
/// enough.
fn tell(fenced: Fenced, hosted: &Hosted, now: Now) {
    let timeout_ms = match fenced.why {
        Why::TimedOut(timeout_ms) => Some(timeout_ms),
        Why::TakenOver | Why::Aborted | Why::Late => None,
    };
    if timeout_ms.is_some() {
        hosted.count_transaction_timeout();
    }
    let Some(cause) = fenced.worth.event(|| fenced.why.words().to_owned()) else {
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
    transactional_id.truncate(transactional_id.floor_char_boundary(WORDS_MOST));
    hosted.tell_fenced(FencedProducer {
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
    /// Asks the coordinator of a transactional id, if that is this broker. What makes no sense is
    /// refused anywhere.
    ///
    /// # Errors
    /// As [`Ask::check`] and [`Coordinators::act`], and what the shard answers.
    pub async fn take(&self, id: &str, ask: Ask, fresh: &ProducerIds) -> Result<Answer, ErrorCode> {
        ask.check(id, &self.what().settings)?;
        let mut again = ask.clone();
        match self.take_once(id, ask).await? {
            Answer::NeedsId => {}
            answer => return Ok(answer),
        }
        let fresh = fresh.next().await.map_err(|error| {
            warn!(cause = %error, "no producer id could be had");
            // Clients ask again; they would give up on most other codes.
            ErrorCode::CoordinatorLoadInProgress
        })?;
        again.give(fresh);
        self.take_once(id, again).await
    }

    async fn take_once(&self, id: &str, ask: Ask) -> Result<Answer, ErrorCode> {
        self.ask(id, Some(PATIENCE), |shard, token, now, fx| {
            shard.ask(id, ask, token, now, fx);
        })
        .await
    }
}

/// Who an answer says that the producer is now.
///
/// # Errors
/// If it says something else, which nobody has asked for.
pub fn producer_of(answer: Answer) -> Result<Producer, ErrorCode> {
    match answer {
        Answer::Producer(producer) => Ok(producer),
        Answer::Added | Answer::NeedsId => Err(ErrorCode::UnknownServerError),
    }
}
