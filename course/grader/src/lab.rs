//! Definition of a lab: `course/labs/NAME/lab.toml`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use serde::{Deserialize, Serialize};

use crate::bugs;
use crate::cutter::{self, Change};
use crate::files::{Files, entries, name_of, read_toml};
use crate::planted::{self, Variants};

/// Directory with one directory for each lab.
pub(crate) const LABS: &str = "course/labs";
/// Directory with a solution of each stage of the project.
pub(crate) const PROJECT_SOLUTIONS: &str = "course/solutions";

/// A lab: the functions or files that a student writes, and the checks that give points.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Lab {
    #[serde(skip)]
    pub(crate) name: String,
    /// One-line description of the task.
    pub(crate) title: String,
    /// The rule of `docs/store/protocol.md` to show for a failing run, unless the failed test names
    /// another.
    pub(crate) rule: Option<String>,
    /// Directories of test modules that the handout leaves out.
    #[serde(default)]
    pub(crate) hide: Vec<String>,
    /// The functions that a student writes, with their starter bodies.
    #[serde(default)]
    pub(crate) hole: Vec<Change>,
    /// The files that a student writes, with their starter content.
    #[serde(default)]
    pub(crate) file: Files,
    /// Reference solution of a lab that consists of files. For other labs, it is the store's own
    /// code.
    #[serde(default)]
    pub(crate) solution: Files,
    pub(crate) part: Vec<Part>,
    /// Typical wrong solutions, by name.
    #[serde(default)]
    pub(crate) wrong: BTreeMap<String, Attempt>,
}

/// A part of the score.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Part {
    pub(crate) name: String,
    /// Points for passing this part completely.
    pub(crate) points: u32,
    #[serde(flatten)]
    pub(crate) check: Check,
}

/// How the points of a part are earned.
#[derive(Debug, Deserialize, Serialize)]
#[serde(tag = "check", rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) enum Check {
    /// Tests of the repository, weighted equally.
    Tests { package: String, tests: Vec<String> },
    /// A search by `cargo model` that must find no violation. It must be complete, or else have
    /// visited `states_min` unique states when its `--timeout` ends it.
    Model { arguments: String, states_min: Option<u64> },
    /// Random runs of a cluster in memory. The later the first failure, the more points.
    Seeds { count: u64 },
    /// Histories with known verdicts on a guarantee: `checker/testdata/GUARANTEE.VERDICT.*`.
    Histories { guarantee: String },
    /// A scenario file that violates a guarantee under the unfenced protocol, and none under the
    /// fenced one.
    Scenario(ScenarioCheck),
    /// Scenario files that find planted bugs.
    Bugs(BugsCheck),
    /// Traces of planted bugs, which a student explains and writes tests for.
    Stories { file: String, count: usize },
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ScenarioCheck {
    pub(crate) file: String,
    pub(crate) violates: String,
    /// Guarantees that must not be violated, since the scenario is to show only the other one.
    #[serde(default)]
    pub(crate) holds: Vec<String>,
    pub(crate) faults_max: usize,
    pub(crate) operations_max: usize,
    pub(crate) seeds: u64,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BugsCheck {
    pub(crate) directory: String,
    pub(crate) files_max: usize,
    pub(crate) seeds: u64,
    pub(crate) bugs: Vec<String>,
}

/// A wrong solution that students typically write.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Attempt {
    /// The mistake.
    pub(crate) title: String,
    /// Text that the report must contain, because it points to the mistake.
    pub(crate) shows: String,
    /// The mistake as a change of the product.
    #[serde(default)]
    pub(crate) place: Vec<Change>,
    /// The mistake as a change of the solution's files.
    #[serde(default)]
    pub(crate) file: Files,
}

impl Lab {
    /// Reads a lab.
    ///
    /// # Errors
    /// If there is no such lab (the error lists the labs), its file is invalid, or its points do
    /// not add up to 100.
    pub(crate) fn load(root: &Path, name: &str) -> anyhow::Result<Self> {
        let names = names(root)?;
        if !names.iter().any(|known| known == name) {
            bail!("unknown lab `{name}`; the labs are: {}", names.join(", "));
        }

        let path = Path::new(LABS).join(name).join("lab.toml");
        let mut lab: Self =
            read_toml(&root.join(&path)).with_context(|| path.display().to_string())?;
        let points: u32 = lab.part.iter().map(|part| part.points).sum();
        ensure!(points == 100, "{}: the parts add up to {points} points, not 100", path.display());

        name.clone_into(&mut lab.name);
        Ok(lab)
    }

