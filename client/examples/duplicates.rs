//! Where duplicates come from, and how a producer's sequence numbers prevent them. Needs no broker:
//! `cargo run -p kuorum-client --example duplicates`

use std::io::{self, Write};

/// Three readings to send, each with whether the broker's acknowledgement of it gets lost.
const READINGS: [(&str, bool); 3] = [
    ("reading-0", false),
    ("reading-1", true),
    ("reading-2", false),
];

fn main() -> io::Result<()> {
    let out = &mut io::stdout();
    without_numbers(out)?;
    writeln!(out)?;
    with_numbers(out)
}

/// Simulates a producer without sequence numbers. It retries every unacknowledged batch, and the
/// broker appends every batch that arrives, so a lost acknowledgement causes a duplicate.
fn without_numbers(out: &mut impl Write) -> io::Result<()> {
    let mut log = Vec::new();
    for (reading, is_ack_lost) in READINGS {
        log.push(reading);
        if is_ack_lost {
            log.push(reading);
            writeln!(out, "{reading}: acknowledgement lost, sent again")?;
        } else {
            writeln!(out, "{reading}: sent")?;
        }
    }
    tell(out, &log)
}

/// With `enable.idempotence`, the broker accepts only the next sequence number.
fn with_numbers(out: &mut impl Write) -> io::Result<()> {
    let mut log = Vec::new();
    let mut send = |number: usize, reading| match number.cmp(&log.len()) {
        std::cmp::Ordering::Less => "duplicate, not written",
        std::cmp::Ordering::Greater => "out of sequence, refused",
        std::cmp::Ordering::Equal => {
            log.push(reading);
            "ok"
        }
    };
    for (number, (reading, is_ack_lost)) in READINGS.into_iter().enumerate() {
        let answer = send(number, reading);
        if is_ack_lost {
            let answer = send(number, reading);
            writeln!(
                out,
                "{reading}: acknowledgement lost, sent again ({answer})"
            )?;
        } else {
            writeln!(out, "{reading}: sent ({answer})")?;
        }
    }
    tell(out, &log)
}

fn tell(out: &mut impl Write, log: &[&str]) -> io::Result<()> {
    writeln!(out, "the log: {log:?}")?;
    let (there, meant) = (log.len(), READINGS.len());
    writeln!(
        out,
        "messages in the log: {there} of {meant} that were meant"
    )
}
