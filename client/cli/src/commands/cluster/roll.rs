//! `kuorum cluster roll`: restarts one node at a time.
//!
//! Invariant: a node is restarted only immediately after the controllers have confirmed that it may
//! stop, and only after the previous node has restarted and caught up.

use std::time::{Duration, Instant};

use clap::Args;
use kuorum_admin_api::{HealthReason, NodeRole, StopCheck, StopChecks};
use serde_json::json;
use tokio::process::Command;

use crate::Global;
use crate::admin::Admin;
use crate::commands::brokers::stop_check::{Scope, name, refusal, role};
use crate::failure::{Exit, Failure};
use crate::output::{Output, fail_on_closed_pipe, json, note, print_line};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the command waits for a node before printing the reason for the wait.
const NOTE_DELAY: Duration = Duration::from_secs(10);
/// How long the command waits for a login on each listener that had logins before the restart.
const FIRST_LOGIN_WAIT: Duration = Duration::from_secs(15);

#[derive(Debug, Args)]
pub(crate) struct Roll {
    /// The shell command that restarts one node. It runs with the environment variables NODE_ID,
    /// NODE_HOST, NODE_ROLE (broker, controller, or node for both) and NODE_UNIT (kuorum-broker,
    /// kuorum-controller, or kuorum-server for both). Example: 'ssh $NODE_HOST sudo systemctl
    /// restart $NODE_UNIT'
    #[arg(long, value_name = "COMMAND")]
    exec: String,
    #[command(flatten)]
    scope: Scope,
    /// The timeout for each of three steps: waiting until a node may stop, running the --exec
    /// command, and waiting until the node has caught up
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    wait: u32,
    /// Also restart nodes that can never stop safely, such as one with a partition's only replica
    #[arg(long)]
    allow_outage: bool,
    /// Show the order, and restart nothing
    #[arg(long)]
    dry_run: bool,
}

