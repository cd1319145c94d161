//! `kuorum bench`: a load generator. It uses only the Kafka protocol, so it can also measure Apache
//! Kafka.
//!
//! Invariant: at a fixed rate, latency is measured from a record's scheduled send time, not its
//! actual one. A stall therefore shows in every record that it delayed.

mod read;
mod report;
mod tally;
mod write;

use std::time::Duration;

use clap::{Args, Subcommand, value_parser};
use kuorum_client::{ConfigError, ConsumerConfig, ProducerConfig, StartAt};
use tokio::sync::oneshot;

use self::read::Reader;
use self::report::{Pause, Report};
use self::tally::{Run, STAMP};
use self::write::Writer;
use crate::failure::Failure;
use crate::key_values;
use crate::output::note;
use crate::{Bootstrap, Global};

/// Default records per second for `latency` and `failover`.
const RATE: u32 = 1_000;

#[derive(Debug, Subcommand)]
pub(crate) enum Bench {
    /// Measure producer throughput and acknowledgement latency
    Produce(Load),
    /// Measure consumer throughput by reading a topic from its beginning to its current end
    Consume(Topic),
    /// Measure end-to-end latency from producer to consumer
    Latency(Load),
    /// Produce while you stop a broker, then report pauses, missing records and duplicates
    Failover(Load),
}

#[derive(Debug, Args)]
pub(crate) struct Topic {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The topic to use. Producing creates it if the cluster allows that. The test records are not
    /// deleted afterwards
    #[arg(short, long)]
    topic: String,
    /// A setting of the producer or consumer, such as acks=1 or linger.ms=0; may be repeated
    #[arg(short = 'X', long, value_name = "NAME=VALUE")]
    property: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Records hold random bytes and go to the partitions in turn, after one unmeasured record each.
Ctrl-C ends the load early and still reports.
The exit code is 4 if records fail, cannot be sent within --timeout of the end, or are missing.")]
pub(crate) struct Load {
    #[command(flatten)]
    to: Topic,
    /// Records per second, whether or not the cluster keeps up [default: 1000; produce: no limit]
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// The size of each value
    #[arg(long, value_name = "BYTES", default_value_t = 1024)]
    #[arg(value_parser = value_parser!(u32).range(STAMP as i64..=1 << 27))]
    record_size: u32,
    /// How long to write, such as 30s or 5m [default: 10s; failover: 60s]
    #[arg(long, value_parser = duration)]
    duration: Option<Duration>,
}

fn duration(text: &str) -> Result<Duration, String> {
    match crate::time::length(text)? {
        0 => Err("give at least 1s".to_owned()),
        ms => Ok(Duration::from_millis(ms)),
    }
}

impl Bench {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        let (producer, consumer) = self.configs(global)?;
        let timeout = global.timeout();
        let mut report = Report::default();
        let (load, rate, seconds) = match &self {
            Self::Consume(from) => {
                let reader = Reader::open(consumer, &from.topic, StartAt::Beginning, timeout);
                report.consumed = Some(reader.await?.read_all().await?);
                return report.show(global.output);
            }
            Self::Produce(load) => (load, load.rate, 10),
            Self::Latency(load) => (load, load.rate.or(Some(RATE)), 10),
            Self::Failover(load) => (load, load.rate.or(Some(RATE)), 60),
        };
        let topic = &load.to.topic;
        let length = load.duration.unwrap_or(Duration::from_secs(seconds));
        let writer = Writer::open(producer, topic, load.record_size as usize, timeout).await?;
        let reader = || Reader::open(consumer.clone(), topic, StartAt::End, timeout);
        let outcome = match &self {
            Self::Latency(_) => {
                let reader = reader().await?;
                latency(writer, reader, Run::new(rate, length), &mut report).await
            }
            Self::Failover(_) => {
                let reader = reader().await?;
                failover(writer, reader, Run::new(rate, length), &mut report).await
            }
            _ => {
                let written = writer.write(Run::new(rate, length)).await;
                report.produced = Some(written.summary());
                Ok(())
            }
        };
        // Print the benchmark's measurements before returning any error, so that they are shown
        // even if consuming the produced records failed.
        report.show(global.output)?;
        outcome.and(report.verdict())
    }

