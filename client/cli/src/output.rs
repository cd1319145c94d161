//! Output helpers for tables, JSON, notes and prompts.
//!
//! Invariant: stdout carries only results. If the pipe on stdout closes, the command ends quietly.
//! The exceptions are `produce`, which still has input to send, and commands that have called
//! [`fail_on_closed_pipe`]. Text that users chose is printed with its control characters, direction
//! marks and line separators escaped.

use std::borrow::Cow;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::ValueEnum;
use comfy_table::{ContentArrangement, Table, presets};
use serde::Serialize;
use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;

use crate::failure::Failure;

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// Human-readable text
    Table,
    /// Machine-readable JSON
    Json,
}

/// Returns whether `letter` is a character that a terminal or log viewer would act on instead of
/// displaying. These are control characters, marks that change the direction of text, and line or
/// paragraph separators.
pub(crate) fn is_unprintable(letter: char) -> bool {
    letter.is_control()
        || matches!(
            letter,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

/// Escapes unprintable characters, as in `\r` or `\u{202e}`. Group and client names may contain
/// such characters.
pub(crate) fn visible(text: &str) -> Cow<'_, str> {
    escaped(text, is_unprintable, |letter| {
        letter.escape_default().to_string()
    })
}

/// Escapes unprintable characters other than line feeds and tabs, as in `\u202e`. The escaping does
/// not change the value of a JSON text, because such characters occur only inside its strings.
pub(crate) fn visible_json(text: &str) -> Cow<'_, str> {
    let needs_escape = |letter| is_unprintable(letter) && !matches!(letter, '\n' | '\t');
    escaped(text, needs_escape, |letter| {
        format!("\\u{:04x}", u32::from(letter))
    })
}

fn escaped(
    text: &str,
    needs_escape: impl Fn(char) -> bool,
    escape: impl Fn(char) -> String,
) -> Cow<'_, str> {
    if !text.contains(&needs_escape) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len() + 8);
    for letter in text.chars() {
        match needs_escape(letter) {
            true => escaped.push_str(&escape(letter)),
            false => escaped.push(letter),
        }
    }
    escaped.into()
}

/// Writes a message to stderr, escaping unprintable characters except line breaks. If the message
/// includes a user-chosen name, pass the name through [`visible`] first to escape its line breaks
/// too.
pub(crate) fn note(text: &str) {
    let lines: Vec<_> = text.split('\n').map(visible).collect();
    // A failed write to stderr cannot be reported.
    let _ = writeln!(io::stderr().lock(), "{}", lines.join("\n"));
}

static FAILS_ON_CLOSED_PIPE: AtomicBool = AtomicBool::new(false);

/// Makes a closed stdout an error from now on. For commands whose exit code 0 would claim that work
/// was done or that a check has passed.
pub(crate) fn fail_on_closed_pipe() {
    FAILS_ON_CLOSED_PIPE.store(true, Ordering::Relaxed);
}

/// Checks the result of a write to stdout. On a broken pipe, as after `| head`, exits the process
/// quietly with code 0, unless [`fail_on_closed_pipe`] was called.
pub(crate) fn written(result: io::Result<()>) -> Result<(), Failure> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
            if FAILS_ON_CLOSED_PIPE.load(Ordering::Relaxed) {
                return Err(Failure::usage(
                    "stdout was closed before the command had finished",
                ));
            }
            std::process::exit(0)
        }
        result => Ok(result?),
    }
}

/// Completes when the reader of stdout closes the pipe. An idle command would otherwise not notice
/// until its next write.
pub(crate) async fn stdout_closed() {
    reader_gone(&io::stdout()).await;
}

