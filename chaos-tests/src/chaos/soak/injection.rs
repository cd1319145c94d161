//! Injects one scheduled fault and later ends it. Each fault blocks a thread of its own, so that
//! faults can overlap.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread::sleep;
use std::time::Instant;

use anyhow::{Result, bail};
use kuorum_protocol::record::batches;
use rand::rngs::StdRng;
use rand::seq::{IteratorRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::schedule::{BROKERS, Fault, FaultKind};
use crate::chaos::lab::Lab;
use crate::cluster::Process;

/// Injects `fault` and later ends it. Returns the topic in which a bit was flipped, if any.
pub(super) fn inject(
    lab: &Lab,
    fault: &Fault,
    topics: &[&'static str],
) -> Result<Option<&'static str>> {
    let (faults, targets) = (&lab.faults, &fault.targets[..]);
    let host = targets[0].id();
    let mut rng = StdRng::seed_from_u64(fault.seed);
    sleep(fault.delay);
    match fault.kind {
        FaultKind::Kill => {
            faults.kill_all(targets)?;
            sleep(fault.duration);
            faults.start_all(targets)?;
        }
        FaultKind::Freeze => {
            targets
                .iter()
                .try_for_each(|target| faults.pause(*target))?;
            sleep(fault.duration);
            targets
                .iter()
                .try_for_each(|target| faults.resume(*target))?;
        }
        FaultKind::PowerCut => {
            // Simulating the power cut takes seconds, because unsynced writes must be undone. Count
            // that time as part of the outage.
            let start = Instant::now();
            faults.cut_power(targets, fault.seed)?;
            sleep(fault.duration.saturating_sub(start.elapsed()));
            faults.start_all(targets)?;
        }
        FaultKind::CutLinks => {
            let others = BROKERS.into_iter().filter(|other| *other != host);
            let both_ways = others.flat_map(|other| [(host, other), (other, host)]);
            let mut links: Vec<_> = both_ways.collect();
            links.shuffle(&mut rng);
            links.truncate(rng.random_range(1..=links.len()));
            links
                .iter()
                .try_for_each(|&(from, to)| faults.cut(from, to))?;
            sleep(fault.duration);
            links
                .iter()
                .try_for_each(|&(from, to)| faults.mend(from, to))?;
        }
        FaultKind::LoseResponses => {
            faults.lose_responses(host, true)?;
            sleep(fault.duration);
            faults.lose_responses(host, false)?;
        }
        FaultKind::Wipe => {
            faults.kill(targets[0])?;
            match targets[0] {
                Process::Controller(id) => faults.wipe_controller(id)?,
                _ => faults.wipe(host)?,
            }
            sleep(fault.duration);
            faults.start(targets[0])?;
        }
        FaultKind::FlipBit => return flip_a_bit(lab, host, topics, &mut rng).map(Some),
    }
    Ok(None)
}

fn flip_a_bit(
    lab: &Lab,
    broker: i32,
    topics: &[&'static str],
    rng: &mut StdRng,
) -> Result<&'static str> {
    let mut logs = Vec::new();
    for entry in fs::read_dir(lab.faults.cluster.broker_data(broker))? {
        let entry = entry?;
        let name = entry.file_name();
        let topic = name
            .to_str()
            .and_then(|name| Some(name.rsplit_once('-')?.0));
        if let Some(topic) = topics.iter().find(|known| Some(**known) == topic) {
            logs.push((entry.path(), *topic));
        }
    }
    logs.sort();
    logs.shuffle(rng);
    for (log, topic) in logs {
        match flip_in_log(&log, rng) {
            Ok(Some(place)) => {
                lab.step(format!("a bit flips in {place}"));
                return Ok(topic);
            }
            Ok(None) => {}
            // Retention, compaction or a reassignment has just removed the file.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error.into()),
        }
    }
    bail!("broker {broker} has no records to damage")
}

/// Flips a bit in a segment of `log`. Only the changed byte is written back, because the broker may
/// be appending to the file.
fn flip_in_log(log: &Path, rng: &mut StdRng) -> io::Result<Option<String>> {
    let files = fs::read_dir(log)?.flatten().map(|entry| entry.path());
    let segments = files.filter(|path| path.extension().is_some_and(|ending| ending == "log"));
    let Some(path) = segments.choose(rng) else {
        return Ok(None);
    };
    let mut file = File::options().read(true).write(true).open(&path)?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    let whole = batches(&bytes).map_while(Result::ok);
    let size: usize = whole.map(|batch| batch.size()).sum();
    if size == 0 {
        return Ok(None);
    }
    let position = rng.random_range(0..size);
    let flipped = bytes[position] ^ (1 << rng.random_range(0..8));
    file.write_all_at(&[flipped], position as u64)?;
    Ok(Some(format!("byte {position} of {}", path.display())))
}
