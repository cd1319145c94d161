//! The questions that followers have open at this leader, one for each partition at most.
//! Law: a question stays until it is answered, and is answered once. So a follower names only the
//! partitions it has had an answer for, and an idle partition costs neither side anything.
//!
//! Unlike a client's session (KIP-227) this one takes requests in any order: a follower sends them
//! over two connections. The follower numbers its sessions itself (`session_id`, with a
//! `session_epoch` of −1), and begins a new one whenever it is in doubt.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use kuorum_protocol::{BrokerEpoch, BrokerId};
use parking_lot::Mutex;

use crate::fetch_session::{MAX_PARTITIONS, PartitionKey, Wanted};
use crate::parked_fetch::ParkedFetch;
use crate::partition::ReadOutcome;

/// The newest session of each follower.
#[derive(Debug, Default)]
pub struct FollowerSessions(Mutex<HashMap<BrokerId, Arc<FollowerSession>>>);

impl FollowerSessions {
    /// The session `id` of a follower, begun if it is new. `None` if a later one has replaced it.
    pub fn find(
        &self,
        broker: BrokerId,
        broker_epoch: BrokerEpoch,
        id: i32,
    ) -> Option<Arc<FollowerSession>> {
        let mut sessions = self.0.lock();
        if let Some(known) = sessions.get(&broker)
            && known.broker_epoch == broker_epoch
            && id.wrapping_sub(known.id) <= 0
        {
            return (id == known.id).then(|| Arc::clone(known));
        }
        let session = Arc::new(FollowerSession {
            broker_epoch,
            id,
            parked: Arc::default(),
            state: Mutex::default(),
        });
        sessions.insert(broker, Arc::clone(&session));
        Some(session)
    }
}

/// What a follower wants from one partition.
#[derive(Clone, Debug)]
pub struct Question {
    /// The partition's place in the session.
    pub place: usize,
    /// Tells this question from the next one about the same partition.
    serial: u64,
    pub wanted: Wanted,
}

/// One follower's open questions. Two of its requests may work on them at the same time.
#[derive(Debug)]
pub struct FollowerSession {
    broker_epoch: BrokerEpoch,
    id: i32,
    /// Knows the places that have to be read, from one request to the next.
    pub parked: Arc<ParkedFetch>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    places: HashMap<PartitionKey, usize>,
    /// By place.
    open: Vec<Option<Question>>,
    /// Answers without records, which go with the next response.
    notes: BTreeMap<usize, (Question, ReadOutcome)>,
    asked: u64,
}

impl State {
    fn is_open(&self, question: &Question) -> bool {
        let open = self.open[question.place].as_ref();
        open.is_some_and(|open| open.serial == question.serial)
    }
}

impl FollowerSession {
    /// Opens these questions. `false` if they are about too many partitions.
    #[must_use]
    pub fn ask(&self, named: Vec<Wanted>) -> bool {
        let state = &mut *self.state.lock();
        for wanted in named {
            if state.open.len() > MAX_PARTITIONS {
                return false;
            }
            let place = *state.places.entry(wanted.key.clone()).or_insert_with(|| {
                state.open.push(None);
                state.open.len() - 1
            });
            state.asked += 1;
            state.open[place] = Some(Question {
                place,
                serial: state.asked,
                wanted,
            });
            self.parked.wake(place);
        }
        true
    }

    /// The open questions that are new or whose partitions have changed, oldest first. The caller
    /// has to close them, or to leave them watching their partitions, or to wake them again.
    pub fn take_due(&self) -> Vec<Question> {
        let state = self.state.lock();
        let news = self.parked.take_news().into_iter();
        let mut due: Vec<Question> = news.filter_map(|place| state.open[place].clone()).collect();
        due.sort_unstable_by_key(|question| question.serial);
        due.dedup_by_key(|question| question.serial);
        due
    }

    /// Keeps an answer that is not worth a response of its own.
    pub fn note(&self, question: Question, outcome: ReadOutcome) {
        let mut state = self.state.lock();
        if state.is_open(&question) {
            state.notes.insert(question.place, (question, outcome));
        }
    }

    /// Closes the questions of these answers and of all notes. Returns what goes into the response:
    /// not what another request has answered meanwhile.
    pub fn close<A: From<ReadOutcome>>(&self, answers: Vec<(Question, A)>) -> Vec<(Wanted, A)> {
        let mut state = self.state.lock();
        let notes = std::mem::take(&mut state.notes).into_values();
        let notes = notes.map(|(question, outcome)| (question, outcome.into()));
        let mut closed = Vec::new();
        for (question, answer) in answers.into_iter().chain(notes) {
            if state.is_open(&question) {
                state.open[question.place] = None;
                closed.push((question.wanted, answer));
            }
        }
        closed
    }
}
