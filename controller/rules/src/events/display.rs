//! Formats an event as one human-readable sentence. The cause is displayed separately.

use std::fmt;

use kuorum_metadata::mirror::SwitchKind;
use kuorum_metadata::quota::QuotaValue;
use kuorum_metadata::record::ConfigResource;
use kuorum_protocol::BrokerId;

use super::{Event, EventKind};

impl fmt::Display for Event {
    /// Formats the event as one human-readable sentence, without its cause.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.topic, self.topic_id, self.partition, self.broker) {
            (Some(topic), _, Some(partition), _) => write!(f, "{topic}-{partition}: ")?,
            (None, Some(id), Some(partition), _) => write!(f, "deleted topic {id}-{partition}: ")?,
            (Some(topic), _, None, _) => write!(f, "topic {topic}: ")?,
            (None, _, _, Some(broker)) => write!(f, "broker {broker}: ")?,
            _ => {}
        }
        self.what.sentence(f, self.broker)
    }
}

impl EventKind {
    fn sentence(&self, f: &mut fmt::Formatter<'_>, broker: Option<BrokerId>) -> fmt::Result {
        let broker = broker.unwrap_or(BrokerId(-1));
        match self {
            Self::ControllerChanged {
                controller_id,
                controller_epoch,
                ..
            } => write!(
                f,
                "controller {controller_id} is active in epoch {controller_epoch}"
            ),
            Self::FeatureFinalized { name, level, .. } => write!(f, "{name} is {level}"),
            Self::BrokerRegistered { broker_epoch, .. } => {
                write!(f, "registered in epoch {broker_epoch}")
            }
            Self::BrokerUnregistered { .. } => write!(f, "unregistered"),
            Self::BrokerFenced { .. } => write!(f, "fenced"),
            Self::BrokerUnfenced { .. } => write!(f, "unfenced"),
            Self::ControlledShutdownStarted { .. } => write!(f, "hands over its leaderships"),
            Self::DrainStarted => write!(f, "is drained of leadership"),
            Self::DrainEnded => write!(f, "may lead again"),
            Self::DecommissionStarted => write!(f, "is being decommissioned"),
            Self::DecommissionCancelled => write!(f, "is no longer being decommissioned"),
            Self::BrokerRackChanged {
                rack,
                previous_rack,
                unconfirmed,
            } => {
                let [rack, previous] =
                    [rack, previous_rack].map(|it| it.as_deref().unwrap_or("(none)"));
                write!(f, "rack {rack}, was {previous}")?;
                match unconfirmed {
                    true => write!(f, "; it counts for no rack until this is confirmed"),
                    false => Ok(()),
                }
            }
            Self::BrokerRackConfirmed { rack, former_rack } => {
                write!(f, "confirmed in rack {rack}, was {former_rack}")
            }
            Self::LogDirectoriesOffline {
                offline, online, ..
            } => write!(
                f,
                "{} offline, {} left",
                Counted(offline.len(), "log directory", "log directories"),
                online.len()
            ),
            Self::TopicCreated {
                partitions,
                replication_factor,
                ..
            } => write!(
                f,
                "created, {}, {} each",
                Counted(*partitions, "partition", "partitions"),
                Counted(*replication_factor, "replica", "replicas")
            ),
            Self::TopicDeleted { partitions } => write!(
                f,
                "deleted, {}",
                Counted(*partitions, "partition", "partitions")
            ),
            Self::PartitionsAdded {
                partitions,
                previous_partitions,
            } => write!(
                f,
                "grew from {previous_partitions} to {partitions} partitions"
            ),
            Self::ConfigChanged {
                resource,
                name,
                value,
                previous_value,
            } => {
                match resource {
                    ConfigResource::ClusterDefault => write!(f, "cluster default ")?,
                    ConfigResource::ControllerFile => write!(f, "controllers' file ")?,
                    ConfigResource::Group(group) => write!(f, "group {group:?} ")?,
                    ConfigResource::Topic(_) | ConfigResource::Broker(_) => {}
                }
                let shown = |value: &Option<String>| {
                    value.clone().unwrap_or_else(|| "(default)".to_owned())
                };
                write!(
                    f,
                    "{name} = {}, was {}",
                    shown(value),
                    shown(previous_value)
                )
            }
            Self::LeaderChanged {
                leader,
                previous_leader,
                leader_epoch,
                ..
            } => {
                match leader {
                    Some(leader) => write!(f, "broker {leader} leads in epoch {leader_epoch}")?,
                    None => write!(f, "nobody leads, epoch {leader_epoch}")?,
                }
                match previous_leader {
                    Some(previous) => write!(f, ", previously {previous}"),
                    None => write!(f, ", previously nobody"),
                }
            }
            Self::UncleanElection {
                leader,
                leader_epoch,
                lost_isr,
                ..
            } => write!(
                f,
                "broker {leader} was elected uncleanly in epoch {leader_epoch}, in sync were {}",
                List(lost_isr)
            ),
            Self::LeaderRecovered { leader_epoch } => {
                write!(f, "the leader of epoch {leader_epoch} has recovered")
            }
            Self::IsrShrunk(change) | Self::IsrExpanded(change) | Self::IsrChanged(change) => {
                write!(
                    f,
                    "in sync {}, was {}",
                    List(&change.isr),
                    List(&change.previous_isr)
                )
            }
            Self::ElrChanged { elr, previous_elr } => {
                write!(f, "eligible {}, was {}", List(elr), List(previous_elr))
            }
            Self::RackWaived { rack } => write!(f, "commits without rack {rack}"),
            Self::RackWaiverEnded { rack } => write!(f, "the waiver of rack {rack} has ended"),
            Self::ReassignmentStarted {
                adding, removing, ..
            } => write!(
                f,
                "reassignment adds {} and removes {}",
                List(adding),
                List(removing)
            ),
            Self::ReassignmentCompleted { replicas, .. } => {
                write!(f, "reassigned to {}", List(replicas))
            }
            Self::ReassignmentCancelled { replicas, .. } => {
                write!(f, "reassignment cancelled, replicas {}", List(replicas))
            }
            Self::ReplicaTruncated {
                from, to, records, ..
            } => write!(f, "broker {broker} cut {records} offsets, [{to}, {from})"),
            Self::ReplicaRestarted { from, to, .. } => write!(
                f,
                "broker {broker} restarted its log at offset {to}; it had ended at {from}"
            ),
            Self::SalvageSetAside {
                item,
                first_offset,
                end_offset,
                complete,
                ..
            } => {
                write!(
                    f,
                    "broker {broker} set aside [{first_offset}, {end_offset}) as {item}"
                )?;
                match complete {
                    true => Ok(()),
                    false => write!(f, ", only part of the truncated records"),
                }
            }
            Self::SalvageFailed { .. } => write!(
                f,
                "broker {broker} could not salvage the truncated records; they may be lost"
            ),
            Self::SalvageDeleted { item, records, .. } => {
                write!(f, "broker {broker} no longer keeps {item}")?;
                match records {
                    Some(records) => write!(f, ", {records} records"),
                    None => Ok(()),
                }
            }
            Self::RecordsDeleted {
                first_offset,
                end_offset,
                newest_timestamp_ms,
                happened_at_ms,
                ..
            } => {
                write!(
                    f,
                    "retention deleted [{first_offset}, {end_offset}) on broker {broker}, "
                )?;
                match newest_timestamp_ms {
                    Some(newest) => {
                        let age = happened_at_ms.millis_since(*newest);
                        write!(f, "the newest record {} old", Age(age))
                    }
                    None => write!(f, "no record had a timestamp"),
                }
            }
            Self::GroupRebalanced {
                group,
                generation,
                members,
                ..
            } => write!(
                f,
                "group {group} began generation {generation} with {}",
                Counted(*members, "member", "members")
            ),
            Self::ShareRecordsExpired { group, records, .. } => write!(
                f,
                "{records} record(s) were deleted before share group {group} had finished them"
            ),
            Self::TransactionTimedOut {
                transactional_id,
                timeout_ms,
                ..
            } => write!(
                f,
                "the transaction of {transactional_id} was aborted, it had not ended within {}",
                Age((*timeout_ms).into())
            ),
            Self::ProducerFenced {
                transactional_id,
                producer_id,
                producer_epoch,
                ..
            } => write!(
                f,
                "{transactional_id} fenced producer {producer_id} in epoch {producer_epoch}"
            ),
            Self::SalvageReplayStarted { item } => write!(f, "{item} is being replayed"),
            Self::SalvageReplayed { item, records } => {
                write!(f, "{item} was replayed, {records} records")
            }
            Self::MirrorCreated {
                mirror,
                source_cluster_id,
            } => write!(
                f,
                "mirror {mirror}: created for cluster {source_cluster_id}"
            ),
            Self::MirrorChanged { mirror, changes } => {
                write!(f, "mirror {mirror}: changed ({})", changes.join(", "))
            }
            Self::MirrorDeleted { mirror } => write!(f, "mirror {mirror}: deleted"),
            Self::MirrorTopicSwitched { mirror, kind } => match kind {
                SwitchKind::Promotion => write!(f, "promoted in mirror {mirror}"),
                SwitchKind::Failover => write!(f, "failed over in mirror {mirror}"),
            },
            Self::MirrorPartitionStopped { mirror, reason } => {
                write!(f, "stopped in mirror {mirror} with {reason}")
            }
            Self::MirrorPartitionOpened {
                end_offset,
                aborted_transactions,
                ..
            } => write!(
                f,
                "open for writing, mirrored below offset {end_offset}, {} aborted",
                Counted(*aborted_transactions, "transaction", "transactions")
            ),
            Self::Annotation { text, .. } => f.write_str(text),
            Self::AclCreated(acl) => write!(f, "ACL created: {acl}"),
            Self::AclDeleted(acl) => write!(f, "ACL deleted: {acl}"),
            Self::ScramCredentialSet {
                user, mechanism, ..
            } => write!(f, "user {user}: {mechanism} credential set"),
            Self::ScramCredentialDeleted { user, mechanism } => {
                write!(f, "user {user}: {mechanism} credential deleted")
            }
            Self::QuotaChanged {
                entity,
                key,
                value,
                previous_value,
            } => {
                let shown = |value: Option<QuotaValue>| {
                    value.map_or_else(|| "(none)".to_owned(), |value| value.0.to_string())
                };
                write!(
                    f,
                    "quota of {entity}: {key} = {}, was {}",
                    shown(*value),
                    shown(*previous_value)
                )
            }
            Self::Gap { missing } => write!(f, "{missing} more events are not listed"),
        }
    }
}

