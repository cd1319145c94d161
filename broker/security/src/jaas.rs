//! Parses JAAS configuration. An error gives the position of the problem but never quotes the text,
//! because the text contains passwords.

use std::collections::BTreeMap;

use crate::Secret;

const MAX_LEN: usize = 16 << 20;

#[derive(Debug)]
pub(crate) struct LoginModule {
    pub class: String,
    pub options: BTreeMap<String, Secret>,
}

impl LoginModule {
    /// Writes the module as a value of `sasl.jaas.config`.
    pub fn to_config(&self) -> Secret {
        let quoted = |text: &str| {
            let text = text.replace('\\', r"\\").replace('"', "\\\"");
            format!("\"{}\"", text.replace('\n', r"\n").replace('\r', r"\r"))
        };
        let mut config = format!("{} required", self.class);
        for (key, value) in &self.options {
            config.extend([" ", &quoted(key), "=", &quoted(value.expose())]);
        }
        Secret::new(config + ";")
    }
}

/// Reads the value of `sasl.jaas.config`.
pub(crate) fn parse_config(text: &str) -> Result<Vec<LoginModule>, String> {
    let mut parser = Parser::new(text)?;
    let mut modules = Vec::new();
    while parser.peek()?.is_some() {
        modules.push(parser.module()?);
    }
    Ok(modules)
}

/// Reads a file of sections such as `KafkaServer { … };`.
pub(crate) fn parse_file(text: &str) -> Result<BTreeMap<String, Vec<LoginModule>>, String> {
    let mut parser = Parser::new(text)?;
    let mut sections = BTreeMap::new();
    while parser.peek()?.is_some() {
        let name = parser.word("a section name")?;
        parser.expect('{', "\"{\"")?;
        let mut modules = Vec::new();
        while !parser.accept('}')? {
            modules.push(parser.module()?);
        }
        parser.accept(';')?;
        sections.insert(name, modules);
    }
    Ok(sections)
}

struct Parser<'a> {
    text: &'a str,
    rest: &'a str,
}

impl<'a> Parser<'a> {
    fn new(text: &'a str) -> Result<Self, String> {
        if text.len() > MAX_LEN {
            return Err(format!("longer than {MAX_LEN} bytes"));
        }
        let text = text.trim_start_matches('\u{feff}');
        Ok(Self { text, rest: text })
    }

    fn module(&mut self) -> Result<LoginModule, String> {
        const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];
        const FLAG: &str = "\"required\" after the login module";
        let class = self.word("a login module")?;
        self.peek()?;
        let before_flag = self.rest;
        if !FLAGS.contains(&self.word(FLAG)?.to_ascii_lowercase().as_str()) {
            self.rest = before_flag;
            return Err(self.expected(FLAG));
        }
        let mut options = BTreeMap::new();
        while !self.accept(';')? {
            let key = self.word("an option or the closing \";\"")?;
            self.expect('=', "\"=\" (put values in double quotes)")?;
            options.insert(key, self.word("a value")?.into());
        }
        Ok(LoginModule { class, options })
    }

    /// Skips white space and comments, and returns the next character without consuming it.
    fn peek(&mut self) -> Result<Option<char>, String> {
        loop {
            self.rest = self.rest.trim_start();
            if self.rest.starts_with("//") || self.rest.starts_with('#') {
                self.rest = self.rest.trim_start_matches(|c| c != '\n' && c != '\r');
            } else if let Some(comment) = self.rest.strip_prefix("/*") {
                let end = comment.split_once("*/");
                self.rest = end
                    .ok_or_else(|| self.expected("\"*/\" to close the comment"))?
                    .1;
            } else {
                return Ok(self.rest.chars().next());
            }
        }
    }

    fn accept(&mut self, symbol: char) -> Result<bool, String> {
        let found = self.peek()? == Some(symbol);
        if found {
            self.rest = &self.rest[1..];
        }
        Ok(found)
    }

    fn expect(&mut self, symbol: char, what: &str) -> Result<(), String> {
        if self.accept(symbol)? {
            Ok(())
        } else {
            Err(self.expected(what))
        }
    }

    fn word(&mut self, what: &str) -> Result<String, String> {
        match self.peek()? {
            Some(quote @ ('"' | '\'')) => return self.quoted(quote),
            Some('“' | '”' | '‘' | '’') => return Err(self.expected("a straight quote")),
            _ => {}
        }
        let end = self
            .rest
            .find(|c: char| c.is_whitespace() || "=;{}\"'".contains(c));
        let (word, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        if word.is_empty() {
            return Err(self.expected(what));
        }
        self.rest = rest;
        Ok(word.to_owned())
    }

    /// Reads a quoted string, with the same escape sequences as Java's `StreamTokenizer`.
    fn quoted(&mut self, quote: char) -> Result<String, String> {
        let mut value = String::new();
        let mut chars = self.rest[1..].chars();
        loop {
            value.push(match chars.next() {
                Some(c) if c == quote => break,
                None | Some('\n' | '\r') => {
                    return Err(self.expected("a closing quote for the value"));
                }
                Some('\\') => match chars.next().unwrap_or('\\') {
                    'a' => '\x07',
                    'b' => '\x08',
                    'f' => '\x0c',
                    'n' => '\n',
                    'r' => '\r',
                    't' => '\t',
                    'v' => '\x0b',
                    first @ '0'..='7' => {
                        let mut code = first as u8 - b'0';
                        for _ in 0..if first <= '3' { 2 } else { 1 } {
                            let Some(digit @ '0'..='7') = chars.clone().next() else {
                                break;
                            };
                            code = code * 8 + (digit as u8 - b'0');
                            chars.next();
                        }
                        char::from(code)
                    }
                    other => other,
                },
                Some(c) => c,
            });
        }
        self.rest = chars.as_str();
        Ok(value)
    }

    fn expected(&self, what: &str) -> String {
        let before = &self.text[..self.text.len() - self.rest.len()];
        let line = before.matches('\n').count() + 1;
        let column = before.chars().rev().take_while(|c| *c != '\n').count() + 1;
        format!("expected {what} at line {line}, column {column}")
    }
}