impl Roll {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        if self.exec.trim().is_empty() {
            return Err(Failure::usage(
                "--exec is empty: give the command that restarts one node",
            ));
        }
        let path = format!("/stop-checks{}", self.scope.query());
        let StopChecks { items: mut nodes } = Admin::new(global)?.get(&path).await?;
        nodes.sort_by_key(order);
        for node in &nodes {
            let mut lasting = self.obstacles(node);
            lasting.retain(StopCheck::is_lasting);
            if !lasting.is_empty() {
                return Err(Failure::refused(format!(
                    "{}\nNothing was restarted. --allow-outage accepts this outage.",
                    refusal(&name(node), &lasting)
                )));
            }
        }
        let names: Vec<String> = nodes.iter().map(name).collect();
        let verb = match self.dry_run {
            true => "would restart",
            false => "restarted",
        };
        if !self.dry_run {
            fail_on_closed_pipe();
        }
        for (done, node) in nodes.iter().enumerate() {
            if !self.dry_run
                && let Err(failure) = self.restart(global, node.id).await
            {
                return Err(Failure {
                    exit: if done > 0 {
                        Exit::Partial
                    } else {
                        failure.exit
                    },
                    message: stopped(&failure, &names[done..]),
                });
            }
            if global.output == Output::Table {
                let left = &names[done + 1..];
                match print_line(&format!("{verb} {}", names[done])) {
                    Err(failure) if !self.dry_run && !left.is_empty() => {
                        return Err(Failure::partial(stopped(&failure, left)));
                    }
                    printed => printed?,
                }
            }
        }
        match global.output {
            Output::Json => json(&json!({ "nodes": names, "dry_run": self.dry_run })),
            Output::Table => Ok(()),
        }
    }

    /// Returns the reasons why `node` may not stop, except those that `--allow-outage` overrides.
    fn obstacles(&self, node: &StopCheck) -> Vec<HealthReason> {
        let mut obstacles = node.obstacles.clone();
        obstacles.retain(|it| !(self.allow_outage && StopCheck::is_lasting(it)));
        obstacles
    }

    async fn restart(&self, global: &Global, id: i32) -> Result<(), Failure> {
        let not_safe = |node: &StopCheck| {
            let obstacles = self.obstacles(node);
            (!obstacles.is_empty()).then(|| refusal(&name(node), &obstacles))
        };
        let before = self.wait_while(global, id, not_safe).await?;
        note(&format!("restarting {}", name(&before)));
        self.execute(&before).await?;
        let not_back = |node: &StopCheck| not_back(&before, node);
        self.wait_while(global, id, not_back).await?;
        // Wait until clients have logged in to the restarted broker, which shows that logins still
        // work. This takes a while, because clients reconnect only once the broker leads partitions
        // again.
        let deadline =
            Instant::now() + FIRST_LOGIN_WAIT.min(Duration::from_secs(self.wait.into()) / 2);
        let no_login = |node: &StopCheck| {
            let mut unused = node.unused_listeners.iter();
            let listener = unused.find(|name| !before.unused_listeners.contains(name))?;
            let is_early = Instant::now() < deadline;
            is_early.then(|| {
                format!(
                    "no client has logged in to {listener} of {} yet",
                    name(node)
                )
            })
        };
        self.wait_while(global, id, no_login).await.map(drop)
    }

    async fn execute(&self, node: &StopCheck) -> Result<(), Failure> {
        let mut command = Command::new("sh");
        command
            .args(["-c", &self.exec])
            .env("NODE_ID", node.id.to_string())
            .env("NODE_HOST", &node.host)
            .env("NODE_ROLE", role(node))
            .env("NODE_UNIT", unit(node))
            .stdout(std::io::stderr());
        let timeout = Duration::from_secs(self.wait.into());
        let problem = match tokio::time::timeout(timeout, command.status()).await {
            Ok(Ok(status)) if status.success() => return Ok(()),
            Ok(Ok(status)) => format!("failed ({status})"),
            Ok(Err(error)) => format!("cannot be run: {error}"),
            Err(_) => format!("is still running after {} s", self.wait),
        };
        let message = format!("the command for {} {problem}", name(node));
        Err(Failure::partial(message))
    }

    /// Polls the controllers for the state of node `id` until `reason_to_wait` returns `None`, and
    /// returns that state.
    async fn wait_while(
        &self,
        global: &Global,
        id: i32,
        reason_to_wait: impl Fn(&StopCheck) -> Option<String>,
    ) -> Result<StopCheck, Failure> {
        let (began, mut noted) = (Instant::now(), false);
        loop {
            let mut failure = match self.scope.check(global, id).await {
                Ok(node) => match reason_to_wait(&node) {
                    Some(reason) => Failure::refused(reason),
                    None => return Ok(node),
                },
                // Keep waiting if the admin API is unreachable, because the controller being
                // queried may be the node that is restarting.
                Err(failure) if failure.exit == Exit::Unreachable => failure,
                Err(failure) => return Err(failure),
            };
            if began.elapsed().as_secs() >= u64::from(self.wait) {
                failure.message = format!("after {} s: {}", self.wait, failure.message);
                return Err(failure);
            }
            if !noted && began.elapsed() >= NOTE_DELAY {
                noted = true;
                note(&format!("waiting: {}", failure.message));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns the systemd unit that runs a node with these roles.
fn unit(node: &StopCheck) -> &'static str {
    match node.roles[..] {
        [NodeRole::Broker] => "kuorum-broker",
        [NodeRole::Controller] => "kuorum-controller",
        _ => "kuorum-server",
    }
}

/// Says why the roll has stopped, and which nodes are `left`.
fn stopped(failure: &Failure, left: &[String]) -> String {
    let (why, left) = (&failure.message, left.join(", "));
    format!("{why}\nThe roll has stopped. Not done: {left}")
}

/// Returns the sort key for the restart order. Nodes that are down come first, because stopping
/// other nodes may be unsafe until they are back. Controllers come before brokers, as in an
/// upgrade. The active controller comes after the standby controllers, so that only one election is
/// needed.
fn order(node: &StopCheck) -> impl Ord + use<> {
    let is_broker = node.roles.contains(&NodeRole::Broker);
    (node.caught_up, is_broker, node.active_controller, node.id)
}

/// Returns why a node does not count as restarted yet, or `None` if it does. The `--exec` command
/// may return before the node has even stopped, so this compares the node's state `before` the
/// command with its state `now`.
fn not_back(before: &StopCheck, now: &StopCheck) -> Option<String> {
    let is_same = |before: Option<i64>, now: Option<i64>| now.is_some() && now == before;
    let problem = if is_same(before.broker_epoch, now.broker_epoch) {
        "its broker has not restarted"
    } else if is_same(
        before.controller_started_at_ms,
        now.controller_started_at_ms,
    ) {
        "its controller has not restarted"
    } else if !now.caught_up {
        "it has not caught up"
    } else {
        return None;
    };
    Some(format!("{} is not back: {problem}", name(now)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: i32, broker_epoch: Option<i64>, started: Option<i64>, up: bool) -> StopCheck {
        let broker = broker_epoch.map(|_| NodeRole::Broker);
        let controller = started.map(|_| NodeRole::Controller);
        StopCheck {
            id,
            roles: broker.into_iter().chain(controller).collect(),
            host: String::new(),
            safe: true,
            obstacles: Vec::new(),
            caught_up: up,
            active_controller: id == 1,
            broker_epoch,
            controller_started_at_ms: started,
            unused_listeners: Vec::new(),
        }
    }

    #[test]
    fn stopped_nodes_go_first_then_standbys_the_active_controller_and_brokers() {
        let mut nodes = [
            node(1, None, Some(0), true),
            node(2, Some(0), None, true),
            node(3, None, Some(0), true),
            node(4, Some(0), None, false),
        ];
        nodes.sort_by_key(order);
        assert_eq!(nodes.map(|node| node.id), [4, 3, 1, 2]);
    }

    #[test]
    fn each_kind_of_node_has_a_unit_that_always_restarts_it() {
        for (broker, controller, program) in [
            (Some(0), None, "broker"),
            (None, Some(0), "controller"),
            (Some(0), Some(0), "server"),
        ] {
            let unit = unit(&node(1, broker, controller, true));
            let text =
                std::fs::read_to_string(format!("../../deploy/systemd/{unit}.service")).unwrap();
            assert!(text.contains(&format!("/kuorum-{program} run")), "{text}");
            assert!(text.contains("\nRestart=always\n"), "{text}");
        }
    }

    #[test]
    fn a_node_is_back_when_each_role_has_restarted_and_caught_up() {
        let before = node(1, Some(5), Some(100), true);
        for (epoch, started, caught_up, problem) in [
            (5, Some(200), true, "broker has not restarted"),
            (9, Some(100), true, "controller has not restarted"),
            (9, None, false, "has not caught up"),
            (9, Some(200), false, "has not caught up"),
            (9, Some(200), true, "back now"),
        ] {
            let found = not_back(&before, &node(1, Some(epoch), started, caught_up));
            let found = found.unwrap_or_else(|| "back now".to_owned());
            assert!(found.ends_with(problem), "{found}");
        }
    }
}
