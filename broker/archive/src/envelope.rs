//! Compressed JSON in the versioned and checksummed envelope of metadata snapshots.

use kuorum_metadata::snapshot::{self, SnapshotError};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{Cause, ErrorKind};

pub type Magic = [u8; 8];

/// Refuses a value that would be too large to decode.
pub fn encode(magic: Magic, value: &impl Serialize) -> Result<Vec<u8>, Cause> {
    let text = serde_json::to_vec(value).expect("the archive's types serialize to JSON");
    if text.len() as u64 > snapshot::LIMIT {
        let detail = format!("it has {} bytes, more than {}", text.len(), snapshot::LIMIT);
        return Err(ErrorKind::Invalid.because(detail));
    }
    Ok(snapshot::seal(magic, 0, &text))
}

pub fn decode<T: DeserializeOwned>(magic: Magic, bytes: &[u8]) -> Result<T, Cause> {
    serde_json::from_slice(&open(magic, bytes)?)
        .map_err(|error| ErrorKind::Newer.because(error.to_string()))
}

pub fn open(magic: Magic, bytes: &[u8]) -> Result<Vec<u8>, Cause> {
    match snapshot::open(magic, bytes) {
        Ok((_, text)) => Ok(text),
        Err(SnapshotError::NewerFormat(format)) if snapshot::checksum_matches(bytes) => {
            Err(ErrorKind::Newer.because(format!("it has format {format}")))
        }
        Err(_) => Err(ErrorKind::Damaged.because("its header, length or checksum does not match")),
    }
}
