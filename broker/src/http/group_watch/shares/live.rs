//! Requests to the leaders of share-partitions: their state in memory, retries and skips.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use futures_util::future::join_all;
use kuorum_admin_api::{DataFormat, FullWindow};
use kuorum_coordinator::share::partition::Resolution;
use kuorum_coordinator::share::state::ShareKey;
use kuorum_metadata::rpc::RpcError;
use kuorum_metadata::rpc::internal::{UnblockAction, UnblockRequest};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, PartitionIndex, TopicId};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use tracing::info;

use crate::coordinators::shares::partitions::ShareStatus;
use crate::http::group_watch::GroupWatch;

/// POST an array of [`LiveQuery`] → a [`Live`] or `null` for each. Only brokers call this.
pub(crate) const PATH_LIVE: &str = "/internal/v1/groups/share-partitions";
/// How long a query waits for its share-partition to load.
const LOAD_TIMEOUT: Duration = Duration::from_millis(400);
/// The most characters of a record's key that are reported.
const MAX_KEY_CHARS: usize = 100;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LiveQuery {
    group: String,
    topic_id: TopicId,
    partition: PartitionIndex,
    /// Whether to load the share-partition. Monitoring must not keep idle ones in memory.
    load: bool,
    /// Whether to read the keys that failed records are blocking.
    #[serde(default)]
    keys: bool,
}

impl LiveQuery {
    pub(super) fn new(key: &ShareKey, load: bool) -> Self {
        Self {
            group: key.group.to_string(),
            topic_id: key.topic_id,
            partition: key.partition,
            load,
            keys: false,
        }
    }

    pub(super) fn with_keys(self, keys: bool) -> Self {
        Self { keys, ..self }
    }
}

/// What only the leader knows. The default describes a share-partition that is not loaded.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Live {
    pub in_flight: u64,
    pub full_window: Option<FullWindow>,
    pub letter_error: Option<String>,
    pub delivery_error: Option<String>,
    pub expired_locks: u64,
    pub discarded: u64,
    /// The keys that failed records are blocking, by the failed record's offset.
    pub blocked_keys: BTreeMap<i64, String>,
}

impl From<ShareStatus> for Live {
    fn from(loaded: ShareStatus) -> Self {
        Self {
            in_flight: loaded.status.acquired,
            full_window: loaded.status.window_full.map(|key| FullWindow {
                head_offset: key.head.0,
                records: key.records,
            }),
            letter_error: loaded.letter_error,
            ..Self::default()
        }
    }
}

impl GroupWatch {
    /// Sends each query to its partition's leader, and returns the results in order.
    pub(super) async fn ask_live(&self, queries: &[LiveQuery]) -> Vec<Option<Live>> {
        let image = &*self.leaders.metadata.image();
        let mut led: BTreeMap<BrokerId, (Vec<usize>, Vec<&LiveQuery>)> = BTreeMap::new();
        for (index, query) in queries.iter().enumerate() {
            let partition = image.partition(query.topic_id, query.partition);
            if let Some(leader) = partition.and_then(|it| it.leader) {
                let (indexes, theirs) = led.entry(leader).or_default();
                indexes.push(index);
                theirs.push(query);
            }
        }
        let mut requests = Vec::new();
        for (leader, (indexes, theirs)) in led {
            requests.push(async move {
                let answers = match leader == self.leaders.me {
                    true => Some(self.answer_live(&theirs).await),
                    false => {
                        self.leaders
                            .post(image, leader, PATH_LIVE, &theirs, Duration::ZERO)
                            .await
                    }
                };
                indexes.into_iter().zip(answers.unwrap_or_default())
            });
        }
        let answers = join_all(requests).await;
        let mut results = Vec::from_iter(queries.iter().map(|_| None));
        for (index, answer) in answers.into_iter().flatten() {
            results[index] = answer;
        }
        results
    }

    /// Answers queries as the leader, with `None` where a share-partition did not load in time.
    pub(crate) async fn answer_live(&self, queries: &[&LiveQuery]) -> Vec<Option<Live>> {
        let mut loaded = HashMap::new();
        for status in self.shares.statuses() {
            loaded.insert(status.key.clone(), status);
        }
        let failures = BTreeMap::from_iter(self.shares.failures());
        let mut answers = Vec::with_capacity(queries.len());
        for query in queries {
            let key = ShareKey::new(&query.group, query.topic_id, query.partition);
            let mut known = loaded.remove(&key).map(Live::from).unwrap_or_default();
            known.delivery_error = failures.get(&key).map(ToString::to_string);
            let incidents = self.shares.incidents(&key);
            (known.expired_locks, known.discarded) = (incidents.expired_locks, incidents.discarded);
            // Loading also notices a reset, which would have ended these problems.
            let load = query.load || known.full_window.is_some() || known.letter_error.is_some();
            answers.push(async move {
                if !load {
                    return Some(known);
                }
                let status = timeout(LOAD_TIMEOUT, Box::pin(self.shares.load(&key))).await;
                match status {
                    Ok(Ok(status)) => Some(Live {
                        delivery_error: known.delivery_error,
                        expired_locks: known.expired_locks,
                        discarded: known.discarded,
                        blocked_keys: match query.keys {
                            true => Box::pin(self.blocked_keys(&status)).await,
                            false => BTreeMap::new(),
                        },
                        ..Live::from(status)
                    }),
                    _ => known.delivery_error.is_some().then_some(known),
                }
            });
        }
        join_all(answers).await
    }

    async fn blocked_keys(&self, loaded: &ShareStatus) -> BTreeMap<i64, String> {
        let Some(partition) = self.shares.get(&loaded.key) else {
            return BTreeMap::new();
        };
        let offsets = Vec::from_iter(
            loaded
                .status
                .blocked_records
                .iter()
                .map(|record| record.offset),
        );
        let keys = partition.keys_at(offsets.into_iter()).await.into_iter();
        keys.filter_map(|(offset, key)| Some((offset.0, key_text(&key?))))
            .collect()
    }

    /// Retries or skips blocked records of a partition that this broker leads. Returns their number
    /// once the change is stored.
    pub(crate) async fn unblock(&self, request: &UnblockRequest) -> Result<u64, RpcError> {
        let key = ShareKey::new(&request.group, request.topic_id, request.partition);
        let resolution = match request.action {
            UnblockAction::Retry => Resolution::Retry,
            UnblockAction::Skip => Resolution::Skip,
        };
        let resolved = self.shares.resolve(&key, resolution, request.offset).await;
        self.invalidate();
        info!(
            ?request,
            ?resolved,
            "an operator resolved blocked records of a share group"
        );
        resolved.map_err(|error| {
            let message = format!(
                "the leader could not confirm the change ({}): it may have been applied, so check \
                 before retrying",
                error.name()
            );
            RpcError::new(ErrorCode::RequestTimedOut, message)
        })
    }
}

/// Returns a key as text, or in hexadecimal if it is not printable.
fn key_text(key: &[u8]) -> String {
    let text = match str::from_utf8(key) {
        Ok(text) if !text.contains(char::is_control) => text.to_owned(),
        _ => format!(
            "0x{}",
            DataFormat::hex(&key[..key.len().min(MAX_KEY_CHARS)])
        ),
    };
    match text.char_indices().nth(MAX_KEY_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}
