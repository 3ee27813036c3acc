//! The project of the course: a student builds a store in stages, as a node over stdin and stdout.
//!
//! A stage is data. `docs/project/N/` has its chapter, its scenario files, and `stage.toml` with
//! their points. These files and the starters are part of the program. A student gets copies, but
//! the score comes from the originals (`project/score.rs`).

mod score;

use std::path::Path;
use std::process::Command;
use std::{fs, io};

use clap::ValueEnum;
use include_dir::{Dir, include_dir};
use serde::Deserialize;
use testbed::error::Error;
use testbed::spec::system::{NodeCommand, System};

pub(crate) use self::score::{FailedRun, Scorer};

static STAGES: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../docs/project");
static STARTERS: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/starters");

/// The directory of a project that has the copies of the stages.
pub(crate) const STAGES_DIR: &str = "stages";
/// The file that says how a project is built and run.
const MANIFEST: &str = "project.toml";

/// The language of a starter.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Language {
    /// Python 3.8 or later, without packages
    Python,
    /// Rust, with serde_json
    Rust,
    /// Any other: only the chapters, and a project.toml to fill in
    Other,
}

/// Writes a starter and the stages into a directory that is new or has only hidden files.
///
/// # Errors
/// If it has other files, or cannot be written.
pub(crate) fn start(dir: &Path, language: Language) -> Result<(), Error> {
    let mut entries = fs::read_dir(dir).into_iter().flatten().flatten();
    if entries.any(|entry| !entry.file_name().as_encoded_bytes().starts_with(b".")) {
        return Err(Error::Usage(format!("{} is not empty; name a new directory", dir.display())));
    }

    let name = language.to_possible_value().expect("no language is hidden");
    let starter = STARTERS.get_dir(name.get_name()).expect("each language has a starter");
    let write = || {
        extract(&STAGES, &dir.join(STAGES_DIR))?;
        extract(starter, dir)?;
        let ignore = dir.join(".gitignore");
        if ignore.exists() { Ok(()) } else { fs::write(ignore, "runs/\ntarget/\n__pycache__/\n") }
    };
    write().map_err(|error| Error::Usage(format!("cannot write {}: {error}", dir.display())))
}

/// Writes the content of an embedded directory, without the path to it.
fn extract(from: &Dir<'_>, to: &Path) -> io::Result<()> {
    let target = |path: &Path| to.join(path.file_name().unwrap_or_default());
    fs::create_dir_all(to)?;

    for file in from.files() {
        fs::write(target(file.path()), file.contents())?;
    }
    for dir in from.dirs() {
        extract(dir, &target(dir.path()))?;
    }
    Ok(())
}

/// `project.toml`. In both commands, `{stage}` stands for the number of the stage.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Manifest {
    /// The command that builds the node, if it needs one.
    #[serde(default)]
    build: Vec<String>,
    /// The command that is the node.
    run: Vec<String>,
}

impl Manifest {
    /// Reads the file in the working directory.
    pub(crate) fn read(stage: &Stage) -> Result<Self, Error> {
        let text = fs::read_to_string(MANIFEST).map_err(|error| {
            Error::Usage(format!(
                "cannot read {MANIFEST}: {error}; run this in the directory of your project, or \
                 create one with `splitbrain project start`"
            ))
        })?;

        toml::from_str(&text.replace("{stage}", &stage.number.to_string()))
            .map_err(|error| Error::Usage(format!("{MANIFEST}: {}", error.to_string().trim_end())))
    }

    /// Runs the build command. Its output goes to stderr.
    pub(crate) fn build(&self) -> Result<(), Error> {
        let Some((program, arguments)) = self.build.split_first() else { return Ok(()) };
        let why = match Command::new(program).args(arguments).stdout(io::stderr()).status() {
            Ok(status) if status.success() => return Ok(()),
            Ok(status) => format!("failed ({status}); see its output above"),
            Err(error) => format!("cannot start: {error}; correct `build` in {MANIFEST}"),
        };
        Err(Error::Usage(format!("the build command `{}` {why}", self.build.join(" "))))
    }

    /// The system whose nodes are the built program. Its runs are kept in `runs`.
    pub(crate) fn system(&self, is_sandboxed: bool) -> Result<System, Error> {
        let Some((name, arguments)) = self.run.split_first() else {
            return Err(Error::Usage(format!(
                "`run` in {MANIFEST} is empty; name your program, such as \
                 run = [\"node\", \"store.js\"]"
            )));
        };

        let program = NodeCommand {
            path: NodeCommand::locate(name)?,
            arguments: arguments.to_vec(),
            environment: Vec::new(),
            is_sandboxed,
        };
        let mut system = System::of_node_command(name, program);
        system.set("hermetic", "true")?;
        Ok(system)
    }
}

/// `stage.toml`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Stage {
    #[serde(skip)]
    pub(crate) number: u8,
    pub(crate) title: String,
    /// The parts of the score. They have 100 points together.
    #[serde(rename = "part")]
    pub(crate) parts: Vec<Part>,
}

/// A scenario, `NAME.toml`. It gives all its points or none.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Part {
    pub(crate) name: String,
    points: u32,
    /// Number of its runs. All must be as expected.
    seeds: u64,
    /// Whether the later parts count only if it passes. A store without replicas would pass most.
    #[serde(default)]
    required: bool,
    /// Whether the student writes the scenario. It must break the node with partitions alone, in
    /// one of its runs.
    #[serde(default)]
    breaks: bool,
}

impl Stage {
    /// The stage of a number.
    pub(crate) fn find(number: u8) -> Result<Self, Error> {
        let text = |number| Self::file(number, "stage");
        let Some(text) = text(number) else {
            let count = (1..).map_while(text).count();
            return Err(Error::Usage(format!(
                "there is no stage {number}; the stages are 1 to {count}"
            )));
        };
        Ok(Self { number, ..toml::from_str(text).expect("the file is valid") })
    }

    fn file(number: u8, name: &str) -> Option<&'static str> {
        STAGES.get_file(format!("{number}/{name}.toml"))?.contents_utf8()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_stage_has_a_chapter_and_100_points_and_scores_all_its_scenarios() {
        for (stage, dir) in (1..).map_while(|number| Stage::find(number).ok()).zip(STAGES.dirs()) {
            assert_eq!(stage.parts.iter().map(|part| part.points).sum::<u32>(), 100);

            let chapter = dir.get_file(dir.path().join("README.md")).unwrap();
            for part in &stage.parts {
                let row = format!("| `{}` | {} |", part.name, part.points);
                assert!(chapter.contents_utf8().unwrap().contains(&row));
                assert!(part.breaks || Stage::file(stage.number, &part.name).is_some());
            }

            // The two other files are the chapter and `stage.toml`.
            let scenarios = stage.parts.iter().filter(|part| !part.breaks).count();
            assert_eq!(dir.files().count(), 2 + scenarios);
        }
    }
}
