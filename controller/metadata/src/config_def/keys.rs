//! The table of config keys. Names, types and defaults match Kafka's where Kafka has the concept.
//! Kuorum-specific keys are marked "(ours)".
//!
//! Invariant: every key is defined here, except group keys, which are in `group.rs`. Every synonym
//! of a topic key has its own entry with scope `Cluster`.

use super::{ConfigKey, KeyDefault, Kind, Scope, Synonym};

const MINUTE: i64 = 60 * 1000;
const HOUR: i64 = 60 * MINUTE;

const fn is(name: &'static str) -> Synonym {
    Synonym { name, factor: 1 }
}

const fn times(name: &'static str, factor: i64) -> Synonym {
    Synonym { name, factor }
}

const fn topic(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    synonyms: &'static [Synonym],
    doc: &'static str,
) -> ConfigKey {
    ConfigKey {
        name,
        scope: Scope::Topic,
        kind,
        default: Is(default),
        synonyms,
        only_default: None,
        doc,
    }
}

/// Restricts a key to its default, because any other value would enable an unsupported feature.
const fn only_default(key: ConfigKey, why: &'static str) -> ConfigKey {
    ConfigKey {
        only_default: Some(why),
        ..key
    }
}

const fn key(
    name: &'static str,
    scope: Scope,
    kind: Kind,
    default: KeyDefault,
    doc: &'static str,
) -> ConfigKey {
    ConfigKey {
        name,
        scope,
        kind,
        default,
        synonyms: &[],
        only_default: None,
        doc,
    }
}

const fn int(min: i64) -> Kind {
    Kind::Int { min }
}

const fn long(min: i64) -> Kind {
    Kind::Long { min }
}

use KeyDefault::{Is, Null, Required};
use Kind::{Boolean, Choice, List, ListOf, Replicas, Short, Text};
use Scope::{Broker, BrokerLive, Cluster, Controller, Process};

const COMPRESSION: Kind = Choice(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]);
const GZIP_LEVEL: Kind = Kind::Level {
    min: 1,
    max: 9,
    or: Some(-1),
};
const LZ4_LEVEL: Kind = Kind::Level {
    min: 1,
    max: 17,
    or: None,
};
const ZSTD_LEVEL: Kind = Kind::Level {
    min: -131_072,
    max: 22,
    or: None,
};
const CLEANUP: Kind = ListOf(&["compact", "delete"]);
const TIMESTAMP: Kind = Choice(&["CreateTime", "LogAppendTime"]);
const DURABILITY: Kind = Choice(&["flushed", "page.cache"]);
const SELECTOR: Kind = Choice(&["org.apache.kafka.common.replica.RackAwareReplicaSelector"]);
const RATIO: Kind = Kind::Double { min: 0.0, max: 1.0 };
const UP: Kind = Kind::Double {
    min: 0.0,
    max: f64::INFINITY,
};
const NOT_TIERED: &str = "there is no tiered storage here";
const NO_TIERS: &str = "Only the default is taken: there is no tiered storage.";
const TIERS_UNUSED: &str = "No effect: there is no tiered storage.";
const NOT_UNPACKED: &str = "the decompressed size of single records is not limited here";
const UNPACKED: &str =
    "Only the default is taken: the decompressed size of single records is not limited.";
const CLEANER: &str = "No effect: one log is compacted at a time, in steps of 1 MiB.";
const AT_ONCE: &str = "No effect: partitions are assigned with the first heartbeat after a change.";
const GROUPS: &str = "No effect yet: it is for kinds of groups that are not served.";
const FOREVER: &str = "9223372036854775807";

