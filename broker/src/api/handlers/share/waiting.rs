//! Fetches from all partitions of a share session at once, until one of them has records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use kuorum_coordinator::share::partition::FetchLimits;
use kuorum_partition::replica_set::Key;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::share_fetch::ShareFetchRequest;
use kuorum_transport::Clock;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::member::Member;
use crate::api::context::Allowed;
use crate::api::pending_writes::await_own_writes;
use crate::api::share_session::ShareSession;
use crate::coordinators::shares::led_partition::{Delivery, Fetch, LedPartition};
use crate::replicas::parked_fetch::ParkedFetch;

const MAX_WAIT: Duration = Duration::from_secs(300);
/// How long a request waits for loads and reads, even if `max_wait_ms` is shorter.
const READ_WAIT: Duration = Duration::from_secs(1);
/// The longest wait of a request that has a partition which is led elsewhere.
const REDIRECT_WAIT: Duration = Duration::from_millis(50);
/// Long waits end on multiples of this, so that one wake-up answers many idle members.
const WAIT_STEP: Duration = Duration::from_millis(25);
/// The `ShareAcquireMode` in which `MaxRecords` is exact (KIP-1206).
const RECORD_LIMIT: i8 = 1;

/// Each partition's records, which may be none, or its error.
pub(super) type Results = BTreeMap<Key, Result<Delivery, ErrorCode>>;

type Fetched = Result<Option<(Arc<LedPartition>, Delivery)>, ErrorCode>;

pub(super) fn max_wait(request: &ShareFetchRequest) -> Duration {
    Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0)).min(MAX_WAIT)
}

/// Returns when a wait that begins now ends, which is at most a tenth early.
fn end_of_wait(clock: &Clock, wait: Duration) -> Instant {
    let end = clock.now().monotonic + wait;
    if wait < WAIT_STEP * 10 {
        return clock.instant(end);
    }
    let excess = end.0.as_nanos() % WAIT_STEP.as_nanos();
    clock.instant(end - Duration::from_nanos(excess as u64))
}

/// Acquires records, and returns them once they may be sent.
pub(super) async fn acquire(
    member: &Member<'_>,
    session: &ShareSession,
    request: &ShareFetchRequest,
    keys: &[Key],
) -> Results {
    let cx = member.cx;
    let (mut results, mut readable, mut wait) = (Results::new(), Vec::new(), max_wait(request));
    for &key in keys {
        match member.find(key) {
            Ok(allowed) => readable.push(allowed),
            Err(error) => {
                if error == ErrorCode::NotLeaderOrFollower {
                    wait = wait.min(REDIRECT_WAIT);
                }
                results.insert(key, Err(error));
            }
        }
    }
    if readable.is_empty() || request.max_records == 0 || request.max_bytes == 0 {
        return results;
    }
    await_own_writes(cx).await;
    let size = |it: i32| usize::try_from(it).unwrap_or(0);
    let quota = cx.meter.as_ref().and_then(|meter| meter.max_fetch_bytes());
    let grant = |wanted: usize| cx.fetch_memory.take(wanted).bytes();
    let began = Instant::now();
    let fetch = Fetch {
        member: member.id,
        session_ended: &session.ended,
        deadline: match request.min_bytes {
            ..=0 => began,
            _ => end_of_wait(&cx.clock, wait),
        },
        limits: FetchLimits {
            max_records: size(request.max_records),
            batch_size: size(request.batch_size),
            record_limit: request.share_acquire_mode == RECORD_LIMIT,
        },
        max_bytes: size(request.max_bytes)
            .min(cx.config.fetch_max())
            .min(quota.unwrap_or(usize::MAX)),
        grant: &grant,
        may_redirect: cx.redirects.begin_fetch(began),
        taken_records: 0.into(),
        taken_bytes: 0.into(),
        is_exclusive: false.into(),
    };
    let min_bytes = size(request.min_bytes).min(fetch.max_bytes);
    if min_bytes > 1 {
        let enough = accumulate(member, session, &readable, grant(min_bytes));
        let _ = timeout_at(fetch.deadline, Box::pin(enough)).await;
    }
    let mut commits = Vec::new();
    let deadline = (began + wait).max(Instant::now() + READ_WAIT);
    for (key, fetched) in fetch_all(member, session, &fetch, &readable, deadline).await {
        if matches!(fetched, Err(ErrorCode::NotLeaderOrFollower)) {
            cx.redirects.record(Instant::now());
        }
        match fetched {
            Ok(Some((partition, mut delivery))) if !delivery.records.is_empty() => {
                let mut memory = cx.fetch_memory.take(0);
                memory.settle(delivery.records.len());
                delivery.records = Arc::new(memory).hold(delivery.records);
                if let Some(until) = delivery.ordered_until {
                    session.hold_ordered(&partition, until);
                }
                commits.push(async move {
                    let committed = partition.commit(delivery.acquired.ticket).await;
                    (key, committed.map(|()| delivery).map_err(fetch_error))
                });
            }
            other => drop(results.insert(key, other.map(|_| Delivery::default()))),
        }
    }
    results.extend(join_all(commits).await);
    for key in readable {
        results
            .entry(*key)
            .or_insert_with(|| Ok(Delivery::default()));
    }
    results
}

