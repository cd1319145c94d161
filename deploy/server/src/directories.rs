//! Checks and formats a node's directories.
//!
//! Invariant: the node formats its directories at startup only if all of them are empty. An empty
//! directory among formatted ones may be a volume that is not mounted, and formatting it would hide
//! the loss of its data.

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
use kuorum_controller::format::{FormatOptions, WARNING};
use kuorum_storage::{META_PROPERTIES, MetaProperties, RealDir, check_not_kafka};
use rustix::fs::Access;

use crate::settings::{METADATA_DIRECTORY, Settings};

/// The names of the files that Kuorum or Kafka keeps at the top of a data directory. Checkpoint and
/// segment files are not listed, because they are recognised by the pattern of their names.
const NODE_FILES: [&str; 17] = [
    "audit.jsonl",
    "damage",
    "durable-end",
    "initial-users",
    "journal",
    "journal-header",
    "log-start",
    "partition.metadata",
    "purged",
    "quorum-id",
    "quorum-state",
    "quorum-voters",
    "scrub-progress",
    "snapshot",
    "standalone",
    "superseded",
    "vote",
];
/// The files of a segment are named after an offset with this many digits.
const OFFSET_DIGITS: usize = 20;

/// What a directory holds.
#[derive(Debug)]
enum State {
    Empty,
    Formatted(MetaProperties),
    Unreadable(io::Error),
}

/// All directories of a node.
#[derive(Debug)]
struct Survey(Vec<(PathBuf, State)>);

/// Checks the node's log and metadata directories before it starts. Formats them if all are empty
/// and the settings allow it.
pub(crate) fn prepare(settings: &Settings) -> Result<()> {
    let survey = Survey::take(settings, settings.cluster_id.as_deref())?;
    match (survey.first_formatted(), survey.first_empty()) {
        // No directory is empty. Some may be unreadable, but a broker can run as long as one is
        // readable.
        (Some(_), None) => return Ok(()),
        (Some((formatted, _)), Some(empty)) => bail!(
            "{} is empty, but {} is formatted. If a volume is missing, mount it. If the directory is new or its data \
             is lost, run `kuorum-server format` with this cluster's id (docs/server.md)",
            empty.display(),
            formatted.display()
        ),
        (None, Some(empty)) => ensure!(
            settings.cluster_id.is_some() || settings.generates_cluster_id,
            "{} is not formatted. If its volume is not mounted, mount it. For a new node, set CLUSTER_ID to the \
             same id on all nodes, or run `kuorum-server format` once",
            empty.display()
        ),
        // No directory is readable. Fall through to `format`, which reports that error.
        (None, None) => {}
    }
    let options = FormatOptions {
        cluster_id: settings.cluster_id.clone(),
        standalone: settings.is_standalone,
        add_scram: settings.users.clone(),
        add_scram_file: settings.users_file.clone(),
        ..FormatOptions::default()
    };
    for line in format(settings, &options)? {
        match line.strip_prefix(WARNING) {
            Some(warning) => tracing::warn!("{warning}"),
            None => tracing::info!("{line}"),
        }
    }
    Ok(())
}

/// Checks all of the node's directories, and then formats those that are empty. Returns the lines
/// to print.
pub fn format(settings: &Settings, options: &FormatOptions) -> Result<Vec<String>> {
    ensure!(
        !settings.is_standalone || options.standalone || options.no_initial_controllers,
        "this controller is its own only bootstrap server, so nobody would add it to a quorum; add --standalone"
    );
    let cluster_id = options.cluster_id_or_new();
    let mut missing: Vec<PathBuf> = Vec::new();
    for (path, state) in Survey::take(settings, Some(&cluster_id))?.0 {
        match state {
            State::Empty => {
                check_writable(&path)?;
                if !volume(&path).exists() {
                    missing.push(volume(&path).to_owned());
                }
            }
            State::Formatted(_) => {}
            State::Unreadable(cause) => return Err(unusable(&path, &cause)),
        }
    }
    let mut lines = Vec::new();
    match &settings.controller {
        Some(config) => lines = options.format(config, &cluster_id)?,
        None => ensure!(
            !options.standalone,
            "--standalone needs `controller` in process.roles"
        ),
    }
    if let Some(config) = &settings.broker {
        let paths = kuorum_broker::broker::format(config, &cluster_id)?;
        let what = match paths.is_empty() {
            true => "already formatted".to_owned(),
            false => format!("formatted {}", paths.join(", ")),
        };
        lines.push(format!(
            "{what} for broker {} of cluster {cluster_id}",
            config.node_id
        ));
    }
    // A directory that was created as the parent of another has the default mode.
    for path in missing {
        if let Err(cause) = std::fs::set_permissions(&path, PermissionsExt::from_mode(0o700)) {
            let path = path.display();
            lines.push(format!("{WARNING}cannot make {path} private: {cause}"));
        }
    }
    Ok(lines)
}

