//! Runs the loads in interleaved rounds and compares the medians with their limits.

use std::env::current_exe;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context, Result, bail, ensure};
use clap::value_parser;

use super::work;
use crate::measure::median;

const PARTITIONS: usize = 6;
/// One replica and no fsync, so that the brokers take as little of the machine as they can.
const TOPIC: &str = "--replication-factor 1 --config min.insync.replicas=1 \
    --config acks.durability=page.cache";
const PRODUCER: &str = "acks=all enable.idempotence=true linger.ms=5 compression.type=none \
    max.in.flight.requests.per.connection=5";
const CONSUMER: &str = "check.crcs=true isolation.level=read_uncommitted enable.auto.commit=false \
    fetch.min.bytes=1 fetch.max.bytes=52428800 max.partition.fetch.bytes=1048576";
const BUFFER_MIB: usize = 32;

#[derive(Debug, clap::Args)]
pub struct Compare {
    #[arg(long, env = "KUORUM_BOOTSTRAP")]
    bootstrap: String,
    #[arg(long, env = "KUORUM_ADMIN")]
    admin: String,
    /// The program built from peer/load.c.
    #[arg(long)]
    librdkafka: Option<PathBuf>,
    /// A new folder for the dedup stores.
    #[arg(long)]
    store: PathBuf,
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    /// What each run writes or reads; a quarter of it with records of 100 B.
    #[arg(long, default_value_t = 500, value_parser = value_parser!(u32).range(1..))]
    megabytes: u32,
    /// batch.size of both producers. The default is librdkafka's; ours and Java's is 16384.
    #[arg(long, default_value_t = 1_000_000)]
    batch_size: u32,
    /// Records for the workers. The single loop gets an eighth, dedup three times as many.
    #[arg(long, default_value_t = 16_000, value_parser = value_parser!(u32).range(100..))]
    events: u32,
}

/// A load program, with the settings that the two clients name differently.
struct Client {
    program: PathBuf,
    is_librdkafka: bool,
    producer: String,
    consumer: &'static str,
}

struct Figures {
    mb_per_second: f64,
    cpu_per_gb: f64,
    peak_mib: f64,
}

impl Compare {
    pub async fn run(self) -> Result<ExitCode> {
        let mut clients = vec![Client {
            program: current_exe()?,
            is_librdkafka: false,
            producer: format!("buffer.memory={}", BUFFER_MIB << 20),
            consumer: "fetch.max.wait.ms=10",
        }];
        clients.extend(self.librdkafka.clone().map(|program| Client {
            program,
            is_librdkafka: true,
            producer: format!(
                "queue.buffering.max.kbytes={} queue.buffering.max.messages=10000000 \
                 socket.nagle.disable=true",
                BUFFER_MIB << 10
            ),
            consumer: "fetch.wait.max.ms=10 socket.nagle.disable=true",
        }));
        println!(
            "the client: median (range) of {} rounds, batch.size={}",
            self.rounds, self.batch_size
        );
        let mut table = Table::default();
        for size in [100, 1_024, 10_240] {
            self.transfers(&clients, size, &mut table)?;
        }
        self.work(&mut table).await?;
        println!("limits missed: {}", table.missed);
        Ok(u8::from(table.missed > 0).into())
    }

    fn transfers(&self, clients: &[Client], size: usize, table: &mut Table) -> Result<()> {
        let (mut produced, mut consumed) = ([vec![], vec![]], [vec![], vec![]]);
        let mut filled = Vec::new();
        let mut order: Vec<_> = clients.iter().enumerate().collect();
        for round in 0..self.rounds {
            // A topic for each producer, deleted before the next starts: neither pays for the
            // other's dirty pages. Both consumers read both, so they get the same batches.
            for &(writer, client) in &order {
                let topic = format!("load-{size}-{round}-{writer}");
                self.create(&topic)?;
                produced[writer].push(self.load(client, "produce", &topic, size)?);
                for &(reader, client) in &order {
                    consumed[reader].push(self.load(client, "consume", &topic, size)?);
                }
                if writer == 0 {
                    filled.push(self.load(client, "fill", &topic, size)?.peak_mib);
                }
                self.kuorum(&format!("topics delete {topic} --yes"))?;
            }
            order.reverse();
        }
        table.beside(&format!("produce {size} B"), &produced);
        table.beside(&format!("consume {size} B"), &consumed);
        table.row(
            &format!("full buffer of {size} B records, MiB"),
            &filled,
            &format!("at most buffer.memory ({BUFFER_MIB}) and a tenth"),
            median(&filled) <= BUFFER_MIB as f64 * 1.1,
        );
        Ok(())
    }

