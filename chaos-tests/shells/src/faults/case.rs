//! Generates the cases from the files that the nodes have, the links between them and the table of
//! settings.

use std::collections::BTreeSet;
use std::time::Duration;

use kuorum_checks::faults::{Damage, matches};
use kuorum_metadata::config_def::Scope;
use kuorum_storage::journal::JOURNAL;

use super::archive::cases::{self, ArchiveFault};
use super::files::FileFault;
use super::innocent::Innocent;
use super::role::Role;
use super::settings::Setting;
use crate::cluster::{CLIENT_PORT, HTTP_PORT, INTERNAL_PORT, QUORUM_PORT};

/// How long each sync of a hung disk takes.
const HUNG_SYNC: Duration = Duration::from_secs(20);

/// Which of a node's connections are dropped.
#[derive(Clone, Copy, Debug)]
pub(super) enum Link {
    /// Those that it opens to a peer.
    To(Role),
    /// All between it and a peer.
    Both(Role),
    /// Those that other nodes open to one of its ports.
    Port(u16),
    /// All, including the clients'.
    All,
}

#[derive(Clone, Debug)]
pub(super) enum Fault {
    Archive(ArchiveFault),
    Innocent(Innocent),
    File(FileFault),
    /// All nodes lose power, and this one starts first, with its journal's newest frames damaged.
    Journal(Damage),
    /// All nodes lose power, which discards all their unsynced writes. The faulty node restarts
    /// first.
    UnsyncedLost,
    /// The whole directory is empty, or an older copy. After a power cut, the node starts first.
    Directory {
        is_empty: bool,
        after_power_cut: bool,
    },
    SlowDisk(Duration),
    /// Without any free space, writes fail. Otherwise the node's reserve remains.
    FullDisk {
        free_mib: u64,
    },
    /// A sync fails, of a file whose name has this suffix.
    FailedSync(&'static str),
    SlowLookups(Duration),
    /// The wall clock steps by this many days, and stays wrong across a restart.
    Clock(i64),
    Link(Link),
    /// Each connection to the broker's internal port stalls at the first large response.
    LargePacketsDropped,
    /// The broker is cut off from the cluster while one topic's retention limit is removed and
    /// another topic's compaction is turned off.
    StaleSettings,
    /// The broker starts on an old disk snapshot that still contains a deleted key. The other
    /// replicas have already removed the key's tombstone.
    OlderThanPurge,
    /// All machines start on disk snapshots. The snapshots of this broker and of one controller are
    /// newer than the rest, and those two nodes start last.
    Snapshots,
    /// The directories of two partitions are removed.
    PartitionsDeleted {
        while_running: bool,
    },
    /// Files that the broker had already deleted reappear in its directory, from an older copy of
    /// the directory.
    LingeringFiles,
    /// A bit flips in a replica, and a reassignment drops the two other replicas.
    LastReplicaDamaged,
    Setting {
        setting: Setting,
        is_missing: bool,
    },
}

/// One fault on one node.
#[derive(Clone, Debug)]
pub struct Case {
    /// For example `file/closed.log/flipped/running/leader`.
    pub name: String,
    pub(super) role: Role,
    pub(super) fault: Fault,
    pub(super) variant: Variant,
}

/// The circumstances of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Variant {
    Plain,
    /// The operator goes on working during the fault.
    Busy,
    /// Like `Busy`, and the active controller shares the broker's machine and so suffers the same
    /// fault.
    Combined,
    /// Like `Busy`, and the brokers have a second log directory.
    TwoDirectories,
}

