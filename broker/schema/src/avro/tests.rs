use crate::schema::Format;
use crate::testing::{check, check_mutations, parse, payload};

const MONEY: &str = r#"{"type": "record", "name": "Money", "namespace": "my-shop", "fields": [
    {"name": "value",
     "type": {"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 2}}]}"#;
const PAYMENT: &str = r#"{"type": "record", "name": "my-shop.Payment", "fields": [
    {"name": "payer", "type": "string"},
    {"name": "amount", "type": "Money"},
    {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
    {"name": "state", "type": {"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]}},
    {"name": "rates", "type": {"type": "map", "values": {"type": "array", "items": "float"}}},
    {"name": "refund", "type": ["null", "Payment", "Money"]}]}"#;
/// Written by Python's fastavro.
const RECORD: &[u8] = b"\x0e\x4d\xc3\xbc\x6c\x6c\x65\x72\x12\x42\xed\x12\x3b\x0b\xd8\x20\x3a\x12\
    \xf4\xdb\xe2\xcb\xbe\x63\x02\x02\x02\x61\x02\xcd\xcc\xcc\x3d\x00\x00\x04\
    \x02\xfb";

const LARGEST_LONG: &[u8] = b"\xfe\xff\xff\xff\xff\xff\xff\xff\xff\x01";

#[track_caller]
fn row(schema: &str, bytes: &[u8], expected: Result<&str, &str>) {
    check(&parse(Format::Avro, schema, &[]).unwrap(), bytes, expected);
}

fn logical(of: &str, name: &str) -> String {
    format!(r#"{{"type": "{of}", "logicalType": "{name}"}}"#)
}

fn array(of: &str) -> String {
    format!(r#"{{"type": "array", "items": "{of}"}}"#)
}

fn record(field: &str) -> String {
    format!(r#"{{"type": "record", "name": "R", "fields": [{{"name": "f", {field}}}]}}"#)
}

#[test]
fn a_record_with_a_reference_is_decoded() {
    let schema = parse(Format::Avro, PAYMENT, &[("my-shop.Money", MONEY)]).unwrap();
    assert_eq!(schema.name(payload(RECORD)).unwrap(), "my-shop.Payment");
    let expected = concat!(
        r#"{"payer":"Müller","amount":{"value":12345678901234567890.10},"#,
        r#""at":"2024-02-29T12:00:00.250Z","state":"PAID","rates":{"a":[0.1]},"#,
        r#""refund":{"my-shop.Money":{"value":-0.05}}}"#
    );
    check(&schema, RECORD, Ok(expected));
    check(&schema, &RECORD[..3], Err("too early, at field payer"));
    check_mutations(&schema, RECORD);
}

#[test]
fn each_type_is_readable() {
    row(r#""long""#, LARGEST_LONG, Ok("9223372036854775807"));
    row(r#""double""#, &f64::NAN.to_le_bytes(), Ok(r#""NaN""#));
    row(r#""bytes""#, b"abc", Ok(r#""YWJj""#));
    row(r#"["null", "bytes"]"#, b"\x02\x06abc", Ok(r#""YWJj""#));
    row(&array("int"), b"\x03\x04\x02\x04\x02\x05\0", Ok("[1,2,-3]"));
    row(
        &logical("bytes", "big-decimal"),
        b"\x06\x02\x7b\x02",
        Ok("12.3"),
    );
    row(&logical("int", "date"), b"\x01", Ok(r#""1969-12-31""#));
    row(
        &logical("long", "time-micros"),
        b"\x02",
        Ok(r#""00:00:00.000001""#),
    );
    row(
        &logical("long", "local-timestamp-nanos"),
        b"\x01",
        Ok(r#""1969-12-31T23:59:59.999999999""#),
    );
    row(
        &logical("long", "timestamp-millis"),
        LARGEST_LONG,
        Ok("9223372036854775807"),
    );
    row(
        &record(r#""type": "int", "default": null"#),
        b"\0",
        Ok(r#"{"f":0}"#),
    );
}

#[test]
fn a_decimal_that_is_the_whole_schema_is_never_guessed() {
    let schema = r#"{"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}"#;
    row(schema, b"\x04\xe2", Ok("12.50"));
    row(schema, b"\0", Ok("0.00"));
    row(
        schema,
        b"\x02\x32",
        Err("5.62 from Java's serializer, or 0.50"),
    );
    row(
        &logical("bytes", "big-decimal"),
        b"\x02\x7b\x02",
        Ok("12.3"),
    );
}

#[test]
fn debeziums_decimals_are_numbers() {
    let variable = r#""type": {"type": "record", "name": "VariableScaleDecimal", "namespace": "io.debezium.data",
        "fields": [{"name": "scale", "type": "int"}, {"name": "value", "type": "bytes"}]}"#;
    row(&record(variable), b"\x04\x04\x02\x32", Ok(r#"{"f":5.62}"#));
    let fixed = r#""type": {"type": "bytes", "connect.name": "org.apache.kafka.connect.data.Decimal",
        "connect.parameters": {"scale": "2"}}"#;
    row(&record(fixed), b"\x04\x02\x32", Ok(r#"{"f":5.62}"#));
}

#[test]
fn bad_records_have_a_reason() {
    row(r#""int""#, b"\0\0\0", Err("2 bytes are left over"));
    row(r#""int""#, LARGEST_LONG, Err("32 bits"));
    row(r#""long""#, &[0xff; 11], Err("64 bits"));
    row(r#""boolean""#, b"\x02", Err("boolean"));
    row(r#""string""#, b"\x02\xff", Err("UTF-8"));
    row(r#""string""#, b"\x01", Err("out of range"));
    row(r#""string""#, LARGEST_LONG, Err("too early"));
    row(r#"["null", "int"]"#, b"\x04", Err("no union branch 2"));
    row(&array("null"), LARGEST_LONG, Err("too large"));
    row(&record(r#""type": "R""#), b"", Err("nested"));
    row(
        &record(r#""type": ["null", "R"]"#),
        &[2; 100_000],
        Err("nested"),
    );
}

#[test]
fn bad_schemas_have_a_reason() {
    let heavy = [
        "[".repeat(100),
        "0,".repeat(10_000),
        "0".to_owned(),
        "]".repeat(100),
    ];
    for (text, part) in [
        (PAYMENT.to_owned(), "Money"),
        ("[".repeat(100_000), "recursion limit"),
        (heavy.concat(), "too many"),
        (array(&"a".repeat(513)), "a name has"),
    ] {
        let error = parse(Format::Avro, &text, &[]).unwrap_err();
        assert!(error.contains(part), "{error}");
    }
}