    /// Builds the benchmark's producer and consumer configs. Each setting given with the `-X`
    /// option is applied to whichever of the two clients recognizes it.
    fn configs(&self, global: &Global) -> Result<(ProducerConfig, ConsumerConfig), Failure> {
        let topic = match self {
            Self::Consume(topic) => topic,
            Self::Produce(load) | Self::Latency(load) | Self::Failover(load) => &load.to,
        };
        let servers = topic.bootstrap.servers(global)?;
        let mut producer = global.producer_config(servers, "kuorum-bench")?;
        let mut consumer = global.consumer_config(servers, "kuorum-bench")?;
        consumer.set("auto.offset.reset", "earliest")?;
        producer.own.delivery_timeout = global.timeout();
        producer.own.max_block = global.timeout();
        key_values::properties(&topic.property, |name, value| {
            match (self, producer.set(name, value), consumer.set(name, value)) {
                (Self::Produce(_), result, _) | (Self::Consume(_), _, result) => result,
                (_, Err(ConfigError::Unknown { .. }), Ok(())) => Ok(()),
                (
                    _,
                    Err(ConfigError::Unknown {
                        suggestion: None, ..
                    }),
                    result,
                )
                | (_, result, _) => result,
            }
        })?;
        let headroom = producer
            .own
            .delivery_timeout
            .saturating_sub(producer.own.linger);
        producer.client.request_timeout = producer.client.request_timeout.min(headroom);
        Ok((producer, consumer))
    }
}

async fn latency(
    writer: Writer,
    mut reader: Reader,
    run: Run,
    report: &mut Report,
) -> Result<(), Failure> {
    let (done, acknowledged) = oneshot::channel();
    let writing = async {
        let written = writer.write(run).await;
        report.produced = Some(written.summary());
        // Sending on this channel fails only if the reading task has already failed, so the error
        // can be ignored.
        let _ = done.send(written.acknowledged);
    };
    let ((), read) = tokio::join!(writing, reader.follow(run, acknowledged));
    let (seen, acknowledged) = read?;
    report.end_to_end_ms = seen.latencies.percentiles();
    report.read_back = Some(seen.compare(&acknowledged));
    Ok(())
}

async fn failover(
    writer: Writer,
    mut reader: Reader,
    run: Run,
    report: &mut Report,
) -> Result<(), Failure> {
    let before = reader.leaders();
    note(&format!(
        "writing for {:?}: stop or kill a leader now",
        run.length
    ));
    let written = writer.write(run).await;
    report.produced = Some(written.summary());
    // Read only after writing ends. A record that was read earlier could still be lost to a
    // truncation during the failover, and the loss would go unnoticed.
    let read = reader.read_back(run, &written.acknowledged).await;
    let after = reader.leaders();
    if read.is_ok() && before == after {
        note("every partition has the leader that it had at the start");
    }
    let partitions = written.stalls.iter().zip(before).zip(after).enumerate();
    report.pauses = partitions
        .map(
            |(partition, ((stall, leader_before), leader_after))| Pause {
                partition,
                leader_before,
                leader_after,
                longest_ms: stall.longest.as_micros() as f64 / 1e3,
                at_seconds: stall.began.as_secs_f64(),
            },
        )
        .collect();
    report.read_back = Some(read?.compare(&written.acknowledged));
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::{Cli, Command};

    #[test]
    fn a_setting_reaches_a_client_of_the_command_or_is_refused() {
        for (line, wanted) in [
            ("latency -X acks=1 -X fetch.min.bytes=7", "acks 1, bytes 7"),
            ("produce -X fetch.min.bytes=7", "no setting"),
            ("consume -X acks=1", "no setting"),
            ("latency -X acks=2", "cannot be"),
            ("failover -X linger.sm=1", "mean linger.ms"),
            ("failover -X fetch.min.byte=1", "mean fetch.min.bytes"),
        ] {
            let cli = Cli::parse_from(format!("kuorum bench {line} -t t").split(' '));
            let Command::Bench(bench) = cli.command else {
                panic!("{line}")
            };
            let found = match bench.configs(&cli.global) {
                Ok((to, from)) => {
                    format!("acks {}, bytes {}", to.own.acks, from.own.fetch_min_bytes)
                }
                Err(failure) => failure.message,
            };
            assert!(found.contains(wanted), "{line}: {found}");
        }
    }
}
