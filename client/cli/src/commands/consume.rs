//! `kuorum consume`: prints records to stdout.
//!
//! Invariant: the records of a partition are printed in offset order.

mod decode;
mod group;
mod tail;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::Args;
use kuorum_client::{
    ClientError, Cluster, ConsumeError, Consumer, ConsumerConfig, ConsumerRecord, PositionReset,
    StartAt, TopicPartition,
};
use kuorum_schema::RegistryOptions;

use self::decode::Decoding;
use crate::failure::{Exit, Failure, STATUS_HINT};
use crate::format::Format;
use crate::key_values;
use crate::output::{Output, note, stdout_closed, written};
use crate::{Bootstrap, Global, time, waiting};

/// Timeout of one poll. The stop conditions are checked between polls.
const POLL_TIMEOUT: Duration = Duration::from_millis(250);

/// How long to retry an unknown topic, since a new topic takes time to reach all brokers.
const UNKNOWN_TOPIC_GRACE: Duration = Duration::from_secs(1);

/// How long `--exit` waits for the end offsets of all partitions before it starts reading those
/// partitions whose end offsets are known.
const END_OFFSETS_WAIT: Duration = Duration::from_secs(1);

/// The metadata refresh interval, which decides how soon newly added partitions are read. With
/// Kafka's default of five minutes, the command would seem to be missing records.
const METADATA_MAX_AGE: Duration = Duration::from_secs(5);

/// Read records until interrupted, or until none arrives for --timeout (exit code 0; 3 if -c or -e
/// asked for more; 4 if a partition could not be read)
#[derive(Debug, Args)]
pub(crate) struct Consume {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The topic to read. With --group, you can name several
    #[arg(value_name = "TOPIC", required_unless_present = "topic")]
    topics: Vec<String>,
    /// The topic, as an alternative to the positional argument
    #[arg(short, long)]
    topic: Option<String>,
    /// Join this consumer group and resume from its committed offsets. Partitions without one start
    /// at the beginning, or at the end with --from-end. Printed records are committed every 5
    /// seconds, when partitions are revoked, and on exit
    #[arg(short = 'G', visible_short_alias = 'g', long, conflicts_with_all = ["partition", "offset", "from_time"])]
    group: Option<String>,
    /// The partitions; all by default
    #[arg(short, long, value_delimiter = ',')]
    partition: Vec<i32>,
    /// Start at the earliest record (the default)
    #[arg(long, group = "start")]
    from_beginning: bool,
    /// Read only new records
    #[arg(long, group = "start")]
    from_end: bool,
    /// Begin with this offset; -5 begins with the last five records of each partition
    #[arg(long, group = "start", allow_negative_numbers = true)]
    offset: Option<i64>,
    /// Begin at a time: seconds or milliseconds since 1970, 2026-01-31T12:00:00Z, or 10m for ten
    /// minutes ago
    #[arg(long, group = "start", value_name = "TIME", allow_hyphen_values = true)]
    from_time: Option<String>,
    /// Stop at the current end offsets, as reported by the leaders. A former leader that resumes
    /// after being paused can report an outdated end offset for some tens of milliseconds, until it
    /// learns of the new leader
    #[arg(short, long)]
    exit: bool,
    /// Stop after this many records
    #[arg(short, long, alias = "max-messages")]
    count: Option<u64>,
    /// The output format of each record: %t topic, %p partition, %o offset, %k key, %s value, %T
    /// timestamp, %h headers, %K key length, %S value length. Escapes: \n, \t, \xNN
    #[arg(short, long, default_value = "%s\\n")]
    format: String,
    #[command(flatten)]
    decoding: Box<Decoding>,
    /// Skip the records of open and aborted transactions
    #[arg(long)]
    read_committed: bool,
    /// A consumer setting, by its Kafka name
    #[arg(short = 'X', long = "property", value_name = "NAME=VALUE")]
    property: Vec<String>,
}

/// The position at which to start reading, and the consumer config. The config is used only for
/// `--offset -N`, to create a second consumer that finds where the last N records begin.
type Start<'a> = (StartAt, &'a ConsumerConfig);

/// Appends a record to the output.
pub(crate) type Render<'a> = &'a dyn Fn(&ConsumerRecord, &mut Vec<u8>);

const IDLE: &str = "no record came for";

/// Whether reading ended only because no record came in time, with every partition readable.
pub(crate) fn is_idle(failure: &Failure) -> bool {
    failure.message.starts_with(IDLE) && !failure.message.ends_with(STATUS_HINT)
}

