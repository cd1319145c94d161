//! A restore point: three envelopes with a summary, the partitions' ranges and a metadata backup.
//!
//! A point's id and reason are in its key, so a listing is enough to order and thin the points.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use futures_util::StreamExt;
use kuorum_metadata::MetadataImage;
use kuorum_metadata::archive::{RemoteLog, TailRange};
use kuorum_metadata::backup::{Backup, BackupError};
use kuorum_metadata::snapshot::{self, SnapshotError};
use kuorum_protocol::{LeaderEpoch, Offset, PartitionIndex, Timestamp, TopicId};
use serde::{Deserialize, Serialize};

use crate::envelope::{self, Magic};
use crate::error::{Cause, ErrorKind, Result};
use crate::key::{format_time, parse_time};
use crate::store::Store;

const SUMMARY_MAGIC: Magic = *b"KUORPSUM";
const TOPICS_MAGIC: Magic = *b"KUORPTOP";
const BACKUP_MAGIC: Magic = *b"KUORPBAK";
/// How much of a point is read at first for its summary: enough for about 2,000 topics.
const SUMMARY_BYTES: u64 = 64 << 10;

/// Names a point, as in `20261228T164251.123Z-42`. The points of one quorum are ordered by their
/// sequence numbers, because clocks can step back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct PointId {
    sequence: u64,
    taken_at: Timestamp,
}

impl PointId {
    pub fn new(taken_at: Timestamp, sequence: u64) -> Self {
        Self { sequence, taken_at }
    }

    pub fn taken_at(self) -> Timestamp {
        self.taken_at
    }

    pub fn sequence(self) -> u64 {
        self.sequence
    }
}

impl fmt::Display for PointId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", format_time(self.taken_at), self.sequence)
    }
}

impl FromStr for PointId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.trim().split_once('-');
        let id = parts
            .and_then(|(time, number)| Some(Self::new(parse_time(time)?, number.parse().ok()?)));
        id.ok_or_else(|| {
            format!("{text:?} is not the id of a restore point, such as 20260131T120000.000Z-42")
        })
    }
}

impl From<PointId> for String {
    fn from(id: PointId) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for PointId {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// Why a point was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PointReason {
    Interval,
    Requested,
    /// A topic was about to be deleted.
    Deletion,
}

impl PointReason {
    pub fn name(self) -> &'static str {
        match self {
            Self::Interval => "interval",
            Self::Requested => "requested",
            Self::Deletion => "deletion",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Point {
    pub id: PointId,
    pub reason: PointReason,
    /// An encoded [`Backup`].
    pub backup: Bytes,
    pub topics: Vec<PointTopic>,
    /// The topics that are not archived, and are restored empty.
    pub excluded: Vec<String>,
    /// The topics that were closed for deletion, and of which the point has every record.
    pub deleting: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointTopic {
    pub name: String,
    pub id: TopicId,
    pub partitions: Vec<PointPartition>,
}

/// A partition's records from `start` to `end`: first those in chunks, then those in tails.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointPartition {
    pub index: PartitionIndex,
    pub start: Offset,
    pub end: Offset,
    pub leader_epoch: LeaderEpoch,
    pub remote: Option<RemoteLog>,
    pub tails: Vec<TailRange>,
    /// Set if the partition had no leader when this restore point was created. The value is the
    /// time of the earlier restore point that supplied the partition's contents, or zero if no
    /// earlier restore point had the partition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_of: Option<Timestamp>,
}

/// The part of a [`Point`] that is cheap to read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointSummary {
    pub id: PointId,
    pub topics: Vec<(String, TopicId)>,
    pub partitions: u64,
    /// The size of the batches that the point refers to.
    pub bytes: u64,
    pub excluded: Vec<String>,
    pub deleting: Vec<String>,
}

/// A point in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PointRef {
    pub id: PointId,
    pub reason: PointReason,
    pub key: String,
    pub size: u64,
}

impl PointRef {
    /// Returns `None` if `key` is not that of a point.
    pub fn parse(key: String, size: u64) -> Option<Self> {
        let (_, name) = key.strip_suffix(".point")?.rsplit_once('/')?;
        let (id, reason) = name.rsplit_once('.')?;
        let reason = match reason {
            "interval" => PointReason::Interval,
            "deletion" => PointReason::Deletion,
            // This includes a newer release's reasons, whose points must not be overlooked.
            _ => PointReason::Requested,
        };
        Some(Self {
            id: id.parse().ok()?,
            reason,
            key,
            size,
        })
    }
}

impl Point {
    pub fn summary(&self) -> PointSummary {
        let partitions = || self.topics.iter().flat_map(|topic| &topic.partitions);
        let chunks = partitions()
            .flat_map(|partition| &partition.remote)
            .map(|log| log.bytes);
        let tails = partitions()
            .flat_map(|partition| &partition.tails)
            .map(|tail| tail.size);
        PointSummary {
            id: self.id,
            topics: self
                .topics
                .iter()
                .map(|topic| (topic.name.clone(), topic.id))
                .collect(),
            partitions: partitions().count() as u64,
            bytes: chunks.chain(tails).fold(0, u64::saturating_add),
            excluded: self.excluded.clone(),
            deleting: self.deleting.clone(),
        }
    }

