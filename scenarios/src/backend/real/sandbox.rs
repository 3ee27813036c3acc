//! Sandbox: the directory of a running cluster, with a list of everything that has to be removed
//! with it.
//!
//! `runs/.sites/local-7/` has the data and the logs of the nodes, and `sandbox.json`. That file
//! lists the owner, and the processes and mounts that belong to the sandbox. Each process is
//! recorded as soon as it is started, so that `scenarios down` finds it even if the runner was
//! killed. A process is identified by its id and its start time, so that no other process with the
//! same id is ever killed.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};

use crate::backend::error::BackendError;

/// Identity of a process, which stays unique if its id is reused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Known {
    /// Process id.
    pub pid: i32,
    /// Start time, in the kernel's ticks since boot.
    pub start: u64,
}

impl Known {
    /// Finds the process with that id, if it is alive.
    #[must_use]
    pub fn find(pid: i32) -> Option<Self> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        // The name in brackets may contain anything. The start time is the 20th word after it.
        let (_, rest) = stat.rsplit_once(')')?;
        let words: Vec<&str> = rest.split_whitespace().collect();
        let is_dead = words.first().is_none_or(|state| *state == "Z");
        let start = words.get(19)?.parse().ok()?;
        (!is_dead).then_some(Self { pid, start })
    }

    /// Returns the current process.
    #[must_use]
    pub fn me() -> Self {
        let pid = i32::try_from(std::process::id()).unwrap_or(i32::MAX);
        Self::find(pid).unwrap_or(Self { pid, start: 0 })
    }

    /// Whether the process is still alive.
    #[must_use]
    pub fn lives(&self) -> bool {
        Self::find(self.pid).as_ref() == Some(self)
    }

    /// Kills the process.
    pub fn kill(&self) {
        self.signal(Signal::KILL);
    }

    /// Sends a signal to the process, if it is alive.
    pub fn signal(&self, signal: Signal) {
        if self.lives()
            && let Some(pid) = Pid::from_raw(self.pid)
        {
            // The process may have ended in between.
            let _ = kill_process(pid, signal);
        }
    }
}

/// Purpose of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Purpose {
    /// A run, which removes the cluster at its end.
    Run,
    /// Interactive use, until `down`.
    Play,
}

/// Content of `sandbox.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct List {
    backend: String,
    purpose: Purpose,
    /// Process that removes the sandbox.
    owner: Known,
    processes: Vec<Known>,
    mounts: Vec<PathBuf>,
    /// Project name of its containers and networks, if it has any.
    project: Option<String>,
}

/// Sandbox of this process. Dropping it removes the sandbox.
#[derive(Debug)]
pub struct Sandbox {
    dir: PathBuf,
    number: u8,
    list: Mutex<List>,
}

/// Highest number of a sandbox.
const NUMBER_MAX: u8 = 250;
const LIST: &str = "sandbox.json";
/// Old name of the list. Nothing reads it, but its cluster may still run.
const OLD_LIST: &str = "site.json";

impl Sandbox {
    /// Claims the first free number. `is_free` checks whether the rest of the machine leaves it
    /// free.
    ///
    /// # Errors
    /// If no number is free, or the directory cannot be created.
    pub fn claim(
        sites: &Path,
        backend: &str,
        purpose: Purpose,
        is_free: impl Fn(u8) -> Result<(), BackendError>,
    ) -> Result<Self, BackendError> {
        let unusable = |source| BackendError::Unusable { path: sites.to_owned(), source };
        fs::create_dir_all(sites).map_err(unusable)?;
        let me = Known::me();
        let list = List {
            backend: backend.to_owned(),
            purpose,
            owner: me.clone(),
            processes: Vec::new(),
            mounts: Vec::new(),
            project: None,
        };
        let mut error = None;
        for number in 1..=NUMBER_MAX {
            if let Err(why) = is_free(number) {
                error = Some(why);
                continue;
            }
            let dir = sites.join(format!("{backend}-{number}"));
            // The directory has its list before it gets its name, so that other processes never
            // take it for a leftover.
            let unfinished = sites.join(format!(".new-{}-{backend}-{number}", me.pid));
            match fs::create_dir(&unfinished) {
                // Another run of this process is about to claim this number.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => continue,
                made => made.map_err(unusable)?,
            }
            let sandbox = Self { dir: unfinished.clone(), number, list: Mutex::new(list.clone()) };
            sandbox.change(|_| {})?;
            if fs::rename(&unfinished, &dir).is_ok() {
                return Ok(sandbox.at(dir));
            } // Else the number is taken, and `sandbox` removes the unfinished directory.
        }
        Err(error.unwrap_or(BackendError::Leftover { what: sites.display().to_string() }))
    }

