//! `kuorum produce`: sends input lines as records.
//!
//! Invariant: lines with the same key or partition are written in order, and unacknowledged lines
//! are reported. Editor artifacts such as a byte order mark are stripped, and binary data is
//! preserved.

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Read, Write};
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use kuorum_client::{
    ClientError, Cluster, Delivery, ProduceError, Producer, ProducerConfig, ProducerRecord,
    RecordMetadata,
};
use kuorum_protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use kuorum_protocol::{ErrorCode, text};
use serde_json::json;
use tokio::sync::mpsc;

use crate::failure::{Exit, Failure, produce_hint};
use crate::format::separator;
use crate::key_values;
use crate::output::{Output, counted, note};
use crate::{Bootstrap, Global, waiting};

/// Lines read ahead of the producer.
const READ_AHEAD: usize = 1024;
/// The maximum number of sent lines whose results have not been collected yet. Results are
/// collected in input order. The producer's `buffer.memory` also limits how much is in flight.
const MAX_IN_FLIGHT: usize = 100_000;
/// How many failures are reported individually.
const MAX_REPORTED_FAILURES: u64 = 10;
/// The maximum length of an input line in bytes. Longer lines are rejected to bound memory use.
const MAX_LINE: u64 = 100 * 1024 * 1024;
/// Time limit for counting the remaining input after sending has stopped.
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a newly created topic may take to appear in a broker's metadata.
const UNKNOWN_TOPIC_GRACE: Duration = Duration::from_millis(200);

/// Write lines as records
#[derive(Debug, Args)]
pub(crate) struct Produce {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The topic
    #[arg(short, long)]
    topic: String,
    /// The partition to write to. By default, it is chosen from the record's key
    #[arg(short, long)]
    partition: Option<i32>,
    /// The separator between key and value in each line. Use \t for a tab or \xNN for any byte.
    /// Without this option, records have no key
    #[arg(short, short_alias = 'K', long, value_parser = separator)]
    key_separator: Option<Bytes>,
    /// The file to read lines from; stdin by default
    #[arg(short, long)]
    file: Option<PathBuf>,
    /// Take lines byte for byte. Otherwise a byte order mark, the CR of CRLF and trailing blank
    /// lines are stripped, and UTF-16 is rejected
    #[arg(long)]
    raw: bool,
    /// Required acknowledgements: all, 1 or 0 (all: on the disks of the in-sync replicas)
    #[arg(long, default_value = "all")]
    acks: String,
    /// none, gzip, snappy, lz4 or zstd
    #[arg(short = 'z', long, default_value = "none")]
    compression: String,
    /// A header for every record, name=value
    #[arg(short = 'H', long, value_name = "NAME=VALUE")]
    header: Vec<String>,
    /// Write a tombstone for lines with this value
    #[arg(long)]
    null_value: Option<String>,
    /// A producer setting, by its Kafka name
    #[arg(short = 'X', long = "property", value_name = "NAME=VALUE")]
    property: Vec<String>,
    /// Print each record's partition and offset
    #[arg(short, long)]
    verbose: bool,
}

/// Counts of written and failed records.
#[derive(Debug, Default)]
struct Tally {
    written: u64,
    failed: u64,
    first_failure: Option<ProduceError>,
}

