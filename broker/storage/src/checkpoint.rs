//! Small files that are replaced as a whole, and Kafka's text checkpoints of an offset per
//! partition among them.
//! Law: after a power cut a file is the old one or the new one, never a mixture.

use std::io;

use kuorum_protocol::{Offset, PartitionIndex};

use crate::dir::{Dir, DirFile};

/// Everything below was flushed.
pub const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
/// Where logs begin.
pub const LOG_STARTS: &str = "log-start-offset-checkpoint";
/// High watermarks.
pub const HIGH_WATERMARKS: &str = "replication-offset-checkpoint";
/// Up to where logs are compacted.
pub const CLEANED: &str = "cleaner-offset-checkpoint";

/// The ending of files that are being written.
pub(crate) const TEMPORARY: &str = ".tmp";

/// Replaces the file `name`: written beside it, flushed, renamed, and the rename flushed.
///
/// # Errors
/// Whatever the disk says; the old file is then still there, or the new one.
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

/// The text of a checkpoint: version 0, the number of lines, then `topic partition offset`.
pub fn offsets_to_text(lines: &[OffsetLine]) -> String {
    let mut text = format!("0\n{}\n", lines.len());
    for (topic, partition, offset) in lines {
        text.push_str(&format!("{topic} {partition} {offset}\n"));
    }
    text
}

/// Reads the text of a checkpoint; `None` if it is not one, or not whole.
pub fn offsets_from_text(text: &str) -> Option<Vec<OffsetLine>> {
    let parse = |line: [&str; 3]| {
        let [topic, partition, offset] = line;
        let offset = Offset(offset.parse().ok()?);
        Some((topic.to_owned(), partition.parse().ok()?, offset))
    };
    lines_of(text)?.into_iter().map(parse).collect()
}

/// The lines of a checkpoint of version 0, of `N` words each; `None` if they are not as many as it
/// says.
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
