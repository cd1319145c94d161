//! Repairs a log from the other replicas of its partition.
//!
//! [`step`] does blocking disk I/O, and awaits only its requests to the other replicas. Those
//! replicas handle the requests with [`answer`].
//!
//! Invariant: a repair never moves the log's start or end. A damaged range is declared lost only
//! when two conditions hold: every other replica has reported that it lacks the range, and no
//! replica is still retrying a failed read of the range.

mod deletions;
mod epochs;
mod peer;
mod rewrite;
#[cfg(test)]
mod tests;
mod unreadable;

use std::io;
use std::ops::Range;

use kuorum_protocol::record::{batches, is_filler};
use kuorum_protocol::{BrokerId, Monotonic, Offset};
use thiserror::Error;

use super::Log;
use crate::disk::dir::{Dir, DirFile};
use crate::error::{LogError, ReadError};
use crate::segment::{DAMAGED, LOG, SUSPECT, file_name, parse_name};
use deletions::Deletions;
use peer::{Holdings, Offsets, Peer};
pub use peer::{Request, Response, answer};
use rewrite::{Plan, Rewrite};
use unreadable::Reads;
pub(super) use unreadable::Retries;

/// A log behind its lock.
pub trait Replica {
    type Dir: Dir;

    /// Runs `act` under the lock. Returns `None` if the replica has failed or was deleted.
    fn with<R>(&self, act: impl FnOnce(&mut Log<Self::Dir>, Progress) -> R) -> Option<R>;
}

/// The partition's other replicas.
pub trait Peers {
    /// Returns all of them, whether or not they run, in the order in which to try them.
    fn ids(&self) -> Vec<BrokerId>;

    /// Returns a replica's [`answer`], or `None` if it gives none in time.
    fn ask(&self, id: BrokerId, request: &Request) -> impl Future<Output = Option<Response>>;
}

/// What a repair needs to know about replication.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    pub high_watermark: Offset,
    /// The offset up to which this replica may give up a range that every replica lacks.
    pub may_give_up_to: Offset,
    /// Whether the partition has other replicas, running or not.
    pub is_replicated: bool,
    pub now: Monotonic,
}

/// What one [`step`] did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Repaired {
    /// The log is not damaged.
    Nothing,
    /// A suspected segment was scanned, or the leader epochs of a range were learned.
    Surveyed,
    /// A segment, or the producer state, was rebuilt from the log's own bytes.
    Locally,
    /// The missing batches within `offsets` were copied.
    Copied {
        from: BrokerId,
        offsets: Range<Offset>,
        bytes: u64,
    },
    /// Every replica lacks these offsets, so readers now skip them.
    GaveUp(Range<Offset>),
}

/// Why a [`step`] has to be tried again later.
#[derive(Debug, Error)]
pub enum RepairError {
    #[error("broker {0} is down, runs 0.3.0, or does not serve its replica on its http.listener")]
    NoResponse(BrokerId),
    #[error("no other replica can supply the records yet")]
    NoSource,
    #[error(
        "a disk cannot read the only copy of the records; they are given up if that lasts for ten \
         minutes"
    )]
    Unreadable,
    #[error("a log changed during the repair")]
    Changed,
    #[error("the replica is offline")]
    Offline,
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

type Result<T> = std::result::Result<T, RepairError>;

fn locked<R: Replica, T>(replica: &R, act: impl FnOnce(&mut Log<R::Dir>) -> T) -> Result<T> {
    let result = replica.with(|log, _| log.usable().is_ok().then(|| act(log)));
    result.flatten().ok_or(RepairError::Offline)
}

fn run_jobs(replica: &impl Replica) -> Result<()> {
    while let Some(job) = locked(replica, Log::next_job)?? {
        job.run();
    }
    Ok(())
}

#[cfg_attr(feature = "mutations", without(DamageIsNotRepaired => false))]
fn is_enabled() -> bool {
    true
}

