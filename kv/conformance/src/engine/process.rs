//! An engine in a child process, which can be killed and limited, and may abort or hang.
//!
//! The child is the test's own program, which runs the same test. Environment variables tell it its
//! task, and it reports in lines on stderr.

#![allow(clippy::disallowed_methods, reason = "real processes take real time")]

use std::env;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{self, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use kv::engine::EngineKind;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::{check_recovery, in_dir, open, temporary_dir, write_batches};

/// The variables: the engine's name, the task, and its directory.
const ENGINE: &str = "KV_CONFORMANCE_ENGINE";
const TASK: &str = "KV_CONFORMANCE_TASK";
const DIR: &str = "KV_CONFORMANCE_DIR";

/// The task of writing batches until that fails. Any other is the number of a damage.
const WRITE: &str = "write";
const BATCHES_MAX: u64 = 200;

/// The beginnings of a child's lines.
const ACKNOWLEDGED: &str = "acknowledged ";
pub(super) const FAILED: &str = "failed: ";

/// A child that prints nothing for this long hangs.
const SILENCE_MAX: Duration = Duration::from_secs(120);

const KILLS: usize = 20;

/// The task of this process, if it is a child.
pub(super) struct Task {
    /// The name of the engine. One test may check several.
    pub(super) engine: String,
    pub(super) dir: PathBuf,
    /// The number of a damage. Without one, it writes batches.
    pub(super) damage: Option<u64>,
}

impl Task {
    pub(super) fn of_this_process() -> Option<Self> {
        Some(Self {
            engine: env::var(ENGINE).ok()?,
            dir: env::var_os(DIR)?.into(),
            damage: env::var(TASK).ok()?.parse().ok(),
        })
    }
}

/// Writes batches until that fails, and reports each.
pub(super) fn write_and_report(kind: EngineKind, dir: &Path) {
    let written = open(kind, &in_dir(dir)).and_then(|engine| {
        let acknowledge = |count| eprintln!("{ACKNOWLEDGED}{count}");
        write_batches(engine.as_ref(), BATCHES_MAX, acknowledge)
    });
    if let Err(error) = written {
        eprintln!("{FAILED}{error}");
    }
}

/// A running child. Dropping it kills it.
pub(super) struct Child {
    process: process::Child,
    lines: Receiver<String>,
}

impl Child {
    /// Starts a child whose files can have at most `file_blocks` blocks of 512 bytes.
    pub(super) fn start(
        kind: EngineKind,
        task: &str,
        dir: &Path,
        file_blocks: Option<u64>,
    ) -> Self {
        // With the signal ignored, a write beyond the limit is cut short and then fails.
        let limit = file_blocks.map_or_else(String::new, |blocks| format!("ulimit -f {blocks};"));
        let mut command = Command::new("sh");
        command.args(["-c", &format!("trap '' XFSZ; {limit} exec \"$@\""), "sh"]);
        command.arg(env::current_exe().expect("the test has a program"));

        // The test harness names each thread after its test.
        if let Some(test) = thread::current().name().filter(|name| *name != "main") {
            command.args([test, "--exact", "--include-ignored", "--nocapture"]);
        }
        command.env(ENGINE, kind.name()).env(TASK, task).env(DIR, dir);

        let spawned = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn();
        let mut process = spawned.expect("the test's program can be started");
        let stderr = BufReader::new(process.stderr.take().expect("it is piped"));

        let (sender, lines) = mpsc::channel();
        thread::spawn(move || {
            stderr.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        Self { process, lines }
    }

    /// The next line, unless the child has ended. Panics if it hangs.
    fn line(&self, event: &str) -> Option<String> {
        let line = self.lines.recv_timeout(SILENCE_MAX);
        assert!(line != Err(RecvTimeoutError::Timeout), "the engine hangs after {event}");
        line.ok()
    }

    /// The remaining lines.
    pub(super) fn rest(self, event: &str) -> Vec<String> {
        std::iter::from_fn(|| self.line(event)).collect()
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The highest number of batches that these lines acknowledge.
fn acknowledged(lines: &[String]) -> u64 {
    let counts = lines.iter().filter_map(|line| line.strip_prefix(ACKNOWLEDGED)?.parse().ok());
    counts.max().unwrap_or(0)
}

pub(super) fn check_kills(kind: EngineKind) {
    let mut rng = StdRng::seed_from_u64(4);
    for _ in 0..KILLS {
        let dir = temporary_dir();
        let mut child = Child::start(kind, WRITE, dir.path(), None);

        // The time of one batch is measured, so that the kill strikes within the next.
        let mut lines = Vec::new();
        let mut batch_time = Duration::ZERO;
        for _ in 0..rng.random_range(2..8) {
            let started = Instant::now();
            lines.extend(child.line("a write"));
            batch_time = started.elapsed();
        }
        assert!(acknowledged(&lines) > 0, "the child process writes nothing: {lines:?}");

        thread::sleep(batch_time.mul_f64(rng.random()));
        child.process.kill().expect("a child can be killed");
        lines.extend(child.rest("a kill"));
        check_recovery(kind, &in_dir(dir.path()), acknowledged(&lines), "a kill");
    }
}

/// A limit on the size of files stands for the full disk, since that needs no privileges.
pub(super) fn check_full_disk(kind: EngineKind) {
    let mut failures = 0;
    for blocks in [1, 30, 100, 170, 400, 1000, 2500] {
        let dir = temporary_dir();
        let lines = Child::start(kind, WRITE, dir.path(), Some(blocks)).rest("a full disk");

        let has_failed = lines.iter().any(|line| line.starts_with(FAILED));
        let acknowledged = acknowledged(&lines);
        assert!(has_failed || acknowledged == BATCHES_MAX, "a full disk ends {kind}: {lines:?}");
        check_recovery(kind, &in_dir(dir.path()), acknowledged, "a full disk");

        // It would not reach a higher limit either.
        if !has_failed {
            break;
        }
        failures += 1;
    }
    assert!(failures > 0, "{kind} reports no error on a full disk");
}
