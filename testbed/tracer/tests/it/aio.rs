//! Linux AIO, and what a disk makes of it.

use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use splitbrain_tracer::{CallEffect, Command, DiskConfig, DiskFailure, Hook};

use crate::files::Site;
use crate::harness::{Execution, compile, native, start, traced};

static PROGRAM: LazyLock<PathBuf> = LazyLock::new(|| compile("cc", "aio.c", &["-pthread"]));

fn command(dir: &Path, case: &str) -> Command {
    let arguments = vec![dir.into(), case.into()];
    Command { program: PROGRAM.clone(), arguments, ..Command::default() }
}

fn tracked() -> Site {
    let site = Site::new(DiskConfig::default());
    site.disk.track();
    site
}

fn run(site: &Site, case: &str) -> Execution {
    traced(site.config(), &command(root::RUN.as_ref(), case)).unwrap()
}

#[test]
#[ignore = "needs virtual time"]
fn requests_work_as_on_linux_and_repeat() {
    let ran = run(&tracked(), "calls");
    assert_eq!(ran, run(&tracked(), "calls"));

    let natively = native(&command(tracked().dir.path(), "calls"));
    let is_comparable = |line: &&str| !line.starts_with('~');
    assert_eq!(
        Vec::from_iter(ran.stdout.lines().filter(is_comparable)),
        Vec::from_iter(natively.lines().filter(is_comparable))
    );
    assert!(ran.stdout.contains("~unaligned: -22\n~buffered: -95\n~growing: -11\n"), "as on ext4");
}

#[test]
#[ignore = "needs virtual time"]
fn power_loss_spares_exactly_the_synced_writes() {
    let site = tracked();
    run(&site, "durability");
    assert_eq!(
        site.survivors().replace('\0', ""),
        "fdsync=new fsync=new o_dsync=new rwf_dsync=new rwf_sync=new "
    );
}

#[test]
#[ignore = "needs virtual time"]
fn write_in_flight_outlasts_its_program_but_not_the_power() {
    for (seconds, survivors) in [(2, 0), (4, 1)] {
        let site = tracked();
        site.disk.set_delay(Duration::from_secs(3));
        assert_eq!(run(&site, "in flight").time.as_secs(), 0);

        site.disk.lose_power(Duration::from_secs(seconds)).unwrap();
        assert_eq!(site.disk.files().len(), survivors, "after {seconds} s");
    }
}

#[test]
#[ignore = "needs virtual time"]
fn event_reports_a_full_disk_and_a_failed_sync() {
    for (failure, output) in
        [(DiskFailure::Full, "log: -28\n"), (DiskFailure::FailedSync, "log: -5\n")]
    {
        let site = tracked();
        site.disk.arm(failure, Duration::ZERO);
        assert_eq!(run(&site, "one write").stdout, output);
        assert!(!site.survivors().contains("new"));
    }
}

#[test]
#[ignore = "needs virtual time"]
fn torn_write_does_not_complete() {
    let site = tracked();
    site.disk.tear_next_write(Duration::ZERO);
    run(&site, "in flight");
    assert!(site.disk.has_failed(DiskFailure::TornWrite));
}

/// Halts a program at each point, until the test has taken it.
#[derive(Debug, Default)]
struct EveryPoint(Mutex<Option<String>>);

impl Hook for EveryPoint {
    fn before(&self, CallEffect { effect, subject, .. }: &CallEffect, _now: Duration) {
        *self.0.lock() = Some(format!("before {effect:?} {}", subject.escape_ascii()));
    }

    fn after(&self, CallEffect { effect, subject, .. }: &CallEffect, _now: Duration) {
        *self.0.lock() = Some(format!("after {effect:?} {}", subject.escape_ascii()));
    }

    fn is_halted(&self) -> bool {
        self.0.lock().is_some()
    }

    fn hold(&self) -> Option<Duration> {
        None
    }
}

#[test]
#[ignore = "needs virtual time"]
fn each_request_of_a_list_has_its_own_points() {
    let site = tracked();
    let hook = Arc::new(EveryPoint::default());
    let command = Command { hook: Some(hook.clone()), ..command(root::RUN.as_ref(), "list") };
    let mut tracer = start(site.config()).unwrap();
    let program = tracer.spawn(0, &command).unwrap();

    let mut points = Vec::new();
    let mut time = Some(Duration::ZERO);
    while let Some(now) = time {
        let next = tracer.run(now).unwrap();
        match hook.0.lock().take() {
            Some(point) => points.push(format!("{point}, {} written", site.disk.files().len())),
            None => time = next,
        }
    }

    assert!(tracer.status(program).unwrap().success());
    assert_eq!(
        points,
        [
            "before Write a, 0 written",
            "after Write a, 1 written",
            "before Write b, 1 written",
            "after Write b, 2 written",
            "before Sync a, 2 written",
            "after Sync a, 2 written",
        ]
    );
}
