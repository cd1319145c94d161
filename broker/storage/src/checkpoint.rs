//! Atomic replacement of small files, and Kafka's text format for per-partition offset checkpoints.
//!
//! Invariant: after a power loss a file has either its old or its new contents, never a mixture.

pub(crate) mod checksummed;
pub(crate) mod compacted;
pub(crate) mod epochs_file;
pub(crate) mod flushed;
pub(crate) mod leader_epochs;
pub(crate) mod mark;

use std::io;

use kuorum_protocol::{Offset, PartitionIndex};

use crate::disk::dir::{Dir, DirFile};

/// The file in a partition's directory that holds the topic id.
pub(crate) const PARTITION_METADATA: &str = "partition.metadata";
/// The checkpoint of recovery points, below which each log is flushed.
pub const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
/// The checkpoint of log start offsets.
pub const LOG_STARTS: &str = "log-start-offset-checkpoint";
/// The checkpoint of high watermarks.
pub const HIGH_WATERMARKS: &str = "replication-offset-checkpoint";
/// The checkpoint of the offsets up to which logs are compacted.
pub const CLEANED: &str = "cleaner-offset-checkpoint";

/// The suffix of files that are still being written.
pub(crate) const TEMPORARY: &str = ".tmp";

/// Atomically replaces the file `name`: writes and syncs a temporary file, renames it, and syncs
/// the directory.
///
/// # Errors
/// Any I/O error. The file then has either its old or its new contents.
pub fn write_atomically<D: Dir>(dir: &D, name: &str, bytes: &[u8]) -> io::Result<()> {
    let temporary = format!("{name}{TEMPORARY}");
    let file = dir.create_file(&temporary)?;
    file.write_at(bytes, 0)?;
    file.sync_data()?;
    dir.rename(&temporary, name)?;
    dir.sync()
}

/// One line of a checkpoint: a partition and its offset.
pub type OffsetLine = (String, PartitionIndex, Offset);

/// Formats a checkpoint: version 0, the number of lines, then `topic partition offset` lines.
pub fn offsets_to_text(lines: &[OffsetLine]) -> String {
    let mut text = format!("0\n{}\n", lines.len());
    for (topic, partition, offset) in lines {
        text.push_str(&format!("{topic} {partition} {offset}\n"));
    }
    text
}

/// Parses a checkpoint. Returns `None` if it is malformed or incomplete.
pub fn offsets_from_text(text: &str) -> Option<Vec<OffsetLine>> {
    let parse = |line: [&str; 3]| {
        let [topic, partition, offset] = line;
        let offset = Offset(offset.parse().ok()?);
        Some((topic.to_owned(), partition.parse().ok()?, offset))
    };
    lines_of(text)?.into_iter().map(parse).collect()
}

/// Splits a version 0 checkpoint into lines of `N` words. Returns `None` if it is malformed or its
/// line count is wrong.
pub(crate) fn lines_of<'a, const N: usize>(text: &'a str) -> Option<Vec<[&'a str; N]>> {
    let mut lines = text.lines();
    let version = lines.next()?.trim();
    let count: usize = lines.next()?.trim().parse().ok()?;
    let words = |line: &'a str| line.split_whitespace().collect::<Vec<_>>().try_into().ok();
    let lines: Vec<[&str; N]> = lines.map(words).collect::<Option<_>>()?;
    (version == "0" && lines.len() == count).then_some(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_is_kafkas() {
        let lines = vec![
            ("a".to_owned(), 0, Offset(12)),
            ("b-c".to_owned(), 7, Offset(0)),
        ];
        let text = offsets_to_text(&lines);
        assert_eq!(text, "0\n2\na 0 12\nb-c 7 0\n");
        assert_eq!(offsets_from_text(&text), Some(lines));
        for bad in [
            "",
            "0\n",
            "1\n0\n",
            "0\n2\na 0 1\n",
            "0\n1\na 0\n",
            "0\n1\na 0 1 2\n",
            "0\nx\n",
        ] {
            assert_eq!(offsets_from_text(bad), None, "{bad:?}");
        }
    }
}
