//! Writes Avro's binary encoding as JSON in one pass. No count or length in a record causes an
//! allocation.

mod parse;
#[cfg(test)]
mod tests;
mod types;

use uuid::Uuid;

use self::types::{Type, Types};
use crate::input::{Input, deeper};
use crate::json::{Json, Written};
use crate::time::{SECOND_NANOS, Time, Timestamp, date};

#[derive(Debug)]
pub(crate) struct Avro {
    root: Type,
    types: Types,
}

impl Avro {
    pub(crate) fn parse(text: &str, references: &[(String, String)]) -> Result<Self, String> {
        let texts = references.iter().map(|it| it.1.as_str()).chain([text]);
        let (mut root, mut types) = (Type::Null, Types::default());
        for schema in parse::schemas(texts)? {
            root = types.resolve(&schema)?;
        }
        Ok(Self { root, types })
    }

    pub(crate) fn name(&self) -> Option<&str> {
        self.types.record_name(&self.root)
    }

    pub(crate) fn decode(&self, bytes: &[u8], json: &mut Json<'_>) -> Written {
        // Avro normally writes a length before `bytes`. If the whole schema is `bytes`, Confluent's
        // Java serializer omits that length. Other serializers still write it if the schema has a
        // logical type. So check whether the data seems to start with its own length.
        let mut input = Input(bytes);
        let has_length = input
            .zigzag()
            .is_ok_and(|length| length > 0 && usize::try_from(length) == Ok(input.0.len()));
        match self.root {
            Type::Bytes(None) => return json.bytes(bytes),
            Type::Decimal { size: None, scale } if has_length => {
                return Err(ambiguous_decimal(bytes, input.0, scale)?);
            }
            Type::Decimal { size: None, scale } => return json.decimal(bytes, scale),
            Type::BigDecimal if !has_length => return big_decimal(Input(bytes), json),
            _ => {}
        }
        let mut reader = Reader {
            types: &self.types,
            input: Input(bytes),
            field: None,
        };
        match (reader.value(&self.root, 0, json), reader.field) {
            (Ok(()), _) => reader.input.finish(),
            (Err(why), Some(field)) => Err(format!("{why}, at field {field}")),
            (Err(why), None) => Err(why),
        }
    }
}

struct Reader<'a> {
    types: &'a Types,
    input: Input<'a>,
    /// The field that was begun last, for errors.
    field: Option<&'a str>,
}

impl<'a> Reader<'a> {
    fn value(&mut self, of: &'a Type, depth: usize, json: &mut Json<'_>) -> Written {
        let types = self.types;
        match of {
            Type::Null => json.raw("null"),
            Type::Boolean => match self.input.array::<1>()? {
                [0] => json.raw("false"),
                [1] => json.raw("true"),
                [_] => Err("a boolean is neither 0 nor 1".to_owned()),
            },
            Type::Int => json.value(&self.int()?),
            Type::Long => json.value(&self.input.zigzag()?),
            Type::Float => json.float(f32::from_le_bytes(self.input.array()?)),
            Type::Double => json.float(f64::from_le_bytes(self.input.array()?)),
            Type::String => json.value(self.string()?),
            Type::Bytes(size) => json.bytes(self.bytes(*size)?),
            Type::Enum(symbols) => json.value(self.choose(symbols, "enum symbol")?),
            Type::Array(item) => self.blocks(item, false, deeper(depth)?, json),
            Type::Map(value) => self.blocks(value, true, deeper(depth)?, json),
            Type::Record(fields) => self.record(fields, deeper(depth)?, json),
            Type::Named(index) => self.value(types.get(*index), depth, json),
            Type::Union {
                branches,
                names_records,
            } => {
                let branch = self.choose(branches, "union branch")?;
                let Some(name) = types.record_name(branch).filter(|_| *names_records) else {
                    return self.value(branch, depth, json);
                };
                json.raw("{")?;
                json.key(name)?;
                self.value(branch, depth, json)?;
                json.raw("}")
            }
            Type::Decimal { size, scale } => json.decimal(self.bytes(*size)?, *scale),
            Type::BigDecimal => big_decimal(Input(self.bytes(None)?), json),
            Type::VariableDecimal => {
                let scale = self.int()?;
                json.decimal(self.bytes(None)?, scale.into())
            }
            Type::Uuid => json.quoted(Uuid::from_bytes(self.input.array()?)),
            Type::Duration => self.duration(json),
            Type::Date => self.time(1, json, |days, _| date(days)),
            Type::Time(per_second) => self.time(*per_second, json, Time::new),
            Type::Timestamp(per_second, zone) => self.time(*per_second, json, |seconds, nanos| {
                Timestamp::new(seconds, nanos, zone)
            }),
        }
    }

