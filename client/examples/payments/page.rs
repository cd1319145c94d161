//! The payment page. It says "paid" only after an acknowledgement.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Html;
use axum::routing::{get, post};
use kuorum_client::Producer;
use kuorum_client::partitioner::partition_for_key;
use uuid::Uuid;

use crate::TOPIC;
use crate::support::retries::{PAYER, payment};

/// How long a visitor waits for the result. The producer keeps retrying for `delivery.timeout.ms`.
const WAIT: Duration = Duration::from_secs(3);

type Page = (StatusCode, Html<String>);

pub fn router(producer: Producer) -> Router {
    producer.cluster().want(TOPIC);
    Router::new()
        .route("/", get(front))
        .route("/pay/{id}", post(pay))
        .with_state(Arc::new(producer))
}

async fn front(State(producer): State<Arc<Producer>>) -> Page {
    match leader(&producer).await {
        Some(_) => page(StatusCode::OK, "Ready to pay", &button(Uuid::new_v4())),
        None => disturbed(r#"<meta http-equiv="refresh" content="2"><p>This page reloads itself."#),
    }
}

async fn pay(State(producer): State<Arc<Producer>>, Path(id): Path<Uuid>) -> Page {
    let record = payment(TOPIC).with_event_id(&id.into());
    let sent = async { producer.send(record).await?.await };
    match tokio::time::timeout(WAIT, sent).await {
        Ok(Ok(stored)) => {
            let body = format!(
                r#"<p>Stored at offset {}. <a href="/">Back</a>"#,
                stored.offset
            );
            page(StatusCode::OK, "Paid", &body)
        }
        outcome => {
            eprintln!("payment {id} is not acknowledged: {outcome:?}");
            let note = "<p>Your payment may still arrive. This button repeats it with the same id.";
            disturbed(&format!("{note}{}", button(id)))
        }
    }
}

/// The current leader of the user's partition.
async fn leader(producer: &Producer) -> Option<i32> {
    let cluster = producer.cluster();
    let view = cluster.refresh(cluster.view().version, cluster.deadline(WAIT));
    let view = view.await.ok()?;
    let partitions = view.topics.get(TOPIC)?.partitions.len().max(1);
    let partition = partition_for_key(PAYER.as_bytes(), partitions as i32);
    Some(view.leader(TOPIC, partition)?.0)
}

/// Renders the payment form. Its URL carries the event id, so if the form is submitted twice, a
/// consumer with a `DedupStore` books the payment only once.
fn button(id: Uuid) -> String {
    format!(r#"<form method="post" action="/pay/{id}"><button>Pay Rp50,000</button></form>"#)
}

fn disturbed(body: &str) -> Page {
    let title = "The system is disturbed, try again shortly";
    page(StatusCode::SERVICE_UNAVAILABLE, title, body)
}

fn page(status: StatusCode, title: &str, body: &str) -> Page {
    let html = format!(
        r#"<!doctype html><html lang="en"><title>{title}</title>
<meta name="viewport" content="width=device-width">
<style>
body {{ font: 1.1rem/1.5 system-ui; max-width: 32rem; margin: 15vh auto; padding: 1rem }}
button {{ font: inherit; padding: .5rem 1.5rem }}
</style>
<h1>{title}</h1>{body}"#
    );
    (status, Html(html))
}
