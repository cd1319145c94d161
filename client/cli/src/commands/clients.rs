//! `kuorum clients`: which clients are busy, refused or throttled.

use clap::Args;
use kuorum_admin_api::{ClientQuery, ClientTotal, ClientUsage, ConnectedClients};

use crate::admin::{Admin, with_query};
use crate::failure::{Exit, Failure};
use crate::output::{Output, counted, json, list, note, or_dash, shortened, table};
use crate::{Global, time};

#[derive(Debug, Args)]
pub(crate) struct Clients {
    /// Only the clients of this user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Only the clients with this client id
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Only the clients with an error whose name contains this, such as too_large
    #[arg(long, value_name = "TEXT")]
    error: Option<String>,
    /// Only the clients that were refused in the last 15 minutes
    #[arg(long)]
    refused: bool,
}

const HEADER: [&str; 10] = [
    "USER",
    "CLIENT ID",
    "ADDRESS",
    "OPEN",
    "REQUESTS/S",
    "KB IN/S",
    "KB OUT/S",
    "THROTTLED",
    "FAILED",
    "LAST ERROR",
];

impl Clients {
    pub(crate) async fn run(self, global: &Global) -> Result<(), Failure> {
        let query = ClientQuery {
            user: self.user,
            client_id: self.client_id,
            error: self.error,
            refused: self.refused,
        };
        let clients = selected(&Admin::new(global)?, &query).await?;
        match global.output {
            Output::Json => json(&clients)?,
            Output::Table => {
                table(&HEADER, clients.totals.iter().map(row))?;
                note(&summary(&clients.totals));
            }
        }
        if clients.omitted > 0 {
            note(&format!(
                "note: the brokers left out {}; they keep refused ones first",
                counted(clients.omitted as u64, "client", "clients")
            ));
        }
        match &clients.unreachable_brokers[..] {
            [] => Ok(()),
            brokers => Err(Failure::partial(format!(
                "the clients of brokers {} are unknown",
                list(brokers)
            ))),
        }
    }
}

async fn selected(admin: &Admin, query: &ClientQuery) -> Result<ConnectedClients, Failure> {
    let path = with_query("/clients", query)?;
    match admin.get(&path).await {
        // An older controller rejects the filter parameters, so apply the filters in this process
        // instead. That does not work for `--refused`, because an older controller reports no
        // refusals.
        Err(failure)
            if matches!(failure.exit, Exit::Refused) && path.contains('?') && !query.refused =>
        {
            let mut clients: ConnectedClients = admin.get("/clients").await?;
            clients.items.retain(|client| {
                query.selects(
                    &client.principal,
                    client.client_id.as_deref(),
                    client.usage.as_ref(),
                )
            });
            clients.totals.retain(|client| {
                query.selects(
                    &client.principal,
                    client.client_id.as_deref(),
                    client.usage.as_ref(),
                )
            });
            Ok(clients)
        }
        result => result,
    }
}

fn summary(clients: &[ClientTotal]) -> String {
    let usages = || clients.iter().filter_map(|client| client.usage.as_ref());
    format!(
        "{}: {} refused, {} throttled",
        counted(clients.len() as u64, "client", "clients"),
        usages().filter(|usage| usage.is_refused()).count(),
        usages().filter(|usage| usage.is_throttled()).count()
    )
}

fn row(client: &ClientTotal) -> Vec<String> {
    let usage = client.usage.as_ref();
    let rates = usage.map(|usage| usage.per_minute);
    let per_second = |count: Option<u64>, unit: f64| {
        or_dash(count.map(|count| format!("{:.1}", count as f64 / 60.0 / unit)))
    };
    let throttled = usage
        .map(|usage| usage.total.throttled_ms)
        .filter(|ms| *ms > 0);
    vec![
        shortened(&client.principal),
        or_dash(client.client_id.as_deref().map(shortened)),
        shortened(&list(&client.addresses)),
        client.connections.to_string(),
        per_second(rates.map(|rates| rates.requests), 1.0),
        per_second(rates.map(|rates| rates.bytes_in), 1e3),
        per_second(rates.map(|rates| rates.bytes_out), 1e3),
        or_dash(throttled.map(time::span)),
        or_dash(usage.map(|usage| usage.total.failed_requests)),
        or_dash(usage.and_then(|usage| error_text(usage, jiff::Timestamp::now().as_millisecond()))),
    ]
}

/// Describes the client's refusals or, if it has none, its last error.
fn error_text(usage: &ClientUsage, now_ms: i64) -> Option<String> {
    let describe = |error: &str, request: &str, topic: Option<&str>, at_ms: i64| {
        let topic = topic.map_or_else(String::new, |topic| format!(" of {topic}"));
        let age = time::span((now_ms - at_ms).max(0).unsigned_abs());
        format!("{error} in {request}{topic}, {age} ago")
    };
    if !usage.is_refused() {
        let last = usage.last_error.as_ref()?;
        return Some(describe(
            &last.error,
            &last.request,
            last.topic.as_deref(),
            last.at_ms,
        ));
    }
    let refusals = usage.refusals.iter().map(|refusal| {
        let topic = refusal.topic.as_deref();
        let text = describe(&refusal.error, &refusal.request, topic, refusal.at_ms);
        match &refusal.message {
            Some(message) => format!("{text} ({message})"),
            None => text,
        }
    });
    Some(format!("refused: {}", Vec::from_iter(refusals).join("; ")))
}

#[cfg(test)]
mod tests {
    use kuorum_admin_api::{ClientError, ClientRefusal};

    use super::*;

    #[test]
    fn a_refusal_is_shown_in_place_of_a_later_ordinary_error() {
        let mut usage = ClientUsage::default();
        assert_eq!(error_text(&usage, 9_000), None);
        usage.last_error = Some(ClientError {
            at_ms: 7_000,
            request: "Produce".to_owned(),
            error: "NOT_LEADER_OR_FOLLOWER".to_owned(),
            topic: Some("orders".to_owned()),
        });
        let ordinary = format!(
            "NOT_LEADER_OR_FOLLOWER in Produce of orders, {} ago",
            time::span(2_000)
        );
        assert_eq!(error_text(&usage, 9_000), Some(ordinary));
        usage.refusals.push(ClientRefusal {
            since_ms: 0,
            at_ms: 4_000,
            count: 3,
            request: "Fetch".to_owned(),
            error: "UNSUPPORTED_VERSION".to_owned(),
            topic: None,
            message: Some("too old".to_owned()),
        });
        let refused = format!(
            "refused: UNSUPPORTED_VERSION in Fetch, {} ago (too old)",
            time::span(5_000)
        );
        assert_eq!(error_text(&usage, 9_000), Some(refused));
    }
}
