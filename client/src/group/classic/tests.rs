use kuorum_protocol::LeaderEpoch;
use kuorum_protocol::messages::describe_groups::{DescribedGroup, DescribedGroupMember};
use kuorum_protocol::messages::join_group::JoinGroupResponseMember;
use kuorum_protocol::messages::leave_group::LeaveGroupResponse;
use kuorum_protocol::messages::offset_commit::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kuorum_protocol::messages::offset_fetch::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};

use super::super::commits::{Position, Positions};
use super::super::holdings::News;
use super::super::subscription::{Subscription, encode_assignment};
use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// A member and the questions that are under way. Time stands still unless it is moved.
struct Story {
    member: Classic,
    now: Monotonic,
    open: Vec<(Ticket, Question)>,
}

fn partitions(numbers: &[i32]) -> BTreeSet<TopicPartition> {
    let numbers = numbers.iter();
    numbers
        .map(|number| TopicPartition::new("t", *number))
        .collect()
}

fn read_up_to(offset: i64, numbers: &[i32]) -> Positions {
    let epoch = LeaderEpoch(3);
    let all = partitions(numbers).into_iter();
    all.map(|partition| {
        (
            partition,
            Position {
                offset,
                epoch,
                topic_id: kuorum_protocol::TopicId::ZERO,
            },
        )
    })
    .collect()
}

impl Story {
    fn new(strategy: AssignmentStrategy, instance: Option<&str>) -> Self {
        let mut member = Classic::new(Settings {
            group: "g".to_owned(),
            instance: instance.map(str::to_owned),
            session_timeout: 45 * SECOND,
            heartbeat_interval: 3 * SECOND,
            max_poll_interval: 300 * SECOND,
            strategies: vec![strategy],
            metadata_max_age: 300 * SECOND,
            retry_backoff: SECOND / 10,
            retry_backoff_max: SECOND,
        });
        member.subscribe(["t".to_owned()].into());
        let now = Monotonic(1000 * SECOND);
        assert!(member.polled(now), "it joins when it is polled");
        Self {
            member,
            now,
            open: Vec::new(),
        }
    }

    /// What is asked next, by name.
    fn asks(&mut self) -> String {
        let step = self.member.step(self.now);
        assert!(
            step.is_over || step.wake_at > self.now,
            "it would never sleep"
        );
        let names: Vec<&str> = step
            .questions
            .iter()
            .map(|(_, question)| name(question))
            .collect();
        self.open.extend(step.questions);
        names.join(" ")
    }

    /// The question of that name that is under way, which then no longer is.
    fn take(&mut self, what: &str) -> (Ticket, Question) {
        let place = self
            .open
            .iter()
            .position(|(_, question)| name(question) == what);
        self.open
            .remove(place.unwrap_or_else(|| panic!("{what} is not asked: {:?}", self.open)))
    }

    fn answer(&mut self, what: &str, answer: Answer) {
        let (ticket, _) = self.take(what);
        self.member.answered(self.now, 0, ticket, answer);
    }

    /// Answers with a code and nothing else.
    fn refuse(&mut self, what: &str, code: ErrorCode) {
        let error_code = code.code();
        let answer = match what {
            "join" => Answer::Join(Ok(JoinGroupResponse {
                error_code,
                ..Default::default()
            })),
            "sync" => Answer::Sync(Ok(SyncGroupResponse {
                error_code,
                ..Default::default()
            })),
            "locate" => Answer::Locate(Ok(OffsetFetchResponse {
                error_code,
                ..Default::default()
            })),
            "heartbeat" => Answer::Heartbeat(Ok(HeartbeatResponse {
                error_code,
                ..Default::default()
            })),
            "leave" => Answer::Leave(Ok(LeaveGroupResponse {
                error_code,
                ..Default::default()
            })),
            "commit" => Answer::Commit(Ok(OffsetCommitResponse {
                topics: vec![OffsetCommitResponseTopic {
                    partitions: vec![OffsetCommitResponsePartition {
                        error_code,
                        ..Default::default()
                    }],
                    ..Default::default()
                }],
                ..Default::default()
            })),
            other => panic!("{other} has no code"),
        };
        self.answer(what, answer);
    }

    /// The group takes the member, which does not lead.
    fn let_in(&mut self, generation_id: i32) {
        let response = JoinGroupResponse {
            generation_id,
            protocol_name: Some(self.member.settings.strategies[0].name().to_owned()),
            leader: "other".to_owned(),
            member_id: "me".to_owned(),
            ..Default::default()
        };
        self.answer("join", Answer::Join(Ok(response)));
    }

