//! The broker's side of a mirror: a leader fetches from the source, and sends changes of the
//! mirror's state to the controllers.

use std::time::Duration;

use kuorum_metadata::image::MirrorPhase;
use kuorum_metadata::rpc::mirror::{AlterMirror, AlterMirrorsRequest, MirrorChange};
use kuorum_partition::{ProduceError, SourceFetched};
use kuorum_protocol::{BrokerId, ErrorCode, LeaderEpoch, Offset, TopicId};
use kuorum_replication::mirror::{MirrorStep, MirrorTicket};
use kuorum_rules::mirrors;

use super::MirrorEvent;
use crate::checkers::PartitionNumber;
use crate::replication::network::Peer;
use crate::replication::{World, WorldEvent};

/// A response that takes longer is dropped.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(200);

/// One partition in one run of a broker's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::replication) struct Caller {
    pub(in crate::replication) broker: BrokerId,
    pub(in crate::replication) run: u64,
    partition: PartitionNumber,
}

#[derive(Debug, Default)]
pub(super) struct Fetcher {
    /// From the source's metadata, which is requested again after every error.
    source_epoch: Option<LeaderEpoch>,
    /// The deadline of the request in flight, which also identifies it.
    deadline: Option<Duration>,
}

#[derive(Clone, Debug)]
pub(in crate::replication) enum Request {
    Metadata,
    Offsets(MirrorTicket),
    EpochEnd(MirrorTicket, LeaderEpoch),
    Fetch(MirrorTicket),
    /// A request to the controllers, with any fetched records that wait for its commit.
    Alter(AlterMirrorsRequest, Option<(MirrorTicket, SourceFetched)>),
}

#[derive(Clone, Debug)]
pub(in crate::replication) enum Answer {
    Metadata(TopicId, LeaderEpoch),
    Offsets(MirrorTicket, (Offset, Offset)),
    EpochEnd(MirrorTicket, Option<(LeaderEpoch, Offset)>),
    Fetched(MirrorTicket, SourceFetched),
    OutOfRange(MirrorTicket),
    Committed(MirrorChange, Option<(MirrorTicket, SourceFetched)>),
}

impl Request {
    fn peer(&self) -> Peer {
        match self {
            Self::Alter(..) => Peer::Controller,
            _ => Peer::Source,
        }
    }
}

impl World {
    /// Sends the next request of a mirrored partition that `broker` leads, unless one is in flight.
    pub(in crate::replication) fn copy_now(&mut self, broker: BrokerId, number: PartitionNumber) {
        let node = &self.nodes[&broker];
        let (Some(mirror), Some(image)) = (&mut self.mirror, node.image()) else {
            return;
        };
        let (topic, index) = self.partitions[number];
        let leads = node.replica((topic, index));
        if !leads.is_some_and(|hosted| hosted.lock().partition.is_leader()) {
            return;
        }
        let caller = Caller {
            broker,
            run: node.run(),
            partition: number,
        };
        let fetcher = mirror.fetchers.entry(caller).or_default();
        match fetcher.deadline {
            Some(deadline) if self.queue.elapsed() < deadline => return,
            Some(_) => *fetcher = Fetcher::default(),
            None => {}
        }
        let phase = match image.mirror_topic(topic) {
            Some(it) if it.reads_source(index) => MirrorPhase::Following,
            _ => image.mirror_phase(topic, index),
        };
        match (phase, fetcher.source_epoch) {
            (MirrorPhase::Following, Some(source_epoch)) => self.take_step(caller, source_epoch),
            (MirrorPhase::Following, None) => self.call(caller, &Request::Metadata),
            (MirrorPhase::Opening { .. }, _) => {
                let opened =
                    self.with_partition(broker, number, |it, now, fx| it.open_mirror(now, fx));
                if let Some(opened) = self.unless_refused(opened) {
                    self.alter(caller, opened.into(), None);
                }
            }
            (MirrorPhase::Stopped | MirrorPhase::Open, _) => {}
        }
    }

