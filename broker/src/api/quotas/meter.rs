//! Counts one request against its client's quotas.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kuorum_metadata::command::QuotaClient;
use kuorum_metadata::image::MetadataImage;
use kuorum_metadata::quota::QuotaKey;
use kuorum_protocol::messages::Request;
use kuorum_security::quota::Rate;
use kuorum_transport::Instant;
use parking_lot::Mutex;

use super::{Limit, Pause, Quotas};

/// The quotas that apply to one request.
#[derive(Debug)]
pub struct Meter {
    quotas: Arc<Quotas>,
    pause: Pause,
    fetched_bytes: Option<Limit>,
    request_time: Option<Limit>,
    mutations: Option<QuotaClient>,
    is_metadata: bool,
    /// The start of the handling time that has not yet been counted against the
    /// `request_percentage` quota.
    running_since: Mutex<Instant>,
    is_time_checked: AtomicBool,
}

impl Meter {
    /// Starts to meter a request of `size` bytes whose decoding started at `began`.
    pub fn start(
        quotas: &Arc<Quotas>,
        image: &MetadataImage,
        (user, client_id): (&str, &str),
        pause: &Pause,
        (request, version): (&Request, i16),
        size: usize,
        began: Instant,
    ) -> Arc<Self> {
        let limit = |key| {
            let quota = image.quotas().client_quota(key, user, client_id)?;
            Some(quotas.limit(key, (quota.user, quota.client_id), quota.limit))
        };
        let mutations = |strict| {
            limit(QuotaKey::ControllerMutationRate).map(|_| QuotaClient {
                user: user.to_owned(),
                client_id: client_id.to_owned(),
                strict,
            })
        };
        let meter = Self {
            quotas: Arc::clone(quotas),
            pause: pause.clone(),
            fetched_bytes: match request {
                Request::Fetch(_) | Request::ShareFetch(_) => limit(QuotaKey::ConsumerByteRate),
                _ => None,
            },
            request_time: match request {
                // Kafka also exempts produces with `acks=0` from this quota.
                Request::Produce(produce) if produce.acks == 0 => None,
                _ => limit(QuotaKey::RequestPercentage),
            },
            mutations: match request {
                Request::CreateTopics(_) => mutations(version >= 6),
                Request::DeleteTopics(_) => mutations(version >= 5),
                Request::CreatePartitions(_) => mutations(version >= 3),
                // A Metadata request can auto-create topics, so `controller_mutation_rate` applies.
                // The requests above can be refused for exceeding the quota only in their newer
                // versions, but an auto-creation can be refused in any version. The refusal needs
                // no special error code: the topic is reported as unknown, and every client
                // retries.
                Request::Metadata(_) => mutations(true),
                _ => None,
            },
            is_metadata: matches!(request, Request::Metadata(_)),
            running_since: Mutex::new(began),
            is_time_checked: AtomicBool::new(false),
        };
        // Charge a Produce request's bytes as soon as it arrives. If they were charged with the
        // response, the client could send more requests unthrottled while this one waits for
        // replication.
        if matches!(request, Request::Produce(_))
            && let Some(limit) = limit(QuotaKey::ProducerByteRate)
        {
            let record = |rate: &mut Rate, now| rate.record(size as f64, limit.per_second, now);
            meter.throttle(limit.key, meter.quotas.update(limit, record));
        }
        meter.record_time();
        Arc::new(meter)
    }

    /// Returns the size limit that the quota puts on a fetch.
    pub fn max_fetch_bytes(&self) -> Option<usize> {
        // Limit a fetch to a fifth of the burst that an idle client is allowed. The fetch that
        // takes a client over its quota is still served, and its bytes count against the quota for
        // only eleven seconds. So if a client could fetch the whole burst each time, its average
        // rate could exceed the quota by up to a third.
        Some((Rate::max_burst(self.fetched_bytes?.per_second) / 5.0) as usize)
    }

