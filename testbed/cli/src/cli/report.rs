//! Where the report of a command goes: to stdout, to `report.json` and to the file of `--junit`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::Ordering;

use clap::Args;
use testbed::error::Error;
use testbed::judge::Outcome;
use testbed::notice;
use testbed::output::report::Report;
use testbed::output::run_dir::write_file;
use testbed::run::redaction::masked;

use super::{IS_JSON, STDOUT_FAILED, exit_code, write_stdout};

/// Name of the report in the output directory.
const FILE: &str = "report.json";

/// The flags of every command that judges runs.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct ReportFlags {
    /// Print only the result, as JSON
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) junit: Junit,
}

impl ReportFlags {
    /// Whether a program reads the result.
    pub(super) fn is_for_program(&self) -> bool {
        self.json || self.junit.junit.is_some()
    }

    /// Runs a command that ends with [`finish`](Self::finish), and reports its error if it does not
    /// get there. Even if it is killed, `out` keeps no report of an earlier command.
    pub(super) fn around(
        &self,
        out: &Path,
        command: impl FnOnce() -> Result<ExitCode, Error>,
    ) -> Result<ExitCode, Error> {
        IS_JSON.store(self.json, Ordering::Relaxed);
        if is_report(&out.join(FILE)) {
            let _ = fs::remove_file(out.join(FILE)); // If it stays, writing the new one says why.
        }

        let ended = self.junit.begin().and_then(|()| command());
        if let Err(error) = &ended {
            let report = Report::new(Outcome::Error, error.to_string());
            self.print(&report);

            // A mistyped command creates no directory. Its error matters more than another one.
            if out.is_dir() {
                let _ = save(&report, out);
            }
        }
        ended
    }

    /// Writes the report wherever it is wanted, and returns the exit code. The command has printed
    /// its text.
    pub(super) fn finish(&self, report: &Report, out: Option<&Path>) -> Result<ExitCode, Error> {
        self.junit.write(report)?;
        if let Some(out) = out
            && let Err(error) = save(report, out)
        {
            notice!("warning: {error}"); // The outcome still holds.
        }

        self.print(report);
        Ok(exit_code(report.outcome))
    }

    fn print(&self, report: &Report) {
        if self.json {
            write_stdout(&report.json());
        }
    }
}

/// Passes on an error in writing a result, unless it would hide a failure. It is then a warning.
pub(super) fn unless_failed<T: Default>(
    outcome: Outcome,
    written: Result<T, Error>,
) -> Result<T, Error> {
    match written {
        Err(error) if outcome.outweighs_error() => {
            notice!("warning: {error}");
            Ok(T::default())
        }
        other => other,
    }
}

/// [`user_files::check_replaceable`] for the file of a flag.
pub(super) fn check_replaceable(
    path: &Path,
    flag: &str,
    what: &str,
    is_output: impl Fn(&[u8]) -> bool,
) -> Result<(), Error> {
    user_files::check_replaceable(path, what, is_output)
        .map_err(|error| Error::Usage(format!("{error}; give {flag} another file")))
}

/// Writes `report.json`. With `--out .`, a file of that name may be the user's own, and stays.
fn save(report: &Report, out: &Path) -> Result<(), Error> {
    let path = out.join(FILE);
    if path.exists() && !is_report(&path) {
        return Err(Error::Usage(format!(
            "{} exists and is not a report of this program; move it, or give --out another \
             directory",
            path.display()
        )));
    }
    write_file(&path, &report.json())
}

/// Whether a file is the report of an earlier command.
fn is_report(path: &Path) -> bool {
    let json = serde_json::from_slice::<serde_json::Value>(&fs::read(path).unwrap_or_default());
    let fields = ["outcome", "failed_checks", "headline", "cases"];
    json.is_ok_and(|json| fields.iter().all(|field| json.get(field).is_some()))
}

/// The flag `--junit`, and the file that it names.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct Junit {
    /// Also write the results to this file as JUnit XML
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
}

impl Junit {
    /// Writes a report that says that the command has not finished. If the command is killed or
    /// stops with an error, CI then does not show the results of an earlier run.
    ///
    /// # Errors
    /// If the file cannot be written, or exists and is not a JUnit report.
    pub(super) fn begin(&self) -> Result<(), Error> {
        let Some(path) = &self.junit else { return Ok(()) };
        if user_files::is_stream(path) {
            return Ok(()); // A pipe must get only one report.
        }

        // With `--junit *.edn`, a history takes the place of the report. It must not be replaced.
        let is_junit = |start: &[u8]| {
            let start = String::from_utf8_lossy(start);
            let mut tags = start.split_inclusive('>').map(str::trim_start);
            tags.find(|tag| !tag.starts_with("<?xml"))
                .is_some_and(|tag| tag.starts_with("<testsuite"))
        };
        check_replaceable(path, "--junit", "a JUnit report", is_junit)?;

        self.write(&Report::new(Outcome::Error, "The command did not finish; see its output"))
    }

    /// Writes the report, and creates its directory.
    pub(super) fn write(&self, report: &Report) -> Result<(), Error> {
        let Some(path) = &self.junit else { return Ok(()) };

        let mut report = report.clone();
        if STDOUT_FAILED.load(Ordering::Relaxed) && !report.outcome.outweighs_error() {
            report.outcome = Outcome::Error;
            report.headline = Some("The command could not write to stdout".to_owned());
        }

        let written = fs::create_dir_all(path.parent().unwrap_or(Path::new("")))
            .and_then(|()| user_files::replace(path, masked(&report.junit())))
            .map_err(|error| {
                let path = path.display();
                Error::Usage(format!("cannot write {path}: {error}; give --junit another file"))
            });
        unless_failed(report.outcome, written)
    }
}
