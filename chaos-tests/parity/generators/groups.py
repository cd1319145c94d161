"""Groups of either protocol and of both, their offsets, and their administration."""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import pairwise

from codec import Message
from generators.members import GROUP, TIMEOUT_MS, ClassicMember, ConsumerMember, Member
from generators.script import Script, named

EXPRESSIONS = (
    "@t.*", r"@pay[\w-.]+", "(@t0|@t1)", r"@\Qa.b\E", r"@\pL+", "(?i)@T0", "@[[:alpha:]]{1,3}",
    "@(?P<n>t)", "@t(", "@t(?=0)", r"@(t)\1", "*", "@t{1001}", "",
)  # fmt: skip


def classic_group(s: Script) -> None:
    # With three members, Kafka would choose the next leader by hash order.
    protocol_type = s.usually("consumer", "connect")
    _group(s, lambda: [ClassicMember(s, name, protocol_type) for name in ("m0", "m1")])


def consumer_group(s: Script) -> None:
    _group(s, lambda: [ConsumerMember(s, name) for name in ("m0", "m1", "m2")])
    # Apart from the group above: Kafka resolves expressions in the background.
    s.add(
        "ConsumerGroupHeartbeat",
        low=1,
        procedure="error only",
        GroupId="@by-expression",
        MemberId="member",
        RebalanceTimeoutMs=TIMEOUT_MS,
        SubscribedTopicRegex=s.pick(*EXPRESSIONS),
        TopicPartitions=[],
    )
    # One member alone gets everything, whatever its id and its assignor.
    s.add(
        "ConsumerGroupHeartbeat",
        "m3",
        GroupId="@alone",
        MemberId=s.pick("", "member"),
        RebalanceTimeoutMs=TIMEOUT_MS,
        SubscribedTopicNames=["@t0", "@t1"],
        ServerAssignor="uniform",
        TopicPartitions=[],
    )


def mixed_group(s: Script) -> None:
    _group(
        s,
        lambda: [
            ClassicMember(s, "m0"),
            *(ConsumerMember(s, n) for n in ("m1", "m2")[: s.pick(1, 2)]),
        ],
    )


def _group(s: Script, create_members: Callable[[], Sequence[Member]]) -> None:
    s.create_topic("t0", 2)
    s.create_topic("t1", 3)
    members = create_members()
    s.repeat(
        40,
        (20, lambda: s.pick(*members).act()),
        (7, lambda: commit(s, s.pick(*members))),
        (2, partial(commit, s)),
        (3, lambda: fetch_offsets(s, s.pick(None, *members))),
        (4, partial(describe, s)),
        (1, partial(list_groups, s)),
        (1, partial(delete_offsets, s)),
        (1, partial(delete_groups, s)),
        (1, partial(change_topic, s)),
    )


def offsets_without_members(s: Script) -> None:
    s.create_topic("t0", 2)
    s.create_topic("t1", 2)
    s.repeat(
        30,
        (10, partial(commit, s)),
        (8, partial(fetch_offsets, s)),
        (2, partial(describe, s)),
        (2, partial(list_groups, s)),
        (3, partial(delete_offsets, s)),
        (2, partial(delete_groups, s)),
        (3, partial(find_coordinator, s)),
        (1, partial(change_topic, s)),
    )


def change_topic(s: Script) -> None:
    if s.chance(0.5):
        s.add(
            "CreatePartitions",
            Topics=[{"Name": "@t0", "Count": 4, "Assignments": None}],
            TimeoutMs=TIMEOUT_MS,
        )
        return
    s.add("DeleteTopics", high=5, TopicNames=["@t1"], TimeoutMs=TIMEOUT_MS)
    s.topics.remove("t1")
    s.create_topic("t1", 2)


def outsider(s: Script) -> Message:
    """A client that assigns partitions itself. librdkafka sends a member id even so."""
    return {
        "MemberId": s.pick("", "", "made-up"),
        "GenerationIdOrMemberEpoch": s.usually(-1, 0, 1),
        "GroupInstanceId": s.usually(None, "made-up"),
    }


def offsets(s: Script) -> list[Message]:
    partitions = [
        {
            "PartitionIndex": partition,
            "CommittedOffset": s.usually(len(s.steps), 0, -1),
            "CommittedLeaderEpoch": s.pick(-1, 0, 5),
            "CommittedMetadata": s.pick("", None, "note"),
        }
        for partition in s.partitions()
    ]
    # Never alone: Kafka keeps a group in memory for a commit that stores nothing.
    if [partition["PartitionIndex"] for partition in partitions] == [0, 1] and s.chance(0.3):
        partitions[1]["CommittedMetadata"] = "$text.length+4097"
    return [named(s.topic()) | {"Partitions": partitions}]


def commit(s: Script, member: Member | None = None) -> None:
    identity = member.identity() if member else outsider(s)
    low = s.usually(member.commit_version, 0) if member else 0
    retention = s.usually(-1, 604_800_000)
    topics = offsets(s) if s.chance(0.97) else []
    s.add(
        "OffsetCommit", low=low, GroupId=GROUP, RetentionTimeMs=retention, Topics=topics, **identity
    )


def fetch_offsets(s: Script, member: Member | None = None) -> None:
    chosen = [named(s.topic()) | {"PartitionIndexes": s.partitions()}]
    group = {"GroupId": s.usually(GROUP, "@unknown"), "Topics": s.pick(chosen, chosen, None)}
    identity = {"MemberId": member.id(), "MemberEpoch": member.epoch()} if member else {}
    groups = [group | identity, *s.usually([], [{"GroupId": "@other", "Topics": None}])]
    commits = [step.api for step in s.steps if step.api.endswith("OffsetCommit")]
    s.add(
        "OffsetFetch",
        # Not a field of the request: `intended.md` refers to it.
        CommitAfterTransactionalCommit=("TxnOffsetCommit", "OffsetCommit") in pairwise(commits),
        Groups=groups,
        RequireStable=s.chance(0.5),
        **group,
    )


def describe(s: Script) -> None:
    names = s.usually([GROUP], [GROUP, "@unknown"], [GROUP, GROUP], [""], [])
    if s.chance(0.5):
        s.add("DescribeGroups", Groups=names, IncludeAuthorizedOperations=s.chance(0.3))
    else:
        s.add("ConsumerGroupDescribe", GroupIds=names, IncludeAuthorizedOperations=s.chance(0.3))


def list_groups(s: Script) -> None:
    states = s.some("Stable", "empty", "RECONCILING", "CompletingRebalance", "made-up", "")
    types = s.some("classic", "Consumer", "share", "made-up")
    s.add("ListGroups", StatesFilter=s.pick([], states), TypesFilter=s.pick([], types))


def delete_offsets(s: Script) -> None:
    partitions = [{"PartitionIndex": partition} for partition in s.partitions()]
    topics = [{"Name": "@" + s.topic(), "Partitions": partitions}]
    s.add("OffsetDelete", GroupId=s.usually(GROUP, "@unknown", ""), Topics=topics)


def delete_groups(s: Script) -> None:
    s.add("DeleteGroups", GroupsNames=s.usually([GROUP], ["@unknown"], [GROUP, GROUP], [""], []))


def find_coordinator(s: Script) -> None:
    keys = s.usually([GROUP], [""], [GROUP, "@other"], [GROUP, GROUP])
    s.add("FindCoordinator", KeyType=s.pick(0, 1), Key=keys[0], CoordinatorKeys=s.usually(keys, []))