/// The variants other than `Plain`. Each entry has three fields:
///
/// 1. The variant.
/// 2. The prefix that the variant adds to a case's name.
/// 3. Patterns for the names of the cases that also run in this variant. They select one case for
///    each kind of fault and node role.
const VARIANTS: [(Variant, &str, &[&str]); 3] = [
    (
        Variant::Busy,
        "busy",
        &[
            "file/closed.log/flipped/running/*",
            "file/closed.log/unreadable/running/*",
            "file/newest.log/flipped/running/active",
            "file/journal/cut/power-cut/*",
            "disk/empty/stopped/*",
            "disk/older/stopped/*",
            "disk/full/*",
            "disk/failed-sync/*",
            "disk/slow/150ms/*",
            "disk/partitions-deleted/running/*",
            "link/all/*",
            "link/internal-port/*",
            "link/quorum-port/*",
            "link/to-and-from-follower/leader",
            "link/to-and-from-active/leader",
            "link/large-packets/*",
            "lookups/300ms/*",
            "clock/ahead/*",
        ],
    ),
    (
        Variant::Combined,
        "busy/combined",
        &[
            "link/all/leader",
            "link/all/follower",
            "disk/older/stopped/leader",
            "disk/older/power-cut/leader",
            "clock/ahead/leader",
        ],
    ),
    (
        Variant::TwoDirectories,
        "busy/two-directories",
        &[
            "file/closed.log/unreadable/running/leader",
            "disk/failed-sync/leader",
            "disk/failed-sync/follower",
            "disk/unsynced/power-cut/leader",
            "disk/partitions-deleted/stopped/leader",
        ],
    ),
];

impl Case {
    /// Whether the case's name, without the prefix of its variant, matches `pattern`.
    pub(super) fn is_kind(&self, pattern: &str) -> bool {
        let variant = VARIANTS.iter().find(|it| it.0 == self.variant);
        let prefix = variant.map_or(0, |(_, prefix, _)| prefix.len() + 1);
        matches(pattern, &self.name[prefix..])
    }

    /// Whether the whole name matches `pattern`, in which `*` stands for any text.
    pub fn matches(&self, pattern: &str) -> bool {
        matches(pattern, &self.name)
    }
}

pub(super) fn generate(found: &BTreeSet<FileFault>) -> Vec<Case> {
    let mut cases = Vec::new();
    for role in Role::ALL {
        let mut faults = links(role);
        if Role::DISTINCT.contains(&role) {
            faults.extend([files(role, found), disks(), network(role), settings(role)].concat());
            if role.is_broker() {
                faults.extend(journal());
                faults.extend(partitions());
                faults.push(("disk/hung".to_owned(), Fault::SlowDisk(HUNG_SYNC)));
            }
            if role == Role::Leader {
                faults.push(("link/large-packets".to_owned(), Fault::LargePacketsDropped));
            }
            for (name, days) in [("ahead", 30), ("behind", -30)] {
                faults.push((format!("clock/{name}"), Fault::Clock(days)));
            }
        }
        cases.extend(faults.into_iter().map(|(name, fault)| Case {
            name: format!("{name}/{}", role.name()),
            role,
            fault,
            variant: Variant::Plain,
        }));
    }
    let variants = VARIANTS.iter().flat_map(|(variant, prefix, patterns)| {
        let chosen = cases
            .iter()
            .filter(|case| patterns.iter().any(|it| case.matches(it)));
        chosen.map(move |case| Case {
            name: format!("{prefix}/{}", case.name),
            variant: *variant,
            ..case.clone()
        })
    });
    cases.extend(Vec::from_iter(variants));
    cases.extend(cases::all().into_iter().map(|(name, fault)| Case {
        name: format!("archive/{name}"),
        role: Role::Leader,
        fault: Fault::Archive(fault),
        variant: Variant::Plain,
    }));
    cases.extend(Innocent::all().map(|(name, innocent)| Case {
        name: format!("innocent/{name}"),
        role: Role::Leader,
        fault: Fault::Innocent(innocent),
        variant: Variant::Plain,
    }));
    cases.sort_by(|a, b| a.name.cmp(&b.name));
    cases
}

fn files(role: Role, found: &BTreeSet<FileFault>) -> Vec<(String, Fault)> {
    let own = found.iter().filter(|it| it.on_broker == role.is_broker());
    own.map(|it| {
        let state = if it.while_running {
            "running"
        } else {
            "stopped"
        };
        (
            format!("file/{}/{}/{state}", it.kind, it.damage.name()),
            Fault::File(it.clone()),
        )
    })
    .collect()
}

