//! Detects hanging transactions (KIP-890): those open in a partition that no coordinator will
//! complete. They block `read_committed` consumers.
//!
//! Invariant: detection queries the leaders, then the coordinators, then the leaders again. A
//! transaction is never reported if it completed in the meantime, or while a coordinator that may
//! know it is unreachable.

use std::collections::BTreeSet;
use std::time::Duration;

use kuorum_admin_api::HangingTransaction;
use kuorum_metadata::image::configs::TRANSACTION_STATE;
use kuorum_metadata::rpc::RpcError;
use kuorum_metadata::rpc::internal::{
    PATH_LOOKUP_PRODUCERS, ProducerLookup, ProducerTransaction, ProducersQuery,
};
use kuorum_metadata::{BrokerImage, MetadataImage, TopicImage};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, PartitionIndex, ProducerId};

use super::coordinated::partitions_of;
use super::{BrokerClient, Exceptions};

/// How long a transaction may stay open beyond its timeout before it is reported as hanging. This
/// gives its coordinator time to abort it.
const GRACE: Duration = Duration::from_secs(60);

/// The result of a search for hanging transactions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hanging {
    pub items: Vec<HangingTransaction>,
    /// Leaders and coordinators that did not answer.
    pub unreachable: BTreeSet<BrokerId>,
    /// The partitions of `__transaction_state` that no coordinator reported on.
    pub missing: BTreeSet<PartitionIndex>,
}

/// What the transaction coordinators know about the producers that they were asked about. The field
/// `of` has one element per producer, in the order of the lookups. The element is the producer's
/// transaction, or `None` if no coordinator reported the producer.
struct Holders {
    of: Vec<Option<ProducerTransaction>>,
    unreachable: BTreeSet<BrokerId>,
    missing: BTreeSet<PartitionIndex>,
}

/// Returns how far a transaction is past its timeout, if that exceeds the grace period.
fn overdue(transaction: &ProducerTransaction) -> Option<Duration> {
    let late = transaction.open_ms?.saturating_sub(transaction.timeout_ms);
    let late = Duration::from_millis(late.try_into().ok()?);
    (transaction.state == "Ongoing" && late > GRACE).then_some(late)
}

/// Returns why an open transaction is hanging, and the CLI command with which an operator can abort
/// it. Returns `None` if its coordinator will complete it. `holder` is the coordinator's state for
/// the transaction's producer, if any coordinator has one.
fn diagnose(holder: Option<&ProducerTransaction>, location: &str) -> Option<(String, String)> {
    let here = || format!("kuorum transactions abort {location}");
    match holder {
        None => Some(("no coordinator knows its producer".to_owned(), here())),
        Some(holder) if !holder.includes_partition => {
            let (id, state) = (&holder.id, &holder.state);
            let cause = format!("its coordinator does not track this partition: {id:?} is {state}");
            Some((cause, here()))
        }
        Some(holder) => overdue(holder).map(|late| {
            let cause = format!("it timed out {} minutes ago", late.as_secs() / 60);
            let cure = format!("kuorum transactions abort {}", quoted(&holder.id));
            (cause, cure)
        }),
    }
}

/// Quotes a name for use as a shell argument.
fn quoted(name: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_.:/@".contains(letter);
    match !name.is_empty() && !name.starts_with('-') && name.chars().all(is_plain) {
        true => name.to_owned(),
        false => format!("-- '{}'", name.replace('\'', r"'\''")),
    }
}

impl BrokerClient {
    /// Returns the hanging transactions. The candidates are the open transactions without recent
    /// writes, which the leaders have reported in `exceptions`. Each candidate is then checked with
    /// the transaction coordinators.
    pub async fn hanging(&self, image: &MetadataImage, exceptions: &Exceptions) -> Hanging {
        let mut unreachable = exceptions.unreachable.clone();
        let silent = exceptions.silent.iter();
        let open =
            silent.filter_map(|(id, index, open)| Some((image.topic_by_id(*id)?, *index, open)));
        let open: Vec<_> = open.collect();
        if open.is_empty() {
            return Hanging {
                unreachable,
                ..Hanging::default()
            };
        }
        let lookups = open.iter().map(|(topic, index, open)| ProducerLookup {
            producer_id: ProducerId(open.producer_id),
            topic: topic.name.clone(),
            partition: *index,
        });
        let holders = self.holders(image, lookups.collect()).await;
        let is_all = holders.missing.is_empty();
        let mut found = Vec::new();
        for ((topic, index, open), holder) in open.into_iter().zip(holders.of) {
            let start = open.start_offset;
            let location = format!(
                "--topic {} --partition {index} --start-offset {start}",
                topic.name
            );
            if (holder.is_some() || is_all)
                && let Some((cause, cure)) = diagnose(holder.as_ref(), &location)
            {
                let item = HangingTransaction {
                    topic: topic.name.clone(),
                    partition: index,
                    producer_id: open.producer_id,
                    producer_epoch: open.producer_epoch,
                    start_offset: start,
                    idle_ms: open.idle_ms,
                    transactional_id: holder.map(|holder| holder.id),
                    cause,
                    cure,
                };
                found.push((topic.id, item));
            }
        }
        let leaders = found
            .iter()
            .filter_map(|(id, item)| image.partition(*id, item.partition)?.leader);
        let leaders = leaders.collect();
        let again = self.exceptions_of(image, leaders).await;
        unreachable.extend(holders.unreachable.into_iter().chain(again.unreachable));
        let silent = again.silent.into_iter();
        let still_open =
            BTreeSet::from_iter(silent.map(|(id, index, open)| (id, index, open.start_offset)));
        found.retain(|(id, item)| still_open.contains(&(*id, item.partition, item.start_offset)));
        let mut items = Vec::from_iter(found.into_iter().map(|(_, item)| item));
        let location = |item: &HangingTransaction| (item.partition, item.start_offset);
        items.sort_by(|a, b| (&a.topic, location(a)).cmp(&(&b.topic, location(b))));
        Hanging {
            items,
            unreachable,
            missing: holders.missing,
        }
    }

