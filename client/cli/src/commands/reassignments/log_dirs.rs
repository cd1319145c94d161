//! Checks the log directories that a plan file names.
//!
//! Invariant: the admin API cannot choose a replica's directory, so a plan runs only if each
//! replica will be in the named directory anyway.

use std::collections::BTreeMap;
use std::path::Path;

use kuorum_admin_api::Quorum;
use kuorum_protocol::messages::describe_log_dirs::{DescribeLogDirsRequest, DescribeLogDirsResult};

use super::plan::Placement;
use crate::Global;
use crate::admin::Admin;
use crate::failure::Failure;
use crate::kafka_admin::{self, KafkaAdmin};

const ADVICE: &str = "Write \"any\" or pass --ignore-log-dirs";

/// Fails unless every replica is already in its directory, or its broker has no other directory.
pub(super) async fn check(
    placements: &[Placement],
    admin: &Admin,
    global: &Global,
) -> Result<(), Failure> {
    let mut by_broker = BTreeMap::<i32, Vec<&Placement>>::new();
    for placement in placements {
        by_broker
            .entry(placement.broker)
            .or_default()
            .push(placement);
    }
    for (broker, placements) in by_broker {
        let directories = describe(broker, admin, global).await.map_err(|failure| {
            let cause = failure.message;
            let message = format!("cannot check log_dirs on broker {broker}: {cause}. {ADVICE}");
            Failure { message, ..failure }
        })?;
        let mut placements = placements.into_iter();
        if let Some(unmet) = placements.find(|placement| !is_met(placement, &directories)) {
            let paths = Vec::from_iter(directories.iter().map(|directory| &*directory.log_dir));
            return Err(Failure::usage(format!(
                "log_dirs of {}-{} names {} on broker {broker}, which has {}. This command does \
                 not choose directories, and a replica cannot move within its broker. {ADVICE}; \
                 kafka-reassign-partitions can choose a new replica's directory",
                unmet.topic,
                unmet.partition,
                unmet.directory,
                paths.join(" and ")
            )));
        }
    }
    Ok(())
}

async fn describe(
    broker: i32,
    admin: &Admin,
    global: &Global,
) -> Result<Vec<DescribeLogDirsResult>, Failure> {
    let servers = global.bootstrap()?;
    let kafka = KafkaAdmin::new(servers, global)?;
    // The bootstrap servers are set apart from `--admin`, so they may belong to another cluster.
    if admin.get::<Quorum>("/quorum").await?.cluster_id != kafka.cluster_id().await? {
        let message = format!("{servers} belongs to another cluster; set KUORUM_BOOTSTRAP");
        return Err(Failure::usage(message));
    }
    let request = DescribeLogDirsRequest { topics: None };
    let response = kafka.ask_broker(broker, &request).await?;
    kafka_admin::check("DescribeLogDirs".to_owned(), response.error_code, None)?;
    Ok(response.results)
}

fn is_met(placement: &Placement, directories: &[DescribeLogDirsResult]) -> bool {
    let is_named = |directory: &&DescribeLogDirsResult| {
        Path::new(&directory.log_dir) == Path::new(&placement.directory)
    };
    let Some(named) = directories.iter().find(is_named) else {
        return false;
    };
    let topics = named.topics.iter();
    let mut partitions = topics
        .filter(|topic| topic.name == placement.topic)
        .flat_map(|topic| &topic.partitions);
    directories.len() == 1
        || partitions.any(|partition| partition.partition_index == placement.partition)
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::messages::describe_log_dirs::{
        DescribeLogDirsPartition, DescribeLogDirsTopic,
    };

    use super::*;

    fn directory(path: &str, topic: &str, partition_index: i32) -> DescribeLogDirsResult {
        let partition = DescribeLogDirsPartition {
            partition_index,
            ..DescribeLogDirsPartition::default()
        };
        DescribeLogDirsResult {
            log_dir: path.to_owned(),
            topics: vec![DescribeLogDirsTopic {
                name: topic.to_owned(),
                partitions: vec![partition],
            }],
            ..DescribeLogDirsResult::default()
        }
    }

    #[test]
    fn a_directory_is_accepted_only_if_the_replica_will_be_there() {
        let one = [directory("/a", "other", 0)];
        let two = [directory("/a", "t", 0), directory("/b", "t", 1)];
        let without_replica = [directory("/a", "other", 0), directory("/b", "t", 1)];
        for (named, directories, expected) in [
            ("/a", &one[..], true),
            ("/a/", &one, true),
            ("/b", &one, false),
            ("/a", &two, true),
            ("/b", &two, false),
            ("/a", &without_replica, false),
            ("/a", &[], false),
        ] {
            let placement = Placement {
                topic: "t".to_owned(),
                partition: 0,
                broker: 1,
                directory: named.to_owned(),
            };
            let found = is_met(&placement, directories);
            assert_eq!(found, expected, "{named} among {directories:?}");
        }
    }
}
