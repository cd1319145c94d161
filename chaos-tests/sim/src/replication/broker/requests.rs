//! Handles the requests that reach a broker.

use std::time::Duration;

use kuorum_partition::{
    Appended, Isolation, OffsetQuery, ProduceError, ReadError, ReadSpec, Reader,
};
use kuorum_protocol::{BrokerId, ErrorCode, LeaderEpoch, Offset};
use kuorum_replication::acks::Acks;
use kuorum_replication::follower::FetchFailure;
use kuorum_replication::hold;

use super::Parked;
use crate::checkers::{Event, PartitionNumber};
use crate::replication::network::{Envelope, Message, Peer, Read};
use crate::replication::{World, WorldEvent};

impl World {
    pub(in crate::replication) fn broker_hears(
        &mut self,
        broker: BrokerId,
        from: Peer,
        message: Message,
    ) {
        match message {
            Message::RegisterAnswer { broker_epoch } => {
                if let Some(process) = &mut self.node(broker).process
                    && process.broker_epoch.is_none()
                {
                    process.broker_epoch = broker_epoch;
                }
            }
            Message::Prompt => self.send_heartbeat(broker),
            Message::HeartbeatAnswer { number, reply } => {
                if let Some(reply) = &reply {
                    self.hold_as_asked(broker, number, reply);
                    if let Some(orders) = &reply.disks {
                        self.follow_disk_orders(broker, orders);
                    }
                }
                let may_shut_down = reply.is_some_and(|reply| reply.may_shut_down);
                let Some(process) = &mut self.node(broker).process else {
                    return;
                };
                if let Some(leaving) = &mut process.leaving {
                    leaving.unheard = 0;
                    if may_shut_down {
                        self.leave(broker);
                    }
                }
            }
            Message::Metadata { client, partition } => {
                let (topic, index) = self.partitions[partition];
                let leader = self.nodes[&broker]
                    .image()
                    .and_then(|image| image.partition(topic, index))
                    .and_then(|partition| Some((partition.leader?, partition.leader_epoch)));
                self.send(
                    Peer::Broker(broker),
                    Peer::Client(client),
                    None,
                    Message::MetadataAnswer { leader },
                );
            }
            Message::AlterAnswer {
                partition,
                number,
                reply,
            } => {
                if let Some(hosted) = self.hosted(broker, partition) {
                    let _ = hosted
                        .lock()
                        .altering
                        .take_if(|altering| *altering == number);
                }
                self.note(|| {
                    format!("broker {broker}, partition {partition}: proposal {number}: {reply:?}")
                });
                self.with_partition(broker, partition, |it, now, fx| {
                    it.isr_decided(number, reply, now, fx);
                });
            }
            Message::Fetch {
                partition,
                run,
                broker_epoch,
                offset,
                log_start,
                last_fetched_epoch,
                current_leader_epoch,
                ticket,
                request,
            } => {
                let Peer::Broker(follower) = from else {
                    return;
                };
                let spec = ReadSpec {
                    from: offset,
                    max_bytes: 200 + self.random.below(2_000),
                    at_least_one: true,
                    current_leader_epoch: Some(current_leader_epoch),
                    last_fetched_epoch,
                    log_start: Some(log_start),
                    from_follower: false,
                    cursor: None,
                    reader: Reader::Replica {
                        broker: follower,
                        broker_epoch,
                    },
                };
                let result = match self
                    .with_partition(broker, partition, |it, now, fx| it.read(spec, now, fx))
                {
                    Some(Ok(outcome)) => Ok(super::fetcher::fetched(outcome)),
                    Some(Err(error)) => Err(code_and_start(&error)),
                    None => Err((ErrorCode::NotLeaderOrFollower, None)),
                };
                self.answer(
                    broker,
                    from,
                    run,
                    Message::FetchAnswer {
                        partition,
                        ticket,
                        request,
                        result,
                    },
                );
            }
            Message::FetchAnswer {
                partition,
                ticket,
                request,
                result,
            } => self.fetched(broker, partition, &ticket, request, result),
            Message::Report {
                partition,
                run,
                report,
                spec,
            } => {
                if let Peer::Broker(follower) = from {
                    self.take_report((broker, partition), (follower, run), report, spec);
                }
            }
            Message::Frame {
                partition,
                ticket,
                fetched,
            } => self.take_frame(broker, partition, &ticket, fetched.as_ref()),
            Message::EpochEnd {
                partition,
                run,
                epoch,
                current_leader_epoch,
                ticket,
                request,
            } => {
                let result = match self.with_partition(broker, partition, |it, _, _| {
                    it.end_offset_for_epoch(Some(current_leader_epoch), epoch)
                }) {
                    Some(Ok(found)) => Ok(found),
                    Some(Err(error)) => Err(ErrorCode::from(&error)),
                    None => Err(ErrorCode::NotLeaderOrFollower),
                };
                self.answer(
                    broker,
                    from,
                    run,
                    Message::EpochEndAnswer {
                        partition,
                        ticket,
                        request,
                        result,
                    },
                );
            }
            Message::EpochEndAnswer {
                partition,
                ticket,
                request,
                result,
            } => {
                self.request_ended(broker, partition, request);
                self.note(|| {
                    format!(
                        "broker {broker}, partition {partition}: epoch {} ends: {result:?}",
                        ticket.epoch
                    )
                });
                self.with_partition(broker, partition, |it, now, fx| match result {
                    Ok(found) => it.on_epoch_end(&ticket, found, now, fx),
                    Err(code) => {
                        let failure = FetchFailure::from_error(code as i16, None);
                        it.on_fetch_error(&ticket, failure, now, fx);
                    }
                });
            }
            Message::Produce {
                client,
                attempt,
                partition,
                acks,
                batch,
                values,
                producer,
            } => {
                let parked = Parking {
                    client,
                    attempt,
                    acks,
                    values,
                    producer,
                };
                self.append(broker, partition, &batch, parked);
            }
            Message::Consume {
                client,
                attempt,
                partition,
                from: offset,
                current_leader_epoch,
                last_fetched_epoch,
            } => {
                let spec = ReadSpec {
                    from: offset,
                    max_bytes: 100 + self.random.below(4_000),
                    at_least_one: true,
                    current_leader_epoch: Some(current_leader_epoch),
                    last_fetched_epoch,
                    log_start: None,
                    from_follower: true,
                    cursor: None,
                    reader: Reader::Consumer {
                        isolation: Isolation::ReadUncommitted,
                    },
                };
                let answer = self.with_partition(broker, partition, |it, now, fx| {
                    (it.leader_hint().leader_epoch, it.read(spec, now, fx))
                });
                let (answered_under, result) = match answer {
                    Some((epoch, Ok(outcome))) if outcome.is_cut_off => {
                        (epoch, Err((ErrorCode::NotLeaderOrFollower, None)))
                    }
                    Some((epoch, Ok(outcome))) => {
                        let read = Read {
                            records: outcome.records,
                            diverging: outcome.diverging,
                        };
                        (epoch, Ok(read))
                    }
                    Some((epoch, Err(error))) => (epoch, Err(code_and_start(&error))),
                    None => (
                        LeaderEpoch::UNKNOWN,
                        Err((ErrorCode::NotLeaderOrFollower, None)),
                    ),
                };
                self.send(
                    Peer::Broker(broker),
                    Peer::Client(client),
                    None,
                    Message::ConsumeAnswer {
                        attempt,
                        broker,
                        answered_under,
                        result,
                    },
                );
            }
            Message::Latest {
                client,
                attempt,
                partition,
                current_leader_epoch,
            } => {
                let reader = Reader::Consumer {
                    isolation: Isolation::ReadUncommitted,
                };
                let answer = self.with_partition(broker, partition, |it, _, fx| {
                    let epoch = it.leader_hint().leader_epoch;
                    let latest =
                        it.list_offset(OffsetQuery::Latest, Some(current_leader_epoch), reader, fx);
                    (epoch, latest)
                });
                let (answered_under, result) = match answer {
                    Some((epoch, Ok(found))) => (
                        epoch,
                        found
                            .map(|found| found.offset)
                            .ok_or(ErrorCode::UnknownServerError),
                    ),
                    Some((epoch, Err(error))) => (epoch, Err(ErrorCode::from(&error))),
                    None => (LeaderEpoch::UNKNOWN, Err(ErrorCode::NotLeaderOrFollower)),
                };
                self.send(
                    Peer::Broker(broker),
                    Peer::Client(client),
                    None,
                    Message::LatestAnswer {
                        attempt,
                        answered_under,
                        result,
                    },
                );
            }
            _ => {}
        }
    }

