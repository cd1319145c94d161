//! Decodes keys and values during a scan, and fetches the schemas for it.
//!
//! Invariant: a [`Decoder`] never waits. It names the schema that it lacks, and the scan fetches
//! that on the runtime.

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kuorum_schema::{Payload, Registry, Schema, SchemaRef, schema_ref};
use tokio::time::{Instant, timeout_at};

use super::stored::StoredRecord;

/// How long to wait for a schema. A search waits longer, because it misses matches without one.
const LIST_TIMEOUT: Duration = Duration::from_secs(1);
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);
/// Limits on the lookups for the keys, or the values, of one partition in one request. Binary data
/// can look like a different id in every record.
const MAX_LOOKUPS: usize = 256;
const MAX_FAILED_LOOKUPS: usize = 16;

const NO_REGISTRY: &str = "it seems to have a schema id, but schema.registry.url is not set";
const TOO_SLOW: &str = "the schema registry did not answer in time";
const TOO_MANY: &str = "the records name too many schemas; they may be other binary data";

/// A schema, or why there is none.
type Lookup = Result<Arc<Schema>, String>;

/// Fetches the schemas of one request.
pub(super) struct SchemaSource<'a> {
    registry: Option<&'a Result<Registry, String>>,
    timeout: Duration,
    /// Set so that the request waits only once for a registry that hangs.
    has_timed_out: AtomicBool,
}

impl<'a> SchemaSource<'a> {
    pub(super) fn new(registry: Option<&'a Result<Registry, String>>, is_search: bool) -> Self {
        Self {
            registry,
            timeout: if is_search {
                SEARCH_TIMEOUT
            } else {
                LIST_TIMEOUT
            },
            has_timed_out: AtomicBool::new(false),
        }
    }

    pub(super) fn decoder(&self) -> Decoder {
        Decoder {
            has_registry: self.registry.is_some(),
            ..Decoder::default()
        }
    }

    pub(super) async fn fetch(&self, id: SchemaRef, deadline: Instant) -> Lookup {
        let registry = self.registry.ok_or(NO_REGISTRY)?.clone()?;
        if let Some(found) = registry.cached(id) {
            return found.map_err(|error| error.to_string());
        }
        if !self.has_timed_out.load(Ordering::Relaxed) {
            // The fetch outlives the wait, so that a later request finds its result cached.
            let lookup = Box::pin(registry.schema(id));
            let deadline = deadline.min(Instant::now() + self.timeout);
            if let Ok(found) = timeout_at(deadline, lookup).await {
                return found.map_err(|error| error.to_string());
            }
            self.has_timed_out.store(true, Ordering::Relaxed);
        }
        Err(TOO_SLOW.to_owned())
    }
}

/// A schema to fetch and pass to [`Decoder::add`].
#[derive(Clone, Copy)]
pub(super) struct MissingSchema {
    pub id: SchemaRef,
    is_key: bool,
}

pub(super) enum Decoded<'a> {
    /// The data is null or names no schema.
    Plain,
    Json {
        json: &'a [u8],
        id: SchemaRef,
        schema: &'a Schema,
        payload: Payload<'a>,
    },
    Failed(&'a str),
}

#[derive(Default)]
pub(super) struct Decoder {
    has_registry: bool,
    /// For values and for keys, so that binary keys cannot use up the values' lookups.
    lookups: [Lookups; 2],
    json: Vec<u8>,
    error: String,
    has_worked: bool,
}

#[derive(Default)]
struct Lookups {
    results: HashMap<SchemaRef, Lookup>,
    failed: usize,
}

impl Decoder {
    pub(super) fn add(&mut self, missing: MissingSchema, lookup: Lookup) {
        let lookups = &mut self.lookups[usize::from(missing.is_key)];
        lookups.failed += usize::from(lookup.is_err());
        lookups.results.insert(missing.id, lookup);
    }

    /// Whether anything was decoded since the last call. Other records are too quick to time.
    pub(super) fn take_has_worked(&mut self) -> bool {
        std::mem::take(&mut self.has_worked)
    }

    /// Frees the output buffer, which is as large as the largest record so far.
    pub(super) fn release(&mut self) {
        self.json = Vec::new();
    }

    /// Decodes the key or the value of `record`.
    pub(super) fn decode<'a>(
        &'a mut self,
        record: &StoredRecord<'a>,
        is_key: bool,
    ) -> Result<Decoded<'a>, MissingSchema> {
        let bytes = if is_key {
            record.raw.key
        } else {
            record.raw.value
        };
        let Some((id, payload)) = bytes.and_then(|it| schema_ref(it, is_key, record.raw.headers()))
        else {
            return Ok(Decoded::Plain);
        };
        if !self.has_registry {
            // Such a key is more often an integer.
            return Ok(if is_key {
                Decoded::Plain
            } else {
                Decoded::Failed(NO_REGISTRY)
            });
        }
        let Lookups { results, failed } = &self.lookups[usize::from(is_key)];
        let schema = match results.get(&id) {
            Some(Ok(schema)) => schema,
            Some(Err(reason)) => return Ok(Decoded::Failed(reason)),
            None if results.len() >= MAX_LOOKUPS || *failed >= MAX_FAILED_LOOKUPS => {
                return Ok(Decoded::Failed(TOO_MANY));
            }
            None => return Err(MissingSchema { id, is_key }),
        };
        self.has_worked = true;
        self.json.clear();
        let result = catch_unwind(AssertUnwindSafe(|| schema.decode(payload, &mut self.json)));
        Ok(match result {
            Ok(Ok(())) => Decoded::Json {
                json: &self.json,
                id,
                schema,
                payload,
            },
            Ok(Err(error)) => {
                self.error = error.to_string();
                Decoded::Failed(&self.error)
            }
            Err(_) => Decoded::Failed("the decoder failed on this data"),
        })
    }
}
