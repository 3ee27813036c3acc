//! Runs `setup` ahead of a run, so that its result can be cached.
//!
//! It gets machines of its own and a fixed seed. All that the run sees of it is the files and the
//! time that it took. So a run is the same whether these come from the cache or not.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use testbed::cluster::Endpoint;
use testbed::run::repeat::hash;
use testbed::run::result::Failure;
use tracer::Config;

use super::cache::Entry;
use super::machines::Machines;
use super::view::View;
use crate::cluster::probe::Prober;
use crate::error::Error;
use crate::host::layout::Layout;
use crate::host::{Hosts, data};

/// A setup with fewer system calls is cheaper to run than to look up.
const CACHED_CALLS_MIN: u64 = 2000;

/// What a run needs to know of a setup besides its files.
#[derive(serde::Serialize, serde::Deserialize)]
pub(super) struct SetupResult {
    /// Its virtual time. A certificate that it has made must be valid when the servers start.
    pub(super) took: Duration,
    /// The paths that it has tried to read or to run.
    pub(super) opened: BTreeSet<PathBuf>,
}

/// Sets the nodes up, unless that is possible only within the run.
pub(super) async fn ahead(
    layout: &Arc<Layout>,
    view: &View,
) -> Result<Option<SetupResult>, Failure> {
    let Some(key) = key(layout, view) else { return Ok(None) };
    let sandbox = layout.sandbox().dir();

    let entry = Entry::open(&key, sandbox);
    if let Some(entry) = &entry
        && let Some(done) = entry.restore()?
    {
        return Ok(Some(done));
    }

    let recording = Config { records_footprint: true, ..Config::default() };
    let machines = Machines::create(layout, view, 0, recording)?;
    let hosts: Arc<dyn Hosts> = machines.clone();
    let prober = Prober { layout, hosts: &hosts };
    machines.driver.drive(prober.set_up_nodes()).await??;

    let driver = machines.driver.get();
    let footprint = driver.tracer.footprint();
    if footprint.leaves_private_files {
        // They end with these machines, so the run has to make them again.
        start_afresh(layout)?;
        return Ok(None);
    }

    let done = SetupResult { took: driver.now, opened: driver.tracer.opened().clone() };

    // The cache restores only the sandbox, and would miss a change outside of it.
    let is_cached = footprint.changed.is_empty() && driver.tracer.calls() >= CACHED_CALLS_MIN;
    if is_cached && let Some(entry) = entry {
        let _ = entry.store(&footprint, &done); // Without a cache, runs are only slower.
    }
    Ok(Some(done))
}

/// A hash of all that the setup gets from the runner. `None` if there is no setup, or if it may
/// depend on the run: on a service, or on the seed.
fn key(layout: &Layout, view: &View) -> Option<String> {
    let system = layout.system();
    let setup = system.setup.as_ref()?;
    let templates: Vec<_> = system.files.entries().chain([("", setup)]).collect();
    if layout.services().next().is_some() || templates.iter().any(|(_, text)| text.uses("seed")) {
        return None;
    }

    let mut texts = Vec::new();
    for node in layout.nodes() {
        texts.extend(templates.iter().map(|(name, text)| (name, layout.render(text, node, &[]))));
    }
    Some(hash((view, texts, system.start_timeout.map(|timeout| timeout.0))))
}

/// Removes what a setup has made in the directories of the hosts.
fn start_afresh(layout: &Layout) -> Result<(), Error> {
    for host in layout.hosts().chain([Endpoint::Clients]) {
        data::replace(layout.sandbox().open(), &layout.dir(host), None)?;
    }
    layout.create_dirs()?;
    layout.write_all_files()
}
