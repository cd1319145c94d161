//! What this machine can do at most, measured beside a benchmark in the same run, because a lone
//! figure says nothing.
//! Usage: `bench limits DIRECTORY NAME…`. Prints `name value unit`, a line each. The files stay until the
//! caller removes the directory: memory that was given back a moment ago is cheaper to write to
//! than what nobody has touched, and a log only grows into the latter.
//!
//! - `append-hop`: a stream sent over three loopback connections and appended to three files, all
//!   at once: what replicating it three times costs at the very least.
//! - `flushed-append`: a stream appended to three files with an fdatasync after each chunk.
//! - `replication` and `flushed-replication`: the least that three brokers must do. A leader
//!   receives, checksums and appends a stream, and sends it from its file to two followers that do
//!   the same. All sync every 4 MiB, or every chunk. The figure is per CPU-second of these three.
//! - `small-write` and `flushed-small-write`: the same three for one record of 1 KiB at a time, up to
//!   1,000 a second. The leader acknowledges it once both followers have. Only the second case
//!   syncs. Prints the writes per CPU-second of the three, then the p50, p99 and p99.9 of the wait.
//! - `fdatasync` and `round-trip`: the median of one small append made durable, and of one byte
//!   there and back, at 50 a second like the load they stand beside: a processor or disk that has
//!   gone to sleep in between takes its time to wake.

use std::fs::{File, OpenOptions};
use std::hint::black_box;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use kuorum_protocol::crc::crc32c;
use rustix::time::{ClockId, clock_gettime};

use crate::measure::median;

const CHUNK: usize = 1 << 20;
const STREAM: u64 = 256 << 20;
const COPIES: usize = 3;
/// Between two measurements of what one request costs at low load.
const PACE: Duration = Duration::from_millis(20);
const ROUNDS: u64 = 250;
const SMALL_RECORD: usize = 1024;
const SMALL_WRITES: u32 = 3_000;
const SMALL_PACE: Duration = Duration::from_millis(1);

pub fn run(directory: &Path, names: &[String]) -> Result<()> {
    std::fs::create_dir_all(directory)?;
    let rate = |took: Duration| (STREAM >> 20) as f64 / took.as_secs_f64();
    let millis = |took: Duration| took.as_secs_f64() * 1e3;
    for name in names {
        match name.as_str() {
            "append-hop" => println!("{name} {:.0} MiB/s", rate(append_hop(directory)?)),
            "flushed-append" => println!("{name} {:.0} MiB/s", rate(flushed_append(directory)?)),
            "replication" => println!("{name} {:.0} MiB/CPU-s", rate(replicate(directory, 4)?)),
            "flushed-replication" => {
                println!("{name} {:.0} MiB/CPU-s", rate(replicate(directory, 1)?));
            }
            "small-write" | "flushed-small-write" => {
                let (cpu, waits) = small_writes(directory, name.starts_with("flushed"))?;
                let per_cpu = f64::from(SMALL_WRITES) / cpu.as_secs_f64();
                println!("{name} {per_cpu:.0} writes/CPU-s");
                for (label, per_mille) in [("p50", 500), ("p99", 990), ("p99.9", 999)] {
                    let wait = waits[waits.len() * per_mille / 1000];
                    println!("{name}-{label} {:.3} ms", millis(wait));
                }
            }
            "fdatasync" => println!("{name} {:.3} ms", millis(fdatasync(directory)?)),
            "round-trip" => println!("{name} {:.3} ms", millis(round_trip()?)),
            _ => bail!("there is no limit called {name:?}"),
        }
    }
    Ok(())
}

/// A file whose space is already there, as a log preallocates it.
fn scratch(directory: &Path, name: &str, size: u64) -> Result<File> {
    let file = OpenOptions::new()
        .create_new(true)
        .read(true)
        .write(true)
        .open(directory.join(name))?;
    rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, size)?;
    file.sync_all()?;
    Ok(file)
}

