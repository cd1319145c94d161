//! What the simulated and the real cases of `make faults` share: selecting cases, printing verdicts
//! and damaging files.

use std::fmt::Display;

/// Whether the whole name of a case matches `pattern`, in which `*` stands for any text.
#[must_use]
pub fn matches(pattern: &str, name: &str) -> bool {
    let Some((prefix, pattern)) = pattern.split_once('*') else {
        return pattern == name;
    };
    name.strip_prefix(prefix).is_some_and(|rest| {
        (0..=rest.len())
            .filter_map(|at| rest.get(at..))
            .any(|it| matches(pattern, it))
    })
}

/// Prints one line for a case, and the command that replays it if it failed.
#[allow(clippy::print_stdout, reason = "the verdicts are the check's output")]
pub fn print_verdict(name: &str, seed: u64, verdict: &anyhow::Result<impl Display>) {
    match verdict {
        Ok(report) => println!("ok    {name}: {report}"),
        Err(error) => {
            println!("FAIL  {name}: {error:#}\n      replay: make faults CASE={name} SEED={seed}")
        }
    }
}

/// What happens to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Damage {
    Flipped,
    Cut,
    Deleted,
    Older,
    /// Reading the file's first block fails with `EIO`.
    Unreadable,
}

/// A file after the damage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Damaged {
    Contents(Vec<u8>),
    Missing,
    Unreadable,
}

impl Damage {
    /// Every kind of damage that can be applied to a file on a real disk.
    pub const ALL: [Self; 4] = [Self::Flipped, Self::Cut, Self::Deleted, Self::Older];

    /// The word for it in the name of a case.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Flipped => "flipped",
            Self::Cut => "cut",
            Self::Deleted => "deleted",
            Self::Older => "older",
            Self::Unreadable => "unreadable",
        }
    }

    /// Damages a file with these `bytes` and earlier versions. Returns `None` if that would change
    /// nothing. `random` chooses the position.
    pub fn apply<'a>(
        self,
        bytes: &[u8],
        mut earlier: impl Iterator<Item = &'a Vec<u8>>,
        random: usize,
    ) -> Option<Damaged> {
        Some(Damaged::Contents(match self {
            Self::Deleted => return Some(Damaged::Missing),
            Self::Unreadable => return bytes.first().map(|_| Damaged::Unreadable),
            Self::Older => earlier.find(|it| *it != bytes)?.clone(),
            Self::Cut => bytes[..random.checked_rem(bytes.len())?].to_vec(),
            Self::Flipped => {
                let anywhere = (
                    random.checked_rem(bytes.len())?,
                    1 << (random / bytes.len() % 8),
                );
                let (at, bit) = raise_a_number(bytes, random).unwrap_or(anywhere);
                // A change of case leaves a hexadecimal id as it was.
                let bit = if bit == b'a' ^ b'A' && matches!(bytes[at], b'a'..=b'f') {
                    1
                } else {
                    bit
                };
                let mut bytes = bytes.to_vec();
                bytes[at] ^= bit;
                bytes
            }
        }))
    }
}

/// In a text file, finds a bit that raises a number in a table's row. The file still parses, which
/// makes this flip the hardest to notice.
fn raise_a_number(bytes: &[u8], random: usize) -> Option<(usize, u8)> {
    let text = str::from_utf8(bytes).ok()?;
    let mut flips = Vec::new();
    let mut end = 0;
    for line in text.split_inclusive('\n') {
        end += line.len();
        if let Some((_, last)) = line.rsplit_once(' ')
            && !line.starts_with('#')
            && last.trim_end().parse::<u64>().is_ok_and(|it| it > 0)
        {
            let at = end - last.len();
            let raises = |bit: &u8| (bytes[at] + 1..=b'9').contains(&(bytes[at] ^ bit));
            flips.extend([1, 2, 4, 8].into_iter().find(raises).map(|bit| (at, bit)));
        }
    }
    Some(flips[random.checked_rem(flips.len())?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_changes_the_file_or_does_not_apply() {
        let earlier = [b"same".to_vec(), b"old".to_vec()];
        for (damage, before, after) in [
            (
                Damage::Flipped,
                "0\n2\na 0 0\nb 0 100\n",
                Some("0\n2\na 0 0\nb 0 300\n"),
            ),
            (Damage::Flipped, "abc", Some("abb")),
            (Damage::Flipped, "", None),
            (Damage::Cut, "abc", Some("ab")),
            (Damage::Cut, "", None),
            (Damage::Older, "same", Some("old")),
        ] {
            let found = damage.apply(before.as_bytes(), earlier.iter(), 2);
            assert_eq!(
                found,
                after.map(|it| Damaged::Contents(it.into())),
                "{damage:?} of {before:?}"
            );
        }
        for (before, after) in [(b"b", b"c"), (b"x", b"X")] {
            let found = Damage::Flipped.apply(before, earlier.iter(), 5);
            assert_eq!(found, Some(Damaged::Contents(after.into())));
        }
        assert_eq!(Damage::Older.apply(b"same", earlier[..1].iter(), 2), None);
    }
}
