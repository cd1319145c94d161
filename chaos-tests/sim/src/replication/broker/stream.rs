//! Simulates streamed replication: a follower sends progress reports, and its leader sends Fetch
//! responses ("frames") without waiting for requests.
//!
//! Unlike on a real connection, these messages may be lost, duplicated or reordered. That models
//! connections that break, and whose last messages arrive late.

use std::time::Duration;

use kuorum_partition::{Fetched, ReadSpec, Reader};
use kuorum_protocol::{BrokerEpoch, BrokerId};
use kuorum_replication::stream::{Report, Reported, Window};
use kuorum_replication::{FollowerStep, Ticket};

use crate::checkers::PartitionNumber;
use crate::replication::World;
use crate::replication::network::{Message, Peer};

/// A follower ends its stream if no response arrives from the leader for this long.
const FRAME_TIMEOUT: Duration = Duration::from_millis(300);

/// The follower's state for a replication stream from its leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Receiving {
    ticket: Ticket,
    last_frame: Duration,
}

/// The leader's state for a replication stream to one follower.
#[derive(Debug)]
pub(super) struct Sending {
    /// Identifies the follower's process, which changes when that broker restarts.
    run: u64,
    window: Window<()>,
    /// The follower's latest progress report.
    spec: ReadSpec,
}

impl World {
    /// Sends the follower's progress report to its leader. Returns `false` if the follower cannot
    /// stream, and must fetch instead.
    pub(super) fn report_now(&mut self, broker: BrokerId, number: PartitionNumber) -> bool {
        let Some(hosted) = self.hosted(broker, number).filter(|_| self.plan.streams) else {
            return false;
        };
        let (now, elapsed) = (self.now(), self.queue.elapsed());
        let mut replica = hosted.lock();
        let Some(FollowerStep::Fetch {
            leader,
            offset,
            last_fetched_epoch,
            current_leader_epoch,
            log_start,
            ticket,
        }) = (replica.partition.next_report()).filter(|_| replica.fetching.is_none())
        else {
            return false;
        };
        match replica.receiving {
            Some(stream) if stream.ticket.stream() == ticket.stream() => {
                if elapsed > stream.last_frame + FRAME_TIMEOUT {
                    drop(replica);
                    self.with_partition(broker, number, |it, _, fx| it.end_stream(&ticket, fx));
                    return true;
                }
            }
            // The first progress report tells the leader where to start sending, and must name the
            // log end. It can name only stored records, so wait until the log is flushed.
            _ if replica.partition.next_step(now) == FollowerStep::Nothing => return true,
            _ => {
                let last_frame = elapsed;
                replica.receiving = Some(Receiving { ticket, last_frame });
            }
        }
        drop(replica);
        let node = &self.nodes[&broker];
        let message = Message::Report {
            partition: number,
            run: node.run,
            report: Report {
                stream: ticket.stream(),
                stored_end: offset,
                is_pipelined: self.random.below(20) > 0,
            },
            spec: ReadSpec {
                from: offset,
                max_bytes: 0,
                at_least_one: true,
                current_leader_epoch: Some(current_leader_epoch),
                last_fetched_epoch,
                log_start: Some(log_start),
                reader: Reader::Replica {
                    broker,
                    broker_epoch: node.broker_epoch().unwrap_or(BrokerEpoch::UNKNOWN),
                },
                from_follower: false,
                cursor: None,
            },
        };
        self.send(Peer::Broker(broker), Peer::Broker(leader), None, message);
        true
    }

