//! Simulates a power cut on a real file system by copying the disk image of a mounted ext4. The
//! copy lacks whatever is still only in the page cache. This needs root. The `kuorum-sled` crate
//! has a simulated power cut that works without root.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use kuorum_client::ordered::{RetryStore, SledRetries};
use kuorum_client::{DedupStore, EventId, SledStore, SledTransaction, Source, TopicPartition};

struct Mount(PathBuf);

impl Mount {
    fn new(image: &Path) -> Option<Self> {
        let path = image.with_extension("mounted");
        std::fs::create_dir(&path).unwrap();
        // The file system journal is committed only on an explicit sync.
        let mut mount = Command::new("mount");
        let mount = mount.args(["-o", "loop,commit=600"]).arg(image).arg(&path);
        succeeds(mount).then(|| Self(path))
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        succeeds(Command::new("umount").arg("--lazy").arg(&self.0));
    }
}

fn succeeds(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}

#[tokio::test]
async fn acknowledged_writes_survive_a_power_cut() {
    let place = tempfile::tempdir().unwrap();
    let (image, copy) = (place.path().join("disk"), place.path().join("copy"));
    let is_formatted = succeeds(Command::new("mkfs.ext4").arg(&image).arg("96M"));
    let Some(disk) = is_formatted.then(|| Mount::new(&image)).flatten() else {
        // Write to stderr directly, because the test harness captures `eprintln!` and shows it only
        // if the test fails.
        writeln!(std::io::stderr(), "skipped: no loop device can be mounted").unwrap();
        return;
    };
    let at = TopicPartition::new("payments", 0);
    let retries = SledRetries::open(disk.0.join("state/retries")).unwrap();
    let failed = [vec![1; 10], vec![2; 200_000], vec![3; 2 << 20]];
    for (offset, record) in (0..).zip(&failed) {
        retries.put(&at, offset, record).unwrap();
    }
    retries.put(&at, 9, b"done later").unwrap();
    retries.remove(&at, 9).unwrap();
    let store = SledStore::open(disk.0.join("state/effects"), Duration::MAX);
    let store = store.await.unwrap();
    for key in 0..60 {
        let effect = async |to: &mut SledTransaction| to.insert([key], vec![key; 30_000]);
        let id = EventId::random();
        store.once(&id, Source::Group, effect).await.unwrap();
    }

    std::fs::copy(&image, &copy).unwrap();
    let disk = Mount::new(&copy).unwrap();
    let store = SledStore::open(disk.0.join("state/effects"), Duration::MAX);
    let store = store.await.unwrap();
    let kept = (0..60).filter(|key| store.get([*key]).unwrap() == Some(vec![*key; 30_000]));
    assert_eq!(kept.count(), 60);
    let retries = SledRetries::open(disk.0.join("state/retries")).unwrap();
    assert!(retries.load(&at).unwrap() == failed);
}
