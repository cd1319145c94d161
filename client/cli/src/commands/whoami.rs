//! `kuorum whoami`: shows the principal that the controllers see.

use kuorum_admin_api::Session;
use serde_json::json;

use crate::Global;
use crate::admin::Admin;
use crate::failure::Failure;
use crate::output::{Output, json, table};

pub(crate) async fn run(global: &Global) -> Result<(), Failure> {
    let session: Session = Admin::new(global)?.get("/session").await?;
    match global.output {
        Output::Json => json(&json!({
            "principal": session.principal,
            "mechanism": session.mechanism,
            "super_user": session.super_user,
            "authorizer": session.authorizer,
        })),
        Output::Table => table(
            &["PRINCIPAL", "LOGIN", "SUPER USER", "ACLS"],
            [vec![
                session.principal,
                session.mechanism,
                if session.super_user { "yes" } else { "no" }.to_owned(),
                session.authorizer,
            ]],
        ),
    }
}
