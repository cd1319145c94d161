"""The requests of group members, in the classic protocol and in that of KIP-848."""

from abc import ABC, abstractmethod
from typing import Any

from codec import Message
from generators.script import Script

GROUP = "@g"
# Long enough that no timer of the coordinator fires during a sequence.
TIMEOUT_MS = 600_000


class Member(ABC):
    # The first version of OffsetCommit that it may use.
    commit_version = 0

    def __init__(self, s: Script, name: str) -> None:
        self.s, self.name = s, name
        self.instance = f"instance-{name}" if s.chance(0.3) else None
        self.topics = self.choose_topics()
        self.joined = False

    def choose_topics(self) -> list[str]:
        return ["@" + topic for topic in self.s.some(*self.s.topics)]

    def id(self) -> str:
        return str(self.s.usually(f"${self.name}.id", "made-up", ""))

    def epoch(self) -> str | int:
        own = f"${self.name}.epoch"
        epoch: str | int = self.s.usually(own, own + "-1", own + "-1", own + "+1", -1)
        return epoch

    def instance_id(self) -> str | None:
        instance: str | None = self.s.usually(self.instance, self.instance, None, "made-up")
        return instance

    def identity(self) -> Message:
        """The fields with which it commits offsets."""
        return {
            "MemberId": self.id(),
            "GenerationIdOrMemberEpoch": self.epoch(),
            "GroupInstanceId": self.instance_id(),
        }

    def act(self) -> None:
        if not self.joined and self.s.chance(0.85):
            self.join()
        else:
            self.s.repeat(1, (6, self.heartbeat), (2, self.rejoin), (2, self.leave))

    @abstractmethod
    def join(self) -> None: ...

    @abstractmethod
    def rejoin(self) -> None: ...

    @abstractmethod
    def heartbeat(self) -> None: ...

    @abstractmethod
    def leave(self) -> None: ...


class ClassicMember(Member):
    def __init__(self, s: Script, name: str, protocol_type: str = "consumer") -> None:
        super().__init__(s, name)
        self.protocol_type = protocol_type
        # In one order for all members, as Kafka breaks a tied vote by hash order.
        self.protocols = s.pick(["range"], ["range", "roundrobin"])
        self.version = s.pick(0, 1, 2, 3, 3)

    def join(self, changes: Message | None = None) -> None:
        s = self.s
        subscription = {
            "Schema": "ConsumerProtocolSubscription",
            "Version": self.version,
            "Topics": self.topics,
        }
        metadata = subscription if self.protocol_type == "consumer" else "opaque"
        body = {
            "GroupId": GROUP,
            "SessionTimeoutMs": TIMEOUT_MS,
            "RebalanceTimeoutMs": TIMEOUT_MS,
            "MemberId": f"${self.name}.id",
            "GroupInstanceId": self.instance,
            "ProtocolType": self.protocol_type,
            "Protocols": [{"Name": name, "Metadata": metadata} for name in self.protocols],
            "Reason": s.pick(None, "", "a reason"),
        }
        s.add("JoinGroup", self.name, low=5 if self.instance else 0, **body | (changes or {}))
        self.joined = True
        if s.chance(0.8):
            self.sync()

    def rejoin(self) -> None:
        s = self.s
        if s.chance(0.4):
            self.topics = self.choose_topics()
        restart = {"MemberId": ""} if self.instance else {}
        refused = s.pick(
            {"GroupId": ""},
            {"MemberId": "made-up"},
            {"SessionTimeoutMs": s.pick(-1, 0, 5999, 1_800_001)},
            {"ProtocolType": s.pick("", "other")},
            {"Protocols": s.pick([], [{"Name": "other", "Metadata": ""}])},
        )
        self.join(s.pick({}, restart, refused))

    def _request(self) -> Message:
        return {
            "GroupId": self.s.usually(GROUP, GROUP, "@unknown", ""),
            "GenerationId": self.epoch(),
            "MemberId": self.id(),
            "GroupInstanceId": self.instance_id(),
        }

    def sync(self) -> None:
        s = self.s
        assignments = [
            {
                "MemberId": f"$m{index}.id",
                "Assignment": {
                    "Schema": "ConsumerProtocolAssignment",
                    "Version": self.version,
                    "AssignedPartitions": [{"Topic": self.topics[0], "Partitions": [index]}],
                },
            }
            for index in s.usually([0, 1], [0], [])
        ]
        s.add(
            "SyncGroup",
            self.name,
            ProtocolType=s.usually(self.protocol_type, None, "other"),
            ProtocolName=s.usually("range", None, "other"),
            Assignments=assignments,
            **self._request(),
        )

    def heartbeat(self) -> None:
        sent = {step.api for step in self.s.steps}
        changed = "ConsumerGroupHeartbeat" in sent and sent & {"CreatePartitions", "DeleteTopics"}
        # Not a field of the request: `intended.md` refers to it.
        request = self._request()
        request["MixedGroupAfterTopicChange"] = bool(changed)
        self.s.add("Heartbeat", self.name, **request)
        if self.s.chance(0.3):
            self.s.pick(self.sync, self.join)()

    def leave(self) -> None:
        request = self._request()
        member = {"MemberId": request["MemberId"], "GroupInstanceId": request["GroupInstanceId"]}
        members = self.s.usually([member], [], [member, {"MemberId": "made-up"}])
        self.s.add(
            "LeaveGroup",
            self.name,
            GroupId=request["GroupId"],
            MemberId=request["MemberId"],
            Members=members,
        )
        self.joined = False


