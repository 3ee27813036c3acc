//! The files that every machine of a run begins with, in virtual time and on `local`.
//!
//! What differs from user to user moves to a fixed path, and its real path becomes a link to that:
//!
//! ```text
//! /splitbrain/work/project   the repository around the working directory, or else that directory
//! /splitbrain/home           the home directory
//! /splitbrain/built          what `go test` or `cargo test` has built
//! /splitbrain/host/tmp/X     an entry of /tmp that the system names
//! ```

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{env, fs};

use nix::unistd::geteuid;
use root::{Entry, Root, TEMPORARY, USER_ID, USER_NAME, is_temporary};
use testbed::paths::{Cache, real_path};
use testbed::run::subject::Subject;
use testbed::spec::scenario::Scenario;

use super::named::Named;
use super::outputs;
use crate::error::{Error, unusable};

pub(crate) const PROJECT: &str = "/splitbrain/work/project";
pub(crate) const BIN: &str = "/splitbrain/bin";
const BUILT: &str = "/splitbrain/built";
const HOME: &str = "/splitbrain/home";
pub(crate) const OF_TEMPORARY: &str = "/splitbrain/host";

/// Number of the directories between [`PROJECT`] and the root.
const LEVELS_ABOVE: usize = 2;

/// The variables that describe the user of a machine.
pub(crate) const USER_VARIABLES: [(&str, &str); 3] =
    [("HOME", HOME), ("LOGNAME", USER_NAME), ("USER", USER_NAME)];

/// The root of the machines of a scenario, without the directories of the run.
pub(crate) fn root_of(scenario: &Scenario, named: &Named, sandbox: &Path) -> Result<Root, Error> {
    let here = env::current_dir().map_err(unusable(".".as_ref()))?;
    let project = project_of(&here, named);
    let home = home();

    let mut root = Root::of_host();
    root.ignores_permissions = geteuid().is_root() && has_files_of_others(project);
    root.put(HOME, Entry::Directory);

    let mut moves = Vec::new();
    for entry in temporary_inputs(scenario, named) {
        if entry != project && Some(&entry) != home.as_ref() {
            let seen = Path::new(OF_TEMPORARY).iter().chain(entry.iter().skip(1)).collect();
            moves.push((entry, seen));
        }
    }
    moves.extend(home.map(|home| (home, PathBuf::from(HOME))));
    moves.extend(project.parent().map(|_| (project.to_owned(), PROJECT.into())));
    let built = scenario.command().and_then(|command| command.built.as_ref()?.parent());
    moves.extend(built.map(|dir| (dir.to_owned(), BUILT.into())));
    moves.sort_by_key(|(real, _)| real.iter().count());
    for (real, seen) in &moves {
        root.move_to(real, seen);
    }

    for dir in hidden(scenario, sandbox) {
        root.hide(&dir);
    }

    outputs::prepare(&scenario.sut.outputs, &mut root);
    link_neighbours(&mut root, project);
    describe_machine(&mut root);
    if let Some(templates) =
        scenario.templates().filter(|templates| !templates.dir.starts_with(&templates.seen_at))
    {
        root.put(&templates.seen_at, Entry::Link(root.seen_path(&templates.dir)));
    }
    Ok(root)
}

/// The directories that no machine sees. Saved runs and caches change from run to run, and the
/// sandbox has the data of all machines.
pub(crate) fn hidden(scenario: &Scenario, sandbox: &Path) -> Vec<PathBuf> {
    let files = Subject::files(scenario).into_iter().chain(scenario.system().dir.clone());
    let needed =
        Vec::from_iter(files.flat_map(fs::canonicalize).chain(home()).chain(env::current_dir()));

    let caches = [Cache::Setup, Cache::Findings, Cache::Survey, Cache::Images];
    let caches = caches.into_iter().filter_map(Cache::dir);
    let ours = scenario.sut.hidden.iter().cloned().chain(caches).chain([sandbox.to_owned()]);
    let is_needed = |dir: &PathBuf| needed.iter().any(|path| path.starts_with(dir));
    ours.map(|dir| real_path(&dir)).filter(|dir| !is_needed(dir)).collect()
}

