//! Asking the leaders of partitions where these begin and end, and what is unread in them.
//! Law: requests are bounded in size and time, their number is not. A leader that does not answer
//! is named.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use axum::http::{Request, header};
use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use kuorum_metadata::MetadataImage;
use kuorum_protocol::{BrokerId, Offset, PartitionIndex, Timestamp};
use kuorum_storage::Backlog;
use kuorum_transport::Clock;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::backlogs::{Backlogs, Pending};
use crate::cluster::MetadataCache;
use crate::cluster::carrier::Carrier;
use crate::partition::{Isolation, OffsetQuery, Reader};
use crate::replica_manager::ReplicaManager;

/// Where leaders are asked.
pub(super) const PATH: &str = "/internal/v1/places";
/// How long another broker has to answer.
const DEADLINE: Duration = Duration::from_millis(600);
/// How much longer it has for each question.
const PER_QUESTION: Duration = Duration::from_micros(100);
/// Questions in one request.
const PER_REQUEST: usize = 10_000;
/// Requests in flight to one leader.
const IN_FLIGHT: usize = 4;
/// The largest answer taken.
const ANSWER_BYTES: usize = 8 * 1024 * 1024;
/// Others get their turn after so many partitions.
const AT_A_TIME: usize = 64;

/// What is asked of a partition's leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Question {
    pub topic: String,
    pub partition: PartitionIndex,
    /// A committed offset, from which to count unread records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<Offset>,
    /// Where is the first record from this time on?
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Timestamp>,
}

impl Question {
    /// Where does it begin and end?
    pub fn new(topic: &str, partition: PartitionIndex) -> Self {
        Self {
            topic: topic.to_owned(),
            partition,
            next: None,
            time: None,
        }
    }
}

/// What a leader says of its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Place {
    pub start: Offset,
    /// Where consumers may read up to.
    pub end: Offset,
    /// The records from `next` on. Leaders of earlier versions do not count them.
    #[serde(default)]
    pub unread: Option<Unread>,
    /// The timestamp of the first of them; `None` if there is none, or it is not known.
    pub unread_since: Option<Timestamp>,
    /// The first record from the time on that was asked for, if there is one.
    pub at_time: Option<Offset>,
}

impl Place {
    /// The records from `next` on, which is the offset that was asked about.
    pub fn unread_from(self, next: Offset) -> Unread {
        let offsets = (self.end.0 - next.max(self.start).0).max(0);
        self.unread.unwrap_or(Unread {
            records: offsets,
            estimated: offsets > 0,
        })
    }

    fn with(self, backlog: Backlog, until: Offset) -> Self {
        Self {
            unread: Some(Unread {
                records: backlog.records(until),
                estimated: !backlog.is_complete(until),
            }),
            unread_since: backlog.first_timestamp(),
            ..self
        }
    }
}

/// Records that a `read_committed` consumer would receive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Unread {
    pub records: i64,
    /// The count is unfinished, and `records` is an upper bound.
    pub estimated: bool,
}

/// What was learned.
#[derive(Debug, Default)]
pub(super) struct Answers {
    /// In the order of the questions.
    pub places: Vec<Option<Place>>,
    /// Who was asked and did not answer.
    pub silent: BTreeSet<BrokerId>,
}

/// Asks the leaders of partitions, this broker among them.
#[derive(Debug)]
pub(super) struct Leaders {
    pub me: BrokerId,
    pub clock: Clock,
    pub metadata: Arc<MetadataCache>,
    pub replicas: Arc<ReplicaManager>,
    pub carrier: Arc<dyn Carrier>,
    pub backlogs: Arc<Backlogs>,
}

impl Leaders {
    /// Asks the leaders, each distinct question once.
    pub async fn ask(&self, questions: &[Question]) -> Answers {
        let image = self.metadata.image();
        let mut led: BTreeMap<BrokerId, Vec<&Question>> = BTreeMap::new();
        // For each question its leader, and its position among that leader's.
        let mut slots = HashMap::new();
        let slots: Vec<Option<(BrokerId, usize)>> = questions
            .iter()
            .map(|question| {
                *slots.entry(question).or_insert_with(|| {
                    let topic = image.topic(&question.topic)?;
                    let leader = topic.partition(question.partition)?.leader?;
                    let theirs = led.entry(leader).or_default();
                    theirs.push(question);
                    Some((leader, theirs.len() - 1))
                })
            })
            .collect();
        let mut requests = Vec::new();
        for (leader, theirs) in &led {
            let chunks = theirs.chunks(PER_REQUEST);
            let chunks: Vec<_> = chunks.map(|it| self.ask_one(&image, *leader, it)).collect();
            requests.push(stream::iter(chunks).buffered(IN_FLIGHT).collect::<Vec<_>>());
        }
        let replies: BTreeMap<_, _> = led.keys().copied().zip(join_all(requests).await).collect();
        let place = |(leader, at): (BrokerId, usize)| {
            replies[&leader][at / PER_REQUEST].as_ref()?[at % PER_REQUEST]
        };
        let silent = replies.iter().filter(|(_, it)| it.contains(&None));
        Answers {
            places: slots.into_iter().map(|slot| place(slot?)).collect(),
            silent: silent.map(|(leader, _)| *leader).collect(),
        }
    }

