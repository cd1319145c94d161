//! Decodes keys and values during a scan, and fetches the schemas for it.
//!
//! Invariant: a [`Decoder`] never waits. It names the schema that it lacks, and the scan fetches
//! that on the runtime.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kuorum_admin_api::DataFormat;
use kuorum_metadata::rpc::inspection::FormatNames;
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
const NO_SCHEMA_ID: &str = "it has no schema id";
const TOO_SLOW: &str = "the schema registry did not answer in time";
const TOO_MANY: &str =
    "the records name too many schemas; if they are other binary data, choose its format";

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

    pub(super) fn decoder(&self, topic: &str, formats: &FormatNames) -> Decoder {
        Decoder {
            registry: self.registry.cloned(),
            topic: topic.to_owned(),
            formats: [&formats.value, &formats.key].map(|name| name.as_ref()?.parse().ok()),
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
        /// Set if the decoded JSON may be wrong, and gives the reason. Such JSON is still searched,
        /// but is not shown to the user.
        doubt: Option<&'static str>,
    },
    /// The data in the format that the user chose.
    Formatted(String),
    Failed(&'a str),
}

#[derive(Default)]
pub(super) struct Decoder {
    registry: Option<Result<Registry, String>>,
    topic: String,
    /// The formats that the user chose: first for values, then for keys.
    formats: [Option<DataFormat>; 2],
    /// The registry lookups: first for values, then for keys. They are counted separately, so that
    /// binary keys cannot use up the lookups that values need.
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
        let lookup = lookup.map_err(|reason| match missing.id.is_ambiguous() {
            true => format!("{reason}; if it is a long or a UUID, choose that format"),
            false => reason,
        });
        let lookups = &mut self.lookups[usize::from(missing.is_key)];
        lookups.failed += usize::from(lookup.is_err());
        lookups.results.insert(missing.id, lookup);
    }

    pub(super) fn format(&self, is_key: bool) -> Option<DataFormat> {
        self.formats[usize::from(is_key)]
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
        let (Some(bytes), format) = (bytes, self.format(is_key)) else {
            return Ok(Decoded::Plain);
        };
        if let Some(rendered) = format.and_then(|format| format.render(bytes)) {
            self.has_worked = true;
            return Ok(rendered.map_or_else(
                |reason| {
                    self.error = reason;
                    Decoded::Failed(&self.error)
                },
                Decoded::Formatted,
            ));
        }
        let Some((id, payload)) = schema_ref(bytes, is_key, record.raw.headers()) else {
            return Ok(format.map_or(Decoded::Plain, |_| Decoded::Failed(NO_SCHEMA_ID)));
        };
        let Some(registry) = &self.registry else {
            // The bytes seem to start with a schema id, but there is no registry to confirm that.
            // Treat two cases as plain data, because they are usually coincidences. One is a record
            // key, which is more often an integer. The other is a schema GUID prefix, which is more
            // often the start of other binary data.
            let is_unlikely =
                format.is_none() && (is_key || (id.id().is_none() && bytes.starts_with(&[1])));
            return Ok(if is_unlikely {
                Decoded::Plain
            } else {
                Decoded::Failed(NO_REGISTRY)
            });
        };
        let Lookups { results, failed } = &mut self.lookups[usize::from(is_key)];
        let may_fetch = results.len() < MAX_LOOKUPS && *failed < MAX_FAILED_LOOKUPS;
        let lookup = match results.entry(id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => match registry
                .as_ref()
                .ok()
                .and_then(|registry| registry.cached(id))
            {
                // A cached schema costs no request, so the limits on registry lookups do not apply
                // to it.
                Some(Ok(schema)) => place.insert(Ok(schema)),
                _ if may_fetch => return Err(MissingSchema { id, is_key }),
                _ => return Ok(Decoded::Failed(TOO_MANY)),
            },
        };
        let schema = match &*lookup {
            Ok(schema) => schema,
            Err(reason) => return Ok(Decoded::Failed(reason)),
        };
        self.has_worked = true;
        self.json.clear();
        let result = catch_unwind(AssertUnwindSafe(|| schema.decode(payload, &mut self.json)));
        let doubt = schema
            .confirm(id, &self.topic, is_key)
            .err()
            .filter(|_| format.is_none());
        Ok(match result {
            Ok(Ok(())) => Decoded::Json {
                json: &self.json,
                id,
                schema,
                payload,
                doubt,
            },
            // The schema id was only a guess and decoding failed, so treat the data as having no
            // schema.
            Ok(Err(_)) if doubt.is_some() => Decoded::Plain,
            Ok(Err(error)) => {
                self.error = error.to_string();
                Decoded::Failed(&self.error)
            }
            Err(_) => Decoded::Failed("the decoder failed on this data"),
        })
    }
}