impl Consume {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        let format = Format::parse(&self.format)?;
        let render = |record: &ConsumerRecord, out: &mut Vec<u8>| format.write(record, out);
        Box::pin(self.run_with(&render, global)).await
    }

    /// Reads records, and prints them with `format` instead of `--format`.
    pub(crate) async fn run_with(
        mut self,
        format: Render<'_>,
        global: &Global,
    ) -> Result<(), Failure> {
        let mut config = global.consumer_config(self.bootstrap.servers(global)?, "kuorum-cli")?;
        // If the user gave an explicit offset that is out of range, fail instead of silently
        // resetting to another offset.
        let reset = if self.offset.is_some_and(|offset| offset >= 0) {
            "none"
        } else {
            "earliest"
        };
        config.set("auto.offset.reset", reset)?;
        if self.read_committed {
            config.set("isolation.level", "read_committed")?;
        }
        config.client.metadata_max_age = METADATA_MAX_AGE;
        key_values::properties(&self.property, |name, value| {
            match name.starts_with(RegistryOptions::PREFIX) {
                true => self.decoding.set(name, value),
                false => config.set(name, value).map_err(Failure::from),
            }
        })?;
        self.decoding.open(global)?;
        if let Some(group) = &self.group {
            config.set("group.id", group)?;
        }
        let topics: Vec<&str> = self
            .topics
            .iter()
            .chain(&self.topic)
            .map(String::as_str)
            .collect();
        if config.own.group_id.is_some() {
            if !self.partition.is_empty() || self.offset.is_some() || self.from_time.is_some() {
                let message = "-p, --offset and --from-time cannot be used with a group; `kuorum groups reset` changes its offsets";
                return Err(Failure::usage(message));
            }
            // Implement `--from-end` through `auto.offset.reset`, so that it applies only to
            // partitions for which the group has no committed offset.
            if self.from_end {
                config.set("auto.offset.reset", "latest")?;
            }
            return self.read_as_member(config, &topics, format, global).await;
        }
        let [topic] = topics[..] else {
            return Err(Failure::usage("reading several topics needs -G GROUP"));
        };
        let start = self.start()?;
        let consumer = Consumer::new(config.clone());
        let cluster = consumer.cluster().clone();
        let reading = Box::pin(self.read_topic(consumer, topic, (start, &config), format, global));
        waiting::for_brokers(&cluster, reading).await
    }

    async fn read_topic(
        &self,
        mut consumer: Consumer,
        topic: &str,
        start: Start<'_>,
        format: Render<'_>,
        global: &Global,
    ) -> Result<(), Failure> {
        let count = partitions_of(consumer.cluster(), topic, global.timeout()).await?;
        if let Some(partition) = self.partition.iter().find(|p| !(0..count).contains(*p)) {
            return Err(Failure::refused(format!(
                "topic {topic} has no partition {partition}"
            )));
        }
        let name: Arc<str> = topic.into();
        let partitions: Vec<TopicPartition> = (0..count)
            .filter(|partition| self.partition.is_empty() || self.partition.contains(partition))
            .map(|partition| TopicPartition::new(Arc::clone(&name), partition))
            .collect();
        tokio::select! {
            result = self.read_all(&mut consumer, partitions, start, format, global) => result,
            _ = tokio::signal::ctrl_c() => Ok(()),
            () = stdout_closed() => Ok(()),
        }
    }

    /// Reads `partitions`. With `--exit`, reading needs each partition's end offset. The partitions
    /// whose end offsets arrive within `END_OFFSETS_WAIT` are read first. The end offsets of the
    /// other partitions are then requested again, with the full timeout.
    async fn read_all(
        &self,
        consumer: &mut Consumer,
        mut partitions: Vec<TopicPartition>,
        start: Start<'_>,
        format: Render<'_>,
        global: &Global,
    ) -> Result<(), Failure> {
        let mut left = self.count.unwrap_or(u64::MAX);
        if !self.exit {
            let ends = match start.0 {
                StartAt::Offset(offset) if offset < 0 => {
                    consumer
                        .offsets(&partitions, StartAt::End, global.timeout())
                        .await?
                }
                _ => BTreeMap::new(),
            };
            let topic = partitions.first().map(|at| Arc::clone(&at.topic));
            consumer.assign(begin_at(partitions, start, &ends, global).await?);
            if let Some(topic) = topic.filter(|_| self.partition.is_empty()) {
                consumer.follow_topic(&topic);
            }
            return self
                .read(consumer, BTreeMap::new(), format, global, &mut left)
                .await;
        }
        let mut all_ends = BTreeMap::new();
        for timeout in [END_OFFSETS_WAIT.min(global.timeout()), global.timeout()] {
            let (ends, missing) = consumer
                .offsets_found(&partitions, StartAt::End, timeout)
                .await;
            let known: Vec<TopicPartition> = ends.keys().cloned().collect();
            partitions.retain(|partition| !ends.contains_key(partition));
            let others = names(&partitions);
            if !known.is_empty() {
                consumer.assign(begin_at(known, start, &ends, global).await?);
                let read = self
                    .read(consumer, ends.clone(), format, global, &mut left)
                    .await;
                read.map_err(|failure| match partitions.is_empty() {
                    true => failure,
                    false => Failure {
                        message: format!("{}; nor could {others} be read", failure.message),
                        ..failure
                    },
                })?;
                all_ends.extend(ends);
            }
            match missing {
                None => return check_offset(start.0, &all_ends),
                Some(_) if left == 0 => return Ok(()),
                Some(error) if timeout == global.timeout() || !error.is_retriable() => {
                    let Failure { exit, message } = error.into();
                    return Err(Failure {
                        exit: match all_ends.is_empty() {
                            true => exit,
                            false => Exit::Partial,
                        },
                        message: format!("{others} could not be read: {message}"),
                    });
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    async fn write_record(
        &self,
        record: &ConsumerRecord,
        format: Render<'_>,
        output: Output,
        out: &mut Vec<u8>,
    ) {
        match output {
            Output::Table => format(self.decoding.replace(record).await.as_ref(), out),
            Output::Json => self.decoding.write_json(record, out).await,
        }
    }

    fn start(&self) -> Result<StartAt, Failure> {
        Ok(match (self.offset, &self.from_time) {
            (Some(offset), _) => StartAt::Offset(offset),
            (None, Some(text)) => {
                let now = SystemTime::now()
                    .duration_since(UNIX_EPOCH)
                    .unwrap_or_default();
                StartAt::Timestamp(time::parse(text, now.as_millis() as i64)?)
            }
            (None, None) if self.from_end => StartAt::End,
            (None, None) => StartAt::Beginning,
        })
    }

    /// Returns how long to wait without receiving a record, or `None` for no limit.
    fn idle_limit(&self, global: &Global) -> Option<Duration> {
        // Without `--exit` or `--timeout`, read until interrupted.
        global
            .explicit_timeout()
            .or_else(|| self.exit.then(|| global.timeout()))
    }

    /// Returns the command's result after no record has arrived for `limit`. `silent` names the
    /// partitions that cannot be read. `left` is the number of records still needed to reach
    /// `--count`.
    fn idle(&self, silent: &str, limit: Duration, left: u64) -> Result<(), Failure> {
        let mut message = format!("{IDLE} {limit:?}");
        match (self.exit, self.count) {
            (true, _) => message.push_str(", and the end is not reached"),
            (false, Some(count)) => {
                message.push_str(&format!(
                    ", and {} of {count} came",
                    count - left.min(count)
                ));
            }
            (false, None) => {}
        }
        if !silent.is_empty() {
            message.push_str(&format!("; {silent} cannot be read: {STATUS_HINT}"));
        }
        if self.exit || self.count.is_some() {
            return Err(Failure::unreachable(message));
        }
        if !silent.is_empty() {
            return Err(Failure::partial(message));
        }
        note(&message);
        Ok(())
    }

    async fn read(
        &self,
        consumer: &mut Consumer,
        mut ends: BTreeMap<TopicPartition, i64>,
        format: Render<'_>,
        global: &Global,
        left: &mut u64,
    ) -> Result<(), Failure> {
        let mut last_progress = Instant::now();
        let mut out = Vec::new();
        let mut known: BTreeSet<TopicPartition> = consumer.assignment().cloned().collect();
        while *left > 0 {
            if self.exit && is_at_end(consumer, &ends)? {
                break;
            }
            let records = match consumer.poll(POLL_TIMEOUT).await {
                Ok(records) => records,
                Err(error) => return Err(error.into()),
            };
            for (partition, reset) in consumer.take_resets() {
                note(&describe_notice(&partition, reset));
                if reset.recreated && self.exit {
                    let new = consumer
                        .offsets(&[partition], StartAt::End, global.timeout())
                        .await;
                    ends.extend(new?);
                }
            }
            for partition in consumer.assignment() {
                if known.insert(partition.clone()) {
                    note(&format!(
                        "{partition} was added, and is read from its beginning"
                    ));
                }
            }
            if !records.is_empty() {
                last_progress = Instant::now();
            } else if let Some(limit) = self.idle_limit(global)
                && last_progress.elapsed() > limit
            {
                return self.idle(&names(consumer.unreadable()), limit, *left);
            }
            out.clear();
            for record in records {
                let partition = TopicPartition::new(record.topic.clone(), record.partition);
                let beyond = ends
                    .get(&partition)
                    .is_some_and(|end| record.offset >= *end);
                if *left == 0 || (self.exit && beyond) {
                    continue;
                }
                *left -= 1;
                self.write_record(&record, format, global.output, &mut out)
                    .await;
            }
            let mut stdout = io::stdout().lock();
            written(stdout.write_all(&out).and_then(|()| stdout.flush()))?;
        }
        if *left > 0 && self.count.is_some() {
            note("the end is reached");
        }
        Ok(())
    }
}

/// Returns a topic's partition count. An unknown topic is retried for a second.
async fn partitions_of(cluster: &Cluster, topic: &str, timeout: Duration) -> Result<i32, Failure> {
    let first = UNKNOWN_TOPIC_GRACE.min(timeout);
    let known = match cluster.topic(topic, cluster.deadline(first)).await {
        Err(ClientError::UnknownTopic(topic)) => {
            return Err(Failure::refused(format!("there is no topic {topic}")));
        }
        Err(_) if first < timeout => {
            let left = timeout.saturating_sub(first);
            cluster.topic(topic, cluster.deadline(left)).await?
        }
        result => result?,
    };
    Ok(i32::try_from(known.partitions.len()).unwrap_or(i32::MAX))
}

fn names<'a>(partitions: impl IntoIterator<Item = &'a TopicPartition>) -> String {
    let names: Vec<String> = partitions.into_iter().map(ToString::to_string).collect();
    names.join(", ")
}

/// Returns where to start reading each partition. If the user asked for the last N records,
/// searches backwards from each partition's end offset in `ends` to find where they begin.
async fn begin_at(
    partitions: Vec<TopicPartition>,
    (start, config): Start<'_>,
    ends: &BTreeMap<TopicPartition, i64>,
    global: &Global,
) -> Result<Vec<(TopicPartition, StartAt)>, Failure> {
    if let StartAt::Offset(offset @ ..0) = start {
        let search = tail::starts(
            config.clone(),
            ends,
            offset.unsigned_abs(),
            global.timeout(),
        );
        let starts = Box::pin(search).await?.into_iter();
        return Ok(starts
            .map(|(at, first)| (at, StartAt::Offset(first)))
            .collect());
    }
    let place = |partition: &TopicPartition| match (start, ends.get(partition)) {
        (StartAt::End, Some(end)) => StartAt::Offset(*end),
        (start, _) => start,
    };
    let with_place = |partition| {
        let place = place(&partition);
        (partition, place)
    };
    Ok(partitions.into_iter().map(with_place).collect())
}

/// Fails if `start` is an offset beyond the end of every partition.
fn check_offset(start: StartAt, ends: &BTreeMap<TopicPartition, i64>) -> Result<(), Failure> {
    let StartAt::Offset(offset) = start else {
        return Ok(());
    };
    if ends.values().any(|end| *end >= offset) {
        return Ok(());
    }
    let ends: Vec<String> = ends
        .iter()
        .map(|(partition, end)| format!("{partition} ends at {end}"))
        .collect();
    Err(Failure::unreachable(format!(
        "nothing has offset {offset} yet: {}",
        ends.join(", ")
    )))
}

/// Formats the note for a position that was reset because it is no longer in the log.
fn describe_notice(partition: &TopicPartition, reset: PositionReset) -> String {
    let offset = reset.offset;
    match reset.cut_at {
        None if reset.recreated => format!(
            "{partition}: the topic was deleted and created again; resuming at its beginning"
        ),
        Some(cut_at) => format!(
            "{partition}: an unclean election truncated the log at {cut_at}, so the records read from there to \
             {offset} are gone; resuming at {cut_at} (`kuorum salvage list` shows the salvaged records)"
        ),
        None => format!(
            "{partition}: offset {offset} is not in the log; resuming as set by auto.offset.reset"
        ),
    }
}

/// Whether every partition has been read up to its end.
fn is_at_end(
    consumer: &Consumer,
    ends: &BTreeMap<TopicPartition, i64>,
) -> Result<bool, ConsumeError> {
    for (partition, end) in ends {
        // A partition whose end offset is 0 has no records, so it counts as fully read even if the
        // consumer has no position for it yet.
        if *end > 0
            && consumer
                .position(partition)?
                .is_none_or(|position| position < *end)
        {
            return Ok(false);
        }
    }
    Ok(true)
}
