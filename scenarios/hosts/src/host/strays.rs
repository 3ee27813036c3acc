//! Processes of a host that have left its process groups, as `timeout` and `setsid` make them do.
//! A signal to the groups misses them.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use nix::unistd::Pid;

/// Environment variable with the directory of the host to which a process belongs.
pub(crate) const MARK: &str = "SPLITBRAIN_HOST";

/// Parent and group of a process that runs.
fn family(process: i32) -> Option<(i32, i32)> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let [state, parent, group, ..] = fields[..] else { return None };
    // The first thread may be a zombie while others still hold the files.
    let has_ended = state == "Z" && fields.get(17).is_none_or(|threads| *threads == "1");
    Some((parent.parse().ok()?, group.parse().ok()?)).filter(|_| !has_ended)
}

/// Parent and group of each process that runs, if this machine shows them.
fn all() -> Option<BTreeMap<i32, (i32, i32)>> {
    // The numbers in the /proc of another PID namespace are those of other processes.
    fs::read_link("/proc/self").ok().filter(|it| it == Path::new(&Pid::this().to_string()))?;
    let entries = fs::read_dir("/proc").ok()?.flatten();
    let ids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    Some(ids.filter_map(|id| Some((id, family(id)?))).collect())
}

/// Whether a group has only zombies. The first process of a container may never collect them.
pub(crate) fn has_ended(group: Pid) -> bool {
    all().is_some_and(|all| all.values().all(|(_, it)| *it != group.as_raw()))
}

/// Whether a process has not ended.
pub(crate) fn runs(process: Pid) -> bool {
    family(process.as_raw()).is_some()
}

/// Finds the processes outside of `groups` that descend from one inside, or that have the mark of
/// the host. A daemon has lost its ancestors, and some servers overwrite their environment.
pub(crate) fn find(host: &Path, groups: &[i32]) -> Vec<Pid> {
    let all = all().unwrap_or_default();
    let mark = format!("{MARK}={}", host.display());
    let is_marked = |id: &i32| {
        let variables = fs::read(format!("/proc/{id}/environ")).unwrap_or_default();
        variables.split(|byte| *byte == 0).any(|it| it == mark.as_bytes())
    };
    let is_inside = |id: &i32| all.get(id).is_some_and(|(_, group)| groups.contains(group));
    let own: Vec<i32> = all.keys().copied().filter(|id| is_inside(id) || is_marked(id)).collect();
    let descends = |id: &i32| {
        let ancestors = std::iter::successors(Some(*id), |id| Some(all.get(id)?.0));
        ancestors.take(all.len()).any(|id| own.contains(&id))
    };
    all.keys().filter(|id| !is_inside(id) && descends(id)).map(|id| Pid::from_raw(*id)).collect()
}
