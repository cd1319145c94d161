//! Prints the steps and results of the tour's demonstrations.

use std::fmt::{Debug, Display};
use std::io::{self, Write};
use std::ops::Range;
use std::path::Path;

use anyhow::{Result, ensure};
use tokio::sync::Notify;

/// Notified when a write to standard output fails, for example in `make tour | head`.
pub static CLOSED: Notify = Notify::const_new();

/// Prints a line. Unlike `println!`, this does not panic if the reader has gone.
pub fn line(text: &str) {
    if writeln!(io::stdout(), "{text}").is_err() {
        CLOSED.notify_one();
    }
}

/// Prints a description of the demonstration's next step.
pub fn step(text: &str) {
    line(&format!("\n{text}"));
}

/// Prints one result of the current step.
pub fn result(text: &str) {
    line(&format!("    {text}"));
}

/// Prints results in aligned columns.
pub fn table<const N: usize>(header: [&str; N], rows: &[[String; N]]) {
    let header = header.map(str::to_owned);
    let lines = || std::iter::once(&header).chain(rows);
    let widths: [usize; N] = std::array::from_fn(|column| {
        let lengths = lines().map(|line| line[column].chars().count());
        lengths.max().unwrap_or(0)
    });
    for line in lines() {
        let cells = line.iter().zip(widths);
        let cells: Vec<String> = cells
            .map(|(cell, width)| format!("{cell:width$}"))
            .collect();
        result(cells.join("   ").trim_end());
    }
}

/// Prints the `actual` rows, and then fails unless they are the `expected` ones.
pub fn checked_table<Cell: Debug, const N: usize>(
    header: [&str; N],
    actual: &[[String; N]],
    expected: &[[Cell; N]],
) -> Result<()>
where
    String: PartialEq<Cell>,
{
    table(header, actual);
    ensure!(actual == expected, "the rows should be {expected:?}");
    Ok(())
}

/// Formats a path as one word of a shell command, in quotes if it needs them.
pub fn shell_word(path: &Path) -> String {
    let path = path.to_string_lossy();
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/._-".contains(letter);
    match path.chars().all(is_plain) {
        true => path.into_owned(),
        false => format!("'{}'", path.replace('\'', r"'\''")),
    }
}

/// Separates items by commas, or returns "none".
pub fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    match items.is_empty() {
        true => "none".to_owned(),
        false => items.join(", "),
    }
}

/// Formats a number with thousands separators.
pub fn number(value: u64) -> String {
    match value {
        ..1_000 => value.to_string(),
        _ => format!("{},{:03}", number(value / 1_000), value % 1_000),
    }
}

/// Describes the records at a range of offsets.
pub fn records(offsets: Range<u64>) -> String {
    let (count, first) = (number(offsets.end - offsets.start), number(offsets.start));
    format!("{count} records from offset {first}")
}
