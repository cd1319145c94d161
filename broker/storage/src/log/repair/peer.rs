//! The requests of a repair, which leaders and followers both serve.

use std::ops::Range;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use kuorum_protocol::record::{BatchView, EndMarker, batches, for_each_record, is_filler};
use kuorum_protocol::{BrokerId, Offset, ProducerId};
use serde::{Deserialize, Serialize};

use super::unreadable::Reads;
use super::{Peers, Progress, RepairError, Replica, Result, locked};
use crate::checkpoint::leader_epochs::LeaderEpochs;
use crate::disk::dir::Dir;
use crate::log::Log;
use crate::segment::aborted_index::aborted_between;

/// The bytes of the log that one response covers, unless a single batch is larger.
const PAGE_BYTES: usize = 1024 * 1024;

/// A request for part of a replica's log. The response may cover only the beginning of a range.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Which offsets the log has.
    Holdings,
    /// The stored batches.
    Batches(Range<Offset>),
    /// What compaction has left.
    Outline(Range<Offset>),
}

/// The reply to a [`Request`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Response {
    /// Changes when the log is truncated or compacted.
    history: u64,
    body: Body,
}

/// The replies of a source that is not a log, and never changes.
impl Response {
    /// Answers [`Request::Holdings`] for a source that has all of `offsets`.
    pub fn holdings(offsets: Range<Offset>, epochs: LeaderEpochs) -> Self {
        let body = Body::Holdings(Holdings {
            stable: offsets.end,
            offsets,
            missing: Vec::new(),
            retried: Vec::new(),
            epochs,
            unknown_epochs: Vec::new(),
        });
        Self { history: 0, body }
    }

    /// Answers [`Request::Batches`] with the batches of `page` that begin before `end`.
    pub fn batches(page: &Bytes, end: Offset) -> Self {
        let body = Body::Batches(BASE64_STANDARD.encode(batches_before(page, end)));
        Self { history: 0, body }
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Body {
    Holdings(Holdings),
    /// In Base64.
    Batches(String),
    Outline(Outline),
}

/// The offsets that a log has.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Holdings {
    pub(super) offsets: Range<Offset>,
    pub(super) missing: Vec<Range<Offset>>,
    /// The missing ranges whose failed reads the replica is still retrying. Older releases do not
    /// send this field.
    #[serde(default)]
    retried: Vec<Range<Offset>>,
    /// The replica knows the outcome of every transaction below this offset.
    pub(super) stable: Offset,
    pub(super) epochs: LeaderEpochs,
    pub(super) unknown_epochs: Vec<Range<Offset>>,
}

impl Holdings {
    pub(super) fn of<D: Dir>(log: &Log<D>, progress: Progress) -> Self {
        let stable = log.last_stable_offset(progress.high_watermark);
        let damaged = log.damaged_segments();
        let retried = damaged.filter(|segment| log.reads_of(segment) == Reads::Retried);
        let retried = retried.flat_map(|segment| &segment.holes);
        Self {
            offsets: log.start_offset()..log.end_offset(),
            missing: log.missing(),
            retried: retried.map(|hole| hole.offsets()).collect(),
            stable: stable.min(log.producers().incomplete_from.unwrap_or(stable)),
            epochs: log.leader_epochs().clone(),
            unknown_epochs: log.unknown_epochs().to_vec(),
        }
    }

    /// Returns the parts of `range` for which the log has batches.
    pub(super) fn parts_of(&self, range: &Range<Offset>) -> Vec<Range<Offset>> {
        let starts = self.missing.iter().map(|it| it.end);
        let ends = self.missing.iter().map(|it| it.start);
        std::iter::once(self.offsets.start)
            .chain(starts)
            .zip(ends.chain([self.offsets.end]))
            .map(|(start, end)| start.max(range.start)..end.min(range.end))
            .filter(|part| !part.is_empty())
            .collect()
    }

    pub(super) fn has_any(&self, range: &Range<Offset>) -> bool {
        !self.parts_of(range).is_empty()
    }

    pub(super) fn retries_any(&self, range: &Range<Offset>) -> bool {
        (self.retried.iter()).any(|retried| retried.start < range.end && range.start < retried.end)
    }

