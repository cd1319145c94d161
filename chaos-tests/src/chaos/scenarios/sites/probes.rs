//! Single writes and offset commits that are not retried, so that they show what one broker answers.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use kuorum_checks::history::Event;
use kuorum_coordinator::Committer;
use kuorum_protocol::ErrorCode;

use super::layout::{SITES, Site};
use crate::brokers::Brokers;
use crate::chaos::applications::eventually;
use crate::chaos::lab::Lab;
use crate::member_wire;
use crate::workload::{Stream, Waiting};

/// The name of the probes' stream in the history, and of their consumer group.
pub(super) const NAME: &str = "probe";
/// Record ids must be unique in a run. No other stream uses the ids from this value up.
const FIRST_ID: u64 = 10_000_000_000;
/// How long a probe waits. This is long enough for a leader to remove the other site from the ISR.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the topic whose only partition has its preferred leader in `site`.
pub(super) fn topic_of(site: Site) -> String {
    format!("{NAME}-{}", site.rack)
}

/// A write whose connection is open, but which has not been sent.
pub(super) struct Prepared<'a> {
    lab: &'a Lab,
    id: u64,
    client: Waiting,
}

impl Prepared<'_> {
    /// Sends the write, and returns its error, or `None` if it is acknowledged.
    pub(super) async fn send(self) -> Result<Option<String>> {
        self.client.write().await?;
        let answer = self.lab.history.look(|entries| {
            entries.iter().rev().find_map(|entry| match &entry.event {
                Event::Wrote { id, error, .. } if *id == self.id => Some(error.clone()),
                _ => None,
            })
        });
        answer.context("the history lacks a probe")
    }
}

pub(super) struct Probes<'a> {
    lab: &'a Lab,
    brokers: Brokers,
    next_id: Cell<u64>,
}

impl<'a> Probes<'a> {
    /// Creates the probes' topics.
    pub(super) async fn create(lab: &'a Lab) -> Result<Self> {
        for site in SITES {
            let replicas = [site.brokers, site.other().brokers].concat();
            lab.topic_on(&topic_of(site), &replicas, &[]).await?;
        }
        Ok(Self {
            lab,
            brokers: Brokers::new(lab.bootstrap()),
            next_id: Cell::new(FIRST_ID),
        })
    }

    /// Connects to the current leader of the topic of `site`.
    pub(super) async fn prepare(&self, site: Site) -> Result<Prepared<'a>> {
        let topic = topic_of(site);
        self.prepare_at(self.lab.leader(&topic).await?, &topic)
            .await
    }

    fn take_id(&self) -> u64 {
        self.next_id.replace(self.next_id.get() + 1)
    }

    async fn prepare_at(&self, broker: i32, topic: &str) -> Result<Prepared<'a>> {
        let (lab, id) = (self.lab, self.take_id());
        let stream = Stream {
            delivery_timeout: TIMEOUT,
            ..Stream::numbers(NAME, topic, id, id + 1)
        };
        let client = lab.wait_at(broker, stream).await?;
        Ok(Prepared { lab, id, client })
    }

    /// Commits an offset, and returns the coordinator's error, or `None` if it is acknowledged.
    async fn commit(&self) -> Result<Option<ErrorCode>> {
        let (_, link) = self.brokers.reach(NAME, NAME).await?;
        let outsider = Committer {
            generation: -1,
            ..Committer::default()
        };
        // Each commit has a new offset, so that the coordinator must write it.
        let offsets = [(0, i64::try_from(self.take_id())?)];
        let request = member_wire::commit_of(NAME, &topic_of(SITES[0]), &outsider, &offsets);
        Ok(member_wire::commit(&link, &request, TIMEOUT).await?.err())
    }

    /// Waits until a write to each topic and an offset commit are acknowledged.
    pub(super) async fn until_acknowledged(&self) -> Result<()> {
        eventually(async || {
            for site in SITES {
                let error = self.prepare(site).await?.send().await?;
                ensure!(error.is_none(), "{}: {error:?}", topic_of(site));
            }
            let error = self.commit().await?;
            ensure!(error.is_none(), "an offset commit: {error:?}");
            Ok(())
        })
        .await
    }

    /// Waits until the leaders refuse writes as they do below `min.insync.replicas`. Fails if one
    /// is acknowledged before that.
    pub(super) async fn until_writes_are_refused(&self) -> Result<()> {
        let refusal = format!("error {}", i16::from(ErrorCode::NotEnoughReplicas));
        for site in SITES {
            let topic = topic_of(site);
            let answer = eventually(async || match self.prepare(site).await?.send().await? {
                Some(error) if error != refusal => bail!("{topic} answers with {error}"),
                answer => Ok(answer),
            });
            ensure!(answer.await?.is_some(), "one site acknowledged in {topic}");
        }
        Ok(())
    }

    /// Checks that the group's coordinator refuses an offset commit.
    pub(super) async fn ensure_commit_is_refused(&self) -> Result<()> {
        let answer = eventually(async || match self.commit().await? {
            Some(ErrorCode::NotCoordinator) => bail!("the coordinator has moved"),
            answer => Ok(answer),
        });
        ensure!(answer.await?.is_some(), "one site committed an offset");
        Ok(())
    }

    /// Checks that no broker of `site`, which must be running, acknowledges a write.
    pub(super) async fn ensure_refused_by(&self, site: Site) -> Result<()> {
        for broker in site.brokers {
            for topic in SITES.map(topic_of) {
                let error = self.prepare_at(broker, &topic).await?.send().await?;
                ensure!(error.is_some(), "broker {broker} acknowledged in {topic}");
            }
        }
        Ok(())
    }
}
