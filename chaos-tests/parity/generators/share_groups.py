"""The members of share groups, their administration, and the APIs that store their state."""

from functools import partial
from typing import Any

from codec import Message
from generators import groups, logs
from generators.members import GROUP, ClassicMember, ConsumerMember
from generators.script import Script

STATE_APIS = (
    "InitializeShareGroupState", "ReadShareGroupState", "WriteShareGroupState",
    "DeleteShareGroupState", "ReadShareGroupStateSummary",
)  # fmt: skip
AVAILABLE = 0


class ShareMember:
    def __init__(self, s: Script, name: str, procedure: str = "", group: str = GROUP) -> None:
        self.s, self.name, self.procedure, self.group = s, name, procedure, group
        self.joined = False

    def send(self, **body: Any) -> None:
        request: Message = {
            "GroupId": self.group,
            "MemberId": f"~{self.name}",
            "MemberEpoch": f"${self.name}.epoch",
        }
        self.s.add("ShareGroupHeartbeat", self.name, procedure=self.procedure, **request | body)

    def join(self, topics: list[str], **body: Any) -> None:
        self.send(**{"MemberEpoch": 0, "SubscribedTopicNames": topics} | body)
        self.joined = True

    def leave(self) -> None:
        self.send(MemberEpoch=-1)
        self.joined = False

    def act(self) -> None:
        s = self.s
        topics = s.usually(["@" + topic for topic in s.some(*s.topics)], ["@unknown"], [])
        if not self.joined and s.chance(0.85):
            self.join(topics, RackId=s.usually(None, "rack"))
            return
        mistake = s.pick(
            {"GroupId": s.pick("", " ", "@unknown")},
            {"MemberId": s.pick("", "made-up", "$text.length+37")},
            {"MemberId": "made-up", "MemberEpoch": -1},
            {"MemberEpoch": s.pick(0, -2)},
            {"MemberEpoch": f"${self.name}." + s.pick("previous", "epoch-1", "epoch+1")},
            {"RackId": s.pick("", "other")},
        )
        s.repeat(
            1,
            (6, self.send),
            (3, partial(self.send, **mistake)),
            (2, partial(self.send, SubscribedTopicNames=topics)),
            (1, partial(self.join, topics)),
            (3, self.leave),
        )


def members(s: Script) -> None:
    s.create_topic("t0", 2)
    s.create_topic("t1", 3)
    logs.write(s, "t0", 0, [{"Records": [["k", "v", 0]] * 3}])
    names, procedure = s.pick((["m0"], ""), (["m0", "m1", "m2"], "any assignment"))
    group = [ShareMember(s, name, procedure) for name in names]
    s.repeat(
        40,
        (20, lambda: s.pick(*group).act()),
        (4, partial(describe, s, procedure)),
        (5, partial(describe_offsets, s)),
        (3, partial(alter_offsets, s)),
        (2, partial(delete_offsets, s)),
        (2, partial(groups.list_groups, s)),
        (1, partial(groups.delete_groups, s)),
        (1, partial(groups.change_topic, s)),
    )


def other_types(s: Script) -> None:
    """Share consumers and other consumers use one group id."""
    s.create_topic("t0", 2)
    member, other = ShareMember(s, "m1"), s.pick(ClassicMember, ConsumerMember)(s, "m0")
    actions = (
        describe, describe_offsets, alter_offsets, delete_offsets, groups.describe, groups.commit,
        groups.fetch_offsets, groups.delete_offsets, groups.delete_groups, groups.list_groups,
    )  # fmt: skip
    s.repeat(30, (5, member.act), (3, other.act), *((1, partial(action, s)) for action in actions))


def _group(s: Script) -> str:
    return str(s.usually(GROUP, "@unknown", ""))


def _topics(s: Script) -> list[str]:
    return ["@" + topic for topic in s.usually([s.topic()], [], [*s.topics, "unknown"])]


def describe(s: Script, procedure: str = "") -> None:
    s.add(
        "ShareGroupDescribe",
        procedure=procedure,
        GroupIds=s.usually([GROUP], [GROUP, "@unknown"], [GROUP, GROUP], [""], []),
        IncludeAuthorizedOperations=s.chance(0.3),
    )


def describe_offsets(s: Script) -> None:
    topics = [{"TopicName": topic, "Partitions": s.partitions()} for topic in _topics(s)]
    query = {"GroupId": _group(s), "Topics": s.pick(topics, None)}
    other = {"GroupId": "@other", "Topics": None}
    s.add("DescribeShareGroupOffsets", Groups=s.usually([query], [query, other], []))


def alter_offsets(s: Script) -> None:
    # Kafka would store a negative partition in the group, and never initialize the topic's last.
    partitions = [
        {"PartitionIndex": partition, "StartOffset": s.usually(s.pick(0, 0, 2), -1, 1000)}
        for partition in s.usually(s.some(0, 1), [0, 9])
    ]
    # Always with a topic that exists: Kafka keeps a group only in memory if nothing is stored.
    names = dict.fromkeys([*_topics(s), "@t0"])
    topics = [{"TopicName": name, "Partitions": partitions} for name in names]
    s.add("AlterShareGroupOffsets", GroupId=_group(s), Topics=topics)


def delete_offsets(s: Script) -> None:
    topics = [{"TopicName": topic} for topic in _topics(s)]
    s.add("DeleteShareGroupOffsets", GroupId=_group(s), Topics=topics)


def stored_state(s: Script) -> None:
    """What brokers ask of the share coordinator."""
    s.create_topic("t0", 2)
    weights = (3, 4, 5, 1, 3)
    actions = zip(weights, (partial(_state_request, s, api) for api in STATE_APIS), strict=True)
    s.repeat(30, (2, partial(_find_coordinator, s)), *actions)


def _state_request(s: Script, api: str) -> None:
    # The epochs and the start offset mostly rise, as a broker's do.
    epoch, start = len(s.steps) // 8, len(s.steps) // 4
    first = start + s.pick(0, 1, 4)
    span = {"FirstOffset": first, "LastOffset": first + s.pick(0, 2, 5)}
    state = {
        "StateEpoch": s.usually(epoch, 0) if api.startswith("Initialize") else epoch,
        "LeaderEpoch": s.usually(epoch, 0),
        "StartOffset": s.usually(start, -1),
        "DeliveryCompleteCount": 0,
        "StateBatches": [span | {"DeliveryState": AVAILABLE, "DeliveryCount": epoch + 1}],
    }
    partitions = [state | {"Partition": partition} for partition in s.partitions()]
    topics = [{"TopicId": f"${s.topic()}.id", "Partitions": s.usually(partitions, [])}]
    s.add(api, GroupId=_group(s), Topics=topics)


def _find_coordinator(s: Script) -> None:
    topic_id = "AAAAAAAAAAAAAAAAAAAAAg"
    key = s.pick(f"@g:{topic_id}:0", f"@a:b:{topic_id}:0", f"@g:{topic_id}:x", "@g:x:0", "@g", "")
    s.add("FindCoordinator", low=s.usually(6, 1), KeyType=2, Key=key, CoordinatorKeys=[key])