    /// Looks up the transactional ids of these producers on every coordinator.
    async fn holders(&self, image: &MetadataImage, lookups: Vec<ProducerLookup>) -> Holders {
        let request = |broker: &BrokerImage| {
            self.client
                .post(broker, PATH_LOOKUP_PRODUCERS)
                .json(&lookups)
        };
        let results = self
            .query_coordinators::<Option<ProducerTransaction>>(image, TRANSACTION_STATE, request)
            .await;
        let mut holders = Holders {
            of: vec![None; lookups.len()],
            unreachable: BTreeSet::new(),
            missing: partitions_of(image, TRANSACTION_STATE),
        };
        for (broker, result) in results {
            let Some(result) = result else {
                holders.unreachable.insert(broker);
                continue;
            };
            for partition in result.partitions {
                holders.missing.remove(&partition);
            }
            for (known, reported) in holders.of.iter_mut().zip(result.items) {
                // While a transactional id moves between coordinators, both may report its
                // producer. Prefer a report that says that the transaction includes the partition.
                if reported
                    .as_ref()
                    .is_some_and(|reported| reported.includes_partition)
                    || known.is_none()
                {
                    *known = reported;
                }
            }
        }
        holders
    }

    /// Ends a transaction in one partition alone, unless a coordinator will end it there.
    ///
    /// # Errors
    /// RESOURCE_NOT_FOUND if no open transaction starts at `start_offset`. INVALID_TXN_STATE if a
    /// coordinator still tracks it. COORDINATOR_NOT_AVAILABLE if a coordinator that might is
    /// unreachable. Also LEADER_NOT_AVAILABLE and REQUEST_TIMED_OUT.
    pub async fn abort_hanging(
        &self,
        image: &MetadataImage,
        cluster_id: &str,
        topic: &TopicImage,
        partition: PartitionIndex,
        start_offset: i64,
    ) -> Result<(), RpcError> {
        let name = &topic.name;
        let location = (topic.id, partition);
        let query = ProducersQuery {
            topic_id: topic.id,
            partition,
            start_offset: Some(start_offset),
            ..ProducersQuery::default()
        };
        let producers = self.producers(image, &query).await?;
        let producer = producers.first().ok_or_else(|| {
            let message = format!(
                "no open transaction begins at offset {start_offset} of {name}-{partition}"
            );
            RpcError::new(ErrorCode::ResourceNotFound, message)
        })?;
        let lookup = ProducerLookup {
            producer_id: ProducerId(producer.producer_id),
            topic: name.clone(),
            partition,
        };
        let holders = self.holders(image, vec![lookup]).await;
        match holders.of.into_iter().flatten().next() {
            Some(holder) if holder.includes_partition => Err(RpcError::new(
                ErrorCode::InvalidTxnState,
                format!(
                    "nothing was changed: this is part of the transaction of {:?}, which must end \
                     in all of its partitions. `kuorum transactions abort {}` aborts it",
                    holder.id,
                    quoted(&holder.id)
                ),
            )),
            None if !holders.missing.is_empty() => Err(RpcError::new(
                ErrorCode::CoordinatorNotAvailable,
                "nothing was changed: a transaction coordinator is unreachable and may still track it",
            )),
            _ => {
                self.end_in_partition(image, cluster_id, location, start_offset)
                    .await
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_hangs_if_its_coordinator_will_not_end_it() {
        const MINUTE: i64 = 60_000;
        let holder = |id: &str, state: &str, open: Option<i64>, includes_partition| {
            Some(ProducerTransaction {
                id: id.to_owned(),
                state: state.to_owned(),
                timeout_ms: MINUTE,
                open_ms: open,
                includes_partition,
            })
        };
        let here = "abort --topic t --partition 0 --start-offset 7";
        for (holder, cure) in [
            (None, Some(here)),
            (holder("a", "CompleteAbort", None, false), Some(here)),
            (holder("a", "Ongoing", Some(MINUTE), false), Some(here)),
            (holder("a", "Ongoing", Some(2 * MINUTE), true), None),
            (
                holder("a", "Ongoing", Some(2 * MINUTE + 1), true),
                Some("abort a"),
            ),
            (
                holder("it's", "Ongoing", Some(9 * MINUTE), true),
                Some(r"abort -- 'it'\''s'"),
            ),
            // A transaction in `PrepareCommit` is not hanging, however old it is: the coordinator
            // retries the commit marker until it is written.
            (holder("a", "PrepareCommit", Some(9 * MINUTE), true), None),
        ] {
            let location = "--topic t --partition 0 --start-offset 7";
            let found = diagnose(holder.as_ref(), location).map(|(_, cure)| cure);
            let cure = cure.map(|cure| format!("kuorum transactions {cure}"));
            assert_eq!(found, cure, "{holder:?}");
        }
    }
}
