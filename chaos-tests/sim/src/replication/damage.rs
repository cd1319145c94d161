//! Damages segment files, and runs the brokers' scrubs and repairs. One step of a repair is one
//! event, in which the brokers that it can reach answer at once.

use std::cell::RefCell;
use std::io;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use kuorum_protocol::record::batches;
use kuorum_protocol::{BrokerId, Offset};
use kuorum_storage::repair::{self, Peers, Progress, Repaired, Replica, Request, Response};
use kuorum_storage::{Dir, DirFile, Log, SimDir};

use super::World;
use super::network::Peer;
use crate::checkers::PartitionNumber;

/// One replica, as its repair sees it.
#[derive(Clone, Copy)]
struct Site<'a, 'w> {
    world: &'a RefCell<&'w mut World>,
    broker: BrokerId,
    number: PartitionNumber,
    others: &'a [BrokerId],
}

impl Replica for Site<'_, '_> {
    type Dir = SimDir;

    fn with<R>(&self, act: impl FnOnce(&mut Log<SimDir>, Progress) -> R) -> Option<R> {
        let mut world = self.world.borrow_mut();
        world.with_partition(self.broker, self.number, |it, now, fx| {
            it.repair(now, fx, act)
        })?
    }
}

impl Peers for Site<'_, '_> {
    fn ids(&self) -> Vec<BrokerId> {
        self.others.to_vec()
    }

    async fn ask(&self, broker: BrokerId, request: &Request) -> Option<Response> {
        let (from, to) = (Peer::Broker(self.broker), Peer::Broker(broker));
        let is_cut = |from, to| self.world.borrow().network.is_cut(from, to);
        if is_cut(from, to) || is_cut(to, from) {
            return None;
        }
        repair::answer(&Site { broker, ..*self }, request).ok()
    }
}

/// Returns whether this damage would leave a batch with a wrong leader epoch that recovery cannot
/// correct. `changed` is the damaged content of the segment at `base`. A batch's checksum does not
/// cover its leader epoch.
///
/// Recovery fails to correct an epoch in two cases. If two batches contradict the epoch file,
/// recovery trusts the batches. Above the checkpoint (`is_recent`), recovery infers an epoch from
/// the neighbouring batches, which is unreliable if the log has any other damage.
fn hides_an_epoch(
    log: &Log<SimDir>,
    base: Offset,
    changed: &[u8],
    is_recent: bool,
) -> io::Result<bool> {
    let (mut count, mut is_damaged) = (0, false);
    for segment in log.segments() {
        let name = format!("{:020}.log", segment.base_offset.0);
        let stored = log.dir().read_file(&name)?.unwrap_or_default();
        let bytes = if segment.base_offset == base {
            changed
        } else {
            &stored
        };
        // Every position is tried, because earlier damage may have changed a batch's length.
        count += (0..bytes.len())
            .filter_map(|at| batches(&bytes[at..]).next()?.ok())
            .filter(|it| it.crc_is_valid() && it.base_offset() >= log.start_offset())
            .filter(|it| log.leader_epochs().epoch_at(it.base_offset()) != Some(it.leader_epoch()))
            .count();
        let used = &bytes[..bytes.len().min(segment.size_bytes as usize)];
        is_damaged |= !batches(used).all(|batch| batch.is_ok_and(|batch| batch.crc_is_valid()));
    }
    Ok(count > 1 || (count == 1 && is_damaged && is_recent))
}

impl World {
    /// Damages committed records of which another replica has a sound copy.
    pub(super) fn damage(&mut self, victim: BrokerId) {
        let number = self.random.below(self.partitions.len());
        let faults = self.plan.faults;
        // `is_recent` allows damage above the checkpoint, and requires a run without power cuts.
        // Disk faults count as power cuts, because a broker whose only disk fails also loses power.
        let is_recent = faults.power_cut + faults.power_cut_everywhere + faults.disk == 0;
        if !is_recent {
            // After a power cut, damage above the checkpoint looks like a torn write.
            self.checkpoint(victim);
        }
        // The victim may be down, or its disk may have failed.
        if let Ok(Some(what)) = self.damage_segment(victim, number, is_recent) {
            self.note(|| format!("broker {victim}, partition {number}: {what}"));
            if is_recent && self.random.below(2) == 0 {
                self.kill(victim);
            }
        }
    }

