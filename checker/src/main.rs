//! `checker check HISTORY` checks a recorded history of any store; `checker report HISTORY` writes
//! a page about it; `checker explain` explains the guarantees.
//!
//! Verdicts go to stdout, errors in the input to stderr. The exit code reports the worst result: 0
//! all hold, 1 one is violated, 2 the command or the input is invalid, 3 none is violated but one
//! is unknown.

use std::{
    fs,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::Context;
use checker::{
    Explanation, Guarantee, History, Limits, NodeEvent, Verdict, check_all, node_events,
    report::{self, Run},
};
use clap::{Parser, Subcommand, ValueEnum};
use serde::Serialize;
use serde_json::json;

const EXIT_VIOLATED: u8 = 1;
const EXIT_USAGE: u8 = 2;
const EXIT_UNKNOWN: u8 = 3;

/// Maximum width of an explanation, in columns.
const COLUMNS_MAX: usize = 88;

/// Check recorded histories: session guarantees, quorum guarantees, linearizability.
#[derive(Parser)]
#[command(name = "checker", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Check one history, a file of JSON lines.
    ///
    /// Exits with 0 if every selected guarantee holds, 1 if one is violated, 2 if the input cannot
    /// be read, and 3 if none is violated but one is unknown.
    Check {
        /// Read this history: one event per line, {"process", "type", "f", "key", "value", "time"}
        /// and more.
        history: PathBuf,
        /// Read the nodes' events from this file [default: events.jsonl beside the history, if it
        /// exists].
        #[arg(long, value_name = "FILE")]
        events: Option<PathBuf>,
        /// Check only this guarantee; may be repeated [default: all that the input allows].
        ///
        /// Without node events, the default is the guarantees that client results can show.
        #[arg(long, value_name = "NAME")]
        guarantee: Vec<Guarantee>,
        /// Print one JSON object for machines.
        #[arg(long)]
        json: bool,
    },
    /// Write a page about one history: the verdicts, a timeline, rates and latencies.
    ///
    /// The page is one file that works offline. Exits with 0 if it is written, and with 2 if the
    /// history cannot be read. An invalid history gets a page, too: it shows the error and the
    /// valid lines.
    Report {
        /// Read this history, and the files beside it.
        history: PathBuf,
        /// Write to this file [default: report.html, trace.json or messages.svg].
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
        /// Read the nodes' events from this file [default: events.jsonl beside the history, if it
        /// exists].
        #[arg(long, value_name = "FILE")]
        events: Option<PathBuf>,
        /// Write this format.
        #[arg(long, value_enum, default_value_t = Format::Html)]
        format: Format,
    },
    /// Explain a guarantee: its meaning, its source, the required input, and the evidence of a
    /// violation.
    Explain {
        /// Explain this guarantee; without it, list all of them, one per line.
        guarantee: Option<Guarantee>,
    },
}

/// Format of a report.
#[derive(Clone, Copy, ValueEnum)]
enum Format {
    /// A page for the browser.
    Html,
    /// A trace for Perfetto and chrome://tracing.
    ChromeTrace,
    /// The diagram of the messages around the first violation.
    Svg,
}

fn main() -> ExitCode {
    let done = match Cli::parse().command {
        Command::Check { history, events, guarantee, json } => {
            check(&history, events, guarantee, json)
        }
        Command::Report { history, output, events, format } => {
            write_report(&history, events.as_deref(), output, format)
        }
        Command::Explain { guarantee } => {
            println!("{}", guarantee.map_or_else(summaries, explain));
            Ok(0)
        }
    };
    match done {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::from(EXIT_USAGE)
        }
    }
}

fn check(
    path: &Path,
    events: Option<PathBuf>,
    selected: Vec<Guarantee>,
    json: bool,
) -> anyhow::Result<u8> {
    let history = History::read(path)?;
    let events_path = events
        .or_else(|| Some(path.with_file_name("events.jsonl")).filter(|beside| beside.exists()));
    let events = match &events_path {
        Some(path) => node_events::read(path)?,
        None => Vec::new(),
    };
    let guarantees = if selected.is_empty() {
        Guarantee::for_input(&history, events_path.is_some())
    } else {
        selected
    };
    let verdicts = check_all(&history, &events, &guarantees, &Limits::default());
    let text = if json { as_json(path, &verdicts) } else { as_text(&history, &events, &verdicts) };
    println!("{text}");
    let code = match () {
        () if verdicts.iter().any(|(_, verdict)| verdict.is_violated()) => EXIT_VIOLATED,
        () if verdicts.iter().any(|(_, verdict)| verdict.is_unknown()) => EXIT_UNKNOWN,
        () => 0,
    };
    Ok(code)
}

