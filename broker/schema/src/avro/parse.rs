//! Parses Avro schemas with `apache-avro`, after bounding what it will have to do.

use apache_avro::{AvroResult, Schema, validator};
use serde_json::{Map, Value, json};

/// The attributes that decoding needs. The library would copy a type for each alias, and reject
/// defaults that registries accept.
const ATTRIBUTES: [&str; 11] = [
    "type",
    "name",
    "namespace",
    "fields",
    "symbols",
    "items",
    "values",
    "size",
    "logicalType",
    "precision",
    "scale",
];
/// The library copies a type for each record around it, so a JSON value weighs its depth.
const MAX_WEIGHT: usize = 1_000_000;
const MAX_NAME_BYTES: usize = 512;

/// Parses schemas of which each may use the names that those before it define.
pub(super) fn schemas<'a>(texts: impl Iterator<Item = &'a str>) -> Result<Vec<Schema>, String> {
    // These fail only if they have been called before.
    let _ = validator::set_schema_name_validator(Box::new(AnyName));
    let _ = validator::set_schema_namespace_validator(Box::new(AnyName));
    let _ = validator::set_record_field_name_validator(Box::new(AnyName));
    let _ = validator::set_enum_symbol_name_validator(Box::new(AnyName));

    let (mut fields, mut weight) = (Vec::new(), 0);
    for (index, text) in texts.enumerate() {
        // `serde_json` refuses more than 128 levels.
        let mut schema: Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
        weight += reduce(&mut schema, 1)?;
        fields.push(json!({"name": index.to_string(), "type": schema}));
    }
    if weight > MAX_WEIGHT {
        return Err("it has too many nested types".to_owned());
    }
    // The fields of a record are parsed in order, whereas `parse_list` recurses across schemas.
    match Schema::parse(json!({"type": "record", "name": "(all)", "fields": fields})) {
        Ok(Schema::Record(all)) => Ok(all.fields.into_iter().map(|it| it.schema).collect()),
        Ok(_) => unreachable!("a record is parsed as a record"),
        Err(error) => Err(error.to_string()),
    }
}

/// Removes what decoding does not need, and returns the weight of the rest.
fn reduce(value: &mut Value, depth: usize) -> Result<usize, String> {
    let inner: Result<usize, String> = match value {
        Value::Object(object) => {
            mark_connect_decimal(object);
            object.retain(|name, _| ATTRIBUTES.contains(&name.as_str()));
            object.values_mut().map(|it| reduce(it, depth + 1)).sum()
        }
        Value::Array(items) => items.iter_mut().map(|it| reduce(it, depth + 1)).sum(),
        Value::String(name) if name.len() > MAX_NAME_BYTES => {
            Err(format!("a name has more than {MAX_NAME_BYTES} bytes"))
        }
        _ => Ok(0),
    };
    Ok(depth + inner?)
}

/// Adds Avro's `decimal` logical type to a Kafka Connect decimal. Converters omit the logical type
/// if they know no precision.
fn mark_connect_decimal(object: &mut Map<String, Value>) {
    let is_decimal = object
        .get("connect.name")
        .is_some_and(|name| name == "org.apache.kafka.connect.data.Decimal");
    let scale = object
        .get("connect.parameters")
        .and_then(|parameters| parameters["scale"].as_str()?.parse::<u32>().ok());
    if let Some(scale) =
        scale.filter(|_| is_decimal && object.get("type").is_some_and(|of| of == "bytes"))
    {
        let attributes = [
            ("logicalType", json!("decimal")),
            ("scale", json!(scale)),
            ("precision", json!(scale.max(1))),
        ];
        object.extend(attributes.map(|(name, value)| (name.to_owned(), value)));
    }
}

/// Producers use names that the specification forbids, such as namespaces with hyphens.
struct AnyName;

impl validator::SchemaNameValidator for AnyName {
    fn validate(&self, name: &str) -> AvroResult<usize> {
        Ok(name.rfind('.').map_or(0, |dot| dot + 1))
    }
}

impl validator::SchemaNamespaceValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl validator::RecordFieldNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl validator::EnumSymbolNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}
