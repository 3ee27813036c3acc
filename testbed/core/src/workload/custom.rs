//! A workload of the user: a file that names programs. `docs/your-workload.md` describes the file
//! and both protocols.
//!
//! | file | content |
//! |---|---|
//! | `generator.rs` | the program that chooses the operations |
//! | `judge.rs` | a program that judges the history |
//! | `program.rs` | how either is started, and what it may do wrong |
//!
//! The programs are no part of the system under test. They run beside it, in real time.

mod generator;
mod judge;
mod program;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use checker::Value;
use checker::outcome::Data;
use serde::Deserialize;
use toml::Spanned;
use toml::de::DeTable;

use self::generator::Requests;
use self::program::Script;
use super::check::{Check, Claims, Judge};
use super::protocol::Message;
use super::settings::{ClientCapabilities, Setting, WorkloadSettings};
use super::{ALL, Client, Function, Generator, Invocation, Shared, Workload, WorkloadKind};
use crate::name::Name;
use crate::ordered_table::OrderedTable;
use crate::problem::{
    LineError, Located, Problem, choices, deserialize, did_you_mean, listed, of_toml, out_of_range,
};
use crate::schema::Format;
use crate::units::HumanDuration;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a workload cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum WorkloadError {
    /// No built-in workload has the name.
    #[error(
        "unknown workload `{0}`; allowed: {all}, or a file *.toml{advice}",
        all = listed(ALL),
        advice = did_you_mean(.0, ALL)
    )]
    Unknown(String),
    /// The workload is a command, but none is given.
    #[error("the workload is a command, which only the command line can name; add it after --")]
    NoCommand,
    /// The file cannot be read.
    #[error("cannot read the workload file {}: {source}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// Error of the operating system.
        source: std::io::Error,
    },
    /// A line of the file is invalid.
    #[error(transparent)]
    Line(#[from] LineError),
}

/// A workload file.
#[derive(Deserialize)]
#[cfg_attr(test, macro_rules_attribute::macro_rules_derive(crate::schema::Spanless))]
#[serde(deny_unknown_fields)]
struct File {
    /// The built-in workload whose operations are checked.
    extends: Option<Spanned<String>>,
    /// A program that generates the operations instead.
    generator: Option<Spanned<GeneratorTable>>,
    /// The command of each check, by its name.
    checks: Spanned<OrderedTable<String>>,
    /// Time within which each of these programs must answer.
    timeout: Option<HumanDuration>,
}

/// `[generator]` of a workload file.
#[derive(Deserialize)]
#[cfg_attr(test, macro_rules_attribute::macro_rules_derive(crate::schema::Spanless))]
#[serde(deny_unknown_fields)]
struct GeneratorTable {
    /// The command.
    run: String,
    /// The types of the requests that change data.
    #[serde(default)]
    writes: Vec<String>,
    /// The types of the other requests.
    #[serde(default)]
    reads: Vec<String>,
    /// A request that succeeds once the system is ready.
    ready: Spanned<Value>,
}

/// The operations of some workload, with the user's checks.
struct Custom {
    name: String,
    path: PathBuf,
    operations: WorkloadKind,
    checks: Vec<(Check, Script)>,
}

/// Reads a workload file.
pub(super) fn load(path: &Path) -> Result<WorkloadKind, WorkloadError> {
    let unreadable = |source| WorkloadError::Unreadable { path: path.to_owned(), source };
    let text = std::fs::read_to_string(path).map_err(unreadable)?;
    let absolute = path.canonicalize().map_err(unreadable)?;

    let custom = parse(&absolute, &text)
        .map_err(|error| LineError::new(Format::Workload, &path.to_string_lossy(), &text, error))?;
    Ok(WorkloadKind::Custom(Arc::new(custom)))
}

fn parse(path: &Path, text: &str) -> Located<Custom> {
    let file: File = deserialize(DeTable::parse(text).map_err(of_toml)?)?;
    let script = |role: String, command: &str| Script {
        role,
        command: command.to_owned(),
        dir: path.parent().unwrap_or(path).to_owned(),
        timeout: file.timeout.map_or(DEFAULT_TIMEOUT, |timeout| timeout.0),
    };

    let operations = match (&file.extends, &file.generator) {
        (Some(name), None) => WorkloadKind::find(name.get_ref())
            .ok_or_else(|| out_of_range(name, "extends", choices(name.get_ref(), ALL)))?,
        (None, Some(table)) => {
            let script = script("the generator".to_owned(), &table.get_ref().run);
            WorkloadKind::Custom(Arc::new(requests(table, script)?))
        }
        _ => {
            let why = "a workload file needs exactly one of `extends` and [generator]";
            return Err((0..0, Problem::Invalid(why.to_owned())));
        }
    };

    let mut checks = Vec::new();
    for (name, command) in file.checks.get_ref().iter() {
        let check = check_of(name)?;
        checks.push((check, script(format!("the check {check}"), command)));
    }
    if checks.is_empty() {
        let why = "is empty, so no run could fail; add NAME = \"COMMAND\"";
        return Err((file.checks.span(), Problem::contradiction("[checks]", why)));
    }

    let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
    Ok(Custom { name, path: path.to_owned(), operations, checks })
}

