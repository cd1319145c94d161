use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::prost::encoding::encode_varint;

use crate::framing::Payload;
use crate::schema::{Format, Schema};
use crate::testing::{check, check_mutations, parse, payload};

const STATE: &str =
    "syntax = 'proto3'; enum State { option allow_alias = true; NEW = 0; PAID = 1; DONE = 1; }";
const SHOP: &str = "
    syntax = 'proto3';
    package shop;
    import 'state.proto';
    import 'confluent/meta.proto';
    import 'confluent/type/decimal.proto';
    import 'google/protobuf/any.proto';
    import 'google/protobuf/duration.proto';
    import 'google/protobuf/struct.proto';
    import 'google/protobuf/timestamp.proto';
    import 'google/type/money.proto';
    message Payment {
      string payer_name = 2 [(confluent.field_meta) = {tags: ['PII']}];
      int64 id = 1;
      map<string, State> states = 3;
      repeated sint32 parts = 4;
      message Line { bool taxed = 1; }
    }
    message Known {
      confluent.type.Decimal decimal = 1;
      google.protobuf.Timestamp at = 2;
      google.protobuf.Duration took = 3;
      google.type.Money money = 4;
      google.protobuf.Value value = 5;
      google.protobuf.Any any = 6;
    }
    message Tree { repeated Tree children = 1; }";

fn shop() -> Schema {
    parse(Format::Protobuf, SHOP, &[("state.proto", STATE)]).unwrap()
}

fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    let mut field = vec![(number << 3) | 2];
    encode_varint(bytes.len() as u64, &mut field);
    field.extend(bytes);
    field
}

fn any(name: &str, bytes: &[u8]) -> Vec<u8> {
    [field(1, name.as_bytes()), field(2, bytes)].concat()
}

fn message(index: u8, bytes: &[u8]) -> Vec<u8> {
    [&[2, index * 2][..], bytes].concat()
}

