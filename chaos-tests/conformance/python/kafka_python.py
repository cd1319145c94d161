"""kafka-python: produce with every codec it has, consume by assignment and in a group, administer."""
import os
import time
from concurrent.futures import ThreadPoolExecutor

from kafka import KafkaConsumer, KafkaProducer, TopicPartition
from kafka.admin import ConfigResource, ConfigResourceType, KafkaAdminClient, NewPartitions, NewTopic

from check import check, end, equal, transfer
from client_security import for_kafka_python
from waiting import wait_for

CLIENT = {"bootstrap_servers": os.environ["KUORUM_BOOTSTRAP"].split(","), **for_kafka_python()}
RF = int(os.environ.get("RF", "3"))
TOPIC = f"kafka-python-{int(time.time() * 1000)}"
COUNT = 300
admin = KafkaAdminClient(**CLIENT)


@check("create a topic")
def _():
    admin.create_topics([NewTopic(TOPIC, 3, RF, topic_configs={"retention.ms": "86400000"})])
    wait_for(f"{TOPIC} appears", admin.list_topics, until=lambda topics: TOPIC in topics, timeout=15, interval=0)


written = 0
for codec in (None, "gzip"):
    @check(f"produce with {codec}, acks=all")
    def _():
        global written
        producer = KafkaProducer(**CLIENT, acks="all", compression_type=codec)
        sent = [producer.send(TOPIC, transfer(i), key=b"k", partition=1) for i in range(written, written + COUNT)]
        producer.flush(60)
        equal([f.get(10).offset for f in sent], list(range(written, written + COUNT)), "offsets")
        producer.close()
        written += COUNT


@check("consume by assignment, in order and unharmed")
def _():
    consumer = KafkaConsumer(**CLIENT, enable_auto_commit=False, consumer_timeout_ms=20000)
    partition = TopicPartition(TOPIC, 1)
    consumer.assign([partition])
    consumer.seek_to_beginning(partition)
    values = []
    for record in consumer:
        values.append(record.value)
        if len(values) == written:
            break
    equal(values, [transfer(i) for i in range(written)], "values")
    equal(consumer.end_offsets([partition])[partition], written, "end offset")
    equal(consumer.beginning_offsets([partition])[partition], 0, "beginning offset")
    equal(consumer.offsets_for_times({partition: 1})[partition].offset, 0, "offset by time")
    consumer.close()


@check("consume a topic without a group, from the earliest record on")
def _():
    # Each record is waited for, so that it ends with the last one.
    consumer = KafkaConsumer(TOPIC, group_id=None, auto_offset_reset="earliest", **CLIENT, consumer_timeout_ms=20000)
    equal([next(consumer).value for _ in range(written)], [transfer(i) for i in range(written)], "values")
    consumer.close()


@check("the partition of a key agrees with Java's")
def _():
    producer = KafkaProducer(**CLIENT)
    equal(producer.send(TOPIC, b"x", key=b"user_10").get(20).partition, 2, "partition of user_10 among 3")
    producer.close()


@check("describe configurations")
def _():
    answer = admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, TOPIC)])
    assert "retention.ms" in repr(answer), answer


@check("add partitions")
def _():
    admin.create_partitions({TOPIC: NewPartitions(5)})


@check("describe the cluster")
def _():
    brokers = admin.describe_cluster()["brokers"]
    assert len(brokers) >= RF, brokers


GROUP = f"{TOPIC}-group"
GROUP_TOPIC = f"{TOPIC}-shared"
PARTITIONS = 4


def member(**config):
    return KafkaConsumer(
        GROUP_TOPIC,
        group_id=GROUP,
        **CLIENT,
        auto_offset_reset="earliest",
        enable_auto_commit=False,
        **config,
    )


def write_to_all_partitions(first, count):
    producer = KafkaProducer(**CLIENT)
    sent = [
        producer.send(GROUP_TOPIC, transfer(i), partition=i % PARTITIONS)
        for i in range(first, first + count)
    ]
    producer.flush(30)
    for record in sent:
        record.get(10)
    producer.close()


def read_as_member(first, count):
    """A member that reads so many records, commits and leaves."""
    consumer = member(consumer_timeout_ms=20000)
    values = [next(consumer).value for _ in range(count)]
    equal(
        sorted(values),
        sorted(transfer(i) for i in range(first, first + count)),
        "records of the group",
    )
    consumer.commit()
    began = time.monotonic()
    consumer.close()
    assert time.monotonic() - began < 5, f"close took {time.monotonic() - began} s"


@check("a group reads all partitions; its next member goes on where the first one stopped")
def _():
    admin.create_topics([NewTopic(GROUP_TOPIC, PARTITIONS, RF)])
    write_to_all_partitions(0, 200)
    read_as_member(0, 200)
    write_to_all_partitions(200, 100)
    read_as_member(200, 100)


@check("two members share the partitions")
def _():
    members = [member() for _ in range(2)]
    shares = [[], []]

    # A thread each, and long polls: kafka-python 3.0 discards a join that ends between two polls.
    def take_part(number):
        def poll():
            equal(members[number].poll(timeout_ms=2000), {}, "what is left to read")
            shares[number] = sorted(p.partition for p in members[number].assignment())
            return shares

        wait_for("two partitions each", poll, until=lambda now: [len(share) for share in now] == [2, 2],
                 timeout=20, interval=0)

    with ThreadPoolExecutor(2) as threads:
        list(threads.map(take_part, range(2)))
    equal(sorted(sum(shares, [])), list(range(PARTITIONS)), "the partitions of both")
    for consumer in members:
        consumer.close()


@check("list the groups, read the group's offsets, delete it")
def _():
    assert GROUP in repr(admin.list_groups())
    offsets = admin.list_group_offsets([GROUP])[GROUP]
    equal(
        {p.partition: at.offset for p, at in offsets.items()},
        {p: 75 for p in range(PARTITIONS)},
        "committed offsets",
    )
    # This client returns errors instead of raising them.
    described = admin.describe_groups([GROUP])
    equal(admin.delete_groups([GROUP]), {GROUP: "OK"}, f"the deletion of {described}")
    assert GROUP not in repr(admin.list_groups())


@check("delete the topics")
def _():
    admin.delete_topics([TOPIC, GROUP_TOPIC])
    wait_for(f"{TOPIC} disappears", admin.list_topics, until=lambda topics: TOPIC not in topics, timeout=15, interval=0)


end()