/// Waits until the partitions together have `min_bytes`.
async fn accumulate(
    member: &Member<'_>,
    session: &ShareSession,
    keys: &[Allowed<Key>],
    min_bytes: usize,
) -> Option<()> {
    let (parked, mut bytes) = (Arc::new(ParkedFetch::default()), vec![0; keys.len()]);
    let mut changed: Vec<usize> = (0..keys.len()).collect();
    parked.set_min_bytes(min_bytes);
    loop {
        for place in changed {
            let key = keys[place];
            let subscription = session
                .subscribe(*key, || member.group.open_share_partition(key))
                .ok()?;
            bytes[place] = (subscription.available_bytes(min_bytes, &parked, place)).await?;
            parked.count_read(place, bytes[place], usize::MAX);
        }
        if bytes.iter().sum::<usize>() >= min_bytes {
            return Some(());
        }
        parked.woken().await;
        changed = parked.take_changed();
    }
}

/// Waits for the first result that is worth a response, and adds the others that are ready.
async fn fetch_all(
    member: &Member<'_>,
    session: &ShareSession,
    fetch: &Fetch<'_>,
    keys: &[Allowed<Key>],
    deadline: Instant,
) -> Vec<(Key, Fetched)> {
    let (mut running, mut results) = (FuturesUnordered::new(), Vec::new());
    for &key in keys {
        running.push(async move { (*key, fetch_one(member, session, fetch, key).await) });
    }
    let wait = async {
        let mut has_failed = false;
        while let Some((key, fetched)) = running.next().await {
            let is_urgent = matches!(fetched, Ok(Some(_)) | Err(ErrorCode::NotLeaderOrFollower));
            has_failed |= fetched.is_err();
            results.push((key, fetched));
            if is_urgent {
                return;
            }
        }
        if has_failed {
            // No other broker would do better, and clients retry without a pause.
            sleep_until(fetch.deadline.min(Instant::now() + READ_WAIT)).await;
        }
    };
    let _ = timeout_at(deadline, session.ended.run_until_cancelled(wait)).await;
    while let Some(Some(result)) = running.next().now_or_never() {
        results.push(result);
    }
    results
}

async fn fetch_one(
    member: &Member<'_>,
    session: &ShareSession,
    fetch: &Fetch<'_>,
    key: Allowed<Key>,
) -> Fetched {
    let mut may_reload = true;
    loop {
        let subscription = session.subscribe(*key, || member.group.open_share_partition(key))?;
        match subscription.fetch(fetch).await {
            // The share-partition is out of date, but this broker may still be its leader.
            Err(ErrorCode::NotLeaderOrFollower) if may_reload => may_reload = false,
            Err(error) => return Err(fetch_error(error)),
            Ok(delivery) => return Ok(delivery.map(|it| (Arc::clone(&subscription.partition), it))),
        }
    }
}

/// The Java consumer fails on these errors in a fetch, whereas it retries a storage error.
fn fetch_error(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::CoordinatorNotAvailable | ErrorCode::OffsetOutOfRange => {
            ErrorCode::KafkaStorageError
        }
        _ => error,
    }
}
