//! What brokers and controllers both report about their store.

use kuorum_metadata::rpc::archive_check::{PROBE_TIMEOUT, Probe, ProbeResult};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use crate::{ErrorKind, Store};

type ByOperation = Family<[(&'static str, &'static str); 1], Counter>;

impl Store {
    /// Looks for the active controller's probe, and answers before the controller gives up.
    pub async fn read_probe(&self, probe: &Probe) -> ProbeResult {
        if self.url() != Some(probe.url.as_str()) {
            return ProbeResult::OtherUrl(self.url().map(str::to_owned));
        }
        let timeout = PROBE_TIMEOUT * 4 / 5;
        match tokio::time::timeout(timeout, self.size(&probe.key)).await {
            Ok(Ok(_)) => ProbeResult::Found,
            Ok(Err(error)) if error.kind == ErrorKind::Missing => ProbeResult::Absent,
            Ok(Err(error)) => ProbeResult::Failed(error.to_string()),
            Err(_) => ProbeResult::Failed(format!("{} did not answer in {timeout:?}", probe.url)),
        }
    }

    /// Registers the counters of requests and bytes, once there has been a request.
    pub fn register_metrics(&self, registry: &mut Registry) {
        let stats = self.stats();
        if stats.requests.iter().all(|(_, total, _)| *total == 0) {
            return;
        }
        let (requests, failures) = (ByOperation::default(), ByOperation::default());
        for (operation, total, failed) in stats.requests {
            let label = [("operation", operation.name())];
            requests.get_or_create(&label).inc_by(total);
            failures.get_or_create(&label).inc_by(failed);
        }
        registry.register("kuorum_archive_requests", "Requests to the store", requests);
        registry.register(
            "kuorum_archive_failed_requests",
            "Requests to the store that failed",
            failures,
        );
        registry.register(
            "kuorum_archive_read_bytes",
            "Bytes read from the store",
            ConstCounter::new(stats.bytes_read),
        );
        registry.register(
            "kuorum_archive_written_bytes",
            "Bytes written to the store",
            ConstCounter::new(stats.bytes_written),
        );
    }
}
