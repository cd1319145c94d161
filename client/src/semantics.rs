//! Producer and consumer configuration for at-most-once, at-least-once and exactly-once delivery.
//!
//! Producer settings that break the chosen guarantee are rejected with a reason. Consumer settings
//! are overwritten, because Kafka's defaults for them break the guarantee.

use crate::config::{
    Acks, ConfigError, ConsumerConfig, IsolationLevel, OffsetReset, ProducerConfig,
};

/// The delivery guarantee: how many times an event may be processed when failures occur.
///
/// | | may be lost | may be duplicated | the consumer commits |
/// |---|---|---|---|
/// | `AtMostOnce` | yes: unacknowledged records, and those a crashed consumer had not processed | no | before processing |
/// | `AtLeastOnce` | no | yes: records a crashed consumer had processed but not committed | after processing |
/// | `ExactlyOnce` | no | no, if the results are records in the same cluster | in the transaction that writes the results |
///
/// For results in a database, choose `AtLeastOnce` [`with_dedup`](Self::with_dedup).
///
/// ```
/// use kuorum_client::{ConsumerConfig, DeliverySemantics, ProducerConfig};
/// let consumer = ConsumerConfig::new("localhost:9092")?.with("group.id", "billing")?;
/// let producer = ProducerConfig::new("localhost:9092")?;
/// let (producer, consumer) = DeliverySemantics::AtLeastOnce.apply(producer, consumer)?;
/// # assert!(!consumer.own.enable_auto_commit);
/// # Ok::<(), kuorum_client::ConfigError>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliverySemantics {
    /// Events may be lost, but are never resent.
    AtMostOnce,
    /// Events are never lost, but may be processed more than once.
    AtLeastOnce,
    /// Events take effect exactly once, using a
    /// [`TransactionalProducer`](crate::TransactionalProducer).
    ExactlyOnce,
}

/// When a consumer commits an event's offset, relative to processing the event.
///
/// ```
/// # use kuorum_client::*;
/// assert_eq!(DeliverySemantics::AtLeastOnce.commit_point(), CommitPoint::AfterWork);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitPoint {
    /// Call [`commit`](crate::GroupConsumer::commit) right after polling, before processing.
    BeforeWork,
    /// Call [`commit`](crate::GroupConsumer::commit) after processing.
    AfterWork,
    /// Commit the offsets in the transaction that writes the results.
    WithWork,
}

impl DeliverySemantics {
    /// Returns when the application must commit. All three semantics disable `enable.auto.commit`.
    pub fn commit_point(self) -> CommitPoint {
        match self {
            Self::AtMostOnce => CommitPoint::BeforeWork,
            Self::AtLeastOnce => CommitPoint::AfterWork,
            Self::ExactlyOnce => CommitPoint::WithWork,
        }
    }

    /// Configures a producer and a consumer for these semantics.
    ///
    /// # Errors
    /// As [`producer`](Self::producer).
    pub fn apply(
        self,
        producer: ProducerConfig,
        consumer: ConsumerConfig,
    ) -> Result<(ProducerConfig, ConsumerConfig), ConfigError> {
        Ok((self.producer(producer)?, self.consumer(consumer)))
    }

