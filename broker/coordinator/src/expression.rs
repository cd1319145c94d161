//! Regular expressions in the syntax of RE2/J, which Kafka uses for subscriptions and for listing
//! transactions.
//!
//! Invariant: an expression matches whole names, in time linear in the name.
//!
//! The regex crate has a similar syntax but differs in classes, braces and escapes. So an
//! expression is parsed here, and the crate gets only groups, repetitions and explicit ranges.

mod class;

use std::collections::BTreeSet;

use kuorum_protocol::error_code::ErrorCode;
use regex::bytes::{Regex, RegexBuilder};

use class::Class;

/// The longest string in Kafka's protocol, in bytes.
const MAX_LENGTH: usize = i16::MAX as usize;
/// The maximum size of a compiled regular expression, in bytes. This also limits how long a match
/// can take.
const MEMORY_LIMIT: usize = 2 * 1024 * 1024;
/// The highest count in `{n,m}`.
const MAX_REPEAT: u32 = 1000;

/// The characters that can occur in the names that an expression is matched against. If the names
/// are ASCII, the compiled expression is much smaller.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Alphabet {
    Ascii,
    /// All of Unicode. Even so, `\p` and `(?i)` apply only to ASCII characters.
    Unicode,
}

/// Compiles an expression for names in `alphabet`.
///
/// # Errors
/// INVALID_REGULAR_EXPRESSION, also if it is too large or too deeply nested.
pub(crate) fn compile(expression: &str, alphabet: Alphabet) -> Result<Regex, ErrorCode> {
    let translator = Translator {
        rest: expression,
        alphabet,
        out: String::new(),
        flags: Flags::default(),
        open_groups: Vec::new(),
        group_names: BTreeSet::new(),
        operand: None,
    };
    let translated = (expression.len() <= MAX_LENGTH).then(|| translator.run());
    let compiled = translated.flatten().and_then(|translated| {
        let mut builder = RegexBuilder::new(&format!(r"\A(?:{translated})\z"));
        builder.size_limit(MEMORY_LIMIT).build().ok()
    });
    compiled.ok_or(ErrorCode::InvalidRegularExpression)
}

/// The regex flags, such as `(?i)`, that affect whether a whole name matches. The flag for
/// greediness is left out, because it does not change that result.
#[derive(Clone, Copy, Default)]
struct Flags {
    ignore_case: bool,
    multi_line: bool,
    dot_matches_newline: bool,
}

/// Rewrites an RE2 expression for the regex crate. Its methods return `None` on a syntax error.
struct Translator<'a> {
    rest: &'a str,
    alphabet: Alphabet,
    out: String,
    flags: Flags,
    /// For each open group, its start position in `out` and the flags outside it.
    open_groups: Vec<(usize, Flags)>,
    group_names: BTreeSet<&'a str>,
    /// The start in `out` of the last atom, which a following `*`, `+` or `{n}` would repeat.
    operand: Option<usize>,
}

