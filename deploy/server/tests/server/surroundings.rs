//! A node keeps serving whatever happens to its stderr or its terminal.

use std::fs::File;
use std::io::{self, PipeReader, Write};
use std::process::Stdio;
use std::time::Duration;

use kuorum_transport::http::client::{Client, read_body};
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::process::Signal;

use crate::support::{APACHE, Process, Sandbox, commit};

/// Returns a pipe in which the next write blocks.
fn full_pipe() -> (PipeReader, Stdio) {
    let (reader, mut writer) = io::pipe().unwrap();
    fcntl_setfl(&writer, OFlags::NONBLOCK).unwrap();
    while writer.write(&[b'\n'; 64]).is_ok() {}
    fcntl_setfl(&writer, OFlags::empty()).unwrap();
    (reader, writer.into())
}

fn closed_pipe() -> Stdio {
    io::pipe().unwrap().1.into()
}

#[tokio::test]
async fn a_node_serves_and_stops_although_its_log_cannot_be_written() {
    let (_unread, stalled) = full_pipe();
    let full = File::options().write(true).open("/dev/full").unwrap();
    for (stderr, loses_lines) in [(full.into(), true), (closed_pipe(), true), (stalled, false)] {
        let sandbox = Sandbox::new();
        let node = Process::with_stderr(&mut sandbox.command(APACHE, ""), stderr);
        commit(&sandbox.address(9092), "paid").await;
        for port in [9112, 9132] {
            let client = Client::new(Duration::from_secs(10), None);
            let response = client.get(&sandbox.address(port), "/metrics").send().await;
            let body = read_body(response.unwrap().into_body(), usize::MAX)
                .await
                .unwrap();
            let mut lines = str::from_utf8(&body).unwrap().lines();
            let lost = lines.find_map(|it| it.strip_prefix("kuorum_log_lines_dropped_total "));
            assert_eq!(lost.unwrap() != "0", loses_lines);
        }
        node.stop(Signal::TERM);
    }
}

#[test]
fn a_fatal_error_ends_the_process_although_it_cannot_be_printed() {
    let (_unread, stalled) = full_pipe();
    for stderr in [closed_pipe(), stalled] {
        let mut command = Sandbox::new().command(APACHE, "KUORUM_NUM_PARTITIONS=many");
        Process::with_stderr(&mut command, stderr).exits_with(1);
    }
}

#[tokio::test]
async fn sighup_does_not_end_a_node() {
    let sandbox = Sandbox::new();
    let mut node = Process::ready(&mut sandbox.command(APACHE, ""));
    node.signal(Signal::HUP);
    node.wait_for("SIGHUP is ignored");
    commit(&sandbox.address(9092), "paid").await;
    node.stop(Signal::TERM);
}
