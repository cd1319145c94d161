//! Transactions, with what their coordinators say of them, and producers, with what the leaders of
//! partitions say.
//! Law: what nobody could be asked about is named in the answer: it is never taken for "no
//! transactions".

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::PageQuery;

/// A page of transactional ids, in their order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TransactionPage {
    pub items: Vec<Transaction>,
    pub next_page_token: Option<String>,
    /// Coordinators that were asked and did not answer in time: their transactions are missing.
    pub unreachable_brokers: Vec<i32>,
    /// Partitions of `__transaction_state` whose transactions are missing here: nobody coordinates them, or whoever does did not answer, or
    /// is still reading them.
    pub missing_partitions: Vec<i32>,
}

/// A transactional id, and its last transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Transaction {
    /// The `transactional.id` of its producer.
    pub id: String,
    /// Kafka's name of it: `Ongoing`, `PrepareCommit` or `PrepareAbort` while partitions still wait for its end, then `CompleteCommit` or
    /// `CompleteAbort`; `Empty` before the first.
    pub state: String,
    /// The broker that coordinates it.
    #[serde(default)]
    pub coordinator: Option<i32>,
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// An ongoing transaction is aborted after so long.
    pub timeout_ms: i64,
    /// When it began, in milliseconds since 1970; `null` unless it is open: consumers of committed records wait for it.
    pub started_at_ms: Option<i64>,
    /// For how long it has been open.
    pub open_ms: Option<i64>,
    /// How many partitions it has written to, and still waits for while it ends.
    pub partitions: usize,
    /// When its coordinator last recorded something of it.
    pub updated_at_ms: i64,
}

/// One transactional id with the partitions of its transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TransactionDetail {
    #[serde(flatten)]
    pub transaction: Transaction,
    /// What it has written to. Offsets of a consumer group are in `__consumer_offsets`.
    pub topics: Vec<TransactionTopic>,
}

/// What a transaction has written to of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TransactionTopic {
    pub topic: String,
    pub partitions: Vec<i32>,
}

/// Transactions that nobody ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HangingTransactions {
    pub items: Vec<HangingTransaction>,
    /// Coordinators that did not answer in time. While there are any, some that hang may be missing.
    pub unreachable_brokers: Vec<i32>,
    /// Partitions of `__transaction_state` of which nobody could say what belongs to them: the same holds.
    pub missing_partitions: Vec<i32>,
}

/// A transaction that is open in a partition although its coordinator will not end it, or has not in time. Consumers of committed records
/// do not get past it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HangingTransaction {
    pub topic: String,
    pub partition: i32,
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// Its first record in this partition.
    pub start_offset: i64,
    /// For how long its producer has written nothing here.
    pub idle_ms: i64,
    /// Whose it is, if a coordinator knows the producer.
    pub transactional_id: Option<String>,
    /// How it is known that nobody will end it.
    pub cause: String,
    /// The command that ends it.
    pub cure: String,
}

/// An idempotent or transactional producer, as a partition's leader knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartitionProducer {
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// The number of its last record; `null` if only the end of a transaction is known of it.
    pub last_sequence: Option<i32>,
    /// The highest timestamp of its last batch.
    pub last_timestamp_ms: i64,
    /// For how long it has written nothing here.
    pub idle_ms: i64,
    /// Which leader of its coordinator's partition has ended its last transaction here.
    pub coordinator_epoch: Option<i32>,
    /// Where its open transaction begins; `null` if it has none here.
    pub transaction_start_offset: Option<i64>,
}

/// Which transactions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct TransactionQuery {
    /// From 1 to 1000; 1000 when left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(minimum = 1, maximum = 1000)]
    pub page_size: Option<usize>,
    /// The `next_page_token` of the page before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
    /// Only ids like this; `*` stands for any letters: `transfers-*`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// Only those that are in this state: `Ongoing`. Capitals do not matter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// Only those that have been open for at least so many milliseconds; 0 means all that are open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_for_ms: Option<u64>,
}

impl TransactionQuery {
    /// The page that is asked for.
    #[must_use]
    pub fn page(&self) -> PageQuery {
        PageQuery {
            page_size: self.page_size,
            page_token: self.page_token.clone(),
        }
    }
}
