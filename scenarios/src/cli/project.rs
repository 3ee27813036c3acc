//! `project`: starts the project of the course, and scores its stages.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use hosts::stdio::Stdio;
use serde_json::json;
use testbed::error::Error;
use testbed::output::run_dir::write_file;
use testbed::problem::listed;
use testbed::spec::scenario::SystemUnderTest;

use super::{print, runs_dir};
use crate::project::{self, FailedRun, Language, Manifest, STAGES_DIR, Scorer, Stage};

#[derive(Subcommand)]
pub(super) enum Command {
    /// Write starter code and the chapters to a new or empty directory
    Start {
        /// Directory of the project
        #[arg(default_value = ".")]
        dir: PathBuf,
        /// Language of the starter code
        #[arg(short, long)]
        language: Language,
    },
    /// Build the project in the current directory, score a stage, and show a shrunk failing run
    #[command(
        after_help = "Exit codes: 0 full score, 1 points are missing, 2 the project cannot be \
                      built or run."
    )]
    Score(ScoreFlags),
    /// Only build the project. A grader builds and scores separately
    #[command(hide = true)]
    Build { stage: u8 },
}

#[derive(Args)]
pub(super) struct ScoreFlags {
    /// Number of the stage
    stage: u8,
    /// Score only these parts
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    part: Vec<String>,
    /// Start at seed N; a grader uses other seeds
    #[arg(long, value_name = "N", default_value_t = 1)]
    first_seed: u64,
    /// Spend at most this long shrinking the first failing run
    #[arg(
        long,
        value_name = "TIME",
        default_value = "15s",
        value_parser = humantime::parse_duration
    )]
    shrink_for: Duration,
    /// Write the failing run and score.json to this directory [default: runs/stage-N]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// For a grader's sandbox: do not build, read the first seed from stdin, and give each node a
    /// private /tmp
    #[arg(long, hide = true, conflicts_with = "first_seed")]
    sandboxed: bool,
}

pub(super) fn run(command: Command) -> Result<ExitCode, Error> {
    match command {
        Command::Start { dir, language } => {
            project::start(&dir, language)?;
            let chapter = dir.join(STAGES_DIR).join("README.md");
            print(&format!(
                "Read {}. Then, in {}, run `splitbrain project score 1`.\n",
                chapter.display(),
                dir.display()
            ));
        }
        Command::Build { stage } => Manifest::read(&Stage::find(stage)?)?.build()?,
        Command::Score(flags) => {
            return score(&flags).map_err(|error| match error {
                Error::NeedsRealTime(why) => {
                    Error::Usage(format!("{why}. A stage is scored in virtual time only"))
                }
                other => other,
            });
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn score(flags: &ScoreFlags) -> Result<ExitCode, Error> {
    let stage = selected_stage(flags)?;
    let out =
        flags.out.clone().unwrap_or_else(|| runs_dir().join(format!("stage-{}", stage.number)));
    let result = out.join("score.json");
    let _ = std::fs::remove_file(&result); // An older score must not outlast an error.

    let manifest = Manifest::read(&stage)?;
    if let Some(limit) = Stdio::probe_virtual_time()? {
        eprintln!("note: {limit}");
    }
    let first_seed = if flags.sandboxed {
        read_seed()?
    } else {
        manifest.build()?;
        flags.first_seed
    };

    let system = manifest.system(flags.sandboxed)?;
    let sut = SystemUnderTest { runs: Some(out.clone()), ..SystemUnderTest::new(system) };
    let backend = Stdio { is_virtual: true, ..Stdio::default() };
    let scorer = Scorer { stage: &stage, sut: &sut, backend, first_seed, out: &out };

    print(&format!("Stage {}: {}\n", stage.number, stage.title));
    let mut parts = Vec::new();
    for part in &stage.parts {
        let scored = scorer.score(part, &parts)?;
        print(&line(&scored.name, scored.points, scored.points_max, scored.failure.as_deref()));
        parts.push(scored);
    }

    let points = parts.iter().map(|part| part.points).sum();
    let points_max = parts.iter().map(|part| part.points_max).sum();
    print(&line("total", points, points_max, None));
    let total = json!({ "points": points, "points_max": points_max, "parts": parts });
    write_file(&result, &format!("{total:#}\n"))?;

    if let Some(FailedRun { scenario, report }) = parts.iter().find_map(|part| part.run.as_ref()) {
        let (text, page) = scorer.smallest(scenario, report, flags.shrink_for)?;
        print(&format!("\n{text}    page: {}\n", page.display()));
    }
    Ok(if points < points_max { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// The stage, with only the parts that `--part` names.
fn selected_stage(flags: &ScoreFlags) -> Result<Stage, Error> {
    let mut stage = Stage::find(flags.stage)?;
    for name in &flags.part {
        if !stage.parts.iter().any(|part| part.name == *name) {
            return Err(Error::Usage(format!(
                "stage {} has no part \"{name}\"; its parts are {}",
                stage.number,
                listed(stage.parts.iter().map(|part| &part.name))
            )));
        }
    }

    if !flags.part.is_empty() {
        stage.parts.retain(|part| flags.part.contains(&part.name));
    }
    Ok(stage)
}

/// A line of the table of points.
fn line(name: &str, points: u32, points_max: u32, failure: Option<&str>) -> String {
    let line = format!("{name:<18} {points:>3}/{points_max:<3}  {}", failure.unwrap_or_default());
    format!("{}\n", line.trim_end())
}

/// Reads the first seed from stdin. Nodes may see the arguments of this process, but not its input.
fn read_seed() -> Result<u64, Error> {
    let text = std::io::read_to_string(std::io::stdin()).unwrap_or_default();
    text.trim().parse().map_err(|_| Error::Usage("--sandboxed needs a seed on stdin".to_owned()))
}
