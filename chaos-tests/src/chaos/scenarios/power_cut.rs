//! The power cut: 150,000 transfers reach all brokers, the racks are partitioned, 50,000 more reach
//! brokers 1 and 2, and both lose power. Path A prefers availability and path B waits. In the third
//! scenario two controllers die too. `SCALE=10` divides the numbers by ten.

use std::io::Write as _;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use super::unclean::wait_until_health_names;
use super::{AVAILABLE, CHAOS_BUILD, Lab, Mutation, QUICK, Scenario};
use crate::chaos::stories::outage::{self, CONSISTENT, RACK, SUFFIX, figures};
use crate::chaos::stories::{wait_until_broker_3_leads, wait_until_offline};
use crate::cluster::Process;
use crate::workload::{self, Stream};
use kuorum_checks::history::Event;

const PATH_A_TOPIC: &str = "telemetry-logs";
const PATH_B_TOPIC: &str = "bank-transfers";
/// Who does not wait until the power is back, and the number of the first transfer that is tried
/// there.
const APPLICATION: &str = "web application";
const TRIED: u64 = 999_000;

/// Everything up to the power cut itself.
async fn until_dark(lab: &Lab, topic: &str) -> Result<()> {
    let (base, more) = figures(lab);
    outage::write_to_all(lab, topic).await?;
    // The story has the racks' own side led by one of its brokers.
    let leader = lab.leader(topic).await?;
    if leader == 3 {
        lab.faults.kill(Process::Broker(3))?;
        lab.another_leader(topic, 3).await?;
        lab.faults.start(Process::Broker(3))?;
        lab.whole().await?;
    }
    lab.faults.separate(3)?;
    lab.step(format!(
        "the racks are cut apart: offsets 0–{} everywhere",
        base - 1
    ));
    outage::write_without_broker_3(lab, topic).await?;
    lab.step(format!(
        "{more} more, transfers {SUFFIX}–{}, at offsets {base}–{}",
        SUFFIX + more - 1,
        base + more - 1
    ));
    Ok(())
}

/// The power cut itself; what is left can reach each other again.
fn go_dark(lab: &Lab, rack: &[Process]) -> Result<()> {
    let cut = lab.faults.cut_power(rack, lab.seed)?;
    lab.faults.join(3)?;
    lab.step(format!("the rack is dark: {cut:?}"));
    Ok(())
}

pub(super) const PATH_A: Scenario = Scenario {
    name: "power-cut-path-a",
    story: "Availability is preferred: broker 3 leads at once without the suffix; what was cut is salvaged, replayed once, and a table that a consumer fills has it again.",
    guards: "writes go on within the election time; what an unclean election takes is set aside and comes back once",
    without: "a truncation that does not set aside leaves nothing to replay; a replay without its own producer id brings records twice (duplicate)",
    fails_without: &[Mutation::CutWithoutSalvage, Mutation::ReplaysAreForgotten],
    checkers: &["duplicate", "offset-immutable"],
    needs: CHAOS_BUILD,
    set: QUICK,
    run: |lab| Box::pin(path_a(lab)),
};

