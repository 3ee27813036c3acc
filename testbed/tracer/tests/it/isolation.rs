//! Machines share nothing but the network and the directories that they are given.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use root::RUN;
use splitbrain_tracer::{Command, Config, Tracer};
use tempfile::TempDir;
use world::Network;

use crate::harness::{in_crate, machine, native, one_machine, start, traced};

const CLAIM: &str = "exec python3 -BS tests/programs/claim.py";

/// Two machines, each with its own directory and a shared one.
struct Cluster {
    tracer: Tracer,
    now: Duration,
    _dir: TempDir,
}

impl Cluster {
    fn start(network: Option<Network>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        for name in ["n1", "n2", "shared"] {
            fs::create_dir(dir.path().join(name)).unwrap();
        }

        let machines = [1, 2].map(|id| {
            let mut machine = machine(id);
            machine.directories = vec![machine.name.clone().into(), "shared".into()];
            machine
        });
        let config = Config {
            directory: dir.path().into(),
            machines: machines.into(),
            network,
            ..one_machine()
        };
        Self { tracer: start(config).unwrap(), now: Duration::ZERO, _dir: dir }
    }

    /// What a script prints until it ends, or waits for ever.
    fn output(&mut self, machine: usize, script: &str) -> String {
        let command = Command { merges_output: true, ..Command::shell(script) };
        let tracee = self.tracer.spawn(machine, &in_crate(&command)).unwrap();
        while let Some(next) = self.tracer.run(self.now).unwrap() {
            self.now = next;
        }
        String::from_utf8_lossy(&self.tracer.streams(tracee).stderr).trim().to_owned()
    }
}

#[test]
#[ignore = "needs virtual time"]
fn names_and_locks_belong_to_one_machine_until_it_loses_power() {
    let claim = format!("{CLAIM} '{}/host' {RUN}/shared/ours", env!("CARGO_TARGET_TMPDIR"));
    let mut cluster = Cluster::start(Some(Network::new(1)));

    assert_eq!(cluster.output(0, &claim), "");
    assert_eq!(cluster.output(1, &claim), "flock:ours lockf:ours");
    assert_eq!(Cluster::start(Some(Network::new(1))).output(0, &claim), "", "in another run");
    assert_eq!(
        cluster.output(0, &claim),
        "/tmp /var/tmp /run /dev/shm ipc abstract port flock:host lockf:host flock:ours lockf:ours"
    );

    cluster.tracer.power_off(0);
    assert_eq!(cluster.output(0, &claim), "");
    assert_eq!(cluster.output(1, "ls /tmp/my-*"), "/tmp/my-server.lock");
}

#[test]
#[ignore = "needs virtual time"]
fn locks_on_a_file_of_the_real_machine_work_as_on_linux() {
    let file = tempfile::NamedTempFile::new_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let command = Command::shell(&format!("python3 -BS tests/programs/locks.py {:?}", file.path()));
    assert_eq!(traced(one_machine(), &command).unwrap().stdout, native(&command));
}

#[test]
#[ignore = "needs virtual time"]
fn machines_without_a_network_have_their_own_directories_and_process_ids() {
    let mut cluster = Cluster::start(None);
    let list = format!("mkdir /tmp/my-server; ls {RUN}");
    assert_eq!(cluster.output(0, &list), "n1\nshared");
    assert_eq!(cluster.output(1, &list), "n2\nshared");

    let mut ids = BTreeSet::new();
    for _ in 0..2 {
        for machine in [0, 1, 0, 1] {
            assert!(ids.insert(cluster.output(machine, "echo $$")), "{ids:?}");
        }
        cluster.tracer.power_off(0);
    }
}

#[test]
#[ignore = "needs virtual time"]
fn proc_shows_the_sockets_and_the_processes_of_the_machine() {
    // This is how `ss -p` finds the owner of the port 4444.
    let owner = "inode=$(awk '/:115C 00000000:0000 0A/ { print $10 }' /proc/net/tcp); \
                 cat $(find /proc/[0-9]*/fd -lname socket:?$inode? -printf %h/../comm 2>&-); \
                 grep -o @.* /proc/net/unix; grep -h python /proc/[0-9]*/comm";
    let mut cluster = Cluster::start(Some(Network::new(1)));
    cluster.output(0, CLAIM);

    assert_eq!(cluster.output(0, owner), "python3\n@my-server\npython3");
    assert_eq!(cluster.output(1, owner), "");
}

/// Regression: Galera's state transfer waits until `ss` shows its listener.
#[test]
#[ignore = "needs virtual time"]
fn ss_shows_the_owner_of_a_port_without_a_warning() {
    let list = "ss -nlpH 'sport = :4444' | cut -d '\"' -f 2";
    let mut cluster = Cluster::start(Some(Network::new(1)));
    cluster.output(0, CLAIM);

    assert_eq!(cluster.output(0, list), "python3");
    assert_eq!(cluster.output(1, list), "");
}

#[test]
#[ignore = "needs virtual time"]
fn files_of_proc_and_sys_can_be_opened_and_repeat() {
    let script = "cksum $(find /sys /proc/net/ -type f) $(find /proc -maxdepth 1 -type f) \
                  /proc/mounts /proc/1/cmdline /proc/self/sched /proc/sys/fs/file-nr; \
                  readlink /proc/self/fd/0";
    for has_network in [false, true] {
        let output = || Cluster::start(has_network.then(|| Network::new(1))).output(0, script);
        let first = output();
        assert!(
            first.contains("/sys/devices/system/cpu/online") && !first.contains(": "),
            "{first}"
        );
        assert_eq!(first, output());
    }
}
