//! A local cluster of real processes. They are started and stopped through the script behind
//! `make up`.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Output, Stdio};

use anyhow::{Context, Result, bail};

use crate::admin::Admin;
use crate::credentials::{Bootstrap, Credentials};

/// Three nodes, six processes, in a directory of their own.
#[derive(Debug)]
pub struct LocalCluster {
    directory: PathBuf,
    port_base: u16,
    binaries: PathBuf,
    delete_on_drop: bool,
    is_single_node: bool,
    is_isolated: bool,
    hosts: String,
    open_files: Option<u32>,
    /// If `None`, the variable `SECURE` and the existing cluster decide.
    secure: Option<bool>,
}

/// The administrator's client settings in [`LocalCluster::security_directory`].
pub const ADMIN_FILE: &str = "admin.librdkafka.properties";

/// The environment variables that change the cluster script's behaviour. The script inherits them
/// from the user's shell, unless the cluster is [isolated](LocalCluster::isolated).
const INHERITED_SWITCHES: [&str; 7] = [
    "ANNOTATE",
    "ARCHIVE",
    "KEEP_SESSION",
    "ON_WORD",
    "SECURE",
    "SINGLE_NODE",
    "SITES",
];

const NEEDS_BASH: &str = "bash is needed to drive a local cluster";

/// Somebody who is ready to kill a process.
#[derive(Debug)]
pub struct Ready {
    child: Child,
    /// It goes on speaking.
    said: BufReader<ChildStdout>,
}

impl Ready {
    /// SIGKILL, now; returns when the process is gone.
    ///
    /// # Errors
    /// When it does not go.
    pub fn kill(mut self) -> Result<()> {
        let mut word = self.child.stdin.take().context("its input is a pipe")?;
        word.write_all(b"now\n")?;
        self.said.read_to_string(&mut String::new())?;
        if !self.child.wait()?.success() {
            bail!("the process is still there after SIGKILL");
        }
        Ok(())
    }
}

/// Which process, or both of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Process {
    Broker(i32),
    Controller(i32),
    Node(i32),
}

impl std::fmt::Display for Process {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [role, id] = self.words();
        write!(f, "{role} {id}")
    }
}

impl Process {
    /// Returns the process's node id, which is also the number of its host.
    #[must_use]
    pub fn id(self) -> i32 {
        let (Self::Broker(id) | Self::Controller(id) | Self::Node(id)) = self;
        id
    }

    fn words(self) -> [String; 2] {
        let (role, id) = match self {
            Self::Broker(id) => ("broker", id),
            Self::Controller(id) => ("controller", id),
            Self::Node(id) => ("node", id),
        };
        [role.to_owned(), id.to_string()]
    }
}

/// Where a program's cluster lives, by the names that `make up` has for it.
#[derive(Clone, Debug, clap::Args)]
pub struct ClusterOptions {
    /// Where the cluster's data lives; a folder of the program's own if left out.
    #[arg(long, env = "CLUSTER_DIR")]
    folder: Option<PathBuf>,
    /// The first port; one of the program's own if left out.
    #[arg(long, env = "PORT_BASE")]
    port_base: Option<u16>,
    /// Settings of all six processes: "key=value …".
    #[arg(long, env = "SET", default_value = "")]
    pub set: String,
}

impl ClusterOptions {
    /// The cluster there; `folder` and `port_base` are what is taken if nobody says otherwise.
    ///
    /// # Errors
    /// If the programs to run cannot be found.
    pub fn cluster(&self, folder: &str, port_base: u16) -> Result<LocalCluster> {
        let folder = self.folder.clone().unwrap_or_else(|| folder.into());
        let binaries = LocalCluster::built_binaries()?;
        let port_base = self.port_base.unwrap_or(port_base);
        Ok(LocalCluster::at(folder, port_base, binaries))
    }
}

