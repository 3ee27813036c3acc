//! Runs `setup` ahead of a run, so that its result can be cached.
//!
//! It gets machines of its own and a fixed seed. All that the run sees of it is the files and the
//! time that it took. So a run is the same whether these come from the cache or not.
//!
//! No service runs meanwhile. So if the setup of a host that depends on services needs one, only
//! that of the other hosts runs ahead.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use root::Owners;
use testbed::cluster::Endpoint;
use testbed::run::repeat::hash;
use testbed::run::result::Failure;
use tracer::Config;

use super::cache::Entry;
use super::machines::Machines;
use super::view::View;
use crate::client::ProbeClients;
use crate::cluster::probe::{Prober, Setup};
use crate::error::Error;
use crate::host::layout::Layout;
use crate::host::progress::Progress;
use crate::host::{Hosts, data};

/// A setup with fewer system calls is cheaper to run than to look up.
const CACHED_CALLS_MIN: u64 = 2000;

/// What a run needs to know of a setup besides its files.
#[derive(serde::Serialize, serde::Deserialize)]
pub(super) struct SetupResult {
    /// What is left for the run to do.
    pub(super) rest: Setup,
    /// Its virtual time. A certificate that it has made must be valid when the servers start.
    pub(super) took: Duration,
    /// The paths that it has tried to read or to run.
    pub(super) opened: BTreeSet<PathBuf>,
    /// The owners that the programs of images have given to their files.
    pub(super) owners: Owners,
    /// The names of the jobs that have done their work.
    pub(super) finished: BTreeSet<String>,
}

/// Sets the hosts up, except those for which that is possible only within the run.
pub(super) async fn ahead(
    layout: &Arc<Layout>,
    view: &View,
    progress: &Arc<Progress>,
) -> Result<Option<SetupResult>, Failure> {
    let (mut late, early): (Vec<_>, Vec<_>) =
        layout.hosts().partition(|host| layout.is_set_up_late(*host));
    late.retain(|host| layout.setup(*host).is_some());

    if !late.is_empty()
        && !late.iter().any(|host| may_need_services(layout, *host))
        && let Some(result) = set_up(layout, view, progress, layout.hosts().collect()).await?
    {
        return Ok(Some(result));
    }
    set_up(layout, view, progress, early).await
}

/// Whether its file shows a way from a host's setup to a running service: it names the address of
/// one, or one can use `{shared}`.
fn may_need_services(layout: &Layout, host: Endpoint) -> bool {
    let system = layout.scope(host).variant;
    system.services.entries().any(|(name, service)| {
        service.templates().iter().any(|template| template.uses("shared"))
            || layout.setup(host).is_some_and(|setup| system.refers_to(setup, name))
    })
}

/// Sets all of these hosts up, or none.
async fn set_up(
    layout: &Arc<Layout>,
    view: &View,
    progress: &Arc<Progress>,
    wanted: Vec<Endpoint>,
) -> Result<Option<SetupResult>, Failure> {
    let Some(key) = key(layout, view, &wanted) else { return Ok(None) };
    let sandbox = layout.sandbox().dir();

    let entry = Entry::open(&key, sandbox);
    if let Some(entry) = &entry
        && let Some(done) = entry.restore()?
    {
        return Ok(Some(done));
    }

    let recording = Config { records_footprint: true, ..Config::default() };
    let machines = Machines::create(layout, view, 0, recording, progress)?;
    let hosts: Arc<dyn Hosts> = machines.clone();
    let prober = Prober { layout, hosts: &hosts, clients: &ProbeClients::default() };
    let has_nodes = wanted.iter().any(|host| host.node().is_some());
    let services: Vec<_> = layout.services().map(|service| layout.ip(service)).collect();
    let lacks_services = has_nodes && !services.is_empty();

    machines.driver.get().tracer.network().set_capturing(lacks_services);
    let outcome = machines.driver.drive(prober.set_up(wanted.into_iter())).await?;

    // A setup may know an address from a file, and may ignore that nobody answers there.
    let mut driver = machines.driver.get();
    let packets = driver.tracer.network().take_captured();
    let has_called =
        packets.iter().any(|(_, packet)| packet.from != packet.to && services.contains(&packet.to));
    if lacks_services && (has_called || outcome.is_err()) {
        start_afresh(layout)?;
        return Ok(None);
    }
    outcome?;

    let footprint = driver.tracer.footprint();
    if footprint.leaves_private_files {
        // They end with these machines, so the run has to make them again.
        start_afresh(layout)?;
        return Ok(None);
    }

    let done = SetupResult {
        rest: if has_nodes { Setup::Done } else { Setup::DueForDependents },
        took: driver.now,
        opened: driver.tracer.opened(),
        owners: driver.tracer.owners().clone(),
        finished: BTreeSet::new(),
    };

    if let Some(entry) = entry.filter(|_| driver.tracer.calls() >= CACHED_CALLS_MIN) {
        let _ = entry.store(&footprint.seen, &done); // Without a cache, runs are only slower.
    }
    Ok(Some(done))
}

/// A hash of all that the setup of these hosts gets from the runner. `None` if they have none, or
/// if it may depend on the seed or on an image.
fn key(layout: &Layout, view: &View, wanted: &[Endpoint]) -> Option<String> {
    wanted.iter().find_map(|host| layout.setup(*host))?;

    // The key would lack the image, and the first content of its volumes.
    if layout.hosts().any(|host| layout.has_image(host)) {
        return None;
    }

    // An entry has the files of the other hosts, too.
    let mut texts = Vec::new();
    for host in layout.hosts() {
        let setup = layout.setup(host).filter(|_| wanted.contains(&host));
        let mut of_host = Vec::new();
        for (name, template) in layout.files(host).chain(setup.map(|setup| ("", setup))) {
            if template.uses("seed") {
                return None;
            }
            of_host.push((name, layout.render(template, host, &[])));
        }
        let scope = layout.scope(host);
        texts.push((
            host.to_string(),
            layout.seen_path(scope.dir()),
            layout.known_hosts(host),
            of_host,
        ));
    }
    let cpus = layout.system().cpus.as_ref().map(|cpus| *cpus.get_ref());
    Some(hash((
        view.identity(),
        layout.plan().date(),
        texts,
        cpus,
        layout.system().start_timeout(),
    )))
}

/// Removes what a setup has made in the directories of the hosts.
pub(super) fn start_afresh(layout: &Layout) -> Result<(), Error> {
    for host in layout.hosts().chain([Endpoint::Clients]) {
        data::replace(layout.sandbox().open(), &layout.dir(host), None)?;
    }
    layout.create_dirs()?;
    layout.write_all_files()
}
