//! Parsing of `NAME=VALUE` options. All errors are reported together.

use std::collections::BTreeMap;

use crate::failure::Failure;

/// Passes each `-X NAME=VALUE` to `set`.
pub(crate) fn properties<E: Into<Failure>>(
    properties: &[String],
    mut set: impl FnMut(&str, &str) -> Result<(), E>,
) -> Result<(), Failure> {
    let problems = properties
        .iter()
        .filter_map(|text| match text.split_once('=') {
            Some((name, value)) => set(name.trim(), value).err().map(|it| it.into().message),
            None => Some(format!("property {text:?} is not NAME=VALUE")),
        });
    refuse(&problems.collect::<Vec<_>>())
}

/// Parses topic, broker or group settings. Each string in `texts` may hold several `NAME=VALUE`
/// pairs, separated by commas.
pub(crate) fn settings(texts: &[String]) -> Result<BTreeMap<String, String>, Failure> {
    let (mut settings, mut problems) = (BTreeMap::new(), Vec::new());
    for text in texts {
        match split(text) {
            Some(found) => settings.extend(found),
            None => problems.push(format!(
                "{text:?} is not NAME=VALUE,…; a list is written NAME=a,b or NAME=[a,b]"
            )),
        }
    }
    refuse(&problems).map(|()| settings)
}

fn refuse(problems: &[String]) -> Result<(), Failure> {
    match problems {
        [] => Ok(()),
        problems => Err(Failure::usage(problems.join("\n"))),
    }
}

/// Splits text such as `a=1,b=[x,y],c=x,y,d=` into name-value pairs.
fn split(text: &str) -> Option<Vec<(String, String)>> {
    let mut found = Vec::new();
    let mut rest = text.trim();
    while !rest.is_empty() {
        let (name, after) = rest.split_once('=')?;
        let value;
        if let Some(bracketed) = after.trim_start().strip_prefix('[') {
            let (inside, behind) = bracketed.split_once(']')?;
            value = inside;
            rest = match behind.trim_start() {
                "" => "",
                behind => behind.strip_prefix(',')?,
            };
        } else {
            // A value may itself contain commas, so it ends at the last comma before the next
            // `NAME=`.
            let first_comma = after.find(',').unwrap_or(after.len());
            let next_equals = after[first_comma..].find('=');
            let end = next_equals.and_then(|at| after[..first_comma + at].rfind(','));
            (value, rest) = match end {
                Some(end) => (&after[..end], &after[end + 1..]),
                None => (after.trim_end_matches(','), ""),
            };
        }
        let name = name.trim();
        if name.is_empty() || name.contains(',') {
            return None;
        }
        found.push((name.to_owned(), value.trim().to_owned()));
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    use kuorum_client::ConsumerConfig;

    use super::*;

    #[test]
    fn a_list_is_taken_with_and_without_brackets() {
        let rows: [(&str, &[(&str, &str)]); 9] = [
            ("a=1", &[("a", "1")]),
            ("a=1,", &[("a", "1")]),
            ("a=1, b = 2", &[("a", "1"), ("b", "2")]),
            ("a=x,y", &[("a", "x,y")]),
            ("a=[x,y]", &[("a", "x,y")]),
            ("a=x,y,b=[x,y],c=", &[("a", "x,y"), ("b", "x,y"), ("c", "")]),
            ("a= [x,y] ,b=x,y,z", &[("a", "x,y"), ("b", "x,y,z")]),
            ("a=[],b=[x=1,y=2]", &[("a", ""), ("b", "x=1,y=2")]),
            ("a=x=y", &[("a", "x=y")]),
        ];
        for (text, expected) in rows {
            let found = split(text).expect(text);
            let found: Vec<_> = found.iter().map(|(a, b)| (&**a, &**b)).collect();
            assert_eq!(found, expected, "{text}");
        }
        for wrong in ["a", "=1", "a=[1", "a=[1]b=2", "a,b=1"] {
            assert_eq!(split(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn every_wrong_property_is_named() {
        let given = [
            "group.idd=a",
            "check.crcs=true",
            "max.poll.records=many",
            "rack",
        ];
        let mut config = ConsumerConfig::default();
        let set = |name: &str, value: &str| config.set(name, value);
        let failure = properties(&given.map(str::to_owned), set).unwrap_err();
        let lines: Vec<&str> = failure.message.lines().collect();
        assert_eq!(lines.len(), 3, "{lines:?}");
        for (line, key) in lines.iter().zip(["group.idd", "max.poll.records", "rack"]) {
            assert!(line.contains(key), "{line}");
        }
    }
}