fn append_hop(directory: &Path) -> Result<Duration> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let files = (0..COPIES).map(|i| scratch(directory, &format!("hop-{i}"), STREAM));
    let files = files.collect::<Result<Vec<_>>>()?;
    let start = Instant::now();
    thread::scope(|scope| -> Result<()> {
        let mut ends = Vec::new();
        for file in files {
            let sender = TcpStream::connect(address)?;
            let (receiver, _) = listener.accept()?;
            ends.push(scope.spawn(move || send(sender)));
            ends.push(scope.spawn(move || append(receiver, &file)));
        }
        ends.into_iter()
            .try_for_each(|end| end.join().expect("a thread that panicked is a bug"))
    })?;
    Ok(start.elapsed())
}

fn send(mut stream: TcpStream) -> Result<()> {
    let chunk = vec![7; CHUNK];
    for _ in 0..STREAM / CHUNK as u64 {
        stream.write_all(&chunk)?;
    }
    Ok(())
}

fn append(mut stream: TcpStream, file: &File) -> Result<()> {
    let mut chunk = vec![0; CHUNK];
    for i in 0..STREAM / CHUNK as u64 {
        stream.read_exact(&mut chunk)?;
        file.write_all_at(&chunk, i * CHUNK as u64)?;
    }
    Ok(())
}

/// The connection that a replica receives on, and those to its followers.
type Links = (TcpStream, Vec<TcpStream>);

/// Connects a producer to a leader, and the leader to two followers.
fn connect_replicas(nodelay: bool) -> Result<(TcpStream, [Links; COPIES])> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let connect = || -> Result<_> {
        let sender = TcpStream::connect(listener.local_addr()?)?;
        let (receiver, _) = listener.accept()?;
        sender.set_nodelay(nodelay)?;
        receiver.set_nodelay(nodelay)?;
        Ok((sender, receiver))
    };
    let (producer, leader) = connect()?;
    let ((to_one, one), (to_other, other)) = (connect()?, connect()?);
    let replicas = [
        (leader, vec![to_one, to_other]),
        (one, vec![]),
        (other, vec![]),
    ];
    Ok((producer, replicas))
}

/// The CPU time of a leader and its followers, which sync after so many chunks.
fn replicate(directory: &Path, sync_after: u64) -> Result<Duration> {
    let (producer, replicas) = connect_replicas(false)?;
    thread::scope(|scope| {
        let mut ends = Vec::new();
        for (i, (from, followers)) in replicas.into_iter().enumerate() {
            let file = scratch(directory, &format!("replica-{sync_after}-{i}"), STREAM)?;
            ends.push(scope.spawn(move || replica(from, &file, &followers, sync_after)));
        }
        send(producer)?;
        ends.into_iter()
            .map(|end| end.join().expect("a thread that panicked is a bug"))
            .sum()
    })
}

/// Returns its thread's CPU time.
fn replica(
    mut from: TcpStream,
    file: &File,
    followers: &[TcpStream],
    sync_after: u64,
) -> Result<Duration> {
    let mut chunk = vec![0; CHUNK];
    for i in 0..STREAM / CHUNK as u64 {
        let (begin, end) = (i * CHUNK as u64, (i + 1) * CHUNK as u64);
        from.read_exact(&mut chunk)?;
        black_box(crc32c(&chunk));
        file.write_all_at(&chunk, begin)?;
        for follower in followers {
            let mut at = begin;
            while at < end {
                let left = (end - at) as usize;
                rustix::fs::sendfile(follower, file, Some(&mut at), left)?;
            }
        }
        if (i + 1).is_multiple_of(sync_after) {
            file.sync_data()?;
        }
    }
    Ok(clock_gettime(ClockId::ThreadCPUTime).try_into()?)
}

