//! `kuorum brokers check-stop`: says whether a node may stop now.

use clap::{Args, ValueEnum};
use kuorum_admin_api::{HealthReason, NodeRole, StopCheck};

use crate::Global;
use crate::admin::Admin;
use crate::failure::Failure;
use crate::output::{Output, fail_on_closed_pipe, json, print_line};

/// The maximum number of partitions listed in a message. The `-o json` output lists more.
const NAMED: usize = 20;

#[derive(Debug, Args)]
pub(crate) struct CheckStop {
    /// The id of the broker or controller
    id: i32,
    #[command(flatten)]
    scope: Scope,
}

/// Selects whether a command applies to a node's broker, its controller or both.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Scope {
    /// Apply only to the node's broker or only to its controller. Without this option, a broker and
    /// a controller with the same id count as one node
    #[arg(long, value_enum)]
    role: Option<Role>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Role {
    Broker,
    Controller,
}

impl Scope {
    /// The query string of a stop check.
    pub(crate) fn query(self) -> &'static str {
        match self.role {
            Some(Role::Broker) => "?role=broker",
            Some(Role::Controller) => "?role=controller",
            None => "",
        }
    }

    /// Checks one node.
    pub(crate) async fn check(self, global: &Global, id: i32) -> Result<StopCheck, Failure> {
        let path = format!("/stop-checks/{id}{}", self.query());
        Admin::new(global)?.get(&path).await
    }
}

impl CheckStop {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        let check = self.scope.check(global, self.id).await?;
        if !check.safe {
            fail_on_closed_pipe();
        }
        match global.output {
            Output::Json => json(&check)?,
            Output::Table if check.safe => print_line(&format!("{} may stop now", name(&check)))?,
            Output::Table => {}
        }
        match check.safe {
            true => Ok(()),
            false => Err(Failure::refused(refusal(&check, &check.obstacles))),
        }
    }
}

/// Returns the name of the node's role: `broker`, `controller`, or `node` if it has both roles.
pub(crate) fn role(check: &StopCheck) -> &'static str {
    match check.roles[..] {
        [NodeRole::Broker] => "broker",
        [NodeRole::Controller] => "controller",
        _ => "node",
    }
}

pub(crate) fn name(check: &StopCheck) -> String {
    format!("{} {}", role(check), check.id)
}

/// Says why a node may not stop.
pub(crate) fn refusal(check: &StopCheck, obstacles: &[HealthReason]) -> String {
    let mut lines = vec![format!("{} may not stop now", name(check))];
    for obstacle in obstacles {
        lines.push(format!("{}: {}", obstacle.code, obstacle.cause));
        let named = &obstacle.sample[..obstacle.sample.len().min(NAMED)];
        match obstacle.count.saturating_sub(named.len()) {
            _ if named.is_empty() => {}
            0 => lines.push(format!("  {}", named.join(", "))),
            more => lines.push(format!("  {} and {more} more", named.join(", "))),
        }
        lines.push(format!("  to fix: {}", obstacle.cure));
    }
    lines.join("\n")
}
