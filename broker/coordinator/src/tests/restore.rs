//! Groups on a topic or in a cluster that was restored from the archive.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::record::writer::BatchBuilder;
use kuorum_protocol::record::{Codec, TransactionEnd};
use kuorum_protocol::{Offset, ProducerEpoch, Sequence, Timestamp, TopicId};

use super::world::{GROUP, Logged, World, who};
use crate::group::consumer::topics::Topics;
use crate::shard::mirror::SourceOffset;
use crate::topic_offsets::TopicOffsets;
use crate::{Effects, Settings};

const ID: TopicId = TopicId(uuid::Uuid::from_u128(1));

#[derive(Debug)]
struct Restored {
    at: Timestamp,
    is_pending: bool,
    name_reused: bool,
}

impl Topics for Restored {
    fn find(&self, _: &str) -> Option<(TopicId, i32)> {
        Some((ID, 1))
    }

    fn name(&self, _: TopicId) -> Option<&str> {
        Some("t")
    }

    fn each(&self, _: &mut dyn FnMut(&str)) {}

    fn awaits_offsets(&self, _: &str) -> bool {
        self.is_pending
    }

    fn was_name_reused(&self, _: &str) -> bool {
        self.name_reused
    }

    fn restored_at(&self, _: &str) -> Option<Timestamp> {
        Some(self.at)
    }
}

impl World {
    fn restore_topic(&mut self, is_pending: bool, name_reused: bool) {
        let at = self.now.wall;
        self.shard.learn(Arc::new(Restored {
            at,
            is_pending,
            name_reused,
        }));
    }

    fn restore_offset(&mut self, offset: i64) -> Result<(), ErrorCode> {
        let offset = SourceOffset {
            topic: "t".to_owned(),
            partition: 0,
            offset: Offset(offset),
            metadata: String::new(),
            changed_at: None,
        };
        let mut fx = Effects::default();
        self.shard
            .restore_offsets(GROUP, ID, &[offset], 0, self.now, &mut fx);
        self.take(fx);
        self.outcome(0).unwrap().map(drop)
    }
}

#[test]
fn a_running_members_commit_stays_unless_it_may_be_for_another_topic() {
    // Whether the name was reused, the member's commit, and the result for an archived 50.
    for (name_reused, commit, expected) in [
        (false, None, 50),
        (false, Some(60), 60),
        (true, None, 50),
        (true, Some(0), 50),
        (true, Some(60), 50),
    ] {
        let mut world = World::new();
        let (generation, members) = world.stable(1);
        world.restore_topic(true, name_reused);
        if let Some(offset) = commit {
            world.commit(&who(&members[0], generation), offset);
        }
        let early = world.ask_offset(false);
        assert_eq!(world.error(early), ErrorCode::CoordinatorLoadInProgress);
        assert_eq!(world.restore_offset(50), Ok(()));
        assert_eq!(
            world.heartbeat(&members[0], generation).is_err(),
            name_reused
        );
        world.restore_topic(false, name_reused);
        assert_eq!(world.restore_offset(1), Err(ErrorCode::UnknownTopicId));
        world.fail_over();
        assert_eq!(
            world.committed(),
            Some(expected),
            "{name_reused} {commit:?}"
        );
    }
}

#[test]
fn a_group_without_archived_offsets_forgets_its_positions_in_a_replaced_topic() {
    for (is_pending, name_reused) in [(true, true), (true, false), (false, true)] {
        let (mut world, is_stale) = (World::new(), is_pending && name_reused);
        let (generation, members) = world.stable(1);
        world.restore_topic(is_pending, name_reused);
        let member = who(&members[0], generation);
        assert_eq!(world.commit_to(&member, &[0]).is_err(), is_stale);
        let staged = world.stage(7, &member, 60);
        assert_eq!(world.outcome(staged).unwrap().is_err(), is_stale);
        let mut fx = Effects::default();
        world.shard.remove_stale_members(world.now, &mut fx);
        world.take(fx);
        assert_eq!(world.heartbeat(&members[0], generation).is_err(), is_stale);
    }
}

#[test]
fn an_archived_offset_waits_for_an_open_transaction() {
    for (commits, expected) in [(true, 60), (false, 50)] {
        let mut world = World::new();
        world.restore_topic(true, false);
        world.stage(7, &who("", -1), 60);
        assert_eq!(
            world.restore_offset(50),
            Err(ErrorCode::UnstableOffsetCommit)
        );
        world.end(7, commits);
        assert_eq!(world.restore_offset(50), Ok(()));
        assert_eq!(world.committed(), Some(expected));
    }
}

#[test]
fn the_retention_of_offsets_restarts_with_the_restore() {
    let mut world = World::with(Settings {
        offsets_retention: Duration::from_secs(60),
        expiry_interval: Duration::from_secs(1),
        ..Settings::default()
    });
    world.commit(&who("", -1), 50);
    world.fail_over_slowly(Duration::from_secs(600));
    world.restore_topic(false, false);
    world.pass(Duration::from_secs(55));
    assert_eq!(world.committed(), Some(50));
    world.pass(Duration::from_secs(10));
    assert_eq!(world.committed(), None);
}

#[test]
fn only_committed_offsets_of_the_same_topic_are_extracted() {
    let mut world = World::new();
    world.restore_topic(false, false);
    world.commit(&who("", -1), 10);
    for (offset, outcome) in [(20, Some(true)), (30, Some(false)), (40, None)] {
        world.stage(7, &who("", -1), offset);
        if let Some(commits) = outcome {
            world.end(7, commits);
        }
    }
    let other = TopicId(uuid::Uuid::from_u128(2));
    for (topic, id, expected) in [("t", ID, Some(20)), ("t", other, None), ("u", ID, None)] {
        let mut offsets = TopicOffsets::new(topic, id, Offset::ZERO);
        // Chunks and tails may overlap, so the first batch comes twice.
        for offset in (0..world.log.len()).chain([0]) {
            offsets
                .replay_next(&mut batch(offset as i64, &world.log[offset]))
                .unwrap();
        }
        let found = offsets.committed().next().map(|(_, it)| it[0].1.offset.0);
        assert_eq!(found, expected, "{topic} {id}");
    }
}

fn batch(offset: i64, logged: &Logged) -> Bytes {
    let bytes = match logged {
        Logged::Record(producer, key, value) => {
            let mut batch = BatchBuilder::new(Codec::None);
            if let Some(id) = producer {
                batch = batch
                    .transactional()
                    .producer(*id, ProducerEpoch(0), Sequence::NONE);
            }
            batch.append(Timestamp(0), Some(key), value.as_deref(), &[]);
            batch.build()
        }
        &Logged::End(producer_id, committed) => {
            let end = TransactionEnd {
                producer_id,
                producer_epoch: ProducerEpoch(0),
                committed,
                coordinator_epoch: 0,
                transaction_version: 1,
            };
            end.marker(Timestamp(0))
        }
    };
    [&offset.to_be_bytes()[..], &bytes[8..]].concat().into()
}
