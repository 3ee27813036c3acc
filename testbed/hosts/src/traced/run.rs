//! One run in virtual time, from its directory to its result.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use checker::text::printable;
use testbed::cluster::Endpoint;
use testbed::plan::Plan;
use testbed::run::cost::CallCounts;
use testbed::run::observer::Observer;
use testbed::run::repeat::Inputs;
use testbed::run::result::crash::PLACE_LABEL;
use testbed::run::result::stacks::StackRequest;
use testbed::run::result::{Failure, Kind, RunResult, Sequel, Status};
use testbed::run::until::Until;
use tokio::runtime::Builder;
use tokio::time::sleep;
use tracer::Config;

use super::first_start::{self, Reuse};
use super::fork::Forking;
use super::machines::Machines;
use super::stacks::Dumps;
use super::view::View;
use super::{ASIDE, Virtual, images, platform, setup};
use crate::cluster::ServerCluster;
use crate::cluster::phases::Phases;
use crate::cluster::probe::Setup;
use crate::error::{Error, NoVirtualTime, unusable};
use crate::host::Hosts;
use crate::host::clock::RunClock;
use crate::host::layout::Layout;
use crate::host::named::Named;
use crate::host::progress::Progress;
use crate::host::sandbox::Sandbox;
use crate::host::shortage;

pub(super) fn probe() -> Result<(), NoVirtualTime> {
    tracer::probe_network().map_err(NoVirtualTime::Servers)
}

/// Runs a scenario on the calling thread. An error means that its cluster was not created.
pub(super) fn run<C: Phases>(
    backend: &Virtual,
    plan: &Plan,
    progress: &Arc<Progress>,
    new_cluster: impl FnOnce(Arc<dyn Hosts>, Arc<dyn RunClock>) -> C,
) -> Result<RunResult, Failure> {
    let reuse = Reuse::of(plan);
    let (layout, view) = lay_out(plan.clone())?;
    let run = run_cluster(backend, layout.clone(), view, &reuse, progress, new_cluster);
    let (mut result, dumps) = in_virtual_time(run)?;
    for node in workers_among(layout.doubtful_jobs(), plan, progress)? {
        let why = "exit code 0, although it keeps running without faults; let it go on after \
                   errors, or give it `restart: always`";
        result.failures.insert(0, Failure::stopped(node, why.to_owned()));
    }
    result.notes.extend(reuse.note().filter(|_| result.failures.is_empty()));

    if let Some((dumps, request)) = dumps.zip(backend.stacks.as_ref()) {
        progress.update("reading the stacks".to_owned());
        result.stacks = dumps.read(request);
    }
    Ok(result)
}

fn lay_out(plan: Plan) -> Result<(Arc<Layout>, View), Failure> {
    let named = Named::by(&plan.scenario);
    let layout = Layout::isolated(plan, Sandbox::private()?, &named)?;
    layout.write_all_files()?;
    let view = View::of(&layout, &named.variables);
    Ok((Arc::new(layout), view))
}

fn in_virtual_time<T>(work: impl Future<Output = T>) -> T {
    // The paused clock jumps to the next timer whenever all tasks wait.
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("timers need no resources").block_on(work)
}

/// Those of some hosts that keep running if the system has no faults.
fn workers_among(
    hosts: BTreeSet<Endpoint>,
    plan: &Plan,
    progress: &Arc<Progress>,
) -> Result<BTreeSet<Endpoint>, Failure> {
    let Some(calm) = plan.scenario.without_faults().filter(|_| !hosts.is_empty()) else {
        return Ok(hosts);
    };

    Observer::cached(&ASIDE, &format!("workers among {hosts:?}"), &calm, |observer| {
        observer.forget(); // This is no run of the observer, so its inputs are not known.
        let (layout, view) = lay_out(Plan::new(calm.clone(), 0))?;
        in_virtual_time(async {
            let machines = Machines::create(&layout, &view, 0, Config::default(), progress)?;
            let cluster = ServerCluster::new(machines.clone(), machines.clone());
            Ok::<_, Failure>(machines.driver.drive(cluster.start_and_await(&hosts)).await??)
        })?;
        Ok(hosts.iter().copied().filter(|host| !layout.is_done(*host)).collect())
    })
}