    fn at(mut self, dir: PathBuf) -> Self {
        self.dir = dir;
        self
    }

    /// Directory of the sandbox.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Number of the sandbox, which no other sandbox of this backend has.
    #[must_use]
    pub fn number(&self) -> u8 {
        self.number
    }

    /// Records a process that belongs to the sandbox.
    ///
    /// # Errors
    /// If the list cannot be written.
    pub fn add_process(&self, pid: u32) -> Result<(), BackendError> {
        let known = i32::try_from(pid).ok().and_then(Known::find);
        self.change(|list| {
            list.processes.retain(Known::lives);
            list.processes.extend(known);
        })
    }

    /// Records a mount that belongs to the sandbox.
    ///
    /// # Errors
    /// If the list cannot be written.
    pub fn add_mount(&self, path: &Path) -> Result<(), BackendError> {
        self.change(|list| list.mounts.push(path.to_owned()))
    }

    /// Records the project name of the sandbox's containers.
    ///
    /// # Errors
    /// If the list cannot be written.
    pub fn set_project(&self, project: &str) -> Result<(), BackendError> {
        self.change(|list| list.project = Some(project.to_owned()))
    }

    fn change(&self, change: impl FnOnce(&mut List)) -> Result<(), BackendError> {
        let mut list = self.list.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut list);
        let path = self.dir.join(LIST);
        let unfinished = self.dir.join(".sandbox.json");
        let text = serde_json::to_string_pretty(&*list).expect("a list is JSON");
        let written = fs::write(&unfinished, text).and_then(|()| fs::rename(&unfinished, &path));
        written.map_err(|source| BackendError::Unusable { path, source })
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        let list = self.list.lock().unwrap_or_else(PoisonError::into_inner);
        // If this fails, `down` reports what cannot be removed.
        let _ = remove(&self.dir, &list);
    }
}

/// Sandbox that was found on disk, of any owner.
#[derive(Debug)]
pub struct Found {
    dir: PathBuf,
    list: Option<List>,
}

impl Found {
    /// Finds all sandboxes in a directory.
    #[must_use]
    pub fn all(sites: &Path) -> Vec<Self> {
        let mut dirs: Vec<PathBuf> =
            fs::read_dir(sites).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
        dirs.sort();
        let found = dirs.into_iter().filter(|dir| dir.is_dir());
        found.map(Self::at).collect()
    }

    fn at(dir: PathBuf) -> Self {
        let text = fs::read(dir.join(LIST)).ok();
        let list = text.and_then(|text| serde_json::from_slice(&text).ok());
        Self { dir, list }
    }

    /// Directory of the sandbox.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Backend of the sandbox, from the name of its directory.
    #[must_use]
    pub fn backend(&self) -> String {
        let name = self.dir.file_name().unwrap_or_default();
        let name = name.to_string_lossy();
        name.rsplit_once('-').map_or(name.to_string(), |(backend, _)| backend.to_owned())
    }

    /// Project name of its containers, if it has any.
    #[must_use]
    pub fn project(&self) -> Option<&str> {
        self.list.as_ref()?.project.as_deref()
    }

    /// Purpose of the cluster, if it is known.
    #[must_use]
    pub fn purpose(&self) -> Option<Purpose> {
        self.list.as_ref().map(|list| list.purpose)
    }

    /// Whether the process that removes the sandbox is alive.
    #[must_use]
    pub fn is_owned(&self) -> bool {
        self.list.as_ref().is_some_and(|list| list.owner.lives())
    }

    /// Process that removes the sandbox, if it is alive.
    #[must_use]
    pub fn owner(&self) -> Option<&Known> {
        self.list.as_ref().map(|list| &list.owner).filter(|owner| owner.lives())
    }

