//! Measures which branches of the store the scenario `random` never enters.
//!
//! A soak says nothing about code that it does not run, and recovery code runs rarely. So each
//! branch in the files of `sim/recovery.toml` must be entered, unless that file says why it is not.
//! A branch is a run of lines that LLVM's source-based coverage has counted zero times.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

use crate::steps::{build, captured, simulated, timed};

/// The file that lists the recovery code.
const RECOVERY: &str = "sim/recovery.toml";

/// For each file of recovery code: a text in each branch that need not be entered, and the reason.
type Exemptions = BTreeMap<String, BTreeMap<String, String>>;

/// Lines that were never run.
#[derive(Debug, PartialEq, Eq)]
struct Branch {
    file: String,
    /// Number of the first line, from 1.
    line: usize,
    /// The line before them, which usually has their condition, and the lines themselves.
    text: String,
}

impl fmt::Display for Branch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let first = self.text.lines().nth(1).unwrap_or_default().trim();
        write!(f, "{}:{}: {first}", self.file, self.line)
    }
}

/// Runs the seeds from 1 to `seeds`, and lists all branches that none has entered in a file.
///
/// # Errors
/// If a run fails, or a branch of recovery is among them.
pub(crate) fn run(root: &Path, seeds: u64) -> anyhow::Result<()> {
    let exemptions = exemptions(root)?;
    let mut merge = Command::new(llvm_tool("llvm-profdata")?);
    let mut export = Command::new(llvm_tool("llvm-cov")?);

    let mut instrumented = simulated(root, "build", &["-p", "sim"]);
    instrumented.env("RUSTC_WORKSPACE_WRAPPER", root.join("xtask/instrument.sh"));
    let built = timed("build", || build(instrumented))?.pop().context("cargo has built no sim")?;

    // The next `cargo sim` replaces the program in its place.
    let dir = root.join("target/coverage");
    let program = dir.join("sim");
    fs::create_dir_all(&dir)?;
    fs::copy(built.path, &program)?;
    let (profiles, have_passed) = timed("random", || run_seeds(&program, seeds))?;

    let merged = dir.join("sim.profdata");
    captured(merge.args(["merge", "--output"]).arg(&merged).args(profiles))?;
    export.args(["export", "--format=lcov", "--instr-profile"]).args([merged, program]);
    let lcov = captured(export.args([root.join("kv/core/src"), root.join("kv/src")]))?;

    let branches = unreached(root, &lcov)?;
    let list = dir.join("unreached.txt");
    fs::write(&list, lines(&branches))?;
    println!("{} branches were never entered: {}", branches.len(), list.display());

    for file in exemptions.keys() {
        ensure!(lcov.contains(&format!("/{file}\n")), "{file} was not measured");
    }
    let missed = lines(branches.iter().filter(|branch| is_required(branch, &exemptions)));
    ensure!(
        missed.is_empty(),
        "no run has entered these branches of recovery:\n{missed}widen `random` \
         (sim/src/system/random/themes/setbacks.rs), or give the reason in {RECOVERY}"
    );
    ensure!(have_passed, "a run has failed; see above");
    Ok(())
}

fn exemptions(root: &Path) -> anyhow::Result<Exemptions> {
    toml::from_str(&fs::read_to_string(root.join(RECOVERY))?).context(RECOVERY)
}

fn is_required(branch: &Branch, exemptions: &Exemptions) -> bool {
    let exempt = exemptions.get(&branch.file);
    exempt.is_some_and(|exempt| !exempt.keys().any(|text| branch.text.contains(text)))
}

fn lines<'a>(branches: impl IntoIterator<Item = &'a Branch>) -> String {
    branches.into_iter().map(|branch| branch.to_string() + "\n").collect()
}

