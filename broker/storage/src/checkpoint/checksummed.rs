//! Checksums for Kafka's checkpoint files, whose format has no room for one.
//!
//! `NAME.crc` is replaced before `NAME`, and holds the checksums of both the old and the new
//! contents. So it matches whichever of the two a crash leaves.

use std::io;

use kuorum_protocol::crc::crc32c;

use crate::checkpoint::write_atomically;
use crate::disk::dir::Dir;

const MAGIC: [u8; 4] = *b"KUCC";

type Checksum = [u8; 4];

/// The contents of a file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Contents {
    Absent,
    /// The file does not match its checksum.
    Damaged,
    /// The checksum is missing or is itself damaged.
    Unchecked(Vec<u8>),
    Checked(Vec<u8>),
}

pub(crate) fn read<D: Dir>(dir: &D, name: &str) -> io::Result<Contents> {
    Ok(match (dir.read_file(name)?, stored(dir, name)?) {
        (None, _) => Contents::Absent,
        (Some(bytes), None) => Contents::Unchecked(bytes),
        (Some(bytes), Some(sums)) if sums.contains(&checksum(&bytes)) => Contents::Checked(bytes),
        (Some(_), Some(_)) => Contents::Damaged,
    })
}

/// Atomically replaces the file `name`. Updates its checksum if it has one or `adds_checksum`.
pub(crate) fn write<D: Dir>(
    dir: &D,
    name: &str,
    bytes: &[u8],
    adds_checksum: bool,
) -> io::Result<()> {
    let (stored, new) = (stored(dir, name)?, checksum(bytes));
    if stored.map_or(adds_checksum, |sums| !sums.contains(&new)) {
        let old = match read(dir, name)? {
            Contents::Checked(old) | Contents::Unchecked(old) => checksum(&old),
            Contents::Absent | Contents::Damaged => new,
        };
        write_atomically(dir, &format!("{name}.crc"), &encode(old, new))?;
    }
    write_atomically(dir, name, bytes)
}

#[cfg_attr(feature = "mutations", without(LogStartCheckpointIsBelieved => Ok(None)))]
fn stored<D: Dir>(dir: &D, name: &str) -> io::Result<Option<[Checksum; 2]>> {
    let bytes = dir.read_file(&format!("{name}.crc"))?.unwrap_or_default();
    Ok(match bytes.as_chunks().0 {
        [_, old, new, _] if encode(*old, *new) == bytes => Some([*old, *new]),
        _ => None,
    })
}

fn encode(old: Checksum, new: Checksum) -> Vec<u8> {
    [MAGIC, old, new, checksum([old, new].as_flattened())].concat()
}

fn checksum(bytes: &[u8]) -> Checksum {
    crc32c(bytes).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SimDir;

    #[test]
    fn a_power_cut_at_any_step_leaves_a_matching_checksum() {
        for (seed, step) in (0..8).flat_map(|seed| (0..22).map(move |step| (seed, step))) {
            let dir = SimDir::new(seed);
            write(&dir, "f", b"1", false).unwrap();
            assert_eq!(dir.list().unwrap().len(), 1);
            dir.cut_power_after(step);
            let done = write(&dir, "f", b"2", true).and_then(|()| write(&dir, "f", b"3", false));
            dir.crash();
            let found = read(&dir, "f").unwrap();
            assert_ne!(found, Contents::Damaged, "seed {seed}, step {step}");
            assert!(done.is_err() || found == Contents::Checked(b"3".to_vec()));
        }
    }
}