class ConsumerMember(Member):
    commit_version = 9

    def _send(self, **body: Any) -> None:
        request: Message = {
            "GroupId": GROUP,
            # The range assignor orders members by id. This one follows any that a server chooses.
            "MemberId": f"~{self.name}",
            "MemberEpoch": f"${self.name}.epoch",
        }
        self.s.add("ConsumerGroupHeartbeat", self.name, **request | body)

    def identity(self) -> Message:
        # A commit can overtake the heartbeat response that brings a new epoch.
        stale = {"GenerationIdOrMemberEpoch": f"${self.name}.previous"}
        return super().identity() | (stale if self.s.chance(0.4) else {})

    def _join_request(self) -> Message:
        return {
            "MemberEpoch": 0,
            "InstanceId": self.instance,
            "RackId": self.s.usually(None, "rack"),
            "RebalanceTimeoutMs": TIMEOUT_MS,
            "SubscribedTopicNames": self.topics,
            "ServerAssignor": self.s.usually(None, "range"),
            "TopicPartitions": [],
        }

    def join(self) -> None:
        self._send(**self._join_request())
        self.joined = True

    def rejoin(self) -> None:
        s = self.s
        if s.chance(0.5):
            topics = s.usually(self.choose_topics(), [], ["@unknown"])
            self._send(SubscribedTopicNames=topics)
            # It never joins without topics: Kafka can then assign it those of the others.
            self.topics = topics or self.topics
            return
        change = s.pick(
            {},
            {"GroupId": ""},
            {"InstanceId": ""},
            {"RackId": ""},
            {"RebalanceTimeoutMs": -1},
            {"SubscribedTopicNames": None},
            {"ServerAssignor": s.pick("", "made-up")},
            {"TopicPartitions": s.pick(None, [{"TopicId": "$t0.id", "Partitions": [0]}])},
            {"MemberEpoch": -3},
            {"MemberId": f"~{self.name}-restarted"} if self.instance else {},
        )
        self._send(**self._join_request() | change)

    def heartbeat(self) -> None:
        s = self.s
        owned = f"${self.name}.owned"
        change = s.usually({}, {"MemberId": "made-up"}, {"MemberId": ""}, {"GroupId": "@unknown"})
        self._send(MemberEpoch=self.epoch(), TopicPartitions=s.pick(owned, owned, None), **change)

    def leave(self) -> None:
        epoch = self.s.usually(-2 if self.instance else -1, -1, -2)
        self._send(MemberEpoch=epoch, InstanceId=self.instance)
        self.joined = False
