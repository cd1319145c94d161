"""Books bank transfers with librdkafka, exactly once, until it is killed: consumes them as a member of a group, and produces both sides
of each, in transactions that commit how far it has read. Arguments: the topic to read, the topic to write, the group, the transactional id."""

import json
import os
import sys

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer

FROM, TO, GROUP, ID = sys.argv[1:]
BOOTSTRAP = {"bootstrap.servers": os.environ["KUORUM_BOOTSTRAP"]}
PATIENCE = 60
AT_ONCE = 100


def book(producer, consumer, transfers):
    producer.begin_transaction()
    for transfer in transfers:
        order = json.loads(transfer.value())
        for account, amount in ((order["from"], -order["amount"]), (order["to"], order["amount"])):
            side = {"id": order["id"], "account": account, "amount": amount}
            producer.produce(TO, json.dumps(side), partition=transfer.partition())
    positions = consumer.position(consumer.assignment())
    producer.send_offsets_to_transaction(positions, consumer.consumer_group_metadata(), PATIENCE)
    producer.commit_transaction(PATIENCE)


def committed(consumer, partitions):
    """Where the last committed transaction ended. Waits for open ones that hold offsets."""
    positions = consumer.committed(partitions, PATIENCE)
    for at in positions:
        if at.error is not None:
            raise KafkaException(at.error)
        if at.offset < 0:
            at.offset = OFFSET_BEGINNING
    return positions


def assign(consumer, partitions):
    """Left to fetch the offsets itself, librdkafka applies auto.offset.reset if a rebalance comes
    while it retries after UNSTABLE_OFFSET_COMMIT. It does so with Apache Kafka too."""
    consumer.assign(committed(consumer, partitions))


def go_back(consumer):
    for at in committed(consumer, consumer.assignment()):
        consumer.seek(at)


def work():
    producer = Producer(BOOTSTRAP | {"transactional.id": ID, "transaction.timeout.ms": 10000})
    producer.init_transactions(PATIENCE)
    consumer = Consumer(
        BOOTSTRAP
        | {
            "group.id": GROUP,
            "enable.auto.commit": False,
            "auto.offset.reset": "earliest",
            "isolation.level": "read_committed",
            "session.timeout.ms": 6000,
        }
    )
    try:
        book_until_failure(producer, consumer)
    finally:
        # An abandoned consumer keeps sending heartbeats, and blocks the next rebalance for max.poll.interval.ms.
        consumer.close()


def book_until_failure(producer, consumer):
    transfers = []
    # What it has read of partitions that are another's now is the other one's to book.
    consumer.subscribe([FROM], on_assign=assign, on_revoke=lambda *_: transfers.clear())
    while True:
        message = consumer.poll(0 if transfers else 0.2)
        if message is not None and message.error() is None:
            transfers.append(message)
        if transfers and (message is None or len(transfers) == AT_ONCE):
            try:
                book(producer, consumer, transfers)
            except KafkaException as refused:
                print(refused, file=sys.stderr, flush=True)
                if not refused.args[0].txn_requires_abort():
                    return
                producer.abort_transaction(PATIENCE)
                go_back(consumer)
            transfers.clear()


while True:
    try:
        work()
    except KafkaException as problem:
        print(problem, file=sys.stderr, flush=True)
