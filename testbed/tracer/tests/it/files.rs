//! Calls on files, and what a disk makes of them.

use std::fs;
use std::time::Duration;

use splitbrain_tracer::{Command, Config, Disk, DiskConfig, DiskFailure};
use tempfile::TempDir;

use crate::harness::{Execution, machine, native, one_machine, traced};

/// Helpers for the scripts of these tests.
const PRELUDE: &str = "
import mmap, os, sys, threading, time
os.chdir(sys.argv[1])
def put(name, text, flags=0):
    file = os.open(name, os.O_RDWR | os.O_CREAT | flags)
    os.write(file, text.encode())
    return file
";

fn python(script: &str, dir: &std::path::Path) -> Command {
    Command {
        program: "/usr/bin/python3".into(),
        arguments: vec!["-BSc".into(), script.into(), dir.into()],
        ..Command::default()
    }
}

/// A directory that is the disk of a machine.
pub(crate) struct Site {
    pub(crate) dir: TempDir,
    pub(crate) disk: Disk,
}

impl Site {
    pub(crate) fn new(config: DiskConfig) -> Self {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let disk = Disk::new(DiskConfig { directory: dir.path().into(), ..config });
        Self { dir, disk }
    }

    pub(crate) fn config(&self) -> Config {
        let mut config = Config { directory: self.dir.path().into(), ..one_machine() };
        config.machines[0].disk = Some(self.disk.clone());
        config
    }

    fn run(&self, script: &str) -> Execution {
        run(self.config(), script)
    }

    /// The content of all files that have any after a power loss.
    pub(crate) fn survivors(&self) -> String {
        self.disk.lose_power(Duration::ZERO).unwrap();
        let read = |name| fs::read_to_string(self.dir.path().join(name)).unwrap();
        let files = self.disk.files();
        files.iter().map(|name| format!("{}={} ", name.display(), read(name))).collect()
    }
}

fn run(config: Config, script: &str) -> Execution {
    traced(config, &python(&format!("{PRELUDE}{script}"), root::RUN.as_ref())).unwrap()
}

#[test]
#[ignore = "needs virtual time"]
fn calls_on_files_work_as_on_linux_and_repeat() {
    let script = include_str!("../programs/files.py");
    let [first, second] = [(); 2].map(|()| {
        let site = Site::new(DiskConfig { needs_directory_syncs: true, ..DiskConfig::default() });
        site.disk.track();
        site.run(script)
    });
    assert_eq!(first, second);

    let natively = native(&python(script, Site::new(DiskConfig::default()).dir.path()));
    let is_comparable = |line: &&str| !line.starts_with('~');
    assert_eq!(
        Vec::from_iter(first.stdout.lines().filter(is_comparable)),
        Vec::from_iter(natively.lines().filter(is_comparable))
    );
}

#[test]
#[ignore = "needs virtual time"]
fn power_loss_spares_exactly_what_is_durable() {
    let site = Site::new(DiskConfig { exempt: ["events".into()].into(), ..DiskConfig::default() });
    site.run("for name in 'emptied', 'grown', 'overwritten': put(name, 'old')");
    site.disk.track();
    site.run(
        "
put('all', 'new'); os.sync()
os.pwrite(put('overwritten', ''), b'X', 1)
os.fsync(put('next', 'new')); os.rename('next', 'renamed'); put('renamed', 'er', os.O_APPEND)
os.write(os.dup(put('dsync', 'new', os.O_DSYNC)), b'er')
os.copy_file_range(put('all', ''), put('copied', ''), 9)
os.sendfile(put('sent', ''), put('all', ''), 0, 9)
mmap.mmap(put('mapped', 'new'), 3)[0] = ord('N')
put('events', 'new')
put('emptied', '', os.O_TRUNC)
os.posix_fallocate(put('grown', 'new', os.O_APPEND), 0, 9000)
",
    );

    // The syncs of `dsync` have committed the size of `renamed`, but not its data.
    assert_eq!(
        site.survivors(),
        "all=new dsync=newer emptied=old grown=old overwritten=old renamed=new\0\0 "
    );
    assert_eq!(fs::read(site.dir.path().join("events")).unwrap(), b"new");
}

