//! Asks the leaders which of their partitions have a silent transaction or a timestamp in the wrong
//! unit. The leaders select them, so the responses stay small however many partitions there are.
//!
//! Invariant: a leader is either examined in all of its partitions, or named as unreachable.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use kuorum_metadata::MetadataImage;
use kuorum_metadata::rpc::internal::{PartitionsQuery, SilentTransaction};
use kuorum_protocol::{BrokerId, PartitionIndex, Timestamp, TopicId};

use super::{BrokerClient, QueryResult, is_current};

/// What the leaders have found in their partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exceptions {
    /// The partitions whose latest timestamp appears not to be in milliseconds.
    pub wrong_units: Vec<(TopicId, PartitionIndex, Timestamp)>,
    /// The open transactions without recent writes.
    pub silent: Vec<(TopicId, PartitionIndex, SilentTransaction)>,
    /// The brokers that did not respond.
    pub unreachable: BTreeSet<BrokerId>,
}

impl BrokerClient {
    /// Fetches the exceptions of all unfenced brokers.
    pub async fn exceptions(&self, image: &MetadataImage) -> Exceptions {
        let unfenced = image.brokers().filter(|broker| !broker.fenced);
        let brokers = unfenced.map(|broker| broker.id).collect();
        self.exceptions_of(image, brokers).await
    }

