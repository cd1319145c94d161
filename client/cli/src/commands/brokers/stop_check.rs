//! `kuorum brokers check-stop`: says whether a node, or a whole rack, may stop now.

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args, ValueEnum};
use kuorum_admin_api::{HealthReason, NodeRole, RackStopCheck, StopCheck};
use serde::Serialize;

use crate::Global;
use crate::admin::{Admin, percent_encoded};
use crate::failure::Failure;
use crate::output::{Output, fail_on_closed_pipe, json, named, note, print_line, visible};

/// The maximum number of partitions listed in a message. The `-o json` output lists more.
const NAMED: usize = 20;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("what").required(true).args(["id", "rack"])))]
pub(crate) struct CheckStop {
    /// The id of the broker or controller
    id: Option<i32>,
    /// Instead of one node, check all brokers and controllers of this rack together
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    rack: Option<String>,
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
        if let Some(id) = self.id {
            let check = self.scope.check(global, id).await?;
            return answer(global.output, &check, &name(&check), &check.obstacles);
        }
        let rack = percent_encoded(&self.rack.unwrap_or_default());
        let path = format!("/racks/{rack}/stop-check{}", self.scope.query());
        let check: RackStopCheck = Admin::new(global)?.get(&path).await?;
        note_voters_without_rack(&check.voters_without_rack);
        let name = format!("rack {}", visible(&check.rack));
        answer(global.output, &check, &name, &check.obstacles)
    }
}

/// Prints the result of a `check` of the node or rack `name`, and fails if there are `obstacles`.
fn answer(
    output: Output,
    check: &impl Serialize,
    name: &str,
    obstacles: &[HealthReason],
) -> Result<(), Failure> {
    let is_safe = obstacles.is_empty();
    if !is_safe {
        fail_on_closed_pipe();
    }
    match output {
        Output::Json => json(check)?,
        Output::Table if is_safe => print_line(&format!("{name} may stop now"))?,
        Output::Table => {}
    }
    match is_safe {
        true => Ok(()),
        false => Err(Failure::refused(refusal(name, obstacles))),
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

/// Says why the node or rack `name` may not stop.
pub(crate) fn refusal(name: &str, obstacles: &[HealthReason]) -> String {
    let mut lines = vec![format!("{name} may not stop now")];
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

pub(crate) fn note_voters_without_rack(voters: &[u64]) {
    if !voters.is_empty() {
        let voters = named("controller", voters);
        note(&format!("not responding, or without broker.rack: {voters}"));
    }
}
