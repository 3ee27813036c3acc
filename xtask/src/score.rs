//! Searches for the planted bugs with the simulator.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::Value;

use crate::bugs::{self, Bug};
use crate::planted::{self, Variants};
use crate::programs::{CompileErrors, Programs};
use crate::simulator::search;

/// Maximum time in which the models find their bugs.
const MODELS_TIMEOUT: Duration = Duration::from_secs(30 * 60);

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
pub(crate) fn plant_all(root: &Path) -> anyhow::Result<(Programs, BTreeMap<String, String>)> {
    let bugs = bugs::all(root)?.into_iter();
    let mut variants: Variants = bugs.map(|(name, bug)| (name, bug.place)).collect();
    let mut stale = planted::remove_stale(root, &mut variants);
    loop {
        let copy = planted::plant(root, "bugs", &variants)?;
        let programs = Programs::planted(root, &copy);
        let Err(error) = programs.build("sim", "bin") else { return Ok((programs, stale)) };
        let places = error.downcast_ref().into_iter().flat_map(CompileErrors::places);
        let broken = places.filter_map(|(file, byte)| {
            let name =
                planted::variant_at(&variants, &fs::read_to_string(copy.join(file)).ok()?, byte)?;
            Some((name.clone(), format!("{file}: its replacement does not compile")))
        });
        let broken: BTreeMap<String, String> = broken.collect();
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
/// find is searched with `seeds` seeds of the whole suite.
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
    let suite = suite(&programs)?;
    if let Some(finding) = search(&programs, &suite, seeds)? {
        anyhow::bail!("a run fails without any planted bug: {finding}");
    }
    println!("| bug | mistake | result |\n|---|---|---|");
    let mut results = Vec::new();
    for (name, bug) in bugs.iter().filter(|(_, bug)| bug.is_in_store()) {
        let (is_found, text) = find(&programs.with_variant(name), bug, &suite, seeds)?;
        println!("| `{name}` | {} | {text} |", bug.title);
        results.push((name, bug, is_found));
    }
    for (name, why) in &stale {
        println!("| `{name}` | | the patch no longer applies: {} |", why.replace('\n', " "));
    }
    let count = |is_counted: fn(&Bug) -> bool| {
        let counted = results.iter().filter(|(_, bug, _)| is_counted(bug));
        format!("{} of {}", counted.clone().filter(|(.., found)| *found).count(), counted.count())
    };
    println!(
        "\nFound: {} bugs that were written blind, {} in all. Patches that no longer apply: {}.",
        count(|bug| bug.blind),
        count(|_| true),
        stale.len()
    );
    if names.is_empty() {
        let models = programs.run(
            ("model", "planted"),
            &["--show-output", "found::every"],
            &[],
            MODELS_TIMEOUT,
        )?;
        let rows = models.text.lines().filter_map(|line| line.find("| `").map(|at| &line[at..]));
        println!(
            "\n| bug | rule | result |\n|---|---|---|\n{}",
            rows.collect::<Vec<_>>().join("\n")
        );
        ensure!(models.code == Some(0), "a model no longer finds a bug:\n{}", models.text);
    }
    let lost = results.iter().filter(|(_, bug, found)| bug.budget().is_some() && !found);
    let lost: Vec<&str> = lost.map(|(name, ..)| name.as_str()).collect();
    ensure!(lost.is_empty(), "these bugs are no longer found: {}", lost.join(", "));
    Ok(())
}

/// Searches for a bug in its scenario, then in the suite. Returns whether it is found, and how.
fn find(
    programs: &Programs,
    bug: &Bug,
    suite: &[String],
    seeds: u64,
) -> anyhow::Result<(bool, String)> {
    if let Some((scenario, budget)) = bug.budget()
        && let Some(finding) = search(programs, &[scenario], budget)?
    {
        return Ok((true, finding));
    }
    let finding = search(programs, suite, seeds)?;
    let text = match &finding {
        Some(finding) => format!(
            "{finding} (found by the suite: give the bug this `scenario`, and more `seeds`)"
        ),
        None => format!("missed: {}", bug.missed.as_deref().unwrap_or("its file gives no reason")),
    };
    Ok((finding.is_some(), text))
}

/// The names of the scenarios of the suite.
fn suite(programs: &Programs) -> anyhow::Result<Vec<String>> {
    let listed = programs.run(("sim", "bin"), &["list", "--json"], &[], Duration::from_secs(60))?;
    let listed: Vec<Value> = serde_json::from_str(&listed.text).context("cargo sim list --json")?;
    Ok(listed.iter().filter_map(|scenario| Some(scenario["name"].as_str()?.to_owned())).collect())
}
