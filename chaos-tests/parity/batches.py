"""Record batches of format 2, which the JSON schemas do not describe."""

import gzip
import struct
from io import BytesIO

from codec import Message, read_exactly, read_varint, varint

PREFIX = struct.Struct(">qiibI")  # base offset, length, leader epoch, magic, checksum
HEADER = struct.Struct(">hiqqqhii")
GZIP, CODEC_MASK, TRANSACTIONAL, CONTROL = 1, 7, 0x10, 0x20


def _crc_entry(entry: int) -> int:
    for _ in range(8):
        entry = entry >> 1 ^ (0x82F63B78 if entry & 1 else 0)
    return entry


CRC_TABLE = [_crc_entry(byte) for byte in range(256)]


def _crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc = CRC_TABLE[(crc ^ byte) & 0xFF] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


def _signed(number: int) -> bytes:
    return varint(number << 1 ^ number >> 63)


def _read_signed(source: BytesIO) -> int:
    number = read_varint(source)
    return number >> 1 ^ -(number & 1)


def _text(text: str | None) -> bytes:
    return _signed(-1) if text is None else _signed(len(text.encode())) + text.encode()


def _read_text(source: BytesIO) -> str | None:
    length = _read_signed(source)
    return None if length < 0 else read_exactly(source, length).decode("latin-1")


def encode(batch: Message, base_time: int) -> bytes:
    """`Records` holds [key, value, time after `base_time`]; a time of -1 means no timestamp."""
    times = [-1 if time == -1 else base_time + time for _, _, time in batch["Records"]]
    body = b""
    for index, (key, value, _) in enumerate(batch["Records"]):
        record = b"\0" + _signed(times[index] - times[0]) + _signed(index)
        record += _text(key) + _text(value) + _signed(0)
        body += _signed(len(record)) + record
    attributes = batch.get("Attributes", 0)
    if attributes & CODEC_MASK == GZIP:
        body = gzip.compress(body, mtime=0)
    producer = [batch.get(name, -1) for name in ("ProducerId", "ProducerEpoch", "Sequence")]
    header = HEADER.pack(attributes, len(times) - 1, times[0], max(times), *producer, len(times))
    checksum = _crc32c(header + body) ^ batch.get("ChecksumError", 0)
    length = PREFIX.size - 12 + len(header + body)
    return PREFIX.pack(0, length, -1, 2, checksum) + header + body


def decode(data: bytes) -> list[Message]:
    """The whole batches in `data`. Like a client, it ignores a batch that is cut off."""
    batches = []
    while len(data) >= PREFIX.size:
        base, length, leader_epoch, _, checksum = PREFIX.unpack_from(data)
        if len(data) < 12 + length:
            break
        content, data = data[PREFIX.size : 12 + length], data[12 + length :]
        attributes, last, first_time, max_time, producer, epoch, sequence, count = (
            HEADER.unpack_from(content)
        )
        batch = {
            "BaseOffset": base,
            "LastOffset": base + last,
            "LeaderEpoch": leader_epoch,
            "Attributes": attributes,
            "MaxTimestamp": max_time,
            "ProducerId": producer,
            "ProducerEpoch": epoch,
            "Sequence": sequence,
            "Count": count,
            "ChecksumMatches": checksum == _crc32c(content),
        }
        body = content[HEADER.size :]
        # The standard library has none of the other codecs.
        if attributes & CODEC_MASK <= GZIP:
            source = BytesIO(gzip.decompress(body) if attributes & GZIP and body else body)
            batch["Records"] = [_read_record(source, base, first_time) for _ in range(count)]
        batches.append(batch)
    return batches


def _read_record(source: BytesIO, base: int, first_time: int) -> Message:
    record = BytesIO(read_exactly(source, _read_signed(source))[1:])
    fields: Message = {
        "Timestamp": first_time + _read_signed(record),
        "Offset": base + _read_signed(record),
        "Key": _read_text(record),
        "Value": _read_text(record),
    }
    headers = {_read_text(record): _read_text(record) for _ in range(_read_signed(record))}
    return fields | ({"Headers": headers} if headers else {})
