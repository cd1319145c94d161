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
use super::super::holdings::AssignmentEvent;
use super::super::subscription::{Subscription, encode_assignment};
use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// A member and its in-flight requests. Time advances only when the test says so.
struct Fixture {
    member: Classic,
    now: Monotonic,
    open: Vec<(Ticket, GroupRequest)>,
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

impl Fixture {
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

    /// Steps the member, and returns the names of the requests that it sends.
    fn asks(&mut self) -> String {
        let step = self.member.step(self.now);
        assert!(
            step.is_over || step.wake_at > self.now,
            "it would never sleep"
        );
        let names: Vec<&str> = step
            .due_requests
            .iter()
            .map(|(_, group_request)| name(group_request))
            .collect();
        self.open.extend(step.due_requests);
        names.join(" ")
    }

    /// Removes and returns the in-flight request with this name.
    fn take(&mut self, what: &str) -> (Ticket, GroupRequest) {
        let place = self
            .open
            .iter()
            .position(|(_, group_request)| name(group_request) == what);
        self.open
            .remove(place.unwrap_or_else(|| panic!("{what} is not asked: {:?}", self.open)))
    }

    fn answer(&mut self, what: &str, answer: GroupResponse) {
        let (ticket, _) = self.take(what);
        self.member.on_response(self.now, 0, ticket, answer);
    }

