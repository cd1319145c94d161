//! Carries out the effects that a replica returns.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use kuorum_partition::{Effects, Partition, ProduceError};
use kuorum_protocol::{BrokerEpoch, BrokerId, ErrorCode, LeaderEpoch, Now};
use kuorum_replication::IsrReply;
use kuorum_replication::follower::LogView;
use kuorum_storage::SimDir;
use kuorum_storage::salvage::SalvageOutcome;

use super::hosted::{Done, EffectQueue};
use super::{Hosted, Token};
use crate::checkers::{Event, PartitionNumber, SetAside};
use crate::replication::network::{Message, Peer};
use crate::replication::{World, WorldEvent};

impl World {
    pub(in crate::replication) fn flush_done(&mut self, broker: BrokerId, number: PartitionNumber) {
        let Some(job) = self
            .hosted(broker, number)
            .and_then(|hosted| hosted.lock().flush.take())
        else {
            return;
        };
        let result = job.run();
        self.with_partition(broker, number, |it, now, fx| {
            it.finish_flush(job, result, now, fx);
        });
    }

    pub(in crate::replication) fn alter_timed_out(
        &mut self,
        broker: BrokerId,
        number: PartitionNumber,
        proposal: u64,
    ) {
        let Some(hosted) = self.hosted(broker, number) else {
            return;
        };
        let current = hosted
            .lock()
            .altering
            .take_if(|altering| *altering == proposal);
        if current.is_some() {
            self.with_partition(broker, number, |it, now, fx| {
                it.isr_decided(proposal, IsrReply::Unanswered, now, fx);
            });
        }
    }

    pub(in crate::replication) fn hosted(
        &self,
        broker: BrokerId,
        number: PartitionNumber,
    ) -> Option<Arc<Hosted>> {
        self.nodes[&broker].replica(self.partitions[number])
    }

    /// Returns the time on a broker's machine, including its clock skew.
    fn now_at(&self, broker: BrokerId) -> Now {
        let mut now = self.now();
        now.wall.0 += self.nodes[&broker].wall_offset;
        now
    }

    /// Creates the effect queue for a broker's current event.
    pub(super) fn hands(&self, broker: BrokerId) -> EffectQueue {
        EffectQueue {
            now: self.now_at(broker),
            disk: self.nodes[&broker].disk.clone(),
            partitions: self.partitions.clone(),
            done: Mutex::default(),
        }
    }

    /// Runs `act` on a replica and carries out its effects. Returns `None` if it is not hosted.
    pub(in crate::replication) fn with_partition<R>(
        &mut self,
        broker: BrokerId,
        number: PartitionNumber,
        act: impl FnOnce(&mut Partition<SimDir, Token>, Now, &mut Effects<Token>) -> R,
    ) -> Option<R> {
        let now = self.now_at(broker);
        let hosted = self.hosted(broker, number)?;
        let (result, done) = hosted.with(|it, fx| act(it, now, fx));
        self.carry_out(broker, done);
        Some(result)
    }

    /// Reports a truncation, and the result of salvaging it, to the checkers.
    fn watch_cut(
        &mut self,
        broker: BrokerId,
        number: PartitionNumber,
        before: &LogView,
        fx: &mut Effects<Token>,
    ) {
        // There is at most one item, because salvaging never hits a limit in the simulation.
        let aside = fx.set_aside.pop().map(|aside| match aside {
            SalvageOutcome::Kept(item) if item.is_acknowledged_alone() => SetAside::Alone {
                first: item.first_offset,
                end: item.end_offset,
            },
            SalvageOutcome::Kept(item) => SetAside::Kept {
                first: item.first_offset,
                end: item.end_offset,
                complete: item.complete,
            },
            SalvageOutcome::AlreadyKept(item) => SetAside::KeptBefore {
                first: item.first_offset,
                end: item.end_offset,
            },
            SalvageOutcome::OutOfBounds => SetAside::OutOfBounds,
            SalvageOutcome::Failed(_) => SetAside::Failed,
        });
        let (first, end, unclean) = match (fx.truncated, &aside) {
            // A target within the log removes its tail. Any other target removes the whole log.
            (Some(cut), _) => {
                let within = cut.to >= before.log_start && cut.to <= before.log_end;
                let first = if within { cut.to } else { before.log_start };
                // A replica that missed a lone survivor's election must salvage as after an
                // unclean one.
                let (topic, index) = self.partitions[number];
                let image = self.nodes[&broker].image();
                let partition = image.and_then(|image| image.partition(topic, index));
                let was_away = partition.is_some_and(|it| it.last_known_elr.contains(&broker));
                (
                    first,
                    before.log_end,
                    cut.unclean || (was_away && cut.unexplained),
                )
            }
            // The log was salvaged before a deletion, or before a truncation that then failed.
            (None, Some(SetAside::Alone { .. })) => (before.log_start, before.log_end, false),
            (None, Some(_)) => (before.log_start, before.log_end, true),
            (None, None) => return,
        };
        if let Some(aside) = aside {
            self.tally.set_aside += 1;
            self.digest(&[4, broker.0 as u64, first.0 as u64, end.0 as u64]);
            self.note(|| {
                format!(
                    "broker {broker}, partition {number}: [{first}, {end}) set aside: {aside:?}"
                )
            });
        }
        let mut acknowledged_alone = Vec::new();
        if let Some(hosted) = self.hosted(broker, number) {
            let offsets = &mut hosted.lock().acknowledged_alone;
            offsets.retain(|offset| *offset >= before.high_watermark);
            acknowledged_alone.extend(offsets.extract_if(.., |offset| *offset >= first));
        }
        if fx.storage_failed.is_none() {
            self.checkers.event(&Event::Cut {
                partition: number,
                broker,
                first,
                end,
                unclean,
                acknowledged_alone,
                aside,
            });
        }
    }