    /// With `is_recent`, flips a bit in the newest closed segment.
    fn damage_segment(
        &mut self,
        victim: BrokerId,
        number: PartitionNumber,
        is_recent: bool,
    ) -> io::Result<Option<String>> {
        let Some(hosted) = self.hosted(victim, number) else {
            return Ok(None);
        };
        let (dir, segments) = {
            let replica = hosted.lock();
            let log = replica.partition.log();
            (log.dir().clone(), log.segments())
        };
        let at = match is_recent {
            true => segments.len().saturating_sub(2),
            false => self.random.below(segments.len()),
        };
        let [segment, next, ..] = &segments[at..] else {
            return Ok(None);
        };
        let (base, end) = (segment.base_offset, next.base_offset);
        let mut others = self.nodes.keys().filter(|id| **id != victim);
        let is_safe = end <= self.ledgers[number].end()
            && end <= hosted.lock().partition.high_watermark()
            && end <= hosted.lock().partition.log().flushed_end()
            && hosted.lock().partition.log().failure().is_none()
            && hosted.lock().partition.repair_sources().is_some()
            && others.any(|id| self.has_sound_copy(*id, number, base, end));
        let name = format!("{:020}.log", base.0);
        let file = dir.open(&name)?;
        if !is_safe || file.is_empty()? {
            return Ok(None);
        }
        let position = self.random.below(file.len()? as usize) as u64;
        let what = match self.random.below(4) {
            0 if !is_recent => dir.remove(&name).map(|()| "is deleted"),
            1 if !is_recent => file.set_len(position).map(|()| "is cut short"),
            _ => {
                let byte = file.read_up_to(1, position)?[0] ^ (1 << self.random.below(8));
                let mut flipped = file.read_up_to(file.len()? as usize, 0)?;
                flipped[position as usize] = byte;
                if hides_an_epoch(hosted.lock().partition.log(), base, &flipped, is_recent)? {
                    return Ok(None);
                }
                file.write_at(&[byte], position)
                    .map(|()| "has a flipped bit")
            }
        };
        Ok(Some(format!("{name} {} at {position}", what?)))
    }

    /// Whether a replica's files hold the committed batches of `from..end`.
    fn has_sound_copy(
        &self,
        broker: BrokerId,
        number: PartitionNumber,
        mut from: Offset,
        end: Offset,
    ) -> bool {
        let Some(hosted) = self.hosted(broker, number) else {
            return false;
        };
        let partition = &hosted.lock().partition;
        let log = partition.log();
        let is_kept = log.start_offset() <= from && end <= partition.high_watermark();
        for segment in log.segments() {
            let bytes = log
                .dir()
                .read_file(&format!("{:020}.log", segment.base_offset.0));
            for batch in batches(&bytes.ok().flatten().unwrap_or_default()).map_while(Result::ok) {
                if batch.base_offset() == from && batch.crc_is_valid() {
                    from = batch.next_offset();
                }
            }
        }
        is_kept && from >= end && log.flushed_end() >= end
    }

    /// Takes a step of each repair on `broker`, and scrubs now and then.
    pub(super) fn repair(&mut self, broker: BrokerId) {
        if self.plan.faults.damage == 0 {
            return;
        }
        let scrubs = self.random.below(200) == 0;
        self.node(broker).condition.damaged.clear();
        for hosted in self.nodes[&broker].replicas() {
            let number = hosted.number;
            if scrubs {
                scrub(hosted.lock().partition.log());
            }
            if !hosted.lock().partition.is_damaged() {
                continue;
            }
            let (topic, index) = self.partitions[number];
            let damaged = &mut self.node(broker).condition.damaged;
            damaged.entry(topic).or_default().insert(index);
            let others = hosted.lock().partition.repair_sources();
            // Slow repairs let other faults meet a damaged log.
            if let Some(others) = others.filter(|_| !self.rough || self.random.below(20) == 0) {
                self.step_repair(broker, number, &others);
            }
        }
    }

    /// Scrubs every log, and returns a broker on which one is damaged.
    pub(super) fn damaged_broker(&self) -> Option<BrokerId> {
        let damaged = self.nodes.values().find(|node| {
            node.replicas().iter().any(|hosted| {
                let partition = &hosted.lock().partition;
                if self.plan.faults.damage > 0 {
                    scrub(partition.log());
                }
                partition.is_damaged()
            })
        });
        damaged.map(|node| node.id)
    }

    fn step_repair(&mut self, broker: BrokerId, number: PartitionNumber, others: &[BrokerId]) {
        let polled = {
            let site = Site {
                world: &RefCell::new(&mut *self),
                broker,
                number,
                others,
            };
            pin!(repair::step(&site, &site)).poll(&mut Context::from_waker(Waker::noop()))
        };
        self.note(|| format!("broker {broker}, partition {number}: repair: {polled:?}"));
        match polled {
            Poll::Ready(Ok(Repaired::Copied { .. })) => self.tally.repairs += 1,
            Poll::Ready(Ok(Repaired::GaveUp(lost))) if lost.end > self.deleted[number] => {
                self.not_healed(format!(
                    "broker {broker} gave up {lost:?} of partition {number}"
                ));
            }
            _ => {}
        }
    }
}

fn scrub(log: &Log<SimDir>) {
    let mut at = Offset::ZERO;
    while let Some(plan) = log.plan_verify(at, 1 << 20)
        && let Ok(next) = log.finish_verify(plan.run(|_| {}))
        && next > at
    {
        at = next;
    }
}
