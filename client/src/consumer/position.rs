//! Where reading begins, stands and jumps to.

use kuorum_protocol::messages::list_offsets::{EARLIEST, LATEST};

/// Where to begin.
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
    /// With the first record that is there.
    Beginning,
    /// With the first record that comes from now on.
    End,
    /// With this offset.
    Offset(i64),
    /// With the first record whose timestamp is this or later, in milliseconds since 1970; the end
    /// if there is none.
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

/// A position that was not in the log any more, so that reading went on elsewhere, as
/// `auto.offset.reset` says.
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
    /// The offset of the record that would have been next.
    pub offset: i64,
    /// Where the shared history ends and reading goes on, if the log was cut below the position (an
    /// unclean election); `None` if the offset is out of the log's range, and reading goes on at
    /// its beginning or end.
    pub cut_at: Option<i64>,
    /// The topic was deleted and created again. `offset` is of the deleted one, and reading goes on
    /// at the beginning of the new one, also with `auto.offset.reset=latest`.
    pub recreated: bool,
}

/// The position: the next record to hand out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// To be asked of the leader.
    Unknown(StartAt),
    At(i64),
}
