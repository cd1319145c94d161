//! Brokers whose listeners are at their connection limit.

use std::collections::BTreeSet;

use kuorum_admin_api::HealthReason;
use kuorum_metadata::MetadataImage;
use kuorum_metadata::rpc::internal::{ListenerReport, PATH_LISTENERS};
use kuorum_protocol::BrokerId;

use super::{BrokerClient, QueryResult};

impl BrokerClient {
    /// Returns a health problem if any broker's listener has reached its connection limit. At most
    /// `sample` such listeners are listed as examples.
    pub async fn full_listeners(
        &self,
        image: &MetadataImage,
        sample: usize,
    ) -> Option<HealthReason> {
        let brokers = image.brokers().filter(|broker| !broker.fenced);
        let request = |http: &str| self.client.get(http, PATH_LISTENERS);
        reason(&self.send_to_each(brokers, request).await, sample)
    }
}

fn reason(
    results: &[(BrokerId, QueryResult<Vec<ListenerReport>>)],
    sample: usize,
) -> Option<HealthReason> {
    let (mut full, mut advice) = (Vec::new(), BTreeSet::new());
    for (broker, result) in results {
        let QueryResult::Found(listeners) = result else {
            continue;
        };
        for listener in listeners.iter().filter(|it| it.connections >= it.limit) {
            let (name, limit) = (&listener.name, listener.limit);
            full.push(format!("broker-{broker} {name} ({limit} connections)"));
            advice.insert(listener.advice.as_str());
        }
    }
    (!full.is_empty()).then(|| HealthReason {
        code: "CONNECTION_LIMIT_REACHED".to_owned(),
        count: full.len(),
        sample: full.into_iter().take(sample).collect(),
        cause: "a listener has reached its connection limit, so new clients hang".to_owned(),
        cure: format!(
            "close idle clients, or {}",
            Vec::from_iter(advice).join("; ")
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_listener_is_named_with_its_limit_and_what_raises_it() {
        let results = |connections| {
            let listener = ListenerReport {
                name: "CLIENT".to_owned(),
                connections,
                limit: 500,
                advice: "raise max.connections".to_owned(),
            };
            // An older broker lacks the route that reports listeners, and answers 404.
            [
                (BrokerId(1), QueryResult::NotFound),
                (BrokerId(2), QueryResult::Found(vec![listener])),
            ]
        };
        assert_eq!(reason(&results(499), 10), None);
        let reason = reason(&results(500), 10).expect("a reason");
        assert_eq!(reason.sample, ["broker-2 CLIENT (500 connections)"]);
        assert!(reason.cure.ends_with("raise max.connections"), "{reason:?}");
    }
}