impl Translator<'_> {
    fn run(mut self) -> Option<String> {
        let mut after_operator = false;
        while let Some(next) = self.next() {
            match next {
                '*' | '+' | '?' => self.repeat(&next.to_string(), after_operator)?,
                '{' => match self.counts() {
                    None => self.literal('{'.into()),
                    Some((min, None)) if min <= MAX_REPEAT => {
                        self.repeat(&format!("{{{min},}}"), after_operator)?;
                    }
                    Some((min, Some(max))) if min <= max && max <= MAX_REPEAT => {
                        self.repeat(&format!("{{{min},{max}}}"), after_operator)?;
                    }
                    Some(_) => return None,
                },
                '(' => self.open_group()?,
                ')' => {
                    let (start, flags) = self.open_groups.pop()?;
                    self.out.push(')');
                    (self.operand, self.flags) = (Some(start), flags);
                }
                '|' => {
                    self.out.push('|');
                    self.operand = None;
                }
                '^' if self.flags.multi_line => self.item("(?m:^)"),
                '$' if self.flags.multi_line => self.item("(?m:$)"),
                '^' => self.item(r"\A"),
                '$' => self.item(r"\z"),
                '.' if self.flags.dot_matches_newline => self.class(&Class::default().negated()),
                '.' => self.class(&Class::of("\n\n").negated()),
                '[' => {
                    let class = self.bracketed_class()?;
                    self.class(&class);
                }
                '\\' => self.escape()?,
                _ => self.literal(next.into()),
            }
            // RE2/J rejects a repetition operator that directly follows another. For that rule it
            // counts `{` as an operator even where the brace is only a literal.
            after_operator = matches!(next, '*' | '+' | '?' | '{');
        }
        self.open_groups.is_empty().then_some(self.out)
    }

    fn next(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    /// Consumes `prefix` if it comes next.
    fn eat(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn item(&mut self, text: &str) {
        self.operand = Some(self.out.len());
        self.out.push_str(text);
    }

    fn class(&mut self, class: &Class) {
        self.item(&class.to_regex(self.alphabet));
    }

    fn literal(&mut self, code: u32) {
        self.class(&self.with_case(Class::range(code, code)));
    }

    fn with_case(&self, class: Class) -> Class {
        match self.flags.ignore_case {
            true => class.in_both_cases(),
            false => class,
        }
    }

    fn repeat(&mut self, operator: &str, after_operator: bool) -> Option<()> {
        let start = self.operand.filter(|_| !after_operator)?;
        self.eat("?");
        // Two repetition operators can apply to one atom if something that emits no output
        // separates them, as the flags do in `a+(?i)?`. Wrap the first repetition in a group, so
        // that the regex crate does not read the two as one operator (`+?`).
        if self.out.ends_with(['*', '+', '?', '}']) {
            self.out.insert_str(start, "(?:");
            self.out.push(')');
        }
        self.out.push_str(operator);
        Some(())
    }

    /// Parses the rest of a counted repetition after its `{`: `n}`, `n,}` or `n,m}`. Returns the
    /// minimum and the maximum. If anything else follows, returns `None`, and the `{` is a literal.
    fn counts(&mut self) -> Option<(u32, Option<u32>)> {
        let count = |digits: &str| {
            let is_number = !digits.is_empty() && !digits.contains(',');
            let is_plain = digits == "0" || !digits.starts_with('0');
            (is_number && is_plain).then(|| digits.parse().unwrap_or(u32::MAX))
        };
        let end = self.rest.find(|c: char| !c.is_ascii_digit() && c != ',')?;
        let (inside, rest) = (&self.rest[..end], self.rest[end..].strip_prefix('}')?);
        let counts = match inside.split_once(',') {
            None => (count(inside)?, count(inside)),
            Some((min, "")) => (count(min)?, None),
            Some((min, max)) => (count(min)?, Some(count(max)?)),
        };
        self.rest = rest;
        Some(counts)
    }

    /// Parses what follows `(`: a group, or flags for the rest of the current group.
    fn open_group(&mut self) -> Option<()> {
        let outer = self.flags;
        if self.eat("?P<") || self.eat("?<") {
            let (name, rest) = self.rest.split_once('>')?;
            let is_word = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
            if name.is_empty() || !is_word || !self.group_names.insert(name) {
                return None;
            }
            self.rest = rest;
        } else if self.eat("?") {
            self.read_flags()?;
            if self.eat(")") {
                return Some(());
            }
            self.eat(":").then_some(())?;
        }
        self.open_groups.push((self.out.len(), outer));
        self.out.push_str("(?:");
        self.operand = None;
        Some(())
    }

    /// Consumes and applies flags such as `i` or `s-im`.
    fn read_flags(&mut self) -> Option<()> {
        let (flags, rest) = self.rest.split_at(self.rest.find([':', ')'])?);
        let (set, cleared) = match flags.split_once('-') {
            Some((_, "")) => return None,
            both => both.unwrap_or((flags, "")),
        };
        for (flags, value) in [(set, true), (cleared, false)] {
            for flag in flags.chars() {
                match flag {
                    'i' => self.flags.ignore_case = value,
                    'm' => self.flags.multi_line = value,
                    's' => self.flags.dot_matches_newline = value,
                    'U' => {}
                    _ => return None,
                }
            }
        }
        self.rest = rest;
        Some(())
    }

    /// Parses what follows a backslash outside brackets.
    fn escape(&mut self) -> Option<()> {
        match self.next()? {
            'A' => self.item(r"\A"),
            'z' => self.item(r"\z"),
            'b' => self.item(r"(?-u:\b)"),
            'B' => self.item(r"(?-u:\B)"),
            'Q' => {
                let (quoted, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
                self.rest = rest;
                quoted.chars().for_each(|c| self.literal(c.into()));
            }
            letter if is_class_escape(letter) => {
                let class = self.escaped_class(letter)?;
                self.class(&class);
            }
            first => {
                let code = self.escaped_character(first)?;
                self.literal(code);
            }
        }
        Some(())
    }

    /// Parses the class escapes `\d`, `\s`, `\w` and `\p`, and their negations `\D`, `\S`, `\W` and
    /// `\P`. `letter` is the character after the backslash.
    fn escaped_class(&mut self, letter: char) -> Option<Class> {
        let mut is_negated = letter.is_ascii_uppercase();
        let class = match letter.to_ascii_lowercase() {
            'd' => Class::posix("digit")?,
            'w' => Class::posix("word")?,
            's' => Class::of("\t\n\x0c\r  "),
            _ => {
                let (name, rest) = match self.eat("{") {
                    true => self.rest.split_once('}')?,
                    false => self.rest.split_at_checked(1)?,
                };
                self.rest = rest;
                is_negated ^= name.starts_with('^');
                let name = name.strip_prefix('^').unwrap_or(name);
                // Copy a quirk of RE2/J: when case is ignored, `\p{Ll}` (lower-case letters)
                // matches `a` to `z`, but only `K` and `S` among the upper-case ASCII letters.
                if name == "Ll" && self.flags.ignore_case {
                    return Some(Class::of("azKKSS").negated_if(is_negated));
                }
                Class::unicode(name)?
            }
        };
        Some(self.with_case(class).negated_if(is_negated))
    }

    /// Parses an escape such as `\n` or `\x41` and returns its code point. The caller has already
    /// consumed the backslash and `first`, the character after it.
    fn escaped_character(&mut self, first: char) -> Option<u32> {
        Some(match first {
            'a' => 0x07,
            't' => 0x09,
            'n' => 0x0a,
            'v' => 0x0b,
            'f' => 0x0c,
            'r' => 0x0d,
            '0'..='7' => {
                let digits = self.rest.chars().take(2).map_while(|c| c.to_digit(8));
                let more = digits.clone().count();
                // Reject a single non-zero digit such as `\1`. It would be a backreference, which
                // RE2 does not support.
                if more == 0 && first != '0' {
                    return None;
                }
                self.rest = &self.rest[more..];
                digits.fold(first.to_digit(8)?, |code, digit| code * 8 + digit)
            }
            'x' => {
                let (digits, rest) = match self.eat("{") {
                    true => self.rest.split_once('}')?,
                    false => self.rest.split_at_checked(2)?,
                };
                self.rest = rest;
                let code = u32::from_str_radix(digits, 16).ok()?;
                (!digits.starts_with('+') && code <= char::MAX.into()).then_some(code)?
            }
            _ if first.is_ascii_alphanumeric() => return None,
            _ => first.into(),
        })
    }

    /// Parses the class that follows `[`. Classes do not nest and have no set operators. A `-` that
    /// forms no range is a literal, as is a `]` in first place.
    fn bracketed_class(&mut self) -> Option<Class> {
        let is_negated = self.eat("^");
        let mut class = self.class_item()?;
        while !self.eat("]") {
            class.add(self.class_item()?);
        }
        Some(class.negated_if(is_negated))
    }

    fn class_item(&mut self) -> Option<Class> {
        if self.rest.starts_with("[:")
            && let Some((name, rest)) = self.rest.split_once(":]")
        {
            self.rest = rest;
            let name = name.strip_prefix("[:")?;
            let class = Class::posix(name.strip_prefix('^').unwrap_or(name))?;
            return Some(self.with_case(class).negated_if(name.starts_with('^')));
        }
        let escaped = self.rest.strip_prefix('\\');
        if let Some(escaped) = escaped.filter(|rest| rest.starts_with(is_class_escape)) {
            self.rest = escaped;
            let letter = self.next()?;
            return self.escaped_class(letter);
        }
        let low = self.class_character()?;
        let high = match !self.rest.starts_with("-]") && self.eat("-") {
            true => self.class_character()?,
            false => low,
        };
        (low <= high).then(|| self.with_case(Class::range(low, high)))
    }

    fn class_character(&mut self) -> Option<u32> {
        let is_escaped = self.eat("\\");
        let first = self.next()?;
        match is_escaped {
            true => self.escaped_character(first),
            false => Some(first.into()),
        }
    }
}

fn is_class_escape(letter: char) -> bool {
    matches!(letter.to_ascii_lowercase(), 'd' | 's' | 'w' | 'p')
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each line has an expression, a tab, and `invalid` or `names that match / names that do not`.
    /// The results are those of `Pattern.matches` in re2j 1.8.
    const TABLE: &str = include_str!("expression/re2j.tsv");

    #[test]
    fn expressions_are_accepted_and_matched_as_by_re2j() {
        let mut differences = Vec::new();
        for line in TABLE.lines() {
            let (expression, expected) = line.split_once('\t').expect(line);
            let names = expected.split_whitespace().filter(|name| *name != "/");
            let mut alphabets = vec![Alphabet::Unicode];
            alphabets.extend(expected.is_ascii().then_some(Alphabet::Ascii));
            for alphabet in alphabets {
                let found = compile(expression, alphabet).map_or("invalid".to_owned(), |regex| {
                    let matches = |name: &&str| regex.is_match(name.as_bytes());
                    let (matching, others): (Vec<_>, Vec<_>) = names.clone().partition(matches);
                    [matching, vec!["/"], others].concat().join(" ")
                });
                if found != expected {
                    differences.push(format!("{expression}: {found}, not {expected}"));
                }
            }
        }
        assert!(differences.is_empty(), "{}", differences.join("\n"));
    }

    #[test]
    fn size_and_depth_are_bounded() {
        let names: Vec<_> = (0..2000).map(|n| format!("payments.{n}")).collect();
        let nested = |depth| format!("{}a{}", "(".repeat(depth), ")".repeat(depth));
        for (expression, is_accepted) in [
            (names.join("|"), true),
            (r"([\w.-]{1,249}\.){20}".to_owned(), true),
            ("(((){1000}){1000}){1000}".to_owned(), true),
            (nested(200), true),
            (nested(10_000), false),
            ("((a{1000}){1000}){1000}".to_owned(), false),
            ("a".repeat(MAX_LENGTH + 1), false),
        ] {
            let compiled = compile(&expression, Alphabet::Ascii);
            assert_eq!(compiled.is_ok(), is_accepted, "{expression:.40}");
        }
    }
}
