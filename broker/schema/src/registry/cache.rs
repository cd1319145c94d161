//! Decides whether to ask the registry, from its earlier answers. The time is an argument.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use hashlink::LruCache;
use tokio::time::Instant;

use crate::error::SchemaError;
use crate::framing::{SchemaId, SchemaRef};
use crate::schema::Schema;

const MAX_SCHEMAS: usize = 500;
const MAX_TEXT_BYTES: usize = 4 << 20;
/// A registry that is set up afresh gives old ids to other schemas.
const SCHEMA_LIFETIME: Duration = Duration::from_secs(300);
const FAILURE_LIFETIME: Duration = Duration::from_secs(10);
/// Shorter than a failure's lifetime, so that one id on which the registry fails leaves time for others.
const OUTAGE_PAUSE: Duration = Duration::from_secs(5);
const MAX_FAILURES: usize = 20;

/// A schema and the size of its text.
pub(super) type Fetched = Result<(Arc<Schema>, usize), SchemaError>;

#[derive(Debug)]
pub(super) struct Cache {
    schemas: LruCache<SchemaId, Entry>,
    /// Recent failures, oldest first.
    failures: VecDeque<Failure>,
}

#[derive(Debug)]
struct Entry {
    schema: Arc<Schema>,
    size: usize,
    at: Instant,
}

#[derive(Debug)]
struct Failure {
    wanted: SchemaRef,
    error: SchemaError,
    at: Instant,
}

impl Cache {
    pub(super) fn new() -> Self {
        Self {
            schemas: LruCache::new(MAX_SCHEMAS),
            failures: VecDeque::new(),
        }
    }

    /// Returns `None` if the registry should be asked. An expired schema serves while it cannot be.
    pub(super) fn get(
        &mut self,
        wanted: SchemaRef,
        now: Instant,
    ) -> Option<Result<Arc<Schema>, SchemaError>> {
        let expired = match self.schemas.get(&wanted.id) {
            Some(it)
                if now < it.at + SCHEMA_LIFETIME
                    && (it.schema.subjects.is_some() || !wanted.is_ambiguous) =>
            {
                return Some(Ok(Arc::clone(&it.schema)));
            }
            entry => entry.map(|it| Arc::clone(&it.schema)),
        };
        while self
            .failures
            .front()
            .is_some_and(|it| it.at + FAILURE_LIFETIME <= now)
        {
            self.failures.pop_front();
        }
        self.refusal(wanted, now).map(|error| expired.ok_or(error))
    }

    fn refusal(&self, wanted: SchemaRef, now: Instant) -> Option<SchemaError> {
        let own = self.failures.iter().find(|it| it.wanted.id == wanted.id);
        let outage = self
            .failures
            .back()
            .filter(|it| is_outage(&it.error) && now < it.at + OUTAGE_PAUSE);
        if let Some(failure) = own.or(outage) {
            return Some(failure.error.clone());
        }
        // Doubtful ids count separately, so that keys that are longs cannot keep values undecoded.
        let alike = self
            .failures
            .iter()
            .filter(|it| it.wanted.is_doubtful == wanted.is_doubtful);
        (alike.count() >= MAX_FAILURES).then(|| {
            let why = "the schema registry was not asked, because too many recent ids were unknown";
            SchemaError::Unavailable(why.to_owned())
        })
    }

    pub(super) fn insert(&mut self, wanted: SchemaRef, fetched: Fetched, at: Instant) {
        match fetched {
            Ok((schema, size)) => {
                self.schemas.insert(wanted.id, Entry { schema, size, at });
                while self.schemas.iter().map(|it| it.1.size).sum::<usize>() > MAX_TEXT_BYTES {
                    self.schemas.remove_lru();
                }
            }
            Err(error) => {
                if !is_outage(&error) {
                    self.schemas.remove(&wanted.id);
                }
                self.failures.push_back(Failure { wanted, error, at });
            }
        }
    }
}

fn is_outage(error: &SchemaError) -> bool {
    matches!(error, SchemaError::Unavailable(_))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::Format;
    use crate::testing::parse;

    #[test]
    fn the_registry_is_asked_only_when_it_may_help() {
        let schema = Arc::new(parse(Format::JsonSchema, "{}", &[]).unwrap());
        let (mut cache, start) = (Cache::new(), Instant::now());
        // Each row: the second, the id, the registry's answer if it is asked, and the result.
        for (second, id, answer, expected) in [
            (0, 1, Some("small"), "ok"),
            (0, 2, Some("unknown"), "unknown"),
            (9, 2, None, "unknown"),
            (10, 2, Some("down"), "down"),
            (14, 3, None, "down"),
            (15, 3, Some("small"), "ok"),
            (299, 1, None, "ok"),
            (300, 1, Some("down"), "ok"),
            (310, 1, Some("unknown"), "unknown"),
            (310, 3, None, "ok"),
            (310, 4, Some("large"), "ok"),
            (310, 3, Some("small"), "ok"),
        ] {
            let now = start + Duration::from_secs(second);
            let wanted = SchemaRef {
                id: SchemaId::Number(id),
                is_doubtful: false,
                is_ambiguous: false,
            };
            assert_eq!(
                cache.get(wanted, now).is_none(),
                answer.is_some(),
                "{second} {id}"
            );
            if let Some(answer) = answer {
                let fetched = match answer {
                    "small" => Ok((Arc::clone(&schema), 1)),
                    "large" => Ok((Arc::clone(&schema), MAX_TEXT_BYTES)),
                    "down" => Err(SchemaError::Unavailable(answer.to_owned())),
                    _ => Err(SchemaError::Unknown(answer.to_owned())),
                };
                cache.insert(wanted, fetched, now);
            }
            let error = cache
                .get(wanted, now)
                .unwrap()
                .err()
                .map(|it| it.to_string());
            assert_eq!(error.as_deref().unwrap_or("ok"), expected, "{second} {id}");
        }
    }
}
