//! Decides when to close a connection in order to wake a librdkafka producer that is sending
//! offsets to a transaction. Since version 2.10, librdkafka can wait for a dead group coordinator
//! until one of its connections opens or closes (docs/adr/0019-a-silent-client-is-woken.md).

use std::collections::HashMap;
use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kuorum_coordinator::transaction::{RAISES_EPOCHS, State, Transaction};
use kuorum_metadata::image::configs::CONSUMER_OFFSETS;
use kuorum_protocol::messages::Request;
use kuorum_protocol::{ProducerId, Timestamp};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The shortest idle time before the broker closes the connection of a producer that may be stuck.
/// Closing sooner would not help, because librdkafka looks up a coordinator at most this often.
const MIN_SILENCE: Duration = Duration::from_secs(1);
/// The longest idle time before the broker closes the connection of a producer that may be stuck.
/// It equals librdkafka's `reconnect.backoff.max.ms`, so the client's backoff has passed by then
/// and the client reconnects at once.
const MAX_SILENCE: Duration = Duration::from_secs(10);
/// How long the broker keeps checking whether a new connection belongs to a producer that is
/// sending offsets. The check can succeed only after the broker has loaded the open transactions
/// and the producer's previous connection has closed. This duration leaves time for both.
const SEARCH_TIME: Duration = Duration::from_secs(30);
/// The period in which the clients of a restarted broker are expected to reconnect. It counts from
/// the first connection that the broker accepts.
const RETURN_TIME: Duration = Duration::from_secs(12);
/// How long the result of a scan of this broker's transactions is cached. All connections share the
/// cached result.
const SCAN_INTERVAL: Duration = Duration::from_millis(500);

/// Producers with offsets in an open transaction, and how long each transaction has been unchanged.
pub type Silences = HashMap<ProducerId, Duration>;

/// Returns how long a transaction has been unchanged, if its producer may be sending offsets.
/// Transactions of version 2 are ignored, because librdkafka does not use that version.
pub fn silence_of(transaction: &Transaction, now: Timestamp) -> Option<Duration> {
    let has_offsets = transaction.state == State::Ongoing
        && transaction.version < RAISES_EPOCHS
        && transaction.partitions.contains_key(CONSUMER_OFFSETS);
    let millis = u64::try_from(now.millis_since(transaction.updated_at)).unwrap_or(0);
    has_offsets.then(|| Duration::from_millis(millis))
}

/// The producers that send offsets in transactions which this broker coordinates.
#[derive(Debug, Default)]
pub struct OffsetSenders {
    /// The producers that have sent AddOffsetsToTxn on a connection that is still open. Each
    /// connection has at most one entry. The flag says whether the producer's offsets have since
    /// reached the group coordinator.
    connected: Mutex<HashMap<ProducerId, Arc<AtomicBool>>>,
    /// The producers that are sending offsets but have no open connection, with the time of the
    /// scan that found them.
    disconnected: Mutex<Option<(Instant, Silences)>>,
    first_connection: OnceLock<Instant>,
}

impl OffsetSenders {
    fn offsets_arrived(&self, producer: ProducerId) {
        if let Some(arrived) = self.connected.lock().get(&producer) {
            arrived.store(true, Relaxed);
        }
    }

    /// Returns how long the transaction of `producer` has been unchanged, if the producer has lost
    /// its connection. If `producer` is `None`, returns the shortest such time among all
    /// disconnected producers.
    #[cfg_attr(feature = "mutations", without(OffsetSendersAreWokenOnce => None))]
    fn disconnected_silence(
        &self,
        producer: Option<ProducerId>,
        scan: impl Fn() -> Silences,
    ) -> Option<Duration> {
        // Do not wait for the lock. The thread that holds it may be scanning the transactions and
        // waiting for a coordinator shard, and more threads must not block behind it. The caller
        // tries again later.
        let mut cached = self.disconnected.try_lock()?;
        cached.take_if(|(at, _)| at.elapsed() >= SCAN_INTERVAL);
        let (_, silences) = cached.get_or_insert_with(|| {
            let mut silences = scan();
            let connected = self.connected.lock();
            silences.retain(|id, _| !connected.contains_key(id));
            (Instant::now(), silences)
        });
        match producer {
            Some(id) => silences.get(&id).copied(),
            None => silences.values().min().copied(),
        }
    }
}

