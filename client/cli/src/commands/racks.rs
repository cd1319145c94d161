//! `kuorum racks`: lists racks, gives up a rack that is lost, and confirms a broker's new rack.
//!
//! Invariant: without `--yes`, `give-up` shows its effect and asks before it changes anything.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use kuorum_admin_api::{Broker, ConfirmRack, GiveUpRack, PartitionSample, Rack, RackGivenUp};
use reqwest::Method;

use super::brokers::stop_check::note_voters_without_rack;
use super::status;
use crate::Global;
use crate::admin::{Admin, percent_encoded};
use crate::failure::Failure;
use crate::output::{
    Output, confirm, counted, fail_on_closed_pipe, json, list, named, note, print_line, table,
    visible,
};

/// The maximum number of partitions listed in a message. The `-o json` output lists more.
const NAMED: usize = 20;

#[derive(Debug, Subcommand)]
pub(crate) enum Racks {
    /// List the racks with their brokers and controllers
    List,
    /// Go on without a rack that is lost or cut off, although min.insync.racks needs it
    ///
    /// This fences the rack's brokers, and lets the other racks acknowledge records without it. The
    /// brokers may return as followers. Each partition needs the rack again once a replica there is
    /// in sync. Exits 4 if partitions stay without a leader or below their minimum.
    GiveUp(GiveUp),
    /// Confirm that a broker has moved to another rack, so that it counts for min.insync.racks
    Confirm {
        /// The rack with which the broker now runs
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        rack: String,
        /// The broker id
        #[arg(long, value_name = "ID")]
        broker: i32,
    },
}

#[derive(Debug, Args)]
pub(crate) struct GiveUp {
    /// The rack that is lost
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    rack: String,
    /// Only show what would happen
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

impl Racks {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        let admin = Admin::new(global)?;
        match self {
            Self::List => {
                let racks = admin.get("/racks").await?;
                match global.output {
                    Output::Json => json(&racks),
                    Output::Table => show(&racks),
                }
            }
            Self::GiveUp(command) => command.run(&admin, global.output).await,
            Self::Confirm { rack, broker: id } => {
                let path = format!("/racks/{}/confirm", percent_encoded(&rack));
                let request = ConfirmRack { broker: id };
                let broker: Broker = admin.send(Method::POST, &path, &request).await?;
                match global.output {
                    Output::Json => json(&broker),
                    Output::Table => print_line(&format!("broker {id} counts for rack {rack}")),
                }
            }
        }
    }
}

fn show(racks: &kuorum_admin_api::Racks) -> Result<(), Failure> {
    if racks.items.is_empty() {
        note("there are no racks: no node has broker.rack");
        return Ok(());
    }
    let header = ["RACK", "BROKERS", "ACTIVE", "CONTROLLERS", "STATE"];
    table(
        &header,
        racks.items.iter().map(|rack| {
            vec![
                rack.name.clone(),
                list(&rack.brokers),
                list(&rack.active_brokers),
                list(&rack.voters),
                state(rack),
            ]
        }),
    )?;
    if !racks.brokers_without_rack.is_empty() {
        let brokers = named("broker", &racks.brokers_without_rack);
        note(&format!("without broker.rack: {brokers}"));
    }
    note_voters_without_rack(&racks.voters_without_rack);
    Ok(())
}

fn state(rack: &Rack) -> String {
    let mut parts = vec![match rack.active_brokers.len() {
        active if active == rack.brokers.len() => "up".to_owned(),
        0 => "down".to_owned(),
        _ => "partly up".to_owned(),
    }];
    if rack.given_up {
        let partitions = partitions(rack.waived_partitions);
        parts.push(format!("given up for {partitions}"));
    }
    if !rack.unconfirmed_brokers.is_empty() {
        let brokers = named("broker", &rack.unconfirmed_brokers);
        parts.push(format!("{brokers} unconfirmed"));
    }
    parts.join(", ")
}

impl GiveUp {
    async fn run(self, admin: &Admin, output: Output) -> Result<(), Failure> {
        let path = format!("/racks/{}/give-up", percent_encoded(&self.rack));
        let send = async |dry_run| {
            let request = GiveUpRack { dry_run };
            admin
                .send::<RackGivenUp>(Method::POST, &path, &request)
                .await
        };
        if !self.dry_run {
            if !self.yes {
                for line in describe(&send(true).await?) {
                    note(&visible(&line));
                }
                confirm(&format!("Rack {} will be given up.", self.rack), false)?;
            }
            fail_on_closed_pipe();
        }
        let effect = send(self.dry_run).await?;
        match output {
            Output::Json => json(&effect)?,
            Output::Table => (describe(&effect).iter()).try_for_each(|line| print_line(line))?,
        }
        if effect.dry_run {
            note("nothing was changed");
        }
        outcome(&effect)
    }
}

/// Fails with the next steps if the rack has been given up, but some partitions still refuse writes.
fn outcome(effect: &RackGivenUp) -> Result<(), Failure> {
    let mut steps = Vec::new();
    if effect.leaderless.count > 0 {
        steps.push("For the partitions without a leader, bring a replica back.");
    }
    if effect.under_min_isr.count > 0 {
        steps.push(
            "For the partitions below their minimum, bring replicas back, or lower \
             min.insync.replicas (or min.insync.racks, if too few racks are left).",
        );
    }
    if effect.dry_run || steps.is_empty() {
        return Ok(());
    }
    Err(Failure::partial(format!(
        "some partitions still refuse writes. {} `kuorum status` shows the details",
        steps.join(" ")
    )))
}

