//! Table tests of several requests against one metadata image.

use std::collections::BTreeMap;

use kuorum_metadata::MetadataImage;
use kuorum_metadata::record::{Listener, MetadataRecord, PartitionRecord, RegisterBroker};
use kuorum_protocol::{BrokerId, DirectoryId, IncarnationId, LeaderEpoch, PartitionEpoch, TopicId};
use uuid::Uuid;

fn listener(name: &str, port: u16) -> Listener {
    Listener {
        name: name.to_owned(),
        host: "127.0.0.1".to_owned(),
        port,
        security_protocol: "PLAINTEXT".to_owned(),
    }
}

fn broker(id: i32, fenced: bool, listeners: &[&str]) -> MetadataRecord {
    let port = 9000 + u16::try_from(id).expect("a small id");
    MetadataRecord::RegisterBroker(RegisterBroker {
        broker_id: BrokerId(id),
        incarnation_id: IncarnationId(Uuid::from_u128(1)),
        broker_epoch: None,
        listeners: listeners.iter().map(|name| listener(name, port)).collect(),
        http: "127.0.0.1:0".to_owned(),
        rack: None,
        directories: vec![DirectoryId(Uuid::from_u128(7))],
        fenced,
        in_controlled_shutdown: false,
        version: "test".to_owned(),
        last_report: 0,
        replica_limit: None,
        features: BTreeMap::new(),
    })
}

pub(super) fn topic_id(number: u128) -> TopicId {
    TopicId(Uuid::from_u128(number))
}

fn partition(topic: u128, index: i32, replicas: &[i32], leader: Option<i32>) -> MetadataRecord {
    let brokers: Vec<BrokerId> = replicas.iter().copied().map(BrokerId).collect();
    MetadataRecord::Partition(PartitionRecord {
        leader: leader.map(BrokerId),
        leader_epoch: LeaderEpoch(3),
        partition_epoch: PartitionEpoch(4),
        elr: vec![BrokerId(2)],
        ..PartitionRecord::of(topic_id(topic), index, brokers)
    })
}

fn topic(name: &str, number: u128) -> MetadataRecord {
    MetadataRecord::Topic {
        name: name.to_owned(),
        topic_id: topic_id(number),
    }
}

/// Builds an image in which brokers 1 and 2 are active, 3 is fenced, and 4 has only an internal
/// listener. Topic `a` has two partitions, `b` has one without a leader, and `c` has one whose
/// leader clients cannot reach.
pub(super) fn image() -> MetadataImage {
    let mut image = MetadataImage::default();
    let records = [
        broker(1, false, &["CLIENT", "INTERNAL"]),
        broker(2, false, &["CLIENT", "INTERNAL"]),
        broker(3, true, &["CLIENT", "INTERNAL"]),
        broker(4, false, &["INTERNAL"]),
        topic("a", 10),
        partition(10, 0, &[1, 2, 3], Some(1)),
        partition(10, 1, &[2, 1], Some(2)),
        topic("b", 11),
        partition(11, 0, &[3, 1], None),
        topic("c", 12),
        partition(12, 0, &[4, 1], Some(4)),
    ];
    image.apply_records(5, &records);
    image
}

mod of_metadata {
    use std::cell::Cell;
    use std::collections::BTreeMap;
    use std::sync::Arc;
    use std::time::Duration;

    use kuorum_metadata::image::MetadataImage;
    use kuorum_protocol::BrokerId;
    use kuorum_protocol::error_code::ErrorCode;
    use kuorum_protocol::messages::metadata::{
        MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseTopic,
    };
    use tokio::time::Instant;
    use uuid::Uuid;

    use super::super::metadata::{Cluster, MetadataQuery, wait_for_new_leaders};
    use super::super::view::Responder;
    use super::{broker, image, partition, topic_id};
    use crate::cluster::MetadataCache;

    fn ask_without(
        lost: &[BrokerId],
        topics: Option<Vec<MetadataRequestTopic>>,
        version: i16,
    ) -> MetadataResponse {
        let request = MetadataRequest {
            topics,
            ..Default::default()
        };
        let refused = BTreeMap::from([("refused".to_owned(), ErrorCode::InvalidTopicException)]);
        let cluster = Cluster {
            id: "c1",
            listener: "CLIENT",
            who: Responder {
                lost: lost.to_vec(),
                ..Responder::default()
            },
            refused: &refused,
        };
        MetadataQuery::read(&request, version).build_response(&image(), &cluster, version)
    }