    /// Reads several labs, with the errors of [`Self::load`].
    pub(crate) fn load_all(root: &Path, names: &[String]) -> anyhow::Result<Vec<Self>> {
        names.iter().map(|name| Self::load(root, name)).collect()
    }

    /// Whether its checks run a copy with planted bugs.
    pub(crate) fn needs_bugs(&self) -> bool {
        self.part.iter().any(|part| matches!(part.check, Check::Bugs(_) | Check::Stories { .. }))
    }

    /// Whether its checks run in the simulator.
    pub(crate) fn needs_simulator(&self) -> bool {
        self.part.iter().any(|part| match &part.check {
            Check::Scenario(_) => true,
            Check::Tests { package, .. } => package == "sim",
            _ => false,
        })
    }

    /// The names of the functions that a student writes, by file.
    pub(crate) fn holes(&self) -> BTreeMap<&str, Vec<&str>> {
        let mut holes: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for hole in &self.hole {
            let functions = holes.entry(&hole.file).or_default();
            functions.extend(hole.function.as_deref());
        }
        holes
    }
}

/// The starter code of these labs, by path: the store's files with the starter bodies, and the new
/// files.
pub(crate) fn starters(root: &Path, labs: &[Lab]) -> anyhow::Result<Files> {
    let mut files = BTreeMap::new();
    for lab in labs {
        files.extend(lab.file.clone());
        for hole in &lab.hole {
            let Change { file, function, replace, .. } = hole;
            let function = function.as_deref().context("a hole needs a `function`")?;

            // Several holes may be in one file, also of several labs.
            let source = match files.remove(file) {
                Some(source) => source,
                None => fs::read_to_string(root.join(file)).with_context(|| file.clone())?,
            };
            let source = cutter::replace_body(&source, function, replace);
            files.insert(file.clone(), source.with_context(|| file.clone())?);
        }
    }
    Ok(files)
}

/// The names of all labs.
pub(crate) fn names(root: &Path) -> anyhow::Result<Vec<String>> {
    let directory = root.join(LABS);
    if !directory.is_dir() {
        return Ok(Vec::new());
    }

    let mut paths = entries(&directory)?;
    paths.retain(|path| path.join("lab.toml").is_file());
    Ok(paths.iter().map(|path| name_of(path)).collect())
}

/// Name of the copy for the tests and the labs.
const COPY: &str = "tests";

/// Copies the repository for the tests and the labs.
///
/// # Errors
/// Names the bug or the solution whose patch no longer applies.
pub fn plant(root: &Path) -> anyhow::Result<PathBuf> {
    planted::plant(root, COPY, &variants(root)?)
}

/// Like [`plant`], in a student's clone. Skips the bugs whose patches no longer apply there.
pub(crate) fn plant_where_possible(root: &Path) -> anyhow::Result<PathBuf> {
    let mut variants = variants(root)?;
    planted::remove_stale(root, &mut variants);
    planted::plant(root, COPY, &variants)
}

/// The bugs with `ci = true`, those that the labs need, and the starters and wrong solutions by the
/// names `LAB/starter` and `LAB/SOLUTION`.
fn variants(root: &Path) -> anyhow::Result<Variants> {
    let mut variants = Variants::new();
    let mut needed = Vec::new();
    for name in names(root)? {
        let lab = Lab::load(root, &name)?;
        variants.insert(format!("{name}/starter"), lab.hole);
        for (attempt, wrong) in lab.wrong {
            variants.insert(format!("{name}/{attempt}"), wrong.place);
        }

        for part in lab.part {
            match part.check {
                Check::Bugs(check) => needed.extend(check.bugs),
                Check::Stories { .. } => needed.extend(bugs::of_model(root)?),
                _ => {}
            }
        }
    }

    // A solution that consists of files changes nothing in the store.
    variants.retain(|_, places| !places.is_empty());

    let bugs = bugs::all(root)?.into_iter().filter(|(name, bug)| bug.ci || needed.contains(name));
    variants.extend(bugs.map(|(name, bug)| (name, bug.place)));
    Ok(variants)
}
