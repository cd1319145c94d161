"""Writes records with confluent-kafka's serializers to KUORUM_BOOTSTRAP. The topics must exist.

  write_records.py REGISTRY_URL formats TOPIC       a payment in each format
  write_records.py REGISTRY_URL bad TOPIC           records that are hard or impossible to decode
  write_records.py REGISTRY_URL unread TOPIC        a record whose schema no other record has
  write_records.py REGISTRY_URL payments TOPIC N [DEAD_LETTER_TOPIC]
      N Avro payments from payment-0000000 on, and Spring's dead letter for payment-0004711

`chaos-tests/conformance/install.sh serializers` installs the Python that runs it.
"""

import json
import os
import struct
import sys
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any

from confluent_kafka import Producer
from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    header_schema_id_serializer,
)
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.common.protobuf import decimal_to_protobuf
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format

Json = dict[str, Any]
Headers = list[tuple[str, bytes]]

FAILED_PAYMENT = 4711
# A double can hold neither of these.
AMOUNT = Decimal("12345678901234567890.12")
SEQUENCE = 2**53 + 1
MARKUP = "<img src=x onerror=alert(1)>"


def avro_record(name: str, /, **fields: object) -> Json:
    listed = [{"name": field, "type": kind} for field, kind in fields.items()]
    return {"type": "record", "namespace": "shop", "name": name, "fields": listed}