    /// Configures only a producer, for when the consumers run elsewhere.
    ///
    /// # Errors
    /// If a setting conflicts with the guarantee.
    pub fn producer(self, mut config: ProducerConfig) -> Result<ProducerConfig, ConfigError> {
        let usual = ProducerConfig::default().own.retries;
        let own = &mut config.own;
        let named = own
            .transactional_id
            .as_ref()
            .is_some_and(|id| !id.is_empty());
        let reason = match self {
            Self::AtMostOnce if own.retries != usual && own.retries != 0 => {
                Some("at most once needs retries=0: a retry may write a duplicate")
            }
            Self::AtMostOnce if own.enable_idempotence == Some(true) => {
                Some("at most once does not retry, so enable.idempotence cannot be used")
            }
            Self::AtMostOnce | Self::AtLeastOnce if named => Some(
                "transactional.id is for exactly once: its consumers must read committed records only",
            ),
            Self::AtLeastOnce | Self::ExactlyOnce if own.acks != Acks::All => Some(
                "at least once and exactly once need acks=all: unreplicated records are lost if the leader fails",
            ),
            Self::AtLeastOnce | Self::ExactlyOnce if own.retries == 0 => Some(
                "at least once and exactly once need retries: unacknowledged records must be resent",
            ),
            Self::ExactlyOnce if own.enable_idempotence == Some(false) => {
                Some("exactly once needs enable.idempotence: a retry would write a duplicate")
            }
            Self::ExactlyOnce if !named => Some(
                "exactly once needs a transactional.id: unique per instance and stable across restarts",
            ),
            _ => None,
        };
        if let Some(reason) = reason {
            return Err(ConfigError::Conflict(reason));
        }
        match self {
            Self::AtMostOnce => {
                own.retries = 0;
                own.enable_idempotence = Some(false);
            }
            Self::AtLeastOnce => {}
            Self::ExactlyOnce => own.enable_idempotence = Some(true),
        }
        Ok(config)
    }

    /// Configures only a consumer, for when the producers run elsewhere.
    ///
    /// Except with `AtMostOnce`, `auto.offset.reset=latest` is changed to `earliest`. With
    /// `latest`, a member that crashes before its first commit would restart at the end of the log,
    /// and skip the records that it had not processed. To skip a topic's history on purpose, set
    /// `latest` afterwards.
    #[must_use]
    pub fn consumer(self, mut config: ConsumerConfig) -> ConsumerConfig {
        config.own.enable_auto_commit = false;
        if self != Self::AtMostOnce && config.own.auto_offset_reset == OffsetReset::Latest {
            config.own.auto_offset_reset = OffsetReset::Earliest;
        }
        if self == Self::ExactlyOnce {
            config.own.isolation_level = IsolationLevel::ReadCommitted;
        }
        config
    }