    fn ask(topics: Option<Vec<MetadataRequestTopic>>, version: i16) -> MetadataResponse {
        ask_without(&[], topics, version)
    }

    fn name(name: &str) -> MetadataRequestTopic {
        MetadataRequestTopic {
            name: Some(name.to_owned()),
            ..Default::default()
        }
    }

    fn id(number: u128) -> MetadataRequestTopic {
        MetadataRequestTopic {
            topic_id: Uuid::from_u128(number),
            name: None,
        }
    }

    fn one(topic: MetadataRequestTopic, version: i16) -> MetadataResponseTopic {
        ask(Some(vec![topic]), version).topics.remove(0)
    }

    #[test]
    fn a_topic_that_is_named_twice_is_answered_once() {
        let answer = ask(Some(vec![name("new"), name("a"), name("new")]), 12);
        let names: Vec<_> = answer.topics.iter().map(|it| it.name.as_deref()).collect();
        assert_eq!(names, [Some("new"), Some("a")]);
    }

    #[test]
    fn brokers_are_those_in_service_that_this_listener_reaches() {
        let answer = ask(Some(Vec::new()), 12);
        let ids: Vec<i32> = answer.brokers.iter().map(|broker| broker.node_id).collect();
        assert_eq!(ids, [1, 2]);
        assert!(ids.contains(&answer.controller_id));
        assert_eq!(answer.cluster_id.as_deref(), Some("c1"));
        assert!(answer.topics.is_empty());
    }

    #[test]
    fn fenced_brokers_are_listed_if_no_other_can_be() {
        let (both, internal) = (&["CLIENT", "INTERNAL"][..], &["INTERNAL"][..]);
        for (case, second, listed, controller) in [
            ("all are fenced", broker(2, true, both), &[1, 2][..], -1),
            ("one is in service", broker(2, false, both), &[2], 2),
            (
                "clients cannot reach it",
                broker(2, false, internal),
                &[1],
                -1,
            ),
        ] {
            let mut image = MetadataImage::default();
            image.apply_records(5, &[broker(1, true, both), second]);
            let cluster = Cluster {
                id: "c1",
                listener: "CLIENT",
                who: Responder::default(),
                refused: &BTreeMap::new(),
            };
            let query = MetadataQuery::read(&MetadataRequest::default(), 12);
            let answer = query.build_response(&image, &cluster, 12);
            let ids: Vec<i32> = answer.brokers.iter().map(|broker| broker.node_id).collect();
            assert_eq!(
                (&ids[..], answer.controller_id),
                (listed, controller),
                "{case}"
            );
        }
    }

    #[cfg(feature = "mutations")]
    #[test]
    #[ignore = "a mutation: `make sim-mutations` runs it"]
    #[should_panic(expected = "all are fenced")]
    fn mutation_of_the_list_of_brokers_is_caught() {
        kuorum_mutations::without(
            Some(kuorum_mutations::Mutation::MetadataListsNoBroker),
            fenced_brokers_are_listed_if_no_other_can_be,
        );
    }

    #[test]
    fn the_controller_is_a_leader_of_the_requested_topics_if_there_is_one() {
        let mut image = image();
        image.apply_records(
            6,
            &[super::topic("d", 13), partition(13, 0, &[2, 1], Some(2))],
        );
        // Each row is the requested topic, a broker that is unreachable, and the expected
        // controller id. Broker 1 responds. It leads a partition of `a`, `b` has no leader, and
        // broker 2 leads `d`.
        for (topic, lost, expected) in [
            ("a", None, 1),
            ("b", None, 1),
            ("unknown", None, 1),
            ("d", None, 2),
            ("d", Some(BrokerId(2)), 1),
        ] {
            let request = MetadataRequest {
                topics: Some(vec![MetadataRequestTopic {
                    name: Some(topic.to_owned()),
                    ..Default::default()
                }]),
                ..Default::default()
            };
            let cluster = Cluster {
                id: "c1",
                listener: "CLIENT",
                who: Responder {
                    me: Some(BrokerId(1)),
                    lost: Vec::from_iter(lost),
                    draw: 1,
                },
                refused: &BTreeMap::new(),
            };
            let response = MetadataQuery::read(&request, 12).build_response(&image, &cluster, 12);
            assert_eq!(response.controller_id, expected, "{topic} without {lost:?}");
        }
    }

