//! Start positions, current positions and position resets.

use kuorum_protocol::messages::list_offsets::{EARLIEST, LATEST};

/// Where to start reading a partition.
///
/// ```no_run
/// # async fn example(mut consumer: kuorum_client::Consumer)
/// # -> Result<(), Box<dyn std::error::Error>> {
/// use kuorum_client::{StartAt, TopicPartition};
///
/// let partition = TopicPartition::new("payments", 0);
/// consumer.assign([(partition.clone(), StartAt::End)]);
/// consumer.seek(&partition, StartAt::Timestamp(1_700_000_000_000))?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartAt {
    /// At the first available record.
    Beginning,
    /// At the end of the log, so that only new records are read.
    End,
    /// At this offset.
    Offset(i64),
    /// At the first record with this timestamp or a later one, or at the end if there is none. In
    /// milliseconds since the Unix epoch.
    Timestamp(i64),
}

impl StartAt {
    pub(super) fn wire(self) -> i64 {
        match self {
            Self::Beginning => EARLIEST,
            Self::End => LATEST,
            Self::Offset(offset) => offset,
            Self::Timestamp(timestamp) => timestamp.max(0),
        }
    }
}

/// An automatic reset, according to `auto.offset.reset`, of a position that was no longer in the
/// log.
///
/// ```no_run
/// # async fn example(mut consumer: kuorum_client::Consumer)
/// # -> Result<(), Box<dyn std::error::Error>> {
/// for (partition, reset) in consumer.take_resets() {
///     if let Some(end) = reset.cut_at {
///         eprintln!("{partition}: offsets {end}..{} were read and are gone", reset.offset);
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PositionReset {
    /// The position before the reset.
    pub offset: i64,
    /// The offset at which the log diverged and reading resumes, if an unclean election truncated
    /// the log below the position. Otherwise `None`, and reading resumes at the beginning or end of
    /// the log.
    pub cut_at: Option<i64>,
    /// Whether the topic was deleted and recreated. If so, `offset` refers to the deleted topic,
    /// and reading resumes at the beginning of the new one, even with `auto.offset.reset=latest`.
    pub recreated: bool,
}

/// A partition's position: the next record to return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FetchPosition {
    /// The offset must still be looked up on the leader.
    Unknown(StartAt),
    At(i64),
}