/// What a connection's requests show about whether its client is sending offsets to a transaction.
#[derive(Clone, Copy, Debug)]
enum Phase {
    /// The broker cannot tell whether the client is sending offsets. The client may have sent
    /// AddOffsetsToTxn on an earlier connection, or to an earlier coordinator. The value is the
    /// producer id, if the client has revealed it in an AddPartitionsToTxn on this connection.
    Unknown(Option<ProducerId>),
    /// The client has sent AddOffsetsToTxn, and no EndTxn since.
    Sending,
    /// The client is not sending offsets, or this is not its connection to the transaction
    /// coordinator.
    Other,
}

/// Tracks one connection's requests, to tell whether its client is a producer that may be stuck
/// waiting for a dead group coordinator.
#[derive(Debug)]
pub struct OffsetSender {
    all: Arc<OffsetSenders>,
    phase: Phase,
    /// This connection's entry in [`OffsetSenders::connected`].
    entry: Option<(ProducerId, Arc<AtomicBool>)>,
    /// Signals a change if a broker has left the cluster since the last AddOffsetsToTxn.
    departures: watch::Receiver<()>,
    opened: Instant,
}

impl OffsetSender {
    pub fn new(all: Arc<OffsetSenders>, departures: watch::Receiver<()>) -> Self {
        let opened = Instant::now();
        all.first_connection.get_or_init(|| opened);
        Self {
            all,
            phase: Phase::Unknown(None),
            entry: None,
            departures,
            opened,
        }
    }

    /// Tracks whether the client is sending offsets. Must be called with every request on the
    /// connection.
    pub fn observe(&mut self, request: &Request) {
        match request {
            Request::AddOffsetsToTxn(add) => {
                self.unregister();
                let (id, arrived) = (ProducerId(add.producer_id), Arc::default());
                self.all.connected.lock().insert(id, Arc::clone(&arrived));
                self.entry = Some((id, arrived));
                self.departures.mark_unchanged();
            }
            Request::TxnOffsetCommit(commit) => {
                self.all.offsets_arrived(ProducerId(commit.producer_id));
            }
            // If the group coordinator is on another broker, it sends this request to verify each
            // TxnOffsetCommit. So the request shows that the offsets have reached that coordinator.
            Request::AddPartitionsToTxn(add) => {
                for verified in &add.transactions {
                    if (verified.topics.iter()).any(|topic| topic.name == CONSUMER_OFFSETS) {
                        self.all.offsets_arrived(ProducerId(verified.producer_id));
                    }
                }
            }
            _ => {}
        }
        self.phase = match (self.phase, request) {
            (_, Request::AddOffsetsToTxn(_)) => Phase::Sending,
            (_, Request::EndTxn(_) | Request::InitProducerId(_)) => Phase::Other,
            (Phase::Unknown(_), Request::AddPartitionsToTxn(add)) => {
                Phase::Unknown(Some(ProducerId(add.v3_and_below_producer_id)))
            }
            (Phase::Sending, _) | (_, Request::ApiVersions(_) | Request::Metadata(_)) => self.phase,
            _ => Phase::Other,
        };
    }

