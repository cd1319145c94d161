//! Runs the argument parser on every `kuorum` command in the manual, the alert rules and the health
//! report's remedies.
//!
//! A command in a code block must parse. A command in a sentence may lack required arguments, but
//! every subcommand, option and value that it has must be valid.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use clap::Parser;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use regex::Regex;

use crate::Cli;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// Matches a `kuorum` command in a shell line, and captures its arguments. Does not match the word
/// `kuorum` where it names a user or a namespace.
static INVOCATION: LazyLock<Regex> = LazyLock::new(|| {
    let before = r"(?:^|[|;&(]|\$ | -- |sudo |exec (?:[^- ][^ ]* )?) *(?:[A-Z_]+=[^ ]* +)*";
    let arguments = r#"(?:'[^']*'|"[^"]*"|[^|;&<>)#])*"#;
    Regex::new(&format!("{before}kuorum ({arguments})")).unwrap()
});

#[derive(Debug)]
struct Example {
    arguments: String,
    is_complete: bool,
}

impl Example {
    fn mention(arguments: &str) -> Self {
        Self {
            arguments: arguments.to_owned(),
            is_complete: false,
        }
    }

    fn check(&self) -> Result<(), String> {
        let words = shlex::split(&self.arguments).ok_or("unbalanced quotes")?;
        let words = words.iter().map(String::as_str).map(fill_placeholder);
        match Cli::try_parse_from(std::iter::once("kuorum").chain(words)) {
            Ok(_) => Ok(()),
            // Clap returns `--help` and `--version` as errors.
            Err(error) if !error.use_stderr() => Ok(()),
            Err(error) if !self.is_complete && is_omission(&error) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }
}

/// Replaces a placeholder such as `ID` with a value that the parser accepts. Placeholders for free
/// text are left unchanged. Also strips the brackets that mark optional arguments.
fn fill_placeholder(word: &str) -> &str {
    match word.trim_matches(['[', ']']) {
        "ID" | "NODE_ID" | "N" => "1",
        "-N" => "-1",
        "HOST:PORT" => "localhost:1",
        "kuorum=$hosts" => "kuorum=localhost",
        "COMMAND" | "$@" => "status",
        _ if word.contains('=') => word,
        unbracketed => unbracketed,
    }
}

fn is_omission(error: &clap::Error) -> bool {
    match error.kind() {
        ErrorKind::MissingRequiredArgument
        | ErrorKind::MissingSubcommand
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => true,
        ErrorKind::InvalidValue => {
            error.get(ContextKind::InvalidValue) == Some(&ContextValue::String(String::new()))
        }
        _ => false,
    }
}

fn in_shell(line: &str, is_complete: bool) -> Vec<Example> {
    Vec::from_iter(INVOCATION.captures_iter(line).map(|found| Example {
        arguments: found[1].trim().to_owned(),
        is_complete,
    }))
}

fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Finds the commands in a Markdown table. If the first column's heading is a command such as
/// `kuorum mirrors`, each cell below holds the rest of a command.
fn in_table(paragraph: &str) -> Vec<Example> {
    let mut cells = paragraph
        .lines()
        .filter_map(|line| line.strip_prefix("| ")?.split(" |").next());
    let heading = cells.next().and_then(|cell| cell.strip_prefix("`kuorum "));
    let Some(command) = heading.and_then(|cell| cell.strip_suffix('`')) else {
        return Vec::new();
    };
    let rows = cells.flat_map(code_spans);
    Vec::from_iter(rows.map(|row| Example::mention(&format!("{command} {row}"))))
}

fn in_markdown(text: &str) -> Vec<Example> {
    let mut examples = Vec::new();
    for block in text.split("```").skip(1).step_by(2) {
        for line in block.replace("\\\n", " ").lines() {
            examples.extend(in_shell(line, true));
        }
    }
    let prose = text.split("```").step_by(2);
    for paragraph in prose.flat_map(|part| part.split("\n\n")) {
        examples.extend(in_table(paragraph));
        for span in code_spans(paragraph) {
            examples.extend(in_shell(&span.replace('\n', " "), false));
        }
    }
    examples
}

/// Finds the `kuorum` commands in Rust string literals. A named format argument such as `{id}` is
/// replaced by `1`. An unnamed `{}` is removed, because it stands for optional further options.
fn in_rust(source: &str) -> Vec<Example> {
    let continuation = Regex::new(r"\\\n *").unwrap();
    let command = Regex::new(r#"(?:["`]|: )kuorum ([^"`\n]*)"#).unwrap();
    let format_argument = Regex::new(r"\{[A-Za-z_]+\}").unwrap();
    let code = source.split("mod tests {").next().unwrap();
    let code = continuation.replace_all(code, "").replace("{}", "");
    let commands = command.captures_iter(&code);
    Vec::from_iter(
        commands.map(|found| Example::mention(&format_argument.replace_all(&found[1], "1"))),
    )
}

fn files(path: &Path) -> Vec<PathBuf> {
    if !path.is_dir() {
        return vec![path.to_owned()];
    }
    let entries = fs::read_dir(path).unwrap();
    Vec::from_iter(entries.flat_map(|entry| files(&entry.unwrap().path())))
}

fn in_file(path: &Path) -> Vec<Example> {
    let text = || fs::read_to_string(path).unwrap();
    match path.extension().and_then(|extension| extension.to_str()) {
        Some("md" | "yml") => in_markdown(&text()),
        Some("rs") if !path.ends_with("tests.rs") => in_rust(&text()),
        _ => Vec::new(),
    }
}

#[test]
fn every_documented_command_parses() {
    // Search the source code of the health checks as well as the docs. Some remedies are built at
    // run time, and so do not appear in docs/health.md.
    let sources = [
        "README.md",
        "CHANGELOG.md",
        "docs",
        "deploy/monitoring/alerts.yml",
        "controller/admin/src/routes/health",
    ];
    let mut refusals = Vec::new();
    for source in sources {
        let mut count = 0;
        for file in files(&Path::new(ROOT).join(source)) {
            for example in in_file(&file) {
                count += 1;
                if let Err(error) = example.check() {
                    let (file, arguments) = (file.display(), &example.arguments);
                    refusals.push(format!("{file}: kuorum {arguments}\n{error}"));
                }
            }
        }
        assert!(count > 0, "no command was found in {source}");
    }
    assert!(refusals.is_empty(), "{}", refusals.join("\n"));
}

#[test]
fn wrong_commands_are_found_wherever_they_stand() {
    let rows: &[(&str, &[bool])] = &[
        ("Run `kuorum topics\ntruncate`.", &[false]),
        (
            "`kuorum topics create` or `kuorum dev --port`",
            &[true, true],
        ),
        ("`kuorum topics create --nonsense`", &[false]),
        ("`kuorum status -o nonsense`", &[false]),
        ("`kuorum quorum replace ID [HOST:PORT]`", &[true]),
        ("| `kuorum archive` |\n|--|\n| `nonsense` |", &[false, true]),
        ("```sh\nkuorum topics create\n```", &[false]),
        ("```sh\nkuorum status \\\n  --nonsense\n```", &[false]),
        ("```sh\nls | kuorum produce -k '|' -t a # b\n```", &[true]),
        ("```sh\nkubectl exec -n kuorum a -- kuorum b\n```", &[false]),
        ("```sh\nsudo -u kuorum kuorum-broker format\n```", &[]),
    ];
    for (text, expected) in rows {
        let examples = in_markdown(text);
        let parses = Vec::from_iter(examples.iter().map(|example| example.check().is_ok()));
        assert_eq!(parses, *expected, "{text}");
    }
}