impl LocalCluster {
    /// A cluster kept in `directory`, whose programs are in `binaries`. Nothing is started yet.
    #[must_use]
    pub fn at(directory: impl Into<PathBuf>, port_base: u16, binaries: impl Into<PathBuf>) -> Self {
        Self {
            directory: directory.into(),
            port_base,
            binaries: binaries.into(),
            delete_on_drop: false,
            is_single_node: false,
            is_isolated: false,
            hosts: String::new(),
            open_files: None,
            secure: None,
        }
    }

    /// The same, where no process may have more files open than this, not even if it asks.
    #[must_use]
    pub fn with_open_files(mut self, most: u32) -> Self {
        self.open_files = Some(most);
        self
    }

    /// The same, each node on a host of its own: `ip=namespace` for each, as `deploy/cluster.sh`
    /// takes it.
    #[must_use]
    pub fn on_hosts(mut self, hosts: impl Into<String>) -> Self {
        self.hosts = hosts.into();
        self
    }

    /// The same, with or without TLS, logins and ACLs, as `make up SECURE=1` sets them.
    #[must_use]
    pub fn secure(mut self, secure: bool) -> Self {
        self.secure = Some(secure);
        self
    }

    /// The same, with only one broker and one controller.
    #[must_use]
    pub fn single_node(mut self) -> Self {
        self.is_single_node = true;
        self
    }

    /// Isolates the cluster script from the user's shell. The script then ignores the options
    /// exported in that shell. It also does not receive Ctrl-C, because an interrupted script could
    /// leave a process without a pid file.
    #[must_use]
    pub fn isolated(mut self) -> Self {
        self.is_isolated = true;
        self
    }

    /// The same, for a test: everything ends and is deleted when this value goes.
    #[must_use]
    pub fn for_test(mut self) -> Self {
        self.delete_on_drop = true;
        self
    }

    /// Undoes [`Self::for_test`], so that the cluster outlives this value.
    pub fn keep_on_drop(&mut self) {
        self.delete_on_drop = false;
    }

    /// Returns the directory of the server binaries under test. This is `HARNESS_BIN_DIR` if that
    /// variable is set. Otherwise it is cargo's output directory, found from the path of the
    /// running program.
    ///
    /// # Errors
    /// If the directory cannot be found.
    pub fn built_binaries() -> Result<PathBuf> {
        if let Some(chosen) = std::env::var_os("HARNESS_BIN_DIR").filter(|path| !path.is_empty()) {
            let chosen = PathBuf::from(chosen);
            return chosen
                .canonicalize()
                .with_context(|| format!("cannot take the programs from {}", chosen.display()));
        }
        let me = std::env::current_exe().context("where is this program?")?;
        let folder = me.parent().context("a program lies in a folder")?;
        // Programs are in `target/PROFILE`, and tests in `target/PROFILE/build/PACKAGE/HASH/out`.
        let programs = match folder.ancestors().nth(3) {
            Some(build) if folder.ends_with("out") && build.ends_with("build") => build.parent(),
            _ => None,
        };
        Ok(programs.unwrap_or(folder).to_owned())
    }

    /// Starts all six and waits until the cluster is healthy. `set` is a list of `key=value`.
    ///
    /// # Errors
    /// With the script's own words.
    pub fn up(&self, set: &str) -> Result<()> {
        self.script(&["up"], set).map(drop)
    }

    /// SIGKILL; returns when the process is gone.
    ///
    /// # Errors
    /// When it does not run, or does not go.
    pub fn kill(&self, process: Process) -> Result<()> {
        self.act("kill", process)
    }

    /// SIGKILL to several at the same moment; returns when all are gone.
    ///
    /// # Errors
    /// When one does not run, and then none is killed, or does not go.
    pub fn kill_all(&self, processes: &[Process]) -> Result<()> {
        let victims: Vec<String> = processes.iter().flat_map(|one| one.words()).collect();
        let words: Vec<&str> = std::iter::once("kill")
            .chain(victims.iter().map(String::as_str))
            .collect();
        self.script(&words, "").map(drop)
    }

