//! Cluster-wide settings, which are read from the metadata image by name.
//!
//! Most cluster-wide defaults of topic settings (such as `log.retention.bytes`) are generated from
//! the table in `topic.rs`. Such a default is declared here only if its unit, range or default
//! value differs from that of the topic setting.

use super::key::Kind::{Boolean, Choice, List, Short};
use super::key::{ANY_INT, ConfigKey, LONG_MAX, int, long};
use super::table::keys;

pub(super) const KEYS: &[ConfigKey] = keys! { Cluster;
    "log.flush.interval.ms", long(0), Null, "The default of the topic setting `flush.ms`.";
    "log.retention.ms", long(i64::MIN), Null, "The default of the topic setting `retention.ms`.";
    "log.retention.minutes", ANY_INT, Null, "The default retention in minutes, if `log.retention.ms` is unset.";
    "log.retention.hours", ANY_INT, "168",
        "The default retention in hours, if `log.retention.ms` and `log.retention.minutes` are unset.";
    "log.roll.jitter.ms", long(0), Null, "The default of the topic setting `segment.jitter.ms`.";
    "log.roll.jitter.hours", int(0), "0", "Used if `log.roll.jitter.ms` is unset.";
    "log.roll.ms", long(1), Null, "The default of the topic setting `segment.ms`.";
    "log.roll.hours", int(1), "168", "The default segment age in hours, if `log.roll.ms` is unset.";

    "num.partitions", int(1), "1", "The default number of partitions of a new topic.";
    "default.replication.factor", int(1), "1", "The default replication factor of a new topic.";
    "delete.topic.enable", Boolean, "true", "Whether topics can be deleted.";
    "topic.floor.replication.factor", int(1), Null,
        "The lowest replication factor that a topic can be given, at creation or by a later change. Kuorum only.";
    "topic.floor.min.insync.replicas", int(1), Null,
        "The lowest `min.insync.replicas` that a topic can be given, at creation or by a later change. Kuorum only.";
    "topic.floor.min.insync.racks", int(1), Null,
        "The lowest `min.insync.racks` that a topic can be given, at creation or by a later change. Kuorum only.";
    "topic.floor.acks.durability", Choice(&["flushed", "page.cache"]), Null,
        "With `flushed`, no topic can be created with or changed to `acks.durability=page.cache`. Kuorum only.";
    "topic.floor.exempt", List, Null,
        "Name patterns for the topics that are exempt from the `topic.floor.*` minimums. In a pattern, `*` matches any \
         text and `?` matches one character. If a pattern begins with `!`, the matching topics are not exempt. Kuorum \
         only.";
    "offsets.topic.num.partitions", int(1), "50",
        "The number of partitions of `__consumer_offsets`. It cannot change once the topic exists.";
    "offsets.topic.replication.factor", Short { min: 1 }, "3", "The replication factor of `__consumer_offsets`.";
    "offsets.topic.segment.bytes", int(14), "104857600", "The segment size of `__consumer_offsets`.";
    "transaction.state.log.num.partitions", int(1), "50",
        "The number of partitions of `__transaction_state`. It cannot change once the topic exists.";
    "transaction.state.log.replication.factor", Short { min: 1 }, "3",
        "The replication factor of `__transaction_state`.";
    "transaction.state.log.min.isr", int(1), "2", "The `min.insync.replicas` of `__transaction_state`.";
    "transaction.state.log.segment.bytes", int(14), "104857600", "The segment size of `__transaction_state`.";
    "share.coordinator.state.topic.num.partitions", int(1), Null,
        "The number of partitions of `__share_group_state`, by default `offsets.topic.num.partitions`. \
         It cannot change once the topic exists.";
    "share.coordinator.state.topic.replication.factor", Short { min: 1 }, Null,
        "The replication factor of `__share_group_state`, by default that of `__consumer_offsets`.";
    "share.coordinator.state.topic.min.isr", Short { min: 1 }, "2",
        "The `min.insync.replicas` of `__share_group_state`.";
    "share.coordinator.state.topic.segment.bytes", int(1), "8388608",
        "The segment size of `__share_group_state`, at least 8 MiB. The default is smaller than Kafka's, because a new \
         coordinator must read the whole active segment before it can serve requests.";

    "archive.interval.ms", int(100), "60000",
        "The time between restore points, which are the cluster's backups in the archive. Kuorum only.";
    "archive.retention.ms", long(1), "604800000",
        "How long restore points are kept. The newest restore point is always kept. Kuorum only.";
    "archive.chunk.bytes", int(1), "134217728",
        "Once a partition's new records reach this size, they are uploaded to the archive as one object, called a \
         chunk. Kuorum only.";
    "archive.chunk.ms", long(1), "3600000",
        "After this time, a partition's new records are archived even if their total size is below \
         `archive.chunk.bytes`. Kuorum only.";

    "balancer.mode", Choice(&["off", "heal", "balance"]), "heal",
        "With `heal`, the replicas of lost brokers and log directories are recreated elsewhere. `balance` also evens \
         out disks, racks, replicas and preferred leaders. Upgraded clusters start with `off`. Kuorum only.";
    "balancer.replace.after.ms", long(1), "900000",
        "How long a broker or log directory must be unavailable before its replicas are replaced. Kuorum only.";
    "balancer.throttled.rate", long(1), "52428800",
        "The throttle for replicas that the balancer moves, in bytes per second. It limits both what a broker sends \
         and what it fetches. The `replication.throttled.rate` settings take precedence if they are set. Kuorum only.";

    "leader.replication.throttled.rate", long(0), LONG_MAX,
        "The bytes per second that a broker sends to out-of-sync replicas listed in \
         `leader.replication.throttled.replicas`.";
    "follower.replication.throttled.rate", long(0), LONG_MAX,
        "The bytes per second that a broker fetches for out-of-sync replicas listed in \
         `follower.replication.throttled.replicas`.";
    "replica.alter.log.dirs.io.max.bytes.per.second", long(0), LONG_MAX,
        "No effect: replicas cannot move between a broker's directories. The setting is accepted because Kafka's tools \
         clear it after a reassignment.";
};
