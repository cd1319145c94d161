//! Runs `harness tour`, and checks that `docs/tour.md` shows what it prints.
//! `KUORUM_UPDATE=1 cargo test --test processes tour::the_page` rewrites the page's output blocks.

use std::fs;
use std::net::TcpListener;
use std::ops::Range;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kuorum_chaos_tests::chaos::lab::{SETTLE, every_process};
use kuorum_chaos_tests::cluster::{LocalCluster, Process};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const UPDATE: &str = "KUORUM_UPDATE=1 cargo test --test processes tour::the_page";
const STORIES: [&str; 7] = [
    "order",
    "retry",
    "semantics",
    "transaction",
    "failover",
    "crisis",
    "outage",
];
/// The test runs the tour with its record counts divided by this number. `docs/tour.md` shows the
/// full counts.
const SCALE: u64 = 100;
/// The name of the tour's directory. Its characters are special to the shell and to sed.
const FOLDER: &str = "Budi's R&D tour";

/// The directory and ports of a tour. Dropping it deletes the cluster that the tour has left.
struct Tour {
    cluster: LocalCluster,
    port_base: u16,
    _folder: TempDir,
}

impl Tour {
    fn new(port_base: u16) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let binaries = LocalCluster::built_binaries()?;
        Ok(Self {
            cluster: LocalCluster::at(folder.path().join(FOLDER), port_base, binaries).for_test(),
            port_base,
            _folder: folder,
        })
    }

    fn command(&self) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_harness"));
        command
            .arg("tour")
            .current_dir(ROOT)
            .env_remove("SCALE")
            .env("TOUR_DIR", self.cluster.directory())
            .env("TOUR_PORT_BASE", self.port_base.to_string());
        command
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_page_shows_what_the_tour_prints() -> Result<()> {
    let is_update = std::env::var_os("KUORUM_UPDATE").is_some();
    let scale = if is_update { 1 } else { SCALE };
    let tour = Tour::new(16_092)?;
    let mut command = tour.command();
    command.env("SCALE", scale.to_string());
    // Set environment variables that describe another cluster. The tour must ignore them.
    let other = tour.cluster.directory().with_file_name("other");
    command.env("CLUSTER_DIR", &other).envs([
        ("PORT_BASE", "16142"),
        ("KUORUM_BOOTSTRAP", "127.0.0.1:16142"),
        ("KUORUM_ADMIN", "http://127.0.0.1:16182"),
        ("SET", "min.insync.replicas=3"),
        ("SECURE", "1"),
        ("SINGLE_NODE", "1"),
    ]);
    let printed = stdout_of(&command.output()?)?;
    let log_directory = tour.cluster.broker_data(1);
    ensure!(log_directory.exists(), "the data is outside TOUR_DIR");
    ensure!(!other.exists(), "the tour used CLUSTER_DIR");

    let path = Path::new(ROOT).join("docs/tour.md");
    let mut page = fs::read_to_string(&path)?;
    for story in STORIES {
        let (block, told) = (output_block(&page, story)?, story_output(&printed, story)?);
        if is_update {
            page.replace_range(block, &format!("{told}\n"));
            continue;
        }
        let divisor = if story == "outage" { scale } else { 1 };
        let shown = &page[block];
        ensure!(
            words(shown, divisor) == words(told, 1),
            "docs/tour.md is out of date; run {UPDATE}\n\nThe page:\n{shown}\nThe tour:\n{told}"
        );
    }
    if is_update {
        fs::write(&path, page)?;
    }
    run_printed_commands(&tour.cluster, &printed).await
}

/// Runs the shell commands that the tour prints at its end. Skips the `cargo run` examples, which
/// have their own tests.
async fn run_printed_commands(cluster: &LocalCluster, printed: &str) -> Result<()> {
    let (_, ending) = printed.split_once("\n== Done").context("no ending")?;
    let commands = ending.lines().filter_map(|line| line.strip_prefix("  "));
    let commands = Vec::from_iter(commands.filter(|line| !line.starts_with("cargo run")));
    let commands = commands.join("\n");
    let (setup, stories) = commands.split_once("\n# ").context("no commands")?;
    let shell = |script: &str| {
        let mut bash = Command::new("bash");
        bash.args(["-exo", "pipefail", "-c", script])
            .current_dir(ROOT)
            // Under `make test`, an inherited `MAKEFLAGS` would override the make variables that
            // the printed commands set.
            .env_remove("MAKEFLAGS");
        stdout_of(&bash.output()?)
    };
    let admin = cluster.admin_client()?;
    for story in stories.split("\n# ") {
        shell(&format!("{setup}\n# {story}"))?;
        // Wait for restarted brokers to rejoin the ISR. The printed commands omit this wait,
        // because the brokers rejoin faster than a user can type.
        admin.wait_until_whole("telemetry-logs", SETTLE).await?;
    }

    let address = ending.split_whitespace().find(|word| word.contains("/#/"));
    let page = admin.text(address.context("no address")?).await?;
    ensure!(page.contains("<html"), "the address is not the web page's");
    let (_, clean) = ending.rsplit_once(": ").context("no command to stop")?;
    shell(clean)?;
    ensure!(!cluster.directory().exists(), "`{clean}` left the cluster");
    Ok(())
}