    pub(super) async fn exceptions_of(
        &self,
        image: &MetadataImage,
        brokers: BTreeSet<BrokerId>,
    ) -> Exceptions {
        let brokers = image
            .brokers()
            .filter(|broker| brokers.contains(&broker.id));
        let requests = brokers.map(|broker| async move {
            let query = PartitionsQuery {
                exceptions: true,
                ..PartitionsQuery::default()
            };
            (broker.id, self.fetch_reports(broker, query).await)
        });
        let mut found = Exceptions::default();
        for (broker, result) in join_all(requests).await {
            if matches!(result, QueryResult::Failed) {
                found.unreachable.insert(broker);
            }
            // Older brokers also report their ordinary partitions.
            for report in result.found().unwrap_or_default() {
                let topic_id = image.topic(&report.topic).map(|topic| topic.id);
                let Some(topic_id) = topic_id.filter(|id| is_current(image, *id, &report)) else {
                    continue;
                };
                let index = report.partition;
                let odd = report
                    .latest_timestamp
                    .filter(|time| time.wrong_unit().is_some());
                found
                    .wrong_units
                    .extend(odd.map(|time| (topic_id, index, time)));
                let silent = report.silent_transactions.into_iter();
                found
                    .silent
                    .extend(silent.map(|open| (topic_id, index, open)));
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use axum::extract::Query;
    use axum::http::{Request, Response};
    use bytes::Bytes;
    use futures_util::future::BoxFuture;
    use futures_util::{FutureExt, StreamExt, stream};
    use kuorum_metadata::MetadataRecord;
    use kuorum_metadata::record::{PartitionRecord, RegisterBroker};
    use kuorum_protocol::{BrokerEpoch, IncarnationId};
    use kuorum_transport::Clock;
    use kuorum_transport::http::client::{Body, Client, Error, Transport};
    use serde_json::json;
    use uuid::Uuid;

    use super::super::{MAX_RESPONSE_BYTES, REPORTS_PER_PAGE};
    use super::*;

    const TOPIC: TopicId = TopicId(Uuid::from_u128(9));
    const SECONDS: Timestamp = Timestamp(1_800_000_000);

    #[derive(Clone, Copy, Debug)]
    enum Kind {
        Current,
        /// Of the previous release, which ignores everything in the query but the topic.
        Previous,
        Unreachable,
    }

    /// A mock leader of topic `t`. Its last partition has both kinds of exception.
    #[derive(Clone, Copy, Debug)]
    struct Leader {
        kind: Kind,
        partitions: i32,
    }

    impl Transport for Leader {
        fn send(
            &self,
            request: Request<Bytes>,
        ) -> BoxFuture<'static, Result<Response<Body>, Error>> {
            let query = match self.kind {
                Kind::Current => Query::try_from_uri(request.uri()).unwrap().0,
                Kind::Previous => PartitionsQuery::default(),
                Kind::Unreachable => return std::future::pending().boxed(),
            };
            let last = self.partitions - 1;
            let selected = (0..=last).filter(|index| {
                query.selects("t", *index) && (!query.exceptions || *index == last)
            });
            // The reports of 20,001 partitions exceed the limit for an ordinary response.
            let padding = "x".repeat(MAX_RESPONSE_BYTES / 20_000);
            let reports = selected.take(query.limit.unwrap_or(usize::MAX)).map(|index| {
                let mut report = json!({ "topic": "t", "partition": index, "leader_epoch": 0, "padding": padding });
                if index == last {
                    report["latest_timestamp"] = json!(SECONDS);
                    report["silent_transactions"] = json!([{ "producer_id": 4, "producer_epoch": 0, "start_offset": 7, "idle_ms": 60_000 }]);
                }
                report
            });
            let body = Bytes::from(serde_json::to_vec(&Vec::from_iter(reports)).unwrap());
            std::future::ready(Ok(Response::new(stream::iter([Ok(body)]).boxed()))).boxed()
        }
    }

    fn cluster(kind: Kind, partitions: i32) -> (BrokerClient, MetadataImage) {
        let broker = MetadataRecord::RegisterBroker(RegisterBroker {
            broker_id: BrokerId(1),
            incarnation_id: IncarnationId(Uuid::from_u128(1)),
            broker_epoch: Some(BrokerEpoch(1)),
            listeners: Vec::new(),
            http: "127.0.0.1:1".to_owned(),
            rack: None,
            directories: Vec::new(),
            fenced: false,
            in_controlled_shutdown: false,
            version: String::new(),
            last_report: 0,
            replica_limit: None,
            features: BTreeMap::new(),
        });
        let topic = MetadataRecord::Topic {
            name: "t".to_owned(),
            topic_id: TOPIC,
        };
        let mut records = vec![broker, topic];
        let partition = |index| PartitionRecord::of(TOPIC, index, vec![BrokerId(1)]);
        records.extend(
            (0..partitions)
                .map(partition)
                .map(MetadataRecord::Partition),
        );
        let client = Client::with_transport(Leader { kind, partitions });
        (
            BrokerClient::new(client, Clock::seeded(0)),
            MetadataImage::from_records(0, &records),
        )
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_of_many_partitions_is_examined_and_remembered() {
        for kind in [Kind::Current, Kind::Previous] {
            for partitions in [REPORTS_PER_PAGE as i32, 20_001] {
                let (client, image) = cluster(kind, partitions);
                let last = partitions - 1;
                let found = client.exceptions(&image).await;
                assert_eq!(found.wrong_units, [(TOPIC, last, SECONDS)], "{kind:?}");
                let hanging = client.hanging(&image, &found).await;
                let places = hanging
                    .items
                    .iter()
                    .map(|item| (item.partition, item.start_offset));
                assert_eq!(Vec::from_iter(places), [(last, 7)], "{kind:?}");
                assert!(hanging.unreachable.is_empty(), "{kind:?}");
                client.refresh_reports(&image).await;
                assert!(
                    (0..=last).all(|index| client.last_known(TOPIC, index).is_some()),
                    "{kind:?}"
                );
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_does_not_answer_is_named() {
        let (answering, image) = cluster(Kind::Current, 1);
        let (silent, _) = cluster(Kind::Unreachable, 1);
        // The leader fails to answer either the first request, or only the one that confirms it.
        for first in [&silent, &answering] {
            let hanging = silent
                .hanging(&image, &first.exceptions(&image).await)
                .await;
            assert_eq!(
                (hanging.items, hanging.unreachable),
                (vec![], [BrokerId(1)].into())
            );
        }
    }
}
