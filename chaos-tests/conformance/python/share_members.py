"""librdkafka's share consumers, driven through standard input.

ShareMembers.java and go/share take the same commands, so one test covers all three clients. Each
command is a line of words, and each reply a line of JSON:

    open NAME GROUP TOPIC MAX_RECORDS   {}
    poll NAME                           {"records": [{partition, offset, deliveries, key, value}]}
    acknowledge NAME TYPE...            {"results": {PARTITION: error code or 0}}
    renew NAME                          the same; librdkafka cannot renew
    close NAME                          {}

`acknowledge` takes ACCEPT, RELEASE or REJECT for each record of the last poll. With MAX_RECORDS 0
the client keeps its default. If the client reports an error, the reply has {"error": text}.
"""

import json
import os
import sys
from typing import Any

from confluent_kafka import AcknowledgeType, KafkaException, ShareConsumer

from client_security import LIBRDKAFKA

Reply = dict[str, Any]


class Member:
    def __init__(self, group: str, topic: str, max_records: str) -> None:
        limit = {"max.poll.records": max_records} if int(max_records) else {}
        self.consumer = ShareConsumer(LIBRDKAFKA | limit | {
            "bootstrap.servers": os.environ["KUORUM_BOOTSTRAP"],
            "group.id": group,
            "share.acknowledgement.mode": "explicit",
            # Otherwise each consumer warns that it is a preview.
            "log_level": 3,
        })
        self.consumer.subscribe([topic])
        self.held: list[Any] = []

    def poll(self) -> Reply:
        self.held = list(self.consumer.poll(0.1))
        for record in self.held:
            if record.error():
                raise KafkaException(record.error())
        return {"records": [{
            "partition": record.partition(),
            "offset": record.offset(),
            "deliveries": record.delivery_count(),
            "key": record.key().decode(),
            "value": record.value().decode(),
        } for record in self.held]}

    def acknowledge(self, *types: str) -> Reply:
        for record, name in zip(self.held, types, strict=True):
            self.consumer.acknowledge(record, AcknowledgeType[name])
        results = self.consumer.commit_sync(30).items()
        return {"results": {at.partition: e.args[0].code() if e else 0 for at, e in results}}

    def close(self) -> Reply:
        self.consumer.close()
        return {}


def main() -> None:
    members = {}
    for line in sys.stdin:
        command, name, *arguments = line.split()
        reply: Reply = {}
        try:
            if command == "open":
                members[name] = Member(*arguments)
            else:
                reply = getattr(members[name], command)(*arguments)
        except KafkaException as error:
            reply = {"error": str(error)}
        print(json.dumps(reply), flush=True)


if __name__ == "__main__":
    main()