/// Completes when the pipe's read end is closed. Never completes for a regular file.
async fn reader_gone(written_to: &impl AsFd) {
    // Wrap the descriptor in a tokio pipe `Sender` to wait for the error event that signals a
    // closed read end. `from_owned_fd_unchecked` is used because it leaves the descriptor in
    // blocking mode. The conversion fails for a regular file, which cannot be polled. In that case
    // this function never completes.
    let end = written_to.as_fd().try_clone_to_owned();
    if let Ok(end) = end.and_then(Sender::from_owned_fd_unchecked)
        && end.ready(Interest::ERROR).await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

/// Writes a line for people to stdout.
pub(crate) fn print_line(line: &str) -> Result<(), Failure> {
    print_raw(&visible(line))
}

/// Writes JSON, or text that is laid out with line feeds and tabs, to stdout.
pub(crate) fn print_raw(text: &str) -> Result<(), Failure> {
    written(writeln!(io::stdout().lock(), "{}", visible_json(text)))
}

/// Writes a value as JSON.
pub(crate) fn json(value: &impl Serialize) -> Result<(), Failure> {
    let text = serde_json::to_string_pretty(value)
        .map_err(|error| Failure::usage(format!("cannot write JSON: {error}")))?;
    print_raw(&text)
}

/// Writes a table, with borders only if stdout is a terminal.
pub(crate) fn table(
    header: &[&str],
    rows: impl IntoIterator<Item = Vec<String>>,
) -> Result<(), Failure> {
    let mut table = Table::new();
    table.set_header(header.to_vec());
    table.load_style(presets::NOTHING);
    if io::stdout().is_terminal() {
        table.load_style(presets::UTF8_BORDERS_ONLY);
        table.set_content_arrangement(ContentArrangement::Dynamic);
    }
    for row in rows {
        table.add_row(row.iter().map(|cell| visible(cell)));
    }
    let text = table.to_string();
    let lines: Vec<_> = text.lines().map(str::trim_end).collect();
    print_raw(&lines.join("\n"))
}

/// Shortens a long name for a table cell, keeping its beginning and end.
pub(crate) fn shortened(name: &str) -> String {
    const MAX_CHARS: usize = 48;
    let letters: Vec<char> = name.chars().collect();
    if letters.len() <= MAX_CHARS {
        return name.to_owned();
    }
    let (begins, ends) = (
        &letters[..MAX_CHARS / 2],
        &letters[letters.len() - MAX_CHARS / 2 + 1..],
    );
    let begins = begins.iter().copied();
    begins.chain(['…']).chain(ends.iter().copied()).collect()
}

/// Formats a count with its noun, such as `1 record` or `2 records`.
pub(crate) fn counted(count: impl Into<u64>, one: &str, many: &str) -> String {
    match count.into() {
        1 => format!("1 {one}"),
        count => format!("{count} {many}"),
    }
}

/// Formats items as `1,2,3`, or as `-` if there are none.
pub(crate) fn list<T: ToString>(items: &[T]) -> String {
    match items {
        [] => "-".to_owned(),
        items => items.iter().map(T::to_string).collect::<Vec<_>>().join(","),
    }
}

/// The value, or `-` for none.
pub(crate) fn or_dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Prompts for confirmation unless `yes` is set. Fails without prompting if stdin is not a
/// terminal.
pub(crate) fn confirm(prompt: &str, yes: bool) -> Result<(), Failure> {
    match yes {
        true => Ok(()),
        false => confirm_with(prompt, "--yes"),
    }
}

/// Asks the user for confirmation. If stdin is not a terminal, fails instead, and tells the user to
/// pass `flag` to skip the prompt.
pub(crate) fn confirm_with(prompt: &str, flag: &str) -> Result<(), Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::usage(format!("{prompt} Add {flag} to continue.")));
    }
    let prompt = visible(prompt);
    let _ = write!(io::stderr().lock(), "{prompt} Continue? [y/N] ");
    let mut reply = String::new();
    io::stdin().read_line(&mut reply)?;
    match reply.trim() {
        "y" | "Y" | "yes" => Ok(()),
        _ => Err(Failure::refused("nothing was changed")),
    }
}

/// Formats node ids with their role, as in `broker 3` or `brokers 3,4`.
pub(crate) fn named<T: ToString>(role: &str, ids: &[T]) -> String {
    let plural = if ids.len() == 1 { "" } else { "s" };
    format!("{role}{plural} {}", list(ids))
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn unprintable_characters_are_escaped() {
        for (name, shown) in [
            ("billing", "billing"),
            ("billing\r", r"billing\r"),
            ("\u{1b}[2J\u{1b}[31mX", r"\u{1b}[2J\u{1b}[31mX"),
            ("a\nb\tc\u{7f}\u{9b}d", r"a\nb\tc\u{7f}\u{9b}d"),
            ("a\u{202e}b\u{2066}c", r"a\u{202e}b\u{2066}c"),
            ("\u{200e}\u{200f}\u{61c}", r"\u{200e}\u{200f}\u{61c}"),
            ("a\u{2028}b\u{2029}c\u{85}", r"a\u{2028}b\u{2029}c\u{85}"),
            // The zero-width non-joiner is not escaped, because Persian text needs it.
            ("می\u{200c}شود", "می\u{200c}شود"),
            // Non-ASCII letters, backslashes and quotes stay unchanged, so escaping already escaped
            // text has no effect.
            ("zahlungen-é \\r \"", "zahlungen-é \\r \""),
        ] {
            assert_eq!(visible(name), shown);
        }
    }

    #[test]
    fn escaped_json_keeps_its_value_and_layout() {
        let value = serde_json::json!({ "a\u{202e}": "\\\u{2028}\u{9b}é\n" });
        let text = serde_json::to_string_pretty(&value).unwrap();
        let shown = visible_json(&text);
        assert_eq!(
            shown,
            format!("{{\n  {}\n}}", r#""a\u202e": "\\\u2028\u009bé\n""#)
        );
        assert_eq!(
            serde_json::from_str::<serde_json::Value>(&shown).unwrap(),
            value
        );
    }

    #[test]
    fn a_very_long_name_loses_its_middle() {
        let long = format!("{}{}{}", "a".repeat(30), "b".repeat(200), "é".repeat(30));
        let cut = format!("{}…{}", "a".repeat(24), "é".repeat(23));
        let fits = "x".repeat(48);
        for (name, shown) in [("shop", "shop"), (&fits, &fits), (&long, &cut)] {
            assert_eq!(shortened(name), shown);
        }
    }

    #[tokio::test]
    async fn a_closed_pipe_is_noticed_without_writing() {
        let (reader, mut writer) = io::pipe().unwrap();
        writer.write_all(b"unread").unwrap();
        assert!(reader_gone(&writer).now_or_never().is_none());
        drop(reader);
        reader_gone(&writer).await;
        let file = tempfile::tempfile().unwrap();
        assert!(reader_gone(&file).now_or_never().is_none());
    }
}