/// Validates `[generator]`, and makes a workload of it.
fn requests(table: &Spanned<GeneratorTable>, script: Script) -> Located<Requests> {
    let GeneratorTable { writes, reads, ready, .. } = table.get_ref();
    if let Some(both) = reads.iter().find(|read| writes.contains(read)) {
        let why = "is in both reads and writes; remove one";
        return Err((table.span(), Problem::contradiction(both, why)));
    }
    for name in writes.iter().chain(reads) {
        Name::read(name, table.span())?;
    }

    let writes = writes.iter().map(|name| Function::writing(name));
    let reads = reads.iter().map(|name| Function::reading(name));
    let messages: Arc<[Message]> = Arc::from_iter(writes.chain(reads).map(Message::verbatim));

    let ready = generator::invocation(&messages, ready.get_ref())
        .map_err(|why| (ready.span(), Problem::Invalid(format!("ready: {why}"))))?;
    Ok(Requests { script, messages, ready })
}

/// Validates the name of a user's check.
fn check_of(name: &Spanned<String>) -> Located<Check> {
    let text = name.get_ref();
    let is_letter = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    if text.is_empty() || !text.chars().all(is_letter) || text.parse::<Check>().is_ok() {
        let allowed = "a word of letters, digits and _ that is not the name of a built-in check";
        return Err(out_of_range(name, "the name of the check", allowed));
    }

    Name::read(text, name.span()).map(Check)
}

impl Workload for Custom {
    fn name(&self) -> &str {
        &self.name
    }

    fn file(&self) -> Option<&Path> {
        Some(&self.path)
    }

    fn extends(&self) -> Option<&str> {
        matches!(self.operations, WorkloadKind::Builtin(_)).then(|| self.operations.name())
    }

    fn checks(&self, claims: &Claims) -> Vec<Judge> {
        let own = self.checks.iter().map(|(check, script)| {
            let script = script.clone();
            Judge::fallible(*check, move |recorded| judge::ask(&script, recorded.history))
        });
        self.operations.checks(claims).into_iter().chain(own).collect()
    }

    fn check_names(&self) -> Vec<Check> {
        self.checks.iter().map(|(check, _)| *check).collect()
    }

    fn summary(&self) -> &str {
        self.operations.summary()
    }

    fn messages(&self) -> &[Message] {
        self.operations.messages()
    }

    fn required(&self, client: &ClientCapabilities) -> &[Message] {
        self.operations.required(client)
    }

    fn settings(&self, client: &ClientCapabilities) -> &'static [Setting] {
        self.operations.settings(client)
    }

    fn default_keys(&self) -> u32 {
        self.operations.default_keys()
    }

    fn needs_overlap(&self) -> bool {
        self.operations.needs_overlap()
    }

    fn readiness(&self, client: &ClientCapabilities) -> Invocation {
        self.operations.readiness(client)
    }

    fn generator(&self, shared: Arc<Shared>, is_reader: bool) -> Box<dyn Generator> {
        self.operations.generator(shared, is_reader)
    }

    fn adapt(&self, client: Box<dyn Client>, shared: &Arc<Shared>) -> Box<dyn Client> {
        self.operations.adapt(client, shared)
    }

    fn data(&self) -> Data {
        self.operations.data()
    }

    fn has_final_reads(&self) -> bool {
        self.operations.has_final_reads()
    }

    fn is_eventual(&self) -> bool {
        self.operations.is_eventual()
    }

    fn needs_topology(&self) -> bool {
        self.operations.needs_topology()
    }

    fn elements_read(&self, settings: &WorkloadSettings, client: &ClientCapabilities) -> f64 {
        self.operations.elements_read(settings, client)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::generate::{assert_is_current, generator, one_of, refine, root};

    #[test]
    fn schema_of_workloads_is_current() {
        let mut schema = root::<File>(generator());
        refine(&mut schema, "/properties/extends", &one_of(ALL));
        assert_is_current(Format::Workload, schema);
    }
}
