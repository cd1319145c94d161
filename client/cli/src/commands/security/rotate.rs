//! `kuorum security rotate-ca`: replaces the certificate authority of a running cluster, in the
//! steps `trust`, `reissue` and `retire`.
//!
//! Invariant: after each step, every trust store in the directory accepts every node's certificate.
//! The files `ca.next.pem` and `ca.previous.pem` record the progress. A step records its completion
//! last, so that an interrupted step can be run again.

use std::fs;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use serde_json::json;

use super::authority::{Authority, Node, certificates};
use super::{
    CA_CERTIFICATE, CA_KEY, KEY_STORE, PRIVATE, PUBLIC, absolute, create, failed, open_authority,
    read, replace,
};
use crate::failure::Failure;
use crate::output::{Output, json, print_line};

/// The file that holds the new certificate authority's key and certificate while the authority is
/// being replaced. `rotate-ca trust` creates it, and it exists until `rotate-ca reissue` is
/// complete.
const NEXT: &str = "ca.next.pem";
/// The file that holds the old certificate authority's certificate while the authority is being
/// replaced. It exists from the end of `rotate-ca trust` until `rotate-ca retire` is complete.
const PREVIOUS: &str = "ca.previous.pem";

#[derive(Debug, Args)]
pub(crate) struct RotateCa {
    /// The step to take
    step: Step,
    /// The directory that `kuorum security init` wrote
    #[arg(long, default_value = "kuorum-security")]
    dir: PathBuf,
    /// How many days the nodes' new certificates are valid
    #[arg(long, default_value_t = 730, value_parser = clap::value_parser!(u16).range(1..=3650))]
    days: u16,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Step {
    /// Create a new certificate authority, and add it to every ca.pem
    Trust,
    /// Give every node a certificate from the new certificate authority
    Reissue,
    /// Remove the old certificate authority from every ca.pem
    Retire,
}

impl RotateCa {
    pub(super) fn run(self, output: Output) -> Result<(), Failure> {
        let directory = absolute(&self.dir)?;
        let nodes = self.apply(&directory)?;
        if output == Output::Json {
            return json(&json!({ "directory": directory, "nodes": nodes }));
        }
        let (dir, nodes) = (directory.display(), nodes.join(", "));
        let text = match self.step {
            Step::Trust => format!(
                "Added a new authority to {dir}/{CA_CERTIFICATE} and to that of: {nodes}\n\n\
                 Next:\n\
                 1. Copy {CA_CERTIFICATE} to every machine, and to every client. Nodes use it within 10 \
                 seconds;\n   Java and librdkafka clients need a restart.\n\
                 2. Only then run `kuorum security rotate-ca reissue`."
            ),
            Step::Reissue => format!(
                "Issued certificates from the new authority for: {nodes}\n\n\
                 Next:\n\
                 1. Copy {dir}/nodes/NAME/{KEY_STORE} over each machine's file, and wait 10 seconds.\n\
                 2. Only then run `kuorum security rotate-ca retire`."
            ),
            Step::Retire => format!(
                "Removed the old authority from {dir}/{CA_CERTIFICATE} and from that of: {nodes}\n\n\
                 Next:\n\
                 1. Copy {CA_CERTIFICATE} to every machine, and to every client.\n\
                 2. If the old key was stolen, restart each node too: open connections outlive a reload."
            ),
        };
        text.lines().try_for_each(print_line)
    }

