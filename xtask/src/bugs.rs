//! The commands for planted bugs: list them, run a program with one, and search for them.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use grader::bugs::{self, Bug};
use grader::planted::{self, Variants};
use grader::programs::{BuildError, Programs, Target};
use grader::simulator::search;

/// Maximum time in which the models find their bugs.
const MODELS_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Prints the name, the rule and the mistake of each bug.
pub(crate) fn list(root: &Path) -> anyhow::Result<()> {
    for (name, bug) in bugs::all(root)? {
        println!("{name:<28} {:<8} {}", bug.rule, bug.title);
    }
    Ok(())
}

/// Runs a program with a bug, and returns its exit code.
pub(crate) fn run_with(
    root: &Path,
    name: &str,
    target: Target<'_>,
    arguments: &[String],
) -> anyhow::Result<ExitCode> {
    if !bugs::all(root)?.contains_key(name) {
        bail!("there is no bug `{name}`; `cargo xtask bug` lists them");
    }
    let (programs, stale) = plant_all(root)?;
    if let Some(why) = stale.get(name) {
        bail!("the patch of `{name}` no longer applies: {why}; repair it in {}", bugs::BUGS);
    }

    let mut program = Command::new(programs.build(target)?);
    let status =
        program.args(arguments).env("BUG", name).status().context("cannot start the program")?;
    Ok(status.code().map_or(ExitCode::FAILURE, |code| ExitCode::from(code as u8)))
}

/// The patch of each bug.
fn variants(root: &Path) -> anyhow::Result<Variants> {
    Ok(bugs::all(root)?.into_iter().map(|(name, bug)| (name, bug.place)).collect())
}

/// Checks that the patches of all bugs and labs still apply, without compiling them.
pub(crate) fn check_patches(root: &Path) -> anyhow::Result<()> {
    let stale = planted::remove_stale(root, &mut variants(root)?);
    ensure!(stale.is_empty(), "repair these patches in {}: {stale:#?}", bugs::BUGS);
    grader::lab::plant(root).map(drop)
}

/// Checks that each bug with `ci = true` fails its scenario within its budget of seeds.
///
/// # Errors
/// Names the bugs that are not found.
pub(crate) fn check(root: &Path, programs: &Programs) -> anyhow::Result<()> {
    let mut missed = Vec::new();
    for (name, bug) in bugs::all(root)? {
        let Some((scenario, seeds)) = bug.budget().filter(|_| bug.ci) else { continue };
        if search(&programs.with_variant(&name), &[scenario], seeds)?.is_none() {
            missed.push(format!("`{name}` passes {seeds} seeds of {scenario}"));
        }
    }

    ensure!(missed.is_empty(), "planted bugs are not found:\n  {}", missed.join("\n  "));
    Ok(())
}

/// Builds a copy with all bugs whose patches apply. Also returns the reason for each other bug.
fn plant_all(root: &Path) -> anyhow::Result<(Programs, BTreeMap<String, String>)> {
    let mut variants = variants(root)?;
    let mut stale = planted::remove_stale(root, &mut variants);

    // A patch may apply and yet not compile. Each round removes those that the compiler rejects.
    loop {
        let copy = planted::plant(root, "bugs", &variants)?;
        let programs = Programs::planted(root, &copy);
        let Err(error) = programs.build(Target::SIMULATOR) else { return Ok((programs, stale)) };

        let mut broken = BTreeMap::new();
        for (file, byte) in error.downcast_ref().map(BuildError::places).unwrap_or_default() {
            if let Ok(source) = fs::read_to_string(copy.join(file))
                && let Some(name) = planted::variant_at(&variants, &source, byte)
            {
                broken.insert(name.clone(), format!("{file}: its replacement does not compile"));
            }
        }
        if broken.is_empty() {
            return Err(error);
        }

        // If the product itself does not compile, no bug is to blame.
        Programs::simulated(root).cargo(&["check"], &["sim", "model"])?;
        variants.retain(|name, _| !broken.contains_key(name));
        stale.extend(broken);
    }
}