impl Produce {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        let config = self.config(global)?;
        let headers = self
            .header
            .iter()
            .map(|header| match header.split_once('=') {
                Some((name, value)) => Ok((
                    name.to_owned(),
                    Some(Bytes::copy_from_slice(value.as_bytes())),
                )),
                None => Err(Failure::usage(format!(
                    "header {header:?} is not NAME=VALUE"
                ))),
            })
            .collect::<Result<Vec<_>, _>>()?;
        let source: Box<dyn Read + Send> = match &self.file {
            None => Box::new(io::stdin()),
            Some(path) => Box::new(File::open(path).map_err(|error| {
                Failure::usage(format!("cannot read {}: {error}", path.display()))
            })?),
        };
        let timeout = config.own.max_block;
        let producer = Producer::new(config)?;
        let writing = Box::pin(self.write(&producer, source, &headers, timeout, global));
        waiting::for_brokers(producer.cluster(), writing).await
    }

    async fn write(
        &self,
        producer: &Producer,
        source: Box<dyn Read + Send>,
        headers: &[(String, Option<Bytes>)],
        timeout: Duration,
        global: &Global,
    ) -> Result<(), Failure> {
        let mut lines = read_lines(source, self.cut());
        let progress = progress();
        let mut tally = Tally::default();
        let mut open = FuturesOrdered::new();
        let mut unreadable = None;
        let mut refused = false;
        let mut number: u64 = 0;
        let mut first = true;
        loop {
            tokio::select! {
                biased;
                Some(outcome) = open.next(), if !open.is_empty() => {
                    self.count(outcome, &mut tally, &progress, global.output)?;
                }
                line = lines.recv(), if open.len() < MAX_IN_FLIGHT => match line {
                    None => break,
                    Some(Err(why)) => {
                        unreadable = Some(why);
                        break;
                    }
                    Some(Ok(line)) => {
                        number += 1;
                        let record = match self.record(&line, headers) {
                            Ok(Some(record)) => record,
                            Ok(None) => continue,
                            Err(why) => {
                                unreadable = Some(format!("line {number}: {why}"));
                                break;
                            }
                        };
                        let sent = match std::mem::take(&mut first) {
                            true => self.send_first(producer, record, timeout).await,
                            false => producer.send(record).await,
                        };
                        refused = sent.as_ref().is_err_and(refuses_all);
                        open.push_back(async move { (number, async { sent?.await }.await) });
                        if refused {
                            break;
                        }
                    }
                },
            }
        }
        // The input has ended, so do not wait for `linger.ms`.
        let flush = producer.flush();
        tokio::pin!(flush);
        let mut flushed = false;
        while !open.is_empty() {
            tokio::select! {
                Some(outcome) = open.next() => {
                    self.count(outcome, &mut tally, &progress, global.output)?;
                }
                () = &mut flush, if !flushed => flushed = true,
            }
        }
        progress.finish_and_clear();
        if refused {
            tally.failed += count_rest(&mut lines).await;
        }
        match unreadable {
            Some(why) => Err(tally.cut_short(&why)),
            None => tally.result(),
        }
    }

    /// Sends the first record, and prints a note if that auto-creates the topic.
    async fn send_first(
        &self,
        producer: &Producer,
        record: ProducerRecord,
        timeout: Duration,
    ) -> Result<Delivery, ProduceError> {
        let cluster = producer.cluster();
        let may_create = cluster.config().allow_auto_create_topics != Some(false);
        let is_new = may_create && self.is_new(cluster, timeout).await?;
        let sent = producer.send(record).await?;
        if is_new && let Some(topic) = cluster.view().topics.get(&self.topic) {
            let partitions = counted(topic.partitions.len() as u64, "partition", "partitions");
            let replicas = topic.partitions.first().map_or(0, |one| one.replicas.len());
            let replicas = counted(replicas as u64, "replica", "replicas");
            note(&format!(
                "topic {} did not exist and was created with {partitions} and {replicas}",
                self.topic
            ));
        }
        Ok(sent)
    }

    /// Whether the topic does not exist yet. Checks twice, in case it was created a moment ago.
    async fn is_new(&self, cluster: &Cluster, timeout: Duration) -> Result<bool, ProduceError> {
        let request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic {
                name: Some(self.topic.clone()),
                ..MetadataRequestTopic::default()
            }]),
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };
        let begin = tokio::time::Instant::now();
        let deadline = begin + timeout;
        for pause in [UNKNOWN_TOPIC_GRACE, Duration::ZERO] {
            let answer = cluster.ask_any(&request, deadline, |_| None).await;
            let answer = answer.map_err(|error| match error {
                ClientError::Authentication(reason) => ProduceError::Authentication {
                    reason,
                    possibly_persisted: false,
                },
                error => ProduceError::NoMetadata {
                    topic: self.topic.clone(),
                    waited: begin.elapsed(),
                    reason: error.to_string(),
                },
            })?;
            let unknown = ErrorCode::UnknownTopicOrPartition;
            let mut topics = answer.topics.iter();
            if !topics.any(|topic| ErrorCode::from(topic.error_code) == unknown) {
                return Ok(false);
            }
            tokio::time::sleep(pause).await;
        }
        Ok(true)
    }

    /// Returns the options for splitting the input into lines.
    fn cut(&self) -> Cut {
        Cut {
            raw: self.raw,
            // Keep trailing blank lines in raw mode. Also keep them if a blank line means a
            // tombstone, which is the case with `--null-value ''` and no key separator.
            blank_counts: self.raw
                || (self.key_separator.is_none() && self.null_value.as_deref() == Some("")),
        }
    }

    fn config(&self, global: &Global) -> Result<ProducerConfig, Failure> {
        let mut config = global.producer_config(self.bootstrap.servers(global)?, "kuorum-cli")?;
        config.set("acks", &self.acks)?;
        config.set("compression.type", &self.compression)?;
        // Use the command's `--timeout` to limit how long the producer may block and how long a
        // delivery may take.
        config.own.delivery_timeout = global.timeout();
        config.own.max_block = global.timeout();
        key_values::properties(&self.property, |name, value| config.set(name, value))?;
        let headroom = config
            .own
            .delivery_timeout
            .saturating_sub(config.own.linger);
        config.client.request_timeout = config.client.request_timeout.min(headroom);
        config.validate()?;
        Ok(config)
    }

    fn record(
        &self,
        line: &Bytes,
        headers: &[(String, Option<Bytes>)],
    ) -> Result<Option<ProducerRecord>, String> {
        let (key, value) = match &self.key_separator {
            None => (None, line.clone()),
            Some(separator) => {
                let mut windows = line.windows(separator.len());
                match windows.position(|window| window == separator) {
                    Some(at) => (Some(line.slice(..at)), line.slice(at + separator.len()..)),
                    None if !self.raw && line.trim_ascii().is_empty() => return Ok(None),
                    None => {
                        let [separator, line] =
                            [separator, line].map(|text| String::from_utf8_lossy(text));
                        return Err(format!("no key separator {separator:?} in {line:?}"));
                    }
                }
            }
        };
        let is_null = self
            .null_value
            .as_ref()
            .is_some_and(|null| value == null.as_bytes());
        Ok(Some(ProducerRecord {
            topic: self.topic.clone(),
            partition: self.partition,
            key,
            value: (!is_null).then_some(value),
            headers: headers.to_vec(),
            timestamp: None,
        }))
    }

    fn count(
        &self,
        (line, outcome): (u64, Result<RecordMetadata, ProduceError>),
        tally: &mut Tally,
        progress: &ProgressBar,
        output: Output,
    ) -> Result<(), Failure> {
        match outcome {
            Ok(place) => {
                tally.written += 1;
                progress.inc(1);
                let RecordMetadata {
                    topic,
                    partition,
                    offset,
                    timestamp,
                } = place;
                match (output, self.verbose) {
                    (Output::Json, _) => print_offset(&json!({
                        "topic": &*topic, "partition": partition, "offset": offset, "timestamp": timestamp,
                    }).to_string()),
                    (Output::Table, true) => print_offset(&format!("{topic}-{partition}@{offset}")),
                    (Output::Table, false) => Ok(()),
                }
            }
            Err(error) => {
                tally.failed += 1;
                if tally.failed <= MAX_REPORTED_FAILURES {
                    let why = error.to_string();
                    let why = match why.starts_with("not acknowledged") {
                        true => why,
                        false => format!("not acknowledged: {why}"),
                    };
                    progress.suspend(|| note(&format!("line {line}: {why}")));
                } else if tally.failed == MAX_REPORTED_FAILURES + 1 {
                    progress.suspend(|| note("further failures are only counted"));
                }
                tally.first_failure.get_or_insert(error);
                Ok(())
            }
        }
    }
}

