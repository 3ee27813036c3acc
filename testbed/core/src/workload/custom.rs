//! A workload of the user: a file that names programs. `docs/testbed/your-tests.md` describes the
//! file and both protocols.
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
use serde::Deserialize;
use toml::Spanned;
use toml::de::DeTable;

use self::generator::Requests;
use self::program::Script;
use super::check::{Check, Checker, Claims, FREE_NAME};
use super::protocol::Message;
use super::{ALL, Definition, Function, builtins};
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
pub(super) struct WorkloadFile {
    pub(super) name: String,
    pub(super) path: PathBuf,
    base: Base,
    checks: Vec<(Check, Script)>,
}

/// The workload whose operations a file checks.
enum Base {
    Extends(&'static dyn Definition),
    Generator(Box<Requests>),
}

/// Reads a workload file.
pub(super) fn load(path: &Path) -> Result<WorkloadFile, WorkloadError> {
    let unreadable = |source| WorkloadError::Unreadable { path: path.to_owned(), source };
    let text = user_files::read_text(path).map_err(unreadable)?;
    let absolute = path.canonicalize().map_err(unreadable)?;

    let file = parse(&absolute, &text)
        .map_err(|error| LineError::new(Format::Workload, &path.to_string_lossy(), &text, error))?;
    Ok(file)
}

fn parse(path: &Path, text: &str) -> Located<WorkloadFile> {
    let file: File = deserialize(DeTable::parse(text).map_err(of_toml)?)?;
    let script = |role: String, command: &str| Script {
        role,
        command: command.to_owned(),
        dir: path.parent().unwrap_or(path).to_owned(),
        timeout: file.timeout.map_or(DEFAULT_TIMEOUT, |timeout| timeout.0),
    };

    let base = match (&file.extends, &file.generator) {
        (Some(name), None) => builtins()
            .find(|builtin| builtin.name() == name.get_ref())
            .map(Base::Extends)
            .ok_or_else(|| out_of_range(name, "extends", choices(name.get_ref(), ALL)))?,
        (None, Some(table)) => {
            let script = script("the generator".to_owned(), &table.get_ref().run);
            Base::Generator(Box::new(requests(table, script)?))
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
    Ok(WorkloadFile { name, path: path.to_owned(), base, checks })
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
    if !Check::is_free_name(text) {
        return Err(out_of_range(name, "the name of the check", FREE_NAME));
    }

    Name::read(text, name.span()).map(Check)
}

impl WorkloadFile {
    pub(super) fn definition(&self) -> &dyn Definition {
        match &self.base {
            Base::Extends(builtin) => *builtin,
            Base::Generator(requests) => &**requests,
        }
    }

    pub(super) fn extends(&self) -> Option<&str> {
        matches!(self.base, Base::Extends(_)).then(|| self.definition().name())
    }

    pub(super) fn checks(&self, claims: &Claims) -> Vec<Checker> {
        let own = self.checks.iter().map(|(check, script)| {
            let script = script.clone();
            Checker::fallible(*check, move |recorded| judge::ask(&script, recorded.history))
        });
        self.definition().checks(claims).into_iter().chain(own).collect()
    }

    pub(super) fn check_names(&self) -> Vec<Check> {
        self.checks.iter().map(|(check, _)| *check).collect()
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