async fn run_cluster<C: Phases>(
    backend: &Virtual,
    layout: Arc<Layout>,
    view: View,
    reuse: &Reuse,
    progress: &Arc<Progress>,
    new_cluster: impl FnOnce(Arc<dyn Hosts>, Arc<dyn RunClock>) -> C,
) -> Result<(RunResult, Option<Dumps>), Failure> {
    let call_log = backend.call_log.as_deref().map(create).transpose()?;
    let mut done = None;
    if matches!(reuse, Reuse::Yes) {
        done = first_start::ahead(&layout, &view, progress).await?;
    }
    if done.is_none() {
        done = setup::ahead(&layout, &view, progress).await?;
    }

    let is_finished =
        |host: &Endpoint| done.iter().any(|done| done.finished.contains(&host.to_string()));
    layout.hosts().filter(is_finished).for_each(|job| layout.note_done(job));
    let owners = done.as_ref().map(|done| done.owners.clone()).unwrap_or_default();

    let recording = Config { call_log, owners, ..Config::default() };
    let machines = Machines::create(&layout, &view, layout.seed(), recording, progress)?;
    if let Some(path) = &backend.pcap {
        machines.driver.get().tracer.capture(create(path)?).map_err(unusable(path))?;
    }
    if let Some(Until::Line(pattern)) = &backend.until {
        machines.driver.get().until_line = Some(pattern.clone());
    }
    if let Some(StackRequest { crashes, dir, .. }) = backend.stacks.clone() {
        machines.driver.get().tracer.crashes().dump_at(crashes, dir);
    }

    let cluster = Arc::new(new_cluster(machines.clone(), machines.clone()));
    let phases = async {
        // The clocks must not be behind the files of a setup that has run ahead.
        sleep(done.as_ref().map_or(Duration::ZERO, |done| done.took)).await;
        let setup = done.as_ref().map_or(Setup::Due, |done| done.rest);
        let stop = async {
            tokio::select! {
                biased;
                () = time_workload(&machines, backend.until.as_ref()) => {}
                () = ask_leaders(&*cluster, backend.asks_leaders_at) => {}
            }
        };
        tokio::select! {
            biased;
            stopped = stop_in_start_up(&machines) => stopped,
            result = cluster.run(setup, stop) => result,
        }
    };
    let mut result = machines.driver.drive(phases).await.unwrap_or_else(RunResult::failed);

    let mut inputs = Inputs {
        command: view.command_line,
        environment: view.environment,
        images: images(layout.scenario())?,
        platform: platform::FACTS.clone(),
        ..Inputs::default()
    };
    inputs.files.extend(done.into_iter().flat_map(|done| done.opened));
    inputs.files.extend(layout.copied_files());
    for part in layout.scenario().topology().parts() {
        inputs.files.extend(part.schema());
    }
    add_records(backend, &machines, inputs, &mut result);
    let dumps =
        backend.stacks.as_ref().map(|request| Dumps::take(&mut machines.driver.get(), request));

    cluster.complete(&mut result);
    machines.disks.complete(&mut result);
    add_crash_places(&machines, &mut result);
    if !result.exits.is_empty() {
        result.uses = machines.uses();
    }
    Ok((result, dumps))
}

/// Creates a file for a record of the tracer.
fn create(path: &Path) -> Result<Box<dyn Write + Send>, Error> {
    let file = File::create(path).map_err(unusable(path))?;
    Ok(Box::new(BufWriter::new(file)))
}

/// Ends a run that reaches its line before the workload begins.
async fn stop_in_start_up(machines: &Machines) -> RunResult {
    machines.driver.line_reached().await;
    if machines.driver.get().origin.is_some() {
        return std::future::pending().await;
    }
    RunResult { stopped_at: Some(Duration::ZERO), ..RunResult::default() }
}

/// Notes that the workload begins, and waits until the run is to stop.
async fn time_workload(machines: &Machines, until: Option<&Until>) {
    let now = machines.now();
    machines.driver.get().origin = Some(now);
    machines.disks.begin(machines.layout().scenario(), now);
    machines.points.begin(now);
    if let Some(fork) = machines.layout().plan().fork {
        let mut driver = machines.driver.get();
        driver.forking = Some(Forking::new(fork, machines.points.clone(), &driver.tracer));
    }

    match until {
        Some(Until::Time(time)) => sleep(*time).await,
        Some(Until::Line(_)) => machines.driver.line_reached().await,
        None => std::future::pending().await,
    }
}

/// Asks who leads after some time. Without a time, it never ends.
async fn ask_leaders(cluster: &impl Phases, after: Option<Duration>) {
    let Some(after) = after else { return std::future::pending().await };
    sleep(after).await;
    cluster.ask_leaders().await;
}

/// Adds to a result what the tracer has recorded.
fn add_records(backend: &Virtual, machines: &Machines, mut inputs: Inputs, result: &mut RunResult) {
    let mut driver = machines.driver.get();
    inputs.files.extend(driver.tracer.opened());

    result.inputs = Some(inputs);
    result.digest = Some(driver.tracer.digest());
    result.digests = driver.forking.take().map(|forking| forking.digests).unwrap_or_default();
    result.cost = CallCounts { all: driver.tracer.calls(), of_probes: driver.probe_calls };
    result.calls = machines.points.take_calls();
    result.incidents = Some(driver.incidents());
    result.stopped_by = driver.reached_line();
    result.printed = driver.take_printed();
    result.claims.append(&mut driver.exits);
    result.wire = driver.take_wire(machines.layout());
    result.has_contact = Some(result.wire.times_of_clients().next().is_some());
    result.interference = driver.tracer.interference();
    result.denied = driver.tracer.all_denied();
    result.liberties = driver.tracer.liberties().iter().map(ToString::to_string).collect();
    result.shortage = driver.tracer.has_met_full_host().then(shortage::full_disk);
    if let Some(Failure { kind: Kind::NotReady, detail, .. }) = result.failures.first_mut() {
        detail.extend(result.liberties.iter().map(|liberty| format!("\n{liberty}")));
    }

    if let (Some(path), Err(error)) = (&backend.call_log, driver.tracer.flush_log()) {
        result.failures.push(Failure::new(Kind::Broken, unusable(path)(error).to_string()));
    }
    if let (Some(path), Err(error)) = (&backend.pcap, driver.tracer.finish_capture()) {
        result.failures.push(Failure::new(Kind::Broken, unusable(path)(error).to_string()));
    }
}

/// Names the instruction at which a host has crashed, in the messages about that.
fn add_crash_places(machines: &Machines, result: &mut RunResult) {
    for (host, place) in machines.driver.get().tracer.crash_places() {
        // A worker has brought its own.
        let of_exits = result.exits.iter_mut().filter(|exit| {
            exit.status == Status::Crash
                && exit.sequel != Sequel::ServerWentOn
                && exit.host.to_string() == host
        });
        let of_failures = result.failures.iter_mut().filter_map(|one| one.exit_message(host));
        for message in of_failures.chain(of_exits.map(|exit| &mut exit.detail)) {
            *message += &format!("\n{PLACE_LABEL}{}", printable(place));
        }
    }
}