impl Survey {
    /// Reads the directories, and checks that the formatted ones belong to this node and to one
    /// cluster.
    fn take(settings: &Settings, cluster_id: Option<&str>) -> Result<Self> {
        let log_dirs = settings.broker.iter().flat_map(|config| &config.log_dirs);
        let metadata = settings
            .controller
            .iter()
            .map(|config| &config.metadata_log_dir);
        let paths: Vec<&PathBuf> = log_dirs.chain(metadata).collect();
        let mut states = Vec::new();
        for path in &paths {
            states.push(((*path).clone(), read_state(path, &paths)?));
        }
        let survey = Self(states);
        let found = survey
            .first_formatted()
            .map(|(_, meta)| meta.cluster_id.as_str());
        let expected = cluster_id.or(found).unwrap_or_default();
        for (path, state) in &survey.0 {
            if let State::Formatted(meta) = state {
                check_identity(path, meta, expected, settings.node_id)?;
            }
        }
        Ok(survey)
    }

    fn first_formatted(&self) -> Option<(&Path, &MetaProperties)> {
        self.0.iter().find_map(|(path, state)| match state {
            State::Formatted(meta) => Some((path.as_path(), meta)),
            _ => None,
        })
    }

    fn first_empty(&self) -> Option<&Path> {
        let mut empty = self
            .0
            .iter()
            .filter(|(_, state)| matches!(state, State::Empty));
        empty.next().map(|(path, _)| path.as_path())
    }
}

/// Returns the directory that the operator named: `path`, or its parent if `path` is the default
/// metadata directory.
fn volume(path: &Path) -> &Path {
    path.parent()
        .filter(|parent| path.ends_with(METADATA_DIRECTORY) && *parent != Path::new(""))
        .unwrap_or(path)
}

fn read_state(path: &Path, all: &[&PathBuf]) -> Result<State> {
    let names = std::fs::read_dir(path).and_then(|entries| {
        let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        names.collect::<io::Result<Vec<String>>>()
    });
    let names = match names {
        Ok(names) => names,
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(cause) => return Ok(State::Unreadable(cause)),
    };
    check_not_kafka(&RealDir::new(volume(path)))?;
    if names.iter().any(|name| name == META_PROPERTIES) {
        let file = path.join(META_PROPERTIES);
        let text = match std::fs::read(&file) {
            Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Err(cause) => return Ok(State::Unreadable(cause)),
        };
        let meta = MetaProperties::from_text(&text).map_err(anyhow::Error::msg);
        let context = || {
            format!(
                "{} is damaged; restore it, and do not empty the directory",
                file.display()
            )
        };
        return Ok(State::Formatted(meta.with_context(context)?));
    }
    // A directory still counts as empty if it contains only these harmless entries:
    // - hidden files and `lost+found`,
    // - the temporary file of an interrupted `format` command,
    // - another of this node's configured directories,
    // - regular files that no node writes, such as a start script's copy of the cluster id.
    let is_data = |name: &String| {
        let is_other_directory = all.iter().any(|other| other.starts_with(path.join(name)));
        !(name.starts_with('.')
            || name == "lost+found"
            || name.starts_with(META_PROPERTIES)
            || is_other_directory
            || (path.join(name).is_file() && !is_node_file(name)))
    };
    match names.into_iter().filter(is_data).min() {
        None => Ok(State::Empty),
        Some(name) => bail!(
            "{} contains {name} but no {META_PROPERTIES}; use an empty directory, or restore that file if the \
             directory was in use",
            path.display()
        ),
    }
}

/// Whether a file called `name` shows that a node has used the directory that contains it.
fn is_node_file(name: &str) -> bool {
    let original = match name.rsplit_once('.') {
        Some((original, "crc" | "damaged" | "tmp")) => original,
        _ => name,
    };
    NODE_FILES.contains(&original)
        || original.ends_with("-checkpoint")
        || name.bytes().take_while(u8::is_ascii_digit).count() == OFFSET_DIGITS
}

fn check_identity(
    path: &Path,
    meta: &MetaProperties,
    cluster_id: &str,
    node_id: i32,
) -> Result<()> {
    let path = path.display();
    ensure!(
        meta.cluster_id == cluster_id,
        "{path} belongs to cluster {0}, not {cluster_id}; set CLUSTER_ID={0} again, or use another directory",
        meta.cluster_id
    );
    ensure!(
        meta.node_id == node_id,
        "{path} belongs to node {0}, not {node_id}; set node.id={0} again, or use another directory",
        meta.node_id
    );
    Ok(())
}

/// Checks that a directory is writable or, if it does not exist, can be created.
fn check_writable(path: &Path) -> Result<()> {
    let existing = path
        .ancestors()
        .find(|path| path.exists())
        .unwrap_or(Path::new("."));
    let access = rustix::fs::access(existing, Access::WRITE_OK | Access::EXEC_OK);
    access.map_err(|cause| {
        unusable(existing, &cause.into()).context(format!("cannot format {}", path.display()))
    })
}

fn unusable(path: &Path, cause: &io::Error) -> anyhow::Error {
    if cause.kind() == io::ErrorKind::NotADirectory {
        return anyhow!(
            "{} is a file or lies below one; name a directory",
            path.display()
        );
    }
    let user = rustix::process::getuid().as_raw();
    anyhow!(
        "{} is not a writable directory: {cause}; give it to user {user} (chown, or fsGroup in Kubernetes), \
         run as its owner (`user:` in Compose), or change log.dirs",
        path.display()
    )
}
