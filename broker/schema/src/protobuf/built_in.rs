//! The imports that Confluent's serializers do not register, apart from `google/protobuf`. Their
//! field names and numbers are fixed by the wire format of Confluent's and Google's common types.

/// Returns the text of the import `path`, if it is built in.
pub(super) fn source(path: &str) -> Option<String> {
    let (directory, name) = path.strip_suffix(".proto")?.rsplit_once('/')?;
    let body = match (directory, name) {
        // It declares only options, which are dropped.
        ("confluent", "meta") => String::new(),
        ("confluent/type", "decimal") => {
            message("Decimal", "bytes value, uint32 precision, int32 scale")
        }
        ("confluent/type", "variant") => message("Variant", "bytes metadata value"),
        ("confluent/types", "decimal") => {
            "import public 'confluent/type/decimal.proto';".to_owned()
        }
        ("google/type", _) => google_type(name)?,
        _ => return None,
    };
    let package = directory.replace('/', ".");
    Some(format!("syntax = 'proto3'; package {package}; {body}"))
}

fn google_type(name: &str) -> Option<String> {
    let import = |name: &str| format!("import 'google/protobuf/{name}.proto';");
    Some(match name {
        "calendar_period" => enumeration(
            "CalendarPeriod",
            "CALENDAR_PERIOD_UNSPECIFIED DAY WEEK FORTNIGHT MONTH QUARTER HALF YEAR",
        ),
        "color" => {
            import("wrappers")
                + &message(
                    "Color",
                    "float red green blue, google.protobuf.FloatValue alpha",
                )
        }
        "date" => message("Date", "int32 year month day"),
        "datetime" => {
            let fields = "int32 year month day hours minutes seconds nanos, \
                          google.protobuf.Duration utc_offset, TimeZone time_zone";
            import("duration")
                + &message("DateTime", fields)
                + &message("TimeZone", "string id version")
        }
        "dayofweek" => enumeration(
            "DayOfWeek",
            "DAY_OF_WEEK_UNSPECIFIED MONDAY TUESDAY WEDNESDAY THURSDAY FRIDAY SATURDAY SUNDAY",
        ),
        "decimal" => message("Decimal", "string value"),
        "expr" => message("Expr", "string expression title description location"),
        "fraction" => message("Fraction", "int64 numerator denominator"),
        "interval" => {
            import("timestamp")
                + &message("Interval", "google.protobuf.Timestamp start_time end_time")
        }
        "latlng" => message("LatLng", "double latitude longitude"),
        "localized_text" => message("LocalizedText", "string text language_code"),
        "money" => message("Money", "string currency_code, int64 units, int32 nanos"),
        "month" => enumeration(
            "Month",
            "MONTH_UNSPECIFIED JANUARY FEBRUARY MARCH APRIL MAY JUNE JULY AUGUST SEPTEMBER OCTOBER \
             NOVEMBER DECEMBER",
        ),
        "phone_number" => format!(
            "message PhoneNumber {{ {} oneof kind {{ {} }} string extension = 3; }}",
            message("ShortCode", "string region_code number"),
            numbered("string e164_number, ShortCode short_code"),
        ),
        "postal_address" => format!(
            "message PostalAddress {{ {} repeated string address_lines = 9; \
             repeated string recipients = 10; string organization = 11; }}",
            numbered(
                "int32 revision, string region_code language_code postal_code sorting_code \
                 administrative_area locality sublocality"
            ),
        ),
        "quaternion" => message("Quaternion", "double x y z w"),
        "timeofday" => message("TimeOfDay", "int32 hours minutes seconds nanos"),
        _ => return None,
    })
}

fn message(name: &str, fields: &str) -> String {
    format!("message {name} {{ {} }}", numbered(fields))
}

/// Declares fields from 1 on. Each part between commas is a type and the names that have it.
fn numbered(fields: &str) -> String {
    let mut declared = Vec::new();
    for (of, names) in fields.split(", ").filter_map(|it| it.split_once(' ')) {
        for name in names.split(' ') {
            declared.push(format!("{of} {name} = {};", declared.len() + 1));
        }
    }
    declared.concat()
}

fn enumeration(name: &str, symbols: &str) -> String {
    let symbols = symbols.split(' ').enumerate();
    let declared: Vec<_> = symbols
        .map(|(number, it)| format!("{it} = {number};"))
        .collect();
    format!("enum {name} {{ {} }}", declared.concat())
}
