"""Creating, growing, describing, moving and deleting topics."""

from functools import partial

from codec import Message
from generators import logs
from generators.script import TIMEOUT_MS, Script, named

INVALID_NAMES = ("", ".", "..", "@with space", "@é", "@" + "x" * 240)


def topics(s: Script) -> None:
    s.create_topic("t0", 2)
    s.topics += ["t1", "t2"]
    actions = (
        (5, create), (2, delete), (3, create_partitions), (5, metadata), (3, describe_partitions),
        (2, elect_leaders), (2, reassign), (1, list_reassignments), (2, log_dirs),
        (1, logs.produce), (1, logs.fetch), (1, logs.list_offsets),
    )  # fmt: skip
    s.repeat(20, *((weight, partial(action, s)) for weight, action in actions))


def _name(s: Script) -> str:
    return str(s.usually("@" + s.pick(*s.topics), *INVALID_NAMES))


def _new_topic(s: Script) -> Message:
    topic = {
        "Name": _name(s),
        "NumPartitions": s.usually(s.pick(1, 2, -1), 0, -2),
        "ReplicationFactor": s.usually(s.pick(1, -1), 0, 2, -2),
    }
    if s.chance(0.25):
        indexes = s.usually([0, 1], [1], [0, 2])
        replicas = s.usually([1], [], [1, 1], [7], [-1])
        topic["Assignments"] = [{"PartitionIndex": i, "BrokerIds": replicas} for i in indexes]
        topic |= s.usually({"NumPartitions": -1, "ReplicationFactor": -1}, {})
    if s.chance(0.3):
        name = s.usually("retention.ms", "no.such.key", "")
        topic["Configs"] = [{"Name": name, "Value": s.usually("86400000", "soon", "", None)}]
    return topic


def create(s: Script) -> None:
    new = [_new_topic(s) for _ in range(s.usually(1, 0, 2, 3))]
    if len(new) == 1:
        # These collide. Kafka does not notice when they come in one request.
        new[0]["Name"] = s.usually(new[0]["Name"], "@a.b", "@a_b")
    s.add("CreateTopics", Topics=new, timeoutMs=TIMEOUT_MS, validateOnly=s.chance(0.2))


def delete(s: Script) -> None:
    if s.chance(0.6):
        names = [_name(s) for _ in range(s.usually(1, 0, 2))]
        by_name = [{"Name": name} for name in names]
        s.add("DeleteTopics", TopicNames=names, Topics=by_name, TimeoutMs=TIMEOUT_MS)
    else:
        topic = named(s.topic())
        by_id = topic | {"Name": None}
        chosen = s.usually([by_id], [topic], [by_id, by_id], [{"Name": None}])
        s.add("DeleteTopics", low=6, Topics=chosen, TimeoutMs=TIMEOUT_MS)


def create_partitions(s: Script) -> None:
    assignments = s.pick(None, None, [{"BrokerIds": s.usually([1], [], [7], [1, 1])}])
    topic = {
        "Name": _name(s),
        "Count": s.usually(s.pick(2, 3, 4), 0, -1),
        "Assignments": assignments,
    }
    s.add(
        "CreatePartitions",
        Topics=[topic] * s.usually(1, 2),
        TimeoutMs=TIMEOUT_MS,
        ValidateOnly=s.chance(0.2),
    )


def metadata(s: Script) -> None:
    options: Message = {
        "AllowAutoTopicCreation": s.chance(0.3),
        "IncludeClusterAuthorizedOperations": s.chance(0.3),
        "IncludeTopicAuthorizedOperations": s.chance(0.3),
    }
    if s.chance(0.2):
        by_id = named(s.topic()) | {"Name": s.pick(None, "")}
        s.add("Metadata", low=10, Topics=[by_id], **options)
    else:
        names = [{"Name": _name(s)} for _ in range(s.pick(1, 2))]
        s.add("Metadata", Topics=s.usually(names, [], None), **options)


def describe_partitions(s: Script) -> None:
    names = [_name(s) for _ in range(s.pick(1, 2, 3))]
    cursor = {"TopicName": s.usually(names[0], "@other"), "PartitionIndex": s.pick(0, 1, 9, -1)}
    s.add(
        "DescribeTopicPartitions",
        Topics=[{"Name": name} for name in names],
        ResponsePartitionLimit=s.usually(s.pick(2000, 1, 2), 0, -1),
        Cursor=s.pick(None, None, cursor),
    )


def elect_leaders(s: Script) -> None:
    chosen = [{"Topic": _name(s), "Partitions": s.partitions()}]
    s.add("ElectLeaders", ElectionType=s.pick(0, 1), TopicPartitions=s.usually(chosen, []))


def reassign(s: Script) -> None:
    replicas = s.pick([1], [1], None, [], [7], [1, 1], [-1])
    partitions = [{"PartitionIndex": p, "Replicas": replicas} for p in s.partitions()]
    s.add(
        "AlterPartitionReassignments",
        AllowReplicationFactorChange=s.chance(0.7),
        Topics=[{"Name": _name(s), "Partitions": partitions}],
    )


def list_reassignments(s: Script) -> None:
    chosen = [{"Name": _name(s), "PartitionIndexes": s.partitions()}]
    s.add("ListPartitionReassignments", Topics=s.pick(chosen, None))


def log_dirs(s: Script) -> None:
    topic = "@" + s.topic()
    if s.chance(0.6):
        chosen = [{"Topic": topic, "Partitions": s.partitions()}]
        s.add("DescribeLogDirs", Topics=s.usually(chosen, [], None))
    else:
        moved = [{"Name": topic, "Partitions": s.partitions()}]
        s.add("AlterReplicaLogDirs", Dirs=[{"Path": s.pick("/no/such", "no", ""), "Topics": moved}])
