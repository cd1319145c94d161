"""What a share consumer remembers: its session's epoch, and the records that it holds."""

from collections import defaultdict
from collections.abc import Iterator
from uuid import UUID

import batches
from codec import Message

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
APIS = ("ShareFetch", "ShareAcknowledge")
Key = tuple[UUID, int]


def partitions(topics: list[Message]) -> Iterator[tuple[Key, Message]]:
    for topic in topics:
        for partition in topic["Partitions"]:
            yield (topic["TopicId"], partition["PartitionIndex"]), partition


def acquired(partition: Message) -> Iterator[tuple[int, Message | None]]:
    """Each acquired offset of a response, with its record unless it is a marker or a gap."""
    records = {
        record["Offset"]: record
        for batch in batches.decode(partition.get("Records") or b"")
        if not batch["Attributes"] & batches.CONTROL
        for record in batch["Records"]
    }
    for span in partition.get("AcquiredRecords", []):
        for offset in range(span["FirstOffset"], span["LastOffset"] + 1):
            record = records.get(offset)
            yield offset, record and record | {"DeliveryCount": span["DeliveryCount"]}


class ShareSession:
    def __init__(self) -> None:
        self.epoch = 0
        # Whether each held offset has a record.
        self.held: dict[Key, dict[int, bool]] = defaultdict(dict)

    def acknowledgements(self, key: Key, types: list[int | None]) -> list[Message]:
        """An offset's remainder chooses its type. With `None`, it is not acknowledged."""
        spans: list[Message] = []
        for offset, has_record in sorted(self.held[key].items()):
            kind = types[offset % len(types)] if has_record else GAP
            if kind is None:
                continue
            if not spans or spans[-1]["LastOffset"] != offset - 1:
                spans.append({"FirstOffset": offset, "AcknowledgeTypes": []})
            spans[-1]["LastOffset"] = offset
            spans[-1]["AcknowledgeTypes"].append(kind)
        for span in spans:
            if len(set(span["AcknowledgeTypes"])) == 1:
                del span["AcknowledgeTypes"][1:]
        return spans

    def learn(self, request: Message, response: Message) -> None:
        """For a request that the session has accepted."""
        self.epoch = request["ShareSessionEpoch"] + 1
        sent = dict(partitions(request["Topics"]))
        for key, result in partitions(response["Responses"]):
            if not result.get("AcknowledgeErrorCode", result["ErrorCode"]):
                for span in sent.get(key, {}).get("AcknowledgementBatches", []):
                    self._forget(key, span)
            self.held[key] |= {offset: bool(record) for offset, record in acquired(result)}
        if not self.epoch:
            self.held.clear()

    def _forget(self, key: Key, span: Message) -> None:
        types = span["AcknowledgeTypes"]
        for index, offset in enumerate(range(span["FirstOffset"], span["LastOffset"] + 1)):
            if types[index % len(types)] != RENEW:
                self.held[key].pop(offset, None)