    /// Completes when the connection should be closed to wake its client, assuming that no further
    /// request arrives.
    ///
    /// `scan` applies [`silence_of`] to all transactions. `has_successor` says whether another
    /// broker may have taken over as transaction coordinator from this broker.
    pub async fn stalled(&self, scan: impl Fn() -> Silences, has_successor: impl Fn() -> bool) {
        let idle_since = Instant::now();
        match (self.phase, &self.entry) {
            (Phase::Sending, Some((_, arrived))) => {
                sleep(MIN_SILENCE).await;
                if arrived.load(Relaxed) {
                    // The offsets have reached the group coordinator, so the application is
                    // probably just slow. Wait longer. Stop waiting if a broker leaves the cluster:
                    // it may have been the group coordinator, and its TxnOffsetCommit response may
                    // be lost.
                    let mut departures = self.departures.clone();
                    let rest = MAX_SILENCE.saturating_sub(MIN_SILENCE);
                    let _ = timeout(rest, departures.changed()).await;
                }
                return;
            }
            (Phase::Unknown(producer), _) => {
                while self.opened.elapsed() < SEARCH_TIME {
                    sleep(MIN_SILENCE).await;
                    if let Some(silence) = self.all.disconnected_silence(producer, &scan) {
                        // Wait for as long as the transaction has already been unchanged, so that
                        // the interval between disconnections doubles each time.
                        //
                        // Do not check the transaction again after the wait. Its coordinator may
                        // move to another broker meanwhile. A second check would then miss the
                        // transaction, and leave the stuck client connected here.
                        return sleep_until(idle_since + silence.min(MAX_SILENCE)).await;
                    }
                    // The client may be a producer that missed a coordinator failover and has
                    // reconnected to this broker, its old coordinator. Such a producer looks up the
                    // new coordinator only if this connection closes.
                    if let Some(uptime) = self.opened_soon_after_start()
                        && producer.is_none()
                        && has_successor()
                    {
                        return sleep_until(idle_since + (2 * uptime).min(MAX_SILENCE)).await;
                    }
                }
            }
            _ => {}
        }
        pending().await
    }

    /// Returns the time between the broker's first connection and the opening of this connection,
    /// if that time is less than `RETURN_TIME`.
    fn opened_soon_after_start(&self) -> Option<Duration> {
        let uptime = self.opened - *self.all.first_connection.get()?;
        (uptime < RETURN_TIME).then_some(uptime)
    }

    fn unregister(&mut self) {
        let Some((id, own)) = self.entry.take() else {
            return;
        };
        let mut connected = self.all.connected.lock();
        if (connected.get(&id)).is_some_and(|entry| Arc::ptr_eq(entry, &own)) {
            connected.remove(&id);
        }
    }
}

impl Drop for OffsetSender {
    fn drop(&mut self) {
        self.unregister();
    }
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::messages::add_offsets_to_txn::AddOffsetsToTxnRequest;
    use kuorum_protocol::messages::add_partitions_to_txn::{
        AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
    };
    use kuorum_protocol::messages::end_txn::EndTxnRequest;
    use kuorum_protocol::messages::metadata::MetadataRequest;
    use kuorum_protocol::messages::produce::ProduceRequest;
    use kuorum_protocol::messages::txn_offset_commit::TxnOffsetCommitRequest;

    use super::*;

    const PRODUCER: i64 = 7;

