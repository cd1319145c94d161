//! What security costs: TLS as a share of plaintext, auditing every topic, an ACL check, and a storm
//! of logins. Fails if a limit is missed.

use std::hint::black_box;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kuorum_chaos_tests::cluster::LocalCluster;
use kuorum_metadata::acl::{
    AclBinding, Operation, PatternType, Permission, Resource, ResourceType,
};
use kuorum_metadata::image::acls::Subject;
use kuorum_metadata::image::{Authorizer, AuthorizerOptions};
use kuorum_metadata::{MetadataImage, MetadataRecord};
use kuorum_security::{Groups, Principal};

use crate::cells;
use crate::measure::{Table, median};

const CELLS: &str = "write-1k,client-tls-write-1k,secured-write-1k,read,secured-read,audit";
const MB_PER_MIB: f64 = 1.048_576;
/// The typical throughput. Trials run for a fixed time, so this rate converts `--mebibytes` into a
/// trial's duration.
const MIB_PER_SECOND: f64 = 100.0;
const ACLS: usize = 100_000;
const CONNECTIONS: usize = 1_000;
const LOGIN_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the same load on three clusters in turn: plaintext, with client TLS, and with node TLS too.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// The size limit of a topic, in MiB. Each trial lasts one second per 100 MiB of this value.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..))]
    mebibytes: u32,
    /// The number of rounds, of which the median counts.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Where the clusters keep their data.
    #[arg(long, default_value = ".bench/security")]
    folder: PathBuf,
    /// The first of the 50 consecutive ports that the benchmark uses.
    #[arg(long, default_value_t = 31_292)]
    port_base: u16,
}

#[tokio::main]
pub async fn run(arguments: &Arguments) -> Result<ExitCode> {
    kuorum_process::descriptors::raise();
    let mut table = Table::default();
    acl_check(&mut table)?;
    group_check(&mut table)?;
    let results = arguments.folder.join("security.jsonl");
    let mebibytes = f64::from(arguments.mebibytes);
    let mut rates = cells::command(CELLS, &results, arguments.port_base)?;
    rates.arg("--durability=flushed").args([
        format!("--rounds={}", arguments.rounds),
        format!("--mb={:.0}", mebibytes * MB_PER_MIB),
        format!("--seconds={}", mebibytes / MIB_PER_SECOND),
    ]);
    if !cells::run(&mut rates)? {
        table.miss("TLS as a share of plaintext, or the cost of auditing");
    }
    let cluster = LocalCluster::at(
        arguments.folder.join("node-tls"),
        arguments.port_base,
        LocalCluster::built_binaries()?,
    );
    let cluster = cluster.secure(true).for_test();
    cluster.clean()?;
    cluster.up("")?;
    login_storm(&cluster, &mut table).await?;
    Ok(table.verdict("bench-security"))
}

/// Times checks of every topic in a scattered order, so that few find their ACL in the CPU's cache.
/// A tenth of the ACLs are prefixed, and every second check is for a user without permission.
fn acl_check(table: &mut Table) -> Result<()> {
    let user = |number: usize| format!("User:service-{}", number % 1_000);
    let name = |number: usize| format!("team-{}.events-{number}.", number % 100);
    let acl = |number: usize| {
        MetadataRecord::Acl(AclBinding {
            principal: user(number),
            resource_type: ResourceType::Topic,
            pattern_type: match number % 10 {
                0 => PatternType::Prefixed,
                _ => PatternType::Literal,
            },
            resource_name: name(number),
            host: "*".to_owned(),
            operation: Operation::Write,
            permission: Permission::Allow,
        })
    };
    let image = MetadataImage::from_records(0, &(0..ACLS).map(acl).collect::<Vec<_>>());
    let options = AuthorizerOptions::default();
    let authorizer = Authorizer::new(&options, &image);
    let requests: Vec<_> = (0..ACLS)
        .map(|turn| (turn * 7_919 % ACLS, turn % 2))
        .map(|(number, other)| (user(number + other), name(number)))
        .collect();
    let is_allowed = |(user, topic): &&(String, String)| {
        authorizer.allows(
            user,
            Ipv4Addr::LOCALHOST.into(),
            Operation::Write,
            Resource::topic(topic),
        )
    };
    let mut times = Vec::new();
    for _ in 0..5 {
        let start = Instant::now();
        let allowed = black_box(&requests).iter().filter(is_allowed).count();
        times.push(start.elapsed().as_secs_f64() * 1e6 / ACLS as f64);
        ensure!(
            allowed == ACLS / 2,
            "{allowed} of {ACLS} checks passed, not half"
        );
    }
    let micros = median(&times);
    table.row(
        "one check among 100,000 ACLs",
        &format!("{micros:.2} µs"),
        "at most 4 µs",
        micros <= 4.0,
    );
    Ok(())
}