    fn take_step(&mut self, caller: Caller, source_epoch: LeaderEpoch) {
        let step = self.with_partition(caller.broker, caller.partition, |it, _, _| {
            it.mirror_step(source_epoch)
        });
        let request = match step.unwrap_or(MirrorStep::Wait) {
            MirrorStep::Wait => return,
            MirrorStep::PersistStart => {
                self.with_partition(caller.broker, caller.partition, |it, _, fx| {
                    it.begin_persist_start(fx);
                    it.finish_jobs(fx);
                });
                return;
            }
            MirrorStep::Outdated => Request::Metadata,
            MirrorStep::Offsets { ticket } => Request::Offsets(ticket),
            MirrorStep::EpochEnd { epoch, ticket } => Request::EpochEnd(ticket, epoch),
            MirrorStep::Fetch { ticket, .. } => Request::Fetch(ticket),
            MirrorStep::Report(change) => return self.alter(caller, change, None),
            MirrorStep::Stopped(stop) => return self.alter(caller, (&stop).into(), None),
        };
        self.call(caller, &request);
    }

    fn alter(
        &mut self,
        caller: Caller,
        change: MirrorChange,
        held: Option<(MirrorTicket, SourceFetched)>,
    ) {
        let (topic_id, partition) = self.partitions[caller.partition];
        let node = &self.nodes[&caller.broker];
        let (Some(broker_epoch), Some(hosted)) =
            (node.broker_epoch(), node.replica((topic_id, partition)))
        else {
            return;
        };
        let leader_epoch = hosted.lock().partition.leader_hint().leader_epoch;
        let request = AlterMirrorsRequest {
            broker_id: caller.broker,
            broker_epoch,
            partitions: vec![AlterMirror {
                topic_id,
                partition,
                leader_epoch,
                change,
            }],
        };
        self.call(caller, &Request::Alter(request, held));
    }

    fn call(&mut self, caller: Caller, request: &Request) {
        let deadline = self.queue.elapsed() + REQUEST_TIMEOUT;
        self.fetcher(caller).deadline = Some(deadline);
        let (from, to) = (Peer::Broker(caller.broker), request.peer());
        for delay in self.network.arrivals((from, to), false, &mut self.random) {
            let arrives = MirrorEvent::Request(caller, deadline, request.clone());
            self.plan_in(delay, WorldEvent::Mirror(Box::new(arrives)));
        }
    }

    /// A request reaches the source or the controllers.
    pub(super) fn serve(&mut self, caller: Caller, deadline: Duration, request: Request) {
        let (from, to) = (request.peer(), Peer::Broker(caller.broker));
        if from == Peer::Source && !self.source_is_reachable() {
            return;
        }
        let answer = self.respond(caller.partition, request);
        for delay in self.network.arrivals((from, to), false, &mut self.random) {
            let arrives = MirrorEvent::Answer(caller, deadline, answer.clone());
            self.plan_in(delay, WorldEvent::Mirror(Box::new(arrives)));
        }
    }

    fn respond(&mut self, number: PartitionNumber, request: Request) -> Result<Answer, ErrorCode> {
        let (is_stale, max_bytes) = (self.random.below(2) == 0, 100 + self.random.below(600));
        let now = self.queue.elapsed();
        let mirror = self.mirror();
        let source = &mirror.source[number];
        let leader = |ticket: MirrorTicket| source.leader(ticket.source_epoch, now);
        Ok(match request {
            Request::Metadata => {
                let epoch = source.some_leader(is_stale, now).epoch();
                Answer::Metadata(mirror.source_topic_id, epoch)
            }
            Request::Offsets(ticket) => Answer::Offsets(ticket, leader(ticket)?.offsets()?),
            Request::EpochEnd(ticket, epoch) => {
                Answer::EpochEnd(ticket, leader(ticket)?.epoch_end(epoch))
            }
            // Only Fetch names its topic by id.
            Request::Fetch(_) if mirror.was_recreated() => return Err(ErrorCode::UnknownTopicId),
            Request::Fetch(ticket) => match source.fetch(leader(ticket)?, ticket.offset, max_bytes)
            {
                Some(fetched) => Answer::Fetched(ticket, fetched),
                None => Answer::OutOfRange(ticket),
            },
            Request::Alter(mut request, held) => {
                let reply = self.decide_for_mirror(|image, _| mirrors::alter(image, &request));
                match reply.ok_or(ErrorCode::NotController)?.errors[0].into() {
                    ErrorCode::None => Answer::Committed(request.partitions.remove(0).change, held),
                    error => return Err(error),
                }
            }
        })
    }