/// Describes what giving up a rack would do or, unless `effect` is of a dry run, what it has done.
fn describe(effect: &RackGivenUp) -> Vec<String> {
    let rack = &effect.rack;
    let mut lines = Vec::new();
    lines.push(match &effect.fenced_brokers[..] {
        [] => "its brokers are already fenced".to_owned(),
        brokers => format!("fenced: {}", named("broker", brokers)),
    });
    if !effect.running_brokers.is_empty() {
        lines.push(format!(
            "warning: the controllers still hear from {}, so rack {rack} is not lost. Running \
             brokers rejoin after five seconds if they can keep up, which ends the waivers",
            named("broker", &effect.running_brokers)
        ));
    }
    lines.push(match effect.waived_partitions {
        0 => format!("waived: nothing, as no partition needs rack {rack} for min.insync.racks"),
        count => format!(
            "waived: {}. Until rack {rack} is in sync again, their new records are acknowledged \
             in the remaining racks only, and would be lost with those racks",
            partitions(count)
        ),
    });
    if effect.new_leaders > 0 {
        lines.push(format!("new leaders: {}", partitions(effect.new_leaders)));
    }
    for (what, remaining) in [
        ("still without a leader", &effect.leaderless),
        (
            "still below min.insync.replicas or min.insync.racks, and refusing acks=all",
            &effect.under_min_isr,
        ),
    ] {
        if remaining.count > 0 {
            lines.push(format!("{what}: {}", summary(remaining)));
        }
    }
    let heading = match (effect.dry_run, effect.waived_partitions) {
        (true, _) => format!("the effect of giving up rack {rack} would be:"),
        (false, 0) => format!("rack {rack} is fenced, and needed no waiver:"),
        (false, _) => format!("rack {rack} is given up:"),
    };
    let lines = lines.into_iter().map(|line| format!("  {line}"));
    std::iter::once(heading).chain(lines).collect()
}

fn summary(of: &PartitionSample) -> String {
    match &of.sample[..of.sample.len().min(NAMED)] {
        [] => partitions(of.count),
        shown => status::sample(shown, of.count),
    }
}

fn partitions(count: usize) -> String {
    counted(count as u64, "partition", "partitions")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::Exit;

    #[test]
    fn the_effect_of_giving_up_a_rack_is_described() {
        let of = |count, names: &[&str]| PartitionSample {
            count,
            sample: names.iter().map(|name| (*name).to_owned()).collect(),
        };
        let lost = RackGivenUp {
            rack: "b".to_owned(),
            waived_partitions: 53,
            ..RackGivenUp::default()
        };
        let running = RackGivenUp {
            fenced_brokers: vec![3, 4],
            running_brokers: vec![4],
            new_leaders: 1,
            dry_run: true,
            ..lost.clone()
        };
        let incomplete = RackGivenUp {
            leaderless: of(3, &["logs-0"]),
            under_min_isr: of(2, &[]),
            ..lost.clone()
        };
        let unneeded = RackGivenUp {
            waived_partitions: 0,
            ..lost.clone()
        };
        let waived = "waived: 53 partitions. Until rack b is in sync again";
        for (effect, expected) in [
            (lost, &["rack b is given up", "already fenced", waived][..]),
            (
                running,
                &[
                    "would be",
                    "fenced: brokers 3,4",
                    "warning: the controllers still hear from broker 4,",
                    "in the remaining racks only",
                    "new leaders: 1 partition",
                ],
            ),
            (
                incomplete,
                &[
                    "is given up",
                    "already fenced",
                    waived,
                    "without a leader: logs-0 and 2 more",
                    "refusing acks=all: 2 partitions",
                ],
            ),
            (
                unneeded,
                &["needed no waiver", "already fenced", "waived: nothing"],
            ),
        ] {
            let lines = describe(&effect);
            assert_eq!(lines.len(), expected.len(), "{lines:?}");
            for (line, words) in lines.iter().zip(expected) {
                assert!(line.contains(words), "{words:?} is not in {line:?}");
            }
        }
    }

    #[test]
    fn giving_up_is_partial_while_partitions_refuse_writes() {
        let of = |count| PartitionSample {
            count,
            sample: Vec::new(),
        };
        for (leaderless, under_min_isr, dry_run, expected) in [
            (0, 0, false, None),
            (1, 0, false, Some(Exit::Partial)),
            (0, 1, false, Some(Exit::Partial)),
            (1, 1, true, None),
        ] {
            let effect = RackGivenUp {
                leaderless: of(leaderless),
                under_min_isr: of(under_min_isr),
                dry_run,
                ..RackGivenUp::default()
            };
            let exit = outcome(&effect).err().map(|failure| failure.exit);
            assert_eq!(exit, expected, "{effect:?}");
        }
    }

    #[test]
    fn a_racks_state_is_summarized() {
        for (active, unconfirmed, waived, expected) in [
            (&[3, 4][..], &[][..], 0, "up"),
            (&[3], &[4], 0, "partly up, broker 4 unconfirmed"),
            (&[], &[], 7, "down, given up for 7 partitions"),
        ] {
            let rack = Rack {
                brokers: vec![3, 4],
                active_brokers: active.to_vec(),
                unconfirmed_brokers: unconfirmed.to_vec(),
                given_up: waived > 0,
                waived_partitions: waived,
                ..Rack::default()
            };
            assert_eq!(state(&rack), expected);
        }
    }
}
