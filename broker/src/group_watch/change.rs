//! Letting a group go on somewhere else, and deleting it.
//! Law: only while nobody is in it, and whoever is in it is named. Everything is planned before
//! anything is written; an offset that is not in the log is moved to the nearest that is, and that
//! is said.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_coordinator::{Commit, Committer, GroupDescription, State};
use kuorum_metadata::MetadataImage;
use kuorum_metadata::rpc::RpcError;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{LeaderEpoch, Offset, PartitionIndex, Timestamp};
use serde::{Deserialize, Serialize};

use super::leaders::{Place, Question};
use super::{GroupWatch, elsewhere, no_group, report};
use crate::handlers::group::WRITE_PATIENCE;

/// So many members are named by a refusal.
const NAMED: usize = 10;

/// Where a group is to go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum To {
    Earliest,
    Latest,
    Offset,
    Timestamp,
    Shift,
}

/// A topic, and which of its partitions; all if none is named.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Chosen {
    pub topic: String,
    #[serde(default)]
    pub partitions: Option<Vec<PartitionIndex>>,
}

/// What is asked for. Its fields are those of the admin API.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Reset {
    pub group: String,
    pub to: To,
    /// The offset, the time or the number of records.
    #[serde(default)]
    pub value: i64,
    /// All that the group has committed offsets of if left out.
    #[serde(default)]
    pub topics: Option<Vec<Chosen>>,
    #[serde(default)]
    pub dry_run: bool,
}

/// What becomes of one partition. Its fields are those of the admin API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Step {
    pub topic: String,
    pub partition: PartitionIndex,
    pub committed_offset: Option<i64>,
    /// Where the group goes on; `None` if that stays as it is.
    pub new_offset: Option<i64>,
    /// How much there is to read from there.
    pub lag: Option<i64>,
    pub remark: Option<String>,
}

/// The new offset, if there is to be one, and what a person should know of it.
fn planned(
    (to, value): (To, i64),
    committed: Option<i64>,
    place: Place,
) -> (Option<i64>, Option<String>) {
    let (start, end) = (place.start.0, place.end.0);
    let wanted = match to {
        To::Earliest => start,
        To::Latest => end,
        To::Offset => value,
        To::Timestamp => match place.at_time {
            Some(offset) => offset.0,
            None => return (Some(end), Some("no record is so late: the end".to_owned())),
        },
        To::Shift => match committed {
            Some(committed) => committed.saturating_add(value),
            None => {
                let remark = "left as it is: nothing is committed that could be shifted";
                return (None, Some(remark.to_owned()));
            }
        },
    };
    let remark = match wanted {
        _ if wanted < start => Some(format!("{wanted} is before the first record: {start}")),
        _ if wanted > end => Some(format!("{wanted} is past the end: {end}")),
        _ => None,
    };
    (Some(wanted.max(start).min(end)), remark)
}

/// The partitions that are meant.
fn meant(
    image: &MetadataImage,
    chosen: Option<&[Chosen]>,
    committed: impl Iterator<Item = (String, PartitionIndex)>,
) -> Result<BTreeSet<(String, PartitionIndex)>, RpcError> {
    let unknown = |what: String| RpcError::new(ErrorCode::UnknownTopicOrPartition, what);
    let Some(chosen) = chosen else {
        let is_there = |(topic, partition): &(String, PartitionIndex)| {
            let topic = image.topic(topic);
            topic.is_some_and(|topic| topic.partition(*partition).is_some())
        };
        return Ok(committed.filter(is_there).collect());
    };
    let mut partitions = BTreeSet::new();
    for Chosen {
        topic: name,
        partitions: some,
    } in chosen
    {
        let topic = image.topic(name);
        let topic = topic.ok_or_else(|| unknown(format!("there is no topic {name:?}")))?;
        let all = || topic.partitions.keys().copied().collect();
        for partition in some.clone().unwrap_or_else(all) {
            if topic.partition(partition).is_none() {
                return Err(unknown(format!(
                    "topic {name} has no partition {partition}"
                )));
            }
            partitions.insert((name.clone(), partition));
        }
    }
    Ok(partitions)
}

