//! What a message says about hosts that do not start: their logs, the system calls that they were
//! denied, and the addresses on which they listen. Each text is a series of further lines.

use std::fs::{self, File};
use std::path::Path;

use testbed::cluster::Endpoint;
use testbed::problem::listed;

use crate::host::excerpt::last_lines_of;
use crate::host::launch::TAIL_BYTES_MAX;
use crate::host::process::tail;
use crate::host::{Hosts, denied};

/// Maximum numbers of hosts whose addresses are shown, and of the logs that a server writes itself.
const HOSTS_SHOWN: usize = 5;
const OWN_LOGS_SHOWN: usize = 2;

/// Describes running hosts, of which some do not serve. Only one gets all details: the suspect, or
/// else the one that listens on the fewest addresses.
pub(super) fn of_silent(
    hosts: &dyn Hosts,
    running: impl Iterator<Item = Endpoint>,
    suspect: Option<Endpoint>,
) -> String {
    let mut running: Vec<_> = running.collect();
    running.sort_by_cached_key(|&host| {
        let listeners = hosts.listeners(host).into_iter().flatten();
        let reachable = listeners.filter(|listener| listener.is_reachable()).count();
        (Some(host) != suspect, host.node().is_none(), reachable)
    });
    let Some(&first) = running.first() else { return String::new() };

    let mut text = addresses(hosts, first).unwrap_or_else(|| format!("\n{first} runs"));
    text += &logs(hosts, first);
    text += &own_logs(hosts, first);
    if let Some(hardware) = hosts.hardware() {
        text += &denied::remark(&hardware.denied_calls(first));
    }

    text.extend(
        running.iter().take(HOSTS_SHOWN).skip(1).filter_map(|host| addresses(hosts, *host)),
    );
    text
}

/// What the summary of a process that has exited lacks. Another process may have taken its port.
pub(super) fn of_exited(hosts: &dyn Hosts, host: Endpoint) -> String {
    let mut text = own_logs(hosts, host);
    if let Some(kind) = host.node().and_then(|_| hosts.layout().scenario().topology().part_of(host))
    {
        text += &format!("\n{host} is of the kind {}", kind.name);
    }
    if let Some(listeners) = hosts.listeners(host).filter(|listeners| !listeners.is_empty()) {
        text += &format!("\nother processes of {host} listen on {}", listed(listeners));
    }
    text
}

/// `None` if the backend does not know them.
fn addresses(hosts: &dyn Hosts, host: Endpoint) -> Option<String> {
    let listeners = hosts.listeners(host)?;
    if listeners.is_empty() {
        return Some(format!("\n{host} runs, but listens on no TCP or UDP port"));
    }

    let mut text = format!("\n{host} listens on {}", listed(&listeners));
    if !listeners.iter().all(|listener| listener.is_reachable()) {
        let ip = hosts.layout().ip(host);
        text += &format!("; clients and peers reach only what listens on {{ip}}, which is {ip}");
    }
    Some(text)
}

/// The ends of what the processes of a host have printed.
fn logs(hosts: &dyn Hosts, host: Endpoint) -> String {
    hosts.write_logs();
    let layout = hosts.layout();

    // A container has one log for all its processes.
    let mut text = end_of("log", &layout.log(host, None)).unwrap_or_default();
    for name in layout.servers(host).into_iter().filter_map(|server| server.name) {
        text.extend(end_of(&format!("log of process {name}"), &layout.log(host, Some(&name))));
    }
    text
}

/// The ends of the files `{dir}/*.log` that the servers write themselves.
fn own_logs(hosts: &dyn Hosts, host: Endpoint) -> String {
    let layout = hosts.layout();
    let mut printed = layout.outputs(host);
    printed.push(layout.log(host, None));

    let mut files: Vec<_> = fs::read_dir(layout.dir(host))
        .into_iter()
        .flatten()
        .flatten()
        .filter(|file| file.metadata().is_ok_and(|status| status.is_file() && status.len() > 0))
        .map(|file| file.path())
        .filter(|path| path.extension().is_some_and(|end| end == "log") && !printed.contains(path))
        .collect();
    files.sort();

    let shown = files.iter().take(OWN_LOGS_SHOWN);
    shown
        .filter_map(|path| end_of(&format!("file {}", path.file_name()?.display()), path))
        .collect()
}

fn end_of(name: &str, path: &Path) -> Option<String> {
    let end = tail(&File::open(path).ok()?, 0, TAIL_BYTES_MAX);
    Some(last_lines_of(name, &String::from_utf8_lossy(&end)))
}