/// Runs the seeds in one process for each core, since threads would race for the counters. Returns
/// their profiles, and whether all runs have passed.
fn run_seeds(program: &Path, seeds: u64) -> anyhow::Result<(Vec<PathBuf>, bool)> {
    let share = seeds.div_ceil(std::thread::available_parallelism()?.get() as u64);
    let mut profiles = Vec::new();
    let mut running = Vec::new();
    for first in (1..=seeds).step_by(share as usize) {
        let profile = program.with_file_name(format!("{first}.profraw"));
        let mut command = Command::new(program);
        command.args(["run", "random", "--fencing", "epoch", "--jobs", "1"]);
        command.arg(format!("--seed={first}"));
        command.arg(format!("--runs={}", share.min(seeds - first + 1)));
        command.arg(format!("--out=runs/coverage-{first}"));
        running.push(command.env("LLVM_PROFILE_FILE", &profile).spawn()?);
        profiles.push(profile);
    }

    let mut have_passed = true;
    for mut process in running {
        have_passed &= process.wait()?.success();
    }
    Ok((profiles, have_passed))
}

/// Finds the branches in a report of the format LCOV.
fn unreached(root: &Path, lcov: &str) -> anyhow::Result<Vec<Branch>> {
    let mut branches = Vec::new();
    for record in lcov.split("SF:").skip(1) {
        let path = Path::new(record.lines().next().unwrap_or_default());
        let file = path.strip_prefix(root)?.display().to_string();
        let source = fs::read_to_string(path)?;
        let source: Vec<&str> = source.lines().collect();

        let counts = record.lines().filter_map(|line| line.strip_prefix("DA:")?.split_once(','));
        let counts: Vec<(usize, &str)> =
            counts.filter_map(|(line, count)| Some((line.parse().ok()?, count))).collect();

        // A bracket alone stands for an absent `else`, or for a `?`.
        let code = |line: usize| source.get(line - 1).copied().unwrap_or_default();
        for lines in counts.split(|(_, count)| *count != "0") {
            let first = lines.iter().find(|(line, _)| code(*line).contains(char::is_alphabetic));
            if let (Some(&(line, _)), Some(&(last, _))) = (first, lines.last()) {
                let text = source[line.saturating_sub(2)..last.min(source.len())].join("\n");
                branches.push(Branch { file: file.clone(), line, text });
            }
        }
    }
    Ok(branches)
}

/// Finds a tool of the compiler's version of LLVM: that of rustup, or one in `PATH`.
fn llvm_tool(name: &str) -> anyhow::Result<PathBuf> {
    let about = captured(Command::new("rustc").arg("-vV"))?;
    let version = about.split_once("LLVM version: ").and_then(|(_, rest)| rest.split('.').next());
    let version = version.context("rustc names no version of LLVM")?;
    let libraries = captured(Command::new("rustc").args(["--print", "target-libdir"]))?;

    let fits = |tool: &PathBuf| {
        let about = captured(Command::new(tool).arg("--version"));
        about.is_ok_and(|about| about.contains(&format!("version {version}.")))
    };
    let tools = [Path::new(libraries.trim()).with_file_name("bin").join(name), name.into()];
    tools.into_iter().find(fits).with_context(|| {
        format!("there is no {name} of LLVM {version}; run `rustup component add llvm-tools`")
    })
}

#[cfg(test)]
mod tests {
    use grader::files::root;

    use super::*;

    #[test]
    fn unreached_branch_of_recovery_is_required_unless_it_is_exempt() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log.rs");
        fs::write(&path, "if torn {\n    cut();\n}\nif lost {\n    repair();\n}\n").unwrap();
        let lcov =
            format!("SF:{}\nDA:1,9\nDA:2,9\nDA:3,0\nDA:4,9\nDA:5,0\nDA:6,9\n", path.display());

        let branches = unreached(dir.path(), &lcov).unwrap();
        assert_eq!(lines(&branches), "log.rs:5: repair();\n");

        let is_required = |text| is_required(&branches[0], &toml::from_str(text).unwrap());
        assert!(is_required("['log.rs']\n'if torn' = 'a reason'"));
        assert!(!is_required("['log.rs']\n'if lost' = 'a reason'"));
        assert!(!is_required("['other.rs']"));
    }

    #[test]
    fn exemptions_name_code_that_exists() {
        for (file, exempt) in exemptions(&root()).unwrap() {
            let source = fs::read_to_string(root().join(&file)).expect(&file);
            for text in exempt.keys() {
                assert!(source.contains(text), "{file} lacks `{text}`; update {RECOVERY}");
            }
        }
    }
}