    /// Responds with only an error code.
    fn refuse(&mut self, what: &str, code: ErrorCode) {
        let error_code = code.code();
        let answer = match what {
            "join" => GroupResponse::Join(Ok(JoinGroupResponse {
                error_code,
                ..Default::default()
            })),
            "sync" => GroupResponse::Sync(Ok(SyncGroupResponse {
                error_code,
                ..Default::default()
            })),
            "locate" => GroupResponse::OffsetFetch(Ok(OffsetFetchResponse {
                error_code,
                ..Default::default()
            })),
            "heartbeat" => GroupResponse::Heartbeat(Ok(HeartbeatResponse {
                error_code,
                ..Default::default()
            })),
            "leave" => GroupResponse::Leave(Ok(LeaveGroupResponse {
                error_code,
                ..Default::default()
            })),
            "commit" => GroupResponse::Commit(Ok(OffsetCommitResponse {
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

    /// Completes the join, with the member as a follower.
    fn admit(&mut self, generation_id: i32) {
        let response = JoinGroupResponse {
            generation_id,
            protocol_name: Some(self.member.settings.strategies[0].name().to_owned()),
            leader: "other".to_owned(),
            member_id: "me".to_owned(),
            ..Default::default()
        };
        self.answer("join", GroupResponse::Join(Ok(response)));
    }

    fn give(&mut self, numbers: &[i32]) {
        let assignment = encode_assignment(&partitions(numbers)).expect("a short name");
        let response = SyncGroupResponse {
            assignment,
            ..Default::default()
        };
        self.answer("sync", GroupResponse::Sync(Ok(response)));
    }

    /// The group has committed offset 5 of partition 0, and nothing else.
    fn fetch_offsets(&mut self) {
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
        self.answer("locate", GroupResponse::OffsetFetch(Ok(response)));
    }

    /// A member that reads partitions 0 and 1 in generation 7.
    fn reading(strategy: AssignmentStrategy, instance: Option<&str>) -> Self {
        let mut fixture = Self::new(strategy, instance);
        assert_eq!(fixture.asks(), "join");
        fixture.admit(7);
        assert_eq!(fixture.asks(), "sync heartbeat");
        fixture.refuse("heartbeat", ErrorCode::None);
        fixture.give(&[0, 1]);
        assert_eq!(fixture.asks(), "locate");
        fixture.fetch_offsets();
        let committed = [(0, Some(5)), (1, None)].map(|(partition, offset)| {
            let position = offset.map(|offset| Position {
                offset,
                epoch: LeaderEpoch(3),
                topic_id: kuorum_protocol::TopicId::ZERO,
            });
            (TopicPartition::new("t", partition), position)
        });
        assert_eq!(
            fixture.member.news(),
            Some(AssignmentEvent::Assign(committed.into()))
        );
        assert_eq!(
            (fixture.member.news(), fixture.asks()),
            (None, String::new())
        );
        fixture
    }

    /// Advances time until a heartbeat is sent, and answers it with `code`.
    fn beat(&mut self, code: ErrorCode) {
        self.now = self.now + 3 * SECOND;
        assert_eq!(self.asks(), "heartbeat");
        self.refuse("heartbeat", code);
    }
}

fn name(group_request: &GroupRequest) -> &'static str {
    match group_request {
        GroupRequest::Join(_) => "join",
        GroupRequest::Count(_) => "count",
        GroupRequest::Sync(_) => "sync",
        GroupRequest::OffsetFetch(_) => "locate",
        GroupRequest::Heartbeat(_) => "heartbeat",
        GroupRequest::Commit(_) => "commit",
        GroupRequest::Describe(_) => "describe",
        GroupRequest::Leave(_) => "leave",
        other => panic!("not of the classic protocol: {other:?}"),
    }
}

/// Returns the owned partitions and the member id in the last JoinGroup request.
fn joins_with(fixture: &mut Fixture) -> (Vec<i32>, String) {
    let place = fixture
        .open
        .iter()
        .rposition(|(_, group_request)| name(group_request) == "join");
    let GroupRequest::Join(request) = &fixture.open[place.expect("it joins")].1 else {
        unreachable!("it was looked for");
    };
    let subscription = Subscription::decode(&request.protocols[0].metadata).expect("our own");
    let held = subscription.held.iter().map(|at| at.partition).collect();
    (held, request.member_id.clone())
}

#[test]
fn an_eager_member_revokes_and_commits_before_rejoining() {
    let mut fixture = Fixture::reading(AssignmentStrategy::Range, None);
    fixture.beat(ErrorCode::RebalanceInProgress);
    assert_eq!(
        fixture.asks(),
        "",
        "the application may still work on what it has"
    );
    assert_eq!(
        fixture.member.news(),
        Some(AssignmentEvent::Revoke(partitions(&[0, 1])))
    );
    assert_eq!(
        (fixture.member.news(), fixture.asks()),
        (None, String::new())
    );
    fixture.member.commit_held(read_up_to(9, &[0, 1]));
    fixture.member.released(fixture.now);
    assert_eq!(fixture.asks(), "commit", "the next owner begins there");
    assert_eq!(fixture.asks(), "");
    fixture.refuse("commit", ErrorCode::None);
    assert_eq!(fixture.asks(), "join");
    assert_eq!(joins_with(&mut fixture), (vec![], "me".to_owned()));
}

#[test]
fn a_member_that_cannot_commit_rejoins_in_time() {
    let mut fixture = Fixture::reading(AssignmentStrategy::Range, None);
    fixture.beat(ErrorCode::RebalanceInProgress);
    fixture.asks();
    fixture.member.news();
    fixture.member.commit_held(read_up_to(9, &[0]));
    fixture.member.released(fixture.now);
    for _ in 0..20 {
        if !fixture.asks().contains("commit") {
            break;
        }
        fixture.refuse("commit", ErrorCode::CoordinatorNotAvailable);
        fixture.now = fixture.now + 2 * SECOND;
    }
    assert_eq!(joins_with(&mut fixture).0, Vec::<i32>::new());
}

#[test]
fn a_cooperative_member_revokes_only_partitions_that_move() {
    let mut fixture = Fixture::reading(AssignmentStrategy::CooperativeSticky, None);
    fixture.beat(ErrorCode::RebalanceInProgress);
    assert_eq!(fixture.asks(), "join");
    assert_eq!(joins_with(&mut fixture), (vec![0, 1], "me".to_owned()));
    // Heartbeats continue during the rebalance, so the member may keep consuming.
    for _ in 0..20 {
        fixture.beat(ErrorCode::RebalanceInProgress);
        assert!(fixture.member.may_read(fixture.now));
    }
    fixture.now = fixture.now + 3 * SECOND;
    assert_eq!(fixture.asks(), "heartbeat");
    // A heartbeat fails because the next generation has begun, but the JoinGroup response is still
    // on its way. The member must not report its partitions as lost.
    fixture.refuse("heartbeat", ErrorCode::IllegalGeneration);
    assert_eq!(fixture.member.news(), None);
    fixture.admit(8);
    assert_eq!(fixture.asks(), "sync heartbeat");
    fixture.give(&[0]);
    assert_eq!(
        fixture.member.news(),
        Some(AssignmentEvent::Revoke(partitions(&[1])))
    );
    assert_eq!(fixture.asks(), "");
    fixture.member.released(fixture.now);
    assert_eq!(fixture.asks(), "join", "so that somebody else gets it");
    assert_eq!(joins_with(&mut fixture).0, [0]);
    fixture.admit(9);
    fixture.asks();
    fixture.give(&[0]);
    assert_eq!(
        (fixture.asks(), fixture.member.news()),
        (String::new(), None)
    );
}

#[test]
fn each_code_leads_somewhere() {
    use AssignmentStrategy::Range;
    use ErrorCode::{
        CoordinatorLoadInProgress, CoordinatorNotAvailable, FencedInstanceId, GroupMaxSizeReached,
        IllegalGeneration, NotCoordinator, RebalanceInProgress, UnknownMemberId,
    };
    // (the request that fails, its error code, the requests expected a second later, the expected
    // member id)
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
        let mut fixture = Fixture::new(Range, None);
        fixture.asks();
        if what != "join" {
            fixture.admit(7);
            fixture.asks();
            fixture.refuse("heartbeat", ErrorCode::None);
        }
        if what == "locate" {
            fixture.give(&[0]);
            fixture.asks();
        }
        fixture.refuse(what, code);
        fixture.now = fixture.now + SECOND;
        assert_eq!(fixture.asks(), next, "{what}: {code}");
        assert_eq!(fixture.member.member_id(), id, "{what}: {code}");
        assert_eq!(
            fixture.member.refusal(),
            next.is_empty().then_some(code),
            "{what}: {code}"
        );
    }
}

#[test]
fn a_member_that_misses_a_generation_loses_its_partitions() {
    use ErrorCode::{FencedInstanceId, IllegalGeneration, NotCoordinator, UnknownMemberId};
    let lost = Some(AssignmentEvent::Lost(partitions(&[0, 1])));
    // (the request that fails, its error code, the assignment change that must be reported, the
    // requests expected next, the expected member id)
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
        let mut fixture = Fixture::reading(AssignmentStrategy::Range, None);
        let number = fixture
            .member
            .commit(read_up_to(9, &[0]))
            .expect("it is held");
        if what == "heartbeat" {
            fixture.now = fixture.now + 3 * SECOND;
        }
        fixture.asks();
        if what == "heartbeat" {
            fixture.refuse("commit", ErrorCode::None);
        }
        fixture.refuse(what, code);
        fixture.now = fixture.now + SECOND;
        assert_eq!(fixture.asks(), next, "{what}: {code}");
        assert_eq!(&fixture.member.news(), news, "{what}: {code}");
        assert_eq!(fixture.member.member_id(), id, "{what}: {code}");
        let outcome = match (what, next) {
            ("heartbeat", _) => Some(Ok(())),
            (_, "commit") => None,
            _ => Some(Err(code)),
        };
        assert_eq!(fixture.member.outcome(number), outcome, "{what}: {code}");
        if news.is_some() {
            let late = fixture.member.commit(read_up_to(10, &[0]));
            assert_eq!(late, Err(UnknownMemberId), "somebody else may have read on");
        }
    }
}

#[test]
fn the_leader_leaves_no_partition_unassigned() {
    // (whether the leader is told to skip the assignment, which of the two partitions the other
    // member owns, the leader's expected next request: "join" if it must start another rebalance)
    let rows: [(bool, &[i32], &str); 4] = [
        (false, &[0], ""),
        (false, &[0, 1], "join"),
        (true, &[0, 1], ""),
        (true, &[0], "join"),
    ];
    for (skip_assignment, others, next) in rows {
        let mut fixture = Fixture::new(AssignmentStrategy::CooperativeSticky, Some("one"));
        fixture.asks();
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
        let counted = || GroupResponse::Count(Ok([("t".to_owned(), 2)].into()));
        fixture.answer("join", GroupResponse::Join(Ok(response)));
        fixture.asks();
        fixture.answer("count", counted());
        fixture.asks();
        fixture.give(&[]);
        fixture.now = fixture.now + 45 * SECOND;
        if fixture.asks() == "count" {
            fixture.answer("count", counted());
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
            fixture.answer("describe", GroupResponse::Describe(Ok(response)));
        }
        assert_eq!(fixture.asks(), next, "{skip_assignment}, {others:?}");
    }
}

#[test]
fn the_leader_assigns_and_watches_for_new_partitions() {
    let mut fixture = Fixture::new(AssignmentStrategy::Range, None);
    fixture.asks();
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
    fixture.answer("join", GroupResponse::Join(Ok(response)));
    assert_eq!(fixture.asks(), "count heartbeat");
    fixture.refuse("heartbeat", ErrorCode::None);
    let (ticket, group_request) = fixture.take("count");
    assert!(
        matches!(group_request, GroupRequest::Count(topics) if topics.len() == 2),
        "all that anybody reads"
    );
    let counts = |u| Counts::from([("t".to_owned(), 2), ("u".to_owned(), u)]);
    fixture
        .member
        .on_response(fixture.now, 0, ticket, GroupResponse::Count(Ok(counts(0))));
    assert_eq!(fixture.asks(), "sync");
    let GroupRequest::Sync(request) = &fixture.open[0].1 else {
        unreachable!("it was asked");
    };
    let shares: Vec<_> = request
        .assignments
        .iter()
        .map(|share| &*share.member_id)
        .collect();
    assert_eq!(shares, ["me", "other"]);
    fixture.give(&[0, 1]);
    fixture.asks();
    fixture.fetch_offsets();
    fixture.member.news();
    // Topic u does not exist yet, so the leader keeps checking for it.
    for (found, next) in [(0, ""), (1, "")] {
        fixture.now = fixture.now + MISSING_TOPIC_INTERVAL;
        assert_eq!(fixture.asks(), "count heartbeat");
        fixture.refuse("heartbeat", ErrorCode::None);
        fixture.answer("count", GroupResponse::Count(Ok(counts(found))));
        assert_eq!(fixture.asks(), next);
    }
    assert_eq!(
        fixture.member.news(),
        Some(AssignmentEvent::Revoke(partitions(&[0, 1]))),
        "u is there"
    );
}

#[test]
fn no_records_are_returned_without_heartbeats() {
    let mut fixture = Fixture::reading(AssignmentStrategy::Range, None);
    fixture.now = fixture.now + 44 * SECOND;
    assert!(fixture.member.may_read(fixture.now));
    assert_eq!(fixture.asks(), "heartbeat");
    fixture.now = fixture.now + SECOND;
    assert!(
        !fixture.member.may_read(fixture.now),
        "its session may have ended"
    );
    fixture.refuse("heartbeat", ErrorCode::None);
    assert!(fixture.member.may_read(fixture.now), "it had not");
}

#[test]
fn a_member_leaves_until_the_next_poll() {
    for (instance, says) in [(None, "leave"), (Some("one"), "")] {
        let mut fixture = Fixture::reading(AssignmentStrategy::Range, instance);
        fixture.now = fixture.now + 300 * SECOND;
        assert_eq!(fixture.asks(), says);
        if instance.is_none() {
            fixture.refuse("leave", ErrorCode::None);
        }
        assert_eq!(fixture.asks(), "");
        assert_eq!(
            fixture.member.news(),
            Some(AssignmentEvent::Lost(partitions(&[0, 1])))
        );
        assert!(fixture.member.polled(fixture.now));
        assert_eq!(fixture.asks(), "join");
    }
}

#[test]
fn closing_commits_and_leaves() {
    for (instance, says) in [(None, "leave"), (Some("one"), "")] {
        let mut fixture = Fixture::reading(AssignmentStrategy::Range, instance);
        fixture.member.commit_held(read_up_to(9, &[0]));
        fixture.member.leave(fixture.now, 10 * SECOND);
        assert_eq!(fixture.asks(), "commit");
        fixture.refuse("commit", ErrorCode::None);
        assert_eq!(fixture.asks(), says);
        if instance.is_none() {
            fixture.refuse("leave", ErrorCode::NotCoordinator);
            fixture.now = fixture.now + SECOND;
            assert_eq!(fixture.asks(), "leave");
            fixture.refuse("leave", ErrorCode::None);
        }
        assert!(fixture.member.step(fixture.now).is_over);
    }
    let mut fixture = Fixture::reading(AssignmentStrategy::Range, None);
    fixture.member.leave(fixture.now, 10 * SECOND);
    fixture.asks();
    assert!(!fixture.member.step(fixture.now).is_over);
    assert!(
        fixture.member.step(fixture.now + 10 * SECOND).is_over,
        "it has a deadline"
    );
}

#[test]
fn a_member_that_cannot_commit_still_leaves() {
    let mut fixture = Fixture::reading(AssignmentStrategy::Range, None);
    let last = fixture.member.commit_held(read_up_to(9, &[0]));
    fixture.member.leave(fixture.now, 8 * SECOND);
    for _ in 0..3 {
        assert!(fixture.asks().contains("commit"));
        fixture.refuse("commit", ErrorCode::CoordinatorNotAvailable);
        fixture.now = fixture.now + 2 * SECOND;
    }
    assert!(fixture.asks().contains("leave"));
    assert_eq!(
        fixture.member.outcome(last),
        Some(Err(ErrorCode::RequestTimedOut))
    );
}

#[test]
fn a_new_subscription_causes_a_rejoin() {
    for strategy in [
        AssignmentStrategy::Range,
        AssignmentStrategy::CooperativeSticky,
    ] {
        let mut fixture = Fixture::reading(strategy, None);
        fixture.member.subscribe(["u".to_owned()].into());
        assert_eq!(fixture.asks(), "");
        assert_eq!(
            fixture.member.news(),
            Some(AssignmentEvent::Revoke(partitions(&[0, 1]))),
            "{strategy:?}"
        );
        fixture.member.released(fixture.now);
        assert_eq!(fixture.asks(), "join");
    }
}
