"""Describing and changing the settings of topics, groups and brokers."""

from functools import partial

from codec import Message
from generators.script import Script

TOPIC, BROKER, GROUP = 2, 4, 32
SET, DELETE, APPEND, SUBTRACT = range(4)
NUMBERS = ("-2", "-1", "0", "1", " 2000000 ", "+2000000", "1e6", "2147483648", "many", "", None)
# For each kind of resource: keys, each with a valid value followed by doubtful ones.
VALUES: dict[int, dict[str, tuple[str | None, ...]]] = {
    TOPIC: {
        "cleanup.policy": ("compact", "delete", "compact, delete", "delete,delete", "Compact", ""),
        "compression.type": ("gzip", "GZIP", "none", "uncompressed", ""),
        "compression.gzip.level": ("5", *NUMBERS),
        "delete.retention.ms": ("1000", *NUMBERS),
        "flush.messages": ("10", *NUMBERS),
        "leader.replication.throttled.replicas": ("0:1", "*", "0:1,1:1", "0", "*,0:1", ""),
        "max.compaction.lag.ms": ("5000", *NUMBERS),
        "max.message.bytes": ("5000", *NUMBERS),
        "message.timestamp.type": ("LogAppendTime", "logappendtime", ""),
        "min.cleanable.dirty.ratio": ("0.25", "1", "1.5", ".5", "1e-1", "-0.1", "half"),
        "min.compaction.lag.ms": ("9000", *NUMBERS),
        "min.insync.replicas": ("2", *NUMBERS),
        "preallocate": ("false", "FALSE", "no", ""),
        "retention.bytes": ("1000000", *NUMBERS),
        "retention.ms": ("86400000", *NUMBERS),
        "segment.bytes": ("1048576", *NUMBERS),
        "segment.ms": ("60000", *NUMBERS),
        "unclean.leader.election.enable": ("true", " True", "1"),
        "no.such.key": ("1", None),
    },
    GROUP: {
        "consumer.heartbeat.interval.ms": ("6000", "4999", "15001", *NUMBERS),
        "consumer.session.timeout.ms": ("50000", "44999", *NUMBERS),
        "errors.deadletterqueue.copy.record.enable": ("true", "TRUE", "yes"),
        "errors.deadletterqueue.topic.name": ("dlq.letters", "@t0", "__letters", "with space", ""),
        "share.auto.offset.reset": ("earliest", "Latest", "by_duration:P1D", "by_duration:-PT1H"),
        "share.delivery.count.limit": ("3", "11", *NUMBERS),
        "share.heartbeat.interval.ms": ("6000", "4999", "15001"),
        "share.isolation.level": ("read_committed", "READ_COMMITTED", ""),
        "share.partition.max.record.locks": ("100", "99", "4001"),
        "share.record.lock.duration.ms": ("1000", "999", "600001"),
        "share.session.timeout.ms": ("50000", "44999", "600001"),
        "no.such.key": ("1", None),
    },
    BROKER: {
        "log.retention.ms": ("86400000", *NUMBERS),
        "log.cleanup.policy": ("compact", "Compact"),
        "message.max.bytes": ("5000", *NUMBERS),
        "leader.replication.throttled.rate": ("1000000", *NUMBERS),
        "node.id": ("2", "1"),
        "num.partitions": ("3", "0"),
    },
}


def settings(s: Script) -> None:
    s.create_topic("t0", 1)
    actions = ((4, alter_incrementally), (2, alter), (4, describe), (1, list_resources))
    s.repeat(25, *((weight, partial(action, s)) for weight, action in actions))


def _resource(s: Script) -> Message:
    kind = s.pick(TOPIC, TOPIC, TOPIC, GROUP, BROKER)
    name = {
        TOPIC: s.usually("@t0", "@unknown", "", "@with space"),
        GROUP: s.usually("@g", ""),
        BROKER: s.usually(s.pick("1", ""), "7", "one"),
    }[kind]
    return {"ResourceType": kind, "ResourceName": name}


def _change(s: Script, api: str, operations: tuple[int, ...]) -> None:
    resource = _resource(s)
    values = VALUES[resource["ResourceType"]]
    configs: list[Message] = []
    for key in s.some(*values, most=s.pick(1, 2)):
        operation = s.pick(*operations) if operations else SET
        value = (
            s.pick(values[key][0], s.pick(*values[key])) if operation <= DELETE else values[key][0]
        )
        configs.append({"Name": key, "Value": value, "ConfigOperation": operation})
    is_default = resource == {"ResourceType": BROKER, "ResourceName": ""}
    if resource["ResourceName"] not in ("@t0", "@g", "1") and not is_default:
        # Which of two mistakes is reported does not matter.
        key = next(iter(values))
        configs = [{"Name": key, "Value": values[key][0]}]
    if is_default:
        # Kafka insists on keeping this one.
        configs = [{"Name": "min.insync.replicas", "Value": "1"}, *configs]
    # Kafka never answers an AlterConfigs that names a resource twice.
    copies = s.usually(1, 1, 2) if operations else 1
    resources = [resource | {"Configs": s.usually(configs, configs * 2)}] * copies
    # A broker's settings would affect the sequences that run beside this one.
    validate_only = resource["ResourceType"] == BROKER or s.chance(0.15)
    s.add(api, Resources=resources, ValidateOnly=validate_only)
    if not validate_only:
        keys = [config["Name"] for config in configs]
        s.add("DescribeConfigs", Resources=[resource | {"ConfigurationKeys": keys}])


def alter(s: Script) -> None:
    _change(s, "AlterConfigs", ())


def alter_incrementally(s: Script) -> None:
    _change(s, "IncrementalAlterConfigs", (*[SET] * 6, DELETE, DELETE, APPEND, SUBTRACT))


def describe(s: Script) -> None:
    resource = _resource(s)
    keys = s.some(*VALUES[resource["ResourceType"]], most=4)
    # A broker has hundreds of settings that describe Kafka's implementation.
    if resource["ResourceType"] != BROKER:
        keys = s.usually(keys, None, [])
    s.add(
        "DescribeConfigs",
        Resources=[resource | {"ConfigurationKeys": keys}],
        IncludeSynonyms=s.chance(0.5),
        IncludeDocumentation=s.chance(0.2),
    )


def list_resources(s: Script) -> None:
    s.add("ListConfigResources", ResourceTypes=s.usually(s.some(2, 4, 8, 16, 32), [], [0], [64]))
