//! Scenario tests of transactional ids: producers send requests, time passes, and writes commit or
//! fail.

mod completion;
mod points;
mod records;
mod rules;
mod stories;

use std::time::Duration;

use bytes::Bytes;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{Monotonic, Now, ProducerEpoch, ProducerId, Timestamp};

use super::{
    Add, Effects, End, Event, FenceReason, Init, Markers, Partitions, Producer, Request, Response,
    Settings, Shard, State, Transaction,
};
use crate::machine::{Machine, Write};

const ID: &str = "shop";
const MINUTE: Duration = Duration::from_secs(60);

fn producer(id: i64, epoch: i16) -> Producer {
    Producer {
        id: ProducerId(id),
        epoch: ProducerEpoch(epoch),
    }
}

fn partitions(of: &[(&str, &[i32])]) -> Partitions {
    let of = of.iter();
    of.map(|(topic, partitions)| ((*topic).to_owned(), partitions.iter().copied().collect()))
        .collect()
}

fn init(expected: Option<Producer>) -> Request {
    Request::Init(Init {
        timeout_ms: 60_000,
        expected,
        fresh: Some(ProducerId(99)),
    })
}

fn add(producer: Producer, partitions: Partitions) -> Request {
    Request::Add(Add {
        producer,
        partitions,
        version: 2,
    })
}

fn end(producer: Producer, is_commit: bool, version: i16) -> Request {
    Request::End(End {
        producer,
        is_commit,
        version,
        fresh: Some(ProducerId(99)),
    })
}

/// A shard whose writes commit at once, unless the test holds them back.
struct World {
    shard: Shard<u32>,
    now: Now,
    log: Vec<(Bytes, Option<Bytes>)>,
    responses: Vec<(u32, Result<Response, ErrorCode>)>,
    events: Vec<Event>,
    held: Option<Vec<Write>>,
    next: u32,
}

impl World {
    fn new() -> Self {
        let now = Now {
            monotonic: Monotonic(Duration::from_secs(1000)),
            wall: Timestamp(1_000_000_000),
        };
        Self {
            shard: Shard::new(Settings::default(), now),
            now,
            log: Vec::new(),
            responses: Vec::new(),
            events: Vec::new(),
            held: None,
            next: 0,
        }
    }

    /// Starts with a transactional id in this state.
    fn with(known: &Transaction) -> Self {
        let mut world = Self::new();
        world.log = vec![super::records::encode(ID, Some(known)).unwrap()];
        world.fail_over();
        world
    }

    fn take(&mut self, fx: Effects<u32>) {
        let mut todo = vec![fx];
        while let Some(fx) = todo.pop() {
            self.responses.extend(fx.responses);
            self.events.extend(fx.events);
            for write in fx.writes {
                match &mut self.held {
                    Some(held) => held.push(write),
                    None => todo.push(self.written(write, Ok(()))),
                }
            }
        }
    }

    fn written(&mut self, write: Write, result: Result<(), ErrorCode>) -> Effects<u32> {
        if result.is_ok() {
            self.log.extend(write.records);
        }
        let mut fx = Effects::default();
        self.shard.written(write.number, result, self.now, &mut fx);
        fx
    }

    /// Commits or fails the writes that were held back. Later writes are held back too.
    fn settle(&mut self, result: Result<(), ErrorCode>) {
        for write in self.held.replace(Vec::new()).unwrap_or_default() {
            let fx = self.written(write, result);
            self.take(fx);
        }
    }

    /// Returns the response, if there is one yet.
    fn request(&mut self, request: Request) -> Option<Result<Response, ErrorCode>> {
        let token = self.ask_later(request);
        self.response(token)
    }

    fn ask_later(&mut self, request: Request) -> u32 {
        self.next += 1;
        let mut fx = Effects::default();
        self.shard
            .request(ID, request, self.next, self.now, &mut fx);
        self.take(fx);
        self.next
    }

    fn response(&self, token: u32) -> Option<Result<Response, ErrorCode>> {
        let found = self.responses.iter().find(|(to, _)| *to == token);
        found.map(|(_, response)| *response)
    }

    /// Fails over to a new shard, which replays the log.
    fn fail_over(&mut self) {
        let mut shard = Shard::new(Settings::default(), self.now);
        for (key, value) in &self.log {
            shard.replay(key, value.as_ref(), self.now).unwrap();
        }
        let mut fx = Effects::default();
        std::mem::replace(&mut self.shard, shard).resign(&mut fx);
        self.take(fx);
        let mut fx = Effects::default();
        self.shard.loaded(self.now, &mut fx);
        self.take(fx);
    }

    fn pass(&mut self, time: Duration) {
        self.now = self.now + time;
        let mut fx = Effects::default();
        self.shard.tick(self.now, &mut fx);
        self.take(fx);
    }

    fn known(&self) -> &Transaction {
        self.shard.get(ID).expect("the id is known")
    }

    /// Returns the markers that were requested since the last call.
    fn markers(&mut self) -> Vec<Markers> {
        let events = std::mem::take(&mut self.events).into_iter();
        let markers = events.filter_map(|event| match event {
            Event::Decided(markers) => Some(markers),
            Event::Fenced(_) => None,
        });
        markers.collect()
    }

    /// The producers that were fenced.
    fn fenced(&self) -> Vec<(Producer, FenceReason)> {
        let events = self.events.iter();
        let fenced = events.filter_map(|event| match event {
            Event::Fenced(fenced) => Some((fenced.producer, fenced.reason)),
            Event::Decided(_) => None,
        });
        fenced.collect()
    }

    /// The partition writes the marker.
    fn mark(&mut self, producer: Producer, topic: &str, partition: i32) {
        let mut fx = Effects::default();
        let which = (topic, partition);
        self.shard.marked(ID, producer, which, self.now, &mut fx);
        self.take(fx);
    }
}