/// The entries of the host's temporary directories that machines see. None is within another.
fn temporary_inputs(scenario: &Scenario, named: &Named) -> Vec<PathBuf> {
    if scenario.system().node_command().is_some_and(|node| node.is_sandboxed) {
        return Vec::new();
    }

    let mut entries = Vec::from_iter(named.temporary_entries());
    entries.dedup_by(|inner, outer| inner.starts_with(outer));
    entries.retain(|entry| {
        scenario.sut.outputs.iter().all(|output| real_path(output.as_ref()) != *entry)
    });
    entries
}

/// The directory that moves to [`PROJECT`]. It is high enough for each `../..` that is named.
fn project_of<'a>(here: &'a Path, named: &Named) -> &'a Path {
    let mut own = here.ancestors().take_while(|dir| !is_common(dir));
    let repository = own.find(|dir| dir.join(".git").exists()).unwrap_or(here);

    let reached = named.reached_upwards().filter(|dir| here.starts_with(dir));
    let depth_max = reached.map(|dir| dir.iter().count() + LEVELS_ABOVE).min();
    let is_high_enough = |dir: &&Path| depth_max.is_none_or(|depth| dir.iter().count() <= depth);
    repository.ancestors().find(is_high_enough).unwrap_or(repository)
}

/// The home directory, if it is one. That of a system's account may be `/` or `/usr/sbin`.
fn home() -> Option<PathBuf> {
    let home = fs::canonicalize(env::var_os("HOME")?).ok()?;
    let is_writable = rustix::fs::access(&home, rustix::fs::Access::WRITE_OK).is_ok();
    (home.is_dir() && is_writable && !is_common(&home)).then_some(home)
}

/// Whether a directory belongs to all users.
fn is_common(dir: &Path) -> bool {
    dir.parent().is_none() || TEMPORARY.iter().any(|temporary| dir == *temporary)
}

/// Whether root works in the checkout of another user, as it does under `sudo` and in containers.
fn has_files_of_others(project: &Path) -> bool {
    let entries = fs::read_dir(project).into_iter().flatten().flatten();
    entries
        .map(|entry| entry.metadata())
        .chain([project.metadata()])
        .flatten()
        .any(|file| file.uid() != 0)
}

/// Lets `../x` and `../../x` lead from the project to where they do on the host.
fn link_neighbours(root: &mut Root, project: &Path) {
    let levels = project.ancestors().zip(Path::new(PROJECT).ancestors());
    for (real, seen) in levels.skip(1).take(LEVELS_ABOVE) {
        for neighbour in fs::read_dir(real).into_iter().flatten().flatten() {
            let link = seen.join(neighbour.file_name());
            let target = neighbour.path();

            // The backends add these later.
            let is_taken = root.has(&link) || link == *root::RUN || link == *BIN;
            if !is_taken && (!is_temporary(real) || root.host_path(&target).is_some()) {
                root.put(link, Entry::Link(target));
            }
        }
    }
}

/// Replaces the files that tell one host from another.
fn describe_machine(root: &mut Root) {
    let users = format!(
        "root:x:0:0::/root:/bin/sh\n{USER_NAME}:x:{USER_ID}:{USER_ID}::{HOME}:/bin/sh\n\
         nobody:x:65534:65534::/nonexistent:/bin/false\n"
    );
    let groups =
        format!("root:x:0:\n{USER_NAME}:x:{USER_ID}:\nnogroup:x:65534:\nnobody:x:65534:\n");
    let lookups = "passwd: files\ngroup: files\nhosts: files dns\n".to_owned();
    let id = "5b".repeat(16) + "\n";

    let files =
        [("passwd", users), ("group", groups), ("nsswitch.conf", lookups), ("machine-id", id)];
    for (name, text) in files {
        root.put(Path::new("/etc").join(name), Entry::File(text));
    }
}
