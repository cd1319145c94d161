//! Finds the restore point from which a topic is restored.
//!
//! Invariant: if the chosen point may lack records of a deleted topic, the result says why.

use futures_util::{StreamExt, stream};
use kuorum_archive::{ArchiveError, ErrorKind, PointId, PointRef, PointSummary, Store};
use kuorum_protocol::{Offset, TopicId};

use super::Archive;
use super::references::unless_lasting;
use crate::point_contents::CONCURRENT_REQUESTS;

/// A restore point that has a topic of the wanted name.
#[derive(Clone, Debug)]
pub(super) struct Candidate {
    pub point: PointRef,
    pub topic_id: TopicId,
    /// Whether the point was taken for the topic's deletion, and has all its records.
    is_final: bool,
    /// Whether no later point has this topic.
    is_newest: bool,
}

/// What the points of one quorum say about a topic name.
#[derive(Debug, Default)]
pub(super) struct History {
    /// Newest first.
    candidates: Vec<Candidate>,
    damaged: Vec<(PointId, ArchiveError)>,
    was_excluded: bool,
}

impl History {
    pub async fn read(store: &Store, prefix: &str, name: &str) -> Result<Self, ArchiveError> {
        let points = store.points(prefix).await?.into_iter().rev();
        let reads =
            Vec::from_iter(points.map(|it| async move { (store.point_summary(&it).await, it) }));
        let mut summaries = stream::iter(reads).buffered(CONCURRENT_REQUESTS);
        let mut history = Self::default();
        while let Some((summary, point)) = summaries.next().await {
            match summary {
                Ok(summary) => history.add(name, point, &summary),
                Err(error) if error.is_loss() => history.damaged.push((point.id, error)),
                Err(error) => return Err(error),
            }
        }
        Ok(history)
    }

    fn add(&mut self, name: &str, point: PointRef, summary: &PointSummary) {
        self.was_excluded |= summary.excluded.iter().any(|it| it == name);
        if let Some(&(_, topic_id)) = summary.topics.iter().find(|(it, _)| it == name) {
            self.candidates.push(Candidate {
                point,
                topic_id,
                is_final: summary.deleting.iter().any(|it| it == name),
                is_newest: (self.candidates.last()).is_none_or(|it| it.topic_id != topic_id),
            });
        }
    }

    pub fn at(&self, point: PointId) -> Option<&Candidate> {
        self.candidates.iter().find(|it| it.point.id == point)
    }

    pub fn newest(&self) -> Option<&Candidate> {
        self.candidates.first()
    }

    /// Returns the last point of the most recently deleted topic. It prefers one that had records,
    /// because clients create a deleted topic anew, and an operator may have deleted that too.
    pub async fn last_deleted(
        &self,
        store: &Store,
        existing: Option<TopicId>,
    ) -> Result<Option<&Candidate>, ArchiveError> {
        let deleted = self.deleted(existing);
        if deleted.len() > 1 {
            for &candidate in &deleted {
                let point = store.point(&candidate.point).await?;
                let topic = point.topics.iter().filter(|it| it.id == candidate.topic_id);
                if topic
                    .flat_map(|it| &it.partitions)
                    .any(|it| it.end > Offset::ZERO)
                {
                    return Ok(Some(candidate));
                }
            }
        }
        Ok(deleted.first().copied())
    }

    /// Returns the last point of each deleted topic, newest first.
    pub fn deleted(&self, existing: Option<TopicId>) -> Vec<&Candidate> {
        let newest = self.candidates.iter().filter(|it| it.is_newest);
        newest.filter(|it| Some(it.topic_id) != existing).collect()
    }

    /// Returns why the last point of a deleted topic may lack some of its records.
    pub fn gaps(&self, chosen: &Candidate, was_reopened: bool) -> Vec<String> {
        if (chosen.is_final && !was_reopened) || !chosen.is_newest {
            return Vec::new();
        }
        let later = self.damaged.iter().filter(|(id, _)| *id > chosen.point.id);
        let mut gaps = Vec::from_iter(later.map(|(_, error)| error.to_string()));
        gaps.push(format!(
            "there is no restore point from the moment of its deletion. Records and groups' \
             offsets that were written after point {} are missing",
            chosen.point.id
        ));
        gaps
    }

    /// Returns a likely reason why no point has the topic.
    pub fn hint(&self) -> Option<String> {
        match self.was_excluded {
            true => Some("it had archive.enable=false".to_owned()),
            false => self.damaged.first().map(|(_, error)| error.to_string()),
        }
    }
}

impl Archive {
    /// Returns this quorum's prefix, and then those that it has inherited.
    pub(super) fn prefixes(&self, store: &Store) -> Vec<String> {
        let own = store.prefix().filter(|_| self.is_enabled());
        let inherited = self.quorum.image().archive_sources().into_keys();
        own.into_iter().chain(inherited).collect()
    }

    /// Returns the restore points inherited from earlier clusters, followed by this cluster's own
    /// points. Each cluster's points are ordered oldest first. The earlier clusters are in no
    /// particular order.
    pub async fn all_points(&self, store: &Store) -> Result<Vec<PointRef>, ArchiveError> {
        let mut points = Vec::new();
        for prefix in self.prefixes(store).iter().rev() {
            let listed = store.points(prefix).await;
            points.extend(match *prefix == self.prefix() {
                true => listed?,
                // Ignore a permanent error from an earlier cluster's archive, because the operator
                // may have deleted that archive.
                false => unless_lasting(listed)?.unwrap_or_default(),
            });
        }
        Ok(points)
    }

    pub(super) async fn find_point(
        &self,
        store: &Store,
        id: &str,
    ) -> Result<PointRef, ArchiveError> {
        for prefix in self.prefixes(store) {
            for listed in store.points(&prefix).await? {
                if listed.id.to_string() == id {
                    return Ok(listed);
                }
            }
        }
        Err(ArchiveError {
            kind: ErrorKind::Missing,
            location: format!("restore point {id}"),
            detail: "it is no longer listed".to_owned(),
        })
    }
}