    /// One answer for each question, or `None`.
    async fn ask_one(
        &self,
        image: &MetadataImage,
        leader: BrokerId,
        questions: &[&Question],
    ) -> Option<Vec<Option<Place>>> {
        if leader == self.me {
            return Some(self.answer(questions).await);
        }
        let http = &image.broker(leader)?.http;
        let request = Request::post(format!("http://{http}{PATH}"))
            .header(header::CONTENT_TYPE, "application/json")
            .body(serde_json::to_vec(questions).ok()?)
            .ok()?;
        let exchange = async {
            let answer = self.carrier.carry(request).await.ok()?;
            if !answer.status().is_success() {
                return None;
            }
            let mut pieces = answer.into_body();
            let mut body = Vec::new();
            while let Some(piece) = pieces.try_next().await.ok()? {
                if body.len() + piece.len() > ANSWER_BYTES {
                    return None;
                }
                body.extend_from_slice(&piece);
            }
            let places: Vec<_> = serde_json::from_slice(&body).ok()?;
            (places.len() == questions.len()).then_some(places)
        };
        let deadline = DEADLINE + PER_QUESTION * questions.len() as u32;
        timeout(deadline, exchange).await.ok()?
    }

    /// Answers for the partitions that this broker leads, in the order of the questions.
    pub async fn answer(&self, questions: &[&Question]) -> Vec<Option<Place>> {
        let image = self.metadata.image();
        let mut places = Vec::with_capacity(questions.len());
        let (mut pending, mut awaited) = (Vec::new(), Vec::new());
        for some in questions.chunks(AT_A_TIME) {
            for question in some {
                let (place, count) = self.place(&image, question).unzip();
                if let Some(count) = count.flatten() {
                    awaited.push((places.len(), count.key, count.until));
                    pending.push(count);
                }
                places.push(place);
            }
            tokio::task::yield_now().await;
        }
        self.backlogs.count(pending, &self.clock).await;
        for (at, key, until) in awaited {
            if let Some(backlog) = self.backlogs.get(&key) {
                places[at] = places[at].map(|place| place.with(backlog, until));
            }
        }
        places
    }

    /// The answer as far as it is known without counting, and what is left to count.
    fn place(
        &self,
        image: &MetadataImage,
        question: &Question,
    ) -> Option<(Place, Option<Pending>)> {
        let topic = image.topic(&question.topic)?;
        let hosted = self.replicas.get(topic.id, question.partition)?;
        if hosted.hangs() {
            return None;
        }
        let reader = Reader::Consumer {
            isolation: Isolation::ReadUncommitted,
        };
        hosted.with(|partition, fx| {
            let mut find = |query| partition.list_offset(query, None, reader, fx);
            let start = find(OffsetQuery::Earliest).ok()??.offset;
            let end = find(OffsetQuery::Latest).ok()??;
            let at_time = match question.time {
                Some(time) => find(OffsetQuery::At(time)).ok()?.map(|found| found.offset),
                None => None,
            };
            let place = Place {
                start,
                end: end.offset,
                unread: None,
                unread_since: None,
                at_time,
            };
            let Some(next) = question.next else {
                return Some((place, None));
            };
            let key = (hosted.key(), end.leader_epoch, next);
            let until = partition.last_stable_offset();
            let backlog = partition.log().backlog(next, self.backlogs.get(&key));
            if next < until {
                self.backlogs.put(key, backlog, self.clock.now().monotonic);
            }
            let pending = (!backlog.is_complete(until)).then(|| Pending {
                hosted: Arc::clone(&hosted),
                key,
                backlog,
                until,
            });
            Some((place.with(backlog, until), pending))
        })
    }
}
