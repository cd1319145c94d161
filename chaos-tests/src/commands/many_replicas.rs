//! Creates 10,000 partitions of three replicas under `ulimit -n 20000`, then writes, stops, kills,
//! restarts and reads, and prints the times.

use std::time::Duration;

use anyhow::Result;
use kuorum_chaos_tests::cluster::ClusterOptions;
use kuorum_chaos_tests::many_replicas::ManyReplicas;

/// Fills a local cluster with replicas, restarts it, and says what that takes.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// How many partitions, of three replicas each.
    #[arg(default_value_t = 10_000)]
    partitions: i32,
    /// How many files each process may have open.
    #[arg(long, default_value_t = 20_000)]
    open_files: u32,
    #[command(flatten)]
    place: ClusterOptions,
}

#[tokio::main]
pub async fn run(arguments: &Arguments) -> Result<()> {
    let place = &arguments.place;
    let cluster = place
        .cluster(".cluster-many", 31_092)?
        .with_open_files(arguments.open_files)
        .for_test();
    cluster.clean()?;
    cluster.up(&place.set)?;
    let story = ManyReplicas {
        partitions: arguments.partitions,
        settle: Duration::from_secs(600),
    };
    println!("{}", story.run(&cluster).await?);
    Ok(())
}
