//! The requests with which the active controller checks that all nodes use one archive store, and
//! learns what fails on them.

use std::time::Duration;

use kuorum_protocol::{BrokerEpoch, PartitionIndex, TopicId};
use serde::{Deserialize, Serialize};

/// `POST` a [`Probe`] to a broker or controller, which answers with a [`ProbeResult`].
pub const PATH_ARCHIVE_PROBE: &str = "/internal/v1/archive/probe";
/// `POST` a [`Confirmation`] to a broker.
pub const PATH_ARCHIVE_CONFIRMED: &str = "/internal/v1/archive/confirmed";
/// `GET` a broker's [`ArchiveReport`].
pub const PATH_ARCHIVE_REPORT: &str = "/internal/v1/archive/report";
/// How long the controller waits for a [`ProbeResult`].
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// An object that the active controller has just written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    pub url: String,
    pub key: String,
}

/// Whether a node could read a [`Probe`] from its own store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProbeResult {
    Found,
    /// The node has another `archive.url`, or none.
    OtherUrl(Option<String>),
    /// The node's store answers, and lacks the object.
    Absent,
    /// The store or the node failed with this error.
    Failed(String),
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confirmation {
    /// The brokers that may upload and apply local retention. One that has restarted since the
    /// probe, perhaps with other settings, has another epoch.
    pub brokers: Vec<BrokerEpoch>,
}

/// The state of one broker's archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveReport {
    pub url: Option<String>,
    /// The first partitions whose uploads or reads fail, with the errors.
    pub problems: Vec<(TopicId, PartitionIndex, String)>,
    /// How many further problems there are.
    pub omitted: usize,
    /// The restored partitions whose older records the broker is downloading from the archive, each
    /// with the percentage downloaded.
    #[serde(default)]
    pub refills: Vec<(TopicId, PartitionIndex, u8)>,
}
