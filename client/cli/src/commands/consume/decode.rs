//! Prints keys and values for `kuorum consume` in a chosen format, or as JSON with their schemas.

use std::borrow::Cow;

use clap::Args;
use kuorum_admin_api::DataFormat;
use kuorum_client::ConsumerRecord;
use kuorum_metadata::config_def::{
    RawConfig, did_you_mean, file_key, resolve_providers, unknown_key,
};
use kuorum_schema::{Registry, RegistryOptions, schema_ref};
use kuorum_transport::read_external;
use serde_json::Value;

use crate::Global;
use crate::command_config::properties;
use crate::failure::Failure;
use crate::format::to_json;
use crate::output::{note, visible_json};

/// Confluent's clients also take these without the prefix.
const LOGIN_KEYS: [&str; 2] = ["basic.auth.user.info", "bearer.auth.token"];

#[derive(Debug, Args)]
pub(super) struct Decoding {
    /// Print Avro, Protobuf and JSON Schema records as JSON. The schema.registry.* settings come
    /// from --command-config and -X
    #[arg(long)]
    decode: bool,
    /// Like --decode, with the schema registry at this URL
    #[arg(long, value_name = "URL")]
    schema_registry: Option<String>,
    /// Read keys as text, int, long, uuid, hex or registry
    #[arg(long, value_name = "FORMAT")]
    key_format: Option<DataFormat>,
    /// Read values as text, int, long, uuid, hex or registry
    #[arg(long, value_name = "FORMAT")]
    value_format: Option<DataFormat>,
    #[arg(skip)]
    settings: RawConfig,
    #[arg(skip)]
    registry: Option<Registry>,
}

impl Decoding {
    /// Takes a `schema.registry.*` setting from `-X`, which implies `--decode`.
    pub(super) fn set(&mut self, name: &str, value: &str) -> Result<(), Failure> {
        file_key(name).ok_or_else(|| Failure::usage(unknown_key(name, did_you_mean(name))))?;
        self.settings.set(name, value);
        self.decode = true;
        Ok(())
    }

    /// Creates the registry's client, if decoding is wanted.
    pub(super) fn open(&mut self, global: &Global) -> Result<(), Failure> {
        if let Some(url) = self.schema_registry.take() {
            self.set(RegistryOptions::URL, &url)?;
        }
        if self.decode || [self.key_format, self.value_format].contains(&Some(DataFormat::Registry))
        {
            let file = global.config.path.as_ref().map(std::fs::read).transpose()?;
            let options = self
                .options(&file.unwrap_or_default())
                .map_err(Failure::usage)?;
            let registry = Registry::new(&options);
            self.registry = Some(registry.map_err(|error| Failure::usage(error.to_string()))?);
        }
        Ok(())
    }

    fn options(&self, file: &[u8]) -> Result<RegistryOptions, String> {
        let is_used =
            |name: &str| name.starts_with(RegistryOptions::PREFIX) || LOGIN_KEYS.contains(&name);
        let file = resolve_providers(&properties(file)?, &read_external, is_used);
        let file = file.map_err(|error| error.to_string())?;
        let get = |name: &str| {
            let short = name.strip_prefix(RegistryOptions::PREFIX)?;
            let value = self
                .settings
                .get(name)
                .or(file.get(name))
                .or(file.get(short));
            value.map(str::to_owned)
        };
        let options = RegistryOptions::parse(&get).map_err(|error| error.to_string())?;
        let missing =
            "decoding needs --schema-registry, or schema.registry.url in --command-config";
        options.ok_or_else(|| missing.to_owned())
    }