    fn record(
        &mut self,
        fields: &'a [(String, Type)],
        depth: usize,
        json: &mut Json<'_>,
    ) -> Written {
        json.raw("{")?;
        for (name, of) in fields {
            self.field = Some(name);
            json.key(name)?;
            self.value(of, depth, json)?;
        }
        json.raw("}")
    }

    fn blocks(&mut self, of: &'a Type, is_map: bool, depth: usize, json: &mut Json<'_>) -> Written {
        json.raw(if is_map { "{" } else { "[" })?;
        loop {
            let count = self.input.zigzag()?;
            if count == 0 {
                return json.raw(if is_map { "}" } else { "]" });
            }
            if count < 0 {
                // The block's size follows, for readers that skip it.
                self.input.zigzag()?;
            }
            for _ in 0..count.unsigned_abs() {
                match is_map {
                    true => json.key(self.string()?)?,
                    false => json.item()?,
                }
                self.value(of, depth, json)?;
            }
        }
    }

    /// A number outside the calendar, such as the largest long for "never", stays a number.
    fn time<T: std::fmt::Display>(
        &mut self,
        per_second: i64,
        json: &mut Json<'_>,
        convert: impl FnOnce(i64, i64) -> Option<T>,
    ) -> Written {
        let number = self.input.zigzag()?;
        let nanos = number.rem_euclid(per_second) * (SECOND_NANOS / per_second);
        match convert(number.div_euclid(per_second), nanos) {
            Some(time) => json.quoted(time),
            None => json.value(&number),
        }
    }

    fn duration(&mut self, json: &mut Json<'_>) -> Written {
        json.raw("{")?;
        for name in ["months", "days", "milliseconds"] {
            json.key(name)?;
            json.value(&u32::from_le_bytes(self.input.array()?))?;
        }
        json.raw("}")
    }

    fn choose<T>(&mut self, choices: &'a [T], what: &str) -> Result<&'a T, String> {
        let index = self.input.zigzag()?;
        let found = usize::try_from(index).ok().and_then(|it| choices.get(it));
        found.ok_or_else(|| format!("there is no {what} {index}"))
    }

    fn int(&mut self) -> Result<i32, String> {
        i32::try_from(self.input.zigzag()?).map_err(|_| "an int has more than 32 bits".to_owned())
    }

    fn string(&mut self) -> Result<&'a str, String> {
        str::from_utf8(self.bytes(None)?).map_err(|_| "a string is not UTF-8".to_owned())
    }

    fn bytes(&mut self, size: Option<usize>) -> Result<&'a [u8], String> {
        if let Some(size) = size {
            return self.input.take(size);
        }
        let length = self.input.zigzag()?;
        self.input.take(length)
    }
}

/// Builds the error message for an ambiguous decimal, whose first byte could be either a length
/// prefix or a part of the number. The message gives both readings.
fn ambiguous_decimal(whole: &[u8], after_length: &[u8], scale: i64) -> Result<String, String> {
    let mut text = Vec::new();
    let mut json = Json::new(&mut text, whole.len());
    json.decimal(whole, scale)?;
    json.raw(" from Java's serializer, or ")?;
    json.decimal(after_length, scale)?;
    Ok(format!(
        "the decimal is {} from one that writes a length",
        String::from_utf8_lossy(&text)
    ))
}

fn big_decimal(mut input: Input<'_>, json: &mut Json<'_>) -> Written {
    let length = input.zigzag()?;
    json.decimal(input.take(length)?, input.zigzag()?)?;
    input.finish()
}