AVRO_PAYER = avro_record("Payer", name="string", city="string")
AVRO_PAYMENT = avro_record(
    "Payment",
    id="string",
    sequence="long",
    amount={"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 2},
    currency={"type": "enum", "name": "Currency", "symbols": ["EUR", "CHF"]},
    payer="shop.Payer",
    created={"type": "long", "logicalType": "timestamp-millis"},
    note=["null", "string"],
)
JSON_PAYER = {"type": "object", "properties": {"name": {"type": "string"}}, "required": ["name"]}
JSON_PAYMENT = {
    "title": "Payment",
    "type": "object",
    "properties": {"amount": {"type": "number"}, "payer": {"$ref": "payer.json"}},
}
PROTO_PAYER = """
    name: "payer.proto" package: "shop" syntax: "proto3"
    message_type {
      name: "Payer"
      field { name: "name" number: 1 type: TYPE_STRING }
      field { name: "city" number: 2 type: TYPE_STRING }
    }"""
# Payment is the second message, so that its records carry a message index.
PROTO_PAYMENT = """
    name: "payment.proto" package: "shop" syntax: "proto3"
    dependency: ["payer.proto", "confluent/type/decimal.proto"]
    message_type { name: "Refund" field { name: "reason" number: 1 type: TYPE_STRING } }
    message_type {
      name: "Payment"
      field { name: "id" number: 1 type: TYPE_STRING }
      field { name: "sequence" number: 2 type: TYPE_INT64 }
      field { name: "amount" number: 3 type: TYPE_MESSAGE type_name: ".confluent.type.Decimal" }
      field { name: "payer" number: 4 type: TYPE_MESSAGE type_name: ".shop.Payer" }
      field { name: "note" number: 5 type: TYPE_STRING }
    }"""


class Writer:
    def __init__(self, registry_url: str, topic: str) -> None:
        self.registry = SchemaRegistryClient({"url": registry_url})
        self.topic = topic
        self.context = SerializationContext(topic, MessageField.VALUE)
        self.errors: list[object] = []
        self.producer = Producer(
            {
                "bootstrap.servers": os.environ["KUORUM_BOOTSTRAP"],
                "partitioner": "murmur2_random",
                "enable.idempotence": True,
                "linger.ms": 50,
                "message.max.bytes": 20_000_000,
                "delivery.report.only.error": True,
                "on_delivery": lambda error, _: self.errors.append(error),
            }
        )

    def referring(self, kind: str, schema: Json, name: str, referred: Json) -> Any:
        self.registry.register_schema(name, Schema(json.dumps(referred), kind))
        return Schema(json.dumps(schema), kind, [SchemaReference(name, name, 1)])

    def payment_serializer(self, settings: Json | None = None) -> Any:
        schema = self.referring("AVRO", AVRO_PAYMENT, "shop.Payer", AVRO_PAYER)
        return AvroSerializer(self.registry, schema, conf=settings)

    def subject(self, name: str) -> Any:
        """A real registry refuses unrelated schemas under one subject."""
        return SerializationContext(f"{self.topic}-{name}", MessageField.VALUE)

    def avro(self, schema: Json, value: Json) -> bytes:
        serialize = AvroSerializer(self.registry, json.dumps(schema))
        return bytes(serialize(value, self.subject(schema["name"])))

    def send(self, key: bytes, value: bytes, headers: Headers | None = None) -> None:
        try:
            self.producer.produce(self.topic, value, key, headers=headers)
        except BufferError:
            self.flush()
            self.producer.produce(self.topic, value, key, headers=headers)

    def flush(self) -> None:
        if self.producer.flush(120) or self.errors:
            sys.exit(f"records were not written: {self.errors[:1] or 'timed out'}")


def payment(name: str, **changes: object) -> Json:
    return {
        "id": name,
        "sequence": SEQUENCE,
        "amount": AMOUNT,
        "currency": "EUR",
        "payer": {"name": "Zoë Müller", "city": "Zürich"},
        "created": datetime(2026, 1, 31, tzinfo=UTC),
        "note": MARKUP,
    } | changes


def write_formats(writer: Writer) -> None:
    avro = writer.payment_serializer()
    writer.send(b"avro", avro(payment("pay-avro"), writer.context))
    key = writer.avro(avro_record("Account", number="long"), {"number": 880055})
    writer.send(key, b"has an Avro key")

    headers: Headers = []
    by_guid = writer.payment_serializer({"schema.id.serializer": header_schema_id_serializer})
    context = SerializationContext(writer.topic, MessageField.VALUE, headers)
    writer.send(b"guid", by_guid(payment("pay-guid"), context), headers)

    shared = {name: payment("")[name] for name in ("sequence", "payer", "note")}
    pool = descriptor_pool.Default()
    for text in (PROTO_PAYER, PROTO_PAYMENT):
        pool.Add(text_format.Parse(text, descriptor_pb2.FileDescriptorProto()))
    message = message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Payment"))
    value = message(id="pay-protobuf", amount=decimal_to_protobuf(AMOUNT, 2), **shared)
    protobuf = ProtobufSerializer(message, writer.registry)
    writer.send(b"protobuf", protobuf(value, writer.subject("protobuf")))

    schema = writer.referring("JSON", JSON_PAYMENT, "payer.json", JSON_PAYER)
    as_json = JSONSerializer(schema, writer.registry)
    document = {"id": "pay-json", "amount": 19.99, **shared}
    writer.send(b"json", as_json(document, writer.subject("json")))


def write_bad(writer: Writer) -> None:
    avro = writer.payment_serializer()
    writer.send(b"unknown-id", struct.pack(">bi", 0, 999_999) + b"still readable")
    writer.send(b"misfit", avro(payment("cut off"), writer.context)[:15])
    # The serializer recurses, so the levels are put between its header and its last byte.
    last = writer.avro(avro_record("Node", next=["null", "Node"]), {"next": None})
    writer.send(b"deep-avro", last[:5] + b"\x02" * 100_000 + last[5:])
    writer.send(b"deep-json", b"[" * 100_000 + b"]" * 100_000)
    writer.send(b"large-json", b"[" + b"1234," * 2_000_000 + b'"the end"]')
    writer.send(b"large-avro", avro(payment("large", note="x" * 10_000_000), writer.context))


def dead_letter_headers(topic: str) -> Headers:
    exception = "org.springframework.kafka.listener.ListenerExecutionFailedException"
    frames = [f"\tat com.shop.billing.Step{n}.apply(Step{n}.java:{n + 20})" for n in range(150)]
    cause = "Caused by: com.shop.billing.CardExpiredException: the card expired in 2025-11"
    trace = [f"{exception}: Listener failed", *frames, cause, *frames[:5], "\t... 150 more"]
    return [
        ("kafka_dlt-original-topic", topic.encode()),
        ("kafka_dlt-original-timestamp", struct.pack(">q", 1_769_817_600_000)),
        ("kafka_dlt-exception-fqcn", exception.encode()),
        ("kafka_dlt-exception-message", b"Listener failed"),
        ("kafka_dlt-exception-stacktrace", "\n".join(trace).encode()),
    ]


def write_payments(writer: Writer, count: int, dead_letter_topic: str | None = None) -> None:
    # The serializer would take minutes for a million, so ids are put into a thousand of its values.
    avro, blank = writer.payment_serializer(), "payment-#######"
    samples = (
        payment(blank, sequence=n, amount=Decimal(n * 137 + 99) / 100, note=f"Order of {n} items")
        for n in range(1000)
    )
    halves = [avro(sample, writer.context).split(blank.encode()) for sample in samples]

    def record(n: int) -> tuple[bytes, bytes]:
        return b"account-%d" % (n % 997), (b"payment-%07d" % n).join(halves[n % len(halves)])

    for n in range(count):
        writer.send(*record(n))
    if dead_letter_topic:
        writer.flush()
        key, value = record(FAILED_PAYMENT)
        headers = dead_letter_headers(writer.topic)
        writer.producer.produce(dead_letter_topic, value, key, headers=headers)


def main() -> None:
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    registry_url, command, topic, *rest = sys.argv[1:]
    writer = Writer(registry_url, topic)
    match [command, *rest]:
        case ["formats"]:
            write_formats(writer)
        case ["bad"]:
            write_bad(writer)
        case ["unread"]:
            schema = avro_record("Unread", text="string")
            writer.send(b"unread", writer.avro(schema, {"text": "readable"}))
        case ["payments", count, *dead_letter_topic] if int(count) <= 10_000_000:
            write_payments(writer, int(count), *dead_letter_topic)
        case _:
            sys.exit(__doc__)
    writer.flush()


if __name__ == "__main__":
    main()