    fn give(&mut self, numbers: &[i32]) {
        let assignment = encode_assignment(&partitions(numbers)).expect("a short name");
        let response = SyncGroupResponse {
            assignment,
            ..Default::default()
        };
        self.answer("sync", Answer::Sync(Ok(response)));
    }

    /// The group has read partition 0 up to 5, and no other.
    fn locate(&mut self) {
        let at = |partition_index, committed_offset| OffsetFetchResponsePartitions {
            partition_index,
            committed_offset,
            committed_leader_epoch: 3,
            ..Default::default()
        };
        let topic = OffsetFetchResponseTopics {
            name: "t".to_owned(),
            partitions: vec![at(0, 5), at(1, -1)],
            ..Default::default()
        };
        let group = OffsetFetchResponseGroup {
            topics: vec![topic],
            ..Default::default()
        };
        let response = OffsetFetchResponse {
            groups: vec![group],
            ..Default::default()
        };
        self.answer("locate", Answer::Locate(Ok(response)));
    }

    /// A member that reads partitions 0 and 1 in generation 7.
    fn reading(strategy: AssignmentStrategy, instance: Option<&str>) -> Self {
        let mut story = Self::new(strategy, instance);
        assert_eq!(story.asks(), "join");
        story.let_in(7);
        assert_eq!(story.asks(), "sync heartbeat");
        story.refuse("heartbeat", ErrorCode::None);
        story.give(&[0, 1]);
        assert_eq!(story.asks(), "locate");
        story.locate();
        let committed = [(0, Some(5)), (1, None)].map(|(partition, offset)| {
            let position = offset.map(|offset| Position {
                offset,
                epoch: LeaderEpoch(3),
                topic_id: kuorum_protocol::TopicId::ZERO,
            });
            (TopicPartition::new("t", partition), position)
        });
        assert_eq!(story.member.news(), Some(News::Assign(committed.into())));
        assert_eq!((story.member.news(), story.asks()), (None, String::new()));
        story
    }

    /// The coordinator answers the next heartbeat with this.
    fn beat(&mut self, code: ErrorCode) {
        self.now = self.now + 3 * SECOND;
        assert_eq!(self.asks(), "heartbeat");
        self.refuse("heartbeat", code);
    }
}

fn name(question: &Question) -> &'static str {
    match question {
        Question::Join(_) => "join",
        Question::Count(_) => "count",
        Question::Sync(_) => "sync",
        Question::Locate(_) => "locate",
        Question::Heartbeat(_) => "heartbeat",
        Question::Commit(_) => "commit",
        Question::Describe(_) => "describe",
        Question::Leave(_) => "leave",
        other => panic!("not of the classic protocol: {other:?}"),
    }
}

/// What the last join says that the member holds, by the partitions' numbers, and as whom it comes.
fn joins_with(story: &mut Story) -> (Vec<i32>, String) {
    let place = story
        .open
        .iter()
        .rposition(|(_, question)| name(question) == "join");
    let Question::Join(request) = &story.open[place.expect("it joins")].1 else {
        unreachable!("it was looked for");
    };
    let subscription = Subscription::decode(&request.protocols[0].metadata).expect("our own");
    let held = subscription.held.iter().map(|at| at.partition).collect();
    (held, request.member_id.clone())
}

#[test]
fn who_reads_by_range_gives_all_back_and_commits_before_it_joins_again() {
    let mut story = Story::reading(AssignmentStrategy::Range, None);
    story.beat(ErrorCode::RebalanceInProgress);
    assert_eq!(
        story.asks(),
        "",
        "the application may still work on what it has"
    );
    assert_eq!(story.member.news(), Some(News::Revoke(partitions(&[0, 1]))));
    assert_eq!((story.member.news(), story.asks()), (None, String::new()));
    story.member.commit_held(read_up_to(9, &[0, 1]));
    story.member.released(story.now);
    assert_eq!(story.asks(), "commit", "the next owner begins there");
    assert_eq!(story.asks(), "");
    story.refuse("commit", ErrorCode::None);
    assert_eq!(story.asks(), "join");
    assert_eq!(joins_with(&mut story), (vec![], "me".to_owned()));
}

#[test]
fn who_cannot_commit_joins_before_the_others_go_on_without_it() {
    let mut story = Story::reading(AssignmentStrategy::Range, None);
    story.beat(ErrorCode::RebalanceInProgress);
    story.asks();
    story.member.news();
    story.member.commit_held(read_up_to(9, &[0]));
    story.member.released(story.now);
    for _ in 0..20 {
        if !story.asks().contains("commit") {
            break;
        }
        story.refuse("commit", ErrorCode::CoordinatorNotAvailable);
        story.now = story.now + 2 * SECOND;
    }
    assert_eq!(joins_with(&mut story).0, Vec::<i32>::new());
}

