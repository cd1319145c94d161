//! Sends a follower's fetch requests and applies the responses.

use kuorum_partition::{Fetched, ReadOutcome};
use kuorum_protocol::{BrokerEpoch, BrokerId, ErrorCode, Offset};
use kuorum_replication::follower::FetchFailure;
use kuorum_replication::{FollowerStep, Ticket};

use crate::checkers::PartitionNumber;
use crate::replication::network::{Message, Peer};
use crate::replication::{World, WorldEvent};

/// Converts the result of a leader's read into the response that the follower receives.
pub(super) fn fetched(outcome: ReadOutcome) -> Fetched {
    Fetched {
        records: outcome.records,
        high_watermark: outcome.high_watermark,
        log_start: outcome.log_start,
        purged: outcome.purged,
        diverging: outcome.diverging,
    }
}

impl World {
    pub(super) fn fetched(
        &mut self,
        broker: BrokerId,
        number: PartitionNumber,
        ticket: &Ticket,
        request: u64,
        result: Result<Fetched, (ErrorCode, Option<Offset>)>,
    ) {
        self.request_ended(broker, number, request);
        let more = matches!(&result, Ok(fetched) if !fetched.records.is_empty() || fetched.diverging.is_some());
        if !matches!(&result, Ok(fetched) if fetched.records.is_empty() && fetched.diverging.is_none())
        {
            self.note(|| {
                let told = match &result {
                    Ok(fetched) => format!(
                        "{} bytes, high watermark {}, diverging {:?}",
                        fetched.records.len(),
                        fetched.high_watermark,
                        fetched.diverging
                    ),
                    Err(error) => format!("{error:?}"),
                };
                format!(
                    "broker {broker}, partition {number}: fetched from {} in epoch {}: {told}",
                    ticket.offset, ticket.leader_epoch
                )
            });
        }
        self.with_partition(broker, number, |it, now, fx| match result {
            Ok(fetched) => {
                it.on_fetched(ticket, &fetched, now, fx);
                fx.fetcher_ready &= more;
            }
            Err((code, start)) => {
                let failure = FetchFailure::from_error(code as i16, start);
                it.on_fetch_error(ticket, failure, now, fx);
            }
        });
    }

    /// Sends the follower's next request to its leader, unless one is in flight.
    pub(in crate::replication) fn fetch_now(&mut self, broker: BrokerId, number: PartitionNumber) {
        if self.report_now(broker, number) {
            return;
        }
        let now = self.now();
        let Some(hosted) = self.hosted(broker, number) else {
            return;
        };
        let node = self.node(broker);
        let run = node.run;
        let Some(process) = &mut node.process else {
            return;
        };
        let broker_epoch = process.broker_epoch.unwrap_or(BrokerEpoch::UNKNOWN);
        let mut replica = hosted.lock();
        if replica.fetching.is_some() {
            return;
        }
        let request = process.next_request;
        let (leader, ticket, message) = match replica.partition.next_step(now) {
            FollowerStep::EpochEnd {
                leader,
                epoch,
                current_leader_epoch,
                ticket,
            } => {
                let message = Message::EpochEnd {
                    partition: number,
                    run,
                    epoch,
                    current_leader_epoch,
                    ticket,
                    request,
                };
                (leader, ticket, message)
            }
            FollowerStep::Fetch {
                leader,
                offset,
                log_start,
                last_fetched_epoch,
                current_leader_epoch,
                ticket,
                ..
            } => {
                let message = Message::Fetch {
                    partition: number,
                    run,
                    broker_epoch,
                    offset,
                    log_start,
                    last_fetched_epoch,
                    current_leader_epoch,
                    ticket,
                    request,
                };
                (leader, ticket, message)
            }
            FollowerStep::Nothing => return,
        };
        process.next_request += 1;
        replica.fetching = Some(request);
        drop(replica);
        self.send(Peer::Broker(broker), Peer::Broker(leader), None, message);
        let patience = self.between(80_000, 300_000);
        self.plan_in(
            patience,
            WorldEvent::FetchTimeout {
                broker,
                run,
                partition: number,
                request,
                ticket,
            },
        );
    }

    pub(in crate::replication) fn fetch_timed_out(
        &mut self,
        broker: BrokerId,
        number: PartitionNumber,
        request: u64,
        ticket: &Ticket,
    ) {
        if self.request_ended(broker, number, request) {
            self.with_partition(broker, number, |it, now, fx| {
                it.on_fetch_error(ticket, FetchFailure::Retry, now, fx);
            });
        }
    }

    /// Marks a request as finished, and returns whether it was still in flight.
    pub(super) fn request_ended(
        &mut self,
        broker: BrokerId,
        number: PartitionNumber,
        request: u64,
    ) -> bool {
        let Some(hosted) = self.hosted(broker, number) else {
            return false;
        };
        let mut replica = hosted.lock();
        let current = replica.fetching.take_if(|fetching| *fetching == request);
        current.is_some()
    }
}
