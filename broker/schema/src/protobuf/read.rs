//! Decodes messages with `prost-reflect`, after measuring them: four bytes of input can make the
//! library allocate a kilobyte.

use std::panic::{AssertUnwindSafe, catch_unwind};

use prost_reflect::{DynamicMessage, Kind, MessageDescriptor};

use crate::input::{Input, deeper};

/// The memory limit for decoding one record. Each nested message needs memory of its own. The limit
/// is enough for a 1 MB record that has one nested message in every six bytes.
const MAX_MEMORY_BYTES: usize = 256 << 20;
/// Estimates of what the library allocates.
const MESSAGE_BYTES: usize = 1024;
const VALUE_BYTES: usize = 128;

const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const DELIMITED: u64 = 2;
const START_GROUP: u64 = 3;
const END_GROUP: u64 = 4;
const FIXED_32: u64 = 5;

/// The value of a field that its message does not declare.
pub(super) enum Unknown<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

impl<'a> Unknown<'a> {
    /// Reads a field from `bytes`, which start with its tag. A Protobuf group is returned as raw
    /// bytes.
    pub(super) fn from_encoded(bytes: &'a [u8]) -> Result<Self, String> {
        let mut input = Input(bytes);
        match input.varint()? & 7 {
            START_GROUP => Ok(Self::Bytes(input.0)),
            wire_type => Self::read(wire_type, &mut input),
        }
    }

    fn read(wire_type: u64, input: &mut Input<'a>) -> Result<Self, String> {
        Ok(match wire_type {
            VARINT => Self::Number(input.varint()?),
            FIXED_64 => Self::Number(u64::from_le_bytes(input.array()?)),
            FIXED_32 => Self::Number(u32::from_le_bytes(input.array()?).into()),
            DELIMITED => {
                let length = input.varint()?;
                Self::Bytes(input.take(length)?)
            }
            _ => return Err(format!("there is no wire type {wire_type}")),
        })
    }
}

/// Reads one record's message, and those in its `Any` fields, within one memory limit.
#[derive(Debug, Default)]
pub(super) struct Reader {
    memory_bytes: usize,
}

impl Reader {
    pub(super) fn read(
        &mut self,
        of: MessageDescriptor,
        bytes: &[u8],
        depth: usize,
    ) -> Result<DynamicMessage, String> {
        self.charge(bytes.len())?;
        self.measure(&of, &mut Input(bytes), depth)?;
        // The library trusts descriptors to come from a compiler, and panics if they do not.
        match catch_unwind(AssertUnwindSafe(|| DynamicMessage::decode(of, bytes))) {
            Ok(decoded) => decoded.map_err(|error| error.to_string()),
            Err(_) => Err("the schema is inconsistent".to_owned()),
        }
    }

    fn measure(
        &mut self,
        of: &MessageDescriptor,
        input: &mut Input<'_>,
        depth: usize,
    ) -> Result<(), String> {
        let depth = deeper(depth)?;
        // Absent fields count too, because writing visits them.
        self.charge(MESSAGE_BYTES + of.fields().len())?;
        while !input.0.is_empty() {
            let tag = input.varint()?;
            let (number, wire_type) = (tag >> 3, tag & 7);
            // The library checks that this ends an open group.
            if wire_type == END_GROUP {
                break;
            }
            self.charge(VALUE_BYTES)?;
            let declared = u32::try_from(number).ok().and_then(|number| {
                let field = of
                    .get_field(number)
                    .map(|field| (field.kind(), field.is_group()));
                field.or_else(|| {
                    of.get_extension(number)
                        .map(|field| (field.kind(), field.is_group()))
                })
            });
            let Some((kind, is_group)) = declared else {
                self.measure_unknown(wire_type, input, depth)?;
                continue;
            };
            match (wire_type, kind) {
                (START_GROUP, Kind::Message(inner)) if is_group => {
                    self.measure(&inner, input, depth)?
                }
                (DELIMITED, kind) => {
                    let length = input.varint()?;
                    self.measure_delimited(&kind, input.take(length)?, depth)?;
                }
                (VARINT, kind) if kind.as_message().is_none() => _ = input.varint()?,
                (FIXED_64, Kind::Double | Kind::Fixed64 | Kind::Sfixed64) => {
                    _ = input.array::<8>()?
                }
                (FIXED_32, Kind::Float | Kind::Fixed32 | Kind::Sfixed32) => {
                    _ = input.array::<4>()?
                }
                _ => {
                    return Err(format!(
                        "field {number} of {} has the wrong wire type",
                        of.full_name()
                    ));
                }
            }
        }
        Ok(())
    }

    fn measure_unknown(
        &mut self,
        wire_type: u64,
        input: &mut Input<'_>,
        depth: usize,
    ) -> Result<(), String> {
        if wire_type != START_GROUP {
            return Unknown::read(wire_type, input).map(drop);
        }
        self.charge(MESSAGE_BYTES)?;
        loop {
            match input.varint()? & 7 {
                END_GROUP => return Ok(()),
                inner => self.measure_unknown(inner, input, deeper(depth)?)?,
            }
            self.charge(VALUE_BYTES)?;
        }
    }

    fn measure_delimited(&mut self, kind: &Kind, bytes: &[u8], depth: usize) -> Result<(), String> {
        let packed = match kind {
            Kind::Message(inner) => return self.measure(inner, &mut Input(bytes), depth),
            Kind::String | Kind::Bytes => 0,
            Kind::Double | Kind::Fixed64 | Kind::Sfixed64 => bytes.len() / 8,
            Kind::Float | Kind::Fixed32 | Kind::Sfixed32 => bytes.len() / 4,
            _ => bytes.iter().filter(|byte| **byte < 0x80).count(),
        };
        self.charge(packed * VALUE_BYTES)
    }

    fn charge(&mut self, bytes: usize) -> Result<(), String> {
        self.memory_bytes += bytes;
        match self.memory_bytes <= MAX_MEMORY_BYTES {
            true => Ok(()),
            false => Err(format!(
                "it would need more than {} MiB of memory",
                MAX_MEMORY_BYTES >> 20
            )),
        }
    }
}
