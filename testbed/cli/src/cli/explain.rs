//! `explain`: the meaning of each name in the output, and the built-in files.
//!
//! Faults and terms are explained in the words of the book, whose pages are embedded.

use std::fmt::Write as _;
use std::process::ExitCode;
use std::sync::Arc;

use checker::text::wrapped;
use serde_json::Value;
use testbed::error::Error;
use testbed::installed;
use testbed::problem::{did_you_mean, listed};
use testbed::schema::Format;
use testbed::spec::scenario::SystemUnderTest;
use testbed::spec::scenario::suite::{self, Suite};
use testbed::spec::system::{SHIPPED, System};
use testbed::workload::{self, check};

use super::{Host, default_suite, print, program};

const FAULTS_PAGE: &str = include_str!("../../docs/testbed/faults.md");
const GLOSSARY_PAGE: &str = include_str!("../../docs/testbed/glossary.md");

/// Width of an explanation, in characters.
const WIDTH: usize = 88;

/// A kind of name.
#[derive(Clone, Copy)]
pub(super) enum Topic {
    Scenarios,
    Systems,
    Workloads,
    Faults,
    Checks,
    Terms,
}

impl Topic {
    pub(super) const ALL: [Self; 6] =
        [Self::Scenarios, Self::Systems, Self::Workloads, Self::Faults, Self::Checks, Self::Terms];

    /// Its name on the command line, and what it lists.
    fn heading(self) -> (&'static str, &'static str) {
        match self {
            Self::Scenarios => ("scenarios", "The built-in plans of faults, for `run`"),
            Self::Systems => ("systems", "The built-in servers, and whether they are installed"),
            Self::Workloads => ("workloads", "What the clients can do during a test"),
            Self::Faults => ("faults", "What can be injected"),
            Self::Checks => ("checks", "What a history is checked for"),
            Self::Terms => ("terms", "All other words of the output"),
        }
    }

    pub(super) fn names(self, host: Host) -> Vec<String> {
        self.entries(host).into_iter().map(|(name, _)| name).collect()
    }

    /// Each name, with a description.
    fn entries(self, host: Host) -> Vec<(String, String)> {
        match self {
            Self::Scenarios => scenarios(host),
            Self::Systems => SHIPPED.map(|(name, _)| (name.to_owned(), String::new())).into(),
            Self::Workloads => {
                let entry = |name: &str| (name.to_owned(), check::workload_summary(name));
                workload::ALL.iter().map(|kind| entry(kind.name())).collect()
            }
            Self::Faults => definitions(FAULTS_PAGE),
            Self::Checks => check::explanations()
                .map(|entry| (entry.name.into(), entry.summary.into()))
                .collect(),
            Self::Terms => definitions(GLOSSARY_PAGE),
        }
    }
}

/// Explains a name, lists a topic, or lists the topics.
pub(super) fn run(host: Host, name: &str) -> Result<ExitCode, Error> {
    if name.is_empty() {
        print(&index(host));
        return Ok(ExitCode::SUCCESS);
    }

    match Topic::ALL.into_iter().find(|topic| topic.heading().0 == name) {
        Some(Topic::Systems) => print_systems()?,
        Some(topic) => print_entries(&topic.entries(host)),
        None => print(&as_printed(name).ok_or_else(|| unknown(host, name))?),
    }
    Ok(ExitCode::SUCCESS)
}

fn index(host: Host) -> String {
    let program = program(host);
    let mut text = format!("`{program} explain TOPIC` lists the names of a topic:\n\n");
    for (name, summary) in Topic::ALL.map(Topic::heading) {
        let _ = writeln!(text, "  {name:<10} {summary}");
    }
    format!(
        "{text}\n`{program} explain NAME` explains any of these names, a field of a file, or an \
         anomaly\nsuch as G-single. For a scenario or a system, it prints the file.\n"
    )
}

/// Explains a name as the output has it: also in the plural, with an article, or with the kind of
/// its violation.
fn as_printed(name: &str) -> Option<String> {
    let kind = name.split_once(": ").map(|(check, _)| check);
    let forms = [Some(name), name.strip_suffix('s'), name.strip_prefix("a "), kind];
    forms.into_iter().flatten().find_map(explanation)
}

/// All meanings of a name. Beside a file, the others are comments, so that it can be saved.
fn explanation(name: &str) -> Option<String> {
    let system = SHIPPED.iter().find(|(known, _)| *known == name).map(|(_, text)| *text);
    let file = system.or(suite::find(name).map(|shipped| shipped.text));

    // A report writes the names of checks with spaces.
    let of_checker = check::explain(name).or_else(|| check::explain(&name.replace(' ', "_")));
    let mut meanings = Vec::from_iter(of_checker);
    for (term, meaning) in definitions(FAULTS_PAGE).into_iter().chain(definitions(GLOSSARY_PAGE)) {
        if plain(&term) == plain(name) {
            meanings.push(wrapped(&format!("{term}: {meaning}"), "", WIDTH));
        }
    }
    if meanings.is_empty() && file.is_none() {
        meanings.extend(
            [Format::System, Format::Scenario].iter().flat_map(|format| field(*format, name)),
        );
    }
    let meanings = meanings.join("\n\n");

    match file {
        None if meanings.is_empty() => None,
        None => Some(meanings + "\n"),
        Some(file) if meanings.is_empty() => Some(file.to_owned()),
        Some(file) => {
            let comments = String::from_iter(meanings.lines().map(|line| format!("# {line}\n")));
            Some(format!("{file}\n# This name also has another meaning.\n{comments}"))
        }
    }
}