#[test]
#[ignore = "needs virtual time"]
fn slow_sync_lets_other_threads_run_and_does_not_cover_their_writes() {
    let site = Site::new(DiskConfig::default());
    site.disk.track();
    site.disk.set_delay(Duration::from_secs(3));

    let script =
        "log = put('log', 'a'); threading.Timer(1, os.write, [log, b'b']).start(); os.fsync(log)";
    assert_eq!(site.run(script).time.as_secs(), 3);
    assert_eq!(site.survivors(), "log=a ");
}

#[test]
#[ignore = "needs virtual time"]
fn strict_model_undoes_names_since_the_sync_of_their_directory() {
    let site = Site::new(DiskConfig { needs_directory_syncs: true, ..DiskConfig::default() });
    site.run("os.mkdir('dir'); put('dir/removed', 'old'); put('state', 'old')");
    site.disk.track();
    site.run(
        "
put('kept', 'new', os.O_SYNC); os.fsync(os.open('.', os.O_RDONLY))
put('next', 'new', os.O_SYNC); os.rename('next', 'state')
os.unlink('dir/removed'); os.rmdir('dir')
os.mkdir('dir'); os.link('kept', 'dir/linked'); os.unlink('kept')
",
    );
    assert_eq!(site.survivors(), "dir/removed=old kept=new state=old ");
}

#[test]
#[ignore = "needs virtual time"]
fn program_meets_a_full_disk_and_a_failed_sync() {
    let site = Site::new(DiskConfig::default());
    site.disk.track();
    site.run("put('log', 'old')");
    site.disk.arm(DiskFailure::Full, Duration::ZERO);
    site.disk.arm(DiskFailure::FailedSync, Duration::ZERO);

    let ran = site.run(
        "
log = put('log', '', os.O_APPEND)
for call in [lambda: os.write(log, bytes(5000))] * 2 + [lambda: os.fsync(log)] * 2:
    try: print(call())
    except OSError as error: print(error.strerror)
print(os.statvfs('.').f_bavail)
",
    );
    assert_eq!(ran.stdout, "4093\nNo space left on device\nInput/output error\nNone\n0\n");
}

#[test]
#[ignore = "needs virtual time"]
fn change_from_another_machine_is_durable_and_a_file_keeps_its_status() {
    let site = Site::new(DiskConfig::default());
    site.disk.track();
    let status = site.run("time.sleep(2); print(os.fstat(put('log', 'node')))").stdout;
    assert_eq!(site.run("print(os.stat('log'))").stdout, status);

    let mut config = site.config();
    config.machines.insert(0, machine(254));
    run(config, "put('log', 'c')");
    assert_eq!(site.survivors(), "log=code ");
}

#[test]
#[ignore = "needs virtual time"]
fn msync_and_synchronous_writes_cover_only_their_ranges() {
    let site = Site::new(DiskConfig::default());
    site.run("for name in 'dsync', 'forked', 'linked', 'ranged': put(name, '.' * 4 * 4096)");
    site.disk.track();
    site.run(
        "
put('dsync', 'a'); os.pwrite(put('dsync', '', os.O_DSYNC), b'b', 4096)
def store(name):
    memory = mmap.mmap(put(name, ''), 3 * 4096, offset=4096)
    memory[::4096] = b'abc'
    return memory
store('ranged').flush(4096, 1)
memory = store('linked'); os.link('linked', 'other'); os.unlink('linked'); memory.flush()
memory = store('forked'); os.fsync(put('forked', ''))
if os.fork(): os.wait()
else: memory[0] = ord('X')
",
    );
    assert_eq!(site.survivors().replace('.', ""), "dsync=b forked=abc other=abc ranged=b ");
}

/// Regression: each of the first three made its file durable.
#[test]
#[ignore = "needs virtual time"]
fn syncs_that_linux_ignores_make_nothing_durable() {
    let site = Site::new(DiskConfig::default());
    site.run("for name in 'ignored', 'synced': put(name, '.')");
    site.disk.track();
    site.run(
        "
import ctypes
libc = ctypes.CDLL(None); libc.mmap.restype = ctypes.c_void_p
def msync(fd):
    address = libc.mmap(None, 1, mmap.PROT_READ, mmap.MAP_SHARED, fd, 0)
    assert libc.msync(ctypes.c_void_p(address), 1, 4) == 0
put('ignored', 'a')
assert libc.fsync(os.open('ignored', os.O_PATH)) == -1
assert libc.syncfs(os.open('/proc/self', os.O_RDONLY)) == 0
msync(os.open('ignored', os.O_RDONLY))
msync(put('synced', 'b'))
",
    );
    assert_eq!(site.survivors(), "ignored=. synced=b ");
}