    fn request(name: &str) -> Request {
        let partitions = |producer| AddPartitionsToTxnRequest {
            v3_and_below_producer_id: producer,
            ..Default::default()
        };
        let verification = |topic: &str| AddPartitionsToTxnRequest {
            transactions: vec![AddPartitionsToTxnTransaction {
                producer_id: PRODUCER,
                topics: vec![AddPartitionsToTxnTopic {
                    name: topic.to_owned(),
                    partitions: vec![0],
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        match name {
            "offsets" => Request::AddOffsetsToTxn(AddOffsetsToTxnRequest {
                producer_id: PRODUCER,
                ..Default::default()
            }),
            "commit" => Request::TxnOffsetCommit(TxnOffsetCommitRequest {
                producer_id: PRODUCER,
                ..Default::default()
            }),
            "partitions" => Request::AddPartitionsToTxn(partitions(PRODUCER)),
            "foreign-partitions" => Request::AddPartitionsToTxn(partitions(PRODUCER + 1)),
            "verify-offsets" => Request::AddPartitionsToTxn(verification(CONSUMER_OFFSETS)),
            "verify-records" => Request::AddPartitionsToTxn(verification("orders")),
            "end" => Request::EndTxn(EndTxnRequest::default()),
            "metadata" => Request::Metadata(MetadataRequest::default()),
            "produce" => Request::Produce(ProduceRequest::default()),
            _ => panic!("no request is called {name}"),
        }
    }

    /// In each row:
    /// - `steps` lists the requests and events. A `+` marks a step on another connection.
    /// - `silent` is the number of seconds for which the producer's transaction has been unchanged.
    /// - `expected` is the number of seconds until the connection is closed, or `None` if it stays
    ///   open.
    #[tokio::test(start_paused = true)]
    async fn only_a_connection_that_may_wait_for_a_group_coordinator_is_closed() {
        for (steps, silent, expected) in [
            ("offsets", Some(0), Some(1)),
            ("offsets partitions +verify-records", Some(0), Some(1)),
            ("offsets end", None, None),
            ("offsets +commit", Some(0), Some(10)),
            ("departure offsets +verify-offsets", Some(0), Some(10)),
            ("offsets +verify-offsets departure", Some(0), Some(1)),
            ("offsets +commit offsets", Some(0), Some(1)),
            ("+offsets offsets +close +commit", Some(0), Some(10)),
            ("+offsets +close metadata", Some(1), Some(2)),
            ("metadata", Some(3), Some(4)),
            ("metadata", Some(600), Some(10)),
            ("partitions", Some(3), Some(4)),
            ("metadata", None, None),
            ("+offsets metadata", Some(3), None),
            ("foreign-partitions", Some(3), None),
            ("produce metadata", Some(3), None),
        ] {
            let (all, departures) = (Arc::new(OffsetSenders::default()), watch::Sender::new(()));
            let connect = || OffsetSender::new(Arc::clone(&all), departures.subscribe());
            let (mut own, mut other) = (connect(), connect());
            for step in steps.split(' ') {
                match step.strip_prefix('+') {
                    Some("close") => other = connect(),
                    Some(name) => other.observe(&request(name)),
                    None if step == "departure" => departures.send_replace(()),
                    None => own.observe(&request(step)),
                }
            }
            let start = Instant::now();
            let scan = || {
                let silence = silent.map(|seconds| Duration::from_secs(seconds) + start.elapsed());
                Silences::from_iter(silence.map(|silence| (ProducerId(PRODUCER), silence)))
            };
            let closed = timeout(2 * SEARCH_TIME, own.stalled(scan, || false))
                .await
                .ok();
            let closed = closed.map(|()| start.elapsed().as_secs());
            assert_eq!(closed, expected, "{steps}, {silent:?}");
            drop((own, other));
            assert!(all.connected.lock().is_empty(), "{steps}");
        }
    }

    /// A producer looked up its transaction coordinator just before a failover. The lookup returned
    /// the old coordinator, which has since restarted.
    #[tokio::test(start_paused = true)]
    async fn a_restarted_coordinator_sends_unused_connections_to_its_successor() {
        for row @ (uptime, step, has_successor, expected) in [
            (0, "metadata", true, Some(1)),
            (3, "metadata", true, Some(6)),
            (11, "metadata", true, Some(10)),
            (12, "metadata", true, None),
            (0, "metadata", false, None),
            (0, "produce", true, None),
            (0, "partitions", true, None),
        ] {
            let (all, departures) = (Arc::new(OffsetSenders::default()), watch::Sender::new(()));
            let connect = || OffsetSender::new(Arc::clone(&all), departures.subscribe());
            drop(connect());
            tokio::time::advance(Duration::from_secs(uptime)).await;
            let (mut own, start) = (connect(), Instant::now());
            own.observe(&request(step));
            let stalled = own.stalled(Silences::new, || has_successor);
            let closed = timeout(2 * SEARCH_TIME, stalled).await.ok();
            assert_eq!(
                closed.map(|()| start.elapsed().as_secs()),
                expected,
                "{row:?}"
            );
        }
    }
}