/// Searches for the named bugs, or for all, and prints a table. A bug that its scenario does not
/// find is searched with `seeds` seeds of the whole suite. With no seeds, the searches of the
/// models are left out, too.
///
/// # Errors
/// Names the bugs that have a scenario and are not found. A patch that no longer applies is only
/// reported.
pub(crate) fn score(root: &Path, names: &[String], seeds: u64) -> anyhow::Result<()> {
    let mut bugs = bugs::all(root)?;
    for name in names {
        ensure!(bugs.contains_key(name), "there is no bug `{name}`; `cargo xtask bug` lists them");
    }
    bugs.retain(|name, _| names.is_empty() || names.contains(name));

    let (programs, mut stale) = plant_all(root)?;
    stale.retain(|name, _| bugs.remove(name).is_some());

    // A failure shows a bug only if the same run passes without it.
    let suite = suite(&programs)?;
    if let Some(finding) = search(&programs, &suite, seeds)? {
        bail!("a run fails without any planted bug: {finding}");
    }

    println!("| bug | mistake | result |\n|---|---|---|");
    bugs.retain(|_, bug| bug.is_in_store());
    let mut found = Vec::new();
    let mut lost = Vec::new();
    for (name, bug) in &bugs {
        let result = if let Some(finding) = find(&programs.with_variant(name), bug, &suite, seeds)?
        {
            found.push(bug);
            finding
        } else {
            if bug.budget().is_some() {
                lost.push(name.as_str());
            }
            format!("missed: {}", bug.missed.as_deref().unwrap_or("its file gives no reason"))
        };
        println!("| `{name}` | {} | {result} |", bug.title);
    }

    for (name, why) in &stale {
        println!("| `{name}` | | the patch no longer applies: {} |", why.replace('\n', " "));
    }
    println!(
        "\nFound: {} of {} bugs that were written blind, {} of {} in all. \
         Patches that no longer apply: {}.",
        found.iter().filter(|bug| bug.blind).count(),
        bugs.values().filter(|bug| bug.blind).count(),
        found.len(),
        bugs.len(),
        stale.len()
    );

    if names.is_empty() && seeds > 0 {
        score_models(&programs)?;
    }
    ensure!(lost.is_empty(), "these bugs are no longer found: {}", lost.join(", "));
    Ok(())
}

/// Searches for the bugs of the models, and prints the rows that their tests write.
fn score_models(programs: &Programs) -> anyhow::Result<()> {
    let arguments = ["--show-output", "--include-ignored", "found::every"];
    let models = programs.run(Target::MODEL_BUGS, &arguments, &[], MODELS_TIMEOUT)?;

    println!("\n| bug | rule | result |\n|---|---|---|");
    for line in models.text.lines() {
        if let Some(start) = line.find("| `") {
            println!("{}", &line[start..]);
        }
    }

    ensure!(models.code == Some(0), "a model no longer finds a bug:\n{}", models.text);
    Ok(())
}

/// Searches for a bug in its scenario, then in the suite. Describes the run that finds it.
fn find(
    programs: &Programs,
    bug: &Bug,
    suite: &[String],
    seeds: u64,
) -> anyhow::Result<Option<String>> {
    if let Some((scenario, budget)) = bug.budget()
        && let Some(finding) = search(programs, &[scenario], budget)?
    {
        return Ok(Some(finding));
    }

    let advice = "found by the suite: give the bug this `scenario`, and more `seeds`";
    Ok(search(programs, suite, seeds)?.map(|finding| format!("{finding} ({advice})")))
}

/// The names of the scenarios of the suite.
fn suite(programs: &Programs) -> anyhow::Result<Vec<String>> {
    let arguments = ["explain", "scenarios"];
    let listed = programs.run(Target::SIMULATOR, &arguments, &[], Duration::from_secs(60))?;
    let names = listed.text.lines().filter_map(|line| line.split_whitespace().next());
    Ok(names.map(str::to_owned).collect())
}
