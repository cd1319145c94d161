//! Asking the leaders of partitions where these begin and end, and how old a record is.
//! Law: one request a leader, bounded in size and time. Whoever does not answer is named.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::http::{Request, header};
use futures_util::TryStreamExt;
use futures_util::future::join_all;
use kuorum_metadata::MetadataImage;
use kuorum_protocol::{BrokerId, Offset, PartitionIndex, Timestamp};
use kuorum_transport::Clock;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::cluster::MetadataCache;
use crate::cluster::carrier::Carrier;
use crate::partition::{Isolation, OffsetQuery, Reader};
use crate::replica_manager::ReplicaManager;

/// Where leaders are asked.
pub(super) const PATH: &str = "/internal/v1/places";
/// How long another broker has to answer.
const DEADLINE: Duration = Duration::from_millis(600);
/// How long times are looked up for one request: each may cost a look at the disk. After that they
/// are unknown.
const TIMES: Duration = Duration::from_millis(300);
/// The largest answer taken.
const ANSWER_BYTES: usize = 8 * 1024 * 1024;
/// Others get their turn after so many partitions.
const AT_A_TIME: usize = 64;

/// What is asked of a partition's leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Question {
    pub topic: String,
    pub partition: PartitionIndex,
    /// Somebody goes on reading here: since when does that record wait?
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
    /// When the next record was written; `None` if there is none, or nobody knows.
    pub unread_since: Option<Timestamp>,
    /// The first record from the time on that was asked for, if there is one.
    pub at_time: Option<Offset>,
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
}

impl Leaders {
    /// Asks each leader once.
    pub async fn ask(&self, questions: &[Question]) -> Answers {
        let image = self.metadata.image();
        let mut led: BTreeMap<BrokerId, Vec<usize>> = BTreeMap::new();
        for (number, question) in questions.iter().enumerate() {
            let topic = image.topic(&question.topic);
            if let Some(leader) =
                topic.and_then(|topic| topic.partition(question.partition)?.leader)
            {
                led.entry(leader).or_default().push(number);
            }
        }
        let asked = led.into_iter().map(|(leader, numbers)| {
            let image = &image;
            async move {
                let theirs: Vec<&Question> = numbers.iter().map(|at| &questions[*at]).collect();
                let answer = match leader == self.me {
                    true => Some(self.answer(&theirs).await),
                    false => self.ask_one(image, leader, &theirs).await,
                };
                let answer = answer.filter(|places| places.len() == numbers.len());
                (leader, numbers, answer)
            }
        });
        let mut answers = Answers {
            places: vec![None; questions.len()],
            silent: BTreeSet::new(),
        };
        for (leader, numbers, answer) in join_all(asked).await {
            let Some(places) = answer else {
                answers.silent.insert(leader);
                continue;
            };
            for (number, place) in numbers.into_iter().zip(places) {
                answers.places[number] = place;
            }
        }
        answers
    }

    async fn ask_one(
        &self,
        image: &MetadataImage,
        leader: BrokerId,
        questions: &[&Question],
    ) -> Option<Vec<Option<Place>>> {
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
            serde_json::from_slice(&body).ok()
        };
        timeout(DEADLINE, exchange).await.ok()?
    }

    /// Answers for the partitions that this broker leads, in the order of the questions.
    pub async fn answer(&self, questions: &[&Question]) -> Vec<Option<Place>> {
        let image = self.metadata.image();
        let began = self.clock.now().monotonic;
        let mut places = Vec::with_capacity(questions.len());
        for some in questions.chunks(AT_A_TIME) {
            let knows_times = self.clock.now().monotonic.since(began) < TIMES;
            let answered = some
                .iter()
                .map(|question| self.place(&image, question, knows_times));
            places.extend(answered);
            tokio::task::yield_now().await;
        }
        places
    }

    fn place(&self, image: &MetadataImage, question: &Question, times: bool) -> Option<Place> {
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
            let end = find(OffsetQuery::Latest).ok()??.offset;
            let at_time = match question.time {
                Some(time) => find(OffsetQuery::At(time)).ok()?.map(|found| found.offset),
                None => None,
            };
            let unread_since = match question.next.filter(|_| times) {
                // Where the record cannot be read, it is known all the same how many there are.
                Some(next) => partition.unread_since(next, fx).ok().flatten(),
                None => None,
            };
            Some(Place {
                start,
                end,
                unread_since,
                at_time,
            })
        })
    }
}
