//! The leader's handler for streamed replication. It applies a follower's progress reports, and
//! builds the Fetch responses ("frames") that the leader sends without waiting for requests.

use std::sync::Arc;
use std::time::Duration;

use kuorum_protocol::messages::fetch::{FetchRequest, FetchResponse, NO_SESSION};
use kuorum_protocol::{BrokerId, LeaderEpoch, Offset};
use kuorum_replication::stream::{Report, StreamId};
use tokio::time::Instant;

use super::response::build_response;
use super::turn::{Reading, find, read_spec};
use super::{Limits, Requester, fetcher_id, forgotten, named, waiting};
use crate::api::context::Context;
use crate::api::follower_stream::{FollowerStream, REPORT_TIMEOUT};
use crate::api::reply::Reply;

/// The lower bound for how long the leader waits for records before it streams an empty response.
/// Ordinary fetches need no such bound, because each takes a round trip. A stream with a wait of
/// zero would send empty responses in a busy loop.
const MIN_WAIT: Duration = Duration::from_millis(10);

/// Handles a Fetch request that is a progress report from `follower`. The first such request on a
/// connection makes the leader start streaming responses.
pub(super) fn report(
    cx: &Context,
    (follower, requester): (BrokerId, Requester),
    request: FetchRequest,
    version: i16,
) -> Reply<FetchResponse> {
    let mut limits = Limits::read(cx, &request);
    limits.min_bytes = limits.min_bytes.max(1);
    limits.max_wait = limits.max_wait.max(MIN_WAIT);
    let (fetcher, opens_stream) = (fetcher_id(cx, follower), request.opens_stream);
    let stream = match opens_stream {
        true => {
            let stream = Arc::new(FollowerStream::new(cx.connection, limits));
            cx.follower_sessions.set_stream(fetcher, &stream);
            Some(stream)
        }
        false => cx.follower_sessions.stream(fetcher),
    };
    let Some(stream) = stream.filter(|stream| stream.connection == cx.connection) else {
        return Reply::Close("a follower reported on a connection without its stream".to_owned());
    };
    let window_bytes = usize::try_from(request.stream_window_bytes).unwrap_or(0);
    let terms = (limits, window_bytes, request.stream_time_us);
    let (forgotten, reports) = (forgotten(&request, version), reports(&request));
    let reports = named(request, version).into_iter().zip(reports);
    let Some(current) = stream.on_reports(terms, &forgotten, reports) else {
        return Reply::Close("a follower's stream has too many partitions".to_owned());
    };
    let (image, now) = (cx.metadata.image(), cx.clock.now());
    for (position, wanted) in current {
        let spec = read_spec(&wanted, requester.reader);
        let is_counted = find(cx, &image, &wanted).is_ok_and(|hosted| {
            hosted.with(|partition, effects| {
                partition.note_follower_space(follower, wanted.is_full);
                partition.on_report(&spec, now, effects).is_ok()
            })
        });
        if !is_counted {
            // Schedule a read of the partition. That read fails with the same error, which is then
            // sent to the follower.
            stream.parked.wake(position);
        }
    }
    if !opens_stream {
        return Reply::Silent;
    }
    let source = Arc::new((cx.clone(), requester, stream));
    Reply::Frames(Box::new(move || {
        let source = Arc::clone(&source);
        Box::pin(async move { next_frame(&source.0, &source.1, &source.2).await })
    }))
}

/// Extracts each partition's progress report, in the order of the request.
fn reports(request: &FetchRequest) -> Vec<Report> {
    let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    let reports = partitions.map(|partition| Report {
        stream: StreamId {
            leader_epoch: LeaderEpoch(partition.current_leader_epoch),
            generation: partition.stream_generation.cast_unsigned(),
        },
        stored_end: Offset(partition.fetch_offset),
        is_pipelined: partition.is_pipelined,
    });
    reports.collect()
}

/// Builds the next streamed response, waiting for records as an ordinary fetch does. If none arrive
/// within `max_wait`, the response is empty, which shows the follower that the leader is reachable.
async fn next_frame(
    cx: &Context,
    requester: &Requester,
    stream: &FollowerStream,
) -> Reply<FetchResponse> {
    if !stream.await_overdue_report().await {
        return Reply::Close(format!("a follower sent no report for {REPORT_TIMEOUT:?}"));
    }
    let limits = stream.limits();
    let reading = Reading::begin_frame(cx, requester, limits, Arc::clone(&stream.parked));
    stream.await_spacing(Instant::now() + limits.max_wait).await;
    let entries = waiting::read_for_stream(&reading, stream).await;
    let mut reply = build_response(cx, NO_SESSION, entries, None, requester);
    if let Reply::Now(frame) | Reply::WithRanges(frame, _) = &mut reply {
        frame.stream_time_us = stream.frame_time_us();
    }
    reply
}