/// Does the next piece of a repair. Call it until it returns [`Repaired::Nothing`], and never
/// concurrently for one log.
///
/// # Errors
/// If no range can be repaired now. The log keeps all that it had.
pub async fn step(replica: &impl Replica, peers: &impl Peers) -> Result<Repaired> {
    if !is_enabled() {
        return Err(RepairError::NoSource);
    }
    run_jobs(replica)?;
    if survey(replica)? {
        return Ok(Repaired::Surveyed);
    }
    let missing = locked(replica, |log| log.missing())?;
    if unreadable::read_again(replica)?
        && survey(replica)?
        && locked(replica, |log| log.missing())? != missing
    {
        return Ok(Repaired::Surveyed);
    }
    if locked(replica, |log| !log.unknown_epochs().is_empty())? {
        let (answered, silent) = connect(peers).await;
        let others: Vec<_> = answered.iter().map(|it| &it.holdings).collect();
        let resolved =
            replica.with(|log, progress| log.resolve_epochs(progress, &others, silent.is_none()));
        return match resolved.ok_or(RepairError::Offline)? {
            Err(error @ RepairError::NoSource) => Err(silent.unwrap_or(error)),
            resolved => resolved.map(|()| Repaired::Surveyed),
        };
    }
    let plans = locked(replica, Log::plan_repairs)??;
    if plans.is_empty() {
        return locked(replica, |log| match log.producers.states.incomplete_from {
            Some(_) => Ok(log.rebuild_state().map(|()| Repaired::Locally)?),
            None => Ok(Repaired::Nothing),
        })?;
    }
    for plan in &plans {
        // Do not rewrite a segment whose failed reads are still being retried: the rewrite would
        // discard bytes that may become readable again.
        if plan.reads != Reads::Retried && plan.has_local_work()? {
            Rewrite::new(replica, plan, plan.source.base)?.install()?;
            return Ok(Repaired::Locally);
        }
    }
    let (answered, silent) = connect(peers).await;
    let mut failure = RepairError::NoSource;
    for plan in &plans {
        match repair_segment(replica, plan, &answered, silent.is_none()).await {
            Err(
                error @ (RepairError::NoSource
                | RepairError::NoResponse(_)
                | RepairError::Unreadable),
            ) => failure = error,
            result => return result,
        }
    }
    Err(silent.unwrap_or(failure))
}

/// Scans the first segment that is suspected of damage, to find its damaged ranges. Returns whether
/// there was such a segment.
fn survey(replica: &impl Replica) -> Result<bool> {
    let Some(survey) = locked(replica, Log::plan_survey)?? else {
        return Ok(false);
    };
    let found = survey.run();
    locked(replica, |log| log.finish_survey(&survey, found))??;
    Ok(true)
}

