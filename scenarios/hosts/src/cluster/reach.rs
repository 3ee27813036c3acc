//! Finds the data that the faults of a disk cannot reach. Without this, a store that never syncs
//! would pass, and the only copy of some data would seem to survive the loss of its disk.
//!
//! A name does not tell a log of messages from a log of writes. So every file counts as data,
//! unless the user has declared it as scratch.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use checker::text::{counted, listed, printable};
use testbed::cluster::Endpoint;
use testbed::run::result::Failure;
use testbed::spec::scenario::DiskFault;

use crate::host::disks::Disks;
use crate::host::layout::Layout;

/// Maximum number of files that a message names.
const NAMED_MAX: usize = 5;

/// Where Python caches compiled modules, if it ignores the variable that forbids that.
const PYTHON_CACHE: &str = "__pycache__";

/// For each host whose disk a fault has hit, the files that this has missed, as programs see them.
#[derive(Default)]
pub(super) struct Missed(BTreeMap<Endpoint, BTreeSet<PathBuf>>);

impl Missed {
    /// Notes that a host has lost power just now.
    pub(super) fn note_power_loss(&mut self, disks: &Disks, host: Endpoint) {
        self.0.entry(host).or_default().extend(disks.changed_outside(host));
    }

    /// Notes that a fault has hit the disk of a host just now.
    pub(super) fn note_fault(
        &mut self,
        layout: &Layout,
        disks: Option<&Disks>,
        host: Endpoint,
        fault: DiskFault,
    ) {
        // This one is about the files that it names.
        if matches!(fault, DiskFault::BitFlipIn(_)) {
            return;
        }

        let missed = self.0.entry(host).or_default();
        missed.extend(disks.into_iter().flat_map(|disks| disks.changed_outside(host)));
        if fault.replaces_data() {
            missed.extend(layout.changed_beside_data(host));
        }

        // In real time, nothing shows who has written a file. So all of `{shared}` is suspect.
        if fault.replaces_data() && disks.is_none() {
            missed.extend(layout.changed_beside_data(Endpoint::Clients));
        }
    }

    /// The failure of a run that has ended, if a fault has missed more than scratch files.
    pub(super) fn failure(&self, layout: &Layout, disks: Option<&Disks>) -> Option<Failure> {
        self.0.iter().find_map(|(&host, missed)| {
            // These show only when the host starts again.
            let read_back = disks.map(|disks| disks.read_back(host)).unwrap_or_default();

            let files = missed.iter().chain(&read_back);
            let data: BTreeSet<_> = files.filter_map(|file| as_data(layout, host, file)).collect();
            (!data.is_empty()).then(|| Failure::OutOfReach { what: describe(layout, host, &data) })
        })
    }
}

/// The name of a file in messages and patterns, or `None` if it is scratch.
fn as_data(layout: &Layout, host: Endpoint, file: &Path) -> Option<String> {
    let bases = [
        ("{dir}", Some(layout.seen_dir(host))),
        ("{shared}", Some(layout.seen_dir(Endpoint::Clients))),
        (".", layout.working_dir().canonicalize().ok()),
    ];
    let name = bases
        .into_iter()
        .find_map(|(name, base)| Some(Path::new(name).join(file.strip_prefix(base?).ok()?)))
        .unwrap_or_else(|| file.to_owned());

    let mut patterns = layout.system().disk.scratch.iter();
    let is_scratch = name.iter().any(|part| part == PYTHON_CACHE)
        || patterns.any(|pattern| pattern.covers(if pattern.is_absolute() { file } else { &name }));
    (!is_scratch).then(|| printable(&name.to_string_lossy()).into())
}

fn describe(layout: &Layout, host: Endpoint, data: &BTreeSet<String>) -> String {
    let mut names: Vec<String> = data.iter().take(NAMED_MAX).cloned().collect();
    if data.len() > NAMED_MAX {
        names.push(counted(data.len() - NAMED_MAX, "more file"));
    }

    let (home, declaration) = match layout.node_command() {
        Some(_) => ("SPLITBRAIN_DATA_DIR", "--scratch '*.pid'"),
        None => ("{dir}/data", "scratch = [\"*.pid\"] in [disk]"),
    };
    format!(
        "the faults of the disk of {host} cannot reach {}; {host} itself must write its data, in \
         {home}; declare files that hold no data, as with {declaration}",
        listed(names)
    )
}