    pub(super) fn answer(&mut self, broker: BrokerId, to: Peer, to_run: u64, message: Message) {
        self.send(Peer::Broker(broker), to, Some(to_run), message);
    }

    fn append(&mut self, broker: BrokerId, number: PartitionNumber, batch: &[u8], asked: Parking) {
        let (now, timeout) = (self.now().monotonic, Duration::from_millis(600));
        let deadline = now + timeout;
        let Some(process) = &self.nodes[&broker].process else {
            return;
        };
        let holds = (asked.acks == Acks::Leader).then(|| process.holds.clone());
        let appended = self.with_partition(broker, number, |it, now, fx| {
            it.admit(asked.acks)?;
            if let Some(holds) = &holds {
                it.check_not_held(holds, now.monotonic)?;
            }
            let appended = it.append(&mut batch.to_vec(), now, fx)?;
            if asked.acks == Acks::Leader {
                it.note_acknowledged_alone(appended.until);
            }
            Ok(appended)
        });
        if asked.acks == Acks::All && matches!(appended, Some(Ok(_))) {
            self.watch_admission(broker, number);
        }
        let appended = match appended {
            Some(Err(ProduceError::Held { since })) if now < hold::refuse_at(since, timeout) => {
                return self.try_again_soon(broker, number, batch, asked);
            }
            Some(Ok(appended)) => Ok(appended),
            Some(Err(error)) if error.is_gap() => Err(ErrorCode::from(&error)),
            other => {
                let code = match other {
                    Some(Err(error)) => ErrorCode::from(&error),
                    _ => ErrorCode::NotLeaderOrFollower,
                };
                return self.answer_producer(broker, asked.client, asked.attempt, Err(code));
            }
        };
        let parked = Parked {
            client: asked.client,
            attempt: asked.attempt,
            values: asked.values,
            producer: asked.producer,
            outcome: appended,
        };
        if let (Acks::Leader, Ok(appended)) = (asked.acks, &appended) {
            self.acknowledged(broker, number, &parked, appended, false, None);
            self.checkers.event(&Event::AckedAlone {
                partition: number,
                broker,
                leader_epoch: appended.leader_epoch,
                last: Offset(appended.until.0 - 1),
                has_session: holds.is_some_and(|holds| holds.next_tick().is_some()),
            });
            let offset = appended.base_offset;
            self.answer_producer(broker, parked.client, parked.attempt, Ok(offset));
            return;
        }
        let Some(process) = &mut self.node(broker).process else {
            return;
        };
        let token = process.next_token;
        process.next_token += 1;
        process.parked.insert(token, parked);
        self.with_partition(broker, number, |it, now, fx| match appended {
            Ok(appended) => it.park(appended.until, deadline, token, fx),
            Err(_) => it.park_until_confirmed(now, deadline, token, fx),
        });
    }

