//! The steps of the "crisis" scenario. Brokers 1 and 2 have 100 records, and broker 3 has only 80.
//! Then brokers 1 and 2 die.

use std::ops::Range;

use anyhow::{Result, ensure};

use super::{AVAILABLE, append, wait_until_broker_3_leads, wait_until_offline};
use crate::chaos::lab::Lab;
use crate::cluster::Process;

/// The topic that forbids unclean elections.
pub const CLEAN: &str = "bank-transfers";
/// The topic that allows unclean elections.
pub const UNCLEAN: &str = "telemetry-logs";

/// Both topics with their settings, which differ only in the election policy.
pub const TOPICS: [(&str, [(&str, &str); 2]); 2] = [
    (
        CLEAN,
        [
            ("min.insync.replicas", "1"),
            ("unclean.leader.election.enable", "false"),
        ],
    ),
    (UNCLEAN, AVAILABLE),
];

/// The brokers that have all 100 records.
pub const COMPLETE: [Process; 2] = [Process::Broker(1), Process::Broker(2)];

/// The id of each topic's first transfer.
const FIRST_IDS: [(&str, u64); 2] = [(CLEAN, 0), (UNCLEAN, 1_000)];

/// Writes 80 records to all replicas of both topics.
///
/// # Errors
/// If a write fails, or a replica does not get it.
pub async fn write_to_all(lab: &Lab) -> Result<()> {
    for (topic, first) in FIRST_IDS {
        super::write_to_all(lab, topic, first..first + 80).await?;
    }
    Ok(())
}

/// Writes 20 more records to both topics. The caller must first kill or isolate broker 3.
///
/// # Errors
/// If broker 3 stays in sync, or a write fails.
pub async fn write_without_broker_3(lab: &Lab) -> Result<()> {
    for (topic, first) in FIRST_IDS {
        super::write_without_broker_3(lab, topic, first + 80..first + 100, 80).await?;
    }
    Ok(())
}

/// Waits until broker 3 leads the topic [`UNCLEAN`], and the topic [`CLEAN`] is offline. Then
/// writes 10 records to [`UNCLEAN`], and returns their offsets. Only broker 3 may be running.
///
/// # Errors
/// If the new records do not start at offset 80, or [`CLEAN`] gets a leader.
pub async fn continue_on_broker_3(lab: &Lab) -> Result<Range<u64>> {
    wait_until_broker_3_leads(lab, UNCLEAN).await?;
    wait_until_offline(lab, CLEAN).await?;
    let offsets = append(lab, "after", UNCLEAN, 1_500..1_510, 80).await?;
    let clean = lab.admin.partition(CLEAN, 0).await?;
    ensure!(clean.leader.is_none(), "{CLEAN} has a leader: {clean:?}");
    Ok(offsets)
}

/// Waits until all brokers are back, writes 10 records to [`CLEAN`], and returns their offsets.
///
/// # Errors
/// If the new records do not start at offset 100.
pub async fn continue_after_recovery(lab: &Lab) -> Result<Range<u64>> {
    lab.whole().await?;
    append(lab, "later", CLEAN, 100..110, 100).await
}
