//! Per-topic produce and consume counters.
//!
//! Counting costs only atomic additions. A topic's local replicas share one set of counters, which
//! is dropped with the last of them.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use kuorum_protocol::TopicId;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;

/// The traffic of one topic.
#[derive(Debug, Default)]
pub struct Traffic {
    pub(crate) bytes_in: Counter,
    pub(crate) bytes_out: Counter,
    pub(crate) messages_in: Counter,
    pub(crate) messages_out: Counter,
    pub(crate) failed_produces: Counter,
}

/// The traffic of the topics that have a replica here.
#[derive(Debug, Default)]
pub struct Topics(Mutex<HashMap<TopicId, Weak<Traffic>>>);

impl Traffic {
    /// Counts produced bytes and records.
    pub fn produced(&self, bytes: usize, records: u64) {
        self.bytes_in.inc_by(bytes as u64);
        self.messages_in.inc_by(records);
    }

    /// Counts bytes and records sent to a consumer.
    pub fn consumed(&self, bytes: usize, records: u64) {
        self.bytes_out.inc_by(bytes as u64);
        self.messages_out.inc_by(records);
    }
}

impl Topics {
    /// Counts a refused batch in `topic`'s failed-produce metric, if this broker has a replica of
    /// the topic.
    pub fn produce_failed(&self, topic: TopicId) {
        if let Some(traffic) = self.0.lock().get(&topic).and_then(Weak::upgrade) {
            traffic.failed_produces.inc();
        }
    }

    /// Returns a topic's traffic counters, creating them if needed. This table holds only a weak
    /// reference, so the counters live as long as one of the topic's replicas holds them.
    pub fn of(&self, topic: TopicId) -> Arc<Traffic> {
        let mut topics = self.0.lock();
        if let Some(known) = topics.get(&topic).and_then(Weak::upgrade) {
            return known;
        }
        // Before the map would have to grow, remove the topics whose counters have been dropped.
        if topics.len() == topics.capacity() {
            topics.retain(|_, traffic| traffic.strong_count() > 0);
        }
        let traffic = Arc::new(Traffic::default());
        topics.insert(topic, Arc::downgrade(&traffic));
        traffic
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn the_replicas_of_a_topic_count_together_as_long_as_one_is_here() {
        let topics = Topics::default();
        let topic = |number| TopicId(Uuid::from_u128(number));
        let (first, second) = (topics.of(topic(1)), topics.of(topic(1)));
        first.produced(100, 3);
        drop(first);
        assert_eq!(second.messages_in.get(), 3);
        assert_eq!(topics.of(topic(2)).messages_in.get(), 0);
        drop(second);
        assert_eq!(topics.of(topic(1)).messages_in.get(), 0, "it came anew");
        for number in 0..10_000 {
            drop(topics.of(topic(number)));
        }
        assert!(topics.0.lock().capacity() < 100, "what is gone makes room");
    }
}
