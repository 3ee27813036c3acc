//! The JUnit reports of a command: the one that we ask for, and those among its `--output`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use checker::text::printable;
use roxmltree::{Document, Node};
use testbed::cluster::{Endpoint, TestCase, TestStatus};
use walkdir::WalkDir;

use crate::host::{Hosts, outputs};

/// A larger report is not read.
const BYTES_MAX: u64 = 64 << 20;

/// The places where one command may write reports.
pub(super) struct Reports(Vec<PathBuf>);

impl Reports {
    /// Asks a command for a report, by variables of its environment.
    pub(super) fn request(
        hosts: &dyn Hosts,
        session: u64,
        environment: &mut Vec<(String, String)>,
    ) -> Self {
        let layout = hosts.layout();
        let name = format!("clients-junit-{session}.log"); // By this name, it is no data.
        let path = layout.dir(Endpoint::Clients).join(&name);
        let _ = fs::remove_file(&path); // An earlier command of the session may have left one.

        let seen = layout.seen_dir(Endpoint::Clients).join(name).display().to_string();
        environment.push(("SPLITBRAIN_JUNIT".to_owned(), seen.clone()));

        // pytest writes only one report, which the user may want to keep.
        let scenario = layout.scenario();
        let mut words = scenario.command().into_iter().flat_map(|command| &command.words);
        if scenario.sut.outputs.is_empty() && !words.any(|word| word.contains("no:junitxml")) {
            let stated = environment.iter().rfind(|(name, _)| name == "PYTEST_ADDOPTS");
            let inherited =
                std::env::var("PYTEST_ADDOPTS").ok().filter(|_| hosts.hardware().is_none());
            let others = stated.map(|(_, value)| value.clone()).or(inherited).unwrap_or_default();
            environment
                .push(("PYTEST_ADDOPTS".to_owned(), format!("--junitxml={seen:?} {others}")));
        }
        Self(vec![path])
    }

    /// Adds the outputs on the machine of the clients, once that runs. They begin empty there.
    pub(super) fn with_outputs(mut self, hosts: &dyn Hosts) -> Self {
        let layout = hosts.layout();
        if let Some(machine) = hosts.root_of(Endpoint::Clients) {
            for output in &layout.scenario().sut.outputs {
                self.0.extend(outputs::locate(output, layout.root(), &machine));
            }
        }
        self
    }

    /// The tests of all reports. `None` if there is no valid one.
    pub(super) fn read(&self) -> Option<Vec<TestCase>> {
        let walk = |path| WalkDir::new(path).follow_root_links(false).sort_by_file_name();
        let files = self.0.iter().flat_map(walk).flatten();
        let reports = Vec::from_iter(files.filter_map(|file| read(file.path())));
        (!reports.is_empty()).then(|| reports.concat())
    }
}

fn read(path: &Path) -> Option<Vec<TestCase>> {
    path.symlink_metadata().ok().filter(|file| file.is_file() && file.len() <= BYTES_MAX)?;
    let text = fs::read_to_string(path).ok()?;
    let document = Document::parse(&text).ok()?;

    let root = document.root_element();
    if !matches!(root.tag_name().name(), "testsuite" | "testsuites") {
        return None;
    }
    let elements = Vec::from_iter(root.descendants().filter(|node| node.has_tag_name("testcase")));
    let mut cases = Vec::from_iter(elements.iter().copied().map(case));

    // Tests of one name in two modules are two tests.
    let mut scopes: BTreeMap<String, BTreeSet<_>> = BTreeMap::new();
    for (case, element) in cases.iter().zip(&elements) {
        scopes.entry(case.name.clone()).or_default().insert(element.attribute("classname"));
    }
    for case in cases.iter_mut().filter(|case| scopes[&case.name].len() > 1) {
        case.name = case.id.split('[').next().unwrap_or_default().to_owned();
    }
    Some(cases)
}

fn case(element: Node<'_, '_>) -> TestCase {
    let child = |tag: &str| element.children().find(|node| node.has_tag_name(tag));
    let failure = child("failure").or_else(|| child("error"));
    let status = match (failure, child("skipped")) {
        (Some(_), _) => TestStatus::Failed,
        (None, Some(_)) => TestStatus::Skipped,
        (None, None) => TestStatus::Passed,
    };
    let message = failure.and_then(|node| node.text().or(node.attribute("message")));

    // As in the output of pytest, a name has its class, but neither its module nor its parameters.
    let [scope, full_name] =
        ["classname", "name"].map(|name| printable(element.attribute(name).unwrap_or_default()));
    let class = scope.rsplit('.').next().filter(|last| last.starts_with(char::is_uppercase));
    let function = full_name.split('[').next().filter(|name| !name.is_empty());
    let name = Vec::from_iter(class.into_iter().chain(function.or(Some(&full_name)))).join(".");

    let id = format!("{scope}::{full_name}");
    TestCase {
        name,
        id,
        status,
        is_of_report: true,
        message: message.unwrap_or_default().to_owned(),
    }
}
