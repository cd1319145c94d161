//! A schema in any format, resolved once and then used for many records.

use serde::Deserialize;

use crate::avro::Avro;
use crate::error::DecodeError;
use crate::framing::Payload;
use crate::json::Json;
use crate::json_schema;
use crate::protobuf::Protobuf;

/// A schema's language. The registry omits it for Avro.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Format {
    #[default]
    Avro,
    Protobuf,
    #[serde(rename = "JSON")]
    JsonSchema,
}

/// A schema's text, with everything that it refers to.
#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) format: Format,
    pub(crate) text: String,
    /// Names and texts, each after those that it refers to.
    pub(crate) references: Vec<(String, String)>,
}

impl Source {
    pub(crate) fn size(&self) -> usize {
        self.text.len() + self.references.iter().map(|it| it.1.len()).sum::<usize>()
    }
}

/// Decodes the records that were written with one schema.
#[derive(Debug)]
pub struct Schema(Decoder);

#[derive(Debug)]
enum Decoder {
    Avro(Avro),
    Protobuf(Protobuf),
    JsonSchema { title: Option<String> },
}

impl Schema {
    pub(crate) fn parse(source: &Source) -> Result<Self, String> {
        let (text, references) = (&source.text, &source.references);
        Ok(Self(match source.format {
            Format::Avro => Decoder::Avro(Avro::parse(text, references)?),
            Format::Protobuf => Decoder::Protobuf(Protobuf::parse(text, references)?),
            Format::JsonSchema => Decoder::JsonSchema {
                title: json_schema::title(text),
            },
        }))
    }

    pub fn format(&self) -> Format {
        match self.0 {
            Decoder::Avro(_) => Format::Avro,
            Decoder::Protobuf(_) => Format::Protobuf,
            Decoder::JsonSchema { .. } => Format::JsonSchema,
        }
    }

    /// Returns the name of the payload's type. A Protobuf schema may have several.
    pub fn name(&self, payload: Payload<'_>) -> Option<String> {
        match &self.0 {
            Decoder::Avro(avro) => avro.name().map(str::to_owned),
            Decoder::Protobuf(protobuf) => protobuf.name(payload),
            Decoder::JsonSchema { title } => title.clone(),
        }
    }

    /// Appends the payload to `out` as compact JSON in UTF-8. An error leaves `out` as it was.
    pub fn decode(&self, payload: Payload<'_>, out: &mut Vec<u8>) -> Result<(), DecodeError> {
        let start = out.len();
        let mut json = Json::new(out, payload.bytes.len());
        let decoded = match &self.0 {
            Decoder::Avro(avro) => avro.decode(payload.bytes, &mut json),
            Decoder::Protobuf(protobuf) => protobuf.decode(payload, &mut json),
            Decoder::JsonSchema { .. } => json_schema::decode(payload.bytes, &mut json),
        };
        if decoded.is_err() {
            out.truncate(start);
        }
        decoded.map_err(DecodeError)
    }
}
