//! Maps a group to its partition of `__consumer_offsets`.

/// Returns the partition for a group, computed from Java's `hashCode` of the name, as in Kafka and
/// its tools.
#[must_use]
pub fn partition_of(group: &str, partitions: i32) -> i32 {
    let hash = group.encode_utf16().fold(0i32, |hash, unit| {
        hash.wrapping_mul(31).wrapping_add(i32::from(unit))
    });
    hash.checked_abs().unwrap_or(0) % partitions.max(1)
}

#[cfg(test)]
mod tests {
    use super::partition_of;

    #[test]
    fn a_group_has_the_partition_that_java_gives_it() {
        // "abc".hashCode() is 96354; the last name hashes to Integer.MIN_VALUE.
        for (group, expected) in [
            ("", 0),
            ("abc", 4),
            ("consumer-1", 6),
            ("polygenelubricants", 0),
        ] {
            assert_eq!(partition_of(group, 50), expected, "{group}");
        }
    }
}
