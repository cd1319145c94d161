//! A part of the soak test's applications that is small enough for a scenario: idempotent writes
//! and transactions, on librdkafka and Java.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};

use super::family::Family;
use super::{ACCOUNTS, EVENTS, LEDGER, ORDERS, PARTITIONS, create_user, eventually, final_reads};
use crate::chaos::lab::Lab;

/// The clients that `conformance/install.sh` must have installed.
pub(crate) const CLIENTS: &[&str] = &["librdkafka", "java"];
/// The topics that the applications write.
pub(crate) const TOPICS: [&str; 4] = [ORDERS, EVENTS, ACCOUNTS, LEDGER];
/// The applications that only write, with or without transactions.
pub(crate) const PRODUCERS: [&str; 2] = ["writes", "transfers"];
/// All applications. The bookkeepers commit their offsets in transactions.
pub(crate) const ALL: [&str; 4] = ["writes", "transfers", "auditor", "bookkeeper"];

/// Each application's number of successes, by the name of its client library and its own name.
pub(crate) type Successes = BTreeMap<String, u64>;

/// The running applications.
#[derive(Debug)]
pub(crate) struct Transactions(Vec<Family>);

impl Transactions {
    /// Creates the user and the topics with so many `replicas`, starts the applications, and waits
    /// until each has had a success.
    pub(crate) async fn start(lab: &Lab, replicas: i16) -> Result<Self> {
        let login = create_user(lab)?;
        for topic in TOPICS {
            lab.quiet_topic(topic, PARTITIONS, replicas, &[]).await?;
        }
        for topic in [ACCOUNTS, LEDGER] {
            lab.mark_transactional(topic);
        }
        let started = Self(Family::start_some(lab, &login, CLIENTS, &ALL)?);
        started.progress_beyond(&Successes::new(), &ALL).await?;
        Ok(started)
    }

    /// Returns the successes so far, or an error if an application has failed.
    pub(crate) fn successes(&self) -> Result<Successes> {
        let mut successes = Successes::new();
        for family in &self.0 {
            successes.extend(family.progress()?);
        }
        Ok(successes)
    }

    /// Waits until `applications` have more successes than `before`, on every client library.
    pub(crate) async fn progress_beyond(
        &self,
        before: &Successes,
        applications: &[&str],
    ) -> Result<()> {
        eventually(async || {
            let mut idle = self.successes()?;
            idle.retain(|name, successes| {
                applications.iter().any(|it| name.ends_with(it))
                    && *successes == before.get(name).copied().unwrap_or(0)
            });
            ensure!(idle.is_empty(), "{:?} make no progress", idle.keys());
            Ok(())
        })
        .await
    }

    /// Stops the writers, lets the bookkeepers catch up, and reads the transactional topics. All
    /// faults must have ended before this call.
    pub(crate) async fn finish(mut self, lab: &Lab) -> Result<()> {
        for family in &mut self.0 {
            family.stop_writers().await?;
        }
        eventually(async || self.0.iter().try_for_each(Family::ensure_writers_stopped)).await?;
        final_reads::note_booked_offsets(lab).await?;
        for family in self.0 {
            family.stop().await?;
        }
        final_reads::read_bookings(lab).await
    }
}