    /// Gets ready for SIGKILL, which then comes at once when it is told to.
    ///
    /// # Errors
    /// When the process does not run.
    pub fn ready_to_kill(&self, process: Process) -> Result<Ready> {
        let [role, id] = process.words();
        let mut child = self
            .command(&["kill", &role, &id], "")
            .env("ON_WORD", "yes")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context(NEEDS_BASH)?;
        let said = child.stdout.take().context("its output is a pipe")?;
        let (mut said, mut line) = (BufReader::new(said), String::new());
        said.read_line(&mut line)?;
        if line.trim() != "ready" {
            bail!("{process} does not run");
        }
        Ok(Ready { child, said })
    }

    /// SIGTERM; returns when the process has ended by itself.
    ///
    /// # Errors
    /// When it does not end within a minute.
    pub fn stop(&self, process: Process) -> Result<()> {
        self.act("stop", process)
    }

    /// Starts a process that is not running; returns when its ports are bound.
    ///
    /// # Errors
    /// When it does not come up.
    pub fn start(&self, process: Process) -> Result<()> {
        self.act("start", process)
    }

    /// Starts a stopped broker or controller as a child that logs to `stderr`. The script does not
    /// know of it, and dropping the child kills it.
    ///
    /// # Errors
    /// If the program cannot be run.
    pub fn spawn(&self, process: Process, stderr: Stdio) -> Result<tokio::process::Child> {
        let [role, _] = process.words();
        let config = self.homes(process)[0].join(format!("{role}.properties"));
        let mut command =
            tokio::process::Command::new(self.binaries.join(format!("kuorum-{role}")));
        command.args(["run", "--config"]).arg(config);
        Ok(command.stderr(stderr).kill_on_drop(true).spawn()?)
    }

    /// SIGSTOP.
    ///
    /// # Errors
    /// When it does not run.
    pub fn pause(&self, process: Process) -> Result<()> {
        self.act("pause", process)
    }

    /// SIGCONT.
    ///
    /// # Errors
    /// When it does not run.
    pub fn resume(&self, process: Process) -> Result<()> {
        self.act("resume", process)
    }

    /// One more broker, beside the three nodes: `id` is 4 to 9. Returns when its ports are bound.
    ///
    /// # Errors
    /// When it does not come up.
    pub fn add_broker(&self, id: i32) -> Result<()> {
        self.script(&["add", "broker", &id.to_string()], "")
            .map(drop)
    }

    /// Gives a stopped broker one more log directory beside the one it has. Returns where.
    ///
    /// # Errors
    /// When it cannot be formatted.
    pub fn add_log_directory(&self, id: i32) -> Result<PathBuf> {
        let file = self.broker_data(id).with_file_name("broker.properties");
        let text = std::fs::read_to_string(&file)?;
        let lines = text.lines();
        let one = lines
            .filter_map(|line| line.strip_prefix("log.dirs="))
            .next()
            .context("the broker's file names a log directory")?;
        // The file has whole paths, whatever this cluster's own is.
        let more = Path::new(one).with_file_name("more-data");
        let both = format!("log.dirs={one},{}", more.display());
        std::fs::write(&file, text.replace(&format!("log.dirs={one}"), &both))?;
        self.format_broker(id)?;
        Ok(more)
    }

    /// Sets `broker.rack` in the config file of a stopped broker.
    ///
    /// # Errors
    /// If the file cannot be rewritten.
    pub fn set_rack(&self, id: i32, rack: &str) -> Result<()> {
        let file = self.broker_data(id).with_file_name("broker.properties");
        let text = std::fs::read_to_string(&file)?;
        let mut lines: Vec<&str> = text.lines().collect();
        lines.retain(|line| !line.starts_with("broker.rack="));
        let text = format!("{}\nbroker.rack={rack}\n", lines.join("\n"));
        Ok(std::fs::write(file, text)?)
    }

