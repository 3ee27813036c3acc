//! `project`: starts the project of the course, and scores its stages.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use hosts::stdio::Stdio;
use serde_json::json;
use testbed::error::Error;
use testbed::judge::Outcome;
use testbed::output::run_dir::{self, write_file};
use testbed::problem::listed;
use testbed::spec::scenario::SystemUnderTest;

use crate::cli::progress::postpone_lines_of_runs;
use crate::cli::selection::saved_runs;
use crate::cli::{print, runs_dir};
use crate::project::{
    self, Allowance, Language, Manifest, Reporter, STAGES_DIR, Scorer, Stage, Table, Unscored,
};

#[derive(Subcommand)]
pub(in crate::cli) enum Command {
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
                      built or run, 3 no score within the time limit."
    )]
    Score(ScoreFlags),
    /// Only build the project in the current directory, as `score` does first
    Build {
        /// Number of the stage
        stage: u8,
    },
}

#[derive(Args)]
pub(in crate::cli) struct ScoreFlags {
    /// Number of the stage
    stage: u8,
    /// Score only this milestone, given by its name or its number
    #[arg(long, value_name = "NAME", conflicts_with = "part")]
    milestone: Option<String>,
    /// Score only these parts
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    part: Vec<String>,
    /// Begin with this seed; a grader uses other seeds
    #[arg(long = "seed", value_name = "N", default_value_t = 1)]
    first_seed: u64,
    /// Spend at most this long shrinking the first failing run
    #[arg(
        long,
        value_name = "TIME",
        default_value = "15s",
        value_parser = humantime::parse_duration
    )]
    shrink_for: Duration,
    /// Give up after this much processor time
    #[arg(
        long,
        value_name = "TIME",
        default_value = "3m",
        value_parser = humantime::parse_duration
    )]
    time_limit: Duration,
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
                Error::NeedsRealTime { why } => {
                    Error::Usage(format!("{why}. A stage is scored in virtual time only"))
                }
                other => other,
            });
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn score(flags: &ScoreFlags) -> Result<ExitCode, Error> {
    let stage = Stage::find(flags.stage)?;
    let selected = selected_parts(&stage, flags)?;
    let out =
        flags.out.clone().unwrap_or_else(|| runs_dir().join(format!("stage-{}", stage.number)));
    let result = out.join("score.json");
    let is_score = |start: &[u8]| start.starts_with(b"{\n  \"points\": ");
    run_dir::check_replaceable(&result, "a score", is_score)?;
    let _ = std::fs::remove_file(&result); // An older score must not outlast an error.

    let manifest = Manifest::read(&stage)?;
    Stdio::probe_virtual_time()?;
    let first_seed = if flags.sandboxed {
        read_seed()?
    } else {
        manifest.build()?;
        flags.first_seed
    };

    let system = manifest.system(flags.sandboxed)?;
    let sut = SystemUnderTest {
        runs: Some(out.clone()),
        hidden: saved_runs(Some(&out)),
        ..SystemUnderTest::new(system)
    };
    let backend = Stdio { is_virtual: true, ..Stdio::default() };
    let allowance = &Allowance::new(flags.time_limit);
    let scorer = Scorer { stage: &stage, sut: &sut, backend, first_seed, allowance, out: &out };

    print(&format!("Stage {}: {}\n", stage.number, stage.title));
    let table = Table::new(&stage);
    let mut parts = Vec::new();
    for milestone in &stage.milestones {
        let first = parts.len();
        for part in milestone.parts.iter().filter(|part| selected.contains(&part.name)) {
            if parts.len() == first {
                print(&table.heading(milestone));
            }
            postpone_lines_of_runs();
            let scored = match allowance.enforce(|| scorer.score(part, &parts)) {
                Ok(scored) => scored,
                Err(Unscored::OutOfTime) => return Ok(out_of_time(flags.time_limit)),
                Err(Unscored::Error(error)) => return Err(error),
            };
            print(&table.part(&scored));
            parts.push(scored);
        }
        if parts.len() > first {
            print(&table.subtotal(&parts[first..]));
        }
    }
    print(&table.total(&parts));

    let points: u32 = parts.iter().map(|part| part.points).sum();
    let points_max: u32 = parts.iter().map(|part| part.points_max).sum();
    let total = json!({ "points": points, "points_max": points_max, "parts": parts });
    write_file(&result, &format!("{total:#}\n"))?;

    if let Some(run) = parts.iter_mut().find_map(|part| part.run.take()) {
        let reporter = Reporter { sut: &sut, backend: &scorer.backend, allowance, out: &out };
        let (text, page) = reporter.smallest(run, flags.shrink_for)?;
        print(&format!("\n{text}    report: {}\n", page.display()));
        if manifest.needs_build() {
            let build = format!("splitbrain project build {}", stage.number);
            print(&format!("    to replay it with changed code, first run: {build}\n"));
        }
    }

    print(&format!("\n{}", project::next_step(&stage, &parts, first_seed)));
    Ok(if points < points_max { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Says that a stage has no score.
fn out_of_time(limit: Duration) -> ExitCode {
    print(&format!(
        "\nNo score: the runs need more than {} of processor time. Look for a node that polls, or \
         that repeats all its data in each message or file. If your language is slow to start, \
         score one --milestone at a time, or raise --time-limit.\n",
        humantime::format_duration(limit)
    ));
    Outcome::Inconclusive.exit_code().into()
}

/// The names of the parts that `--milestone` or `--part` selects, or else of all.
fn selected_parts(stage: &Stage, flags: &ScoreFlags) -> Result<Vec<String>, Error> {
    if let Some(name) = &flags.milestone {
        let mut milestones = stage.milestones.iter();
        let Some(milestone) = milestones
            .find(|milestone| milestone.name == *name || name.parse() == Ok(milestone.number))
        else {
            return Err(Error::Usage(format!(
                "stage {} has no milestone \"{name}\"; its milestones are {}",
                stage.number,
                listed(stage.milestones.iter().map(|milestone| &milestone.name))
            )));
        };
        return Ok(milestone.parts.iter().map(|part| part.name.clone()).collect());
    }

    let all: Vec<String> = stage.parts().map(|part| part.name.clone()).collect();
    if let Some(name) = flags.part.iter().find(|name| !all.contains(name)) {
        return Err(Error::Usage(format!(
            "stage {} has no part \"{name}\"; its parts are {}",
            stage.number,
            listed(&all)
        )));
    }
    Ok(if flags.part.is_empty() { all } else { flags.part.clone() })
}

/// Reads the first seed from stdin. Nodes may see the arguments of this process, but not its input.
fn read_seed() -> Result<u64, Error> {
    let text = std::io::read_to_string(std::io::stdin()).unwrap_or_default();
    text.trim().parse().map_err(|_| Error::Usage("--sandboxed needs a seed on stdin".to_owned()))
}
