//! Filters for listing transactional ids (KIP-664, KIP-994, KIP-1152).

use std::time::Duration;

use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{ProducerId, Timestamp};
use regex::bytes::Regex;

use super::{State, Transaction};
use crate::expression::{Alphabet, compile};

/// A ListTransactions filter. An empty list or `None` matches everything.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    pub states: Vec<State>,
    pub producers: Vec<ProducerId>,
    /// Matches ids whose latest transaction began more than this long ago. As in Kafka, ids that
    /// have never had a transaction match too.
    pub open_for: Option<Duration>,
    /// A regex that must match the whole id.
    pub pattern: Option<Regex>,
}

impl Filter {
    /// Compiles an expression in RE2's syntax.
    ///
    /// # Errors
    /// INVALID_REGULAR_EXPRESSION.
    pub fn pattern(expression: &str) -> Result<Regex, ErrorCode> {
        compile(expression, Alphabet::Unicode)
    }

    /// Whether a transactional id matches the filter.
    pub fn matches(&self, id: &str, known: &Transaction, now: Timestamp) -> bool {
        let age = Duration::from_millis(now.millis_since(known.started_at).max(0).cast_unsigned());
        (self.states.is_empty() || self.states.contains(&known.state))
            && (self.producers.is_empty() || self.producers.contains(&known.producer.id))
            && self.open_for.is_none_or(|least| age > least)
            && self
                .pattern
                .as_ref()
                .is_none_or(|pattern| pattern.is_match(id.as_bytes()))
    }
}
