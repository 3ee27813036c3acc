//! Finds the data that the faults of a disk cannot reach. Without this, a store that never syncs
//! would pass, and the only copy of some data would seem to survive the loss of its disk.
//!
//! A name does not tell a log of messages from a log of writes. So every file counts as data,
//! unless the user has declared it as scratch.
//!
//! Nearly every container writes some files outside its volumes. So of those, only the ones count
//! that it reads again after a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use checker::text::{counted, listed, printable};
use testbed::cluster::Endpoint;
use testbed::run::result::{Failure, Kind};
use testbed::spec::scenario::DiskFault;

use crate::host::Hosts;
use crate::host::disks::Disks;
use crate::host::files::OF_TEMPORARY;
use crate::host::layout::Layout;

/// Maximum number of files that a message names.
const NAMED_MAX: usize = 5;

/// Where Python caches compiled modules, if it ignores the variable that forbids that.
const PYTHON_CACHE: &str = "__pycache__";

/// Where servers have their locks and process ids, which a real machine loses at each boot.
const RUNTIME_STATE: &str = "/run";

/// For each host whose disk a fault has hit, the files that this has missed, as programs see them.
#[derive(Default)]
pub(super) struct Missed(BTreeMap<Endpoint, BTreeSet<PathBuf>>);

impl Missed {
    /// Notes that a host has lost power just now.
    pub(super) fn note_power_loss(&mut self, disks: &Disks, host: Endpoint) {
        self.0.entry(host).or_default().extend(disks.changed_outside(host));
    }

    /// Notes that a fault has hit the disk of a host just now.
    pub(super) fn note_fault(&mut self, hosts: &dyn Hosts, host: Endpoint, fault: DiskFault) {
        // This one is about the files that it names.
        if matches!(fault, DiskFault::BitFlipIn(_)) {
            return;
        }

        let layout = hosts.layout();
        let missed = self.0.entry(host).or_default();
        missed.extend(hosts.changed_outside(host));
        if fault.replaces_data() {
            missed.extend(layout.changed_beside_data(host));
        }

        // In real time, nothing shows who has written a file. So all of `{shared}` is suspect.
        if fault.replaces_data() && hosts.hardware().is_none() {
            missed.extend(layout.changed_beside_data(Endpoint::Clients));
        }
    }

    /// The failure of a run that has ended, if a fault has missed more than scratch files.
    pub(super) fn failure(&self, hosts: &dyn Hosts, disks: Option<&Disks>) -> Option<Failure> {
        let layout = hosts.layout();
        self.0.iter().find_map(|(&host, missed)| {
            let of_clients = disks.map(|disks| kept_by_clients(layout, disks)).unwrap_or_default();

            // These show only when the host starts again.
            let read_back = disks.map(|disks| disks.read_back(host)).unwrap_or_default();

            let missed = missed.iter().filter(|_| !layout.has_image(host));
            let files = missed.chain(&read_back).chain(&of_clients);
            let data = sort_out(layout, host, files).data;
            if !data.is_empty() {
                return Some(Failure::new(Kind::OutOfReach, describe(layout, host, &data)));
            }

            let is_blind = disks.is_none() && hosts.root_of(host).is_none();
            (is_blind && !layout.has_data(host)).then(|| {
                let what = format!(
                    "{host} has nothing on its disk, and this backend cannot see whether it keeps \
                     data elsewhere; run it in virtual time"
                );
                Failure::new(Kind::OutOfReach, what)
            })
        })
    }

    /// Names the scratch files of the first host that has nothing else. A pattern that is too wide
    /// would otherwise hide all data in silence.
    pub(super) fn hint_of_scratch(&self, layout: &Layout) -> Option<String> {
        self.0.iter().find_map(|(&host, missed)| {
            let scratch = sort_out(layout, host, missed).scratch;
            (!scratch.is_empty() && !layout.has_data(host)).then(|| {
                format!(
                    "{host} has nothing on its disk, whose faults have missed what is declared as \
                     scratch: {}; any data in there is not tested",
                    first_few(&scratch)
                )
            })
        })
    }
}

