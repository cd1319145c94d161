//! Health checks for disks that are full, nearly full or slow.

use kuorum_metadata::health::HealthCode;
use kuorum_metadata::rpc::condition::DiskCondition;
use kuorum_rules::impairments::{Impairments, SLOW_SYNC_MS};

use super::finding::{Finding, Item};
use super::voters::Checked;

pub(super) fn findings(impairments: &Impairments, voters: &[Checked]) -> [Finding; 3] {
    let brokers = impairments
        .disks()
        .map(|(id, disk)| (Item::broker(id), disk));
    let controllers = voters
        .iter()
        .filter_map(|voter| Some((Item::controller(voter.id), voter.disk()?)));
    let short = brokers.chain(controllers).filter(|(_, disk)| disk.is_low);
    let (full, low): (Vec<_>, Vec<_>) = short.partition(|(_, disk)| disk.is_full);
    let slow = impairments.slow_disks().map(|(id, disk)| {
        // Show the median sync time only if it is slow. If the disk has only just hung, the median
        // is missing or still reflects the fast syncs from before the hang.
        let slow_ms = disk.sync_ms.filter(|ms| *ms >= SLOW_SYNC_MS);
        let time = slow_ms.map_or("seconds".to_owned(), |ms| format!("{ms} ms"));
        Item::broker(id).detail(format!("{} (syncs take {time})", disk.path))
    });
    [
        Finding::new(HealthCode::DiskFull, full.into_iter().map(with_space)),
        Finding::new(HealthCode::SlowDisk, slow),
        Finding::new(HealthCode::DiskSpaceLow, low.into_iter().map(with_space)),
    ]
}

fn with_space((node, disk): (Item, &DiskCondition)) -> Item {
    let (available, total) = (disk.available_bytes >> 20, disk.total_bytes >> 20);
    node.detail(format!("{} ({available} of {total} MiB free)", disk.path))
}
