//! `kuorum balancer`: shows the replica moves of the cluster's automatic balancer, and anything
//! that blocks it.

use clap::{Args, ValueEnum};
use kuorum_admin_api::{
    BalancerBlocker, BalancerBroker, BalancerMode, BalancerMove, BalancerQuery,
};

use crate::Global;
use crate::admin::{Admin, with_query};
use crate::failure::Failure;
use crate::output::{Output, counted, json, list, note, or_dash, print_line, shortened, table};
use crate::time;

#[derive(Debug, Args)]
pub(crate) struct Balancer {
    /// Show what this mode would do, without changing anything
    #[arg(long, value_enum)]
    mode: Option<Mode>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Mode {
    Off,
    Heal,
    Balance,
}

impl Balancer {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        let mode = self.mode.map(|mode| match mode {
            Mode::Off => BalancerMode::Off,
            Mode::Heal => BalancerMode::Heal,
            Mode::Balance => BalancerMode::Balance,
        });
        let path = with_query("/balancer", &BalancerQuery { mode })?;
        let balancer: kuorum_admin_api::Balancer = Admin::new(global)?.get(&path).await?;
        if global.output == Output::Json {
            return json(&balancer);
        }
        // The response names the configured mode, even in a preview.
        let shown = mode.unwrap_or(balancer.mode);
        if shown != balancer.mode {
            note("this is a preview: balancer.mode is unchanged, and `kuorum configs` sets it");
        }
        let delay = time::span(balancer.replace_after_ms);
        print_line(&match shown {
            BalancerMode::Off => "mode off: replicas move only for a decommission".to_owned(),
            BalancerMode::Heal => {
                format!("mode heal: replicas that are out for {delay} are replaced")
            }
            BalancerMode::Balance => {
                format!(
                    "mode balance: replicas that are out for {delay} are replaced, and brokers evened out"
                )
            }
        })?;
        print_line(&format!(
            "throttle {}/s for each broker",
            size(balancer.throttle.unsigned_abs())
        ))?;
        print_line("")?;
        table(
            &["BROKER", "STATE", "OUT FOR", "REPLICAS", "DISK"],
            balancer.brokers.iter().map(broker_row),
        )?;
        print_line("")?;
        if balancer.moves.is_empty() {
            print_line("no moves")?;
        } else {
            let header = [
                "PARTITION",
                "GOAL",
                "STATE",
                "FROM",
                "TO",
                "REPLICAS",
                "LEFT",
            ];
            table(&header, balancer.moves.iter().map(move_row))?;
        }
        if balancer.queued > 0 {
            print_line(&format!(
                "at least {} queued",
                counted(balancer.queued as u64, "more move is", "more moves are")
            ))?;
        }
        balancer
            .blockers
            .iter()
            .try_for_each(|blocker| print_line(&blocker_line(blocker)))
    }
}

fn broker_row(broker: &BalancerBroker) -> Vec<String> {
    let disk = broker
        .used_bytes
        .zip(broker.available_bytes)
        .map(|(used, available)| {
            let total = used.saturating_add(available).max(1);
            format!(
                "{:.0} % of {}",
                used as f64 * 100.0 / total as f64,
                size(total)
            )
        });
    vec![
        broker.id.to_string(),
        broker.state.clone(),
        or_dash(broker.out_ms.map(time::span)),
        broker.replicas.to_string(),
        or_dash(disk),
    ]
}

fn move_row(one: &BalancerMove) -> Vec<String> {
    vec![
        format!("{}-{}", shortened(&one.topic), one.partition),
        one.goal.clone(),
        one.state.clone(),
        list(&one.removing),
        list(&one.adding),
        list(&one.replicas),
        or_dash(one.bytes_remaining.map(size)),
    ]
}

/// Formats one reason why the balancer is blocked: its code, the affected broker and partitions,
/// and its message.
pub(crate) fn blocker_line(blocker: &BalancerBlocker) -> String {
    let mut about = Vec::from_iter(blocker.broker.map(|broker| format!(" broker {broker}")));
    if blocker.partitions > 0 {
        let count = counted(blocker.partitions as u64, "partition", "partitions");
        about.push(match blocker.sample.first() {
            Some(first) => format!(" {count} such as {first}"),
            None => format!(" {count}"),
        });
    }
    format!("{}{}: {}", blocker.code, about.join(","), blocker.message)
}

/// Formats a number of bytes, using the largest binary unit (KiB, MiB and so on) in which the value
/// is at least 1.
pub(crate) fn size(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["KiB", "MiB", "GiB", "TiB", "PiB"];
    match (bytes.max(1).ilog(1024) as usize).min(UNITS.len()) {
        0 => format!("{bytes} B"),
        power => format!(
            "{:.1} {}",
            bytes as f64 / (1_u64 << (10 * power)) as f64,
            UNITS[power - 1]
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_shown_in_binary_units() {
        for (bytes, shown) in [
            (0, "0 B"),
            (1_023, "1023 B"),
            (1_536, "1.5 KiB"),
            (52_428_800, "50.0 MiB"),
            (u64::MAX, "16384.0 PiB"),
        ] {
            assert_eq!(size(bytes), shown);
        }
    }
}
