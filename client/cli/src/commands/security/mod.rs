//! `kuorum security`: writes the certificates, settings and first user of a secured cluster.
//!
//! Invariant: existing files are never lost. Running the command again only adds nodes, and
//! renewing a certificate keeps the previous file as a backup.

mod authority;
mod rotate;
mod templates;

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde::Serialize;

use self::authority::{Authority, Node};
use self::templates::Administrator;
use crate::failure::Failure;
use crate::output::{Output, json, print_line};

const CA_CERTIFICATE: &str = "ca.pem";
const CA_KEY: &str = "ca.key";
const ADMIN_JAVA: &str = "admin.properties";
const ADMIN_LIBRDKAFKA: &str = "admin.librdkafka.properties";
const ADMIN_SCRAM: &str = "admin.scram";
/// Holds the latest `--install-dir`, for later runs.
const INSTALL_DIR: &str = "install-dir";
const KEY_STORE: &str = "node.pem";
const SETTINGS: &str = "security.properties";

const PRIVATE: u32 = 0o600;
const PUBLIC: u32 = 0o644;

#[derive(Debug, Subcommand)]
pub(crate) enum Security {
    /// Generate a certificate authority, node certificates and settings, and admin credentials
    ///
    /// Run it again with the same --dir to add nodes, or with --renew to renew their certificates.
    #[command(after_help = "Examples:
  kuorum security init --nodes kafka-1.example.com,kafka-2.example.com,kafka-3.example.com
  kuorum security init --nodes kafka-4=kafka-4.example.com+10.0.0.4
  kuorum security init --nodes kafka-4 --renew")]
    Init(Init),
    /// Replace the certificate authority that `init` created, in three steps and without a restart
    #[command(
        after_help = "Example, copying the changed files to the machines after each step:
  kuorum security rotate-ca trust
  kuorum security rotate-ca reissue
  kuorum security rotate-ca retire"
    )]
    RotateCa(rotate::RotateCa),
}

#[derive(Debug, Args)]
pub(crate) struct Init {
    /// Comma-separated host names or IP addresses, one per machine. For a machine with several
    /// addresses, write NAME=HOST+HOST
    #[arg(long, required = true, value_delimiter = ',', num_args = 1.., value_name = "HOST", value_parser = Node::parse)]
    nodes: Vec<Node>,
    /// The directory to write to
    #[arg(long, default_value = "kuorum-security")]
    dir: PathBuf,
    /// The directory where you will install each node's files. The generated settings use this
    /// path. Defaults to the one last given for this --dir, or else to nodes/NAME under --dir
    #[arg(long, value_name = "DIR")]
    install_dir: Option<PathBuf>,
    /// Issue new certificates for the nodes in --nodes, which must already be in --dir. The old
    /// certificates are kept as backups
    #[arg(long)]
    renew: bool,
    /// How many days the nodes' certificates are valid
    #[arg(long, default_value_t = 730, value_parser = clap::value_parser!(u16).range(1..=3650))]
    days: u16,
}

/// The results of one run of the command.
#[derive(Debug, Default, Serialize)]
struct Summary {
    directory: PathBuf,
    install_dir: Option<PathBuf>,
    created_authority: bool,
    added: Vec<String>,
    renewed: Vec<String>,
    unchanged: Vec<String>,
}

impl Security {
    pub(crate) fn run(self, output: Output) -> Result<(), Failure> {
        let init = match self {
            Self::Init(init) => init,
            Self::RotateCa(rotate) => return rotate.run(output),
        };
        let summary = init.write()?;
        match output {
            Output::Json => json(&summary),
            Output::Table => Init::describe(&summary).lines().try_for_each(print_line),
        }
    }
}

