//! Content negotiation for `/metrics`. Serves Prometheus text unless the request prefers
//! OpenMetrics.
//!
//! Invariant: both formats expose identical series.

use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use prometheus_client::encoding::{prometheus_text, text};
use prometheus_client::registry::Registry;

/// A metrics exposition format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricsFormat {
    /// The text format 0.0.4, which every scraper reads.
    Prometheus,
    OpenMetrics,
}

impl MetricsFormat {
    /// The format that the `Accept` header of a request prefers.
    #[must_use]
    pub fn accepted(headers: &HeaderMap) -> Self {
        let open_metrics = quality(headers, "application/openmetrics-text").unwrap_or(0.0);
        let plain = ["text/plain", "text/*", "*/*"]
            .into_iter()
            .find_map(|range| quality(headers, range));
        match open_metrics > 0.0 && open_metrics >= plain.unwrap_or(0.0) {
            true => Self::OpenMetrics,
            false => Self::Prometheus,
        }
    }

    /// Writes all metrics of a registry.
    #[must_use]
    pub fn encode(self, registry: &Registry) -> String {
        let mut body = String::new();
        // Writing to a string does not fail.
        let _ = match self {
            Self::Prometheus => prometheus_text::encode(&mut body, registry),
            Self::OpenMetrics => text::encode(&mut body, registry),
        };
        body
    }

    /// Builds the HTTP response for a body in this format.
    #[must_use]
    pub fn response(self, body: String) -> Response {
        let content_type = match self {
            Self::Prometheus => prometheus_text::CONTENT_TYPE,
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        };
        let headers = [
            (header::CONTENT_TYPE, content_type),
            (header::VARY, "Accept"),
        ];
        (headers, body).into_response()
    }
}

/// Returns the highest `q` value that the `Accept` headers give a media range.
fn quality(headers: &HeaderMap, range: &str) -> Option<f32> {
    let values = headers.get_all(header::ACCEPT).into_iter();
    let entries = values.flat_map(|value| value.to_str().unwrap_or_default().split(','));
    let qualities = entries.filter_map(|entry| {
        let mut parts = entry.split(';').map(str::trim);
        parts.next().filter(|it| it.eq_ignore_ascii_case(range))?;
        let quality = parts.find_map(|part| part.strip_prefix("q=")?.parse().ok());
        Some(quality.unwrap_or(1.0))
    });
    qualities.reduce(f32::max)
}

#[cfg(test)]
mod tests {
    use prometheus_client::metrics::counter::ConstCounter;
    use prometheus_client::metrics::info::Info;

    use super::MetricsFormat::{OpenMetrics, Prometheus};
    use super::*;

    #[test]
    fn openmetrics_is_served_only_when_preferred() {
        let scraper = "application/openmetrics-text;version=1.0.0;q=0.6,\
                       application/openmetrics-text;version=0.0.1;q=0.5,\
                       text/plain;version=0.0.4;q=0.3,*/*;q=0.2";
        let rows = [
            ("*/*", Prometheus),
            ("text/html, nonsense;q=x", Prometheus),
            ("text/plain;version=0.0.4", Prometheus),
            ("application/openmetrics-text;q=0", Prometheus),
            ("application/openmetrics-text;q=0.5, text/plain", Prometheus),
            ("Application/OpenMetrics-Text; version=1.0.0", OpenMetrics),
            ("*/*, application/openmetrics-text", OpenMetrics),
            (scraper, OpenMetrics),
        ];
        for (accept, expected) in rows {
            let headers = HeaderMap::from_iter([(header::ACCEPT, accept.parse().unwrap())]);
            assert_eq!(MetricsFormat::accepted(&headers), expected, "{accept}");
        }
        assert_eq!(MetricsFormat::accepted(&HeaderMap::new()), Prometheus);
    }

    #[test]
    fn both_formats_have_the_same_series() {
        let mut registry = Registry::default();
        registry.register("build", "Build", Info::new([("version", "1")]));
        registry.register("requests", "Requests", ConstCounter::new(7_u64));
        let [plain, open] = [Prometheus, OpenMetrics].map(|format| format.encode(&registry));
        for body in [&plain, &open] {
            let series: Vec<_> = body.lines().filter(|it| !it.starts_with('#')).collect();
            assert_eq!(series, ["build_info{version=\"1\"} 1", "requests_total 7"]);
        }
        assert!(plain.contains("# TYPE build_info gauge\n"), "{plain}");
        assert!(open.ends_with("# EOF\n"), "{open}");
    }
}