/// The journal gets the cases of any other file too, but only after a power cut is it needed.
fn journal() -> Vec<(String, Fault)> {
    let mut faults = vec![(
        "disk/failed-journal-sync".to_owned(),
        Fault::FailedSync(JOURNAL),
    )];
    for damage in Damage::ALL {
        let name = format!("file/{JOURNAL}/{}/power-cut", damage.name());
        faults.push((name, Fault::Journal(damage)));
    }
    faults
}

/// The faults that affect a broker's partitions as a whole, rather than single files.
fn partitions() -> Vec<(String, Fault)> {
    let deleted = |while_running| Fault::PartitionsDeleted { while_running };
    let faults = [
        ("stale/retention", Fault::StaleSettings),
        ("stale/tombstones", Fault::OlderThanPurge),
        ("stale/snapshots", Fault::Snapshots),
        ("disk/partitions-deleted/running", deleted(true)),
        ("disk/partitions-deleted/stopped", deleted(false)),
        ("disk/lingering-files", Fault::LingeringFiles),
        ("disk/last-replica", Fault::LastReplicaDamaged),
    ];
    faults.map(|(name, fault)| (name.to_owned(), fault)).into()
}

fn disks() -> Vec<(String, Fault)> {
    let mut faults = vec![
        ("disk/full".to_owned(), Fault::FullDisk { free_mib: 25 }),
        ("disk/enospc".to_owned(), Fault::FullDisk { free_mib: 0 }),
        ("disk/failed-sync".to_owned(), Fault::FailedSync(".log")),
        ("disk/unsynced/power-cut".to_owned(), Fault::UnsyncedLost),
    ];
    for time in [150, 2_000].map(Duration::from_millis) {
        faults.push((format!("disk/slow/{time:?}"), Fault::SlowDisk(time)));
    }
    for (contents, is_empty) in [("empty", true), ("older", false)] {
        for (when, after_power_cut) in [("stopped", false), ("power-cut", true)] {
            faults.push((
                format!("disk/{contents}/{when}"),
                Fault::Directory {
                    is_empty,
                    after_power_cut,
                },
            ));
        }
    }
    faults
}

fn links(role: Role) -> Vec<(String, Fault)> {
    let mut faults = Vec::new();
    for peer in Role::ALL.into_iter().filter(|peer| *peer != role) {
        faults.push((
            format!("link/to-{}", peer.name()),
            Fault::Link(Link::To(peer)),
        ));
        if role < peer {
            faults.push((
                format!("link/to-and-from-{}", peer.name()),
                Fault::Link(Link::Both(peer)),
            ));
        }
    }
    faults
}

fn network(role: Role) -> Vec<(String, Fault)> {
    let ports: &[_] = match role.is_broker() {
        true => &[
            ("internal", INTERNAL_PORT),
            ("http", HTTP_PORT),
            ("client", CLIENT_PORT),
        ],
        false => &[("quorum", QUORUM_PORT)],
    };
    let mut faults = vec![("link/all".to_owned(), Fault::Link(Link::All))];
    for (name, port) in ports {
        faults.push((format!("link/{name}-port"), Fault::Link(Link::Port(*port))));
    }
    for time in [300, 5_000].map(Duration::from_millis) {
        faults.push((format!("lookups/{time:?}"), Fault::SlowLookups(time)));
    }
    faults
}

/// A changed file takes a restart, after which the node is made to lead. Its earlier role does not
/// matter, so only one broker and one controller get these cases.
fn settings(role: Role) -> Vec<(String, Fault)> {
    let is_read = |setting: &Setting| match role {
        Role::Leader => setting.key.scope != Scope::Controller,
        Role::Active => !matches!(setting.key.scope, Scope::Broker | Scope::BrokerLive),
        _ => false,
    };
    let mut faults = Vec::new();
    for setting in Setting::all().filter(is_read) {
        for (how, is_missing) in [("missing", true), ("different", false)] {
            faults.push((
                format!("setting/{}/{how}", setting.key.name),
                Fault::Setting {
                    setting,
                    is_missing,
                },
            ));
        }
    }
    faults
}
