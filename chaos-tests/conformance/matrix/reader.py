"""The readers for librdkafka and kafka-python. matrix.py describes requests and answers."""

import os
import sys

import confluent_kafka
import kafka

BOOTSTRAP = os.environ["KUORUM_BOOTSTRAP"]

# Offsets and their keys.
Records = list[tuple[int, bytes]]


def librdkafka(mode: str, topic: str, group: str, until: int, isolation: str) -> Records:
    config: dict[str, str | bool] = {
        "bootstrap.servers": BOOTSTRAP,
        "group.id": group,
        "enable.auto.commit": False,
        "auto.offset.reset": "earliest",
        "isolation.level": isolation,
    }
    if mode.endswith("consumer"):
        config["group.protocol"] = "consumer"
    consumer = confluent_kafka.Consumer(config)
    if mode.startswith("assign"):
        consumer.assign([confluent_kafka.TopicPartition(topic, 0)])
    else:
        consumer.subscribe([topic])
    read: Records = []
    while not read or read[-1][0] < until:
        if (message := consumer.poll(1)) is not None:
            offset, key = message.offset(), message.key()
            assert message.error() is None and offset is not None and key, message.error()
            read.append((offset, key))
    offsets = [confluent_kafka.TopicPartition(topic, 0, until + 1)]
    consumer.commit(offsets=offsets, asynchronous=False)
    consumer.close()
    return read


def kafka_python(mode: str, topic: str, group: str, until: int, isolation: str) -> Records:
    consumer = kafka.KafkaConsumer(
        bootstrap_servers=BOOTSTRAP.split(","),
        group_id=group,
        enable_auto_commit=False,
        auto_offset_reset="earliest",
        isolation_level=isolation,
    )
    partition = kafka.TopicPartition(topic, 0)
    if mode == "assign":
        consumer.assign([partition])
    else:
        consumer.subscribe([topic])
    read: Records = []
    for record in consumer:
        read.append((record.offset, record.key))
        if record.offset >= until:
            break
    consumer.commit({partition: kafka.OffsetAndMetadata(until + 1, "", -1)})
    consumer.close()
    return read


if __name__ == "__main__":
    library = {"librdkafka": librdkafka, "kafka-python": kafka_python}[sys.argv[1]]
    for line in sys.stdin:
        mode, topic, group, until, isolation = line.split()
        records = library(mode, topic, group, int(until), isolation)
        print(*(f"{offset}:{key.decode()}" for offset, key in records), flush=True)