impl Tally {
    /// Returns the failure for input that could not be read to its end.
    fn cut_short(&self, why: &str) -> Failure {
        let written = counted(self.written, "record", "records");
        let failed = match self.failed {
            0 => String::new(),
            failed => format!(", {failed} not acknowledged"),
        };
        let message = format!("{why}; {written} written before it{failed}, nothing after it");
        match self.written {
            0 => Failure::usage(message),
            _ => Failure::partial(message),
        }
    }

    fn result(self) -> Result<(), Failure> {
        let Self {
            written,
            failed,
            first_failure,
        } = self;
        let Some(error) = first_failure else {
            note(&counted(written, "record written", "records written"));
            return Ok(());
        };
        let hint = produce_hint(&error).map_or(String::new(), |hint| format!("; {hint}"));
        let exit = match written {
            0 => Failure::from(error).exit,
            _ => Exit::Partial,
        };
        let written = counted(written, "record written", "records written");
        let message = format!("{written}, {failed} not acknowledged{hint}");
        Err(Failure { exit, message })
    }
}

/// Prints a record's position. Ignores a closed pipe, as after `| head`, so that producing
/// continues.
fn print_offset(line: &str) -> Result<(), Failure> {
    match writeln!(io::stdout().lock(), "{line}") {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => Ok(written?),
    }
}

/// Whether the error would make all later records fail too, as a missing topic, a full buffer or a
/// closed producer does.
fn refuses_all(error: &ProduceError) -> bool {
    !matches!(error, ProduceError::RecordTooLarge { .. })
}

/// Counts the remaining input lines, for at most `COUNT_TIMEOUT`.
async fn count_rest(lines: &mut mpsc::Receiver<Result<Bytes, String>>) -> u64 {
    let mut count = 0;
    let counting = async {
        while let Some(Ok(_)) = lines.recv().await {
            count += 1;
        }
    };
    // The timeout is needed because interactive or endless input never ends.
    let _ = tokio::time::timeout(COUNT_TIMEOUT, counting).await;
    count
}