    /// Counts the `bytes` that a fetch has read against the client's quota, and returns whether
    /// they may be sent. If the client is throttled, nothing is counted, and the response must
    /// contain no records.
    pub fn admit_fetch(&self, bytes: usize) -> bool {
        self.check_time();
        let is_throttled = self.throttle_time_ms() > 0;
        let Some(limit) = self.fetched_bytes else {
            return !is_throttled;
        };
        let bytes = if is_throttled { 0.0 } else { bytes as f64 };
        let record = |rate: &mut Rate, now| rate.try_record(bytes, limit.per_second, now);
        let throttle_ms = self.quotas.update(limit, record);
        self.throttle(limit.key, throttle_ms);
        !is_throttled && throttle_ms == 0
    }

    /// Counts `bytes` that are sent regardless of the quota. They throttle the client's next fetch.
    pub fn record_fetch(&self, bytes: usize) {
        if let Some(limit) = self.fetched_bytes {
            let record = |rate: &mut Rate, now| rate.record(bytes as f64, limit.per_second, now);
            self.quotas.update(limit, record);
        }
    }

    /// Returns the client whose `controller_mutation_rate` quota the controller must charge, or
    /// `None` if the client has no such quota.
    pub fn mutation_client(&self) -> Option<&QuotaClient> {
        self.mutations.as_ref()
    }

    /// Pauses the connection for the throttle time that the controller returned. There is no pause
    /// if the throttled request was a Metadata request that tried to auto-create a topic, because
    /// the client still needs the metadata of its other topics.
    pub fn throttle_mutations(&self, throttle_ms: i32) {
        if !self.is_metadata {
            self.throttle(QuotaKey::ControllerMutationRate, throttle_ms);
        }
    }

    /// Pauses reading from the connection for `throttle_ms`, because the client has exceeded the
    /// quota named by `key`. Does nothing if `throttle_ms` is zero.
    fn throttle(&self, key: QuotaKey, throttle_ms: i32) {
        if let Some(time) = self.quotas.impose(key, throttle_ms) {
            self.pause.extend(time);
        }
    }

    /// Throttles the client if its handling time exceeds `request_percentage`. Only the first call
    /// for a request does anything. Handling time after that call counts against the client's next
    /// request.
    pub fn check_time(&self) {
        if !self.is_time_checked.swap(true, Ordering::Relaxed) {
            self.throttle(QuotaKey::RequestPercentage, self.record_time());
        }
    }

    /// Returns the throttle time for a response that is sent now.
    pub fn throttle_time_ms(&self) -> i32 {
        i32::try_from(self.pause.remaining().as_micros().div_ceil(1000)).unwrap_or(i32::MAX)
    }

    /// Counts the handling time since the last call against the client's `request_percentage`
    /// quota. Returns the throttle time in milliseconds, which is 0 if the client has no such
    /// quota.
    fn record_time(&self) -> i32 {
        let Some(limit) = self.request_time else {
            return 0;
        };
        let end = Instant::now();
        let start = std::mem::replace(&mut *self.running_since.lock(), end);
        let nanos = (end - start).as_nanos() as u64;
        self.quotas.update(limit, |rate, now| {
            rate.record_request_time(nanos, limit.per_second, now)
        })
    }
}

/// Runs `future`, and counts the time spent polling it against the client's `request_percentage`
/// quota. That includes decompression, which blocks the polling thread, and excludes the time for
/// which the future is waiting.
pub async fn timed<F: Future>(meter: Option<&Meter>, future: F) -> F::Output {
    let meter = meter.filter(|meter| meter.request_time.is_some());
    let mut future = pin!(future);
    poll_fn(|context| {
        let Some(meter) = meter else {
            return future.as_mut().poll(context);
        };
        *meter.running_since.lock() = Instant::now();
        let poll = future.as_mut().poll(context);
        meter.record_time();
        poll
    })
    .await
}
