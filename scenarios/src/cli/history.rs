//! The commands for recorded histories of any system: `check`, `report`, `convert` and `explain`.
//!
//! Verdicts go to stdout; progress and errors in the input go to stderr. The exit code reports the
//! worst result: 0 all hold, 1 one is violated, 2 the command or the input is invalid, 3 none is
//! violated but one is unknown.

mod flags;
mod output;

use std::{
    fs,
    io::{self, Read},
    path::{Path, PathBuf},
    process::ExitCode,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use ::report::{self, Run};
use anyhow::Context;
use checker::{
    Analysis, Error, History, Verdict, format, limits::Progress, node_events, text::printable,
};
use clap::ValueEnum;
use testbed::output::summary::Outcome;

pub(super) use self::flags::Command;
use self::flags::{Format, Input, flag};
use super::junit::{Case, Junit};
use super::print;

const EXIT_USAGE: u8 = 2;

/// Time between two lines of progress, and before the first.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

pub(super) fn run(command: Command) -> ExitCode {
    let done = match command {
        Command::Check { histories, input, json, junit } => {
            check_each(&histories, &input, json, &junit)
        }
        Command::Report { history, input, output, format } => {
            write_report(&history, &input, output, format)
        }
        Command::Convert { history, output, to } => convert(&history, output.as_deref(), to),
        Command::Explain { name } => name
            .as_deref()
            .map_or_else(|| Ok(output::summaries()), output::explanation)
            .map(|text| {
                print(&text);
                0
            }),
    };
    ExitCode::from(done.unwrap_or_else(|error| failed(&error)))
}

fn failed(error: &anyhow::Error) -> u8 {
    eprintln!("error: {}", printable(&format!("{error:#}")));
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

/// Runs some work, and shows its stage periodically.
fn with_progress<T>(progress: &Progress, work: impl FnOnce() -> T) -> T {
    let (start, (running, ended)) = (Instant::now(), mpsc::channel::<()>());
    thread::scope(|scope| {
        scope.spawn(move || {
            while ended.recv_timeout(PROGRESS_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                eprintln!("[{} s] {}", start.elapsed().as_secs(), printable(&progress.to_string()));
            }
        });
        let _running = running;
        work()
    })
}

fn check_each(paths: &[PathBuf], input: &Input, json: bool, junit: &Junit) -> anyhow::Result<u8> {
    junit.begin()?;
    let options = input.options();
    let check = |number: usize, path: &Path| -> anyhow::Result<(Outcome, String, String)> {
        let name = path.display().to_string();
        options.limits.progress.set(format!("reading {name}"));
        let history = History::parse(open(path)?, &name, &input.reading())?;

        let events = input
            .events
            .clone()
            .or_else(|| node_events::beside(path))
            .map(|it| node_events::read(&it))
            .transpose()?;
        let analysis = Analysis::new(&history, events.as_deref(), &options)?;
        let is_default = options.guarantees.is_empty();
        let text = if json && !junit.is_requested() {
            String::new()
        } else {
            output::text(&name, &history, events.as_deref(), &analysis, is_default)
        };
        if json {
            print(&output::json(&name, &history, &analysis));
        } else {
            print(&format!("{}{text}", if number > 0 { "\n" } else { "" }));
        }
        if number + 1 == paths.len() {
            std::mem::forget(history); // The process ends, which frees it faster.
        }
        let first = |is_it: fn(&Verdict) -> bool| {
            let found = analysis.verdicts.iter().find(|it| is_it(&it.checked.verdict))?;
            Some(format!("{} {}", found.guarantee, found.checked.verdict))
        };
        Ok(match (first(Verdict::is_violated), first(Verdict::is_unknown)) {
            (Some(reason), _) => (Outcome::NotAsExpected, reason, text),
            (None, Some(reason)) => (Outcome::Unknown, reason, text),
            (None, None) => (Outcome::AsExpected, String::new(), text),
        })
    };
    let case = |(number, path): (usize, &PathBuf)| {
        let (outcome, reason, output) = check(number, path).unwrap_or_else(|error| {
            failed(&error);
            (Outcome::Broken, format!("{error:#}"), format!("{error:#}"))
        });
        let name = path.display().to_string();
        Case { class: "check".to_owned(), name, outcome: Some(outcome), reason, output }
    };
    let cases: Vec<Case> =
        with_progress(&options.limits.progress, || paths.iter().enumerate().map(case).collect());
    junit.write(&cases)?;
    let worst = [Outcome::Broken, Outcome::NotAsExpected, Outcome::Unknown]
        .into_iter()
        .find(|outcome| cases.iter().any(|case| case.outcome == Some(*outcome)));
    Ok(worst.map_or(0, Outcome::exit_code))
}

fn write_report(
    history: &Path,
    input: &Input,
    output: Option<PathBuf>,
    format: Format,
) -> anyhow::Result<u8> {
    let options = input.options();
    options.limits.progress.set(format!("reading {}", history.display()));
    let read = || Run::read(history, input.events.as_deref(), &input.reading(), &options);
    let run = with_progress(&options.limits.progress, read)?.with_flags(&input.flags());
    let (content, name) = match format {
        Format::Html => (report::page(&run), "report.html"),
        Format::ChromeTrace => (report::trace(&run), "trace.json"),
        Format::Svg => {
            let diagram = report::diagram_svg(&run).with_context(|| {
                format!(
                    "{} has no diagram: that needs a cycle of transactions, or a violation and a \
                     messages.jsonl next to the history",
                    history.display()
                )
            })?;
            (diagram, "messages.svg")
        }
    };
    let output = output.unwrap_or_else(|| name.into());
    write_file(&output, content.as_bytes(), history)?;
    for error in run.errors() {
        eprintln!("warning: {error}; the report shows the valid lines");
    }
    print(&format!("{}\n", printable(&output.display().to_string())));
    Ok(0)
}

/// Writes a result, but never over the history that it was made from.
fn write_file(path: &Path, content: &[u8], history: &Path) -> anyhow::Result<()> {
    let is_same =
        fs::canonicalize(path).is_ok_and(|it| fs::canonicalize(history).is_ok_and(|of| it == of));
    anyhow::ensure!(!is_same, "{} is the history itself; use another --output", path.display());
    fs::write(path, content)
        .with_context(|| format!("cannot write {}; use --output", path.display()))
}

fn convert(
    history: &Path,
    output: Option<&Path>,
    to: Option<format::Output>,
) -> anyhow::Result<u8> {
    let mut content = Vec::new();
    let read = open(history)?.read_to_end(&mut content);
    read.map_err(|reason| Error::Unreadable { path: history.into(), reason })?;
    let by_name = || format::Output::from_str(output?.extension()?.to_str()?, true).ok();
    let to = to.or_else(by_name).unwrap_or(format::Output::Jsonl);
    let (converted, reading) = format::convert(&content, &history.display().to_string(), to)?;
    match output {
        Some(path) => write_file(path, &converted, history)?,
        None => print(&String::from_utf8_lossy(&converted)),
    }
    let flags = [
        flag("nil-read", reading.nil_read),
        flag("failed-cas", reading.failed_cas),
        (!reading.initial.is_null()).then(|| format!("--initial={}", reading.initial)),
    ];
    let flags: Vec<String> = flags.into_iter().flatten().collect();
    if !flags.is_empty() {
        eprintln!(
            "note: the two formats have different defaults; to get the same verdict, check with \
             {}",
            flags.join(" ")
        );
    }
    Ok(0)
}
