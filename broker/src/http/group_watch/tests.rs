//! Tests of group monitoring with real partitions: some led by this broker, and one whose leader
//! does not respond.

use std::sync::Mutex;

use axum::http::Response;
use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kuorum_admin_api::{PartitionOffset, ResetTo};
use kuorum_coordinator::{Commit, Committer, Join, Protocol};
use kuorum_protocol::{LeaderEpoch, Offset};
use kuorum_transport::http::client::{self, Body, Transport};

use super::change::{Chosen, Reset};
use super::*;
use crate::coordinators::groups::COMMIT_TIMEOUT;
use crate::testing::{TestBroker, Topic, batch_at, topic_id};

const GROUP: &str = "billing";

/// A transport that fails every request and records its URI.
#[derive(Clone, Debug, Default)]
struct FailingTransport {
    asked: Arc<Mutex<Vec<String>>>,
}

impl Transport for FailingTransport {
    fn send(
        &self,
        request: axum::http::Request<Bytes>,
    ) -> BoxFuture<'static, Result<Response<Body>, client::Error>> {
        self.asked.lock().unwrap().push(request.uri().to_string());
        async {
            Err(client::Error::Connect(
                std::io::ErrorKind::ConnectionRefused.into(),
            ))
        }
        .boxed()
    }
}

