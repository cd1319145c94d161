//! Types that describe transactions, as reported by their coordinators, and producers, as reported
//! by partition leaders.
//!
//! Invariant: a response lists the brokers and partitions that could not be queried, so that a
//! caller does not mistake an outage for an absence of transactions.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::PageQuery;

/// A page of transactions, sorted by transactional id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TransactionPage {
    pub items: Vec<Transaction>,
    pub next_page_token: Option<String>,
    /// Coordinators that did not respond in time. Their transactions are missing.
    pub unreachable_brokers: Vec<i32>,
    /// Partitions of `__transaction_state` whose transactions are missing, because the coordinator
    /// is absent, did not respond or is still loading.
    pub missing_partitions: Vec<i32>,
    /// True if the caller's ACLs may hide some items from this response. Omitted otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub filtered: bool,
}

/// A transactional id, and its last transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Transaction {
    /// The producer's `transactional.id`.
    pub id: String,
    /// Kafka's name for the state: `Empty` before the first transaction, `Ongoing`, `PrepareCommit`
    /// or `PrepareAbort` while markers are being written, then `CompleteCommit` or `CompleteAbort`.
    pub state: String,
    /// The broker id of the transaction coordinator.
    #[serde(default)]
    pub coordinator: Option<i32>,
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// The timeout after which an ongoing transaction is aborted, in milliseconds.
    pub timeout_ms: i64,
    /// When the transaction began, in epoch milliseconds; `null` if it is not open. An open
    /// transaction blocks `read_committed` consumers.
    pub started_at_ms: Option<i64>,
    /// How long the transaction has been open, in milliseconds.
    pub open_ms: Option<i64>,
    /// The number of partitions in the transaction. During a commit or abort, only the partitions
    /// still waiting for a transaction marker are counted.
    pub partitions: usize,
    /// When the coordinator last updated the transaction's state, in epoch milliseconds.
    pub updated_at_ms: i64,
}

/// One transactional id with the partitions of its transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TransactionDetail {
    #[serde(flatten)]
    pub transaction: Transaction,
    /// The partitions in the transaction, by topic. Consumer group offsets appear as
    /// `__consumer_offsets`.
    pub topics: Vec<TransactionTopic>,
    /// True if the caller's ACLs may hide some topics from this response. Omitted otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub filtered: bool,
}

/// A transaction's partitions of one topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TransactionTopic {
    pub topic: String,
    pub partitions: Vec<i32>,
}

/// The hanging transactions in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HangingTransactions {
    pub items: Vec<HangingTransaction>,
    /// Leaders and coordinators that did not respond in time. If there are any, the list may be
    /// incomplete.
    pub unreachable_brokers: Vec<i32>,
    /// Partitions of `__transaction_state` that could not be queried. If there are any, the list
    /// may be incomplete.
    pub missing_partitions: Vec<i32>,
    /// True if the caller's ACLs may hide some items from this response. Omitted otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub filtered: bool,
}

/// A hanging transaction: one that is still open in a partition's log, although the transaction
/// coordinator has failed to commit or abort it in time, or never will. It blocks `read_committed`
/// consumers of that partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HangingTransaction {
    pub topic: String,
    pub partition: i32,
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// The transaction's first offset in this partition.
    pub start_offset: i64,
    /// Milliseconds since the producer last wrote to this partition.
    pub idle_ms: i64,
    /// The transactional id, if a coordinator knows the producer.
    pub transactional_id: Option<String>,
    /// Why the transaction is considered hanging.
    pub cause: String,
    /// The command that an operator can run to end the hanging transaction.
    pub cure: String,
}

/// An idempotent or transactional producer, as a partition's leader knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartitionProducer {
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// The sequence number of the producer's last record; `null` if only a transaction marker is
    /// known.
    pub last_sequence: Option<i32>,
    /// The highest timestamp in the producer's last batch.
    pub last_timestamp_ms: i64,
    /// Milliseconds since the producer last wrote to this partition.
    pub idle_ms: i64,
    /// The coordinator epoch of the producer's last transaction marker in this partition.
    pub coordinator_epoch: Option<i32>,
    /// The first offset of the producer's open transaction in this partition; `null` if there is
    /// none.
    pub transaction_start_offset: Option<i64>,
}

/// Filters and paging for transactions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct TransactionQuery {
    /// The page size, from 1 to 1000. Defaults to 1000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(minimum = 1, maximum = 1000)]
    pub page_size: Option<usize>,
    /// The `next_page_token` of the previous page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
    /// Only transactional ids that match this pattern. `*` matches any characters, as in
    /// `transfers-*`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// Only transactions in this state, such as `Ongoing`. Case-insensitive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// Only transactions open for at least this many milliseconds; 0 selects all open transactions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_for_ms: Option<u64>,
}

impl TransactionQuery {
    /// Returns the paging parameters.
    #[must_use]
    pub fn page(&self) -> PageQuery {
        PageQuery {
            page_size: self.page_size,
            page_token: self.page_token.clone(),
        }
    }
}