    fn format_broker(&self, id: i32) -> Result<()> {
        let file = self.broker_data(id).with_file_name("broker.properties");
        let cluster_id = std::fs::read_to_string(self.directory.join("cluster_id"))?;
        let formatted = Command::new(self.binaries.join("kuorum-broker"))
            .args([
                "format",
                &format!("--cluster-id={}", cluster_id.trim()),
                "--config",
            ])
            .arg(&file)
            .output()?;
        if !formatted.status.success() {
            bail!("{}", String::from_utf8_lossy(&formatted.stderr));
        }
        Ok(())
    }

    /// Gives a stopped broker an empty disk. The cluster script's `wipe` command is not used,
    /// because it completely removes a broker that was added later.
    ///
    /// # Errors
    /// If the broker is still running, or cannot be formatted.
    pub fn wipe_broker(&self, id: i32) -> Result<()> {
        if self.is_running(Process::Broker(id)) {
            bail!("broker {id} still runs");
        }
        std::fs::remove_dir_all(self.broker_data(id))?;
        self.format_broker(id)
    }

    /// The folder in which a broker keeps its partitions.
    #[must_use]
    pub fn broker_data(&self, id: i32) -> PathBuf {
        self.directory.join(format!("broker-{id}")).join("data")
    }

    /// Deletes the data of a stopped controller, and formats its directory again.
    ///
    /// # Errors
    /// When it still runs.
    pub fn wipe_controller(&self, id: i32) -> Result<()> {
        self.script(&["wipe", "controller", &id.to_string()], "")
            .map(drop)
    }

    /// SIGTERM to all six; returns when they have ended by themselves. The data stays.
    ///
    /// # Errors
    /// When one does not end within a minute.
    pub fn down(&self) -> Result<()> {
        self.script(&["down"], "").map(drop)
    }

    /// Kills whatever runs and deletes everything.
    ///
    /// # Errors
    /// With the script's own words.
    pub fn clean(&self) -> Result<()> {
        self.script(&["clean"], "").map(drop)
    }

    /// Where clients connect: host:port, all brokers, comma separated.
    ///
    /// # Errors
    /// With the script's own words.
    pub fn bootstrap(&self) -> Result<String> {
        self.env("KUORUM_BOOTSTRAP")
    }

    /// The admin API of every controller, as URLs.
    ///
    /// # Errors
    /// With the script's own words.
    pub fn admin(&self) -> Result<Vec<String>> {
        Ok(self
            .env("KUORUM_ADMIN")?
            .split(',')
            .map(str::to_owned)
            .collect())
    }

    /// The brokers' addresses with the administrator's credentials, if the cluster is secure.
    ///
    /// # Errors
    /// If the script fails, or the credentials cannot be read.
    pub fn clients(&self) -> Result<Bootstrap> {
        let credentials = match self.directory.join("secure").exists() {
            true => Credentials::read(&self.security_directory().join(ADMIN_FILE))?,
            false => Credentials::default(),
        };
        Ok(Bootstrap {
            servers: self.bootstrap()?,
            credentials,
        })
    }

    /// A client of the admin API with the administrator's credentials, if the cluster is secure.
    ///
    /// # Errors
    /// As [`Self::clients`].
    pub fn admin_client(&self) -> Result<Admin> {
        Admin::with_credentials(self.admin()?, self.clients()?.credentials)
    }

    /// Where the files of `kuorum security init` are.
    #[must_use]
    pub fn security_directory(&self) -> PathBuf {
        self.directory.join("security")
    }

    /// What a call of make must say to mean this cluster: ` CLUSTER_DIR=…`, or nothing where it is
    /// the usual one.
    ///
    /// # Errors
    /// With the script's own words.
    pub fn make_variables(&self) -> Result<String> {
        Ok(self.script(&["variables"], "")?.trim_end().to_owned())
    }