impl Init {
    fn write(&self) -> Result<Summary, Failure> {
        let directory = absolute(&self.dir)?;
        let install_dir = self.install_dir.as_deref().map(absolute).transpose()?;
        let home = |node: &Node| directory.join("nodes").join(&node.name);
        for (index, node) in self.nodes.iter().enumerate() {
            let name = &node.name;
            if self.nodes[..index].iter().any(|other| other.name == *name) {
                return Err(Failure::usage(format!("--nodes lists {name} twice")));
            }
            if self.renew && !home(node).join(KEY_STORE).exists() {
                return Err(Failure::usage(format!(
                    "{} has no node {name} to renew; check --dir, or add the node without --renew",
                    directory.display()
                )));
            }
        }
        let mut summary = Summary {
            directory: directory.clone(),
            created_authority: !directory.join(CA_CERTIFICATE).exists(),
            ..Summary::default()
        };
        let authority = match summary.created_authority {
            true => create_authority_and_administrator(&directory)?,
            false => open_authority(&directory)?,
        };
        summary.install_dir = remember_install_dir(&directory, install_dir)?;
        for node in &self.nodes {
            let home = home(node);
            let key_store = home.join(KEY_STORE);
            if self.renew {
                let node = node.clone().or_hosts_of(&read(&key_store)?);
                replace(&key_store, &authority.issue(&node, self.days)?, PRIVATE)?;
                summary.renewed.push(node.name);
            } else if key_store.exists() {
                summary.unchanged.push(node.name.clone());
            } else {
                create_directory(&home)?;
                let settings =
                    templates::node_settings(summary.install_dir.as_ref().unwrap_or(&home));
                for (name, text) in [(CA_CERTIFICATE, &authority.pem), (SETTINGS, &settings)] {
                    if !home.join(name).exists() {
                        create(&home.join(name), text, PUBLIC)?;
                    }
                }
                create(&key_store, &authority.issue(node, self.days)?, PRIVATE)?;
                summary.added.push(node.name.clone());
            }
        }
        Ok(summary)
    }

    /// Says what was written, and what to do next.
    fn describe(summary: &Summary) -> String {
        let dir = summary.directory.display();
        let mut lines = Vec::new();
        if summary.created_authority {
            lines.push(format!(
                "Created a certificate authority and the user admin in {dir}."
            ));
        }
        for (nodes, what) in [
            (&summary.added, "Added"),
            (&summary.renewed, "Renewed"),
            (
                &summary.unchanged,
                "Already present, and unchanged without --renew",
            ),
        ] {
            if !nodes.is_empty() {
                lines.push(format!("{what}: {}", nodes.join(", ")));
            }
        }
        let mut steps = Vec::new();
        if !summary.added.is_empty() {
            let target = match &summary.install_dir {
                Some(target) => target.display().to_string(),
                None => format!("the same path (or edit the two paths in {SETTINGS})"),
            };
            steps.push(format!(
                "Copy the files in {dir}/nodes/NAME to that machine,\n   \
                 into {target}. The user that runs Kuorum must own them."
            ));
            steps.push(format!(
                "Append {SETTINGS} to the configuration of its controller and of its broker."
            ));
        }
        if summary.created_authority {
            steps.push(format!(
                "Format every controller with the administrator, then start the nodes:\n     \
                 kuorum-controller format --config FILE --cluster-id ID --add-scram-file {dir}/{ADMIN_SCRAM}\n   \
                 For a cluster that already runs, follow docs/security.md instead."
            ));
            steps.push(format!(
                "Connect as admin. Kafka's tools take the same file, and kcat -F takes {ADMIN_LIBRDKAFKA}:\n     \
                 export KUORUM_COMMAND_CONFIG={dir}/{ADMIN_JAVA}\n     \
                 kuorum --admin https://HOST:PORT status"
            ));
            steps.push(format!(
                "Keep {CA_KEY} and the admin files private: they give full access to the cluster."
            ));
        } else if !summary.added.is_empty() {
            steps.push(
                "Format and start it. The other nodes accept it without a change.".to_owned(),
            );
        }
        if !summary.renewed.is_empty() {
            steps.push(format!(
                "Copy {dir}/nodes/NAME/{KEY_STORE} over that machine's file.\n   \
                 It is in use within 10 seconds, without a restart."
            ));
        }
        if !steps.is_empty() {
            lines.push("\nNext:".to_owned());
        }
        lines.extend(
            (1..)
                .zip(steps)
                .map(|(number, step)| format!("{number}. {step}")),
        );
        lines.join("\n")
    }
}