#[test]
fn a_cooperative_member_reads_on_and_gives_back_only_what_goes() {
    let mut story = Story::reading(AssignmentStrategy::CooperativeSticky, None);
    story.beat(ErrorCode::RebalanceInProgress);
    assert_eq!(story.asks(), "join");
    assert_eq!(joins_with(&mut story), (vec![0, 1], "me".to_owned()));
    // While the others are waited for, it shows that it is there: so it may read on.
    for _ in 0..20 {
        story.beat(ErrorCode::RebalanceInProgress);
        assert!(story.member.may_read(story.now));
    }
    story.now = story.now + 3 * SECOND;
    assert_eq!(story.asks(), "heartbeat");
    // The next generation has begun, and the answer that says so is on its way.
    story.refuse("heartbeat", ErrorCode::IllegalGeneration);
    assert_eq!(story.member.news(), None);
    story.let_in(8);
    assert_eq!(story.asks(), "sync heartbeat");
    story.give(&[0]);
    assert_eq!(story.member.news(), Some(News::Revoke(partitions(&[1]))));
    assert_eq!(story.asks(), "");
    story.member.released(story.now);
    assert_eq!(story.asks(), "join", "so that somebody else gets it");
    assert_eq!(joins_with(&mut story).0, [0]);
    story.let_in(9);
    story.asks();
    story.give(&[0]);
    assert_eq!((story.asks(), story.member.news()), (String::new(), None));
}

#[test]
fn each_code_leads_somewhere() {
    use AssignmentStrategy::Range;
    use ErrorCode::{
        CoordinatorLoadInProgress, CoordinatorNotAvailable, FencedInstanceId, GroupMaxSizeReached,
        IllegalGeneration, NotCoordinator, RebalanceInProgress, UnknownMemberId,
    };
    // The question, its answer, what is asked a second later, and as whom.
    let rows = [
        ("join", CoordinatorLoadInProgress, "join", ""),
        ("join", NotCoordinator, "join", ""),
        ("join", RebalanceInProgress, "join", ""),
        ("join", UnknownMemberId, "join", ""),
        ("join", GroupMaxSizeReached, "", ""),
        ("join", FencedInstanceId, "", ""),
        ("sync", RebalanceInProgress, "join", "me"),
        ("sync", IllegalGeneration, "join", "me"),
        ("sync", UnknownMemberId, "join", ""),
        ("sync", NotCoordinator, "sync", "me"),
        ("sync", FencedInstanceId, "", "me"),
        ("locate", CoordinatorNotAvailable, "locate", "me"),
        ("locate", ErrorCode::UnstableOffsetCommit, "locate", "me"),
        ("locate", ErrorCode::GroupAuthorizationFailed, "", "me"),
    ];
    for (what, code, next, id) in rows {
        let mut story = Story::new(Range, None);
        story.asks();
        if what != "join" {
            story.let_in(7);
            story.asks();
            story.refuse("heartbeat", ErrorCode::None);
        }
        if what == "locate" {
            story.give(&[0]);
            story.asks();
        }
        story.refuse(what, code);
        story.now = story.now + SECOND;
        assert_eq!(story.asks(), next, "{what}: {code}");
        assert_eq!(story.member.member_id(), id, "{what}: {code}");
        assert_eq!(
            story.member.refusal(),
            next.is_empty().then_some(code),
            "{what}: {code}"
        );
    }
}