/// Regression: each of these let MariaDB pass a power loss without syncs.
#[test]
#[ignore = "needs virtual time"]
fn file_is_on_the_disk_whether_or_not_it_was_mapped() {
    let site = Site::new(DiskConfig::default());
    site.run("for name in 'refused', 'unmapped': put(name, 'old')");
    site.disk.track();
    site.run(
        "
try: mmap.mmap(os.open('refused', os.O_RDONLY), 3)
except PermissionError: put('refused', 'new')
mmap.mmap(put('unmapped', ''), 3).close(); put('unmapped', 'new')
assert os.stat('refused').st_dev != os.stat(os.memfd_create('memory')).st_dev
",
    );
    assert_eq!(site.survivors(), "refused=old unmapped=old ");
}

#[test]
#[ignore = "needs virtual time"]
fn emptied_file_is_written_when_its_last_descriptor_goes() {
    let site = Site::new(DiskConfig::default());
    site.run("for name in 'exited', 'open', 'redirected': put(name, 'old')");
    site.disk.track();
    site.run(
        "
os.close(os.dup(put('open', 'new', os.O_TRUNC)))
os.system('echo -n new > redirected; exec > exited; echo -n new')
time.sleep(6)
",
    );
    assert_eq!(site.survivors(), "exited=new redirected=new ");
}

/// Regression: each of these made itself, and all earlier changes of names, durable.
#[test]
#[ignore = "needs virtual time"]
fn unusual_changes_need_a_commit_like_any_other() {
    let site = Site::new(DiskConfig::default());
    site.run("for name in 'one', 'other', 'punched': put(name, name)\nos.mkfifo('fifo')");
    let mode = || fs::metadata(site.dir.path().join("one")).unwrap().permissions();
    let first_mode = mode();
    site.disk.track();
    site.run(
        "
import ctypes, socket
assert ctypes.CDLL(None).renameat2(-100, b'one', -100, b'other', 2) == 0
assert open('one').read() == 'other'
os.chmod('other', 0o400); os.utime('other', (5, 5))
os.unlink('fifo')
mmap.mmap(put('punched', ''), 7).madvise(mmap.MADV_REMOVE)
",
    );

    assert_eq!(site.survivors(), "one=one other=other punched=punched ");
    assert_eq!(mode(), first_mode);
    assert_eq!(site.run("print(os.path.getmtime('one') > 5)").stdout, "True\n");
    assert!(site.dir.path().join("fifo").exists());
    assert_eq!(site.disk.spared(), []);
}

/// Regression: the copy made all of its file durable.
#[test]
#[ignore = "needs virtual time"]
fn synchronous_copy_covers_only_its_range() {
    let site = Site::new(DiskConfig::default());
    site.run("put('source', 'b'); put('target', '.' * 2 * 4096)");
    site.disk.track();
    site.run(
        "
put('target', 'a')
assert os.copy_file_range(put('source', ''), put('target', '', os.O_DSYNC), 1, 0, 4096) == 1
",
    );
    assert_eq!(site.survivors().replace('.', ""), "source=b target=b ");
}

/// Regression: a second writer took its data for durable.
#[test]
#[ignore = "needs virtual time"]
fn each_open_file_reports_a_failed_sync_once() {
    let site = Site::new(DiskConfig::default());
    site.disk.track();
    site.disk.arm(DiskFailure::FailedSync, Duration::ZERO);

    let ran = site.run(
        "
def sync(file):
    try: os.fsync(file); print('ok')
    except OSError: print('error')
first, second = put('log', 'a'), put('log', 'b')
copy = os.dup(first)
for file in first, copy, second, second: sync(file)
sync(put('log', ''))
",
    );
    assert_eq!(ran.stdout, "error\nok\nerror\nok\nok\n");
}