/// Options for splitting the input into lines.
#[derive(Clone, Copy, Debug, Default)]
struct Cut {
    /// Strip only the trailing LF.
    raw: bool,
    /// Keep blank lines at the end of the input.
    blank_counts: bool,
}

/// Reads lines on a dedicated thread, because a read from a terminal cannot be cancelled.
fn read_lines(source: Box<dyn Read + Send>, cut: Cut) -> mpsc::Receiver<Result<Bytes, String>> {
    let (sender, receiver) = mpsc::channel(READ_AHEAD);
    std::thread::spawn(move || {
        let mut reader = BufReader::new(source);
        let mut is_first = true;
        // Count blank lines instead of sending them, and send them only once a non-blank line
        // follows. This drops the blank lines at the end of the input.
        let mut blank: u64 = 0;
        loop {
            let line = match next_line(&mut reader, cut, is_first) {
                Ok(None) => return,
                Ok(Some(line)) => line,
                Err(why) => {
                    // If the receiver is gone, the error no longer matters.
                    let _ = sender.blocking_send(Err(why));
                    return;
                }
            };
            is_first = false;
            if line.is_empty() && !cut.blank_counts {
                blank += 1;
                continue;
            }
            let held = std::iter::repeat_n(Bytes::new(), std::mem::take(&mut blank) as usize);
            for line in held.chain([line]) {
                if sender.blocking_send(Ok(line)).is_err() {
                    return;
                }
            }
        }
    });
    receiver
}

/// Reads the next line without its terminator. Returns `None` at the end of the input.
fn next_line(reader: &mut impl BufRead, cut: Cut, is_first: bool) -> Result<Option<Bytes>, String> {
    let mut line = Vec::new();
    let read = reader.take(MAX_LINE).read_until(b'\n', &mut line);
    let read = read.map_err(|error| format!("cannot read the input: {error}"))?;
    if read == 0 {
        return Ok(None);
    }
    if read as u64 == MAX_LINE && line.last() != Some(&b'\n') {
        return Err(format!(
            "cannot read the input: a line is longer than {MAX_LINE} bytes"
        ));
    }
    let line = Bytes::from(line);
    if cut.raw {
        return Ok(Some(
            line.slice_ref(line.strip_suffix(b"\n").unwrap_or(&line)),
        ));
    }
    if !is_first {
        return Ok(Some(line.slice_ref(text::line(&line))));
    }
    let unless = "if the input is binary, use --raw";
    let text = text::strip_bom(&line).map_err(|error| format!("{error}; {unless}"))?;
    if text::has_only_cr(text) {
        return Err(format!(
            "the lines end in CR alone, and LF is needed: convert them with tr '\\r' '\\n'; {unless}"
        ));
    }
    Ok(Some(line.slice_ref(text::line(text))))
}

