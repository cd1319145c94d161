//! Finds characters that an editor or a paste has probably added to a password.
//!
//! Invariant: they are reported but never removed, because a password may really contain them.

/// Whether `c` is white space, a byte order mark or another character without width.
pub fn is_invisible(c: char) -> bool {
    c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}'..='\u{200f}' | '\u{2060}')
}

/// Describes a suspicious first or last character, as the rest of a sentence about `text`.
pub fn describe(text: &str) -> Option<String> {
    let is_quote = |c| "\"'“”„‘’".contains(c);
    let (place, stray) = match (text.chars().next()?, text.chars().next_back()?) {
        (_, last) if is_invisible(last) => ("ends", last),
        (first, _) if is_invisible(first) => ("begins", first),
        (first, last) if is_quote(first) && is_quote(last) => {
            return Some("is in quotation marks, which count as part of it".to_owned());
        }
        _ => return None,
    };
    let name = match stray {
        ' ' => "a space".to_owned(),
        '\t' => "a tab".to_owned(),
        other => format!("the invisible character U+{:04X}", u32::from(other)),
    };
    Some(format!("{place} with {name}, which counts as part of it"))
}