/// Refuses what only a group without members may have done to it, and names them.
fn empty(group: &str, description: &GroupDescription) -> Result<(), RpcError> {
    let members = &description.members;
    if description.state == State::Empty && members.is_empty() {
        return Ok(());
    }
    let mut names: Vec<String> = members.iter().take(NAMED).map(report::name).collect();
    if members.len() > NAMED {
        names.push(format!("{} more", members.len() - NAMED));
    }
    let sessions = members
        .iter()
        .map(|member| member.session_timeout.as_secs());
    let sentence = format!(
        "group {group:?} is in use, and nothing was changed. Stop its members first: {}. One that has ended without saying so \
         counts for up to {} s more",
        names.join(", "),
        sessions.max().unwrap_or(0)
    );
    Err(RpcError::new(ErrorCode::NonEmptyGroup, sentence))
}

impl GroupWatch {
    /// Plans where a group goes on, and has it go on there unless that is only to be shown.
    ///
    /// # Errors
    /// NON_EMPTY_GROUP with who is in it; UNKNOWN_TOPIC_OR_PARTITION; LEADER_NOT_AVAILABLE if a
    /// partition's place is not known; REQUEST_TIMED_OUT if nobody knows whether it was done; as
    /// [`Self::describe`].
    pub(super) async fn reset(&self, reset: &Reset) -> Result<Vec<Step>, RpcError> {
        let group = reset.group.as_str();
        let found = self.coordinators.act(group, |shard, _, _| {
            shard.describe(group).zip(shard.overview_of(group))
        });
        let committed: BTreeMap<(String, PartitionIndex), i64> = match found {
            Err(error) => return Err(elsewhere(group, error)),
            // One that is not there yet begins where it is told.
            Ok(None) if reset.topics.is_some() => BTreeMap::new(),
            Ok(None) => return Err(no_group(group)),
            Ok(Some((description, overview))) => {
                empty(group, &description)?;
                let offsets = overview.offsets.iter();
                offsets
                    .map(|(topic, partition, known)| {
                        ((topic.to_owned(), partition), known.offset.0)
                    })
                    .collect()
            }
        };
        let image = self.leaders.metadata.image();
        let meant = meant(&image, reset.topics.as_deref(), committed.keys().cloned())?;
        let questions: Vec<Question> = meant
            .into_iter()
            .map(|(topic, partition)| Question {
                time: (reset.to == To::Timestamp).then_some(Timestamp(reset.value)),
                ..Question::new(&topic, partition)
            })
            .collect();
        let answers = self.leaders.ask(&questions).await;
        let mut steps = Vec::with_capacity(questions.len());
        for (
            Question {
                topic, partition, ..
            },
            place,
        ) in questions.into_iter().zip(answers.places)
        {
            let Some(place) = place else {
                let sentence = format!(
                    "nothing was changed: the leader of {topic}-{partition} does not say where its log begins and ends"
                );
                return Err(RpcError::new(ErrorCode::LeaderNotAvailable, sentence));
            };
            let committed_offset = committed.get(&(topic.clone(), partition)).copied();
            let (new_offset, remark) = planned((reset.to, reset.value), committed_offset, place);
            steps.push(Step {
                topic,
                partition,
                committed_offset,
                new_offset,
                lag: new_offset.map(|offset| place.unread_from(Offset(offset)).records),
                remark,
            });
        }
        self.count_unread(&mut steps).await;
        if !reset.dry_run {
            self.go_on(group, &steps).await?;
        }
        Ok(steps)
    }

    /// Replaces the distance to the end with the number of records, where the leader tells it.
    async fn count_unread(&self, steps: &mut [Step]) {
        let question = |step: &Step| Question {
            next: step.new_offset.map(Offset),
            ..Question::new(&step.topic, step.partition)
        };
        let questions: Vec<Question> = steps.iter().map(question).collect();
        let answers = self.leaders.ask(&questions).await;
        for (step, place) in steps.iter_mut().zip(answers.places) {
            if let Some(unread) = place.and_then(|place| place.unread) {
                step.lag = Some(unread.records);
            }
        }
    }

