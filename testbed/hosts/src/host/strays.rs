//! Processes of a host that have left its process groups, as `timeout` and `setsid` make them do.
//! A signal to the groups misses them.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use nix::unistd::Pid;
use procfs_core::FromRead as _;
use procfs_core::process::Stat;

/// Environment variable with the directory of the host to which a process belongs.
pub(crate) const MARK: &str = "SPLITBRAIN_HOST";

/// Parent and group of a process.
struct Family {
    parent: Pid,
    group: Pid,
}

fn parse_id(digits: &str) -> Option<Pid> {
    digits.parse().ok().map(Pid::from_raw)
}

/// The family of a process, unless the process has ended.
fn family(process: Pid) -> Option<Family> {
    let stat = Stat::from_file(format!("/proc/{process}/stat")).ok()?;

    // The first thread may be a zombie while others still hold the files.
    if stat.state == 'Z' && stat.num_threads == 1 {
        return None;
    }
    Some(Family { parent: Pid::from_raw(stat.ppid), group: Pid::from_raw(stat.pgrp) })
}

/// The family of each process that runs, if this machine shows them.
fn all() -> Option<BTreeMap<Pid, Family>> {
    // The numbers in the /proc of another PID namespace are those of other processes.
    if fs::read_link("/proc/self").ok()? != Path::new(&Pid::this().to_string()) {
        return None;
    }

    let mut all = BTreeMap::new();
    for entry in fs::read_dir("/proc").ok()?.flatten() {
        if let Some(id) = entry.file_name().to_str().and_then(parse_id)
            && let Some(family) = family(id)
        {
            all.insert(id, family);
        }
    }
    Some(all)
}

/// Whether a group has only zombies. The first process of a container may never collect them.
pub(crate) fn has_ended(group: Pid) -> bool {
    all().is_some_and(|all| all.values().all(|family| family.group != group))
}

/// Whether a process has not ended.
pub(crate) fn runs(process: Pid) -> bool {
    family(process).is_some()
}

/// Whether any thread of some groups and strays has neither stopped nor ended.
pub(crate) fn has_active_thread(groups: &[Pid], strays: &[Pid]) -> bool {
    let mut all = all().unwrap_or_default();
    all.retain(|id, family| groups.contains(&family.group) || strays.contains(id));

    // One that waits for a disk, or for its child of `vfork`, stops before it does anything else.
    let threads = all.keys().flat_map(|id| fs::read_dir(format!("/proc/{id}/task"))).flatten();
    let mut stats = threads.flatten().flat_map(|entry| Stat::from_file(entry.path().join("stat")));
    stats.any(|stat| matches!(stat.state, 'R' | 'S'))
}

/// Finds the processes outside of `groups` that descend from one inside, or that have the mark of
/// the host. A daemon has lost its ancestors, and some servers overwrite their environment.
pub(crate) fn find(host: &Path, groups: &[Pid]) -> Vec<Pid> {
    let all = all().unwrap_or_default();

    let mark = format!("{MARK}={}", host.display());
    let is_marked = |id: &Pid| {
        let variables = fs::read(format!("/proc/{id}/environ")).unwrap_or_default();
        variables.split(|byte| *byte == 0).any(|variable| variable == mark.as_bytes())
    };
    let is_inside = |id: &Pid| all.get(id).is_some_and(|family| groups.contains(&family.group));
    let own: Vec<Pid> = all.keys().copied().filter(|id| is_inside(id) || is_marked(id)).collect();

    with_descendants(&all, &own).filter(|id| !is_inside(id)).collect()
}

/// The processes of a group, and those that descend from one of them.
#[cfg(target_os = "linux")]
pub(crate) fn members_and_descendants(group: Pid) -> Vec<Pid> {
    let all = all().unwrap_or_default();
    let members = Vec::from_iter(all.keys().copied().filter(|id| all[id].group == group));
    with_descendants(&all, &members).collect()
}

fn with_descendants(all: &BTreeMap<Pid, Family>, roots: &[Pid]) -> impl Iterator<Item = Pid> {
    // The walk is bounded: /proc was not read at one moment, so a reused id could form a cycle.
    all.keys().copied().filter(|id| {
        let ancestors = std::iter::successors(Some(*id), |id| Some(all.get(id)?.parent));
        ancestors.take(all.len()).any(|id| roots.contains(&id))
    })
}
