//! `kuorum brokers decommission`: empties a broker and follows the progress.
//!
//! The controllers do the work, so it goes on if this command is interrupted.

use std::time::Duration;

use clap::Args;
use kuorum_admin_api::{Broker, Decommission as Progress, DecommissionState};
use reqwest::Method;
use serde_json::json;
use tokio::time::Instant;

use crate::Global;
use crate::admin::Admin;
use crate::commands::balancer::{blocker_line, size};
use crate::failure::Failure;
use crate::output::{Output, counted, json, note, print_line};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct Decommission {
    /// The broker id
    id: i32,
    /// Return as soon as the decommission has started. By default, the command waits until it
    /// finishes, or until --timeout expires if that is given
    #[arg(long, group = "action")]
    no_wait: bool,
    /// Only show the progress and what is blocking it
    #[arg(long, group = "action")]
    status: bool,
    /// Cancel the decommission, so that the broker keeps its remaining replicas and can receive new
    /// ones
    #[arg(long, group = "action")]
    cancel: bool,
}

impl Decommission {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        let (id, admin) = (self.id, Admin::new(global)?);
        let path = format!("/brokers/{id}/decommission");
        if self.cancel {
            admin.delete(&path).await?;
            return match global.output {
                Output::Json => json(&json!({ "cancelled": id })),
                Output::Table => print_line(&format!(
                    "broker {id} is not being decommissioned; moves that have started will finish"
                )),
            };
        }
        let mut progress: Progress = match self.status {
            true => admin.get(&path).await?,
            false => admin.send(Method::POST, &path, &json!({})).await?,
        };
        if self.status || self.no_wait {
            return match global.output {
                Output::Json => json(&progress),
                Output::Table => lines(&progress)
                    .iter()
                    .try_for_each(|line| print_line(line)),
            };
        }
        progress = follow(global, &path, progress).await?;
        if progress.stopped {
            let unregistered = Admin::new(global)?.delete(&format!("/brokers/{id}")).await;
            if unregistered.is_err() && !is_gone(global, id).await {
                return unregistered;
            }
        }
        match (global.output, progress.stopped) {
            (Output::Json, _) => json(&progress),
            (Output::Table, true) => print_line(&format!("broker {id} is empty and unregistered")),
            (Output::Table, false) => {
                print_line(&format!("broker {id} is empty and can be switched off"))?;
                note(&format!(
                    "it is unregistered once it has been off for balancer.replace.after.ms, or at \
                     once with kuorum brokers unregister {id}"
                ));
                Ok(())
            }
        }
    }
}

/// Polls the decommission and prints its progress whenever that changes, until the broker holds no
/// replicas.
async fn follow(global: &Global, path: &str, mut progress: Progress) -> Result<Progress, Failure> {
    let (id, started) = (progress.broker, Instant::now());
    let mut shown = Vec::new();
    while progress.state == DecommissionState::Moving {
        let current = lines(&progress);
        current
            .iter()
            .filter(|line| !shown.contains(*line))
            .for_each(|line| note(line));
        shown = current;
        if global
            .explicit_timeout()
            .is_some_and(|timeout| started.elapsed() >= timeout)
        {
            return Err(Failure::unreachable(format!(
                "broker {id} is not empty yet, and its decommission goes on: see kuorum brokers \
                 decommission {id} --status"
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        progress = match Admin::new(global)?.get(path).await {
            Ok(progress) => progress,
            Err(_) if is_gone(global, id).await => Progress {
                state: DecommissionState::Done,
                stopped: true,
                replicas: 0,
                bytes: 0,
                moves: Vec::new(),
                blockers: Vec::new(),
                ..progress
            },
            Err(failure) => return Err(failure),
        };
    }
    match progress.state {
        DecommissionState::None => Err(Failure::refused(format!(
            "the decommission of broker {id} has been cancelled"
        ))),
        DecommissionState::Moving | DecommissionState::Done => Ok(progress),
    }
}

/// Returns whether the broker is known to be unregistered. The controllers unregister an empty
/// broker by themselves once it has been down for `balancer.replace.after.ms`.
async fn is_gone(global: &Global, id: i32) -> bool {
    let Ok(admin) = Admin::new(global) else {
        return false;
    };
    let brokers = admin.list::<Broker>("/brokers").await;
    brokers.is_ok_and(|brokers| brokers.iter().all(|broker| broker.id != id))
}

fn lines(progress: &Progress) -> Vec<String> {
    let id = progress.broker;
    let summary = match progress.state {
        DecommissionState::None => format!("broker {id} is not being decommissioned"),
        DecommissionState::Done => format!("broker {id} is empty"),
        DecommissionState::Moving => format!(
            "broker {id} has {} left ({}), {} moving",
            counted(progress.replicas as u64, "replica", "replicas"),
            size(progress.bytes),
            progress.moves.len()
        ),
    };
    std::iter::once(summary)
        .chain(progress.blockers.iter().map(blocker_line))
        .collect()
}