    async fn go_on(&self, group: &str, steps: &[Step]) -> Result<(), RpcError> {
        let commits: Vec<Commit> = steps
            .iter()
            .filter_map(|step| {
                Some(Commit {
                    topic: step.topic.clone(),
                    partition: step.partition,
                    offset: Offset(step.new_offset?),
                    leader_epoch: LeaderEpoch::UNKNOWN,
                    metadata: String::new(),
                    retention_ms: None,
                })
            })
            .collect();
        if commits.is_empty() {
            return Ok(());
        }
        let nobody = Committer {
            generation: -1,
            ..Committer::default()
        };
        let committed = self
            .coordinators
            .ask(group, Some(WRITE_PATIENCE), |shard, token, now, fx| {
                shard.commit(group, &nobody, commits, token, now, fx);
            })
            .await;
        self.look_again();
        committed
            .map(drop)
            .map_err(|error| self.refused(group, error))
    }

    /// Deletes a group with all that it has committed.
    ///
    /// # Errors
    /// As [`Self::reset`].
    pub(super) async fn delete(&self, group: &str) -> Result<(), RpcError> {
        let (description, _) = self.find(group)?;
        empty(group, &description)?;
        let deleted = self
            .coordinators
            .ask(group, Some(WRITE_PATIENCE), |shard, token, _, fx| {
                shard.delete(group, token, fx);
            })
            .await;
        self.look_again();
        deleted
            .map(drop)
            .map_err(|error| self.refused(group, error))
    }

    /// Why a write was refused that seemed possible a moment ago.
    fn refused(&self, group: &str, error: ErrorCode) -> RpcError {
        match error {
            ErrorCode::GroupIdNotFound => no_group(group),
            ErrorCode::InvalidGroupId => RpcError::new(error, "a group has a name"),
            ErrorCode::NonEmptyGroup
            | ErrorCode::UnknownMemberId
            | ErrorCode::IllegalGeneration
            | ErrorCode::RebalanceInProgress => {
                let joined = self.find(group).and_then(|(now, _)| empty(group, &now));
                let sentence = format!("somebody is joining group {group:?}: nothing was changed");
                match joined {
                    Err(named) if named.code == ErrorCode::NonEmptyGroup.code() => named,
                    _ => RpcError::new(ErrorCode::NonEmptyGroup, sentence),
                }
            }
            _ => RpcError::new(
                ErrorCode::RequestTimedOut,
                format!(
                    "the coordinator of group {group:?} could not make sure of it ({}): it may have been carried out, so look \
                     before you ask again",
                    error.name()
                ),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_goes_on_at_a_record_that_is_there() {
        let rows = [
            // (to, committed, new, whether something is said of it); the log has records 10 to 99
            ((To::Earliest, 0), Some(50), Some(10), None),
            ((To::Latest, 0), None, Some(100), None),
            ((To::Offset, 70), Some(50), Some(70), None),
            ((To::Offset, 100), None, Some(100), None),
            ((To::Offset, 3), None, Some(10), Some("before")),
            ((To::Offset, 101), None, Some(100), Some("past")),
            ((To::Shift, 5), Some(50), Some(55), None),
            ((To::Shift, -5), Some(50), Some(45), None),
            ((To::Shift, -45), Some(50), Some(10), Some("before")),
            ((To::Shift, i64::MAX), Some(50), Some(100), Some("past")),
            ((To::Shift, -5), None, None, Some("nothing is committed")),
            // Retention went on, or an unclean election took the end away.
            ((To::Shift, 0), Some(4), Some(10), Some("before")),
            ((To::Shift, 0), Some(200), Some(100), Some("past")),
        ];
        let place = |at_time: Option<i64>| Place {
            start: Offset(10),
            end: Offset(100),
            unread: None,
            unread_since: None,
            at_time: at_time.map(Offset),
        };
        let check = |to, committed, at_time, new, said: Option<&str>| {
            let (offset, remark) = planned(to, committed, place(at_time));
            assert_eq!(offset, new, "{to:?} from {committed:?}");
            let is_said = match (&remark, said) {
                (None, None) => true,
                (Some(remark), Some(said)) => remark.contains(said),
                _ => false,
            };
            assert!(is_said, "{to:?} from {committed:?}: {remark:?}");
        };
        for (to, committed, new, said) in rows {
            check(to, committed, None, new, said);
        }
        check((To::Timestamp, 7), None, Some(42), Some(42), None);
        check(
            (To::Timestamp, 7),
            Some(50),
            None,
            Some(100),
            Some("so late"),
        );
    }
}
