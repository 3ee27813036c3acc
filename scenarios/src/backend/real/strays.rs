//! Processes of a host that have left its process groups, as `timeout` and `setsid` make them do.
//! A signal to the groups misses them.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use nix::unistd::Pid;

/// Environment variable with the directory of the host to which a process belongs.
pub(super) const MARK: &str = "SPLITBRAIN_HOST";

/// Parent and group of a process that runs.
fn family(process: i32) -> Option<(i32, i32)> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    fields.next().filter(|state| *state != "Z")?;
    Some((fields.next()?.parse().ok()?, fields.next()?.parse().ok()?))
}

/// Whether a process has not ended.
pub(super) fn runs(process: Pid) -> bool {
    family(process.as_raw()).is_some()
}

/// Finds the processes outside of `groups` that descend from one inside, or that have the mark of
/// the host. A daemon has lost its ancestors, and some servers overwrite their environment.
pub(super) fn find(host: &Path, groups: &[i32]) -> Vec<Pid> {
    // The numbers in the /proc of another PID namespace are those of other processes.
    if !fs::read_link("/proc/self").is_ok_and(|it| it == Path::new(&Pid::this().to_string())) {
        return Vec::new();
    }
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let ids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let all: BTreeMap<i32, _> = ids.filter_map(|id| Some((id, family(id)?))).collect();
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
