"""Encodes and decodes Kafka messages by the JSON schemas in the kafka-clients jar.

A message is a dict keyed by the schema's field names. Fields that a version lacks are not encoded,
and missing ones take their defaults, so one request body serves every version.
"""

import json
import re
import struct
import zipfile
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from io import BytesIO
from pathlib import Path
from typing import Any
from uuid import UUID

Message = dict[str, Any]

NUMBERS = {
    name: struct.Struct(">" + code)
    for name, code in {
        "bool": "?", "int8": "b", "int16": "h", "uint16": "H", "int32": "i", "int64": "q",
        "float64": "d",
    }.items()
}  # fmt: skip
SCHEMAS: dict[str, Message] = {}


class DecodeError(Exception):
    """The bytes do not follow the schema."""


@dataclass(frozen=True)
class Field:
    """One field, or one element of an array, in one version of a message."""

    name: str
    type: str
    flexible: bool
    nullable: bool = False
    default: Any = None
    tag: int | None = None
    element: Field | None = None
    fields: tuple[Field, ...] = ()


def load_schemas(jar: Path) -> None:
    with zipfile.ZipFile(jar) as archive:
        for name in archive.namelist():
            if name.startswith("common/message/") and name.endswith(".json"):
                schema = json.loads(re.sub(r"(?m)^\s*//.*$", "", archive.read(name).decode()))
                SCHEMAS[schema["name"]] = schema


def api_key(api: str) -> int:
    return int(SCHEMAS[api + "Request"]["apiKey"])


def api_name(key: int) -> str:
    names = (name for name, schema in SCHEMAS.items() if schema.get("apiKey") == key)
    return re.sub("(Request|Response)$", "", next(names, f"API {key}"))


def _contains(versions: str, version: int) -> bool:
    if versions == "none":
        return False
    if versions.endswith("+"):
        return version >= int(versions[:-1])
    low, _, high = versions.partition("-")
    return int(low) <= version <= int(high or low)


def _default(spec: Message, kind: str, nullable: bool) -> Any:
    text = str(spec.get("default", ""))
    if nullable and (text == "null" or kind == "records"):
        return None
    if kind == "bool":
        return text.lower() == "true"
    if kind in NUMBERS:
        return int(text or "0", 0)
    if kind == "string":
        return "" if text == "null" else text
    empty = {"uuid": UUID(int=0), "bytes": b"", "records": b""}
    return empty.get(kind, [] if kind.startswith("[]") else {})


@cache
def layout(name: str, version: int) -> Field:
    schema = SCHEMAS[name]
    common = {shared["name"]: shared["fields"] for shared in schema.get("commonStructs", [])}

    def build(spec: Message, kind: str) -> Field:
        flexible = _contains(spec.get("flexibleVersions") or schema["flexibleVersions"], version)
        nullable = _contains(spec.get("nullableVersions", "none"), version)
        tag = spec["tag"] if _contains(spec.get("taggedVersions", "none"), version) else None
        element, fields = None, []
        if kind.startswith("[]"):
            element = build({"name": spec["name"], "fields": spec.get("fields")}, kind[2:])
        else:
            members = spec.get("fields") or common.get(kind, [])
            fields = [build(f, f["type"]) for f in members if _contains(f["versions"], version)]
        default = _default(spec, kind, nullable)
        return Field(spec["name"], kind, flexible, nullable, default, tag, element, tuple(fields))

    return build(schema, name)


def varint(number: int) -> bytes:
    out = bytearray()
    while number > 0x7F:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes(out) + bytes([number])


def read_exactly(source: BytesIO, size: int) -> bytes:
    data = source.read(size)
    if len(data) != size:
        raise DecodeError("the message ends early")
    return data


def read_varint(source: BytesIO) -> int:
    number = shift = 0
    while True:
        byte = read_exactly(source, 1)[0]
        number |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80:
            return number


def _length(field: Field, length: int) -> bytes:
    if field.flexible:
        return varint(length + 1)
    return length.to_bytes(2 if field.type == "string" else 4, signed=True)


def _encode(field: Field, value: Any) -> bytes:
    if value is None and not field.nullable:
        value = field.default
    if field.type in NUMBERS:
        return NUMBERS[field.type].pack(value)
    if field.type == "uuid":
        return bytes(value.bytes)
    if field.element or field.type in ("string", "bytes", "records"):
        if value is None:
            return _length(field, -1)
        if field.element:
            return _length(field, len(value)) + b"".join(_encode(field.element, v) for v in value)
        data: bytes = value.encode() if isinstance(value, str) else value
        return _length(field, len(data)) + data
    if value is None:
        return b"\xff"
    parts, tagged = [b"\x01" if field.nullable else b""], []
    for member in field.fields:
        if member.tag is None:
            parts.append(_encode(member, value.get(member.name, member.default)))
        elif member.name in value:
            data = _encode(member, value[member.name])
            tagged.append(varint(member.tag) + varint(len(data)) + data)
    if field.flexible:
        parts += [varint(len(tagged)), *tagged]
    return b"".join(parts)


def _decode(field: Field, source: BytesIO) -> Any:
    if number := NUMBERS.get(field.type):
        return number.unpack(read_exactly(source, number.size))[0]
    if field.type == "uuid":
        return UUID(bytes=read_exactly(source, 16))
    if field.element or field.type in ("string", "bytes", "records"):
        if field.flexible:
            length = read_varint(source) - 1
        else:
            width = 2 if field.type == "string" else 4
            length = int.from_bytes(read_exactly(source, width), signed=True)
        if length < 0:
            if not field.nullable:
                raise DecodeError(f"{field.name} is null, which this version does not allow")
            return None
        if field.element:
            return [_decode(field.element, source) for _ in range(length)]
        data = read_exactly(source, length)
        return data.decode(errors="replace") if field.type == "string" else data
    if field.nullable and read_exactly(source, 1) == b"\xff":
        return None
    value = {f.name: _decode(f, source) for f in field.fields if f.tag is None}
    for _ in range(read_varint(source) if field.flexible else 0):
        tag = read_varint(source)
        content = BytesIO(read_exactly(source, read_varint(source)))
        value |= {f.name: _decode(f, content) for f in field.fields if f.tag == tag}
    return value


def encode(name: str, version: int, message: Message) -> bytes:
    return _encode(layout(name, version), message)


def decode(name: str, version: int, source: BytesIO) -> Message:
    message: Message = _decode(layout(name, version), source)
    return message


def leaves(value: Any, name: str = "") -> Iterator[tuple[str, Any]]:
    """The name and value of every field, at any depth."""
    if isinstance(value, dict):
        for key, member in value.items():
            yield from leaves(member, key)
    elif isinstance(value, list) and value:
        for element in value:
            yield from leaves(element, name)
    else:
        yield name, value


def error_codes(message: Message) -> set[int]:
    """The error codes other than 0, at any depth."""
    return {value for name, value in leaves(message) if name.endswith("ErrorCode") and value}
