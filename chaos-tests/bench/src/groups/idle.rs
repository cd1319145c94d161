//! The CPU cost of a group that only sends heartbeats and empty fetches.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::measure::{Peer, Table, processor_time};
use anyhow::{Result, bail};
use kuorum_chaos_tests::brokers::{self, Brokers};
use kuorum_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use kuorum_transport::Connection;
use tokio::task::{JoinSet, block_in_place};

use super::crowd::{Crowd, GroupProtocol};
use super::figures::{MEMBERS, TOPIC, group};

const FETCH: i16 = 12;
const FETCH_MAX: i32 = 1 << 20;
/// How long consumers have a broker wait for records by default.
const FETCH_WAIT: Duration = Duration::from_millis(500);
/// They ask so often at first, until a Java program has compiled what it does.
const WARMING: Duration = Duration::from_millis(20);
const WARM: Duration = Duration::from_secs(20);
const REST: Duration = Duration::from_secs(5);
const MEASURED: Duration = Duration::from_secs(10);
const MOST_MEASURED: usize = 10;

/// The processor time that a group of a hundred idle members takes of these processes, in
/// milliseconds a second.
pub async fn cost(brokers: &Arc<Brokers>, pids: &[u32]) -> Result<f64> {
    let groups = [group("idle", MEMBERS)];
    let mut crowd = Crowd::join(brokers, GroupProtocol::Classic, groups, MEMBERS);
    crowd.settled().await?;
    let leaders = brokers.led(TOPIC, MEMBERS as i32).await?;
    let answered = Arc::new(AtomicU64::new(0));
    let fetching = |wait: Duration| {
        let mut fetches = JoinSet::new();
        for (partition, leader) in (0..).zip(leaders.clone()) {
            let answered = Arc::clone(&answered);
            fetches.spawn(async move { fetch(&leader, partition, wait, &answered).await });
        }
        fetches
    };
    let mut fetches = fetching(WARMING);
    tokio::time::sleep(WARM).await;
    fetches.shutdown().await;
    let mut fetches = fetching(FETCH_WAIT);
    tokio::time::sleep(REST).await;
    let (before, began) = (answered.load(Ordering::Relaxed), Instant::now());
    let with = used(pids).await?;
    if let Some(ended) = fetches.try_join_next() {
        ended??;
    }
    // Who is answered at once asks again at once, and is not idle.
    let answers = (answered.load(Ordering::Relaxed) - before) as f64;
    let expected = MEMBERS as f64 * began.elapsed().as_secs_f64() / FETCH_WAIT.as_secs_f64();
    if !(0.8..1.2).contains(&(answers / expected)) {
        bail!("{answers} fetches were answered, and not {expected}");
    }
    fetches.shutdown().await;
    crowd.leave().await?;
    tokio::time::sleep(REST).await;
    Ok(with - used(pids).await?)
}

/// Asks for records of a partition until it is told that it may not.
async fn fetch(leader: &str, partition: i32, wait: Duration, answered: &AtomicU64) -> Result<()> {
    let link = Connection::connect(leader, Some("idle"), brokers::soon()).await?;
    let request = FetchRequest {
        max_wait_ms: wait.as_millis() as i32,
        min_bytes: 1,
        topics: vec![FetchTopic {
            topic: TOPIC.to_owned(),
            partitions: vec![FetchPartition {
                partition,
                partition_max_bytes: FETCH_MAX,
                ..FetchPartition::default()
            }],
            ..FetchTopic::default()
        }],
        ..FetchRequest::default()
    };
    loop {
        let answer = link.call(FETCH, &request, brokers::soon()).await?;
        let mut partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
        if let Some(refused) = partitions.find(|partition| partition.error_code != 0) {
            bail!("a fetch was refused: {refused:?}");
        }
        answered.fetch_add(1, Ordering::Relaxed);
    }
}

/// Milliseconds a second, as soon as it does not become less any more: Java goes on compiling for a
/// while.
async fn used(pids: &[u32]) -> Result<f64> {
    let mut least = f64::INFINITY;
    for _ in 0..MOST_MEASURED {
        let (before, began) = (processor_time(pids)?, Instant::now());
        tokio::time::sleep(MEASURED).await;
        let used = (processor_time(pids)? - before) * 1e3 / began.elapsed().as_secs_f64();
        if used > least * 0.9 {
            return Ok(used.min(least));
        }
        least = used;
    }
    Ok(least)
}

/// Measures the same of the other cluster, which `peer` starts on `port`, and compares.
pub async fn compare(
    ours: f64,
    peer: Option<&Path>,
    port: u16,
    folder: &Path,
    table: &mut Table,
) -> Result<()> {
    let what = "an idle group of 100 members: processor time of the cluster";
    let value = format!("{ours:.1} ms/s");
    let Some(peer) = peer else {
        table.row(
            what,
            &value,
            "nothing to compare with: BENCH_PEER is not set",
            true,
        );
        return Ok(());
    };
    let peer = block_in_place(|| Peer::begin(peer, folder, port))?;
    let brokers = Arc::new(Brokers::new(&peer.bootstrap));
    brokers.create(TOPIC, MEMBERS as i32).await?;
    let theirs = cost(&brokers, &peer.pids()?).await?;
    table.row(
        what,
        &value,
        &format!("less than the {theirs:.1} ms/s of the peer"),
        ours < theirs,
    );
    Ok(())
}