/// All keys: topic keys first, then cluster-wide keys, then broker and controller keys.
#[rustfmt::skip] // a table reads as a table
pub static KEYS: &[ConfigKey] = &[
    topic("acks.durability", DURABILITY, "flushed", &[is("acks.durability")],
        "What an acknowledgement promises (ours): `flushed` = on the disk of every in-sync replica; `page.cache` = in its memory, which a power cut may take."),
    topic("cleanup.policy", CLEANUP, "delete", &[is("log.cleanup.policy")],
        "What becomes of old segments: `delete` deletes them, `compact` keeps the last record of each key, `compact,delete` does both."),
    topic("compression.gzip.level", GZIP_LEVEL, "-1", &[is("compression.gzip.level")],
        "How hard a leader compresses with gzip where compression.type says so; -1 is the codec's usual level."),
    topic("compression.lz4.level", LZ4_LEVEL, "9", &[is("compression.lz4.level")],
        "How hard a leader compresses with lz4 where compression.type says so."),
    topic("compression.type", COMPRESSION, "producer", &[is("compression.type")],
        "How batches are kept: `producer` keeps them as they come, every other value has the leader compress them anew."),
    topic("compression.zstd.level", ZSTD_LEVEL, "3", &[is("compression.zstd.level")],
        "How hard a leader compresses with zstd where compression.type says so."),
    topic("delete.retention.ms", long(0), "86400000", &[is("log.cleaner.delete.retention.ms")],
        "How long a tombstone stays after its key was compacted, so that every reader hears of it."),
    topic("errors.deadletterqueue.group.enable", Boolean, "false", &[],
        "No effect yet: there are no share groups."),
    topic("file.delete.delay.ms", long(0), "60000", &[is("log.segment.delete.delay.ms")],
        "No effect: a deleted segment's name goes at once, and its space within seconds."),
    topic("flush.messages", long(1), FOREVER, &[is("log.flush.interval.messages")],
        "After how many records a flush is forced, beyond those that acknowledgements need."),
    topic("flush.ms", long(0), FOREVER, &[is("log.flush.interval.ms")],
        "After how long a flush is forced, beyond those that acknowledgements need."),
    topic("follower.replication.throttled.replicas", Replicas, "", &[],
        "Replicas whose fetching is throttled: partition:broker, or *."),
    topic("index.interval.bytes", int(0), "4096", &[is("log.index.interval.bytes")],
        "How many bytes of log lie between two entries of the offset index."),
    topic("leader.replication.throttled.replicas", Replicas, "", &[],
        "Replicas whose serving of followers is throttled: partition:broker, or *."),
    only_default(topic("local.retention.bytes", long(-2), "-2", &[is("log.local.retention.bytes")], NO_TIERS), NOT_TIERED),
    only_default(topic("local.retention.ms", long(-2), "-2", &[is("log.local.retention.ms")], NO_TIERS), NOT_TIERED),
    topic("max.compaction.lag.ms", long(1), FOREVER, &[is("log.cleaner.max.compaction.lag.ms")],
        "A log whose oldest record that was never compacted is older than this is compacted, however little is new."),
    only_default(topic("max.decompressed.message.bytes", int(1), "2147483639", &[is("max.decompressed.message.bytes")], UNPACKED), NOT_UNPACKED),
    topic("max.message.bytes", int(0), "1048588", &[is("message.max.bytes")],
        "The largest batch that is accepted."),
    topic("message.timestamp.after.max.ms", long(0), "3600000", &[is("log.message.timestamp.after.max.ms")],
        "How far in the future a record's timestamp may lie."),
    topic("message.timestamp.before.max.ms", long(0), FOREVER, &[is("log.message.timestamp.before.max.ms")],
        "How far in the past a record's timestamp may lie."),
    topic("message.timestamp.type", TIMESTAMP, "CreateTime", &[is("log.message.timestamp.type")],
        "Whether a record's timestamp is the producer's or the moment of the append."),
    topic("min.cleanable.dirty.ratio", RATIO, "0.5", &[is("log.cleaner.min.cleanable.ratio")],
        "The part of a log that must be new before it is compacted."),
    topic("min.compaction.lag.ms", long(0), "0", &[is("log.cleaner.min.compaction.lag.ms")],
        "How long a record stays at least."),
    topic("min.insync.replicas", int(1), "1", &[is("min.insync.replicas")],
        "Replicas that must have a record, the leader's among them, before acks=all succeeds and anybody may read it."),
    topic("preallocate", Boolean, "false", &[is("log.preallocate")],
        "No effect: space is reserved ahead in steps."),
    only_default(topic("remote.copy.lag.bytes", long(-1), "-1", &[is("log.remote.copy.lag.bytes")], NO_TIERS), NOT_TIERED),
    only_default(topic("remote.copy.lag.ms", long(-1), "0", &[is("log.remote.copy.lag.ms")], NO_TIERS), NOT_TIERED),
    only_default(topic("remote.log.copy.disable", Boolean, "false", &[], NO_TIERS), NOT_TIERED),
    only_default(topic("remote.log.delete.on.disable", Boolean, "false", &[], NO_TIERS), NOT_TIERED),
    only_default(topic("remote.storage.enable", Boolean, "false", &[], NO_TIERS), NOT_TIERED),
    topic("retention.bytes", long(i64::MIN), "-1", &[is("log.retention.bytes")],
        "How large a partition may grow before old segments are deleted; -1 for no limit."),
    topic("retention.ms", long(-1), "604800000",
        &[is("log.retention.ms"), times("log.retention.minutes", MINUTE), times("log.retention.hours", HOUR)],
        "How long records are kept; -1 for ever."),
    topic("salvage.enable", Boolean, "true", &[is("salvage.enable")],
        "Whether what an unclean election makes a replica cut off is set aside first, to be looked at and replayed (ours)."),
    topic("salvage.retention.bytes", long(-1), "-1", &[is("salvage.retention.bytes")],
        "How much is kept set aside of each partition on one broker; the oldest goes first; -1 for no limit (ours)."),
    topic("salvage.retention.ms", long(-1), "604800000", &[is("salvage.retention.ms")],
        "How long a salvage item is kept; -1 for ever (ours)."),
    topic("segment.bytes", int(14), "1073741824", &[is("log.segment.bytes")],
        "The size at which a new segment is begun."),
    topic("segment.index.bytes", int(4), "10485760", &[is("log.index.size.max.bytes")],
        "The largest size of an index file."),
    topic("segment.jitter.ms", long(0), "0", &[is("log.roll.jitter.ms"), times("log.roll.jitter.hours", HOUR)],
        "No effect: segments are begun by size and age alone."),
    topic("segment.ms", long(1), "604800000", &[is("log.roll.ms"), times("log.roll.hours", HOUR)],
        "The age at which a new segment is begun."),
    topic("unclean.leader.election.enable", Boolean, "false", &[is("unclean.leader.election.enable")],
        "Whether a replica that is not in sync may lead when no other is left, at the price of records."),

    // Cluster-wide keys: topic defaults and the settings that controller decisions depend on.
    key("acks.durability", Cluster, DURABILITY, Is("flushed"), "Default of the topic key (ours)."),
    key("log.cleanup.policy", Cluster, CLEANUP, Is("delete"), "Default of the topic key cleanup.policy."),
    key("compression.gzip.level", Cluster, GZIP_LEVEL, Is("-1"), "Default of the topic key."),
    key("compression.lz4.level", Cluster, LZ4_LEVEL, Is("9"), "Default of the topic key."),
    key("compression.zstd.level", Cluster, ZSTD_LEVEL, Is("3"), "Default of the topic key."),
    key("compression.type", Cluster, COMPRESSION, Is("producer"), "Default of the topic key."),
    key("log.cleaner.delete.retention.ms", Cluster, long(0), Is("86400000"), "Default of the topic key delete.retention.ms."),
    key("log.segment.delete.delay.ms", Cluster, long(0), Is("60000"), "Default of the topic key file.delete.delay.ms."),
    key("log.flush.interval.messages", Cluster, long(1), Is(FOREVER), "Default of the topic key flush.messages."),
    key("log.flush.interval.ms", Cluster, long(0), Null, "Default of the topic key flush.ms."),
    key("log.index.interval.bytes", Cluster, int(0), Is("4096"), "Default of the topic key index.interval.bytes."),
    key("log.cleaner.max.compaction.lag.ms", Cluster, long(1), Is(FOREVER), "Default of the topic key max.compaction.lag.ms."),
    only_default(key("max.decompressed.message.bytes", Cluster, int(1), Is("2147483639"), UNPACKED), NOT_UNPACKED),
    key("message.max.bytes", Cluster, int(0), Is("1048588"), "Default of the topic key max.message.bytes."),
    only_default(key("log.local.retention.bytes", Cluster, long(-2), Is("-2"), NO_TIERS), NOT_TIERED),
    only_default(key("log.local.retention.ms", Cluster, long(-2), Is("-2"), NO_TIERS), NOT_TIERED),
    key("log.message.timestamp.after.max.ms", Cluster, long(0), Is("3600000"), "Default of the topic key message.timestamp.after.max.ms."),
    key("log.message.timestamp.before.max.ms", Cluster, long(0), Is(FOREVER), "Default of the topic key message.timestamp.before.max.ms."),
    key("log.message.timestamp.type", Cluster, TIMESTAMP, Is("CreateTime"), "Default of the topic key message.timestamp.type."),
    key("log.cleaner.min.cleanable.ratio", Cluster, RATIO, Is("0.5"), "Default of the topic key min.cleanable.dirty.ratio."),
    key("log.cleaner.min.compaction.lag.ms", Cluster, long(0), Is("0"), "Default of the topic key min.compaction.lag.ms."),
    key("min.insync.replicas", Cluster, int(1), Is("1"), "Default of the topic key."),
    key("log.preallocate", Cluster, Boolean, Is("false"), "Default of the topic key preallocate."),
    only_default(key("log.remote.copy.lag.bytes", Cluster, long(-1), Is("-1"), NO_TIERS), NOT_TIERED),
    only_default(key("log.remote.copy.lag.ms", Cluster, long(-1), Is("0"), NO_TIERS), NOT_TIERED),
    key("log.retention.bytes", Cluster, long(i64::MIN), Is("-1"), "Default of the topic key retention.bytes."),
    key("log.retention.ms", Cluster, long(i64::MIN), Null, "Default of the topic key retention.ms; before log.retention.minutes and .hours."),
    key("log.retention.minutes", Cluster, int(-1), Null, "The same in minutes; before log.retention.hours."),
    key("log.retention.hours", Cluster, int(-1), Is("168"), "The same in hours."),
    key("log.segment.bytes", Cluster, int(14), Is("1073741824"), "Default of the topic key segment.bytes."),
    key("log.index.size.max.bytes", Cluster, int(4), Is("10485760"), "Default of the topic key segment.index.bytes."),
    key("log.roll.jitter.ms", Cluster, long(0), Null, "Default of the topic key segment.jitter.ms; before log.roll.jitter.hours."),
    key("log.roll.jitter.hours", Cluster, int(0), Is("0"), "The same in hours."),
    key("log.roll.ms", Cluster, long(1), Null, "Default of the topic key segment.ms; before log.roll.hours."),
    key("log.roll.hours", Cluster, int(1), Is("168"), "The same in hours."),
    key("salvage.enable", Cluster, Boolean, Is("true"), "Default of the topic key (ours)."),
    key("salvage.retention.bytes", Cluster, long(-1), Is("-1"), "Default of the topic key (ours)."),
    key("salvage.retention.ms", Cluster, long(-1), Is("604800000"), "Default of the topic key (ours)."),
    key("unclean.leader.election.enable", Cluster, Boolean, Is("false"), "Default of the topic key. Decide it per topic, never here."),
    key("num.partitions", Cluster, int(1), Is("1"), "Partitions of a topic that does not say."),
    key("default.replication.factor", Cluster, int(1), Is("1"), "Replicas of a topic that does not say."),
    key("delete.topic.enable", Cluster, Boolean, Is("true"), "Whether topics can be deleted."),
    key("offsets.topic.num.partitions", Cluster, int(1), Is("50"), "Partitions that __consumer_offsets is made with. It cannot get more later."),
    key("offsets.topic.replication.factor", Cluster, Short { min: 1 }, Is("3"), "Replicas of __consumer_offsets."),
    key("offsets.topic.segment.bytes", Cluster, int(14), Is("104857600"), "Segment size of __consumer_offsets."),
    key("transaction.state.log.num.partitions", Cluster, int(1), Is("50"), "Partitions that __transaction_state is made with. It cannot get more later."),
    key("transaction.state.log.replication.factor", Cluster, Short { min: 1 }, Is("3"), "Replicas of __transaction_state."),
    key("transaction.state.log.min.isr", Cluster, int(1), Is("2"), "min.insync.replicas of __transaction_state."),
    key("transaction.state.log.segment.bytes", Cluster, int(14), Is("104857600"), "Segment size of __transaction_state."),

    // Replication throttles, set for all brokers or per broker.
    key("leader.replication.throttled.rate", Cluster, long(0), Is(FOREVER), "Bytes a second at which a broker serves the replicas in leader.replication.throttled.replicas that are not in sync."),
    key("follower.replication.throttled.rate", Cluster, long(0), Is(FOREVER), "Bytes a second at which a broker fetches the replicas in follower.replication.throttled.replicas that are not in sync."),
    key("replica.alter.log.dirs.io.max.bytes.per.second", Cluster, long(0), Is(FOREVER), "No effect: replicas do not move between a broker's directories. Kafka's tools clear it after every move."),

    // Both roles.
    key("node.id", Process, int(0), Required, "This process's number in its role."),
    key("controller.quorum.voters", Process, List, Required, "The controllers, as id@host:port of their controller.listener."),
    key("broker.session.timeout.ms", Process, int(1), Null, "A broker that has not been heard from for so long is fenced. If not set: three of that broker's heartbeat intervals, and at least 2000; just after a change of the active controller, 9000. The active controller's file decides."),
    key("broker.heartbeat.interval.ms", Process, int(1), Is("500"), "How often a broker tells the active controller that it lives."),
    key("log.format", Process, Choice(&["text", "json"]), Is("text"), "The form of log lines (ours)."),

    // Static broker keys.
    key("log.dirs", Broker, List, Required, "The directories in which partitions are kept."),
    key("listeners", Broker, List, Required, "Where to listen: CLIENT://host:port for clients, INTERNAL://host:port for brokers."),
    key("advertised.listeners", Broker, List, Null, "The addresses told to others; those of listeners if not given."),
    key("http.listener", Broker, Text, Required, "host:port of /livez, /readyz and /metrics (ours)."),
    key("broker.rack", Broker, Text, Null, "The rack this broker stands in: replicas are spread over racks."),
    key("auto.create.topics.enable", Broker, Boolean, Is("true"), "Whether asking for a topic that does not exist creates it."),
    key("replica.selector.class", Broker, SELECTOR, Null, "With the rack-aware selector, a consumer that sets client.rack reads from an in-sync replica in its rack. Set it on all brokers."),
    key("replica.lag.time.max.ms", Broker, long(1), Is("30000"), "A follower that has not caught up for so long leaves the in-sync set."),
    key("replica.fetch.min.bytes", Broker, int(0), Is("1"), "How little a follower's fetch waits for."),
    key("replica.fetch.max.bytes", Broker, int(0), Is("1048576"), "How much a follower asks for per partition; one batch comes even if larger."),
    key("replica.fetch.response.max.bytes", Broker, int(0), Is("10485760"), "How much a follower asks for per fetch."),
    key("replica.fetch.wait.max.ms", Broker, int(0), Is("500"), "How long a follower's fetch waits for new records."),
    key("replica.fetch.backoff.ms", Broker, int(0), Is("1000"), "The longest a follower waits after a failed fetch; after the first it waits 20 ms."),
    key("replica.socket.timeout.ms", Broker, int(1), Is("30000"), "No effect: an answer may take five seconds longer than the leader may park the fetch."),
    key("replica.high.watermark.checkpoint.interval.ms", Broker, long(1), Is("5000"), "How often high watermarks are written down, and recovery points and log starts with them."),
    key("fetch.max.bytes", Broker, int(1024), Is("57671680"), "The most that one fetch returns."),
    key("fetch.memory.max.bytes", Broker, long(0), Is("134217728"), "The memory for all fetch responses that consumers have not read yet. As it runs out, responses shrink, down to one batch (ours)."),
    key("max.incremental.fetch.session.cache.slots", Broker, int(0), Is("1000"), "How many fetch sessions are kept."),
    key("socket.request.max.bytes", Broker, int(1), Is("104857600"), "The largest request."),
    key("max.connections", Broker, int(0), Is("2147483647"), "How many connections each listener has open at once at most; never more than a quarter of the files that the process may open."),
    key("connections.max.idle.ms", Broker, long(1), Is("600000"), "After how long an idle connection is closed."),
    key("controlled.shutdown.enable", Broker, Boolean, Is("true"), "Whether leadership is handed over before the broker stops."),
    key("controlled.shutdown.timeout.ms", Broker, long(0), Is("25000"), "How long handing over may take (ours)."),
    key("log.retention.check.interval.ms", Broker, long(1), Is("300000"), "How often retention is enforced."),
    key("log.flush.scheduler.interval.ms", Broker, long(1), Is(FOREVER), "No effect: flush.ms is looked at ten times a second."),
    key("log.flush.offset.checkpoint.interval.ms", Broker, int(0), Is("60000"), "No effect: recovery points are written with the high watermarks."),
    key("log.flush.start.offset.checkpoint.interval.ms", Broker, int(0), Is("60000"), "No effect: log starts are written with the high watermarks."),
    key("salvage.max.bytes", Broker, long(0), Is("10737418240"), "How much this broker keeps set aside in all; the oldest goes first (ours)."),
    key("salvage.copy.max.ms", Broker, long(0), Is("2000"), "How long a cut waits for the copying of what it cuts; what was copied by then is kept (ours)."),
    key("group.initial.rebalance.delay.ms", Broker, int(0), Is("3000"), "How long an empty group waits for more members before it begins."),
    key("group.min.session.timeout.ms", Broker, int(1), Is("6000"), "The shortest session timeout that a member may ask for."),
    key("group.max.session.timeout.ms", Broker, int(1), Is("1800000"), "The longest session timeout that a member may ask for."),
    key("group.max.size", Broker, int(1), Is("2147483647"), "How many members a consumer group may have."),
    key("group.coordinator.rebalance.protocols", Broker, ListOf(&["classic", "consumer"]), Is("classic,consumer"), "The protocols that groups may speak. Without `consumer`, members of KIP-848 are refused; the classic one is always there."),
    key("group.consumer.session.timeout.ms", Broker, int(1), Is("45000"), "After how long a member of KIP-848 that was not heard of is removed."),
    key("group.consumer.min.session.timeout.ms", Broker, int(1), Is("45000"), "The shortest value of group.consumer.session.timeout.ms."),
    key("group.consumer.max.session.timeout.ms", Broker, int(1), Is("60000"), "The longest value of group.consumer.session.timeout.ms."),
    key("group.consumer.heartbeat.interval.ms", Broker, int(1), Is("5000"), "How often members of KIP-848 are to be heard of."),
    key("group.consumer.min.heartbeat.interval.ms", Broker, int(1), Is("5000"), "The shortest value of group.consumer.heartbeat.interval.ms."),
    key("group.consumer.max.heartbeat.interval.ms", Broker, int(1), Is("15000"), "The longest value of group.consumer.heartbeat.interval.ms."),
    key("group.consumer.max.size", Broker, int(1), Is("2147483647"), "How many members a group of KIP-848 may have."),
    key("group.consumer.assignors", Broker, ListOf(&["uniform", "range"]), Is("uniform,range"), "The assignors that members of KIP-848 may wish for; the first is for those that do not say."),
    key("group.consumer.migration.policy", Broker, Choice(&["bidirectional", "upgrade", "downgrade", "disabled"]), Is("bidirectional"), "Whether a group with members may move from the classic protocol to KIP-848 (upgrade), back (downgrade), or both. An empty group always may."),
    key("offset.metadata.max.bytes", Broker, int(0), Is("4096"), "How long the note beside a committed offset may be."),
    key("offsets.retention.minutes", Broker, int(1), Is("10080"), "How long offsets outlive the last member of their group."),
    key("offsets.retention.check.interval.ms", Broker, long(1), Is("600000"), "How often it is looked for offsets that have expired."),
    key("transaction.max.timeout.ms", Broker, int(1), Is("900000"), "The longest timeout that a producer may ask for: after that its open transaction is aborted."),
    key("transaction.abort.timed.out.transaction.cleanup.interval.ms", Broker, int(1), Is("10000"), "How often it is looked for transactions that were not ended in time."),
    key("transactional.id.expiration.ms", Broker, int(1), Is("604800000"), "How long a transactional id is remembered after its last transaction."),
    key("transaction.remove.expired.transaction.cleanup.interval.ms", Broker, int(1), Is("3600000"), "How often it is looked for transactional ids that have expired."),

    // Dynamic broker keys. Keys that are dynamic in Kafka but have no equivalent here are accepted
    // and ignored.
    key("producer.id.expiration.ms", BrokerLive, int(1), Is("86400000"), "How long an idempotent producer is remembered after its last batch. One with an open transaction is not forgotten."),
    key("background.threads", BrokerLive, int(1), Is("10"), "No effect: there are as many threads as processors, and they do everything."),
    key("num.io.threads", BrokerLive, int(1), Is("8"), "No effect: there are as many threads as processors, and they do everything."),
    key("num.network.threads", BrokerLive, int(1), Is("3"), "No effect: there are as many threads as processors, and they do everything."),
    key("num.replica.fetchers", BrokerLive, int(1), Is("1"), "No effect: one fetcher for each leader carries all its partitions, without one waiting for the other."),
    key("num.recovery.threads.per.data.dir", BrokerLive, int(1), Is("2"), "No effect: eight logs are opened at a time."),
    key("transaction.partition.verification.enable", BrokerLive, Boolean, Is("true"), "Whether a leader asks the coordinator before a transaction of an older client begins to write to a partition. Without that a late batch may leave a transaction open for good."),
    key("max.connection.creation.rate", BrokerLive, int(0), Is("2147483647"), "No effect: how fast connections come is not limited."),
    key("max.connections.per.ip", BrokerLive, int(0), Is("2147483647"), "No effect: connections are counted for each listener, see max.connections."),
    key("max.connections.per.ip.overrides", BrokerLive, Text, Is(""), "No effect: connections are counted for each listener, see max.connections."),
    key("metric.reporters", BrokerLive, List, Is(""), "No effect: http.listener tells the metrics."),
    key("config.providers", BrokerLive, List, Is(""), "No effect: every value is taken as it is written."),
    only_default(key("cordoned.log.dirs", BrokerLive, List, Is(""), "Only the default is taken: no directory can be closed to new replicas."), "no directory can be closed to new replicas here"),
    key("log.cleaner.backoff.ms", BrokerLive, long(0), Is("15000"), "How often it is looked for logs to compact."),
    key("log.cleaner.dedupe.buffer.size", BrokerLive, long(0), Is("134217728"), "How much memory the keys of a log may take while it is compacted; if they do not fit, it takes more rounds."),
    key("log.cleaner.io.buffer.load.factor", BrokerLive, UP, Is("0.9"), CLEANER),
    key("log.cleaner.io.buffer.size", BrokerLive, int(0), Is("524288"), CLEANER),
    key("log.cleaner.io.max.bytes.per.second", BrokerLive, UP, Is("1.7976931348623157e308"), "How fast compaction reads."),
    key("log.cleaner.threads", BrokerLive, int(0), Is("1"), CLEANER),
    key("follower.fetch.last.tiered.offset.enable", BrokerLive, Boolean, Is("false"), TIERS_UNUSED),
    key("remote.fetch.max.wait.ms", BrokerLive, int(1), Is("500"), TIERS_UNUSED),
    key("remote.list.offsets.request.timeout.ms", BrokerLive, long(1), Is("30000"), TIERS_UNUSED),
    key("remote.log.index.file.cache.total.size.bytes", BrokerLive, long(1), Is("1073741824"), TIERS_UNUSED),
    key("remote.log.manager.copier.thread.pool.size", BrokerLive, int(1), Is("10"), TIERS_UNUSED),
    key("remote.log.manager.copy.max.bytes.per.second", BrokerLive, long(1), Is(FOREVER), TIERS_UNUSED),
    key("remote.log.manager.expiration.thread.pool.size", BrokerLive, int(1), Is("10"), TIERS_UNUSED),
    key("remote.log.manager.fetch.max.bytes.per.second", BrokerLive, long(1), Is(FOREVER), TIERS_UNUSED),
    key("remote.log.manager.follower.thread.pool.size", BrokerLive, int(1), Is("2"), TIERS_UNUSED),
    key("remote.log.reader.threads", BrokerLive, int(1), Is("10"), TIERS_UNUSED),
    key("errors.deadletterqueue.auto.create.topics.enable", BrokerLive, Boolean, Is("false"), GROUPS),
    key("errors.deadletterqueue.topic.name.prefix", BrokerLive, Text, Is("dlq."), GROUPS),
    key("group.consumer.assignment.interval.ms", BrokerLive, int(0), Is("1000"), AT_ONCE),
    key("group.consumer.assignor.offload.enable", BrokerLive, Boolean, Is("true"), AT_ONCE),
    key("group.coordinator.cached.buffer.max.bytes", BrokerLive, int(524_288), Is("1048588"), "No effect: buffers are not kept."),
    key("group.share.assignment.interval.ms", BrokerLive, int(0), Is("1000"), GROUPS),
    key("group.share.assignor.offload.enable", BrokerLive, Boolean, Is("true"), GROUPS),
    key("group.streams.assignment.interval.ms", BrokerLive, int(0), Is("1000"), GROUPS),
    key("group.streams.assignor.offload.enable", BrokerLive, Boolean, Is("true"), GROUPS),
    key("share.coordinator.cached.buffer.max.bytes", BrokerLive, int(524_288), Is("1048588"), GROUPS),

    // Controller keys.
    key("controller.listener", Controller, Text, Required, "host:port at which controllers and brokers reach this controller (ours)."),
    key("admin.listener", Controller, Text, Required, "host:port of the HTTP admin API (ours)."),
    key("admin.allow.unauthenticated", Controller, Boolean, Is("false"), "Whether the admin API may listen beyond loopback without authentication (ours)."),
    key("metadata.log.dir", Controller, Text, Required, "The directory of the metadata log, its vote and its snapshots."),
    key("broker.disconnect.grace.ms", Controller, int(0), Is("250"), "A broker whose session stream broke without a goodbye is fenced after so long, and after 50 ms at most if its address refuses connections (ours)."),
    key("quorum.heartbeat.interval.ms", Controller, int(1), Is("100"), "How often the leader of the quorum is heard (ours)."),
    key("quorum.election.timeout.min.ms", Controller, int(1), Is("250"), "The shortest wait before a controller stands for election again (ours)."),
    key("quorum.election.timeout.max.ms", Controller, int(1), Is("500"), "The longest such wait, and how long the quorum trusts a silent leader (ours)."),
    key("quorum.install.snapshot.timeout.ms", Controller, int(1), Is("5000"), "How long sending one piece of a snapshot may take (ours)."),
    key("metadata.log.max.records.between.snapshots", Controller, long(1), Is("10000"), "After how many entries a snapshot is written (ours)."),
    key("metadata.log.kept.after.snapshot", Controller, long(0), Is("5000"), "How many entries stay in the log below a snapshot, for those a little behind (ours)."),
    key("metadata.events.max.count", Controller, long(1), Is("20000"), "How many events are kept, the newest ones; at most 16 MiB of them (ours)."),
    key("auto.leader.rebalance.enable", Controller, Boolean, Is("true"), "Whether leadership goes back to preferred leaders by itself."),
    key("leader.imbalance.check.interval.seconds", Controller, long(1), Is("300"), "How often that is looked at."),
];

/// Returns the definitions of all topic keys.
pub fn topic_keys() -> impl Iterator<Item = &'static ConfigKey> {
    KEYS.iter().filter(|key| key.scope == Scope::Topic)
}

/// Returns the keys that DescribeConfigs lists for a broker.
pub fn broker_keys() -> impl Iterator<Item = &'static ConfigKey> {
    KEYS.iter()
        .filter(|key| matches!(key.scope, Cluster | Broker | BrokerLive | Process))
}