    /// An answer reaches the broker.
    pub(super) fn hear(
        &mut self,
        caller: Caller,
        deadline: Duration,
        answer: Result<Answer, ErrorCode>,
    ) {
        let is_late = self.queue.elapsed() > deadline;
        let fetcher = self.fetcher(caller);
        if is_late || fetcher.deadline.take_if(|it| *it == deadline).is_none() {
            return;
        }
        let Ok(answer) = answer else {
            fetcher.source_epoch = None;
            return;
        };
        let (broker, number) = (caller.broker, caller.partition);
        // Empty fetches would push all other events out of the trace.
        if !matches!(&answer, Answer::Fetched(_, it) if it.records.is_empty()) {
            self.note(|| format!("broker {broker}, partition {number}: {}", answer.summary()));
        }
        let recorded = self.mirror().first_topic_id;
        let has_more = match answer {
            Answer::Metadata(found, epoch) => {
                self.fetcher(caller).source_epoch = Some(epoch);
                self.with_partition(broker, number, |it, _, _| {
                    it.on_source_topic(recorded, found)
                });
                false
            }
            Answer::Offsets(ticket, (start, end)) => {
                self.with_partition(broker, number, |it, _, _| {
                    it.on_source_offsets(&ticket, start, end);
                });
                true
            }
            Answer::EpochEnd(ticket, end) => {
                self.with_partition(broker, number, |it, _, _| {
                    it.on_source_epoch_end(&ticket, end)
                });
                true
            }
            Answer::OutOfRange(ticket) => {
                self.with_partition(broker, number, |it, _, _| {
                    it.on_source_out_of_range(&ticket)
                });
                false
            }
            Answer::Fetched(ticket, fetched) => self.store(caller, ticket, fetched),
            Answer::Committed(MirrorChange::Epoch(entry), Some((ticket, fetched))) => {
                self.with_partition(broker, number, |it, _, _| it.mirror_epoch_committed(&entry));
                self.store(caller, ticket, fetched)
            }
            Answer::Committed(..) => false,
        };
        if has_more {
            self.copy_now(broker, number);
        }
    }

    /// Appends fetched records, or has their epoch committed first. Returns whether there were any.
    fn store(&mut self, caller: Caller, ticket: MirrorTicket, fetched: SourceFetched) -> bool {
        self.tally.reread += u64::from(ticket.rereads);
        let has_records = !fetched.records.is_empty();
        if !self.mirror().plan.own_retention {
            // As after DeleteRecords, replicas need not agree below the start that they follow.
            let start = fetched.log_start.min(self.ledgers[caller.partition].end());
            self.deleted[caller.partition] = self.deleted[caller.partition].max(start);
        } else if self.ledgers[caller.partition].end() == Offset::ZERO {
            // An empty copy begins at the source's start, also if it has its own retention.
            self.deleted[caller.partition] = fetched.log_start;
        }
        let entry = self.with_partition(caller.broker, caller.partition, |it, now, fx| {
            it.on_source_fetched(&ticket, &fetched, now, fx)
        });
        if let Some(entry) = self.unless_refused(entry) {
            self.alter(caller, MirrorChange::Epoch(entry), Some((ticket, fetched)));
        }
        has_records
    }

    /// The source sends only valid batches and no disk fails here, so an error is a violation.
    fn unless_refused<T>(&mut self, result: Option<Result<Option<T>, ProduceError>>) -> Option<T> {
        result?.unwrap_or_else(|error| {
            self.not_healed(format!("a mirrored partition refuses to append: {error}"));
            None
        })
    }

    fn fetcher(&mut self, caller: Caller) -> &mut Fetcher {
        self.mirror().fetchers.entry(caller).or_default()
    }
}

impl Answer {
    fn summary(&self) -> String {
        match self {
            Self::Fetched(ticket, fetched) => format!(
                "{} bytes from {} of the source's [{}, {}) in its epoch {}",
                fetched.records.len(),
                ticket.offset,
                fetched.log_start,
                fetched.high_watermark,
                ticket.source_epoch
            ),
            Self::Committed(change, _) => format!("committed {change:?}"),
            other => format!("{other:?}"),
        }
    }
}