/// The CPU time of a leader and its followers, and the producer's waits in ascending order.
fn small_writes(directory: &Path, flushed: bool) -> Result<(Duration, Vec<Duration>)> {
    let (producer, replicas) = connect_replicas(true)?;
    let size = u64::from(SMALL_WRITES) * SMALL_RECORD as u64;
    let files = (0..COPIES).map(|i| scratch(directory, &format!("small-{flushed}-{i}"), size));
    let files = files.collect::<Result<Vec<_>>>()?;
    thread::scope(|scope| {
        let mut ends = Vec::new();
        for (links, file) in replicas.into_iter().zip(&files) {
            ends.push(scope.spawn(move || small_replica(links, file, flushed)));
        }
        let waits = send_small(producer);
        let cpu = ends
            .into_iter()
            .map(|end| end.join().expect("a thread that panicked is a bug"))
            .sum::<Result<Duration>>()?;
        Ok((cpu, waits?))
    })
}

fn send_small(mut leader: TcpStream) -> Result<Vec<Duration>> {
    let mut waits = Vec::new();
    for _ in 0..SMALL_WRITES {
        let sent = Instant::now();
        leader.write_all(&[7; SMALL_RECORD])?;
        leader.read_exact(&mut [0])?;
        waits.push(sent.elapsed());
        thread::sleep(SMALL_PACE.saturating_sub(sent.elapsed()));
    }
    waits.sort_unstable();
    Ok(waits)
}

/// Returns its thread's CPU time.
fn small_replica((mut from, mut followers): Links, file: &File, flushed: bool) -> Result<Duration> {
    let mut record = [0; SMALL_RECORD];
    for i in 0..u64::from(SMALL_WRITES) {
        from.read_exact(&mut record)?;
        black_box(crc32c(&record));
        file.write_all_at(&record, i * SMALL_RECORD as u64)?;
        for follower in &mut followers {
            follower.write_all(&record)?;
        }
        if flushed {
            file.sync_data()?;
        }
        for follower in &mut followers {
            follower.read_exact(&mut [0])?;
        }
        from.write_all(&[1])?;
    }
    Ok(clock_gettime(ClockId::ThreadCPUTime).try_into()?)
}

fn flushed_append(directory: &Path) -> Result<Duration> {
    let files = (0..COPIES).map(|i| scratch(directory, &format!("flushed-{i}"), STREAM));
    let files = files.collect::<Result<Vec<_>>>()?;
    let start = Instant::now();
    thread::scope(|scope| -> Result<()> {
        let ends: Vec<_> = files
            .iter()
            .map(|file| {
                scope.spawn(move || -> Result<()> {
                    let chunk = vec![7; CHUNK];
                    for i in 0..STREAM / CHUNK as u64 {
                        file.write_all_at(&chunk, i * CHUNK as u64)?;
                        file.sync_data()?;
                    }
                    Ok(())
                })
            })
            .collect();
        ends.into_iter()
            .try_for_each(|end| end.join().expect("a thread that panicked is a bug"))
    })?;
    Ok(start.elapsed())
}

fn fdatasync(directory: &Path) -> Result<Duration> {
    let chunk = [7; 4096];
    let file = scratch(directory, "sync", ROUNDS * chunk.len() as u64)?;
    let mut times = Vec::new();
    for i in 0..ROUNDS {
        thread::sleep(PACE);
        let start = Instant::now();
        file.write_all_at(&chunk, i * chunk.len() as u64)?;
        file.sync_data()?;
        times.push(start.elapsed());
    }
    Ok(median(&times))
}

fn round_trip() -> Result<Duration> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut here = TcpStream::connect(listener.local_addr()?)?;
    let (mut there, _) = listener.accept()?;
    here.set_nodelay(true)?;
    there.set_nodelay(true)?;
    thread::spawn(move || {
        let mut byte = [0];
        while there.read_exact(&mut byte).is_ok() && there.write_all(&byte).is_ok() {}
    });
    let mut times = Vec::new();
    for _ in 0..ROUNDS {
        thread::sleep(PACE);
        let start = Instant::now();
        here.write_all(&[1])?;
        here.read_exact(&mut [0])?;
        times.push(start.elapsed());
    }
    Ok(median(&times))
}