fn write_report(
    history: &Path,
    events: Option<&Path>,
    output: Option<PathBuf>,
    format: Format,
) -> anyhow::Result<u8> {
    let run = Run::read(history, events)?;
    let (content, name) = match format {
        Format::Html => (report::page(&run), "report.html"),
        Format::ChromeTrace => (report::trace(&run), "trace.json"),
        Format::Svg => {
            let diagram = report::diagram_alone(&run);
            let diagram = diagram.with_context(|| {
                format!(
                    "{} has no diagram: it needs a violation, and messages.jsonl beside the history",
                    history.display()
                )
            })?;
            (diagram, "messages.svg")
        }
    };
    let output = output.unwrap_or_else(|| name.into());
    fs::write(&output, content)
        .with_context(|| format!("cannot write {}; use --output", output.display()))?;
    for error in run.errors() {
        eprintln!("warning: {error}; the report shows the valid lines");
    }
    println!("{}", output.display());
    Ok(0)
}

fn summaries() -> String {
    let line = |guarantee: Guarantee| {
        let summary = guarantee.explanation().summary;
        format!("{guarantee:<24} {summary}\n")
    };
    let lines: String = Guarantee::ALL.into_iter().map(line).collect();
    format!("{lines}\nFor more: checker explain GUARANTEE")
}

fn explain(guarantee: Guarantee) -> String {
    let Explanation { summary, definition, source, needs, evidence } = guarantee.explanation();
    let part = |title: &str, text: &str| format!("\n\n{title}\n{}", wrapped(text));
    [
        format!("{guarantee}: {summary}"),
        part("Definition", definition),
        part("Source", source),
        part("Needs", needs),
        part("Evidence of a violation", evidence),
    ]
    .concat()
}

/// Wraps and indents a text for the terminal.
fn wrapped(text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + 1 + word.len() <= COLUMNS_MAX => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(format!("  {word}")),
        }
    }
    lines.join("\n")
}

fn as_text(history: &History, events: &[NodeEvent], verdicts: &[(Guarantee, Verdict)]) -> String {
    let operations = history.operations().len();
    let ok = history.operations().iter().filter(|operation| operation.is_ok()).count();
    let mut lines =
        vec![format!("{operations} operations ({ok} ok), {} node events", events.len())];
    lines.extend(verdicts.iter().map(|(guarantee, verdict)| format!("{guarantee:<24} {verdict}")));
    let left_out = not_checked(verdicts);
    if !left_out.is_empty() {
        lines.push(format!("not checked: {}; select them with --guarantee", left_out.join(", ")));
    }
    lines.join("\n")
}

/// The guarantees that were not checked. They are reported, so that users do not take a missing
/// verdict for a good one.
fn not_checked(verdicts: &[(Guarantee, Verdict)]) -> Vec<&'static str> {
    let is_checked =
        |guarantee: &Guarantee| verdicts.iter().any(|(checked, _)| checked == guarantee);
    Guarantee::ALL
        .iter()
        .filter(|guarantee| !is_checked(guarantee))
        .map(|guarantee| guarantee.name())
        .collect()
}

fn as_json(path: &Path, verdicts: &[(Guarantee, Verdict)]) -> String {
    #[derive(Serialize)]
    struct Checked<'a> {
        guarantee: Guarantee,
        #[serde(flatten)]
        verdict: &'a Verdict,
    }
    let checked = verdicts.iter().map(|&(guarantee, ref verdict)| Checked { guarantee, verdict });
    json!({
        "history": path.display().to_string(),
        "verdicts": checked.collect::<Vec<_>>(),
        "not_checked": not_checked(verdicts),
    })
    .to_string()
}
