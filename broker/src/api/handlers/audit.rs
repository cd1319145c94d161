//! Writes the requests that the API table marks as `Audited` to the audit log.
//!
//! The broker that the client is connected to records a request, also one that it forwards.

mod requests;

use std::collections::{BTreeMap, VecDeque};

use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::message::{Message, RequestMessage};
use kuorum_transport::audit::{ChangeRequest, Lines, Status};

use crate::api::context::Context;
use crate::api::reply::Reply;

/// A request that can make an administrative change.
pub(super) trait Audited: RequestMessage {
    /// Tells a change from normal traffic, for an API that carries both.
    fn is_administrative(&self, _cx: &Context) -> bool {
        true
    }

    fn is_dry_run(&self) -> bool {
        false
    }

    /// Records each object of the request, with its result in `response`.
    fn describe(&self, cx: &Context, response: Option<&Self::Response>, lines: &mut Lines<'_>);
}

/// Runs the handler of `request`, and records what it did.
pub(super) async fn watch<R: Audited>(
    cx: &Context,
    request: R,
    handler: impl Future<Output = Reply<R::Response>>,
) -> Reply<R::Response> {
    let change = ChangeRequest {
        dry_run: request.is_dry_run(),
        ..change_request(cx)
    };
    let handler = async {
        match handler.await {
            Reply::Later(pending) => Reply::Now(pending.await),
            reply => reply,
        }
    };
    let watched = cx
        .audit
        .watch(&change, handler, |reply, lines| match reply {
            Some(Reply::Now(response)) => request.describe(cx, Some(response), lines),
            _ => request.describe(cx, None, lines),
        });
    watched.await
}

pub(super) fn change_request(cx: &Context) -> ChangeRequest {
    ChangeRequest {
        name: cx.api.map_or("HTTP", |api| api.name()).to_owned(),
        principal: cx.principal.clone(),
        address: cx.address,
        listener: cx.listener.to_string(),
        dry_run: false,
        is_automatic: false,
    }
}

pub(super) fn status(error_code: Option<i16>) -> Status<'static> {
    match error_code.map(ErrorCode::from) {
        None => Status::Unanswered,
        Some(ErrorCode::None) => Status::Done,
        Some(error) => Status::Error(error.name()),
    }
}

/// A response's error codes by object. Responses need not keep the order of their requests.
struct Results<K> {
    codes: BTreeMap<K, VecDeque<i16>>,
    /// The error of a response that lists no objects.
    overall: Option<i16>,
}

impl<K: Ord> Results<K> {
    fn new<'a, M: Message, I: Iterator<Item = (K, i16)>>(
        response: Option<&'a M>,
        list: impl FnMut(&'a M) -> I,
    ) -> Self {
        let (mut codes, mut overall) = (BTreeMap::<K, VecDeque<i16>>::new(), None);
        for (object, code) in response.into_iter().flat_map(list) {
            codes.entry(object).or_default().push_back(code);
        }
        if let Some(response) = response.filter(|_| codes.is_empty()) {
            response.errors(&mut |code| overall = Some(code));
        }
        Self { codes, overall }
    }

    /// An object that a request names twice has either a result for each time, or one for both.
    fn take(&mut self, object: &K) -> Status<'static> {
        status(match self.codes.get_mut(object) {
            Some(codes) if codes.len() > 1 => codes.pop_front(),
            Some(codes) => codes.front().copied(),
            None => self.overall,
        })
    }
}
