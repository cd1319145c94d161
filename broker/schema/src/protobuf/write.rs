//! Writes messages as JSON. The library's own JSON has no decimals, orders maps at random, and
//! follows nested `Any` values without a limit.

use std::collections::{BTreeMap, HashMap};

use prost_reflect::{
    DescriptorPool, DynamicMessage, Kind, MapKey, MessageDescriptor, ReflectMessage, Value,
};

use super::read::{Reader, Unknown};
use crate::input::deeper;
use crate::json::{Json, Written};
use crate::time::{Fraction, SECOND_NANOS, Timestamp};

pub(super) struct Writer<'a, 'out> {
    json: &'a mut Json<'out>,
    reader: Reader,
    /// Whether to leave out absent fields. Writing their defaults can make the JSON of a small
    /// record too large if its type has many fields.
    omits_defaults: bool,
}

impl<'a, 'out> Writer<'a, 'out> {
    pub(super) fn new(json: &'a mut Json<'out>, omits_defaults: bool) -> Self {
        let reader = Reader::default();
        Self {
            json,
            reader,
            omits_defaults,
        }
    }

    pub(super) fn encoded(&mut self, of: MessageDescriptor, bytes: &[u8], depth: usize) -> Written {
        let message = self.reader.read(of, bytes, depth)?;
        self.message(&message, depth)
    }

    fn message(&mut self, message: &DynamicMessage, depth: usize) -> Written {
        let (of, depth) = (message.descriptor(), deeper(depth)?);
        if let Some(written) = self.well_known(&of, message, depth) {
            return written;
        }
        self.json.raw("{")?;
        let declared = of.descriptor_proto().field.iter();
        for field in declared.filter_map(|it| of.get_field(it.number().cast_unsigned())) {
            if !(field.supports_presence() || self.omits_defaults) || message.has_field(&field) {
                self.json.key(field.name())?;
                self.value(&message.get_field(&field), &field.kind(), depth)?;
            }
        }
        for (extension, value) in message.extensions() {
            self.json.key(&format!("[{}]", extension.full_name()))?;
            self.value(value, &extension.kind(), depth)?;
        }
        self.unknown_fields(message)?;
        self.json.raw("}")
    }

    /// Writes the fields that the schema does not declare. Each JSON key is a field number, and its
    /// value is an array of that field's values.
    fn unknown_fields(&mut self, message: &DynamicMessage) -> Written {
        let mut number = None;
        // `unknown_fields` returns the fields in the order of their numbers.
        for field in message.unknown_fields() {
            if number != Some(field.number()) {
                self.json.raw(if number.is_some() { "]" } else { "" })?;
                self.json.key(&number.insert(field.number()).to_string())?;
                self.json.raw("[")?;
            }
            self.json.item()?;
            let mut encoded = Vec::new();
            field.encode(&mut encoded);
            match Unknown::from_encoded(&encoded)? {
                Unknown::Number(value) => self.json.value(&value)?,
                Unknown::Bytes(bytes) => match str::from_utf8(bytes) {
                    Ok(text) if !text.contains(char::is_control) => self.json.value(text)?,
                    _ => self.json.bytes(bytes)?,
                },
            }
        }
        self.json.raw(if number.is_some() { "]" } else { "" })
    }

