//! `kuorum archive`: the state of the archive and its restore points.

mod direct;
mod lost;

use std::time::Duration;

use clap::Subcommand;
use kuorum_admin_api::{
    ArchiveJob, ArchiveSourceState, ArchiveStatus, ArchiveVerified, RestorePoint, VerifyArchive,
};
use reqwest::Method;

use self::direct::Location;
use super::balancer::size;
use super::status::print_health;
use crate::Global;
use crate::admin::Admin;
use crate::failure::Failure;
use crate::output::{Output, counted, json, note, or_dash, print_line, table};
use crate::time;

const POINTS: &str = "/archive/points";
const VERIFY: &str = "/archive/verify";
const COPY: &str = "/archive/copy";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const POLLS_PER_NOTE: u64 = 20;
const REFILL_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The command stops waiting after this many polls in a row find the archive unhealthy and show no
/// progress.
const MAX_FAILING_POLLS: u32 = 30;

#[derive(Debug, Subcommand)]
pub(crate) enum Archive {
    /// Show the store, its size, the newest restore point, the last verification, and what fails
    Status,
    /// List the restore points, oldest first
    Points(Location),
    /// Write a restore point now
    CreatePoint,
    /// Read every object of a restore point, and check its checksums and offsets
    Verify {
        /// The restore point; by default the newest
        #[arg(long, value_name = "ID")]
        point: Option<String>,
        #[command(flatten)]
        location: Location,
    },
    /// Finish restores: bring older records back to the replicas, and copy inherited objects
    CopyInherited,
    /// Bring back the partitions whose replicas have all lost their logs, as of a restore point
    RestoreLost(lost::RestoreLost),
}

impl Archive {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        let admin = || Admin::new(global);
        match self {
            Self::Status => {
                let status: ArchiveStatus = admin()?.get("/archive").await?;
                match global.output == Output::Json {
                    true => json(&status)?,
                    false => print_status(&status)?,
                }
                match status.health.healthy {
                    true => Ok(()),
                    false => Err(Failure::partial("the archive is not healthy")),
                }
            }
            Self::Points(location) => {
                let points: Vec<RestorePoint> = match location.open()? {
                    Some(store) => direct::points(&store).await?,
                    None => admin()?.list(POINTS).await?,
                };
                if global.output == Output::Json {
                    return json(&points);
                }
                let row = |point: RestorePoint| {
                    let origin = if point.inherited { ", inherited" } else { "" };
                    vec![
                        point.id,
                        time::rfc3339(point.taken_at_ms),
                        point.reason + origin,
                    ]
                };
                table(
                    &["POINT", "TAKEN AT", "REASON"],
                    points.into_iter().map(row),
                )
            }
            Self::CreatePoint => {
                let point: RestorePoint = admin()?.post(POINTS).await?;
                match global.output == Output::Json {
                    true => json(&point),
                    false => print_line(&format!("wrote restore point {}", point.id)),
                }
            }
            Self::Verify { point, location } => {
                let job = match location.open()? {
                    Some(store) => direct::verify(&store, point.as_deref()).await?,
                    None => verify(&admin()?, &VerifyArchive { point, topic: None }).await?,
                };
                let done = format!("restore point {} is intact", or_dash(job.point.as_ref()));
                report(global, &job, &done)
            }
            Self::CopyInherited => {
                let admin = admin()?;
                let job = wait(&admin, COPY, admin.post(COPY).await?).await?;
                if job.problem_count == 0 {
                    await_refills(&admin).await?;
                }
                report(
                    global,
                    &job,
                    "the restores are finished; copied within the archive",
                )
            }
            Self::RestoreLost(command) => command.run(global).await,
        }
    }
}

async fn verify(admin: &Admin, request: &VerifyArchive) -> Result<ArchiveJob, Failure> {
    let job = admin.send(Method::POST, VERIFY, request).await?;
    wait(admin, VERIFY, job).await
}

/// Takes a restore point, and fails unless the point's copy of `topic` is intact.
pub(crate) async fn verify_topic(global: &Global, topic: &str) -> Result<(), Failure> {
    let admin = Admin::new(global)?;
    let point: RestorePoint = admin.post(POINTS).await?;
    let request = VerifyArchive {
        point: Some(point.id),
        topic: Some(topic.to_owned()),
    };
    match verify(&admin, &request).await?.problems.first() {
        None => Ok(()),
        Some(problem) => Err(Failure::refused(format!(
            "{problem}\nNothing was changed. What the replicas have is uploaded again, so try \
             again in a minute"
        ))),
    }
}

