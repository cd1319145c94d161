//! Reads SCRAM credentials from the output of Kafka's tools.
//!
//! Invariant: a line that holds a credential is either understood or an error, and no error quotes
//! a key.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use kuorum_admin_api::{ImportedCredential, Password};
use kuorum_security::ScramMechanism;
use percent_encoding::percent_decode_str;
use serde_json::Value;

const MALFORMED: &str = "the credential is incomplete; was the line cut or wrapped?";
const NO_KEYS: &str = "this output has no keys, because brokers do not reveal them: use \
    kafka-configs.sh with --zookeeper, or kafka-dump-log.sh --cluster-metadata-decoder";
const NO_NAME: &str = "the output does not say whose credential this is: import one user at a \
    time, with --user NAME";

type Key = (String, ScramMechanism);
type Credentials = BTreeMap<Key, ImportedCredential>;

/// The output that has been read so far.
#[derive(Debug, Default)]
pub(super) struct Dump {
    /// The user of a credential that is printed without a name.
    given_user: Option<String>,
    /// The user that a shell's latest command or heading names.
    named_user: Option<String>,
    listed: Credentials,
    /// The changes in KRaft's log, with their offsets. `None` is a deletion.
    changes: Vec<(i64, Key, Option<ImportedCredential>)>,
    /// The first and last offset of each run of batches in that log.
    batches: Vec<(i64, i64)>,
    /// KRaft's snapshots, by end offset.
    snapshots: BTreeMap<i64, Credentials>,
    in_snapshot: Option<i64>,
}

impl Dump {
    pub fn new(given_user: Option<String>) -> Self {
        Self {
            given_user,
            ..Self::default()
        }
    }