/// A name without the differences between its spellings.
fn plain(name: &str) -> String {
    name.to_lowercase().replace(['_', '-'], " ")
}

/// The meaning of the outermost field of this name in a kind of file.
fn field(format: Format, name: &str) -> Option<String> {
    let schema: Value = serde_json::from_str(format.schema()).expect("it is generated");
    let inner = schema["definitions"].as_object().into_iter().flat_map(|tables| tables.values());
    let mut tables = [&schema].into_iter().chain(inner);

    let meaning = tables.find_map(|table| table["properties"][name]["description"].as_str())?;
    Some(wrapped(&format!("{name}, a field of a {format} file: {meaning}"), "", WIDTH))
}

fn unknown(host: Host, name: &str) -> Error {
    let hint = did_you_mean(name, Topic::ALL.into_iter().flat_map(|topic| topic.names(host)));
    let advice = format!("; `{} explain` lists the known ones", program(host));
    Error::Usage(format!("unknown name \"{name}\"{}", if hint.is_empty() { advice } else { hint }))
}

/// The names and titles of the scenarios that the program can run.
fn scenarios(host: Host) -> Vec<(String, String)> {
    let mut names = Vec::from_iter(default_suite(host).names());
    if host.is_none() {
        let others = Suite::Application.names().chain(Suite::Upgrade.names());
        names.extend(others.filter(|name| Suite::Common.names().all(|common| common != *name)));
    }

    let with_title = |name: &str| (name.to_owned(), suite::title(name).unwrap_or_default());
    names.into_iter().map(with_title).collect()
}

/// Prints each name with the first sentence of its description.
fn print_entries(entries: &[(String, String)]) {
    for (name, description) in entries {
        let sentence = description.split_inclusive(". ").next().unwrap_or_default();
        print(&format!("{name:<30} {}\n", sentence.trim_end()));
    }
}

fn print_systems() -> Result<(), Error> {
    for (name, _) in SHIPPED {
        let system = Arc::new(System::find(name)?);
        let variants = listed(system.variants().iter().map(|variant| &variant.name));
        print(&format!("{name:<30} {variants}\n"));

        let scenario = SystemUnderTest::new(system.clone()).find("no-faults")?.scenario;
        match installed::version(scenario.topology()) {
            Some(Ok(version)) => print(&format!("    installed: {version}\n")),
            Some(Err(missing)) => print(&format!("    not installed: {}\n", missing.hint)),
            None => {}
        }
    }
    Ok(())
}

/// The definitions in a page of the book: its list items of the form `- **NAME**: MEANING`. An item
/// may have several names, with commas between them.
fn definitions(page: &str) -> Vec<(String, String)> {
    let items = page.split("\n- **").skip(1).filter_map(|item| item.split_once("**: "));

    let mut definitions = Vec::new();
    for (names, rest) in items {
        let paragraph = rest.split("\n\n").next().unwrap_or_default();
        let meaning = without_links(&Vec::from_iter(paragraph.split_whitespace()).join(" "));
        for name in names.split("**, **") {
            definitions.push((name.replace('`', ""), meaning.clone()));
        }
    }
    definitions
}

/// Replaces each link of Markdown with its text.
fn without_links(text: &str) -> String {
    let mut plain = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("](")
        && let Some((prose, label)) = before.rsplit_once('[')
        && let Some((_target, following)) = after.split_once(')')
    {
        plain += prose;
        plain += label;
        rest = following;
    }
    plain + rest
}

#[cfg(test)]
mod tests {
    use testbed::judge::Outcome;
    use testbed::spec::scenario::{DiskFault, FaultKind};

    use super::*;

    #[test]
    fn faults_and_outcomes_are_explained() {
        let faults = FaultKind::COMMON.iter().map(FaultKind::to_string);
        let outcomes = [
            Outcome::Pass,
            Outcome::KnownFailure,
            Outcome::Inconclusive,
            Outcome::Error,
            Outcome::Fail,
        ];

        let names = faults.chain(DiskFault::all().map(DiskFault::full_name));
        for name in names.chain(outcomes.map(|outcome| outcome.to_string())) {
            let text = explanation(&name).unwrap_or_else(|| panic!("{name} is not explained"));
            assert!(!text.contains("]("), "{text}");
        }
    }

    /// Regression: a newcomer asked for these, and got an error.
    #[test]
    fn words_of_a_summary_are_explained_in_any_spelling() {
        let words = "crash points,kinds,shrunk,serving,idle,journaled,strict,timeouts,left out,\
                     ok operations,too little was tested,indeterminate,final-read,virtual,local,\
                     can_lose,tolerates,recovery_timeout,no lost write,G-single,a node stopped,\
                     set: duplicated,lasting,torn,nodes lost,out_of_reach,data out of reach";
        for word in words.split(',') {
            assert!(as_printed(word).is_some(), "{word} is not explained");
        }
    }

    #[test]
    fn file_stays_valid_beside_another_meaning_of_its_name() {
        for name in ["kv", "power-loss"] {
            let text = explanation(name).unwrap();
            assert!(text.contains("another meaning"), "{text}");
            text.parse::<toml::Table>().unwrap();
        }
    }
}