    /// Returns `None`, having written nothing, if the message is to be shown by its fields.
    fn well_known(
        &mut self,
        of: &MessageDescriptor,
        message: &DynamicMessage,
        depth: usize,
    ) -> Option<Written> {
        let get = |number| message.get_field_by_number(number);
        let time = || Some((get(1)?.as_i64()?, i64::from(get(2)?.as_i32()?)));
        if of.full_name() == "confluent.type.Decimal" {
            let scale = get(3)?.as_i32()?;
            return Some(self.json.decimal(get(1)?.as_bytes()?, scale.into()));
        }
        // Recognize Debezium's decimal by its short name, because Kafka Connect's converter defines
        // the type inside each table's schema.
        if of.name() == "VariableScaleDecimal" && of.fields().len() == 2 {
            let scale = get(1)?.as_i32()?;
            return Some(self.json.decimal(get(2)?.as_bytes()?, scale.into()));
        }
        Some(match of.full_name().strip_prefix("google.protobuf.")? {
            "Timestamp" => {
                let (seconds, nanos) = time()?;
                self.json.quoted(Timestamp::new(seconds, nanos, "Z")?)
            }
            "Duration" => {
                let (seconds, nanos) = time()?;
                if nanos.abs() >= SECOND_NANOS || seconds.signum() * nanos < 0 {
                    return None;
                }
                let sign = if seconds < 0 || nanos < 0 { "-" } else { "" };
                let (seconds, fraction) = (seconds.unsigned_abs(), Fraction(nanos.abs()));
                self.json.quoted(format_args!("{sign}{seconds}{fraction}s"))
            }
            "Any" => {
                let (url, bytes) = (get(1)?, get(2)?);
                let (_, name) = url.as_str()?.rsplit_once('/')?;
                let inner = of.parent_pool().get_message_by_name(name);
                let inner = inner.or_else(|| DescriptorPool::global().get_message_by_name(name))?;
                self.any(url.as_str()?, inner, bytes.as_bytes()?, depth)
            }
            "Value" => {
                let (field, value) = message.fields().next()?;
                self.value(value, &field.kind(), depth)
            }
            "Struct" | "ListValue" | "BoolValue" | "StringValue" | "BytesValue" | "FloatValue"
            | "DoubleValue" | "Int32Value" | "Int64Value" | "UInt32Value" | "UInt64Value" => {
                let field = of.get_field(1)?;
                self.value(&message.get_field(&field), &field.kind(), depth)
            }
            _ => return None,
        })
    }

    fn any(&mut self, url: &str, of: MessageDescriptor, bytes: &[u8], depth: usize) -> Written {
        self.json.raw("{")?;
        self.json.key("type_url")?;
        self.json.value(url)?;
        self.json.key("value")?;
        self.encoded(of, bytes, depth)?;
        self.json.raw("}")
    }

    fn value(&mut self, value: &Value, kind: &Kind, depth: usize) -> Written {
        match value {
            Value::Bool(it) => self.json.value(it),
            Value::I32(it) => self.json.value(it),
            Value::I64(it) => self.json.value(it),
            Value::U32(it) => self.json.value(it),
            Value::U64(it) => self.json.value(it),
            Value::F32(it) => self.json.float(*it),
            Value::F64(it) => self.json.float(*it),
            Value::String(it) => self.json.value(it),
            Value::Bytes(it) => self.json.bytes(it),
            Value::EnumNumber(number) => {
                match kind.as_enum().and_then(|it| it.get_value(*number)) {
                    Some(it) if it.parent_enum().full_name() == "google.protobuf.NullValue" => {
                        self.json.raw("null")
                    }
                    Some(it) => self.json.value(it.name()),
                    None => self.json.value(number),
                }
            }
            Value::Message(message) => self.message(message, depth),
            Value::List(items) => {
                self.json.raw("[")?;
                for item in items {
                    self.json.item()?;
                    self.value(item, kind, depth)?;
                }
                self.json.raw("]")
            }
            Value::Map(entries) => self.map(entries, kind, depth),
        }
    }

    fn map(&mut self, entries: &HashMap<MapKey, Value>, entry: &Kind, depth: usize) -> Written {
        let field = entry.as_message().and_then(|it| it.get_field(2));
        let kind = field.ok_or("a map has no value type")?.kind();
        self.json.raw("{")?;
        for (key, value) in BTreeMap::from_iter(entries) {
            self.json.key(&match key {
                MapKey::Bool(it) => it.to_string(),
                MapKey::I32(it) => it.to_string(),
                MapKey::I64(it) => it.to_string(),
                MapKey::U32(it) => it.to_string(),
                MapKey::U64(it) => it.to_string(),
                MapKey::String(it) => it.clone(),
            })?;
            self.value(value, &kind, depth)?;
        }
        self.json.raw("}")
    }
}
