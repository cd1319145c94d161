"""Reads what there is now, up to the end of each partition, and waits for nothing else."""

import time

from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition

from client_security import LIBRDKAFKA


def reader(bootstrap, isolation="read_committed"):
    return Consumer(
        {
            "bootstrap.servers": bootstrap,
            "group.id": f"{isolation}-reader",
            "enable.auto.commit": False,
            "enable.partition.eof": True,
            "isolation.level": isolation,
            **LIBRDKAFKA,
        }
    )


def end_of(consumer, place):
    """A leader that was elected a moment ago does not know it yet."""
    deadline = time.monotonic() + 30
    while True:
        try:
            return consumer.get_watermark_offsets(place, timeout=30)[1]
        except KafkaException:
            if time.monotonic() > deadline:
                raise


def read_to_the_ends(consumer, topic, partitions):
    places = [TopicPartition(topic, p, 0) for p in range(partitions)]
    ends = {p.partition: end_of(consumer, p) for p in places}
    consumer.assign(places)
    messages = []
    while ends:
        message = consumer.poll(30)
        assert message is not None, f"{topic} is not read up to {ends} after 30 s"
        if message.error() and message.error().code() != KafkaError._PARTITION_EOF:
            raise KafkaException(message.error())
        if message.error() or message.offset() >= ends.get(message.partition(), 0):
            ends.pop(message.partition(), None)
        else:
            messages.append(message)
    return messages