/// The files in `{shared}` that only the user's client can have written.
fn kept_by_clients(layout: &Layout, disks: &Disks) -> Vec<PathBuf> {
    let scenario = layout.scenario();
    let has_others = scenario.command().is_some() || scenario.actions().next().is_some();
    if has_others || layout.system().client().run.is_none() {
        return Vec::new();
    }

    let of_servers: BTreeSet<_> =
        layout.hosts().flat_map(|host| disks.changed_outside(host)).collect();
    let mut files = layout.changed_beside_data(Endpoint::Clients);
    files.retain(|file| !of_servers.contains(file));
    files
}

/// Advice for the first hermetic node that may have put its data in the wrong place.
pub(super) fn hint_of_misplaced_data(layout: &Layout, disks: &Disks) -> Option<String> {
    layout.nodes().find_map(|node| {
        let name = |path: PathBuf| shown_name(layout, node, &path);
        let mistake = if let Some(path) = disks.refused_path(node) {
            format!("has tried to write {}, which is read-only", name(path))
        } else {
            let path = disks.temporary_file(node).filter(|_| !layout.has_data(node))?;
            format!("has written {}, which no restart keeps", name(path))
        };
        Some(format!("{node} {mistake}; keep data in the directory that SPLITBRAIN_DATA_DIR names"))
    })
}

/// The name of a file in a message.
pub(crate) fn shown_name(layout: &Layout, host: Endpoint, file: &Path) -> String {
    printable(&name_of(layout, host, file).to_string_lossy()).into()
}

/// The names of files, by what the user has declared.
#[derive(Default)]
struct Names {
    data: BTreeSet<String>,
    scratch: BTreeSet<String>,
}

fn sort_out<'a>(
    layout: &Layout,
    host: Endpoint,
    files: impl IntoIterator<Item = &'a PathBuf>,
) -> Names {
    let mut names = Names::default();
    for file in files {
        let name = name_of(layout, host, file);
        let is_runtime_state = layout.has_image(host) && file.starts_with(RUNTIME_STATE);
        if is_runtime_state || name.iter().any(|part| part == PYTHON_CACHE) {
            continue;
        }

        let mut patterns = layout.scope(host).variant.disk.scratch.iter();
        let real = layout.real_path(file);
        let is_scratch = patterns.any(|pattern| {
            if pattern.is_absolute() {
                pattern.covers(file) || pattern.covers(&real)
            } else {
                pattern.covers(&name)
            }
        });
        let kind = if is_scratch { &mut names.scratch } else { &mut names.data };
        kind.insert(printable(&name.to_string_lossy()).into());
    }
    names
}

/// The name of a file in messages and patterns.
fn name_of(layout: &Layout, host: Endpoint, file: &Path) -> PathBuf {
    let bases = [
        ("{dir}", layout.seen_dir(host)),
        ("{shared}", layout.seen_shared(layout.scope(host))),
        (".", layout.seen_path(layout.scope(host).dir())),
    ];
    bases
        .into_iter()
        .find_map(|(name, base)| Some(Path::new(name).join(file.strip_prefix(base).ok()?)))
        .unwrap_or_else(|| file.to_owned())
}

fn first_few(files: &BTreeSet<String>) -> String {
    let mut names: Vec<String> = files.iter().take(NAMED_MAX).cloned().collect();
    if files.len() > NAMED_MAX {
        names.push(counted(files.len() - NAMED_MAX, "more file"));
    }
    listed(names)
}

fn describe(layout: &Layout, host: Endpoint, data: &BTreeSet<String>) -> String {
    if layout.has_image(host) {
        return format!(
            "the faults of the disk of {host} cannot reach {}, which it reads again after a \
             restart; give that directory a volume that no other service can write, or declare \
             files whose loss is not to be tested, as with `disk: {{ scratch: [\"*.pid\"] }}` in x-splitbrain",
            first_few(data)
        );
    }

    let (home, declaration) = match layout.node_command() {
        Some(_) => ("SPLITBRAIN_DATA_DIR", "--scratch '*.pid'"),
        None => ("{dir}/data", "scratch = [\"*.pid\"] in [disk]"),
    };

    // On a host without this file, the fault would have removed it.
    let leftover = data.iter().find_map(|file| file.strip_prefix(OF_TEMPORARY));
    let leftover = leftover.map_or(String::new(), |file| {
        format!("; {file} lasts because your own machine has it or its directory")
    });
    format!(
        "the faults of the disk of {host} cannot reach {}{leftover}; {host} itself must write its \
         data, in {home}; declare files that hold no data, as with {declaration}",
        first_few(data)
    )
}