async fn path_a(lab: &Lab) -> Result<()> {
    let (base, more) = figures(lab);
    lab.topic(PATH_A_TOPIC, 1, 3, &AVAILABLE).await?;
    until_dark(lab, PATH_A_TOPIC).await?;

    lab.may_lose(PATH_A_TOPIC, 0, base as i64, (base + more) as i64);
    let dark = Instant::now();
    go_dark(lab, &RACK)?;
    wait_until_broker_3_leads(lab, PATH_A_TOPIC).await?;
    let elected = dark.elapsed();
    outage::continue_on_broker_3(lab, PATH_A_TOPIC, 1_000).await?;
    let acknowledged = dark.elapsed();
    lab.step(format!(
        "broker 3 leads {} ms after the power went; writes are acknowledged after {} ms",
        elected.as_millis(),
        acknowledged.as_millis()
    ));
    ensure!(
        elected < Duration::from_secs(10),
        "{elected:?} without a leader"
    );

    let mut table = Table::new(lab)?;
    table.fill(lab, "table before", PATH_A_TOPIC).await?;
    let (suffix, all) = table.count(SUFFIX, SUFFIX + more)?;
    ensure!(
        (suffix, all) == (0, base + 1_000),
        "before the replay: {suffix} of the suffix, {all} rows"
    );
    lab.step(format!(
        "the table has {all} rows, and none of the {more} that were cut"
    ));

    lab.faults.start_all(&RACK)?;
    lab.whole().await?;
    let item = outage::salvaged(lab, PATH_A_TOPIC).await?;
    lab.step(format!("salvage: {}", serde_json::to_string(&item)?));
    let replay = outage::replay(lab, &item).await?;
    for _ in 0..2 {
        let again = outage::replay(lab, &item).await?;
        ensure!(
            again.producer_id == replay.producer_id,
            "another writer: {again:?} after {replay:?}"
        );
    }
    lab.step(format!(
        "replayed, and asked for twice more: {}",
        serde_json::to_string(&replay)?
    ));
    table.fill(lab, "table after", PATH_A_TOPIC).await?;
    let (suffix, all) = table.count(SUFFIX, SUFFIX + more)?;
    ensure!(
        (suffix, all) == (more, base + 1_000 + more),
        "after the replay: {suffix} of the suffix, {all} rows"
    );
    lab.step(format!(
        "the table has {all} rows, and each of the {more} once"
    ));
    let id = item.id;
    let said = lab.kuorum(&["salvage", "delete", &id, "--yes"])?;
    ensure!(
        said == format!("{id} deleted from brokers 1 and 2"),
        "{said}"
    );
    lab.step(said);
    Ok(())
}

/// What a consumer makes of a topic: a table of transfers in SQLite, by Python's own module.
#[derive(Debug)]
struct Table {
    file: std::path::PathBuf,
}

const SINK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/sqlite_sink.py");

impl Table {
    fn new(lab: &Lab) -> Result<Self> {
        let file = lab.faults.cluster.directory().join("transfers.sqlite");
        let table = Self { file };
        table.python(&["create"], "")?;
        Ok(table)
    }

    /// Reads the topic from the beginning and puts every transfer in, by its number.
    async fn fill(&mut self, lab: &Lab, reader: &str, topic: &str) -> Result<()> {
        workload::read_all(lab.bootstrap(), reader, topic, 1, &lab.history).await?;
        let mut lines = String::new();
        for entry in lab.history.entries() {
            if let Event::Polled {
                reader: by,
                id,
                offset,
                ..
            } = entry.event
                && &*by == reader
            {
                lines.push_str(&format!("{id} {offset}\n"));
            }
        }
        self.python(&["fill"], &lines).map(drop)
    }

    /// How many rows are numbered `from..until`, and how many there are in all.
    fn count(&self, from: u64, until: u64) -> Result<(u64, u64)> {
        let text = self.python(&["count", &from.to_string(), &until.to_string()], "")?;
        let mut numbers = text.split_whitespace().map(str::parse);
        match (numbers.next(), numbers.next()) {
            (Some(Ok(some)), Some(Ok(all))) => Ok((some, all)),
            _ => bail!("the table counts {text:?}"),
        }
    }

