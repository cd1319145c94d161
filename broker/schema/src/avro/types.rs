//! Avro's types, with names resolved to indexes so that decoding looks nothing up.

use std::collections::HashMap;

use apache_avro::schema::{InnerDecimalSchema, Name, Schema, UuidSchema};

const VARIABLE_SCALE_DECIMAL: &str = "io.debezium.data.VariableScaleDecimal";

/// A size is that of a `fixed`. Without one, the data has a length.
#[derive(Debug)]
pub(super) enum Type {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    String,
    Bytes(Option<usize>),
    Enum(Vec<String>),
    Array(Box<Type>),
    Map(Box<Type>),
    Record(Vec<(String, Type)>),
    /// An index into [`Types`].
    Named(usize),
    Union {
        branches: Vec<Type>,
        /// Several branches are records, which their fields alone may not tell apart.
        names_records: bool,
    },
    Decimal {
        size: Option<usize>,
        scale: i64,
    },
    BigDecimal,
    /// Debezium's variable-scale decimal: an Avro record with a scale and an unscaled value.
    VariableDecimal,
    Uuid,
    Duration,
    Date,
    /// Units per second.
    Time(i64),
    /// Units per second, and the suffix for the time zone.
    Timestamp(i64, &'static str),
}

/// The definitions of the named types.
#[derive(Debug, Default)]
pub(super) struct Types {
    definitions: Vec<(String, Type)>,
    indexes: HashMap<Name, usize>,
}

impl Types {
    pub(super) fn get(&self, index: usize) -> &Type {
        &self.definitions[index].1
    }

    pub(super) fn record_name(&self, of: &Type) -> Option<&str> {
        let Type::Named(index) = of else { return None };
        let (name, definition) = &self.definitions[*index];
        matches!(definition, Type::Record(_)).then_some(name.as_str())
    }

    /// Converts a schema, and adds the types that it defines.
    pub(super) fn resolve(&mut self, schema: &Schema) -> Result<Type, String> {
        let is_reference = matches!(schema, Schema::Ref { .. });
        let Some(name) = schema.name().filter(|_| !is_reference) else {
            return self.convert(schema);
        };
        // The name comes first, because a record may contain itself.
        let index = self.definitions.len();
        self.indexes.insert(name.clone(), index);
        self.definitions
            .push((name.fullname(None), Type::Record(Vec::new())));
        self.definitions[index].1 = self.convert(schema)?;
        Ok(Type::Named(index))
    }

    fn convert(&mut self, schema: &Schema) -> Result<Type, String> {
        Ok(match schema {
            Schema::Null => Type::Null,
            Schema::Boolean => Type::Boolean,
            Schema::Int => Type::Int,
            Schema::Long => Type::Long,
            Schema::Float => Type::Float,
            Schema::Double => Type::Double,
            Schema::String | Schema::Uuid(UuidSchema::String) => Type::String,
            Schema::Bytes | Schema::Uuid(UuidSchema::Bytes) => Type::Bytes(None),
            Schema::Fixed(fixed) => Type::Bytes(Some(fixed.size)),
            Schema::Enum(it) => Type::Enum(it.symbols.clone()),
            Schema::Array(array) => Type::Array(Box::new(self.resolve(&array.items)?)),
            Schema::Map(map) => Type::Map(Box::new(self.resolve(&map.types)?)),
            Schema::Record(record) => {
                let mut fields = Vec::new();
                for field in &record.fields {
                    fields.push((field.name.clone(), self.resolve(&field.schema)?));
                }
                let is_decimal = record.name.fullname(None) == VARIABLE_SCALE_DECIMAL;
                match fields[..] {
                    [(_, Type::Int), (_, Type::Bytes(None))] if is_decimal => Type::VariableDecimal,
                    _ => Type::Record(fields),
                }
            }
            Schema::Ref { name } => {
                let index = self.indexes.get(name);
                Type::Named(*index.ok_or_else(|| format!("{name} is not defined"))?)
            }
            Schema::Union(union) => {
                let branches = union.variants().iter().map(|it| self.resolve(it));
                let branches = branches.collect::<Result<Vec<_>, _>>()?;
                let records = branches.iter().filter_map(|it| self.record_name(it));
                let names_records = records.count() > 1;
                Type::Union {
                    branches,
                    names_records,
                }
            }
            Schema::Decimal(decimal) => Type::Decimal {
                size: match &decimal.inner {
                    InnerDecimalSchema::Bytes => None,
                    InnerDecimalSchema::Fixed(fixed) => Some(fixed.size),
                },
                scale: i64::try_from(decimal.scale).map_err(|_| "a scale is out of range")?,
            },
            Schema::BigDecimal => Type::BigDecimal,
            Schema::Uuid(UuidSchema::Fixed(_)) => Type::Uuid,
            Schema::Duration(_) => Type::Duration,
            Schema::Date => Type::Date,
            Schema::TimeMillis => Type::Time(1000),
            Schema::TimeMicros => Type::Time(1_000_000),
            Schema::TimestampMillis => Type::Timestamp(1000, "Z"),
            Schema::TimestampMicros => Type::Timestamp(1_000_000, "Z"),
            Schema::TimestampNanos => Type::Timestamp(1_000_000_000, "Z"),
            Schema::LocalTimestampMillis => Type::Timestamp(1000, ""),
            Schema::LocalTimestampMicros => Type::Timestamp(1_000_000, ""),
            Schema::LocalTimestampNanos => Type::Timestamp(1_000_000_000, ""),
        })
    }
}