    /// Returns the record with JSON for its key and value. What fails stays raw, with a note.
    pub(super) async fn replace<'a>(&self, record: &'a ConsumerRecord) -> Cow<'a, ConsumerRecord> {
        let mut shown = Cow::Borrowed(record);
        for (part, is_key) in [("key", true), ("value", false)] {
            match self.decoded(record, is_key).await {
                Some(Ok(json)) if is_key => shown.to_mut().key = Some(json.into()),
                Some(Ok(json)) => shown.to_mut().value = Some(json.into()),
                Some(Err(why)) => note(&format!(
                    "{}-{} at offset {}: the {part} is not decoded: {why}",
                    record.topic, record.partition, record.offset
                )),
                None => {}
            }
        }
        shown
    }

    /// Appends a line of JSON. Decoded text is spliced in, because parsing it would round numbers.
    pub(super) async fn write_json(&self, record: &ConsumerRecord, out: &mut Vec<u8>) {
        out.extend_from_slice(visible_json(&to_json(record).to_string()).as_bytes());
        out.pop();
        for (part, is_key) in [("key", true), ("value", false)] {
            let is_string = matches!(
                self.format(is_key),
                Some(DataFormat::Text | DataFormat::Uuid | DataFormat::Hex)
            );
            let (suffix, json) = match self.decoded(record, is_key).await {
                Some(Ok(text)) if is_string => (
                    "decoded",
                    Value::from(String::from_utf8_lossy(&text))
                        .to_string()
                        .into_bytes(),
                ),
                Some(Ok(json)) => ("decoded", json),
                Some(Err(why)) => ("decode_error", Value::from(why).to_string().into_bytes()),
                None => continue,
            };
            out.extend(format!(",\"{part}_{suffix}\":").into_bytes());
            out.extend_from_slice(visible_json(&String::from_utf8_lossy(&json)).as_bytes());
        }
        out.extend(b"}\n");
    }

    fn format(&self, is_key: bool) -> Option<DataFormat> {
        if is_key {
            self.key_format
        } else {
            self.value_format
        }
    }

    async fn decoded(
        &self,
        record: &ConsumerRecord,
        is_key: bool,
    ) -> Option<Result<Vec<u8>, String>> {
        let bytes = if is_key { &record.key } else { &record.value };
        let (bytes, format) = (bytes.as_deref()?, self.format(is_key));
        if let Some(rendered) = format.and_then(|format| format.render(bytes)) {
            return Some(rendered.map(String::into_bytes));
        }
        let registry = self.registry.as_ref()?;
        let headers = record.headers.iter().map(|it| (&it.0, it.1.as_deref()));
        let Some((id, payload)) = schema_ref(bytes, is_key, headers) else {
            return format.map(|_| Err("it has no schema id".to_owned()));
        };
        let schema = registry.schema(id).await.map_err(|error| error.to_string());
        Some(schema.and_then(|schema| {
            if format.is_none() {
                schema.confirm(id, &record.topic, is_key)?;
            }
            let mut json = Vec::new();
            schema
                .decode(payload, &mut json)
                .map_err(|error| error.to_string())?;
            Ok(json)
        }))
    }
}

#[cfg(test)]
mod tests {
    use kuorum_metadata::config_def::RegistryLogin;

    use super::*;

    #[test]
    fn the_command_line_overrides_the_file_whose_kafka_settings_do_not_apply() {
        let mut decoding = Decoding {
            decode: true,
            schema_registry: None,
            key_format: None,
            value_format: None,
            settings: RawConfig::default(),
            registry: None,
        };
        assert!(decoding.options(b"").unwrap_err().contains("needs"));
        assert!(decoding.set("schema.registry.uri", "http://b").is_err());
        let file =
            b"schema.registry.url=http://a\nbasic.auth.user.info=u:p\nssl.keystore.location=/k";
        assert_eq!(decoding.options(file).unwrap().urls, ["http://a"]);
        assert!(decoding.set("schema.registry.url", "http://b").is_ok());
        let options = decoding.options(file).unwrap();
        assert_eq!(options.urls, ["http://b"]);
        assert_eq!(options.login, Some(RegistryLogin::Basic("u:p".into())));
        assert_eq!(options.tls.key_store, None);
    }
}
