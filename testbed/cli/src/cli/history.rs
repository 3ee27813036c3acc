//! `check`: the verdicts on recorded histories of any system, their reports, and other formats.
//!
//! Verdicts go to stdout; progress and errors in the input go to stderr. The exit code reports the
//! worst result: 0 all hold, 1 one is violated, 2 the command or the input is invalid, 3 none is
//! violated but one is unknown.

mod flags;
mod output;
mod watchdog;

use std::{
    ffi::OsStr,
    fs,
    io::{self, Read},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::ExitCode,
};

use ::report::{self, Run};
use anyhow::Context;
use checker::{
    Analysis, Error, History, Reading, Verdict, analysis::NamedVerdict, format, node_events,
    text::printable,
};
use testbed::judge::Outcome;
use testbed::notice;
use testbed::output::report::{Case, Report};

pub(super) use self::flags::CheckFlags;
use self::flags::{Input, name_of, set_flags};
use self::watchdog::watch;
use super::report::{Junit, ReportFlags};
use super::soak::{self, MergeFlags};
use super::{EXIT_USAGE, Host, print};

/// Format of a report.
#[derive(Clone, Copy)]
enum Format {
    /// A self-contained HTML page.
    Html,
    /// A trace for Perfetto and chrome://tracing.
    ChromeTrace,
    /// The diagram of a cycle of transactions, or of the messages around the first violation.
    Svg,
}

pub(super) fn run(host: Host, flags: CheckFlags) -> Result<ExitCode, testbed::error::Error> {
    let CheckFlags { histories, out, report, input } = flags;
    if histories.iter().any(|path| is_soak(path)) {
        return soak::merge(host, &MergeFlags { dirs: histories, out, report });
    }

    let histories = Vec::from_iter(histories.into_iter().map(history_in));
    let code = check(&histories, out.as_deref(), &input, &report);
    Ok(ExitCode::from(code.unwrap_or_else(|error| failed(&error))))
}

/// Whether an argument stands for a soak, and not for a history or a saved run.
fn is_soak(path: &Path) -> bool {
    history_in(path.to_owned()).is_dir()
}

/// The history of a saved run or a finding, or else the path itself.
fn history_in(path: PathBuf) -> PathBuf {
    Some(path.join("history.jsonl")).filter(|history| history.exists()).unwrap_or(path)
}

/// Writes the file of `--out`, checks the histories, and returns the exit code.
fn check(
    histories: &[PathBuf],
    out: Option<&Path>,
    input: &Input,
    report: &ReportFlags,
) -> anyhow::Result<u8> {
    report.junit.begin()?;
    let Some(out) = out else { return check_each(histories, input, report) };

    let history = match histories {
        [history] if history.is_file() || !history.exists() && history != Path::new("-") => history,
        _ => anyhow::bail!("--out needs exactly one history, in a regular file; name that alone"),
    };
    let write = |format| write_report(history, input, out, format);
    let written = match out.extension().and_then(OsStr::to_str) {
        Some("html") => write(Format::Html),
        Some("svg") => write(Format::Svg),
        Some("json") => write(Format::ChromeTrace),
        Some("jsonl") => convert(history, out, format::Output::Jsonl, &input.reading()),
        Some("edn") => convert(history, out, format::Output::Edn, &input.reading()),
        _ => anyhow::bail!("--out needs a name that ends in .html, .svg, .json, .jsonl or .edn"),
    };

    // A file that cannot be written must not hide a violation.
    let code = check_each(histories, input, report)?;
    match written {
        Ok(()) => notice!("Wrote {}", printable(&out.display().to_string())),
        Err(error) if code == Outcome::Fail.exit_code() => notice!("warning: {error:#}"),
        Err(error) if code != EXIT_USAGE => return Err(error),
        Err(_) => {} // The check has said why the history cannot be read.
    }
    Ok(code)
}

/// Prints an error, and returns its exit code.
fn failed(error: &anyhow::Error) -> u8 {
    notice!("error: {}", printable(&format!("{error:#}")));
    EXIT_USAGE
}