/// Formats a count with its noun, such as `1 partition` or `2 partitions`.
struct Counted(usize, &'static str, &'static str);

impl fmt::Display for Counted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            1 => write!(f, "1 {}", self.1),
            count => write!(f, "{count} {}", self.2),
        }
    }
}

/// Formats milliseconds as a rough duration: `55 years`, `8 days`, `3 hours`, `90 seconds`.
struct Age(i64);

impl fmt::Display for Age {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SECOND: i64 = 1_000;
        const HOUR: i64 = 3_600 * SECOND;
        const DAY: i64 = 24 * HOUR;
        let units = [
            (365 * DAY, "years"),
            (DAY, "days"),
            (HOUR, "hours"),
            (SECOND, "seconds"),
        ];
        let unit = units.into_iter().find(|(unit, _)| self.0 >= 2 * unit);
        let (unit, name) = unit.unwrap_or((1, "milliseconds"));
        write!(f, "{} {name}", self.0 / unit)
    }
}

/// Formats brokers as `1,2,3`, or as `nobody` if there are none.
struct List<'a>(&'a [BrokerId]);

impl fmt::Display for List<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("nobody");
        }
        for (position, broker) in self.0.iter().enumerate() {
            let comma = if position == 0 { "" } else { "," };
            write!(f, "{comma}{broker}")?;
        }
        Ok(())
    }
}