/// Times the check of a Produce for a user with 200 groups, on a topic with ACLs for ten groups.
fn group_check(table: &mut Table) -> Result<()> {
    const CHECKS: usize = 100_000;
    let names = Vec::from_iter((0..200).map(|number| format!("CN=team-{number},OU=groups")));
    let acl = |name: &String| {
        MetadataRecord::Acl(AclBinding {
            principal: Principal::group(name).to_string(),
            resource_type: ResourceType::Topic,
            pattern_type: PatternType::Literal,
            resource_name: "payments".to_owned(),
            host: "*".to_owned(),
            operation: Operation::Write,
            permission: Permission::Allow,
        })
    };
    let image = MetadataImage::from_records(0, &Vec::from_iter(names.iter().step_by(20).map(acl)));
    let options = AuthorizerOptions::default();
    let authorizer = Authorizer::new(&options, &image);
    let user = Principal::user("alice");
    let groups = Groups::from_names(names.iter().map(String::as_str));
    let is_allowed = |_: &usize| {
        let (subject, topic) = (Subject::new(&user, &groups), Resource::topic("payments"));
        let address = Ipv4Addr::LOCALHOST.into();
        authorizer.allows(black_box(subject), address, Operation::Write, topic)
    };
    let mut times = Vec::new();
    for _ in 0..5 {
        let start = Instant::now();
        ensure!(
            (0..CHECKS).filter(is_allowed).count() == CHECKS,
            "a check failed"
        );
        times.push(start.elapsed().as_secs_f64() * 1e6 / CHECKS as f64);
    }
    let micros = median(&times);
    let (what, result) = ("one check with 200 groups", format!("{micros:.2} µs"));
    table.row(what, &result, "at most 4 µs", micros <= 4.0);
    Ok(())
}

/// Opens all connections to one broker at once, and keeps them open until the last has logged in.
async fn login_storm(cluster: &LocalCluster, table: &mut Table) -> Result<()> {
    let (admin, clients) = (cluster.admin_client()?, cluster.clients()?);
    let address = clients
        .servers
        .split(',')
        .next()
        .context("there is no broker")?;
    let fenced_before = admin.events("broker_fenced").await?.len();
    let start = tokio::time::Instant::now();
    let mut logins = tokio::task::JoinSet::new();
    for _ in 0..CONNECTIONS {
        let (credentials, address) = (clients.credentials.clone(), address.to_owned());
        logins.spawn(async move {
            credentials
                .connect(&address, "storm", start + LOGIN_TIMEOUT)
                .await
        });
    }
    let connections = logins.join_all().await;
    let seconds = start.elapsed().as_secs_f64();
    let errors: Vec<_> = connections
        .iter()
        .filter_map(|it| it.as_ref().err())
        .collect();
    let outcome = match errors.first() {
        Some(error) => format!("{} failed: {error}", errors.len()),
        None => "all logged in".to_owned(),
    };
    let what = "1,000 new TLS and SCRAM connections to one broker";
    table.row(
        what,
        &format!("{seconds:.2} s"),
        &outcome,
        errors.is_empty(),
    );
    let fenced = admin.events("broker_fenced").await?.len() - fenced_before;
    table.row(
        "brokers fenced by that storm",
        &fenced.to_string(),
        "none",
        fenced == 0,
    );
    Ok(())
}