/// Opens a file, or stdin for `-`.
fn open(path: &Path) -> Result<Box<dyn Read>, Error> {
    if path == Path::new("-") {
        return Ok(Box::new(io::stdin()));
    }
    let file =
        fs::File::open(path).map_err(|reason| Error::Unreadable { path: path.into(), reason })?;
    Ok(Box::new(file))
}

/// The results of `check`, which it prints one history after the other.
struct Results<'a> {
    is_json: bool,
    junit: &'a Junit,
    cases: Vec<Case>,
}

impl Results<'_> {
    /// Prints the verdicts on a history. `text` and `json` are their two forms.
    fn add(&mut self, name: &str, verdicts: &[NamedVerdict], text: String, json: &str) {
        if self.is_json {
            print(json);
        } else if self.cases.is_empty() {
            print(&text);
        } else {
            print(&format!("\n{text}"));
        }

        let first = |has_verdict: fn(&Verdict) -> bool| {
            let found = verdicts.iter().find(|named| has_verdict(&named.checked.verdict))?;
            Some(format!("{} {}", found.guarantee, found.checked.verdict))
        };
        let (outcome, reason) = match (first(Verdict::is_violated), first(Verdict::is_unknown)) {
            (Some(reason), _) => (Outcome::Fail, reason),
            (None, Some(reason)) => (Outcome::Inconclusive, reason),
            (None, None) => (Outcome::Pass, String::new()),
        };
        self.add_case(name, outcome, reason, text);
    }

    /// Prints the verdicts that a check reached before it was given up, and why there are no more.
    fn add_unfinished(&mut self, name: &str, reached: Vec<NamedVerdict>, reason: String) {
        let verdicts = with_unknown_rest(reached, reason);
        let text = output::unfinished_text(name, &verdicts);
        self.add(name, &verdicts, text, &output::unfinished_json(name, &verdicts));
    }

    fn add_error(&mut self, name: &str, error: &anyhow::Error) {
        failed(error);
        self.add_case(name, Outcome::Error, format!("{error:#}"), format!("{error:#}"));
    }

    fn add_case(&mut self, name: &str, outcome: Outcome, reason: String, output: String) {
        let class = "check".to_owned();
        let name = name.to_owned();
        let judgement = Some(outcome.into());
        self.cases.push(Case { class, name, judgement, reason, title: output, ..Case::default() });
    }

    /// Writes the JUnit report, and returns the exit code.
    fn finish(&self) -> anyhow::Result<u8> {
        let report = Report::of_cases(self.cases.clone());
        self.junit.write(&report)?;
        Ok(report.outcome.exit_code())
    }
}

/// Adds one verdict `unknown` for all checks that have none. Their names may not be known yet,
/// since they depend on the model.
fn with_unknown_rest(mut verdicts: Vec<NamedVerdict>, reason: String) -> Vec<NamedVerdict> {
    let guarantee = if verdicts.is_empty() { "all_checks" } else { "other_checks" }.to_owned();
    verdicts.push(NamedVerdict { guarantee, checked: Verdict::unknown(reason).into() });
    verdicts
}

fn check_each(paths: &[PathBuf], input: &Input, report: &ReportFlags) -> anyhow::Result<u8> {
    let mut results = Results { is_json: report.json, junit: &report.junit, cases: Vec::new() };

    for (number, path) in paths.iter().enumerate() {
        let name = path.display().to_string();
        let later = &paths[number + 1..];
        let options = input.options();

        let check = || -> anyhow::Result<_> {
            let history = History::parse(open(path)?, &name, &input.reading())?;
            let events = input.events.clone().or_else(|| node_events::beside(path));
            let events = events.map(|path| node_events::read(&path)).transpose()?;

            options.limits.progress.set(format!("checking {name}"));
            let analysis = Analysis::new(&history, events.as_deref(), &options)?;
            Ok((history, events, analysis))
        };

        // Only the end of the process stops a check for sure, so no later history is checked.
        let give_up = |reason| {
            results.add_unfinished(&name, options.interim.verdicts(), reason);
            for path in later {
                let reason = format!(
                    "the command ended at a limit while it checked {}; check this history \
                     without that one",
                    printable(&name)
                );
                results.add_unfinished(&path.display().to_string(), Vec::new(), reason);
            }
            results.finish().unwrap_or_else(|error| failed(&error))
        };

        options.limits.progress.set(format!("reading {name}"));
        match watch(&options.limits, check, give_up) {
            Ok((history, events, analysis)) => {
                let is_default = options.guarantees.is_empty();
                let text = output::text(&name, &history, events.as_deref(), &analysis, is_default);
                let json = output::json(&name, &history, &analysis);
                results.add(&name, &analysis.verdicts, text, &json);
                if later.is_empty() {
                    std::mem::forget(history); // The process ends, which frees it faster.
                }
            }
            Err(error) => results.add_error(&name, &error),
        }
    }
    results.finish()
}

