//! `kuorum users import`: creates Kafka's SCRAM users here, with the passwords that they have.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::PathBuf;

use clap::Args;
use kuorum_admin_api::{ImportUsers, ImportedCredential, UserImport};
use kuorum_protocol::text;
use reqwest::Method;

use super::dump::Dump;
use super::parse_name;
use crate::Global;
use crate::admin::Admin;
use crate::failure::Failure;
use crate::output::{Output, counted, json, list, print_line};

/// Keeps each request below the admin API's limit on the size of a body.
const USERS_PER_REQUEST: usize = 500;
const MAX_LINE_BYTES: u64 = 16 << 20;

#[derive(Debug, Args)]
#[command(after_help = "\
FILE is the output of one of these commands:
  kafka-configs.sh --zookeeper HOST:2181 --describe --entity-type users
  zookeeper-shell.sh HOST:2181 get /config/users/NAME
  kafka-dump-log.sh --cluster-metadata-decoder --files LATEST.checkpoint,EACH.log
  kafka-metadata-shell.sh --snapshot LATEST.checkpoint tree /image/scram
A user that exists here with other credentials is left alone, and the exit code is then 2.")]
pub(crate) struct Import {
    /// What Kafka's tool printed, or - for stdin
    file: PathBuf,
    /// Only these users, separated by commas. One name also says whose an unnamed credential is
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = parse_name)]
    user: Vec<String>,
    /// Leave out these users, such as Kafka's administrators and brokers
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = parse_name)]
    except: Vec<String>,
    /// Replace the credentials that the users of --user have here
    #[arg(long, requires = "user")]
    replace: bool,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
}

impl Import {
    pub(super) async fn run(self, global: &Global) -> Result<(), Failure> {
        let in_file = |why| Failure::usage(format!("{}: {why}", self.file.display()));
        let credentials = self.read().map_err(in_file)?;
        // The dry run finds an invalid credential before any request has changed something.
        let mut report = self.send(global, &credentials, true).await?;
        if !self.dry_run {
            report = self.send(global, &credentials, false).await?;
        }
        match global.output {
            Output::Json => json(&report)?,
            Output::Table => print_line(&format!(
                "{} {}, {} unchanged: {}",
                if self.dry_run {
                    "would import"
                } else {
                    "imported"
                },
                counted(report.imported.len() as u64, "user", "users"),
                report.unchanged.len(),
                list(&report.imported)
            ))?,
        }
        match report.conflicting.is_empty() {
            true => Ok(()),
            false => Err(Failure::refused(format!(
                "these users have other credentials here, and were left alone: {}. Name them with \
                 --except, or with --replace --user",
                list(&report.conflicting)
            ))),
        }
    }

    fn read(&self) -> Result<Vec<ImportedCredential>, String> {
        let source: Box<dyn Read> = match self.file.to_str() {
            Some("-") => Box::new(io::stdin()),
            _ => Box::new(File::open(&self.file).map_err(|error| error.to_string())?),
        };
        let mut source = BufReader::new(source);
        let mut dump = Dump::new(self.user.first().filter(|_| self.user.len() == 1).cloned());
        for number in 1_u64.. {
            let mut line = Vec::new();
            let read = source
                .by_ref()
                .take(MAX_LINE_BYTES)
                .read_until(b'\n', &mut line);
            match read.map_err(|error| error.to_string())? as u64 {
                0 => break,
                MAX_LINE_BYTES => return Err(format!("line {number} is too long")),
                _ => {}
            }
            let line = text::read(&line).map_err(|error| error.to_string())?;
            let read = line.split('\r').try_for_each(|line| dump.read(line));
            read.map_err(|why| format!("line {number}: {why}"))?;
        }
        let mut found = dump.finish()?;
        if found.is_empty() {
            return Err(
                "it has no SCRAM credential; --help lists the commands that print them".to_owned(),
            );
        }
        if let Some(name) = self
            .user
            .iter()
            .chain(&self.except)
            .find(|name| !found.iter().any(|it| it.user == **name))
        {
            return Err(format!("it has no credential of user {name}"));
        }
        found.retain(|it| self.user.is_empty() || self.user.contains(&it.user));
        found.retain(|it| !self.except.contains(&it.user));
        Ok(found)
    }

    async fn send(
        &self,
        global: &Global,
        credentials: &[ImportedCredential],
        dry_run: bool,
    ) -> Result<UserImport, Failure> {
        let users: Vec<_> = credentials.chunk_by(|a, b| a.user == b.user).collect();
        let mut report = UserImport {
            dry_run,
            ..UserImport::default()
        };
        for users in users.chunks(USERS_PER_REQUEST) {
            let admin = Admin::new(global)?;
            admin.check_confidential()?;
            let request = ImportUsers {
                credentials: users.concat(),
                replace: self.replace,
                dry_run,
            };
            let part: UserImport = admin.send(Method::POST, "/user-imports", &request).await?;
            report.imported.extend(part.imported);
            report.unchanged.extend(part.unchanged);
            report.conflicting.extend(part.conflicting);
        }
        Ok(report)
    }
}
