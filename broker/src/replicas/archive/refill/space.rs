//! Decides whether a disk has room for a refill, which is the download of a restored partition's
//! older records from the archive.
//!
//! Invariant: if the refills cannot all fit, they leave half of the disk free for new writes. The
//! archive still serves the records of the partitions whose refill does not start.

use kuorum_storage::Space;

/// The estimated sizes of the refills (downloads from the archive) that are due on one disk, in
/// bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Demand {
    pub all: u64,
    /// The size of this download plus the sizes of all smaller downloads, which run before it.
    pub up_to_own: u64,
    /// The bytes already fetched from the archive by all downloads that are due on this disk.
    pub downloaded: u64,
}

impl Demand {
    /// Whether the download from the archive may run. `room` is how many bytes can be written
    /// before the disk is short of space.
    #[cfg_attr(feature = "mutations", without(RefillsFillDisk => true))]
    pub(super) fn fits(self, space: Space, room: u64) -> bool {
        let room = room.min(space.available_bytes) + self.downloaded;
        let left = (space.available_bytes + self.downloaded).saturating_sub(self.up_to_own);
        self.all <= room || (self.up_to_own <= room && left >= space.total_bytes / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[rustfmt::skip] // Keeps the table's layout.
    fn refills_that_cannot_all_fit_leave_half_of_the_disk() {
        // Each row is
        // `(name, total_bytes, available_bytes, room, all, up_to_own, downloaded, fits)`.
        // - `total_bytes`, `available_bytes` and `room` describe the disk.
        // - `all`, `up_to_own` and `downloaded` are the fields of `Demand`.
        // - `fits` says whether the download may run.
        let rows = [
            ("all fit",                    1_000, 900, 650, 640, 640, 0,   true),
            ("all fit after a restart",    1_000, 300, 50,  640, 640, 600, true),
            ("the first of four",          110,   110, 82,  160, 40,  0,   true),
            ("the second of four",         110,   110, 82,  160, 80,  0,   false),
            ("the second, once one ended", 110,   70,  42,  120, 40,  0,   false),
            ("the first, half done",       110,   90,  62,  160, 40,  20,  true),
            ("a disk that is mostly used", 1_000, 300, 50,  160, 40,  0,   false),
            ("a large reserve",            110,   110, 30,  160, 40,  0,   false),
            ("live topics have grown",     1_000, 240, 0,   640, 640, 300, false),
        ];
        for (name, total_bytes, available_bytes, room, all, up_to_own, downloaded, fits) in rows {
            let demand = Demand { all, up_to_own, downloaded };
            assert_eq!(demand.fits(Space { total_bytes, available_bytes }, room), fits, "{name}");
        }
    }

    #[cfg(feature = "mutations")]
    #[test]
    #[ignore = "a mutation: `make sim-mutations` runs it"]
    #[should_panic(expected = "the second of four")]
    fn mutation_of_the_room_for_refills_is_caught() {
        kuorum_mutations::without(
            Some(kuorum_mutations::Mutation::RefillsFillDisk),
            refills_that_cannot_all_fit_leave_half_of_the_disk,
        );
    }
}
