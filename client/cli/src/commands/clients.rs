//! `kuorum clients`: which clients are busy, refused or throttled.

use clap::Args;
use kuorum_admin_api::{ClientError, ClientTotal, ConnectedClients};

use crate::admin::Admin;
use crate::failure::Failure;
use crate::output::{Output, json, list, note, or_dash, shortened, table};
use crate::{Global, time};

#[derive(Debug, Args)]
pub(crate) struct Clients {
    /// Only the clients of this user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Only the clients with this client id
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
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
        let mut clients: ConnectedClients = Admin::new(global)?.get("/clients").await?;
        clients
            .items
            .retain(|client| self.selects(&client.principal, client.client_id.as_ref()));
        clients
            .totals
            .retain(|client| self.selects(&client.principal, client.client_id.as_ref()));
        match global.output {
            Output::Json => json(&clients)?,
            Output::Table => table(&HEADER, clients.totals.iter().map(row))?,
        }
        if clients.omitted > 0 {
            note(&format!(
                "note: the brokers left out {} quieter clients",
                clients.omitted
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

    fn selects(&self, principal: &str, client_id: Option<&String>) -> bool {
        let is_user =
            |user: &String| user == principal || principal.strip_prefix("User:") == Some(user);
        self.user.as_ref().is_none_or(is_user)
            && self
                .client_id
                .as_ref()
                .is_none_or(|id| Some(id) == client_id)
    }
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
        or_dash(
            usage
                .and_then(|usage| usage.last_error.as_ref())
                .map(error_text),
        ),
    ]
}

fn error_text(error: &ClientError) -> String {
    let topic = error
        .topic
        .as_ref()
        .map_or_else(String::new, |topic| format!(" of {topic}"));
    let age = (jiff::Timestamp::now().as_millisecond() - error.at_ms).max(0);
    format!(
        "{} in {}{topic}, {} ago",
        error.error,
        error.request,
        time::span(age.unsigned_abs())
    )
}