    fn encode(&self) -> Result<Bytes, Cause> {
        let mut bytes = envelope::encode(SUMMARY_MAGIC, &self.summary())?;
        bytes.extend(envelope::encode(TOPICS_MAGIC, &self.topics)?);
        bytes.extend(snapshot::seal(BACKUP_MAGIC, 0, &self.backup));
        Ok(bytes.into())
    }

    fn decode(id: PointId, reason: PointReason, bytes: &[u8]) -> Result<Self, Cause> {
        let summary = PointSummary::decode(id, bytes)?;
        let (topics, backup) = snapshot::split(snapshot::split(bytes).1);
        Ok(Self {
            id,
            reason,
            topics: envelope::decode(TOPICS_MAGIC, topics)?,
            backup: envelope::open(BACKUP_MAGIC, backup)?.into(),
            excluded: summary.excluded,
            deleting: summary.deleting,
        })
    }
}

impl PointSummary {
    fn decode(id: PointId, bytes: &[u8]) -> Result<Self, Cause> {
        let summary: Self = envelope::decode(SUMMARY_MAGIC, snapshot::split(bytes).0)?;
        if summary.id != id {
            return Err(ErrorKind::Damaged.because(format!("it holds point {}", summary.id)));
        }
        Ok(summary)
    }
}

impl Store {
    /// Writes a point. Every object that it refers to must exist already.
    pub async fn write_point(&self, point: &Point) -> Result<PointRef> {
        let (id, reason, point) = (point.id, point.reason, point.clone());
        let key = format!(
            "{}/points/{id}.{}.point",
            self.known_prefix()?,
            reason.name()
        );
        let bytes = self.compute(&key, move || point.encode()).await?;
        let size = self.put(&key, bytes).await?.size;
        Ok(PointRef {
            id,
            reason,
            key,
            size,
        })
    }

    /// Lists the points under a prefix, oldest first.
    pub async fn points(&self, prefix: &str) -> Result<Vec<PointRef>> {
        let mut listing = self.list(&format!("{prefix}/points"));
        let mut points: Vec<PointRef> = Vec::new();
        while let Some(object) = listing.next().await {
            let object = object?;
            points.extend(PointRef::parse(object.key, object.size));
        }
        points.sort_by_key(|point| point.id);
        Ok(points)
    }

    pub async fn point(&self, point: &PointRef) -> Result<Point> {
        let (id, reason) = (point.id, point.reason);
        let bytes = self.read(&point.key, 0..point.size).await?;
        self.compute(&point.key, move || Point::decode(id, reason, &bytes))
            .await
    }

    /// Reads a point, and decodes its metadata too.
    pub async fn point_with_backup(&self, listed: &PointRef) -> Result<(Point, Backup)> {
        let point = self.point(listed).await?;
        let decode = move || match Backup::decode(&point.backup) {
            Ok(backup) => Ok((point, backup)),
            Err(BackupError::Newer(why)) => Err(ErrorKind::Newer.because(why)),
            Err(error) => Err(ErrorKind::Damaged.because(error.to_string())),
        };
        self.compute(&listed.key, decode).await
    }

    /// Returns the URL of each key prefix under which a restore point's objects may be stored. The
    /// restore point itself is stored under `prefix`, and `image` is its cluster metadata.
    ///
    /// A restored cluster may later copy the objects that it inherited into its own archive. That
    /// copy includes the objects of all its earlier restore points. So the URLs in the newest
    /// restore point are valid for this one too, and they override the URLs in `image`.
    pub async fn locations(
        &self,
        prefix: &str,
        image: &MetadataImage,
    ) -> Result<BTreeMap<String, String>> {
        let url = self.url().unwrap_or_default();
        let mut locations = image.archive_locations_at(prefix, url);
        if locations.len() > 1
            && let Some(newest) = self.points(prefix).await?.pop()
        {
            match self.point_with_backup(&newest).await {
                Ok((_, newest)) => locations.extend(newest.image.archive_locations_at(prefix, url)),
                Err(error) if error.is_loss() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(locations)
    }

    pub async fn point_summary(&self, point: &PointRef) -> Result<PointSummary> {
        let (id, key) = (point.id, &point.key);
        let mut bytes = self.read(key, 0..point.size.min(SUMMARY_BYTES)).await?;
        if let Err(SnapshotError::WrongLength { expected, found }) =
            snapshot::open(SUMMARY_MAGIC, &bytes)
            && found < expected
        {
            bytes = self.read(key, 0..point.size.min(expected)).await?;
        }
        self.compute(key, move || PointSummary::decode(id, &bytes))
            .await
    }
}