/// Waits until the replicas of restored topics have downloaded their older records from the
/// archive. Fails if the archive stays unhealthy for more than `MAX_FAILING_POLLS` polls without
/// progress.
async fn await_refills(admin: &Admin) -> Result<(), Failure> {
    let (mut shown, mut failing_polls) = (0, 0);
    loop {
        let status: ArchiveStatus = admin.get("/archive").await?;
        let left = status.refilling_partitions;
        if left == 0 {
            return Ok(());
        }
        if left != shown {
            note(&format!(
                "{} still refilling",
                counted(left, "partition", "partitions")
            ));
            (shown, failing_polls) = (left, 0);
        }
        failing_polls = if status.health.healthy {
            0
        } else {
            failing_polls + 1
        };
        if failing_polls > MAX_FAILING_POLLS {
            return Err(Failure::partial(
                "the refill has not finished, and goes on in the cluster: see `kuorum archive \
                 status`",
            ));
        }
        tokio::time::sleep(REFILL_POLL_INTERVAL).await;
    }
}

fn print_status(status: &ArchiveStatus) -> Result<(), Failure> {
    let field = |name: &str, value: String| print_line(&format!("{name:<14}{value}"));
    if let Some(url) = &status.url {
        field("url", url.clone())?;
        field("prefix", or_dash(status.prefix.as_ref()))?;
        let newest = status.newest_point.as_ref().zip(status.newest_point_age_ms);
        let newest = newest.map(|(id, age)| format!("{id}, {} old", time::span(age)));
        field("newest point", or_dash(newest))?;
        field("interval", time::span(status.interval_ms))?;
        field("retention", time::span(status.retention_ms))?;
        let total = status.size.as_ref().map(|total| {
            let objects = counted(total.objects, "object", "objects");
            format!(
                "{} in {objects}, as of {}",
                size(total.bytes),
                time::rfc3339(total.at_ms)
            )
        });
        field(
            "total size",
            total.unwrap_or_else(|| "not measured yet".to_owned()),
        )?;
        let chunks = size(status.chunk_bytes);
        field(
            "in chunks",
            format!("{chunks}; newer records are stored with the restore points"),
        )?;
        field("verified", verified(status.last_verified.as_ref()))?;
        let tiered = counted(status.tiered_partitions, "partition", "partitions");
        field("tiered", tiered)?;
    } else {
        print_line("the archive is off: the active controller has no archive.url")?;
    }
    for source in &status.sources {
        let state = match source.state {
            ArchiveSourceState::Needed => format!("is needed, at {}", source.url),
            ArchiveSourceState::NeededByPoints => {
                "is needed until the next restore point".to_owned()
            }
            ArchiveSourceState::Unneeded => "is no longer needed by this cluster".to_owned(),
        };
        field("inherited", format!("{} {state}", source.prefix))?;
    }
    if status.refilling_partitions > 0 {
        field(
            "refilling",
            counted(status.refilling_partitions, "partition", "partitions"),
        )?;
    }
    print_health(&status.health)
}

fn verified(last: Option<&ArchiveVerified>) -> String {
    let Some(last) = last else {
        return "not on record: run `kuorum archive verify`".to_owned();
    };
    let result = match last.problem_count {
        0 => "was intact".to_owned(),
        count => format!("had {}", counted(count, "problem", "problems")),
    };
    format!("{}: {} {result}", time::rfc3339(last.at_ms), last.point)
}

/// Waits for the job without a deadline, because it may read terabytes.
async fn wait(admin: &Admin, path: &str, mut job: ArchiveJob) -> Result<ArchiveJob, Failure> {
    let mut polls = 0_u64;
    while !job.finished {
        tokio::time::sleep(POLL_INTERVAL).await;
        let latest: ArchiveJob = admin.get(path).await?;
        if latest.id != job.id {
            let message = "another job has replaced this one, so its result is unknown";
            return Err(Failure::partial(message));
        }
        job = latest;
        polls += 1;
        if polls.is_multiple_of(POLLS_PER_NOTE) {
            note(&format!("{} so far", progress(&job)));
        }
    }
    Ok(job)
}

fn report(global: &Global, job: &ArchiveJob, done: &str) -> Result<(), Failure> {
    if global.output == Output::Json {
        json(job)?;
    } else if job.problem_count == 0 {
        print_line(&format!("{done}: {}", progress(job)))?;
    } else {
        job.problems.iter().try_for_each(|it| print_line(it))?;
    }
    match job.problem_count {
        0 => Ok(()),
        count => Err(Failure::partial(counted(count, "problem", "problems"))),
    }
}

fn progress(job: &ArchiveJob) -> String {
    let objects = counted(job.objects, "object", "objects");
    format!("{objects}, {}", size(job.bytes))
}
