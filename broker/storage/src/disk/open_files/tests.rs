//! Tests that idle files are closed and reopened without hiding errors.

use std::os::unix::fs::FileExt;

use super::*;

struct World {
    home: tempfile::TempDir,
    files: Arc<OpenFiles>,
}

impl World {
    fn new(limit: usize) -> Self {
        Self {
            home: tempfile::tempdir().unwrap(),
            files: OpenFiles::new(limit),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn open(&self, path: PathBuf) -> CachedFile {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true);
        self.files.open(path, &options).unwrap()
    }

    fn create(&self, name: &str) -> CachedFile {
        self.open(self.path(name))
    }
}

fn write(file: &CachedFile, text: &str) -> io::Result<()> {
    file.change(|file| file.write_all_at(text.as_bytes(), 0))
}

fn read(file: &CachedFile) -> io::Result<String> {
    let mut bytes = [0; 16];
    let count = file.with(|file| file.read_at(&mut bytes, 0))?;
    Ok(String::from_utf8_lossy(&bytes[..count]).into_owned())
}

#[test]
fn many_files_take_few_descriptors() {
    let world = World::new(3);
    let files: Vec<CachedFile> = (0..20)
        .map(|number| world.create(&number.to_string()))
        .collect();
    for round in 0..3 {
        for (number, file) in files.iter().enumerate() {
            let text = format!("{round} {number}");
            write(file, &text).unwrap();
            file.sync().unwrap();
            assert!(world.files.len() <= 3);
        }
        for (number, file) in files.iter().enumerate() {
            assert_eq!(read(file).unwrap(), format!("{round} {number}"));
        }
    }
    drop(files);
    assert!(world.files.is_empty());
}

/// Reads use the segments that compaction replaces until after their names are gone.
#[test]
fn a_retired_file_stays_readable_without_its_name() {
    let world = World::new(1);
    let (retired, other) = (world.create("retired"), world.create("other"));
    write(&retired, "kept").unwrap();
    retired.sync().unwrap();
    read(&other).unwrap();
    retired.retire();
    std::fs::remove_file(world.path("retired")).unwrap();
    for _ in 0..=UNUSED_ROUNDS {
        world.files.close_unused();
    }
    assert_eq!(read(&retired).unwrap(), "kept");
    drop(retired);
    assert!(world.files.is_empty());
}

#[test]
fn nothing_loses_its_descriptor_before_it_is_synced() {
    let world = World::new(1);
    let (first, second) = (world.create("first"), world.create("second"));
    for (file, other) in [(&first, &second), (&second, &first), (&first, &second)] {
        write(file, "x").unwrap();
        assert!(!file.shared.is_synced());
        read(other).unwrap();
        let is_closed = matches!(*file.shared.state.read(), State::Closed(_));
        assert_eq!(is_closed, file.shared.is_synced());
        assert!(is_closed, "there was room for one");
    }
}

#[test]
fn an_open_does_not_scan_a_whole_cache_of_unsynced_files() {
    let limit = 3 * MAX_PASSED;
    let world = World::new(limit);
    let create = |number: usize| {
        let file = world.create(&number.to_string());
        write(&file, "x").unwrap();
        file
    };
    let mut files: Vec<CachedFile> = (0..=limit).map(create).collect();
    // Each visit of a scan raises a file's idle count.
    let visits = |files: &[CachedFile]| -> usize {
        let idle = |file: &CachedFile| usize::from(file.shared.idle.load(Ordering::Relaxed));
        files.iter().map(idle).sum()
    };
    let before = visits(&files);
    files.extend((limit + 1..limit + 21).map(create));
    assert!(visits(&files) - before <= 20 * (MAX_PASSED + 2));
    assert_eq!(world.files.len(), limit + limit / MAX_PASSED);
}

#[test]
fn a_sync_that_failed_is_told_again_and_the_file_stays_open() {
    let world = World::new(1);
    // This file accepts every write and fails every sync.
    let file = world.open(PathBuf::from("/dev/null"));
    write(&file, "x").unwrap();
    let other = world.create("other");
    read(&other).unwrap();
    assert!(matches!(*file.shared.state.read(), State::Open { .. }));
    for _ in 0..2 {
        assert!(!is_shortage(&file.sync().unwrap_err()));
        assert!(!is_shortage(&write(&file, "x").unwrap_err()));
    }
    for _ in 0..=UNUSED_ROUNDS {
        world.files.close_unused();
    }
    assert_eq!(world.files.len(), 1, "the one that failed");
}

#[test]
fn who_nobody_uses_holds_none() {
    let world = World::new(100);
    let files: Vec<CachedFile> = (0..5)
        .map(|number| world.create(&number.to_string()))
        .collect();
    for file in &files {
        write(file, "x").unwrap();
    }
    for _ in 0..UNUSED_ROUNDS {
        world.files.close_unused();
        read(&files[0]).unwrap();
    }
    assert_eq!(world.files.len(), 5);
    world.files.close_unused();
    assert_eq!(world.files.len(), 1, "the one that is read");
    assert!(files[1..].iter().all(|file| file.shared.is_synced()));
}

#[test]
fn a_file_that_was_removed_is_not_taken_for_its_successor() {
    let world = World::new(1);
    let file = world.create("f");
    write(&file, "old").unwrap();
    std::fs::remove_file(world.path("f")).unwrap();
    assert_eq!(read(&file).unwrap(), "old", "it is open");
    file.sync().unwrap();
    let other = world.create("other");
    for _ in 0..2 {
        read(&other).unwrap();
        file.sync().unwrap();
        assert!(is_removed(&read(&file).unwrap_err()));
        assert!(!is_removed(&write(&file, "x").unwrap_err()));
        let successor = world.create("f");
        write(&successor, "new").unwrap();
    }
}

#[test]
fn who_is_short_of_descriptors_closes_what_is_idle_and_tries_again() {
    let world = World::new(100);
    let files: Vec<CachedFile> = (0..5)
        .map(|number| world.create(&number.to_string()))
        .collect();
    // The first failure to get a descriptor closes the synced files. The second failure closes the
    // file that has unsynced writes.
    for file in &files {
        file.sync().unwrap();
    }
    write(&files[0], "x").unwrap();
    let mut refusals = vec![Errno::MFILE, Errno::NFILE];
    let taken = world.files.retry_on_shortage(|| match refusals.pop() {
        Some(refusal) => Err(refusal.into()),
        None => Ok(world.files.len()),
    });
    assert_eq!(taken.unwrap(), 0);
    let failed: io::Result<()> = world.files.retry_on_shortage(|| Err(Errno::IO.into()));
    assert!(
        !is_shortage(&failed.unwrap_err()),
        "a disk is not asked twice"
    );
    assert_eq!(read(&files[0]).unwrap(), "x");
}

#[test]
fn reading_leaves_the_access_time_alone_also_after_reopening() {
    let world = World::new(1);
    let first = world.open(world.path("first"));
    let second = world.open(world.path("second"));
    for file in [second, first] {
        let flags = file.with(|file| Ok(rustix::fs::fcntl_getfl(file)?));
        assert!(flags.unwrap().contains(OFlags::NOATIME));
    }
}