    /// The ports that the three nodes listen on, as `deploy/cluster.sh` assigns them.
    pub fn ports(&self) -> impl Iterator<Item = u16> {
        let listeners = [0, 10, 20, 30, 40].map(|offset| self.port_base + offset);
        listeners.into_iter().flat_map(|first| first..first + 3)
    }

    /// The folder this cluster is kept in.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The process id of a broker or a controller.
    ///
    /// # Errors
    /// When it does not run.
    pub fn pid(&self, process: Process) -> Result<u32> {
        let pid = std::fs::read_to_string(self.homes(process)[0].join("pid"))?;
        Ok(pid.trim().parse()?)
    }

    /// Whether a broker or a controller is running.
    #[must_use]
    pub fn is_running(&self, process: Process) -> bool {
        // A process that has exited has an empty command line until it is reaped.
        let command_line = |pid| std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        self.pid(process)
            .is_ok_and(|pid| !command_line(pid).is_empty())
    }

    /// What a process keeps: its configuration, its log, its data. A node has two such folders.
    #[must_use]
    pub fn homes(&self, process: Process) -> Vec<PathBuf> {
        let folder = |role: &str, id: i32| self.directory.join(format!("{role}-{id}"));
        match process {
            Process::Broker(id) => vec![folder("broker", id)],
            Process::Controller(id) => vec![folder("controller", id)],
            Process::Node(id) => vec![folder("controller", id), folder("broker", id)],
        }
    }

    fn env(&self, name: &str) -> Result<String> {
        let lines = self.script(&["env"], "")?;
        lines
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix('='))
            .map(str::to_owned)
            .with_context(|| format!("`make env` does not name {name}"))
    }

    fn act(&self, verb: &str, process: Process) -> Result<()> {
        let [role, id] = process.words();
        self.script(&[verb, &role, &id], "").map(drop)
    }

    fn command(&self, words: &[&str], set: &str) -> Command {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/cluster.sh");
        let mut command = Command::new("bash");
        command
            .args(["-c", r#"${LIMIT:+ulimit -n $LIMIT} && exec bash "$0" "$@""#])
            .env(
                "LIMIT",
                self.open_files
                    .map_or_else(String::new, |most| most.to_string()),
            )
            .arg(script)
            .args(words)
            .env("CLUSTER_DIR", &self.directory)
            .env("PORT_BASE", self.port_base.to_string())
            .env("BIN_DIR", &self.binaries)
            .env("SET", set)
            .env("HOSTS", &self.hosts)
            .stdin(Stdio::null());
        if self.is_isolated {
            command.process_group(0);
            for name in INHERITED_SWITCHES {
                command.env_remove(name);
            }
        }
        if self.is_single_node {
            command.env("SINGLE_NODE", "1");
        }
        if let Some(secure) = self.secure {
            command.env("SECURE", u8::from(secure).to_string());
        }
        command
    }

    fn script(&self, words: &[&str], set: &str) -> Result<String> {
        let Output {
            status,
            stdout,
            stderr,
        } = self.command(words, set).output().context(NEEDS_BASH)?;
        if !status.success() {
            bail!(
                "cluster.sh {}: {}",
                words.join(" "),
                String::from_utf8_lossy(&stderr).trim()
            );
        }
        // What it warns of.
        eprint!("{}", String::from_utf8_lossy(&stderr));
        Ok(String::from_utf8_lossy(&stdout).into_owned())
    }
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        if self.delete_on_drop
            && let Err(problem) = self.clean()
        {
            eprintln!("could not clean up {}: {problem}", self.directory.display());
        }
    }
}

/// The memory of a process: all that is resident (`VmRSS`), or without files (`RssAnon`).
///
/// # Errors
/// When it is gone.
pub fn resident_bytes(pid: u32, field: &str) -> Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find(|line| line.starts_with(field));
    let kib = line.and_then(|line| line.split_whitespace().nth(1));
    Ok(kib.context("Linux reports it")?.parse::<u64>()? * 1_024)
}
