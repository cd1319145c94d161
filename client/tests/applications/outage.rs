//! More than two minutes without a leader, in real time.

use std::time::Duration;

use kuorum_client::{Producer, ProducerRecord};
use tokio::task::JoinSet;

use crate::cluster::Cluster;
use crate::support::Result;

#[ignore = "takes three minutes; two_brokers/outages.rs does the same with a paused clock"]
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn two_minutes_without_a_leader() -> Result {
    let cluster = Cluster::up(23_700);
    let brokers = cluster.brokers();
    let mut writers = Vec::new();
    for (topic, settings) in [
        ("patient", &[("delivery.timeout.ms", "600000")][..]),
        ("default", &[]),
    ] {
        brokers.create(topic, 1).await?;
        let producer = Producer::new(brokers.producer_config(settings)?)?;
        writers.push((topic, producer, JoinSet::new()));
    }
    let write = async {
        for (topic, producer, _) in &writers {
            let delivery = producer.send(ProducerRecord::new(*topic, "before")).await;
            delivery.unwrap().await.unwrap();
        }
    };
    cluster.lose_all_in_sync(write).await;
    for number in 0..14 {
        for (topic, producer, outcomes) in &mut writers {
            // Each record fills a batch, and so has its own delivery deadline.
            let record = ProducerRecord::new(*topic, format!("{number:10000}"));
            let delivery = producer.send(record).await?;
            outcomes.spawn(async move { (number, delivery.await) });
        }
        tokio::time::sleep(Duration::from_secs(10)).await;
    }
    cluster.run("start broker 1");
    cluster.run("start broker 2");

    for (topic, _producer, outcomes) in writers {
        let (mut failed, mut expected) = (0, vec!["before".to_owned()]);
        for (number, outcome) in outcomes.join_all().await {
            if let Err(error) = outcome {
                println!("{topic} {number}: {error}");
                assert_eq!(number, failed, "the oldest fail first");
                assert!(error.to_string().contains("no leader for default-0 since "));
                failed += 1;
            }
        }
        println!("{topic}: {failed} of 14 failed");
        assert!(topic == "patient" || (2..14).contains(&failed));
        expected.extend((failed..14).map(|number| number.to_string()));
        assert_eq!(brokers.read(topic).await?, expected);
    }
    Ok(())
}