#[test]
fn who_reads_and_is_left_behind_has_lost_its_partitions() {
    use ErrorCode::{FencedInstanceId, IllegalGeneration, NotCoordinator, UnknownMemberId};
    let lost = Some(News::Lost(partitions(&[0, 1])));
    // The question, its answer, what the application hears, what is asked next, and as whom.
    let rows = [
        ("heartbeat", IllegalGeneration, &lost, "join", "me"),
        ("heartbeat", UnknownMemberId, &lost, "join", ""),
        ("heartbeat", FencedInstanceId, &lost, "", "me"),
        ("heartbeat", NotCoordinator, &None, "heartbeat", "me"),
        ("commit", IllegalGeneration, &lost, "join", "me"),
        ("commit", UnknownMemberId, &lost, "join", ""),
        ("commit", FencedInstanceId, &lost, "", "me"),
        ("commit", NotCoordinator, &None, "commit", "me"),
        (
            "commit",
            ErrorCode::RebalanceInProgress,
            &None,
            "commit",
            "me",
        ),
        (
            "commit",
            ErrorCode::TopicAuthorizationFailed,
            &None,
            "",
            "me",
        ),
    ];
    for (what, code, news, next, id) in rows {
        let mut story = Story::reading(AssignmentStrategy::Range, None);
        let number = story
            .member
            .commit(read_up_to(9, &[0]))
            .expect("it is held");
        if what == "heartbeat" {
            story.now = story.now + 3 * SECOND;
        }
        story.asks();
        if what == "heartbeat" {
            story.refuse("commit", ErrorCode::None);
        }
        story.refuse(what, code);
        story.now = story.now + SECOND;
        assert_eq!(story.asks(), next, "{what}: {code}");
        assert_eq!(&story.member.news(), news, "{what}: {code}");
        assert_eq!(story.member.member_id(), id, "{what}: {code}");
        let outcome = match (what, next) {
            ("heartbeat", _) => Some(Ok(())),
            (_, "commit") => None,
            _ => Some(Err(code)),
        };
        assert_eq!(story.member.outcome(number), outcome, "{what}: {code}");
        if news.is_some() {
            let late = story.member.commit(read_up_to(10, &[0]));
            assert_eq!(late, Err(UnknownMemberId), "somebody else may have read on");
        }
    }
}

#[test]
fn the_leader_leaves_no_partition_unassigned() {
    // Whether the leader is back without assigning, what the other member has of two partitions,
    // and what follows.
    let rows: [(bool, &[i32], &str); 4] = [
        (false, &[0], ""),
        (false, &[0, 1], "join"),
        (true, &[0, 1], ""),
        (true, &[0], "join"),
    ];
    for (skip_assignment, others, next) in rows {
        let mut story = Story::new(AssignmentStrategy::CooperativeSticky, Some("one"));
        story.asks();
        let member = |id: &str, held| {
            let subscription = Subscription {
                topics: ["t".to_owned()].into(),
                held: partitions(held),
                generation: 1,
            };
            JoinGroupResponseMember {
                member_id: id.to_owned(),
                metadata: subscription.encode(&[]).unwrap(),
                ..Default::default()
            }
        };
        let response = JoinGroupResponse {
            generation_id: 2,
            protocol_name: Some("cooperative-sticky".to_owned()),
            leader: "me".to_owned(),
            member_id: "me".to_owned(),
            members: vec![member("me", &[]), member("other", others)],
            skip_assignment,
            ..Default::default()
        };
        let counted = || Answer::Count(Ok([("t".to_owned(), 2)].into()));
        story.answer("join", Answer::Join(Ok(response)));
        story.asks();
        story.answer("count", counted());
        story.asks();
        story.give(&[]);
        story.now = story.now + 45 * SECOND;
        if story.asks() == "count" {
            story.answer("count", counted());
        } else if skip_assignment {
            let members = vec![DescribedGroupMember {
                member_assignment: encode_assignment(&partitions(others)).unwrap(),
                ..Default::default()
            }];
            let response = DescribeGroupsResponse {
                groups: vec![DescribedGroup {
                    members,
                    ..Default::default()
                }],
                ..Default::default()
            };
            story.answer("describe", Answer::Describe(Ok(response)));
        }
        assert_eq!(story.asks(), next, "{skip_assignment}, {others:?}");
    }
}

#[test]
fn the_leader_shares_out_and_looks_for_new_partitions() {
    let mut story = Story::new(AssignmentStrategy::Range, None);
    story.asks();
    let metadata = |topic: &str| {
        let topics = [topic.to_owned()].into();
        let subscription = Subscription {
            topics,
            held: BTreeSet::new(),
            generation: -1,
        };
        subscription.encode(&[]).expect("a short name")
    };
    let member = |id: &str, metadata| JoinGroupResponseMember {
        member_id: id.to_owned(),
        metadata,
        ..Default::default()
    };
    let response = JoinGroupResponse {
        generation_id: 1,
        protocol_name: Some("range".to_owned()),
        leader: "me".to_owned(),
        member_id: "me".to_owned(),
        members: vec![
            member("me", metadata("t")),
            member("other", metadata("u")),
            member("nonsense", b"?".to_vec().into()),
        ],
        ..Default::default()
    };
    story.answer("join", Answer::Join(Ok(response)));
    assert_eq!(story.asks(), "count heartbeat");
    story.refuse("heartbeat", ErrorCode::None);
    let (ticket, question) = story.take("count");
    assert!(
        matches!(question, Question::Count(topics) if topics.len() == 2),
        "all that anybody reads"
    );
    let counts = |u| Counts::from([("t".to_owned(), 2), ("u".to_owned(), u)]);
    story
        .member
        .answered(story.now, 0, ticket, Answer::Count(Ok(counts(0))));
    assert_eq!(story.asks(), "sync");
    let Question::Sync(request) = &story.open[0].1 else {
        unreachable!("it was asked");
    };
    let shares: Vec<_> = request
        .assignments
        .iter()
        .map(|share| &*share.member_id)
        .collect();
    assert_eq!(shares, ["me", "other"]);
    story.give(&[0, 1]);
    story.asks();
    story.locate();
    story.member.news();
    // u is not there yet, and is looked for.
    for (found, next) in [(0, ""), (1, "")] {
        story.now = story.now + LOOK_FOR_TOPIC;
        assert_eq!(story.asks(), "count heartbeat");
        story.refuse("heartbeat", ErrorCode::None);
        story.answer("count", Answer::Count(Ok(counts(found))));
        assert_eq!(story.asks(), next);
    }
    assert_eq!(
        story.member.news(),
        Some(News::Revoke(partitions(&[0, 1]))),
        "u is there"
    );
}