#[test]
fn an_interrupted_tour_leaves_no_process() -> Result<()> {
    let tour = Tour::new(16_192)?;
    let mut command = tour.command();
    let mut child = command
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()?;
    // Wait until the whole cluster is running. Broker 3 is the last process to start.
    let deadline = Instant::now() + SETTLE;
    while !tour.cluster.is_running(Process::Broker(3)) && Instant::now() < deadline {
        ensure!(
            child.try_wait()?.is_none(),
            "{:?}",
            child.wait_with_output()
        );
        std::thread::sleep(Duration::from_millis(10));
    }
    let pids = every_process().map(|process| tour.cluster.pid(process));
    let second = tour.command().output();
    kill_process(Pid::from_child(&child), Signal::INT)?;

    assert_fails(&child.wait_with_output()?, "interrupted");
    assert_fails(&second?, "another tour is running");
    for pid in pids {
        let command_line = fs::read(format!("/proc/{}/cmdline", pid?)).unwrap_or_default();
        assert_eq!(String::from_utf8_lossy(&command_line), "");
    }
    assert!(!tour.cluster.directory().exists());
    Ok(())
}

#[test]
fn a_tour_whose_reader_has_gone_stops_without_a_panic() -> Result<()> {
    let tour = Tour::new(16_242)?;
    let (reader, writer) = std::io::pipe()?;
    drop(reader);
    assert_fails(&tour.command().stdout(writer).output()?, "interrupted");
    assert!(!tour.cluster.directory().exists());
    Ok(())
}

#[test]
fn a_tour_that_cannot_start_says_why_and_changes_nothing() -> Result<()> {
    let tour = Tour::new(16_292)?;
    let folder = tour.cluster.directory();
    let output = tour.command().arg("nonsense").output()?;
    assert_fails(&output, &STORIES.join(", "));

    let listener = TcpListener::bind("127.0.0.1:16333")?;
    assert_fails(&tour.command().output()?, "port 16333 is not free");
    assert!(!folder.exists());
    drop(listener);

    let with_comma = folder.with_file_name("a,b");
    let output = tour.command().env("TOUR_DIR", with_comma).output()?;
    assert_fails(&output, "contains a comma");
    assert!(!folder.with_file_name("a").exists());

    // Imitate a directory that `make up` created. The cluster script recognises such a directory by
    // its `port_base` file.
    fs::create_dir(folder)?;
    fs::write(folder.join("port_base"), "16292")?;
    assert_fails(&tour.command().output()?, "was not created by a tour");
    assert!(folder.join("port_base").exists());
    Ok(())
}

fn stdout_of(output: &Output) -> Result<String> {
    let [stdout, stderr] =
        [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    ensure!(output.status.success(), "{stdout}\n{stderr}");
    Ok(stdout.into_owned())
}

#[track_caller]
fn assert_fails(output: &Output, message: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && stderr.contains(message),
        "{output:?}"
    );
}

/// Locates the contents of the first `text` block under a story's heading.
fn output_block(page: &str, story: &str) -> Result<Range<usize>> {
    let after = |from: usize, pattern: &str| {
        let found = page[from..].find(pattern);
        let found = found.with_context(|| format!("the section `{story}` lacks {pattern:?}"))?;
        anyhow::Ok(from + found + pattern.len())
    };
    let start = after(after(0, &format!("\n## {story}\n"))?, "```text\n")?;
    Ok(start..after(start, "```")? - "```".len())
}

/// Returns what the tour printed between a story's title and the next title.
fn story_output<'a>(printed: &'a str, story: &str) -> Result<&'a str> {
    let mut sections = printed.split("\n== ");
    let section = sections.find(|section| section.starts_with(&format!("{story}: ")));
    let (_title, output) = section
        .and_then(|section| section.split_once('\n'))
        .with_context(|| format!("the tour did not tell `{story}`"))?;
    Ok(output.trim())
}

/// Splits each line into words, because the widths of columns depend on the scale. Numbers with a
/// thousands separator are divided by `divisor`.
fn words(text: &str, divisor: u64) -> Vec<Vec<String>> {
    let scaled = |word: &str| match word.replace(',', "").parse::<u64>() {
        Ok(number) if word.trim_end_matches(',').contains(',') => (number / divisor).to_string(),
        _ => word.to_owned(),
    };
    let lines = text.lines();
    lines
        .map(|line| line.split_whitespace().map(scaled).collect())
        .collect()
}