    /// Handles a follower's progress report at the leader, and sends a response if the send window
    /// has room.
    pub(super) fn take_report(
        &mut self,
        (leader, number): (BrokerId, PartitionNumber),
        (follower, run): (BrokerId, u64),
        report: Report,
        spec: ReadSpec,
    ) {
        let Some(hosted) = self.hosted(leader, number) else {
            return;
        };
        let mut replica = hosted.lock();
        let streams = &mut replica.sending;
        streams.retain(|other, stream| *other != follower || stream.run == run);
        let window = Window::new(0);
        let stream = (streams.entry(follower)).or_insert(Sending { run, window, spec });
        stream.spec = spec;
        stream.window.set_limit(300 + self.random.below(8_000));
        let cursor = match stream.window.on_report((), report) {
            Reported::Started => Some(report.stored_end),
            Reported::Running { cursor } => Some(cursor),
            Reported::Ended => return,
        };
        drop(replica);
        // An error can be ignored here. The read for the next response fails in the same way, and
        // ends the stream.
        let _ = self.with_partition(leader, number, |it, now, fx| {
            it.on_report(&ReadSpec { cursor, ..spec }, now, fx)
        });
        self.send_frames(leader, number, follower);
    }

    /// Sends a leader's new records to all its streaming followers.
    pub(super) fn send_all_frames(&mut self, leader: BrokerId, number: PartitionNumber) {
        let Some(hosted) = self.hosted(leader, number) else {
            return;
        };
        let followers: Vec<_> = hosted.lock().sending.keys().copied().collect();
        for follower in followers {
            self.send_frames(leader, number, follower);
        }
    }

    /// Streams responses until the follower has been sent all records, or the send window is full.
    fn send_frames(&mut self, leader: BrokerId, number: PartitionNumber, follower: BrokerId) {
        while let Some(hosted) = self.hosted(leader, number) {
            let next = |stream: &Sending| Some((stream.window.next(&())?, stream.spec, stream.run));
            let next = hosted.lock().sending.get(&follower).and_then(next);
            let Some(((id, cursor), reported, run)) = next else {
                return;
            };
            let spec = ReadSpec {
                max_bytes: 200 + self.random.below(2_000),
                cursor: Some(cursor),
                ..reported
            };
            let read = self.with_partition(leader, number, |it, now, fx| it.read(spec, now, fx));
            let outcome = read.and_then(Result::ok);
            if let Some(stream) = hosted.lock().sending.get_mut(&follower) {
                match &outcome {
                    Some(read) => {
                        (stream.window).on_sent(&(), read.next_offset(cursor), read.size())
                    }
                    None => stream.window.end(&()),
                }
            }
            let has_more = (outcome.as_ref())
                .is_some_and(|outcome| outcome.size() > 0 && outcome.is_cut_short(cursor));
            let frame = Message::Frame {
                partition: number,
                ticket: Ticket::of_frame(id, cursor),
                fetched: outcome.map(super::fetcher::fetched),
            };
            self.answer(leader, Peer::Broker(follower), run, frame);
            if !has_more {
                return;
            }
        }
    }

    /// Applies a streamed response at the follower. `fetched` is `None` if the leader has ended the
    /// stream.
    pub(super) fn take_frame(
        &mut self,
        broker: BrokerId,
        number: PartitionNumber,
        ticket: &Ticket,
        fetched: Option<&Fetched>,
    ) {
        if let Some(hosted) = self.hosted(broker, number)
            && let Some(stream) = &mut hosted.lock().receiving
            && stream.ticket.stream() == ticket.stream()
        {
            stream.last_frame = self.queue.elapsed();
        }
        let bytes = fetched.map(|fetched| fetched.records.len());
        if bytes != Some(0) {
            self.tally.streamed += 1;
            self.note(|| format!("broker {broker}, partition {number}: {bytes:?} in {ticket:?}"));
        }
        self.with_partition(broker, number, |it, now, fx| match fetched {
            Some(fetched) => {
                it.on_frame(ticket, fetched, now, fx);
                // The leader answers every progress report with a response, so reporting after
                // every response would loop forever. Wake the fetcher only if records were stored,
                // or if the response left a gap.
                let log = it.log_view();
                let is_stored = fx.appended && fx.journal_frame.is_none() && !fx.log_dirty;
                fx.fetcher_ready &= is_stored || log.log_end < ticket.offset;
            }
            None => it.end_stream(ticket, fx),
        });
    }
}