/// Stores and returns the `given` directory. Without one, returns that of an earlier run.
fn remember_install_dir(
    directory: &Path,
    given: Option<PathBuf>,
) -> Result<Option<PathBuf>, Failure> {
    let file = directory.join(INSTALL_DIR);
    if let Some(given) = given {
        fs::write(&file, format!("{}\n", given.display())).map_err(failed("write", &file))?;
        return Ok(Some(given));
    }
    if !file.exists() {
        return Ok(None);
    }
    match Path::new(read(&file)?.trim_end_matches(['\r', '\n'])) {
        stored if stored.is_absolute() => absolute(stored).map(Some),
        _ => Err(Failure::usage(format!(
            "{} holds no absolute path; give --install-dir",
            file.display()
        ))),
    }
}

fn create_authority_and_administrator(directory: &Path) -> Result<Authority, Failure> {
    let authority = Authority::generate()?;
    let administrator = Administrator::generate();
    let trusted = directory.join(CA_CERTIFICATE);
    // Write the CA certificate last. If a later run finds that file, it assumes that all the other
    // files were written too.
    let files = [
        (CA_KEY, authority.key_pem(), PRIVATE),
        (ADMIN_SCRAM, administrator.add_scram(), PRIVATE),
        (ADMIN_JAVA, administrator.java(&trusted), PRIVATE),
        (
            ADMIN_LIBRDKAFKA,
            administrator.librdkafka(&trusted),
            PRIVATE,
        ),
        (CA_CERTIFICATE, authority.pem.clone(), PUBLIC),
    ];
    let mut names = files.iter().map(|(name, ..)| *name).chain(["nodes"]);
    if let Some(name) = names.find(|name| directory.join(name).exists()) {
        return Err(Failure::usage(format!(
            "{} has {name} but no {CA_CERTIFICATE}; restore that file, or choose another --dir",
            directory.display()
        )));
    }
    create_directory(directory)?;
    for (name, text, mode) in files {
        create(&directory.join(name), &text, mode)?;
    }
    Ok(authority)
}

fn open_authority(directory: &Path) -> Result<Authority, Failure> {
    let certificate = read(&directory.join(CA_CERTIFICATE))?;
    let key = read(&directory.join(CA_KEY))?;
    Authority::open(certificate, &key).ok_or_else(|| {
        Failure::usage(format!(
            "{CA_CERTIFICATE} and {CA_KEY} in {} are not a pair that this command wrote; restore \
             them, or choose another --dir",
            directory.display()
        ))
    })
}

/// Makes `path` absolute. Fails if the result cannot be written on one line of a properties file.
fn absolute(path: &Path) -> Result<PathBuf, Failure> {
    let path = std::path::absolute(path).map_err(failed("find", path))?;
    match path.to_str() {
        Some(text) if !text.contains(char::is_control) => Ok(path),
        _ => Err(Failure::usage(format!(
            "the path {} must be UTF-8, without control characters",
            path.display()
        ))),
    }
}

fn failed(verb: &str, path: &Path) -> impl FnOnce(io::Error) -> Failure + use<> {
    let what = format!("cannot {verb} {}", path.display());
    move |error| Failure::usage(format!("{what}: {error}"))
}

fn read(path: &Path) -> Result<String, Failure> {
    let text = fs::read_to_string(path).map_err(failed("read", path))?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

fn create_directory(path: &Path) -> Result<(), Failure> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(failed("create", path))
}

/// Writes a file that must not exist yet.
fn create(path: &Path, text: &str, mode: u32) -> Result<(), Failure> {
    let write = || {
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(mode)
            .open(path)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()
    };
    write().map_err(failed("write", path))
}

/// Replaces a file atomically, because a running node may read it. The previous contents are kept
/// as a backup, under the first unused suffix of `.1`, `.2` and so on.
fn replace(path: &Path, text: &str, mode: u32) -> Result<(), Failure> {
    let mut number = 1;
    while path.with_added_extension(number.to_string()).exists() {
        number += 1;
    }
    let previous = path.with_added_extension(number.to_string());
    fs::copy(path, &previous).map_err(failed("write", &previous))?;
    let temporary = path.with_added_extension(format!("{number}.tmp"));
    create(&temporary, text, mode)?;
    fs::rename(&temporary, path).map_err(failed("replace", path))
}

#[cfg(test)]
mod tests;
