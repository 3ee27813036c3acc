//! The project of the course: a student builds a store in stages, as a node over stdin and stdout.
//!
//! A stage is data. `course/project/N/` has its chapter, its scenario files, and `stage.toml` with
//! its milestones, points and hints. These files and the starters are part of the program. A
//! student gets copies (`project/pages.rs`), but the score comes from the originals
//! (`project/score.rs`). From stage 3 on, the last parts draw their faults (`project/search.rs`).
//! The first failure is shrunk, and gets a page (`project/finding.rs`).

mod allowance;
mod finding;
mod pages;
mod score;
mod search;
mod text;

use std::path::Path;
use std::process::Command;
use std::{fs, io};

use checker::text::quoted;
use clap::ValueEnum;
use include_dir::{Dir, include_dir};
use serde::Deserialize;
use testbed::error::Error;
use testbed::spec::system::{NodeCommand, System};

pub(crate) use self::allowance::Allowance;
pub(crate) use self::finding::Reporter;
pub(crate) use self::score::{Scorer, Unscored};
pub(crate) use self::text::{Table, next_step};

static STAGES: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/project");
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
    /// Go 1.19 or later, with only its standard library
    Go,
    /// Rust, with serde_json
    Rust,
    /// Any other: only the chapters, and a project.toml to fill in
    Other,
}

impl Language {
    /// The content of `.gitignore`: the runs, and what a build leaves behind.
    fn ignored(self) -> &'static str {
        match self {
            Self::Python => "runs/\n__pycache__/\n",
            Self::Go => "runs/\n/store\n",
            Self::Rust => "runs/\ntarget/\n",
            Self::Other => "runs/\n",
        }
    }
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
    let starter = Path::new(name.get_name());
    let manifest = STARTERS.get_file(starter.join(MANIFEST)).expect("each language has a starter");
    let manifest: Manifest = toml::from_slice(manifest.contents()).expect("the file is valid");

    let mut files = pages::files(&manifest.node_flags());
    for file in pages::files_below(&STARTERS) {
        if let Ok(path) = file.path().strip_prefix(starter) {
            // Cargo would leave a directory with a `Cargo.toml` out of this crate's package.
            let path = if path == "Cargo.toml.in" { Path::new("Cargo.toml") } else { path };
            files.push(pages::File { path: path.to_owned(), content: file.contents().to_vec() });
        }
    }
    if !dir.join(".gitignore").exists() {
        files.push(pages::File { path: ".gitignore".into(), content: language.ignored().into() });
    }

    let write = |file: &pages::File| {
        let path = dir.join(&file.path);
        fs::create_dir_all(path.parent().unwrap_or(dir))?;
        fs::write(path, &file.content)
    };
    files
        .iter()
        .try_for_each(write)
        .map_err(|error| Error::Usage(format!("cannot write {}: {error}", dir.display())))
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
        let text = user_files::read_text(MANIFEST).map_err(|error| {
            Error::Usage(format!(
                "cannot read {MANIFEST}: {error}; run this in the directory of your project, or \
                 create one with `splitbrain project start`"
            ))
        })?;

        toml::from_str(&text.replace("{stage}", &stage.number.to_string()))
            .map_err(|error| Error::Usage(format!("{MANIFEST}: {}", error.to_string().trim_end())))
    }

    /// The flags that name the node in a command such as `splitbrain run`.
    fn node_flags(&self) -> String {
        let words: Vec<String> = self.run.iter().map(|word| quoted(word)).collect();
        match &words[..] {
            [] => "--bin PROGRAM".to_owned(),
            [program] => format!("--bin {program}"),
            [program, arguments @ ..] => format!("--bin {program} -- {}", arguments.join(" ")),
        }
    }

    /// Whether a change of the code takes effect only after a build.
    pub(crate) fn needs_build(&self) -> bool {
        !self.build.is_empty()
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
        system.set("budget", "true")?;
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
    /// The steps in which a student builds it. Their parts have 100 points together.
    #[serde(rename = "milestone")]
    pub(crate) milestones: Vec<Milestone>,
}

/// A step of a stage that can be built and scored before the later ones.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Milestone {
    /// Its position in the stage, from 1.
    #[serde(skip)]
    pub(crate) number: usize,
    pub(crate) name: String,
    /// What to build, in one sentence.
    goal: String,
    #[serde(rename = "part")]
    pub(crate) parts: Vec<Part>,
}

/// A scenario, `NAME.toml`. It gives all its points or none.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Part {
    pub(crate) name: String,
    /// The earlier stage whose scenario it repeats, if any.
    from_stage: Option<u8>,
    points: u32,
    /// Number of its runs. All must succeed.
    seeds: usize,
    /// Whether the later parts count only if it passes. A store without replicas would pass most.
    #[serde(default)]
    required: bool,
    /// Whether the student writes the scenario. It must break the node with partitions alone, in
    /// one of its runs.
    #[serde(default)]
    breaks: bool,
    /// Whether its search keeps to the assumptions of stage 3.
    #[serde(default)]
    one_death_at_a_time: bool,
    /// The mistake that it aims at, as the end of "This part looks for", and then the rule. Another
    /// mistake may fail the part, too, so this must not say what has happened.
    looks_for: String,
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
        Ok(Self::parse(number, text))
    }

    fn parse(number: u8, text: &str) -> Self {
        let mut stage = Self { number, ..toml::from_str(text).expect("the file is valid") };
        for (number, milestone) in (1..).zip(&mut stage.milestones) {
            milestone.number = number;
        }
        stage
    }

    /// The parts of all milestones.
    pub(crate) fn parts(&self) -> impl Iterator<Item = &Part> {
        self.milestones.iter().flat_map(|milestone| &milestone.parts)
    }

    /// The path of its chapter in a project.
    fn chapter(&self) -> String {
        format!("{STAGES_DIR}/{}/README.md", self.number)
    }

    fn file(number: u8, name: &str) -> Option<&'static str> {
        STAGES.get_file(format!("{number}/{name}.toml"))?.contents_utf8()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_stage_has_a_chapter_and_100_points_and_scores_all_its_scenarios() {
        for stage in (1..).map_while(|number| Stage::find(number).ok()) {
            let number = stage.number;
            assert_eq!(stage.parts().map(|part| part.points).sum::<u32>(), 100, "stage {number}");
            assert!(stage.milestones.iter().all(|milestone| !milestone.parts.is_empty()));

            let dir = STAGES.get_dir(number.to_string()).unwrap();
            let chapter = dir.get_file(dir.path().join("README.md")).unwrap();
            for part in stage.parts() {
                let row = format!("| `{}` | {} |", part.name, part.points);
                assert!(chapter.contents_utf8().unwrap().contains(&row), "stage {number}: {row}");
                let home = part.from_stage.unwrap_or(number);
                assert!(part.breaks || Stage::file(home, &part.name).is_some(), "{row}");
            }

            // Other files, such as diagrams, belong to the chapter.
            let files: BTreeSet<&str> = dir
                .files()
                .filter_map(|file| file.path().file_name()?.to_str()?.strip_suffix(".toml"))
                .filter(|name| *name != "stage")
                .collect();
            let has_own_file = |part: &&Part| !part.breaks && part.from_stage.is_none();
            let mut scored: Vec<&str> =
                stage.parts().filter(has_own_file).map(|part| &*part.name).collect();
            scored.sort_unstable();
            assert_eq!(Vec::from_iter(files), scored, "stage {number}");
        }
    }
}
