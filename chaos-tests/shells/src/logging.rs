//! Shows the logs of simulated nodes.

use std::fmt;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;

/// Logs with simulated times, if RUST_LOG is set.
pub fn start_logging() {
    let timer: fn(&mut Writer<'_>) -> fmt::Result = |out| match turmoil::sim_elapsed() {
        Some(elapsed) => write!(out, "{:7.3}", elapsed.as_secs_f64()),
        None => Ok(()),
    };
    if let Ok(filter) = EnvFilter::try_from_default_env() {
        // Another test may have started it.
        let _ = tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_timer(timer)
            .with_ansi(false)
            .with_target(false)
            .try_init();
    }
}