#[test]
fn who_is_not_heard_hands_nothing_out() {
    let mut story = Story::reading(AssignmentStrategy::Range, None);
    story.now = story.now + 44 * SECOND;
    assert!(story.member.may_read(story.now));
    assert_eq!(story.asks(), "heartbeat");
    story.now = story.now + SECOND;
    assert!(
        !story.member.may_read(story.now),
        "its session may have ended"
    );
    story.refuse("heartbeat", ErrorCode::None);
    assert!(story.member.may_read(story.now), "it had not");
}

#[test]
fn who_does_not_poll_leaves_until_it_does() {
    for (instance, says) in [(None, "leave"), (Some("one"), "")] {
        let mut story = Story::reading(AssignmentStrategy::Range, instance);
        story.now = story.now + 300 * SECOND;
        assert_eq!(story.asks(), says);
        if instance.is_none() {
            story.refuse("leave", ErrorCode::None);
        }
        assert_eq!(story.asks(), "");
        assert_eq!(story.member.news(), Some(News::Lost(partitions(&[0, 1]))));
        assert!(story.member.polled(story.now));
        assert_eq!(story.asks(), "join");
    }
}

#[test]
fn whoever_closes_commits_and_leaves() {
    for (instance, says) in [(None, "leave"), (Some("one"), "")] {
        let mut story = Story::reading(AssignmentStrategy::Range, instance);
        story.member.commit_held(read_up_to(9, &[0]));
        story.member.leave(story.now, 10 * SECOND);
        assert_eq!(story.asks(), "commit");
        story.refuse("commit", ErrorCode::None);
        assert_eq!(story.asks(), says);
        if instance.is_none() {
            story.refuse("leave", ErrorCode::NotCoordinator);
            story.now = story.now + SECOND;
            assert_eq!(story.asks(), "leave");
            story.refuse("leave", ErrorCode::None);
        }
        assert!(story.member.step(story.now).is_over);
    }
    let mut story = Story::reading(AssignmentStrategy::Range, None);
    story.member.leave(story.now, 10 * SECOND);
    story.asks();
    assert!(!story.member.step(story.now).is_over);
    assert!(
        story.member.step(story.now + 10 * SECOND).is_over,
        "it has a deadline"
    );
}

#[test]
fn who_cannot_commit_says_goodbye_all_the_same() {
    let mut story = Story::reading(AssignmentStrategy::Range, None);
    let last = story.member.commit_held(read_up_to(9, &[0]));
    story.member.leave(story.now, 8 * SECOND);
    for _ in 0..3 {
        assert!(story.asks().contains("commit"));
        story.refuse("commit", ErrorCode::CoordinatorNotAvailable);
        story.now = story.now + 2 * SECOND;
    }
    assert!(story.asks().contains("leave"));
    assert_eq!(
        story.member.outcome(last),
        Some(Err(ErrorCode::RequestTimedOut))
    );
}

#[test]
fn new_topics_are_joined_with() {
    for strategy in [
        AssignmentStrategy::Range,
        AssignmentStrategy::CooperativeSticky,
    ] {
        let mut story = Story::reading(strategy, None);
        story.member.subscribe(["u".to_owned()].into());
        assert_eq!(story.asks(), "");
        assert_eq!(
            story.member.news(),
            Some(News::Revoke(partitions(&[0, 1]))),
            "{strategy:?}"
        );
        story.member.released(story.now);
        assert_eq!(story.asks(), "join");
    }
}