    #[test]
    fn a_leader_that_just_became_unreachable_is_named_until_it_is_replaced() {
        let answer = ask_without(&[BrokerId(1)], Some(vec![name("a")]), 12);
        let ids: Vec<i32> = answer.brokers.iter().map(|broker| broker.node_id).collect();
        assert_eq!(ids, [1, 2]);
        let leaders = answer.topics[0].partitions.iter();
        let leaders: Vec<(i32, ErrorCode)> = leaders
            .map(|one| (one.leader_id, ErrorCode::from(one.error_code)))
            .collect();
        assert_eq!(leaders, [(1, ErrorCode::None), (2, ErrorCode::None)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_for_an_unreachable_leader_waits_for_an_election() {
        let metadata = Arc::new(MetadataCache::new());
        metadata.publish(Arc::new(image()), 5);
        let asks_for = |names: &[&str]| {
            let topics = names.iter().map(|one| name(one)).collect();
            let request = MetadataRequest {
                topics: Some(topics),
                ..Default::default()
            };
            MetadataQuery::read(&request, 12)
        };
        let (start, found) = (Instant::now(), Cell::new(false));
        let waited = async |query: &MetadataQuery| {
            let asked = Instant::now();
            let lost = || match found.get() {
                true => Vec::new(),
                false => vec![(BrokerId(1), start)],
            };
            wait_for_new_leaders(&metadata, query, lost).await;
            asked.elapsed().as_millis()
        };
        assert_eq!(waited(&asks_for(&["b", "c"])).await, 0, "it leads neither");

        let elected = async {
            tokio::time::advance(Duration::from_millis(90)).await;
            let mut image = image();
            image.apply_records(6, &[partition(10, 0, &[1, 2, 3], Some(2))]);
            metadata.publish(Arc::new(image), 6);
        };
        let query = asks_for(&["a"]);
        let (waited_for_word, ()) = tokio::join!(waited(&query), elected);
        assert_eq!(waited_for_word, 90);

        // The wait also ends when the leader is no longer listed as unreachable.
        metadata.publish(Arc::new(image()), 7);
        let is_found = async {
            tokio::time::advance(Duration::from_millis(40)).await;
            found.set(true);
        };
        let (waited_for_it, ()) = tokio::join!(waited(&query), is_found);
        assert!((40..=50).contains(&waited_for_it), "{waited_for_it}");
    }

    #[test]
    fn all_topics_are_asked_for_in_two_ways() {
        assert_eq!(ask(None, 1).topics.len(), 3);
        assert_eq!(ask(Some(Vec::new()), 0).topics.len(), 3);
        assert_eq!(ask(Some(Vec::new()), 1).topics.len(), 0);
    }

    #[test]
    fn errors_of_topics() {
        use ErrorCode::{
            InvalidRequest, InvalidTopicException, None, UnknownTopicId, UnknownTopicOrPartition,
        };
        let rows = [
            (name("a"), 12, None, Some("a")),
            (name("nobody"), 12, UnknownTopicOrPartition, Some("nobody")),
            (name("refused"), 12, InvalidTopicException, Some("refused")),
            (name("no/body"), 4, InvalidTopicException, Some("no/body")),
            (id(10), 12, None, Some("a")),
            (id(99), 12, UnknownTopicId, Option::None),
            (id(10), 11, InvalidRequest, Some("")),
        ];
        for (topic, version, error, name) in rows {
            let answer = one(topic.clone(), version);
            assert_eq!(
                ErrorCode::from(answer.error_code),
                error,
                "{topic:?} v{version}"
            );
            assert_eq!(answer.name.as_deref(), name, "{topic:?} v{version}");
        }
        assert_eq!(one(name("a"), 12).topic_id, topic_id(10).0);
    }

    #[test]
    fn errors_of_partitions() {
        use ErrorCode::{LeaderNotAvailable, ListenerNotFound, None};
        let rows = [
            ("a", 12, None, 1, vec![3]),
            ("b", 12, LeaderNotAvailable, -1, vec![3]),
            ("c", 12, ListenerNotFound, -1, vec![]),
            ("c", 5, LeaderNotAvailable, -1, vec![]),
        ];
        for (topic, version, error, leader, offline) in rows {
            let answer = one(name(topic), version);
            let partition = &answer.partitions[0];
            assert_eq!(
                ErrorCode::from(partition.error_code),
                error,
                "{topic} v{version}"
            );
            assert_eq!(partition.leader_id, leader, "{topic}");
            assert_eq!(partition.offline_replicas, offline, "{topic}");
            assert_eq!(partition.replica_nodes, partition.isr_nodes, "{topic}");
            assert_eq!(partition.leader_epoch, 3);
        }
    }
}

mod of_topic_partitions {
    use kuorum_protocol::error_code::ErrorCode;
    use kuorum_protocol::messages::describe_topic_partitions::{
        Cursor, DescribeTopicPartitionsRequest, TopicRequest,
    };

    use super::super::describe_topic_partitions::build_response;
    use super::image;

    /// A topic and its partitions on one page.
    type Page = (String, Vec<i32>);

    fn page(
        topics: &[&str],
        limit: i32,
        cursor: Option<(&str, i32)>,
    ) -> (Vec<Page>, Option<(String, i32)>) {
        let request = DescribeTopicPartitionsRequest {
            topics: topics
                .iter()
                .map(|name| TopicRequest {
                    name: (*name).to_owned(),
                })
                .collect(),
            response_partition_limit: limit,
            cursor: cursor.map(|(topic, index)| Cursor {
                topic_name: topic.to_owned(),
                partition_index: index,
            }),
        };
        let answer = build_response(&image(), &request, "CLIENT", |_| true);
        let topics = answer
            .topics
            .into_iter()
            .map(|topic| {
                let partitions = topic
                    .partitions
                    .iter()
                    .map(|partition| partition.partition_index);
                (topic.name.unwrap_or_default(), partitions.collect())
            })
            .collect();
        (
            topics,
            answer
                .next_cursor
                .map(|cursor| (cursor.topic_name, cursor.partition_index)),
        )
    }

    fn rows(rows: &[(&str, &[i32])]) -> Vec<Page> {
        rows.iter()
            .map(|(name, partitions)| ((*name).to_owned(), partitions.to_vec()))
            .collect()
    }

    #[test]
    fn pages_end_where_the_next_begins() {
        let all = rows(&[("a", &[0, 1]), ("b", &[0]), ("c", &[0])]);
        assert_eq!(page(&[], 2000, None), (all, None));
        assert_eq!(
            page(&[], 1, None),
            (rows(&[("a", &[0])]), Some(("a".to_owned(), 1)))
        );
        assert_eq!(
            page(&[], 1, Some(("a", 1))),
            (rows(&[("a", &[1])]), Some(("b".to_owned(), 0)))
        );
        assert_eq!(
            page(&[], 2, Some(("b", 0))),
            (rows(&[("b", &[0]), ("c", &[0])]), None)
        );
        assert_eq!(
            page(&["c", "a"], 2, None),
            (rows(&[("a", &[0, 1])]), Some(("c".to_owned(), 0)))
        );
        // A cursor outside the requested topics is refused for each of them.
        assert_eq!(page(&["c"], 2, Some(("d", 0))), (rows(&[("c", &[])]), None));
    }

    #[test]
    fn unknown_topics_and_eligible_replicas_are_reported() {
        let request = DescribeTopicPartitionsRequest {
            topics: ["nobody", "b"]
                .iter()
                .map(|name| TopicRequest {
                    name: (*name).to_owned(),
                })
                .collect(),
            ..Default::default()
        };
        let answer = build_response(&image(), &request, "CLIENT", |_| true);
        assert_eq!(
            answer.topics[0].partitions[0].eligible_leader_replicas,
            Some(vec![2])
        );
        assert_eq!(
            ErrorCode::from(answer.topics[1].error_code),
            ErrorCode::UnknownTopicOrPartition
        );
    }
}

mod of_brokers {
    use kuorum_protocol::error_code::ErrorCode;
    use kuorum_protocol::messages::describe_cluster::DescribeClusterRequest;

    use kuorum_metadata::record::MetadataRecord;
    use kuorum_protocol::{BrokerEpoch, BrokerId};

    use super::super::describe_cluster::build_response;
    use super::super::view::{self, Responder};
    use super::image;

    #[test]
    fn fenced_brokers_are_listed_on_request() {
        for (include_fenced_brokers, ids) in [(false, vec![1, 2]), (true, vec![1, 2, 3])] {
            let request = DescribeClusterRequest {
                include_fenced_brokers,
                endpoint_type: 1,
                ..Default::default()
            };
            let answer = build_response(&image(), &request, "c1", "CLIENT", &Responder::default());
            assert_eq!(
                answer
                    .brokers
                    .iter()
                    .map(|broker| broker.broker_id)
                    .collect::<Vec<_>>(),
                ids
            );
            assert_eq!(answer.controller_id, 1);
        }
        let request = DescribeClusterRequest {
            endpoint_type: 2,
            ..Default::default()
        };
        let answer = build_response(&image(), &request, "c1", "CLIENT", &Responder::default());
        assert_eq!(
            ErrorCode::from(answer.error_code),
            ErrorCode::MismatchedEndpointType
        );
    }

    /// A test case: the responding broker, the brokers that it cannot reach, the brokers that are
    /// shutting down, and the expected controller id for each of two values of the random number.
    type Row = (Option<i32>, &'static [i32], &'static [i32], [i32; 2]);

    /// Clients keep using the controller that they are given, so it must be a live broker.
    #[test]
    fn an_unfenced_broker_names_itself_as_controller_and_others_name_an_unfenced_one() {
        let leaves = |id: i32| MetadataRecord::BrokerRegistrationChange {
            broker_id: BrokerId(id),
            broker_epoch: BrokerEpoch(5),
            fenced: None,
            in_controlled_shutdown: Some(true),
            online_directories: None,
            cause: String::new(),
        };
        let rows: [Row; 9] = [
            (Some(1), &[], &[], [1, 1]),
            (Some(2), &[], &[], [2, 2]),
            (Some(2), &[1], &[], [2, 2]),
            (None, &[], &[], [1, 2]),
            (None, &[1], &[], [2, 2]),
            (Some(1), &[], &[1], [2, 2]),
            (Some(1), &[2], &[1], [1, 1]),
            // The responding broker must not name itself if it has no client listener (broker 4) or
            // is fenced (broker 3).
            (Some(4), &[], &[], [1, 2]),
            (Some(3), &[1, 2], &[], [-1, -1]),
        ];
        for (me, lost, leaving, expected) in rows {
            let mut image = image();
            let leaving: Vec<MetadataRecord> = leaving.iter().copied().map(leaves).collect();
            image.apply_records(6, &leaving);
            let nodes = view::nodes_in_service(&image, "CLIENT");
            let named = [0, 1].map(|draw| {
                let who = Responder {
                    me: me.map(BrokerId),
                    lost: lost.iter().copied().map(BrokerId).collect(),
                    draw,
                };
                view::controller_id(&nodes, &who)
            });
            assert_eq!(named, expected, "{me:?} without {lost:?}, {leaving:?}");
        }
    }

    #[test]
    fn a_replica_on_a_failed_disk_is_offline() {
        use kuorum_protocol::DirectoryId;
        use uuid::Uuid;

        let mut image = image();
        let [works, failed] = [7, 8].map(|id| DirectoryId(Uuid::from_u128(id)));
        for (directories, offline) in [
            ([DirectoryId::ZERO, works], vec![3]),
            ([works, works], vec![3]),
            ([works, failed], vec![2, 3]),
            ([DirectoryId::LOST, works], vec![1, 3]),
        ] {
            let topic_id = super::topic_id(10);
            let mut change = kuorum_metadata::record::PartitionChange::of(
                topic_id,
                0,
                kuorum_protocol::PartitionEpoch(5),
                "a test",
            );
            change.directories = Some([directories.as_slice(), &[works]].concat());
            image.apply_records(6, &[MetadataRecord::PartitionChange(change)]);
            let partition = image.partition(topic_id, 0).expect("there");
            let seen = view::partition(&image, partition, "CLIENT");
            assert_eq!(seen.offline, offline, "{directories:?}");
        }
    }

    #[test]
    fn names_of_topics() {
        for name in ["a", "A.b_c-9", &"x".repeat(249)] {
            assert!(view::is_valid_topic_name(name), "{name}");
        }
        for name in ["", ".", "..", "a b", "ä", "a/b", &"x".repeat(250)] {
            assert!(!view::is_valid_topic_name(name), "{name}");
        }
    }
}
