//! `--junit`: results in the JUnit XML format, which CI services display.
//!
//! A test case is one scenario on one system, one history, or one failure of a soak. Its result
//! agrees with the exit code: a `failure` for 1, and an `error` for 2 and 3.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use checker::text::printable;
use clap::Args;
use maud::{PreEscaped, html};
use testbed::error::Error;
use testbed::output::summary::Outcome;

const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";

/// The flag, and the file that it names.
#[derive(Debug, Args)]
pub(crate) struct Junit {
    /// Also write the results to this file as JUnit XML
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
}

/// One test case.
#[derive(Clone)]
pub(super) struct Case {
    /// The system, or `check` for a history.
    pub(super) class: String,
    /// The scenario, or the file of the history.
    pub(super) name: String,
    /// `None` if the case was skipped.
    pub(super) outcome: Option<Outcome>,
    /// Why the case failed or was skipped. Dashboards show its first line.
    pub(super) reason: String,
    /// What the terminal shows for the case.
    pub(super) output: String,
}

impl Case {
    /// An error of the command as a whole.
    fn of_command(reason: &str) -> Self {
        Self {
            class: "splitbrain".to_owned(),
            name: "command".to_owned(),
            outcome: Some(Outcome::Broken),
            reason: reason.to_owned(),
            output: String::new(),
        }
    }
}

impl Junit {
    pub(super) fn is_requested(&self) -> bool {
        self.junit.is_some()
    }

    /// Writes a report that says that the command has not finished. If the command is killed or
    /// stops with an error, CI then does not show the results of an earlier run.
    ///
    /// # Errors
    /// If the file cannot be written, or exists and is not a JUnit report.
    pub(super) fn begin(&self) -> Result<(), Error> {
        let Some(path) = &self.junit else { return Ok(()) };
        if path.exists() && !path.is_file() && !path.is_dir() {
            return Ok(()); // A pipe must get only one report.
        }

        // With `--junit *.edn`, a history takes the place of the report. It must not be replaced.
        let mut start = Vec::new();
        let _ = File::open(path).and_then(|file| file.take(128).read_to_end(&mut start));
        if !start.is_empty() && !String::from_utf8_lossy(&start).contains("<testsuite") {
            let path = path.display();
            return Err(Error::Usage(format!(
                "{path} exists and is not a JUnit report; give --junit another file"
            )));
        }

        self.write(&[Case::of_command("the command did not finish; see its output")])
    }

    /// Writes the report, and creates its directory.
    pub(super) fn write(&self, cases: &[Case]) -> Result<(), Error> {
        let Some(path) = &self.junit else { return Ok(()) };

        let mut cases = cases.to_vec();
        if super::STDOUT_FAILED.load(Ordering::Relaxed) {
            cases.push(Case::of_command("the command could not write to stdout"));
        }

        fs::create_dir_all(path.parent().unwrap_or(Path::new("")))
            .and_then(|()| fs::write(path, report(&cases)))
            .map_err(|error| {
                let path = path.display();
                Error::Usage(format!("cannot write {path}: {error}; give --junit another file"))
            })
    }
}

fn report(cases: &[Case]) -> String {
    let count = |outcomes: &[Option<Outcome>]| {
        cases.iter().filter(|case| outcomes.contains(&case.outcome)).count()
    };
    let failures = count(&[Some(Outcome::NotAsExpected)]);
    let errors = count(&[Some(Outcome::Broken), Some(Outcome::Unknown)]);

    let xml = html! {
        (PreEscaped(DECLARATION))
        testsuites {
            testsuite name="splitbrain" tests=(cases.len()) failures=(failures) errors=(errors)
                skipped=(count(&[None])) {
                @for case in cases {
                    // XML cannot represent most control characters.
                    @let text = Vec::from_iter(case.output.lines().map(printable)).join("\n");
                    @let message = printable(case.reason.lines().next().unwrap_or_default());
                    "\n"
                    testcase classname=(printable(&case.class)) name=(printable(&case.name)) {
                        @match case.outcome {
                            Some(Outcome::AsExpected) => system-out { (text) },
                            Some(Outcome::NotAsExpected) => failure message=(message) { (text) },
                            Some(Outcome::Broken | Outcome::Unknown) => {
                                error message=(message) { (text) }
                            },
                            None => skipped message=(message) {},
                        }
                    }
                }
                "\n"
            }
        }
        "\n"
    };
    xml.into_string()
}