    pub(super) fn is_whole_to(&self, end: Offset) -> bool {
        self.missing.first().is_none_or(|it| it.start >= end)
    }

    /// Returns the parts of `missing` that this log can supply to the log `to`.
    pub(super) fn supplies(&self, missing: &[Range<Offset>], to: &Self) -> Vec<Range<Offset>> {
        // Two logs with the same leader epoch at one offset are the same up to there. The damaged
        // log may not know the epochs within its range, so the last common offset counts too.
        let agree_to = |end: Offset| {
            let wanted = to.epochs.epoch_at(end.plus(-1));
            wanted.is_some() && wanted == self.epochs.epoch_at(end.plus(-1))
        };
        let always_agree = agree_to(self.offsets.end.min(to.offsets.end));
        let parts = missing.iter().flat_map(|range| self.parts_of(range));
        parts
            .filter(|it| always_agree || agree_to(it.end))
            .collect()
    }
}

/// A set of offsets, as ascending ranges that do not touch.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Offsets(pub(super) Vec<Range<Offset>>);

impl Offsets {
    pub(super) fn push(&mut self, range: Range<Offset>) {
        match self.0.last_mut() {
            Some(last) if last.end >= range.start => last.end = last.end.max(range.end),
            _ => self.0.push(range),
        }
    }

    pub(super) fn covers(&self, range: &Range<Offset>) -> bool {
        let at = self.0.partition_point(|it| it.end < range.end);
        range.is_empty() || self.0.get(at).is_some_and(|it| it.start <= range.start)
    }

    pub(super) fn contains(&self, offset: Offset) -> bool {
        self.covers(&(offset..offset.plus(1)))
    }
}

/// Aborted transactions: each producer, with the offsets from its first batch up to its marker.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Aborted(pub(super) Vec<(ProducerId, Range<Offset>)>);

impl Aborted {
    /// Reads the entries of the log's index that overlap `range`.
    pub(super) fn of(replica: &impl Replica, range: &Range<Offset>) -> Result<Self> {
        let files = locked(replica, |log| log.aborted.extents(range.start, range.end))?;
        let found = aborted_between(&files, range.start, range.end);
        let found = found.iter().map(|it| (it.producer_id, it.first..it.marker));
        Ok(Self(found.collect()))
    }

    pub(super) fn includes(&self, batch: &BatchView<'_>) -> bool {
        let (id, offset) = (batch.producer_id(), batch.base_offset());
        batch.is_transactional() && (self.0.iter()).any(|it| it.0 == id && it.1.contains(&offset))
    }
}

/// What compaction has left of part of a log, without the values.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Outline {
    /// The offset after the part.
    pub(super) next: Offset,
    /// The offsets that may have a record. Those that the log cannot read are among them.
    pub(super) records: Offsets,
    /// The base offsets of the empty batches that are kept for their producer's sequence.
    pub(super) emptied: Vec<Offset>,
    /// The tombstones that were not aborted, with their keys in Base64.
    pub(super) tombstones: Vec<(Offset, String)>,
    pub(super) markers: Vec<(Offset, ProducerId)>,
    pub(super) aborted: Aborted,
}

impl Outline {
    /// Describes the beginning of `range`.
    pub(super) fn of(replica: &impl Replica, range: Range<Offset>) -> Result<Self> {
        let holdings = replica.with(|log, progress| Holdings::of(log, progress));
        let parts = holdings.ok_or(RepairError::Offline)?.parts_of(&range);
        let mut outline = Self {
            next: parts.first().map_or(range.end, |part| part.start),
            ..Self::default()
        };
        if outline.next > range.start {
            outline.records.push(range.start..outline.next);
            return Ok(outline);
        }
        let page = read(replica, range.clone())?;
        let last = batches(&page).flatten().last();
        outline.next = last
            .ok_or(RepairError::Changed)?
            .next_offset()
            .min(range.end);
        outline.aborted = Aborted::of(replica, &(range.start..outline.next))?;
        for batch in batches(&page).flatten().filter(|it| !is_filler(it)) {
            outline.add(&batch);
        }
        Ok(outline)
    }

