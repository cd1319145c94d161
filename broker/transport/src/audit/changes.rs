//! Records the administrative changes of one request, whichever protocol it came by.
//!
//! Invariant: a request that has begun leaves lines, even if it is cancelled. A line says
//! `succeeded` only if the response does.

use std::net::IpAddr;
use std::pin::pin;
use std::time::Duration;

use kuorum_security::Principal;
use kuorum_security::audit::{Entry, Event, Outcome, flatten, shortened};
use serde_json::Value;
use tokio::time::timeout;

use super::AuditLog;

/// A request that takes longer is recorded as `pending`, in case the node dies before it ends.
const PENDING_AFTER: Duration = Duration::from_secs(1);
/// How many lines one request may have for objects that it did not change. Anybody can send a
/// request with a million of those.
const MAX_INEFFECTIVE_LINES: usize = 1000;

/// What the lines of one request have in common.
#[derive(Clone, Debug)]
pub struct ChangeRequest {
    /// The Kafka API or the HTTP route.
    pub name: String,
    pub principal: Principal,
    pub address: IpAddr,
    pub listener: String,
    pub dry_run: bool,
    /// Whether ordinary clients repeat the request until it succeeds. Its timeouts are then merged
    /// and limited, as denials are.
    pub is_automatic: bool,
}

/// What a response says about one object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status<'a> {
    Unanswered,
    Done,
    /// The change has started, and continues after the response.
    Accepted,
    /// The name of an error code. Messages are never recorded, because they can quote a secret.
    Error(&'a str),
}

/// Writes the lines of one request.
#[derive(Debug)]
pub struct Lines<'a> {
    log: &'a AuditLog,
    request: &'a ChangeRequest,
    /// The outcome of an object for which there is no response.
    unanswered: Outcome,
    ineffective: usize,
}

impl Lines<'_> {
    /// Records the change of one object. `details` returns a JSON object without secrets.
    pub fn push(
        &mut self,
        resource_type: &str,
        name: &str,
        status: Status<'_>,
        details: impl FnOnce() -> Value,
    ) {
        let (outcome, reason) = match status {
            Status::Unanswered => (self.unanswered, None),
            Status::Done => (Outcome::Succeeded, None),
            Status::Accepted => (Outcome::Accepted, None),
            Status::Error(code) => (Outcome::of_error(code), Some(code)),
        };
        let request = self.request;
        let may_have_effect = match outcome {
            Outcome::Succeeded | Outcome::Accepted => !request.dry_run,
            Outcome::Unknown => !request.dry_run && !request.is_automatic,
            _ => false,
        };
        self.ineffective += usize::from(!may_have_effect);
        let event = match may_have_effect || self.ineffective <= MAX_INEFFECTIVE_LINES {
            true => Event::Change {
                request: request.name.clone(),
                resource_type: resource_type.to_owned(),
                resource_name: shortened(name),
                details: flatten(&details()),
                dry_run: request.dry_run,
            },
            false => Event::Overflow,
        };
        let entry = Entry {
            event,
            outcome,
            principal: Some(request.principal.clone()),
            address: Some(request.address),
            listener: Some(request.listener.clone()),
            reason: reason.map(str::to_owned),
        };
        match may_have_effect {
            true => self.log.record_change(entry),
            false => self.log.record(entry),
        }
    }
}

impl AuditLog {
    /// Returns the writer for the lines of a request that has ended.
    pub fn lines<'a>(&'a self, request: &'a ChangeRequest) -> Lines<'a> {
        Lines {
            log: self,
            request,
            unanswered: Outcome::Unknown,
            ineffective: 0,
        }
    }

    /// Runs `change`, and has `describe` record its objects with the response. `describe` is called
    /// without a response if the change is slow, and if this future is dropped.
    pub async fn watch<T>(
        &self,
        request: &ChangeRequest,
        change: impl Future<Output = T>,
        describe: impl Fn(Option<&T>, &mut Lines<'_>),
    ) -> T {
        let mut cancelled = OnDrop(Some(|| describe(None, &mut self.lines(request))));
        let mut change = pin!(change);
        let response = match timeout(PENDING_AFTER, &mut change).await {
            Ok(response) => response,
            Err(_) => {
                let mut lines = self.lines(request);
                lines.unanswered = Outcome::Pending;
                describe(None, &mut lines);
                change.await
            }
        };
        cancelled.0.take();
        describe(Some(&response), &mut self.lines(request));
        response
    }
}

struct OnDrop<F: FnOnce()>(Option<F>);

impl<F: FnOnce()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        if let Some(action) = self.0.take() {
            action();
        }
    }
}