/// Writes the report of a history.
fn write_report(
    history: &Path,
    input: &Input,
    output: &Path,
    format: Format,
) -> anyhow::Result<()> {
    let options = input.options();
    let make = || -> anyhow::Result<_> {
        let run = Run::read(history, input.events.as_deref(), &input.reading(), &options)?;
        let run = run.with_flags(&input.flags());

        options.limits.progress.set("drawing the report");
        let content = render(&run, format, history)?;
        Ok((run, content))
    };
    let give_up = |reason| {
        let verdicts = with_unknown_rest(options.interim.verdicts(), reason);
        let text = output::unfinished_text(&history.display().to_string(), &verdicts);
        notice!("{text}error: no report was written");

        let has_failed = verdicts.iter().any(|named| named.checked.verdict.is_violated());
        if has_failed { Outcome::Fail } else { Outcome::Inconclusive }.exit_code()
    };

    options.limits.progress.set(format!("reading {}", history.display()));
    let (run, content) = watch(&options.limits, make, give_up)?;

    write_file(output, content.as_bytes(), history)?;
    for error in run.errors() {
        notice!("warning: {error}; the report shows the valid lines");
    }
    Ok(())
}

/// The content of a report.
fn render(run: &Run, format: Format, history: &Path) -> anyhow::Result<String> {
    match format {
        Format::Html => Ok(report::page(run)),
        Format::ChromeTrace => Ok(report::trace(run)),
        Format::Svg => report::diagram_svg(run).with_context(|| {
            format!(
                "{} has no diagram: that needs a cycle of transactions, or a violation and a \
                 messages.jsonl next to the history",
                history.display()
            )
        }),
    }
}

/// Writes a result. It may replace an earlier report, but no history and no other file of the user.
fn write_file(path: &Path, content: &[u8], history: &Path) -> anyhow::Result<()> {
    let identity = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
    let is_same = identity(path).is_some() && identity(path) == identity(history);
    anyhow::ensure!(!is_same, "{} is the history itself; name another file", path.display());

    let is_own = |start: &[u8]| {
        report::is_output(&String::from_utf8_lossy(start))
            || fs::read(path).is_ok_and(|old| old == content)
    };
    user_files::check_replaceable(path, "a report of this program", is_own)
        .map_err(|error| anyhow::anyhow!("{error}; remove it, or name another file"))?;

    user_files::replace(path, content)
        .with_context(|| format!("cannot write {}; name another file", path.display()))
}

fn convert(
    history: &Path,
    output: &Path,
    to: format::Output,
    reading: &Reading,
) -> anyhow::Result<()> {
    let mut content = Vec::new();
    open(history)?
        .read_to_end(&mut content)
        .map_err(|reason| Error::Unreadable { path: history.into(), reason })?;

    let (converted, reading) =
        format::convert(&content, &history.display().to_string(), to, reading)?;
    write_file(output, &converted, history)?;

    let flags = set_flags([
        ("nil_read", name_of(reading.nil_read)),
        ("failed_cas", name_of(reading.failed_cas)),
        ("order", name_of(reading.order)),
        ("initial", (!reading.initial.is_null()).then(|| reading.initial.to_string())),
    ]);
    if !flags.is_empty() {
        notice!(
            "note: the two formats have different defaults; to read both files alike, check with \
             {}",
            flags.join(" ")
        );
    }
    Ok(())
}