    /// Performs the selected rotation step on the files in `directory`. Returns the names of the
    /// nodes found there.
    fn apply(&self, directory: &Path) -> Result<Vec<String>, Failure> {
        let authority = open_authority(directory)?;
        let nodes = list_nodes(directory)?;
        let home = |node: &Node| directory.join("nodes").join(&node.name);
        let homes = nodes.iter().map(home).chain([directory.to_owned()]);
        let trust_stores: Vec<_> = homes.map(|home| home.join(CA_CERTIFICATE)).collect();
        let (next, previous) = (directory.join(NEXT), directory.join(PREVIOUS));
        match (self.step, next.exists(), previous.exists()) {
            (Step::Trust, _, false) => {
                if !next.exists() {
                    let new = Authority::generate()?;
                    create(&next, &(new.key_pem() + &new.pem), PRIVATE)?;
                }
                let added = open_next(&next)?.certificate();
                for path in &trust_stores {
                    let others = without(&read(path)?, &added);
                    replace(path, &format!("{}\n{added}", others.trim_end()), PUBLIC)?;
                }
                create(&previous, &authority.certificate(), PUBLIC)?;
            }
            (Step::Reissue, true, true) => {
                let new = open_next(&next)?;
                for path in &trust_stores {
                    if Authority::open(read(path)?, &new.key_pem()).is_none() {
                        return Err(Failure::usage(format!(
                            "{} lacks the new authority; delete {PREVIOUS} and run `rotate-ca trust` again",
                            path.display()
                        )));
                    }
                }
                for node in &nodes {
                    let path = home(node).join(KEY_STORE);
                    let node = node.clone().or_hosts_of(&read(&path)?);
                    replace(&path, &new.issue(&node, self.days)?, PRIVATE)?;
                }
                replace(&directory.join(CA_KEY), &new.key_pem(), PRIVATE)?;
                fs::remove_file(&next).map_err(failed("remove", &next))?;
            }
            (Step::Retire, false, true) => {
                let retired = read(&previous)?;
                if without(&authority.certificate(), &retired).is_empty() {
                    return Err(Failure::usage(format!(
                        "{CA_KEY} still belongs to the old authority; delete {PREVIOUS} and start again \
                         with `rotate-ca trust`"
                    )));
                }
                for node in &nodes {
                    if !authority.has_issued(&read(&home(node).join(KEY_STORE))?) {
                        return Err(Failure::usage(format!(
                            "{0} has no certificate from the new authority; run `kuorum security init \
                             --renew --nodes {0}` and copy its {KEY_STORE} first",
                            node.name
                        )));
                    }
                }
                for path in &trust_stores {
                    replace(path, &without(&read(path)?, &retired), PUBLIC)?;
                }
                fs::remove_file(&previous).map_err(failed("remove", &previous))?;
            }
            (_, has_next, has_previous) => {
                let step = match (has_next, has_previous) {
                    (_, false) => "trust",
                    (true, true) => "reissue",
                    (false, true) => "retire",
                };
                return Err(Failure::usage(format!(
                    "the next step in {} is `kuorum security rotate-ca {step}`",
                    directory.display()
                )));
            }
        }
        Ok(nodes.into_iter().map(|node| node.name).collect())
    }
}

fn list_nodes(directory: &Path) -> Result<Vec<Node>, Failure> {
    let directory = directory.join("nodes");
    let mut nodes = Vec::new();
    for entry in fs::read_dir(&directory).map_err(failed("read", &directory))? {
        let entry = entry.map_err(failed("read", &directory))?;
        if entry.path().join(KEY_STORE).exists() {
            nodes.push(Node::parse(&entry.file_name().to_string_lossy()).map_err(Failure::usage)?);
        }
    }
    nodes.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(nodes)
}

fn open_next(path: &Path) -> Result<Authority, Failure> {
    let text = read(path)?;
    Authority::open(text.clone(), &text).ok_or_else(|| {
        Failure::usage(format!(
            "{} is not an authority that this command wrote",
            path.display()
        ))
    })
}

/// Removes the certificates of `removed` from a trust store, and keeps whatever else is in it.
fn without(trust_store: &str, removed: &str) -> String {
    let found =
        certificates(trust_store).filter(|(_, der)| certificates(removed).any(|it| it.1 == *der));
    found.fold(trust_store.to_owned(), |rest, (text, _)| {
        rest.replacen(text, "", 1)
    })
}

#[cfg(test)]
mod tests {
    use super::super::Init;
    use super::*;

    #[test]
    fn the_steps_run_in_order_and_keep_other_authorities() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path();
        let text = |name: &str| read(&dir.join(name)).unwrap();
        let add = |node: &str| {
            let nodes = vec![Node::parse(node).unwrap()];
            let init = Init {
                nodes,
                dir: dir.to_owned(),
                install_dir: None,
                renew: false,
                days: 1,
            };
            init.write().unwrap();
        };
        let rotate = |step| {
            RotateCa {
                step,
                dir: dir.to_owned(),
                days: 1,
            }
            .apply(dir)
        };
        let refusal = |step| rotate(step).unwrap_err().message;
        add("a=10.0.0.1");
        let (old, old_key) = (text(CA_CERTIFICATE), text(CA_KEY));
        let other = Authority::generate().unwrap().pem;
        let edited = format!("{other}{}", old.trim_end()).replace('\n', "\r\n");
        fs::write(dir.join("nodes/a/ca.pem"), edited).unwrap();

        assert!(refusal(Step::Reissue).contains("rotate-ca trust"));
        rotate(Step::Trust).unwrap();
        assert!(refusal(Step::Retire).contains("rotate-ca reissue"));
        add("b");
        assert_eq!(certificates(&text("nodes/b/ca.pem")).count(), 2);
        assert_eq!(rotate(Step::Reissue).unwrap(), ["a", "b"]);
        assert!(refusal(Step::Trust).contains("rotate-ca retire"));
        assert_eq!(text("ca.key.1"), old_key);
        let reissued = text("nodes/a/node.pem");
        assert!(reissued.contains(" 10.0.0.1 "));

        fs::write(dir.join("nodes/a/node.pem"), text("nodes/a/node.pem.1")).unwrap();
        assert!(refusal(Step::Retire).contains("a has no certificate"));
        fs::write(dir.join("nodes/a/node.pem"), reissued).unwrap();
        rotate(Step::Retire).unwrap();
        let new = open_authority(dir).unwrap().certificate();
        assert!(new != old && text(CA_CERTIFICATE) == new);
        assert_eq!(text("nodes/a/ca.pem").replace('\r', ""), other + &new);
        rotate(Step::Trust).unwrap();
    }
}