    /// Delays a write by delivering the request to the same process again a little later.
    fn try_again_soon(
        &mut self,
        broker: BrokerId,
        partition: PartitionNumber,
        batch: &[u8],
        asked: Parking,
    ) {
        let envelope = Envelope {
            from: Peer::Client(asked.client),
            to: Peer::Broker(broker),
            to_run: Some(self.nodes[&broker].run),
            message: Message::Produce {
                client: asked.client,
                attempt: asked.attempt,
                partition,
                acks: asked.acks,
                batch: batch.to_vec().into(),
                values: asked.values,
                producer: asked.producer,
            },
        };
        self.plan_in(Duration::from_millis(3), WorldEvent::Deliver(envelope));
    }

    pub(super) fn answer_producer(
        &mut self,
        broker: BrokerId,
        client: usize,
        attempt: u64,
        result: Result<Offset, ErrorCode>,
    ) {
        self.send(
            Peer::Broker(broker),
            Peer::Client(client),
            None,
            Message::ProduceAnswer { attempt, result },
        );
    }

    pub(super) fn acknowledged(
        &mut self,
        broker: BrokerId,
        partition: PartitionNumber,
        parked: &Parked,
        appended: &Appended,
        all: bool,
        led_until_failure: Option<LeaderEpoch>,
    ) {
        let led_under = self
            .hosted(broker, partition)
            .and_then(|hosted| Some(hosted.lock().partition.leader()?.leader_epoch()))
            .or(led_until_failure);
        for (place, value) in parked.values.iter().enumerate() {
            self.tally.acked += 1;
            let offset = appended.base_offset.plus(place as i64);
            self.digest(&[1, broker.0 as u64, offset.0 as u64, *value]);
            self.note(|| {
                format!("broker {broker}, partition {partition}: acknowledges {value} at {offset}, all: {all}")
            });
            if let (false, None) = (all, parked.producer)
                && let Some(hosted) = self.hosted(broker, partition)
            {
                hosted.lock().acknowledged_alone.push(offset);
            }
            self.checkers.event(&Event::Acked {
                partition,
                broker,
                producer: parked.producer,
                value: *value,
                offset,
                all,
                appended_under: appended.leader_epoch,
                led_under,
            });
        }
    }
}

/// The parameters of a produce request.
struct Parking {
    client: usize,
    attempt: u64,
    acks: Acks,
    values: Vec<u64>,
    producer: Option<u64>,
}

fn code_and_start(error: &ReadError) -> (ErrorCode, Option<Offset>) {
    let start = match error {
        ReadError::OffsetOutOfRange { log_start, .. } => Some(*log_start),
        _ => None,
    };
    (ErrorCode::from(error), start)
}
