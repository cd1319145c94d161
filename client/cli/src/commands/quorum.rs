//! `kuorum quorum`: shows and changes the controllers that vote.

use std::time::Duration;

use clap::{Args, Subcommand};
use kuorum_admin_api::{
    self as api, AddVoter, QuorumRole, QuorumVoter, RemoveVoter, ReplaceVoter, VoterChangeReport,
    VoterPatch,
};
use reqwest::Method;
use tokio::time::Instant;

use crate::Global;
use crate::admin::Admin;
use crate::failure::Failure;
use crate::output::{Output, confirm, json, list, note, or_dash, print_line, table};

/// How long to wait by default for a new controller to catch up. This is longer than the default
/// `quorum.learner.timeout.ms`, after which the controllers abandon the addition.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Show, add, remove and replace controllers
#[derive(Debug, Subcommand)]
pub(crate) enum Quorum {
    /// Show the voters, and any controller that is catching up
    Status,
    /// Add a formatted and running controller, and wait until it votes
    Add {
        #[command(flatten)]
        target: Target,
        /// The host:port of its controller.listener
        address: String,
    },
    /// Remove a voter, or cancel the addition of a controller
    Remove {
        #[command(flatten)]
        target: Target,
        /// Skip the confirmation prompt
        #[arg(long)]
        yes: bool,
    },
    /// Replace a voter by a running controller with the same id and a newly formatted directory
    Replace {
        #[command(flatten)]
        target: Target,
        /// The host:port of the new controller's controller.listener; by default the address of the
        /// voter that it replaces
        address: Option<String>,
    },
    /// Update the stored address of a voter that now runs at another address
    SetAddress {
        #[command(flatten)]
        target: Target,
        /// The host:port of its controller.listener
        address: String,
    },
}

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Target {
    /// The controller's node.id
    id: u64,
    /// Only check whether the change can be made
    #[arg(long)]
    dry_run: bool,
}

impl Quorum {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        let mut admin = Admin::new(global)?;
        let path = |id: u64, action: &str| format!("/quorum/voters/{id}{action}");
        let (id, mut report): (u64, VoterChangeReport) = match self {
            Self::Status => return show(&admin.quorum().await?, global.output),
            Self::Add {
                target: Target { id, dry_run },
                address,
            } => {
                let request = AddVoter {
                    id,
                    address,
                    dry_run,
                };
                (
                    id,
                    admin.send(Method::POST, "/quorum/voters", &request).await?,
                )
            }
            Self::Replace {
                target: Target { id, dry_run },
                address,
            } => {
                let request = ReplaceVoter { address, dry_run };
                (
                    id,
                    admin
                        .send(Method::POST, &path(id, "/replace"), &request)
                        .await?,
                )
            }
            Self::SetAddress {
                target: Target { id, dry_run },
                address,
            } => {
                let request = VoterPatch { address, dry_run };
                (
                    id,
                    admin.send(Method::PATCH, &path(id, ""), &request).await?,
                )
            }
            Self::Remove {
                target: Target { id, dry_run },
                yes,
            } => {
                let path = path(id, "/remove");
                let mut report: VoterChangeReport = admin
                    .send(Method::POST, &path, &RemoveVoter { dry_run: true })
                    .await?;
                if !dry_run {
                    confirm(
                        &format!("Without controller {id}, {}.", outcome(&report, "are")),
                        yes,
                    )?;
                    // The command's timeout restarts after the confirmation prompt, so the time
                    // that the user takes to answer does not count.
                    let request = RemoveVoter { dry_run };
                    report = Admin::new(global)?
                        .send(Method::POST, &path, &request)
                        .await?;
                }
                (id, report)
            }
        };
        if report.catching_up {
            await_voter(global, id).await?;
            report.catching_up = false;
        }
        match (global.output, report.dry_run) {
            (Output::Json, _) => json(&report),
            (Output::Table, true) => print_line(&format!(
                "{}; nothing was changed",
                outcome(&report, "would be")
            )),
            (Output::Table, false) => print_line(&outcome(&report, "are")),
        }
    }
}

fn outcome(report: &VoterChangeReport, verb: &str) -> String {
    let failures = match report.tolerated_failures {
        0 => "none".to_owned(),
        count => count.to_string(),
    };
    format!(
        "the voters {verb} {}, of which {failures} may fail",
        list(&report.voters)
    )
}

async fn await_voter(global: &Global, id: u64) -> Result<(), Failure> {
    note(&format!("waiting for controller {id} to catch up …"));
    let deadline = Instant::now() + global.explicit_timeout().unwrap_or(CATCH_UP_TIMEOUT);
    while Instant::now() < deadline {
        let quorum = Admin::new(global)?.quorum().await?;
        if quorum.leader.is_some() && !quorum.changing {
            return match quorum.voters.iter().any(|voter| voter.id == id) {
                true => Ok(()),
                false => Err(Failure::refused(format!(
                    "controller {id} did not catch up within quorum.learner.timeout.ms, or its \
                     addition was cancelled. It is not a voter; its log may say why"
                ))),
            };
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(Failure::unreachable(format!(
        "controller {id} is still catching up: follow it with `kuorum quorum status`, or cancel \
         with `kuorum quorum remove {id}`"
    )))
}

fn show(quorum: &api::Quorum, output: Output) -> Result<(), Failure> {
    if output == Output::Json {
        return json(quorum);
    }
    let members = quorum.voters.iter().chain(&quorum.learners);
    table(
        &["CONTROLLER", "ROLE", "ADDRESS", "END", "LAG", "DIRECTORY"],
        members.map(|member| [row(member), vec![member.directory_id.clone()]].concat()),
    )?;
    if quorum.leader.is_none() {
        note("no controller is active: `kuorum status` says why");
    }
    Ok(())
}

/// Returns a member's id, role, address, log end and lag.
pub(crate) fn row(member: &QuorumVoter) -> Vec<String> {
    let silent = member.reachable == Some(false);
    let role = match member.role {
        _ if silent => "unreachable",
        QuorumRole::Leader => "active",
        QuorumRole::Follower => "follower",
        QuorumRole::Learner => "catching up",
    };
    vec![
        member.id.to_string(),
        role.to_owned(),
        member.address.clone(),
        or_dash(member.log_end_offset),
        // Hide the lag of an unreachable voter, because the last known value is out of date.
        or_dash(member.lag.filter(|_| !silent)),
    ]
}