    /// Kills all of its processes, and removes all of its files.
    ///
    /// # Errors
    /// If a file cannot be removed, or an earlier version has started the cluster.
    pub fn remove(&self) -> Result<(), BackendError> {
        let removed = match &self.list {
            Some(list) => remove(&self.dir, list),
            None if self.dir.join(OLD_LIST).exists() => {
                return Err(BackendError::OldSandbox { path: self.dir.join(OLD_LIST) });
            }
            None => fs::remove_dir_all(&self.dir),
        };
        removed.map_err(|source| BackendError::Unusable { path: self.dir.clone(), source })
    }
}

fn remove(dir: &Path, list: &List) -> io::Result<()> {
    list.processes.iter().for_each(Known::kill);
    for mount in &list.mounts {
        let path = mount.as_os_str();
        // It may be unmounted already. A lazy unmount also works while a dying process still uses
        // the files.
        let _ = std::process::Command::new("umount").arg("-l").arg(path).output();
    }
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Sandbox of an earlier run whose owner is dead, if there is one.
#[must_use]
pub fn leftover(sites: &Path, backend: &str) -> Option<PathBuf> {
    let left = Found::all(sites)
        .into_iter()
        .find(|sandbox| sandbox.backend() == backend && !sandbox.is_owned());
    left.map(|sandbox| sandbox.dir)
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    fn free(_: u8) -> Result<(), BackendError> {
        Ok(())
    }

    #[test]
    fn sites_that_live_have_different_numbers_and_go_with_their_owner() {
        let sites = tempfile::tempdir().unwrap();
        let claim = || Sandbox::claim(sites.path(), "local", Purpose::Run, free).unwrap();
        let (first, second) = (claim(), claim());
        assert_eq!((first.number(), second.number()), (1, 2));
        assert_eq!(leftover(sites.path(), "local"), None, "their owner lives");
        drop(first);
        assert_eq!(claim().number(), 1);
        drop(second);
        assert!(Found::all(sites.path()).is_empty());
    }

    /// Two runs of one process once used the same unfinished directory, and the later one failed.
    #[test]
    fn runs_that_claim_at_the_same_time_all_get_one() {
        let sites = tempfile::tempdir().unwrap();
        let claim = || Sandbox::claim(sites.path(), "local", Purpose::Run, free);
        let claimed: Vec<Sandbox> = std::thread::scope(|scope| {
            let claims: Vec<_> = (0..8).map(|_| scope.spawn(claim)).collect();
            claims.into_iter().map(|claim| claim.join().unwrap().unwrap()).collect()
        });
        let numbers: std::collections::BTreeSet<u8> = claimed.iter().map(Sandbox::number).collect();
        assert_eq!(numbers.len(), 8, "{numbers:?}");
    }

    #[test]
    fn what_a_dead_owner_has_left_is_found_and_its_processes_end() {
        let sites = tempfile::tempdir().unwrap();
        let sandbox = Sandbox::claim(sites.path(), "local", Purpose::Run, free).unwrap();
        let mut process = Command::new("sleep");
        let mut process = process.arg("600").stdin(Stdio::null()).spawn().unwrap();
        sandbox.add_process(process.id()).unwrap();
        // There never was a process with this id and start time.
        sandbox.change(|list| list.owner.start += 1).unwrap();
        std::mem::forget(sandbox);
        assert!(leftover(sites.path(), "local").is_some());
        assert_eq!(leftover(sites.path(), "docker"), None);
        let found = Found::all(sites.path());
        assert_eq!(found.len(), 1);
        found[0].remove().unwrap();
        assert!(!process.wait().unwrap().success(), "it was killed");
        assert!(Found::all(sites.path()).is_empty());
    }

    #[test]
    fn sandbox_of_an_earlier_version_is_not_removed() {
        let sites = tempfile::tempdir().unwrap();
        let list = sites.path().join("local-1").join(OLD_LIST);
        fs::create_dir(sites.path().join("local-1")).unwrap();
        fs::write(&list, "{}").unwrap();
        assert!(leftover(sites.path(), "local").is_some());
        let error = Found::all(sites.path())[0].remove().unwrap_err();
        let error = error.to_string();
        assert!(error.contains("is now called sandbox.json"), "{error}");
        assert!(list.exists());
    }

    #[test]
    fn a_stranger_with_a_number_that_was_ours_is_not_hurt() {
        let me = Known::me();
        assert!(me.lives());
        let other = Known { start: me.start + 1, ..me };
        other.kill(); // Otherwise, this kills the test.
        assert!(!other.lives());
    }
}