/// Creates a progress counter on stderr, shown only if stderr is a terminal and stdin is not.
fn progress() -> ProgressBar {
    let target = match io::stderr().is_terminal() && !io::stdin().is_terminal() {
        true => ProgressDrawTarget::stderr_with_hz(10),
        false => ProgressDrawTarget::hidden(),
    };
    let style = ProgressStyle::with_template("{spinner} {pos} records, {per_sec}");
    let bar = ProgressBar::with_draw_target(None, target);
    if let Ok(style) = style {
        bar.set_style(style);
    }
    bar.enable_steady_tick(Duration::from_millis(200));
    bar
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsent_input_is_reported() {
        for (written, failed, exit, message) in [
            (
                0,
                0,
                Exit::Usage,
                "line 1: x; 0 records written before it, nothing after it",
            ),
            (
                1,
                0,
                Exit::Partial,
                "line 1: x; 1 record written before it, nothing after it",
            ),
            (
                2,
                3,
                Exit::Partial,
                "line 1: x; 2 records written before it, 3 not acknowledged, nothing after it",
            ),
        ] {
            let tally = Tally {
                written,
                failed,
                first_failure: None,
            };
            let failure = tally.cut_short("line 1: x");
            assert_eq!((failure.exit, failure.message.as_str()), (exit, message));
        }
    }

    /// Returns the lines of an input, or the error that stopped the reading.
    async fn lines(input: &[u8], cut: Cut) -> Result<Vec<Bytes>, String> {
        let mut lines = read_lines(Box::new(io::Cursor::new(input.to_vec())), cut);
        let mut read = Vec::new();
        while let Some(line) = lines.recv().await {
            read.push(line?);
        }
        Ok(read)
    }

    #[tokio::test]
    async fn line_endings_and_byte_order_marks_are_stripped() {
        let utf16: Vec<u8> = "\u{feff}a|1\n"
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        let [text, raw, blank] = [(false, false), (true, true), (false, true)];
        type Lines<'a> = Option<&'a [&'a [u8]]>;
        let rows: [(&[u8], (bool, bool), Lines<'_>); 17] = [
            (b"a\nb\n", text, Some(&[b"a", b"b"])),
            (b"a\nb", text, Some(&[b"a", b"b"])),
            (b"a|1\r\nb|2\r\n", text, Some(&[b"a|1", b"b|2"])),
            (
                b"\xef\xbb\xbfa|1\n\xef\xbb\xbfb\n",
                text,
                Some(&[b"a|1", b"\xef\xbb\xbfb"]),
            ),
            (b"a\n\n\nb\n\n\r\n\n", text, Some(&[b"a", b"", b"", b"b"])),
            (b"\n\n", text, Some(&[])),
            (b"", text, Some(&[])),
            (b"a\n\n", blank, Some(&[b"a", b""])),
            (&utf16, text, None),
            (
                b"\x01\x02\r\n\xff\r\n",
                text,
                Some(&[b"\x01\x02\r", b"\xff\r"]),
            ),
            (b"a\r\n\n", raw, Some(&[b"a\r", b""])),
            (b"\xef\xbb\xbfa\n", raw, Some(&[b"\xef\xbb\xbfa"])),
            (b"\xff\xfea\n", raw, Some(&[b"\xff\xfea"])),
            (b"a\0b\0\n", raw, Some(&[b"a\0b\0"])),
            (b"a\0b\0\n", text, None),
            (b"a|1\rb|2\r", text, None),
            (b"a|1\rb|2\r", raw, Some(&[b"a|1\rb|2\r"])),
        ];
        for (input, (raw, blank_counts), expected) in rows {
            let read = lines(input, Cut { raw, blank_counts }).await;
            match (read, expected) {
                (Ok(read), Some(expected)) => assert_eq!(read, expected, "{input:?}"),
                (Err(why), None) => assert!(why.contains("--raw"), "{why}"),
                (read, _) => panic!("{input:?}: {read:?}"),
            }
        }
    }

    #[test]
    fn the_key_precedes_the_separator() {
        type KeyAndValue<'a> = Option<(&'a [u8], Option<&'a [u8]>)>;
        let rows: [(&[&str], &[u8], KeyAndValue<'_>); 9] = [
            (&["-k", "|"], b"a|1|2", Some((b"a", Some(b"1|2")))),
            (&["-k", "\\t"], b"a\t1", Some((b"a", Some(b"1")))),
            (&["-k", "\t"], b"a\t1", Some((b"a", Some(b"1")))),
            (&["-k", "\\x01"], b"a\x011", Some((b"a", Some(b"1")))),
            (&["-k", "\\"], b"a\\1", Some((b"a", Some(b"1")))),
            (&["-k", "=>"], b"a=>", Some((b"a", Some(b"")))),
            (&["-k", "|", "--null-value", ""], b"a|", Some((b"a", None))),
            (&["-k", "|"], b"", None),
            (&["-k", "|"], b" \t", None),
        ];
        for (arguments, line, expected) in rows {
            let command = parsed(arguments);
            let record = command
                .record(&Bytes::copy_from_slice(line), &[])
                .expect("readable");
            let found = record.as_ref().map(|record| {
                (
                    record.key.as_deref().unwrap_or_default(),
                    record.value.as_deref(),
                )
            });
            assert_eq!(found, expected, "{arguments:?} {line:?}");
        }
        let why = parsed(&["-k", "\\t"])
            .record(&Bytes::from("a|1"), &[])
            .unwrap_err();
        assert_eq!(why, "no key separator \"\\t\" in \"a|1\"");
    }

    fn parsed(arguments: &[&str]) -> Produce {
        #[derive(clap::Parser)]
        struct Line {
            #[command(flatten)]
            produce: Produce,
        }
        let words = ["produce", "-t", "t"].iter().chain(arguments);
        <Line as clap::Parser>::parse_from(words).produce
    }

    #[tokio::test]
    async fn lines_that_are_not_sent_are_counted() {
        let text: String = (0..3_000).map(|number| format!("{number}\n")).collect();
        let mut lines = read_lines(Box::new(io::Cursor::new(text)), Cut::default());
        lines.recv().await.expect("a line").expect("readable");
        assert_eq!(count_rest(&mut lines).await, 2_999);
    }
}