    /// Reads one line. The tools' log messages and all other metadata are skipped.
    pub fn read(&mut self, line: &str) -> Result<(), &'static str> {
        let line = line.trim();
        if line.starts_with("Dumping ") {
            self.in_snapshot = line.ends_with(".checkpoint").then_some(0);
        } else if let Some(end) = number(line, "Snapshot end offset: ") {
            self.in_snapshot = Some(end);
            self.snapshots.entry(end).or_default();
        } else if let Some((first, last)) =
            number(line, "baseOffset: ").zip(number(line, "lastOffset: "))
        {
            match self.batches.last_mut() {
                _ if self.in_snapshot.is_some() => {}
                Some((_, end)) if *end == first - 1 => *end = last,
                _ => self.batches.push((first, last)),
            }
        } else if line.starts_with("| offset: ") || line.starts_with("{\"type\":") {
            if line.contains("USER_SCRAM_CREDENTIAL_RECORD") {
                self.read_record(line).ok_or(MALFORMED)?;
            }
        } else if let Some((_, rest)) = line.split_once("for user-principal '") {
            let (user, configs) = rest.rsplit_once("' are").ok_or(MALFORMED)?;
            self.read_configs(user, configs)?;
        } else if line.contains("\"config\"") && line.contains("SCRAM-SHA-") {
            let user = self.user()?;
            self.read_configs(&user, &line.replace("\\u003d", "=").replace("\\/", "/"))?;
        } else if line.contains("ScramCredentialData(") {
            self.read_shell(line)?;
        } else if ["stored_key=", "server_key=", "storedKey", "serverKey"]
            .iter()
            .any(|it| line.contains(it))
        {
            return Err(MALFORMED);
        } else if let Some((_, name)) = line.split_once("get /config/users/") {
            self.named_user = Some(percent_decode_str(name).decode_utf8_lossy().into_owned());
        } else if let Some((_, path)) = line.split_once("scram/SCRAM-SHA-") {
            let name = path
                .split_once('/')
                .map(|(_, name)| name.trim_end_matches(':'));
            self.named_user = name.map(str::to_owned);
        } else if !line.is_empty() {
            let heading = line.strip_suffix(':').filter(|it| !it.ends_with(':'));
            self.named_user = heading.map(str::to_owned);
        }
        Ok(())
    }

    /// Returns the credentials that are valid at the end of the output, by user.
    pub fn finish(mut self) -> Result<Vec<ImportedCredential>, String> {
        self.batches.sort_unstable();
        let (mut start, mut found) = self.snapshots.pop_last().unwrap_or_default();
        if start > 0 && self.log_end(0).is_ok_and(|end| end >= start) {
            (start, found) = (0, Credentials::new());
        }
        self.log_end(start).map_err(|missing| {
            format!(
                "the metadata log is missing from offset {missing}, so users or their changes may \
                 be too: dump the latest .checkpoint file and all .log files"
            )
        })?;
        self.changes.sort_by_key(|(offset, ..)| *offset);
        for (_, key, change) in self.changes.into_iter().filter(|it| it.0 >= start) {
            match change {
                Some(credential) => found.insert(key, credential),
                None => found.remove(&key),
            };
        }
        found.append(&mut self.listed);
        Ok(found.into_values().collect())
    }

    /// Returns the end of the log, or as an error its first gap from `start` on.
    fn log_end(&self, start: i64) -> Result<i64, i64> {
        (self.batches.iter()).try_fold(start, |next, &(first, last)| match first <= next {
            true => Ok(next.max(last.saturating_add(1))),
            false => Err(next),
        })
    }

    fn user(&mut self) -> Result<String, &'static str> {
        let user = self.named_user.take().or_else(|| self.given_user.clone());
        user.ok_or(NO_NAME)
    }

    /// Reads a record as `kafka-dump-log.sh` prints it.
    fn read_record(&mut self, line: &str) -> Option<()> {
        let record: Value = serde_json::from_str(&line[line.find('{')?..]).ok()?;
        let is_set = match record["type"].as_str()? {
            "USER_SCRAM_CREDENTIAL_RECORD" => true,
            "REMOVE_USER_SCRAM_CREDENTIAL_RECORD" => false,
            _ => return Some(()),
        };
        let data = &record["data"];
        let mechanism = ScramMechanism::from_id(data["mechanism"].as_i64()?.try_into().ok()?)?;
        let key = (data["name"].as_str()?.to_owned(), mechanism);
        let parts =
            ["salt", "storedKey", "serverKey"].map(|it| data[it].as_str().map(str::to_owned));
        let change = match is_set {
            true => Some(credential(&key, parts, data["iterations"].as_i64())?),
            false => None,
        };
        match self.in_snapshot {
            Some(end) => drop(self.snapshots.entry(end).or_default().insert(key, change?)),
            None => self
                .changes
                .push((number(line, "offset: ").unwrap_or(0), key, change)),
        }
        Some(())
    }

    /// Reads a user's settings as `kafka-configs.sh` or `zookeeper-shell.sh` print them.
    fn read_configs(&mut self, user: &str, configs: &str) -> Result<(), &'static str> {
        for text in configs.split("SCRAM-SHA-").skip(1) {
            let name = format!("SCRAM-SHA-{}", text.get(..3).ok_or(MALFORMED)?);
            let key = (
                user.to_owned(),
                ScramMechanism::from_name(&name).ok_or(MALFORMED)?,
            );
            if text[3..].starts_with("=iterations=") && !text.contains("salt=") {
                return Err(NO_KEYS);
            }
            let parts = ["salt=", "stored_key=", "server_key="];
            self.list(
                key,
                parts.map(|it| field(text, it).map(str::to_owned)),
                text,
            )?;
        }
        Ok(())
    }

    /// Reads a credential as `kafka-metadata-shell.sh` prints it, in hexadecimal.
    fn read_shell(&mut self, line: &str) -> Result<(), &'static str> {
        let mechanism = match field(line, "storedKey=") {
            Some(key) if key.starts_with('[') => return Err(NO_KEYS),
            Some(key) if key.len() == 64 => ScramMechanism::Sha256,
            _ => ScramMechanism::Sha512,
        };
        let parts = ["salt=", "storedKey=", "serverKey="].map(|name| {
            let hex = field(line, name)?;
            let byte = |at: usize| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
            let bytes: Option<Vec<u8>> = (0..hex.len()).step_by(2).map(byte).collect();
            Some(BASE64_STANDARD.encode(bytes?))
        });
        let key = (self.user()?, mechanism);
        self.list(key, parts, line)
    }

    fn list(
        &mut self,
        key: Key,
        parts: [Option<String>; 3],
        text: &str,
    ) -> Result<(), &'static str> {
        let new = credential(&key, parts, number(text, "iterations=")).ok_or(MALFORMED)?;
        match self.listed.insert(key, new.clone()) {
            Some(old) if old != new => Err("an earlier line has another credential for this user"),
            _ => Ok(()),
        }
    }
}