    fn add(&mut self, batch: &BatchView<'_>) {
        let offsets = batch.base_offset()..batch.next_offset();
        if batch.is_control() {
            let marker = EndMarker::of(batch).map(|_| (offsets.start, batch.producer_id()));
            self.markers.extend(marker);
            return self.records.push(offsets);
        }
        if batch.record_count() == 0 {
            return self.emptied.push(offsets.start);
        }
        let is_aborted = self.aborted.includes(batch);
        let looked = for_each_record(batch, |offset, record| {
            self.records.push(offset..offset.plus(1));
            if let Some(key) = record.key.filter(|_| record.value.is_none() && !is_aborted) {
                self.tombstones.push((offset, BASE64_STANDARD.encode(key)));
            }
        });
        // Compaction does not thin out a batch that it cannot read.
        if looked.is_err() {
            self.records.push(offsets);
        }
    }
}

/// Reads one page of the batches that overlap `range`.
fn read(replica: &impl Replica, range: Range<Offset>) -> Result<Bytes> {
    let plan = locked(replica, |log| {
        log.plan_read(range.start, log.end_offset(), PAGE_BYTES, true)
    })??;
    let plan = plan.ok_or(RepairError::Changed)?;
    let read = plan.read();
    let found = locked(replica, |log| log.finish_read(&plan, read))??;
    let page = found.ok_or(RepairError::Changed)?.batches;
    Ok(batches_before(&page, range.end))
}

fn batches_before(page: &Bytes, end: Offset) -> Bytes {
    let wanted = batches(page).flatten();
    let wanted = wanted.take_while(|batch| batch.base_offset() < end);
    page.slice(..wanted.map(|batch| batch.size()).sum::<usize>())
}

/// Answers another replica's request. Blocks on the disk.
///
/// # Errors
/// If the log cannot be read there.
pub fn answer(replica: &impl Replica, request: &Request) -> Result<Response> {
    let history = locked(replica, |log| log.history)?;
    let body = match request.clone() {
        Request::Holdings => {
            let holdings = replica.with(|log, progress| Holdings::of(log, progress));
            Body::Holdings(holdings.ok_or(RepairError::Offline)?)
        }
        Request::Batches(range) => Body::Batches(BASE64_STANDARD.encode(read(replica, range)?)),
        Request::Outline(range) => Body::Outline(Outline::of(replica, range)?),
    };
    match locked(replica, |log| log.history == history)? {
        true => Ok(Response { history, body }),
        false => Err(RepairError::Changed),
    }
}

/// Another replica, for as long as its log is neither truncated nor compacted.
pub(super) struct Peer<'a, P> {
    peers: &'a P,
    pub(super) id: BrokerId,
    pub(super) holdings: Holdings,
    history: u64,
}

impl<'a, P: Peers> Peer<'a, P> {
    pub(super) async fn connect(peers: &'a P, id: BrokerId) -> Result<Self> {
        let answer = peers.ask(id, &Request::Holdings).await;
        match answer.map(|it| (it.history, it.body)) {
            Some((history, Body::Holdings(holdings))) => Ok(Self {
                peers,
                id,
                holdings,
                history,
            }),
            _ => Err(RepairError::NoResponse(id)),
        }
    }

    async fn ask(&self, request: Request) -> Option<Body> {
        let answer = self.peers.ask(self.id, &request).await?;
        (answer.history == self.history).then_some(answer.body)
    }

    pub(super) async fn batches(&self, range: Range<Offset>) -> Result<Vec<u8>> {
        let page = match self.ask(Request::Batches(range)).await {
            Some(Body::Batches(text)) if !text.is_empty() => BASE64_STANDARD.decode(text).ok(),
            _ => None,
        };
        page.ok_or(RepairError::NoResponse(self.id))
    }

    pub(super) async fn outline(&self, range: Range<Offset>) -> Result<Outline> {
        match self.ask(Request::Outline(range.clone())).await {
            Some(Body::Outline(it)) if range.start < it.next && it.next <= range.end => Ok(it),
            _ => Err(RepairError::NoResponse(self.id)),
        }
    }
}
