//! `kuorum events annotate`: adds a note to the event history.

use clap::Args;
use kuorum_admin_api::Annotation;
use reqwest::Method;

use super::now_ms;
use crate::admin::Admin;
use crate::failure::Failure;
use crate::output::{Output, json, print_line};
use crate::{Global, time};

#[derive(Debug, Args)]
pub(super) struct Annotate {
    /// One line of up to 500 characters, such as "deployed billing 4.2"
    text: String,
    /// When it happened: seconds or milliseconds since 1970, 2026-01-31T12:00:00Z, or 10m; now by default
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    at: Option<String>,
    /// The broker that the note is about
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// The controller that the note is about
    #[arg(long, value_name = "ID")]
    controller: Option<u64>,
    /// The topic that the note is about
    #[arg(short, long)]
    topic: Option<String>,
}

impl Annotate {
    pub(super) async fn run(self, global: &Global) -> Result<(), Failure> {
        let annotation = Annotation {
            text: self.text,
            at_ms: self.at.map(|at| time::parse(&at, now_ms())).transpose()?,
            broker: self.broker,
            controller: self.controller,
            topic: self.topic,
        };
        let admin = Admin::new(global)?;
        let added: Annotation = admin
            .send(Method::POST, "/events/annotations", &annotation)
            .await?;
        match global.output {
            Output::Json => json(&added),
            Output::Table => print_line(&format!(
                "annotated {}",
                time::text(added.at_ms.unwrap_or_default())
            )),
        }
    }
}
