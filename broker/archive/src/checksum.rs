//! The size and CRC-32C of a part of an object.

use crc_fast::{CrcAlgorithm, Digest};
use kuorum_protocol::crc::crc32c;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Section {
    pub size: u64,
    pub crc: u32,
}

impl Section {
    pub fn of(bytes: &[u8]) -> Self {
        Self {
            size: bytes.len() as u64,
            crc: crc32c(bytes),
        }
    }
}

/// Computes a [`Section`] incrementally.
#[derive(Clone, Debug)]
pub struct Checksum(Box<Digest>);

impl Default for Checksum {
    fn default() -> Self {
        Self(Box::new(Digest::new(CrcAlgorithm::Crc32Iscsi)))
    }
}

impl Checksum {
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    pub fn section(&self) -> Section {
        Section {
            size: self.0.get_amount(),
            crc: self.0.finalize() as u32,
        }
    }
}