#[test]
fn fields_are_in_the_order_of_the_schema() {
    let schema = shop();
    let bytes = b"\0\x08\xe7\x24\x12\x02\xc3\xbc\x1a\x05\x0a\x01z\x10\x01\x1a\x05\x0a\x01y\x10\x07\x22\x02\x01\x02";
    let full = r#"{"payer_name":"ü","id":4711,"states":{"y":7,"z":"PAID"},"parts":[-1,1]}"#;
    check(&schema, bytes, Ok(full));
    check(
        &schema,
        b"\0",
        Ok(r#"{"payer_name":"","id":0,"states":{},"parts":[]}"#),
    );
    check_mutations(&schema, bytes);
}

#[test]
fn indexes_count_the_messages_as_they_were_registered() {
    let schema = shop();
    check(&schema, b"\x04\0\0\x08\x01", Ok(r#"{"taxed":true}"#));
    let in_header = Payload {
        bytes: b"\x08\x01",
        in_header: Some(b"\x04\0\0"),
    };
    let mut out = Vec::new();
    schema.decode(in_header, &mut out).unwrap();
    assert_eq!(out, br#"{"taxed":true}"#);

    let text = "syntax = 'proto3'; message A { repeated MEntry m = 1;
        message MEntry { option map_entry = true; int32 key = 1; int32 value = 2; } message B {} }";
    let descriptor = super::parse::compile(text, &[]).unwrap().encode_to_vec();
    for text in [text.to_owned(), BASE64_STANDARD.encode(descriptor)] {
        let schema = parse(Format::Protobuf, &text, &[]).unwrap();
        assert_eq!(schema.name(payload(b"\x04\0\x02")).unwrap(), "A.B");
        check(&schema, b"\0\x0a\x02\x08\x05", Ok(r#"{"m":{"5":0}}"#));
    }
}

#[test]
fn well_known_types_are_readable() {
    let (schema, mut all) = (shop(), Vec::new());
    for (bytes, expected) in [
        (field(1, b"\x0a\x01\xfb\x18\x02"), r#"{"decimal":-0.05}"#),
        (field(2, b"\x08\x3d"), r#"{"at":"1970-01-01T00:01:01Z"}"#),
        (field(3, b"\x08\x02\x10\x01"), r#"{"took":"2.000000001s"}"#),
        (
            field(4, b"\x0a\x03EUR\x10\x05"),
            r#"{"money":{"currency_code":"EUR","units":5,"nanos":0}}"#,
        ),
        (field(5, b"\x32\x04\x0a\x02\x08\0"), r#"{"value":[null]}"#),
        (
            field(6, &any("/Other", b"abc")),
            r#"{"any":{"type_url":"/Other","value":"YWJj"}}"#,
        ),
        (
            field(6, &any("/shop.Tree", b"")),
            r#"{"any":{"type_url":"/shop.Tree","value":{"children":[]}}}"#,
        ),
    ] {
        check(&schema, &message(1, &bytes), Ok(expected));
        all.extend(bytes);
    }
    check_mutations(&schema, &message(1, &all));
}

#[test]
fn unknown_fields_are_shown_by_number() {
    let (schema, bytes) = (
        shop(),
        message(2, b"\x52\x03INV\x48\x01\x52\x01\xff\x48\x02"),
    );
    check(
        &schema,
        &bytes,
        Ok(r#"{"children":[],"9":[1,2],"10":["INV","/w=="]}"#),
    );
    check_mutations(&schema, &bytes);
}

#[test]
fn ordinary_records_below_a_megabyte_are_decoded() {
    let fields = String::from_iter(
        (1..=300).map(|number| format!("int32 a_field_with_a_long_name_{number} = {number};")),
    );
    let text = format!(
        "syntax = 'proto3'; message List {{ repeated Wide items = 1; }} message Wide {{ {fields} }}"
    );
    let schema = parse(Format::Protobuf, &text, &[]).unwrap();
    for count in [40, 100_000] {
        let item = r#"{"a_field_with_a_long_name_1":1,"a_field_with_a_long_name_2":2,"a_field_with_a_long_name_3":3}"#;
        let bytes = message(0, &field(1, b"\x08\x01\x10\x02\x18\x03").repeat(count));
        check(
            &schema,
            &bytes,
            Ok(&format!(r#"{{"items":[{}]}}"#, vec![item; count].join(","))),
        );
    }
}

#[test]
fn bad_records_have_a_reason() {
    let schema = shop();
    let trees = (0..2000).fold(Vec::new(), |inner, _| field(1, &inner));
    let anys = (0..2000).fold(Vec::new(), |inner, _| field(6, &any("/shop.Known", &inner)));
    for (bytes, part) in [
        (Vec::new(), "indexes"),
        (message(3, b""), "indexes"),
        (message(0, &[0x4b; 2000]), "nested"),
        (message(0, b"\x12\x05a"), "too early"),
        (message(0, b"\x12\x01\xff"), "UTF-8"),
        (message(0, b"\x18\x01"), "wire type"),
        (message(0, &field(4, &vec![0; 4 << 20])), "memory"),
        (message(2, &b"\x0a\0".repeat(400_000)), "memory"),
        (message(2, &trees), "nested"),
        (message(1, &anys), "nested"),
    ] {
        check(&schema, &bytes, Err(part));
    }
}

#[test]
fn imports_are_built_in_and_never_files() {
    let import = |path: &str| parse(Format::Protobuf, &format!("import '{path}.proto';"), &[]);
    let names = "calendar_period color date datetime dayofweek decimal expr fraction interval latlng \
                 localized_text money month phone_number postal_address quaternion timeofday";
    for name in names.split(' ') {
        import(&format!("google/type/{name}")).expect(name);
    }
    import("confluent/type/variant").unwrap();
    import("confluent/types/decimal").unwrap();
    let error = parse(Format::Protobuf, "import 'Cargo.toml';", &[]).unwrap_err();
    assert!(error.contains("not found"), "{error}");
}

#[test]
fn deeply_nested_options_are_not_interpreted() {
    let text = format!(
        "import 'google/protobuf/descriptor.proto'; message A {{ optional A a = 1; }}
         extend google.protobuf.FileOptions {{ optional A a = 5000; }} option (a) = {{ {} {} }};",
        "a {".repeat(50_000),
        "}".repeat(50_000)
    );
    check(
        &parse(Format::Protobuf, &text, &[]).unwrap(),
        b"\0",
        Ok("{}"),
    );
}
