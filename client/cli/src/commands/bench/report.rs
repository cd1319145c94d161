//! The result of a benchmark, as text or JSON. Fields that a benchmark does not measure are `null`
//! or empty.

use std::fmt;
use std::time::Duration;

use serde::Serialize;

use crate::failure::Failure;
use crate::output::{Output, json, or_dash, print_line, table};

#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    pub(super) produced: Option<Produced>,
    pub(super) consumed: Option<Throughput>,
    pub(super) end_to_end_ms: Option<Percentiles>,
    pub(super) read_back: Option<ReadBack>,
    pub(super) pauses: Vec<Pause>,
}

#[derive(Debug, Serialize)]
pub(super) struct Produced {
    #[serde(flatten)]
    pub(super) throughput: Throughput,
    pub(super) latency_ms: Option<Percentiles>,
    pub(super) failed: u64,
    pub(super) unsent: u64,
    pub(super) first_error: Option<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct Throughput {
    records: u64,
    bytes: u64,
    seconds: f64,
    records_per_second: f64,
    mb_per_second: f64,
}

#[derive(Debug, Serialize)]
pub(super) struct Percentiles {
    pub(super) p50: f64,
    pub(super) p90: f64,
    pub(super) p99: f64,
    pub(super) p999: f64,
    pub(super) max: f64,
}

#[derive(Debug, Serialize)]
pub(super) struct ReadBack {
    pub(super) records: u64,
    /// The number of records that were acknowledged but never read back.
    pub(super) missing: u64,
    pub(super) duplicates: u64,
}

#[derive(Debug, Serialize)]
pub(super) struct Pause {
    pub(super) partition: usize,
    pub(super) leader_before: Option<i32>,
    pub(super) leader_after: Option<i32>,
    pub(super) longest_ms: f64,
    pub(super) at_seconds: f64,
}

impl Throughput {
    pub(super) fn new(records: u64, bytes: u64, took: Duration) -> Self {
        let seconds = took.as_secs_f64();
        Self {
            records,
            bytes,
            seconds,
            records_per_second: records as f64 / seconds,
            mb_per_second: bytes as f64 / 1e6 / seconds,
        }
    }
}

impl fmt::Display for Throughput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} records in {:.2} s: {:.0} records/s, {:.2} MB/s",
            self.records, self.seconds, self.records_per_second, self.mb_per_second
        )
    }
}

impl fmt::Display for Percentiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "p50 {:.2}  p90 {:.2}  p99 {:.2}  p99.9 {:.2}  max {:.2} ms",
            self.p50, self.p90, self.p99, self.p999, self.max
        )
    }
}

impl Report {
    pub(super) fn show(&self, output: Output) -> Result<(), Failure> {
        if output == Output::Json {
            return json(self);
        }
        if let Some(produced) = &self.produced {
            print_line(&format!("produced      {}", produced.throughput))?;
            print_line(&format!(
                "acknowledged  {}",
                or_dash(produced.latency_ms.as_ref())
            ))?;
        }
        if let Some(consumed) = &self.consumed {
            print_line(&format!("consumed      {consumed}"))?;
        }
        if let Some(latency) = &self.end_to_end_ms {
            print_line(&format!("end to end    {latency}"))?;
        }
        if let Some(read) = &self.read_back {
            print_line(&format!(
                "read back     {} records, {} missing, {} duplicates",
                read.records, read.missing, read.duplicates
            ))?;
        }
        if self.pauses.is_empty() {
            return Ok(());
        }
        print_line("")?;
        table(
            &["PARTITION", "LEADER BEFORE", "AFTER", "LONGEST PAUSE", "AT"],
            self.pauses.iter().map(|pause| {
                vec![
                    pause.partition.to_string(),
                    or_dash(pause.leader_before),
                    or_dash(pause.leader_after),
                    format!("{:.0} ms", pause.longest_ms),
                    format!("{:.1} s", pause.at_seconds),
                ]
            }),
        )
    }

    /// Returns an error if any records failed, were never sent or are missing.
    pub(super) fn verdict(&self) -> Result<(), Failure> {
        let mut problems = Vec::new();
        if let Some(produced) = &self.produced {
            if let Some(error) = &produced.first_error {
                problems.push(format!(
                    "{} records failed; the first: {error}",
                    produced.failed
                ));
            }
            if produced.unsent > 0 {
                problems.push(format!(
                    "{} records were never sent: --rate was not reached",
                    produced.unsent
                ));
            }
        }
        if let Some(read) = self.read_back.as_ref().filter(|read| read.missing > 0) {
            problems.push(format!(
                "{} acknowledged records could not be read",
                read.missing
            ));
        }
        match problems.is_empty() {
            true => Ok(()),
            false => Err(Failure::partial(problems.join("\n"))),
        }
    }
}