    /// Carries out a replica's effects.
    pub(super) fn carry_out(&mut self, broker: BrokerId, done: Done) {
        let Done {
            number,
            before,
            mut fx,
        } = done;
        if let Some(cut) = &fx.truncated {
            self.watch_rejoin(broker, number, cut, before.log_start);
        }
        self.watch_cut(broker, number, &before, &mut fx);
        // One fetch may complete produces and then find, as it reads, that the disk has failed.
        // They were acknowledged while the replica still led.
        let failed = self
            .hosted(broker, number)
            .filter(|_| fx.storage_failed.is_some());
        let led_until_failure = failed.and_then(|hosted| hosted.lock().led);
        self.watch_leader(broker, number);
        let run = self.nodes[&broker].run;
        for (token, result) in fx.completed {
            self.produce_ended(broker, number, token, result, led_until_failure);
        }
        if let Some(proposal) = fx.propose_isr {
            self.note(|| format!("broker {broker}, partition {number}: proposes {proposal:?}"));
            let (Some(process), Some(hosted)) =
                (&self.nodes[&broker].process, self.hosted(broker, number))
            else {
                return;
            };
            let broker_epoch = process.broker_epoch.unwrap_or(BrokerEpoch::UNKNOWN);
            let mut replica = hosted.lock();
            // Only new members must be eligible. Those in the committed ISR may stay.
            let leader = replica.partition.leader();
            let committed = leader.map(|leader| leader.isr().committed());
            let not_admissible = proposal
                .new_isr
                .iter()
                .map(|(member, _)| *member)
                .filter(|member| committed.is_none_or(|isr| !isr.contains(member)))
                .filter(|member| !process.image.is_active(*member))
                .collect();
            replica.altering = Some(proposal.number);
            let again = replica.proposed.replace(proposal.number) == Some(proposal.number);
            drop(replica);
            // Do not check a retry. It must repeat the proposal, which may already be committed.
            if !again {
                self.checkers.event(&Event::IsrProposed {
                    partition: number,
                    leader: broker,
                    not_admissible,
                });
            }
            let patience = self.between(300_000, 800_000);
            self.plan_in(
                patience,
                WorldEvent::AlterTimeout {
                    broker,
                    run,
                    partition: number,
                    number: proposal.number,
                },
            );
            self.send(
                Peer::Broker(broker),
                Peer::Controller,
                None,
                Message::Alter {
                    partition: number,
                    run,
                    broker_epoch,
                    proposal,
                },
            );
        }
        if let Some(truncation) = fx.truncated {
            self.tally.truncations += 1;
            self.digest(&[2, broker.0 as u64, truncation.to.0 as u64]);
            self.cut_off.push((number, broker, truncation));
            self.note(|| format!("broker {broker}, partition {number}: {truncation:?}"));
        }
        if let Some(mismatch) = fx.mismatch {
            self.note(|| format!("broker {broker}, partition {number}: {mismatch}"));
        }
        if fx.log_dirty || fx.write_behind {
            self.begin_flush(broker, number, run);
        }
        if let Some(frame) = fx.journal_frame {
            self.await_frame(broker, number, frame);
        }
        if fx.appended {
            self.send_all_frames(broker, number);
        }
        if fx.fetcher_ready {
            self.fetch_now(broker, number);
        }
        if let Some(failure) = fx.storage_failed {
            self.note(|| format!("broker {broker}, partition {number}: {failure}"));
            let delay = self.between(100, 10_000);
            self.plan_in(delay, WorldEvent::DiskDied { broker, run });
        }
    }

    pub(super) fn begin_flush(&mut self, broker: BrokerId, number: PartitionNumber, run: u64) {
        let Some(hosted) = self.hosted(broker, number) else {
            return;
        };
        let replica = &mut *hosted.lock();
        if replica.flush.is_some() {
            return;
        }
        replica.flush = replica.partition.begin_flush();
        if replica.flush.is_none() {
            return;
        }
        let delay = self.sync_time(broker);
        self.plan_in(
            delay,
            WorldEvent::FlushDone {
                broker,
                run,
                partition: number,
            },
        );
    }

    pub(super) fn sync_time(&mut self, broker: BrokerId) -> Duration {
        if self.nodes[&broker].is_hung() {
            return self.hung_sync_time();
        }
        let slow = self.rough && self.random.below(100) == 0;
        if slow {
            self.between(20_000, 700_000)
        } else {
            self.between(200, 4_000)
        }
    }

    pub(super) fn produce_ended(
        &mut self,
        broker: BrokerId,
        number: PartitionNumber,
        token: Token,
        result: Result<(), ProduceError>,
        led_until_failure: Option<LeaderEpoch>,
    ) {
        let Some(parked) = self
            .node(broker)
            .process
            .as_mut()
            .and_then(|process| process.parked.remove(&token))
        else {
            return;
        };
        let result = match (result, parked.outcome) {
            (Ok(()), Ok(appended)) => {
                self.acknowledged(broker, number, &parked, &appended, true, led_until_failure);
                Ok(appended.base_offset)
            }
            (Ok(()), Err(refused)) => Err(refused),
            (Err(error), _) => Err(ErrorCode::from(&error)),
        };
        self.answer_producer(broker, parked.client, parked.attempt, result);
    }
}