    fn python(&self, words: &[&str], input: &str) -> Result<String> {
        let mut child = Command::new("python3")
            .arg(SINK)
            .arg(&self.file)
            .args(words)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("python3 with sqlite3 is needed for the table")?;
        let mut pipe = child.stdin.take().context("it has an input")?;
        pipe.write_all(input.as_bytes())?;
        drop(pipe);
        let output = child.wait_with_output()?;
        ensure!(output.status.success(), "{SINK} {words:?} failed");
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

pub(super) const PATH_B: Scenario = Scenario {
    name: "power-cut-path-b",
    story: "Consistency is preferred: the partition is offline until a broker that has everything returns; clients buffer, and nothing is lost.",
    guards: "offline with its ISR remembered; what was acknowledged was on the disks of both that lost power",
    without: "an election outside the ISR loses the suffix (acked-is-read); that a follower reports only what it has flushed is shown by power-loss",
    fails_without: &[Mutation::UncleanWhateverThePolicy],
    checkers: &["acked-is-read", "monotone-end"],
    needs: CHAOS_BUILD,
    set: QUICK,
    run: |lab| Box::pin(path_b(lab)),
};

async fn path_b(lab: &Lab) -> Result<()> {
    lab.topic(PATH_B_TOPIC, 1, 3, &CONSISTENT).await?;
    until_dark(lab, PATH_B_TOPIC).await?;

    go_dark(lab, &RACK)?;
    wait_until_offline(lab, PATH_B_TOPIC).await?;
    wait_until_health_names(lab, PATH_B_TOPIC).await?;
    let pay = async |id: u64| -> Result<bool> {
        let impatient = Stream {
            delivery_timeout: Duration::from_secs(2),
            ..Stream::numbers(APPLICATION, PATH_B_TOPIC, id, id + 1)
        };
        lab.write(impatient).end().await?;
        Ok(lab.offset_of(PATH_B_TOPIC, id).is_ok())
    };
    ensure!(!pay(TRIED).await?, "nobody may acknowledge");
    lab.step("the web application says: the system is disturbed, please try again shortly");
    let buffered = outage::buffer(lab, PATH_B_TOPIC, 2_000).await?;
    lab.step("offline; 2,000 writes wait in the client");
    lab.faults.start_all(&RACK)?;
    let offsets = outage::deliver_buffered(lab, PATH_B_TOPIC, buffered).await?;
    lab.ensure_no_failed_write_but(APPLICATION)?;
    ensure!(pay(TRIED + 1).await?, "the web application fails still");
    lab.step(format!("the buffered writes follow at offsets {offsets:?}"));
    Ok(())
}

pub(super) const TWO_CONTROLLERS: Scenario = Scenario {
    name: "power-cut-two-controllers",
    story: "Two controllers die with the rack: nobody is elected, not even uncleanly, until the quorum returns.",
    guards: "no election without a quorum of controllers",
    without: "a lone controller that decides elects broker 3, and the controllers that return know nothing of it (metadata-digests)",
    fails_without: &[Mutation::OneControllerDecides],
    checkers: &["one-leader-per-epoch", "metadata-digests"],
    needs: CHAOS_BUILD,
    set: QUICK,
    run: |lab| Box::pin(two_controllers(lab)),
};

async fn two_controllers(lab: &Lab) -> Result<()> {
    let (base, more) = figures(lab);
    lab.topic(PATH_A_TOPIC, 1, 3, &AVAILABLE).await?;
    until_dark(lab, PATH_A_TOPIC).await?;
    lab.may_lose(PATH_A_TOPIC, 0, base as i64, (base + more) as i64);
    let rack = [RACK[0], RACK[1], RACK[2], Process::Controller(2)];
    go_dark(lab, &rack)?;
    // That something does not happen can only be watched for: more than a session and an election.
    let watch = Instant::now();
    while watch.elapsed() < Duration::from_secs(8) {
        if let Ok(one) = lab.admin.partition(PATH_A_TOPIC, 0).await {
            ensure!(
                one.leader != Some(3),
                "one controller of three elected broker 3"
            );
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    lab.step("two controllers of three are gone: nobody was elected in 8 s");
    let returned = Instant::now();
    lab.faults.start(Process::Controller(2))?;
    wait_until_broker_3_leads(lab, PATH_A_TOPIC).await?;
    lab.step(format!(
        "the quorum is back; broker 3 leads after {} ms",
        returned.elapsed().as_millis()
    ));
    outage::continue_on_broker_3(lab, PATH_A_TOPIC, 100).await?;
    lab.faults.start_all(&RACK)?;
    Ok(())
}
