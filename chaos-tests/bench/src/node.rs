//! How long writes stop when a leader dies together with the active controller, and when a broker
//! freezes. Fails if a target is missed.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use crate::measure::Table;
use anyhow::{Context, Result};
use kuorum_chaos_tests::admin::Admin;
use kuorum_chaos_tests::cluster::{ClusterOptions, Process};
use kuorum_client::{Producer, ProducerConfig, ProducerRecord};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Measures from a fault to the next acknowledgement, with default timeouts.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// How often each fault happens.
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    #[command(flatten)]
    place: ClusterOptions,
}

#[tokio::main]
pub async fn run(arguments: &Arguments) -> Result<ExitCode> {
    let Arguments { rounds, ref place } = *arguments;
    let cluster = place.cluster(".cluster-node", 31_092)?.for_test();
    cluster.clean()?;
    cluster.up(&place.set)?;
    let admin = Admin::new(cluster.admin()?)?;
    let mut table = Table::default();
    for (what, kills, limit) in [
        ("a leader frozen", false, 3.0),
        ("a leader killed with the active controller", true, 1.0),
    ] {
        let mut seconds = Vec::new();
        for round in 0..rounds {
            // Each broker leads one partition of a new topic.
            let topic = format!("fault-{kills}-{round}");
            admin.create_topic(&topic, 3, &[]).await?;
            let node = admin.active_controller().await?;
            let partitions = admin.partitions(&topic).await?;
            let led = partitions.iter().position(|it| it.leader == Some(node));
            let led = led.context("the node leads nothing")? as i32;
            let producer = Producer::new(ProducerConfig::new(&cluster.bootstrap()?)?)?;
            let write = async || -> Result<f64> {
                let began = Instant::now();
                let record = ProducerRecord::new(&*topic, vec![b'x'; 100]).with_partition(led);
                producer.send(record).await?.await?;
                Ok(began.elapsed().as_secs_f64())
            };
            write().await?;
            let (broker, controller) = (Process::Broker(node), Process::Controller(node));
            if kills {
                let doomed = [
                    cluster.ready_to_kill(controller)?,
                    cluster.ready_to_kill(broker)?,
                ];
                let began = Instant::now();
                doomed.into_iter().try_for_each(|process| process.kill())?;
                seconds.push(began.elapsed().as_secs_f64() + write().await?);
                cluster.start(controller)?;
                cluster.start(broker)?;
            } else {
                cluster.pause(broker)?;
                seconds.push(write().await?);
                cluster.resume(broker)?;
            }
            admin.wait_until_whole(&topic, TIMEOUT).await?;
        }
        seconds.sort_by(f64::total_cmp);
        let [least, median, most] = [0, seconds.len() / 2, seconds.len() - 1].map(|at| seconds[at]);
        let found = format!("{median:.2} s ({least:.2} to {most:.2})");
        table.row(
            what,
            &found,
            &format!("median at most {limit} s"),
            median <= limit,
        );
    }
    Ok(table.verdict("bench-node"))
}
