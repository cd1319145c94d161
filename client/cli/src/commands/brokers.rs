//! `kuorum brokers`: lists, describes, drains and unregisters brokers.
//!
//! Invariant: draining only moves leadership within the ISR, and lasts until the broker is
//! undrained. A broker is unregistered only on request, or after its decommission.

mod decommission;
pub(super) mod stop_check;

use clap::Subcommand;
use kuorum_admin_api::{Broker, BrokerDisk, BrokerState, Sizes};
use reqwest::Method;
use serde_json::json;

use super::balancer::size;
use crate::Global;
use crate::admin::Admin;
use crate::failure::Failure;
use crate::output::{Output, confirm, counted, json, note, or_dash, print_line, table};
use crate::time;
use decommission::Decommission;
use stop_check::CheckStop;

/// List, describe, drain and unregister brokers
#[derive(Debug, Subcommand)]
pub(crate) enum Brokers {
    /// List brokers
    List,
    /// Show one broker
    Describe {
        /// The broker id
        id: i32,
    },
    /// Say whether a node or a rack may stop now; the exit code is 2 if not
    CheckStop(CheckStop),
    /// Move leadership off a broker until it is undrained, even across restarts
    Drain {
        /// The broker id
        id: i32,
    },
    /// Allow a drained broker to lead partitions again
    Undrain {
        /// The broker id
        id: i32,
    },
    /// Permanently move all replicas off a broker, whether or not it is running
    Decommission(Decommission),
    /// Unregister a stopped broker that holds no replicas
    Unregister {
        /// The broker id
        id: i32,
        /// Skip the confirmation prompt
        #[arg(long)]
        yes: bool,
    },
}

impl Brokers {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        let admin = Admin::new(global)?;
        match self {
            Self::List => {
                let brokers = admin.list("/brokers").await?;
                match global.output {
                    Output::Json => json(&brokers),
                    Output::Table => show(&brokers, Some(&disks(&admin).await)),
                }
            }
            Self::Describe { id } => {
                let broker: Broker = admin.get(&format!("/brokers/{id}")).await?;
                match global.output {
                    Output::Json => json(&broker),
                    Output::Table => describe(&broker, &disks(&admin).await),
                }
            }
            Self::CheckStop(command) => command.run(global).await,
            Self::Drain { id } => set_draining(&admin, global, id, "drain").await,
            Self::Undrain { id } => set_draining(&admin, global, id, "undrain").await,
            Self::Decommission(command) => Box::pin(command.run(global)).await,
            Self::Unregister { id, yes } => {
                confirm(
                    &format!("The cluster will forget broker {id}, until it registers again."),
                    yes,
                )?;
                // Create a new admin client, which starts a new timeout, because the confirmation
                // prompt may have taken a long time.
                let admin = Admin::new(global)?;
                admin.delete(&format!("/brokers/{id}")).await?;
                match global.output {
                    Output::Json => json(&json!({ "unregistered": id })),
                    Output::Table => print_line(&format!("broker {id} is unregistered")),
                }
            }
        }
    }
}

async fn set_draining(
    admin: &Admin,
    global: &Global,
    id: i32,
    action: &str,
) -> Result<(), Failure> {
    let path = format!("/brokers/{id}/{action}");
    let broker: Broker = admin.send(Method::POST, &path, &json!({})).await?;
    match (global.output, broker.draining) {
        (Output::Json, _) => json(&broker)?,
        (Output::Table, true) => print_line(&format!(
            "broker {id} is draining; it leads {}",
            broker.leaders
        ))?,
        (Output::Table, false) => print_line(&format!("broker {id} may lead again"))?,
    }
    match (broker.draining, broker.leaders) {
        (true, 1..) => note(&format!(
            "{} will move as soon as another replica is in sync and has every record written \
             with acks=1",
            counted(broker.leaders as u64, "partition", "partitions")
        )),
        (false, _) => note(
            "leadership comes back in a few seconds if auto.leader.rebalance.enable is on, or now \
             with kuorum elect-leaders --type preferred",
        ),
        _ => {}
    }
    Ok(())
}

/// Returns the disk space that the brokers report. A failure is ignored, because the table's other
/// columns are still useful.
async fn disks(admin: &Admin) -> Vec<BrokerDisk> {
    // The empty `topic` pattern matches no topic, so the response omits the topics' sizes.
    let sizes = admin.get_now::<Sizes>("/sizes?topic=").await;
    sizes.map(|sizes| sizes.disks).unwrap_or_default()
}

fn free_space(broker: &Broker, disks: &[BrokerDisk]) -> String {
    let disk = disks.iter().find(|disk| disk.id == broker.id);
    or_dash(disk.map(|disk| size(disk.available_bytes)))
}

/// Writes brokers as a table, with their free space if `disks` is given.
pub(crate) fn show(brokers: &[Broker], disks: Option<&[BrokerDisk]>) -> Result<(), Failure> {
    let mut header = vec![
        "BROKER", "STATE", "CLIENTS", "RACK", "LEADS", "REPLICAS", "IN-SYNC", "VERSION",
    ];
    header.extend(disks.map(|_| "DISK-FREE"));
    table(
        &header,
        brokers.iter().map(|broker| {
            let client = broker
                .listeners
                .iter()
                .find(|listener| listener.name == "CLIENT");
            let mut row = vec![
                broker.id.to_string(),
                state(broker),
                or_dash(client.map(|listener| format!("{}:{}", listener.host, listener.port))),
                rack(broker),
                broker.leaders.to_string(),
                broker.replicas.to_string(),
                broker.in_sync.to_string(),
                broker.version.clone(),
            ];
            row.extend(disks.map(|disks| free_space(broker, disks)));
            row
        }),
    )
}

fn rack(broker: &Broker) -> String {
    let rack = or_dash(broker.rack.as_ref());
    match &broker.former_rack {
        Some(former) => format!("{rack} (unconfirmed, was {former})"),
        None => rack,
    }
}

/// Formats a broker's state, such as `active` or `fenced`. If the broker's heartbeat is overdue,
/// returns `silent for` and the duration instead.
fn state(broker: &Broker) -> String {
    let state = match broker.state {
        BrokerState::Active => "active",
        BrokerState::Draining => "draining",
        BrokerState::Fenced => "fenced",
        BrokerState::ShuttingDown => "shutting down",
    };
    match broker.silent_ms {
        Some(ms) => format!("silent for {}", time::span(ms)),
        None if broker.decommissioning => format!("{state}, decommissioning"),
        None => state.to_owned(),
    }
}

fn describe(broker: &Broker, disks: &[BrokerDisk]) -> Result<(), Failure> {
    print_line(&format!("broker {}  {}", broker.id, state(broker)))?;
    print_line(&format!("  epoch        {}", broker.broker_epoch))?;
    print_line(&format!("  incarnation  {}", broker.incarnation_id))?;
    print_line(&format!("  version      {}", broker.version))?;
    print_line(&format!("  rack         {}", rack(broker)))?;
    print_line(&format!("  http         {}", broker.http))?;
    for listener in &broker.listeners {
        print_line(&format!(
            "  listener     {}  {}:{}  {}",
            listener.name, listener.host, listener.port, listener.security_protocol
        ))?;
    }
    for directory in &broker.directories {
        print_line(&format!("  directory    {directory}"))?;
    }
    print_line(&format!("  disk free    {}", free_space(broker, disks)))?;
    print_line(&format!(
        "  partitions   leads {}, holds {}, in sync {}",
        broker.leaders, broker.replicas, broker.in_sync
    ))
}
