//! Streamed replication: a follower's reports, and its leader's frames.
//!
//! Unlike on a real connection, reports and frames may be lost, repeated and overtaken. That stands
//! for connections that break, and whose last messages arrive late.

use std::time::Duration;

use kuorum_partition::{Fetched, ReadSpec, Reader};
use kuorum_protocol::{BrokerEpoch, BrokerId};
use kuorum_replication::stream::{Report, Reported, Window};
use kuorum_replication::{FollowerStep, Ticket};

use crate::checkers::PartitionNumber;
use crate::replication::World;
use crate::replication::network::{Message, Peer};

/// A follower ends its stream after this long without a frame.
const FRAME_TIMEOUT: Duration = Duration::from_millis(300);

/// A follower's stream.
#[derive(Clone, Copy, Debug)]
pub(super) struct Receiving {
    ticket: Ticket,
    last_frame: Duration,
}

/// A leader's stream to one follower.
#[derive(Debug)]
pub(super) struct Sending {
    /// The follower's process.
    run: u64,
    window: Window<()>,
    /// The follower's latest report.
    spec: ReadSpec,
}

impl World {
    /// Sends the follower's report. Returns `false` if the follower must fetch instead.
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
            // A stream starts at the log end, so the log must be flushed first.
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

    /// Counts a report at the leader, and answers it with a frame if the window has room.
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
        // The read for the next frame meets the same error.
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

    /// Sends frames until the follower has been sent everything, or the window is full.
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

    /// Applies a frame at the follower. `fetched` is `None` if the leader has ended the stream.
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
                // Every report is answered with a frame, so only stored records cause a report.
                let log = it.log_view();
                let is_stored = fx.appended && fx.journal_frame.is_none() && !fx.log_dirty;
                fx.fetcher_ready &= is_stored || log.log_end < ticket.offset;
            }
            None => it.end_stream(ticket, fx),
        });
    }
}