    /// Returns the guarantee that a separately configured producer and consumer provide together.
    ///
    /// # Errors
    /// If the two configurations are incompatible.
    pub fn of(producer: &ProducerConfig, consumer: &ConsumerConfig) -> Result<Self, ConfigError> {
        let (writes, reads) = (&producer.own, &consumer.own);
        let is_transactional = writes.transactional_id.is_some();
        let reason = match writes.acks {
            _ if is_transactional && reads.isolation_level == IsolationLevel::ReadUncommitted => {
                "the producer writes in transactions, and the consumer would see aborted records: \
                 it needs isolation.level=read_committed"
            }
            _ if is_transactional && reads.enable_auto_commit => {
                "the producer's transactions commit offsets, and so would the consumer: \
                 it needs enable.auto.commit=false"
            }
            _ if writes.retries == 0 && reads.enable_auto_commit => {
                "the producer is at most once, but the consumer commits after processing: \
                 it needs enable.auto.commit=false"
            }
            Acks::None | Acks::Leader if writes.retries != 0 => {
                "a producer that retries without acks=all may both lose and duplicate records: \
                 it needs acks=all or retries=0"
            }
            _ if is_transactional => return Ok(Self::ExactlyOnce),
            _ if writes.retries == 0 => return Ok(Self::AtMostOnce),
            _ => return Ok(Self::AtLeastOnce),
        };
        Err(ConfigError::Conflict(reason))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Settings<'a> = &'a [(&'a str, &'a str)];

    fn producer(settings: Settings<'_>) -> ProducerConfig {
        let mut config = ProducerConfig::default();
        for (name, value) in settings {
            config.set(name, value).unwrap();
        }
        config
    }

    #[test]
    fn semantics_configure_both_clients_or_name_the_conflict() {
        use DeliverySemantics::{AtLeastOnce, AtMostOnce, ExactlyOnce};
        let id = ("transactional.id", "checks-1");
        // (delivery semantics, the user's settings, expected result). The result is the values of
        // `acks`, `retries` and `enable.idempotence`, or a part of the error message.
        type Row<'a> = (
            DeliverySemantics,
            Settings<'a>,
            Result<[&'a str; 3], &'a str>,
        );
        let rows: [Row<'_>; 15] = [
            (AtMostOnce, &[], Ok(["all", "0", "false"])),
            (AtMostOnce, &[("acks", "0")], Ok(["0", "0", "false"])),
            (AtMostOnce, &[("retries", "3")], Err("retries=0")),
            (
                AtMostOnce,
                &[("enable.idempotence", "true")],
                Err("enable.idempotence"),
            ),
            (AtMostOnce, &[id], Err("transactional.id")),
            (AtLeastOnce, &[], Ok(["all", "2147483647", ""])),
            (
                AtLeastOnce,
                &[("enable.idempotence", "false")],
                Ok(["all", "2147483647", "false"]),
            ),
            (AtLeastOnce, &[("acks", "1")], Err("acks=all")),
            (AtLeastOnce, &[("retries", "0")], Err("retries")),
            (AtLeastOnce, &[id], Err("transactional.id")),
            (ExactlyOnce, &[id], Ok(["all", "2147483647", "true"])),
            (ExactlyOnce, &[], Err("transactional.id")),
            (
                ExactlyOnce,
                &[("transactional.id", "")],
                Err("transactional.id"),
            ),
            (ExactlyOnce, &[id, ("acks", "1")], Err("acks=all")),
            (
                ExactlyOnce,
                &[id, ("enable.idempotence", "false")],
                Err("enable.idempotence"),
            ),
        ];
        for (semantics, settings, expected) in rows {
            let applied = semantics.apply(producer(settings), ConsumerConfig::default());
            match (applied, expected) {
                (Ok((producer, consumer)), Ok(expected)) => {
                    let found = producer.own.to_properties();
                    let names = ["acks", "retries", "enable.idempotence"];
                    assert_eq!(
                        names.map(|name| found[name].clone()),
                        expected,
                        "{semantics:?}"
                    );
                    assert!(!consumer.own.enable_auto_commit);
                    assert!(
                        producer.validate().is_ok(),
                        "{semantics:?} with {settings:?}"
                    );
                    let found = DeliverySemantics::of(&producer, &consumer);
                    assert_eq!(found, Ok(semantics), "{settings:?}");
                }
                (Err(error), Err(word)) => {
                    assert!(error.to_string().contains(word), "{semantics:?}: {error}");
                }
                (found, _) => panic!("{semantics:?} with {settings:?}: {found:?}"),
            }
        }
    }

    #[test]
    fn a_consumer_that_may_lose_nothing_does_not_jump_to_the_end() {
        use DeliverySemantics::{AtLeastOnce, AtMostOnce, ExactlyOnce};
        for (semantics, given, expected) in [
            (AtMostOnce, "latest", OffsetReset::Latest),
            (AtLeastOnce, "latest", OffsetReset::Earliest),
            (ExactlyOnce, "latest", OffsetReset::Earliest),
            (ExactlyOnce, "none", OffsetReset::None),
        ] {
            let config = ConsumerConfig::default().with("auto.offset.reset", given);
            let reset = semantics.consumer(config.unwrap()).own.auto_offset_reset;
            assert_eq!(reset, expected, "{semantics:?} with {given}");
        }
    }

    #[test]
    fn mismatched_producer_and_consumer_settings_are_rejected() {
        let by_hand = ConsumerConfig::default();
        let committing = by_hand.clone().with("isolation.level", "read_committed");
        let transactional = producer(&[("transactional.id", "checks-1")]);
        let rows = [
            (&transactional, &by_hand, "isolation.level=read_committed"),
            (
                &transactional,
                &committing.unwrap(),
                "enable.auto.commit=false",
            ),
            (
                &producer(&[("retries", "0")]),
                &by_hand,
                "enable.auto.commit=false",
            ),
            (
                &producer(&[("acks", "1")]),
                &by_hand,
                "acks=all or retries=0",
            ),
        ];
        for (producer, consumer, word) in rows {
            let refused = DeliverySemantics::of(producer, consumer).unwrap_err();
            assert!(refused.to_string().contains(word), "{refused}");
        }
        let usual = DeliverySemantics::of(&ProducerConfig::default(), &by_hand);
        assert_eq!(usual, Ok(DeliverySemantics::AtLeastOnce));
    }
}