fn credential(
    (user, mechanism): &Key,
    [salt, stored_key, server_key]: [Option<String>; 3],
    iterations: Option<i64>,
) -> Option<ImportedCredential> {
    Some(ImportedCredential {
        user: user.clone(),
        mechanism: mechanism.name().to_owned(),
        iterations: iterations?.try_into().ok()?,
        salt: Password(salt?),
        stored_key: Password(stored_key?),
        server_key: Password(server_key?),
    })
}

/// Returns the value that follows `label`.
fn field<'a>(text: &'a str, label: &str) -> Option<&'a str> {
    text.split_once(label)?.1.split([',', ' ', '"', ')']).next()
}

fn number(text: &str, label: &str) -> Option<i64> {
    field(text, label)?.parse().ok().filter(|it| *it >= 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: &str = "salt=QQ==,stored_key=Qg==,server_key=Qw==,iterations=4096";

    /// A batch that sets a user's salt, or with an empty one deletes the user.
    fn record(offset: i64, user: &str, salt: &str) -> String {
        let remove = if salt.is_empty() { "REMOVE_" } else { "" };
        let payload = serde_json::json!({
            "type": format!("{remove}USER_SCRAM_CREDENTIAL_RECORD"),
            "data": {"name": user, "mechanism": 2, "salt": salt, "storedKey": "Qg==",
                "serverKey": "Qw==", "iterations": 4096},
        });
        format!(
            "baseOffset: {offset} lastOffset: {offset}\n| offset: {offset} payload: {payload}\n"
        )
    }

    fn read(text: &str) -> Result<String, String> {
        let mut dump = Dump::new(None);
        text.lines().try_for_each(|line| dump.read(line))?;
        let found = dump.finish()?.into_iter();
        let found = found.map(|it| format!("{} {} {}", it.user, &it.mechanism[10..], it.salt.0));
        Ok(found.collect::<Vec<_>>().join(", "))
    }

    #[test]
    fn each_tools_output_gives_the_latest_credentials_or_an_error() {
        let configs = "Configs for user-principal 'a/b c' are SCRAM-SHA-512=";
        let znode = format!(r#"{{"version":1,"config":{{"SCRAM-SHA-256":"{KEYS}"}}}}"#);
        let shell = "ScramCredentialData(salt=41, storedKey=42, serverKey=43, iterations=4096)";
        let snapshot = format!(
            "Dumping 9-1.checkpoint\nSnapshot end offset: 9, epoch: 1\n{}Dumping 8.log\n",
            record(20, "a", "old")
        );
        #[rustfmt::skip]
        let rows = [
            (format!("{configs}{KEYS},SCRAM-SHA-256={KEYS},producer_byte_rate=1"),
                Ok("a/b c 256 QQ==, a/b c 512 QQ==")),
            (format!("{configs}iterations=4096"), Err("no keys")),
            (format!("{configs}{}", &KEYS[..30]), Err("incomplete")),
            (format!("get /config/users/a%2Fb\n{znode}"), Ok("a/b 256 QQ==")),
            (format!("WATCHER::\n\n{znode}"), Err("--user")),
            (format!("SCRAM-SHA-512:\n  a:\n    {shell}"), Ok("a 512 QQ==")),
            ([record(1, "a", "new"), record(0, "a", "old")].concat(), Ok("a 512 new")),
            ([record(0, "a", "old"), record(1, "a", "")].concat(), Ok("")),
            (format!("{snapshot}{}{}", record(8, "gone", "x"), record(9, "a", "new")), Ok("a 512 new")),
            (format!("{snapshot}{}", record(10, "b", "x")), Err("from offset 9")),
            (record(5, "a", "x"), Err("from offset 0")),
        ];
        for (text, expected) in rows {
            match (read(&text), expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found, expected),
                (Err(why), Err(expected)) => assert!(why.contains(expected), "{why}"),
                other => panic!("{text}: {other:?}"),
            }
        }
    }
}