struct Fixture {
    broker: TestBroker,
    watch: Arc<GroupWatch>,
    silence: FailingTransport,
    stop: CancellationToken,
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl Fixture {
    /// `orders` is led here and has two records; `far` is led by another broker.
    async fn open() -> Self {
        let internal = Topic {
            name: "__consumer_offsets",
            ..Topic::default()
        };
        let far = Topic {
            name: "far",
            replicas: &[2],
            ..Topic::default()
        };
        let broker = TestBroker::with(&[Topic::default(), internal, far]).await;
        let services = &broker.services;
        let silence = FailingTransport::default();
        let watch = Arc::new(GroupWatch::new(
            services,
            Client::with_transport(silence.clone()),
        ));
        let stop = CancellationToken::new();
        tokio::spawn(Arc::clone(&services.coordinators).run(stop.clone()));
        tokio::spawn(Arc::clone(&watch).run(stop.clone()));
        let fixture = Self {
            broker,
            watch,
            silence,
            stop,
        };
        fixture.append_two(60_000).await;
        fixture
    }

    /// Appends two records to `orders`, whose timestamps are `age_ms` old.
    async fn append_two(&self, age_ms: i64) {
        let services = &self.broker.services;
        let now = services.clock.now();
        let orders = services
            .replicas
            .get(topic_id("orders"), 0)
            .expect("hosted");
        let end = || orders.with(|partition, _| partition.stats().high_watermark);
        let before = end();
        let mut records = BytesMut::from(&batch_at(now.wall.0 - age_ms, &["a", "b"])[..]);
        orders
            .with(|partition, fx| partition.append(&mut records, now, fx).map(drop))
            .expect("appended");
        let written = async {
            while end() == before {
                tokio::task::yield_now().await;
            }
        };
        timeout(Duration::from_secs(30), written)
            .await
            .expect("flushed");
    }

    /// Commits for a group without members, as soon as it is loaded.
    async fn commit(&self, topic: &str, offset: i64) {
        self.commit_partitions(GROUP, topic, 1, offset).await;
    }

    async fn commit_partitions(&self, group: &str, topic: &str, partitions: i32, offset: i64) {
        let nobody = Committer {
            generation: -1,
            ..Committer::default()
        };
        let commit = |partition| Commit {
            topic: topic.to_owned(),
            partition,
            offset: Offset(offset),
            leader_epoch: LeaderEpoch::UNKNOWN,
            metadata: String::new(),
            retention_ms: None,
        };
        let coordinators = &self.broker.services.coordinators;
        let committed = async {
            loop {
                let commits = (0..partitions).map(commit).collect();
                let committed = coordinators
                    .ask(group, Some(COMMIT_TIMEOUT), |shard, token, now, fx| {
                        shard.commit(group, &nobody, commits, token, now, fx);
                    })
                    .await;
                if committed != Err(ErrorCode::CoordinatorLoadInProgress) {
                    return committed;
                }
                tokio::task::yield_now().await;
            }
        };
        let committed = timeout(Duration::from_secs(30), committed).await;
        assert!(committed.expect("loaded in time").is_ok());
    }

    fn reset(&self, to: ResetTo, value: i64, dry_run: bool) -> Reset {
        let orders = Chosen {
            topic: "orders".to_owned(),
            partitions: None,
            offsets: None,
        };
        Reset {
            group: GROUP.to_owned(),
            to,
            value,
            topics: Some(vec![orders]),
            dry_run,
        }
    }

    async fn committed(&self) -> Option<i64> {
        let detail = self.watch.describe(GROUP).await.expect("it is there");
        let orders = detail.partitions.iter().find(|at| at.topic == "orders");
        orders.and_then(|at| at.committed_offset)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_arrive_with_old_timestamps_have_not_waited_since_then() {
    const TWO_HOURS_MS: i64 = 7_200_000;
    let fixture = Fixture::open().await;
    let lag_ms = async || fixture.watch.describe(GROUP).await.unwrap().group.lag_ms;
    fixture.commit("orders", 2).await;
    assert_eq!(lag_ms().await, Some(0));
    fixture.append_two(TWO_HOURS_MS).await;
    assert!(lag_ms().await.unwrap() < TWO_HOURS_MS / 2);
    fixture.commit("orders", 0).await;
    assert!(lag_ms().await.unwrap() >= 60_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_leader_is_named_and_its_partition_is_unknown() {
    let fixture = Fixture::open().await;
    fixture.commit("orders", 1).await;
    fixture.commit("far", 5).await;
    let survey = fixture.watch.survey().await.expect("in time");
    assert_eq!(survey.partitions, [0]);
    assert_eq!(survey.silent, BTreeSet::from([BrokerId(2)]));
    let group = &survey.groups[GROUP].summary;
    assert_eq!((group.lag, group.unknown_partitions), (Some(1), 1));
    assert!(group.lag_ms.is_some_and(|age| age >= 59_000), "{group:?}");
    // A second survey soon after sends no requests.
    let again = fixture.watch.survey().await.expect("in time");
    assert!(Arc::ptr_eq(&survey, &again));
    assert_eq!(fixture.silence.asked.lock().unwrap().len(), 1);

    let detail = fixture.watch.describe(GROUP).await.expect("it is there");
    assert_eq!(detail.unreachable_brokers, [2]);
    let lags: Vec<_> = detail
        .partitions
        .iter()
        .map(|at| (at.topic.as_str(), at.committed_offset, at.lag))
        .collect();
    assert_eq!(lags, [("far", Some(5), None), ("orders", Some(1), Some(1))]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_reset_only_if_it_has_no_members() {
    let fixture = Fixture::open().await;
    fixture.commit("orders", 1).await;
    let watch = &fixture.watch;
    let planned = watch
        .reset(&fixture.reset(ResetTo::Earliest, 0, true))
        .await;
    let planned = planned.expect("it can be done");
    assert_eq!((planned[0].new_offset, planned[0].lag), (Some(0), Some(2)));
    assert_eq!(fixture.committed().await, Some(1), "it was only shown");
    let now = fixture.broker.services.clock.now().wall;
    for (to, value, expected) in [
        (ResetTo::Earliest, 0, 0),
        (ResetTo::Shift, 1, 1),
        (ResetTo::Latest, 0, 2),
        (ResetTo::Timestamp, now.0 - 3_600_000, 0),
        (ResetTo::Timestamp, now.0, 2),
        (ResetTo::Offset, 1, 1),
    ] {
        let done = watch.reset(&fixture.reset(to, value, false)).await;
        assert!(done.is_ok(), "{to:?}: {done:?}");
        assert_eq!(fixture.committed().await, Some(expected), "{to:?} {value}");
    }
    for (offset, is_done, expected) in [(0, true, 0), (3, false, 0), (1, true, 1)] {
        let mut exact = fixture.reset(ResetTo::Exact, 0, false);
        exact.topics.as_mut().expect("some")[0].offsets = Some(vec![PartitionOffset {
            partition: 0,
            offset,
        }]);
        assert_eq!(watch.reset(&exact).await.is_ok(), is_done, "{offset}");
        assert_eq!(fixture.committed().await, Some(expected), "{offset}");
    }
    let mut unknown = fixture.reset(ResetTo::Latest, 0, false);
    unknown.topics.as_mut().expect("some")[0].partitions = Some(vec![7]);
    let refusal = watch.reset(&unknown).await.expect_err("there is none");
    assert_eq!(refusal.code, ErrorCode::UnknownTopicOrPartition.code());

    let join = Join {
        client_id: "reader".to_owned(),
        client_host: "/10.0.0.1".to_owned(),
        session_timeout: Duration::from_secs(10),
        rebalance_timeout: Duration::from_secs(10),
        protocol_type: "consumer".to_owned(),
        protocols: vec![Protocol {
            name: "range".to_owned(),
            metadata: Bytes::new(),
        }],
        unique: "5f0c".to_owned(),
        ..Join::default()
    };
    let services = &fixture.broker.services;
    let joined = services
        .coordinators
        .ask(GROUP, None, |shard, token, now, fx| {
            shard.join(GROUP, join, token, now, fx);
        });
    assert!(joined.await.is_ok());
    let reset = watch
        .reset(&fixture.reset(ResetTo::Earliest, 0, false))
        .await;
    let deleted = watch.delete(GROUP).await;
    for refusal in [reset.map(drop), deleted] {
        let refusal = refusal.expect_err("somebody is in it");
        assert_eq!(refusal.code, ErrorCode::NonEmptyGroup.code());
        assert!(
            refusal.message.contains("reader on 10.0.0.1 (reader-5f0c)"),
            "{refusal}"
        );
        assert!(refusal.message.ends_with("up to 10 s"), "{refusal}");
    }
    assert_eq!(fixture.committed().await, Some(1), "nothing was changed");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_group_gets_a_lag_however_many_partitions_come_before_it() {
    let fixture = Fixture::open().await;
    for number in 0..21 {
        let group = format!("a{number}");
        fixture.commit_partitions(&group, "far", 1_000, 0).await;
    }
    fixture.commit("orders", 1).await;
    let survey = fixture.watch.take_survey().await;
    assert_eq!(survey.groups["a20"].partitions.len(), 1_000);
    assert_eq!(survey.groups[GROUP].summary.lag, Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn answers_keep_their_order_across_requests_and_duplicates() {
    let fixture = Fixture::open().await;
    let numbers = (0..25_000).chain([0, 24_999]);
    let queries: Vec<_> = numbers
        .map(|number| OffsetsQuery {
            next: Some(Offset(if number % 7 == 0 { -number } else { number })),
            ..OffsetsQuery::new("orders", 0)
        })
        .collect();
    let answers = fixture.watch.leaders.ask(&queries).await;
    for (offsets_query, place) in queries.iter().zip(answers.places) {
        let expected = 2 - offsets_query.next.unwrap().0.clamp(0, 2);
        assert_eq!(place.unwrap().unread.unwrap().records, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_group_is_gone() {
    let fixture = Fixture::open().await;
    fixture.commit("orders", 1).await;
    let listed = async || {
        let survey = fixture.watch.survey().await.expect("in time");
        survey.groups.contains_key(GROUP)
    };
    assert!(listed().await);
    assert_eq!(fixture.watch.delete(GROUP).await, Ok(()));
    assert!(!listed().await, "an old list was shown");
    for gone in [
        fixture.watch.delete(GROUP).await,
        fixture.watch.describe(GROUP).await.map(drop),
    ] {
        let refusal = gone.expect_err("it is gone");
        assert_eq!(refusal.code, ErrorCode::GroupIdNotFound.code());
    }
}
