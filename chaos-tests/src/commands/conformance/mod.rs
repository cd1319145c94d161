//! Tests the Rust client against the Kuorum or Kafka cluster that `KUORUM_BOOTSTRAP` names. `RF` is
//! the replication factor (3), and `CLIENT_SECURITY` a JSON object of security settings. Each test
//! has its own topic and group, and all run at once.

mod fixture;
mod groups;
mod reader;
mod records;

use std::pin::Pin;
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};

use self::fixture::{Fixture, Settings, TIMEOUT};

type Test = fn(Fixture) -> Pin<Box<dyn Future<Output = Result<()>> + Send>>;

macro_rules! tests {
    ($module:ident: $($test:ident),+ $(,)?) => {
        &[$((stringify!($test), |fixture| Box::pin($module::$test(fixture)))),+]
    };
}

const RECORDS: &[(&str, Test)] = tests!(records:
    records_come_back_whole_in_every_codec,
    seek_pause_times_and_lag,
    read_committed_hides_open_and_aborted_transactions,
    bad_input_is_a_typed_error,
);

const GROUPS: &[(&str, Test)] = tests!(groups:
    partitions_change_hands_without_repeats,
    a_static_member_restarts_without_a_rebalance,
    a_member_that_does_not_poll_loses_its_partitions,
    offsets_count_with_their_transaction,
    ordered_processors_keep_key_order_through_a_rebalance,
);

const KIP_848: &[(&str, Test)] = tests!(groups: refusals_name_the_setting);

const QUICK: (&str, &str) = ("heartbeat.interval.ms", "200");
const STICKY: (&str, &str) = ("partition.assignment.strategy", "cooperative-sticky");
const CONSUMER: Settings = &[("group.protocol", "consumer")];

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Runs only the tests whose names contain this.
    filter: Option<String>,
    /// Acts as a reader of the client matrix instead.
    #[arg(long)]
    reader: bool,
}

#[tokio::main]
pub async fn run(arguments: &Arguments) -> Result<ExitCode> {
    let bootstrap = std::env::var("KUORUM_BOOTSTRAP").context("KUORUM_BOOTSTRAP")?;
    let replicas = std::env::var("RF")
        .map_or(Ok(3), |text| text.parse())
        .context("RF")?;
    let chosen = arguments.filter.clone().unwrap_or_default();
    if arguments.reader {
        return reader::run(&bootstrap).await.map(|()| ExitCode::SUCCESS);
    }
    let suites: [(&str, Settings, _); 5] = [
        ("no group", &[], RECORDS),
        ("range", &[QUICK], GROUPS),
        ("cooperative-sticky", &[QUICK, STICKY], GROUPS),
        ("KIP-848", CONSUMER, GROUPS),
        ("KIP-848", CONSUMER, KIP_848),
    ];
    let mut running = Vec::new();
    for (suite, settings, tests) in suites {
        for (name, test) in tests {
            let name = format!("{suite}: {}", name.replace('_', " "));
            if name.contains(&chosen) {
                let fixture = Fixture::new(&bootstrap, replicas, settings).await?;
                let test = tokio::time::timeout(TIMEOUT * 2, test(fixture));
                running.push((name, tokio::spawn(test)));
            }
        }
    }
    ensure!(!running.is_empty(), "no test has {chosen:?} in its name");
    let (all, mut failed) = (running.len(), 0);
    for (name, task) in running {
        match async { task.await?? }.await {
            Ok(()) => println!("  ok    {name}"),
            Err(error) => {
                failed += 1;
                println!("  FAIL  {name}: {error:#}");
            }
        }
    }
    println!("{} passed, {failed} failed", all - failed);
    Ok(ExitCode::from(u8::from(failed > 0)))
}
