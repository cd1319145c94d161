//! CRC-32C, the checksum used by record batches and by Kuorum's own files.

use crc_fast::{CrcAlgorithm, Digest};

/// The checksum of `bytes`.
#[must_use]
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// The checksum of `head` followed by `body`.
#[must_use]
pub fn crc32c_concat(head: &[u8], body: &[u8]) -> u32 {
    let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
    digest.update(head);
    digest.update(body);
    digest.finalize() as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Many lengths and alignments are compared, because the SIMD implementation of the checksum
    /// takes different code paths depending on both.
    #[test]
    fn it_agrees_with_another_implementation() {
        let bytes: Vec<u8> = (0..70_000_u32).map(|n| (n * 31 + n / 251) as u8).collect();
        for start in [0, 1, 7, 8, 33, 63] {
            for len in (0..1200).chain([4096, 65_537]) {
                let part = &bytes[start..start + len];
                let (head, body) = part.split_at(len / 3);
                let expected = ::crc32c::crc32c(part);
                assert_eq!(crc32c(part), expected, "{len} bytes from {start}");
                assert_eq!(crc32c_concat(head, body), expected, "{len} from {start}");
            }
        }
    }
}