    async fn work(&self, table: &mut Table) -> Result<()> {
        let (bootstrap, events) = (&self.bootstrap, self.events as usize);
        self.create(work::TOPIC)?;
        work::fill(bootstrap, events).await?;
        let (mut single, mut gain, mut dedup) = (vec![], vec![], vec![]);
        for round in 0..self.rounds {
            let one = work::single_loop(bootstrap, &format!("one-{round}"), events / 8).await?;
            let eight = work::eight_workers(bootstrap, &format!("eight-{round}"), events).await?;
            single.push(one);
            gain.push(eight / one);
            dedup.push(work::dedup(&self.store.join(round.to_string()), events * 3).await?);
        }
        table.row("1 ms handler, single loop, records/s", &single, "", true);
        table.row(
            "8 workers, times the single loop",
            &gain,
            "at least 5.4",
            median(&gain) >= 5.4,
        );
        let is_met = median(&dedup) >= 11_000.0;
        table.row(
            "dedup in batches of 100, events/s",
            &dedup,
            "at least 11000",
            is_met,
        );
        Ok(())
    }

    fn load(&self, client: &Client, verb: &str, topic: &str, size: usize) -> Result<Figures> {
        let records = self.megabytes as usize * 1_000_000 / size.max(400);
        let settings = match verb {
            "consume" => format!("{CONSUMER} {}", client.consumer),
            _ => format!(
                "{PRODUCER} {} batch.size={}",
                client.producer, self.batch_size
            ),
        };
        let bootstrap = &self.bootstrap;
        let line = if client.is_librdkafka {
            let settings = Vec::from_iter(settings.split_whitespace()).join(" -X ");
            format!("{verb} {bootstrap} {topic} {PARTITIONS} -n {records} -s {size} -X {settings}")
        } else {
            let settings = format!("{settings} bootstrap.servers={bootstrap}");
            format!("client {verb} {topic} {PARTITIONS} {records} {size} {settings}")
        };
        let printed = output(&client.program, &line)?;
        let numbers: Result<Vec<f64>, _> = printed.split_whitespace().map(str::parse).collect();
        let Ok([seconds, cpu, peak_kib]) = numbers.as_deref() else {
            bail!("{line} printed {printed:?}");
        };
        let bytes = (records * size) as f64;
        Ok(Figures {
            mb_per_second: bytes / 1e6 / seconds,
            cpu_per_gb: cpu / (bytes / 1e9),
            peak_mib: peak_kib / 1024.0,
        })
    }

    fn create(&self, topic: &str) -> Result<()> {
        self.kuorum(&format!(
            "topics create {topic} --partitions {PARTITIONS} {TOPIC}"
        ))
    }

    fn kuorum(&self, line: &str) -> Result<()> {
        let program = current_exe()?.with_file_name("kuorum");
        output(&program, &format!("{line} --admin {}", self.admin)).map(drop)
    }
}

fn output(program: &Path, line: &str) -> Result<String> {
    let output = Command::new(program).args(line.split_whitespace()).output();
    let output = output.with_context(|| format!("cannot run {}", program.display()))?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "{} {line}: {said}",
        program.display()
    );
    Ok(String::from_utf8(output.stdout)?)
}

#[derive(Default)]
struct Table {
    missed: usize,
}

impl Table {
    fn row(&mut self, what: &str, rounds: &[f64], limit: &str, is_met: bool) {
        let verdict = if is_met { "" } else { "  REGRESSED" };
        println!("{what:<37} {:>22}   {limit}{verdict}", spread(rounds));
        self.missed += usize::from(!is_met);
    }

    /// `runs` are ours and librdkafka's, of which there may be none.
    fn beside(&mut self, what: &str, runs: &[Vec<Figures>; 2]) {
        let mut row = |unit, figure: fn(&Figures) -> f64, bound, meets: fn(&f64, &f64) -> bool| {
            let [ours, theirs] = runs
                .each_ref()
                .map(|runs| Vec::from_iter(runs.iter().map(figure)));
            let what = format!("{what}, {unit}");
            if theirs.is_empty() {
                return self.row(&what, &ours, "not compared", true);
            }
            let limit = format!("{bound} librdkafka's {}", spread(&theirs));
            self.row(
                &what,
                &ours,
                &limit,
                meets(&median(&ours), &median(&theirs)),
            );
        };
        row(
            "MB/s",
            |run| run.mb_per_second,
            "at least 0.75 of",
            |ours, theirs| *ours >= 0.75 * theirs,
        );
        row("CPU s/GB", |run| run.cpu_per_gb, "at most", f64::le);
        row("peak MiB", |run| run.peak_mib, "beside", |_, _| true);
    }
}

fn spread(rounds: &[f64]) -> String {
    let middle = median(rounds);
    let [least, most] = [f64::min, f64::max].map(|pick| rounds.iter().copied().fold(middle, pick));
    let digits = if middle < 20.0 { 2 } else { 0 };
    format!("{middle:.digits$} ({least:.digits$}-{most:.digits$})")
}