/// Whether the `peers` together have all of `range`.
fn have_all<P: Peers>(peers: &[Peer<'_, P>], range: &Range<Offset>) -> bool {
    let parts = peers.iter().flat_map(|peer| peer.holdings.parts_of(range));
    let (mut parts, mut held) = (Vec::from_iter(parts), Offsets::default());
    parts.sort_by_key(|part| part.start);
    for part in parts {
        held.push(part);
    }
    held.covers(range)
}

/// Returns the replicas that answer, and the error of one that does not.
async fn connect<P: Peers>(peers: &P) -> (Vec<Peer<'_, P>>, Option<RepairError>) {
    let (mut answered, mut silent) = (Vec::new(), None);
    for id in peers.ids() {
        match Peer::connect(peers, id).await {
            Ok(peer) => answered.push(peer),
            Err(error) => silent = Some(error),
        }
    }
    (answered, silent)
}

async fn repair_segment<R: Replica, P: Peers>(
    replica: &R,
    plan: &Plan<R::Dir>,
    peers: &[Peer<'_, P>],
    all_answered: bool,
) -> Result<Repaired> {
    let mut missing = plan.missing();
    if plan.may_be_stale {
        let whole = plan.source.base.max(plan.log_start)..plan.source.next;
        let has_all = |peer: &Peer<'_, P>| peer.holdings.parts_of(&whole).contains(&whole);
        if !peers.iter().any(has_all) {
            // No replica has anything better, so only the holes are repaired.
            locked(replica, |log| {
                log.segments.holding_mut(plan.source.base).may_be_stale &= !all_answered
            })?;
            return all_answered
                .then_some(Repaired::Surveyed)
                .ok_or(RepairError::NoSource);
        }
        missing = Vec::from([whole]);
    }
    if plan.reads == Reads::Retried && !missing.iter().all(|range| have_all(peers, range)) {
        return Err(RepairError::Unreadable);
    }
    let is_held = |range: &Range<Offset>| peers.iter().any(|it| it.holdings.has_any(range));
    let lost = missing.iter().find(|range| all_answered && !is_held(range));
    if lost.is_some_and(|range| peers.iter().any(|peer| peer.holdings.retries_any(range))) {
        return Err(RepairError::Unreadable);
    }
    if let Some(range) = lost
        && may_give_up(replica, range)?
    {
        let mut rewrite = Rewrite::new(replica, plan, plan.source.base)?;
        let range = rewrite.give_up(range.clone())?;
        rewrite.install()?;
        return Ok(Repaired::GaveUp(range));
    }
    let own = replica.with(|log, progress| Holdings::of(log, progress));
    let own = own.ok_or(RepairError::Offline)?;
    let mut failure = RepairError::NoSource;
    // A source's own damage may hide a tombstone. If every source has that problem, the replicas
    // would wait for each other forever, so the one with the lowest range goes ahead.
    for is_last_resort in [false, true] {
        for peer in peers {
            let mut ranges = peer.holdings.supplies(&missing, &own);
            let Some(first) = ranges
                .first()
                .filter(|_| !plan.may_be_stale || ranges == missing)
                .cloned()
            else {
                continue;
            };
            let is_lowest = peers.iter().all(|it| it.holdings.is_whole_to(first.start));
            if is_last_resort && !(plan.is_compacted && all_answered && is_lowest) {
                continue;
            }
            let copied = async {
                let mut deletions = Deletions::default();
                if plan.is_compacted {
                    ranges.truncate(1);
                    deletions = deletions::reconcile(replica, peer, first, is_last_resort).await?;
                }
                copy(replica, peer, &ranges, &deletions).await
            };
            match copied.await {
                Err(error @ (RepairError::NoSource | RepairError::NoResponse(_))) => {
                    failure = error
                }
                result => return result,
            }
        }
    }
    Err(failure)
}

fn may_give_up(replica: &impl Replica, range: &Range<Offset>) -> Result<bool> {
    let decided = replica.with(|log, progress| {
        let may = range.end <= progress.may_give_up_to;
        if may && range.end > progress.high_watermark {
            // A producer may retry these batches, and must not be told that the log has them.
            log.distrust_state(range.start)?;
        }
        Ok(may)
    });
    decided.ok_or(RepairError::Offline)?
}

/// Fills `ranges`, which lie in the holes of one segment, with the batches of `peer`.
async fn copy<R: Replica, P: Peers>(
    replica: &R,
    peer: &Peer<'_, P>,
    ranges: &[Range<Offset>],
    deletions: &Deletions,
) -> Result<Repaired> {
    let start = ranges[0].start;
    let (plan, own) = replica
        .with(|log, progress| (log.plan_rewrite(start), Holdings::of(log, progress)))
        .ok_or(RepairError::Offline)?;
    let mut plan = plan?;
    if plan.may_be_stale && ranges[0] == (plan.source.base.max(plan.log_start)..plan.source.next) {
        plan.distrust_batches();
    }
    // The log may have been truncated since the ranges were chosen.
    if !peer
        .holdings
        .supplies(&plan.missing(), &own)
        .starts_with(ranges)
    {
        return Err(RepairError::Changed);
    }
    let mut page = peer.batches(ranges[0].clone()).await?;
    // If the log starts inside a batch, its first segment begins with all of that batch.
    let first = batches(&page).flatten().next();
    let first = first.filter(|it| plan.is_first && !is_filler(it));
    let base = first.map_or(start, |it| it.base_offset());
    let mut rewrite = Rewrite::new(replica, &plan, base.min(plan.source.base))?;
    let (mut bytes, mut end) = (0, start);
    for range in ranges {
        end = range.start;
        while end < range.end && !rewrite.is_full() {
            if page.is_empty() {
                page = peer.batches(end..range.end).await?;
            }
            bytes += page.len() as u64;
            end = rewrite.fill(&std::mem::take(&mut page), end..range.end, deletions)?;
        }
    }
    rewrite.install()?;
    Ok(Repaired::Copied {
        from: peer.id,
        offsets: start..end,
        bytes,
    })
}

/// Marks the damaged segments on disk, so that a restart does not forget them.
///
/// # Errors
/// If the marks cannot be written.
pub fn remember(replica: &impl Replica) -> Result<()> {
    let (dir, bases) = locked(replica, |log| {
        let bases: Vec<_> = log.damaged_segments().map(|it| it.base).collect();
        (log.dir.clone(), bases)
    })?;
    for name in bases.into_iter().map(|base| file_name(base, SUSPECT)) {
        if dir.read_file(&name)?.is_none() {
            dir.create_file(&name)?;
            dir.sync()?;
        }
    }
    Ok(())
}

/// A file with bytes that recovery or a repair removed from a log. Only an operator deletes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetAside {
    pub path: String,
    /// The offsets that were given up, if the file stands for such a range.
    pub lost: Option<Range<Offset>>,
}

/// Lists the log's directory and returns the files that were set aside. Suspects a segment whose
/// file is gone, and the active one if its file is too short: reads and writes through an open
/// descriptor notice neither.
///
/// # Errors
/// If the directory cannot be read.
pub fn check_files(replica: &impl Replica) -> Result<Vec<SetAside>> {
    let (dir, segments, history) = locked(replica, |log| {
        (log.dir.clone(), log.segments(), log.history)
    })?;
    let entries = dir.list()?;
    for (number, segment) in (1..).zip(&segments) {
        let name = file_name(segment.base_offset, LOG);
        let is_gone = entries.binary_search_by(|it| it.name.cmp(&name)).is_err();
        let is_written = number == segments.len() && segment.size_bytes > 0;
        if is_gone || (is_written && dir.open(&name)?.len()? < segment.size_bytes) {
            locked(replica, |log| {
                // Another survey would only put off the rewrite that restores the file.
                let is_known = log.segments.from(segment.base_offset)[0].needs_rewrite;
                if !is_known && log.is_unchanged(history, segment.base_offset) {
                    log.suspect(segment.base_offset);
                }
            })?;
        }
    }
    let set_aside = entries.iter().filter_map(|entry| {
        let lost = match parse_name(&entry.name)? {
            (_, DAMAGED) => None,
            (first, rest) => Some(first..parse_name(rest).filter(|it| it.1 == DAMAGED)?.0),
        };
        let path = format!("{}/{}", dir.path(), entry.name);
        Some(SetAside { path, lost })
    });
    Ok(set_aside.collect())
}
