//! Runs a program within limits of time, memory and output.

use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{ChildStdout, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use anyhow::Context;
use procfs_core::FromRead as _;
use procfs_core::process::Stat;

/// Maximum size in bytes of the output that is kept.
const OUTPUT_MAX: u64 = 16 << 20;
/// Poll interval for the memory of a program.
const WATCH_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) fn cores() -> u64 {
    thread::available_parallelism().map_or(1, |cores| cores.get() as u64)
}

/// Maximum memory in bytes of a program with all its processes. The model checker needs less than
/// 2 GiB for the bounds of the labs, and builds and runs use all cores.
pub(crate) fn memory_max() -> u64 {
    cores().max(4) << 30
}

/// Finds a program in `PATH`.
pub(crate) fn in_path(name: &str) -> Option<PathBuf> {
    let found = env::split_paths(&env::var_os("PATH")?)
        .map(|dir| dir.join(name))
        .find(|path| path.is_file());
    std::path::absolute(found?).ok()
}

/// Result of a program.
pub struct Ended {
    /// The exit code. `None` after a limit of time or memory, or a signal.
    pub code: Option<i32>,
    /// Standard output.
    pub text: String,
}

impl Ended {
    /// Whether a single test has passed. A test that ends its process with 0 has not.
    pub(crate) fn has_passed(&self) -> bool {
        self.code == Some(0) && self.text.contains("\ntest result: ok. 1 passed;")
    }
}

/// A command that runs a program without isolation, with limited memory and processor time for
/// each process. The latter ends compilers that outlive their killed cargo.
pub(crate) fn limited(directory: &Path, program: &Path) -> Command {
    let mut command = Command::new("sh");
    let limits = "ulimit -d \"$0\" 2>/dev/null; ulimit -t 14400; exec \"$@\"";
    command
        .args(["-c", limits, &(memory_max() >> 10).to_string()])
        .arg(program)
        .current_dir(directory);
    command
}

/// Runs a command with a short input. Kills it after the timeout, or when its processes together
/// have too much memory.
#[expect(clippy::disallowed_methods, reason = "it waits for a real process")]
pub(crate) fn run(command: &mut Command, input: &str, timeout: Duration) -> anyhow::Result<Ended> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().with_context(|| format!("cannot start {command:?}"))?;
    if let Some(mut stdin) = child.stdin.take() {
        let _ = stdin.write_all(input.as_bytes()); // The program need not read it.
    }
    let receiver = read_in_background(child.stdout.take().context("the output is a pipe")?);

    let began = Instant::now();
    let mut text = None;
    let mut is_killed = false;
    // A program may close its output and go on.
    while text.is_none() || child.try_wait()?.is_none() {
        // Most programs end before the first poll, which reads all of `/proc`.
        let is_watched = began.elapsed() >= WATCH_INTERVAL;
        if began.elapsed() > timeout || (is_watched && memory_of(child.id()) > memory_max()) {
            child.kill()?;
            is_killed = true;
            break;
        }
        match text {
            None => text = receiver.recv_timeout(WATCH_INTERVAL).ok(),
            Some(_) => thread::sleep(Duration::from_millis(2)),
        }
    }

    let status = child.wait()?;
    // A descendant of a killed program may keep the pipe open, so this wait is bounded.
    let text = text.or_else(|| receiver.recv_timeout(10 * WATCH_INTERVAL).ok()).unwrap_or_default();
    // Bubblewrap reports a signal as a shell does.
    let code = status.code().filter(|code| !is_killed && *code <= 128);
    Ok(Ended { code, text: String::from_utf8_lossy_owned(text) })
}

/// Reads a pipe to its end, and then sends its first [`OUTPUT_MAX`] bytes.
fn read_in_background(mut output: ChildStdout) -> mpsc::Receiver<Vec<u8>> {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        let mut kept = Vec::new();
        if output.by_ref().take(OUTPUT_MAX).read_to_end(&mut kept).is_ok() {
            // A full pipe would block the program.
            let _ = io::copy(&mut output, &mut io::sink());
        }
        let _ = sender.send(kept);
    });
    receiver
}

/// The resident bytes of a process and its descendants. 0 where there is no `/proc`.
fn memory_of(root: u32) -> u64 {
    let Ok(entries) = fs::read_dir("/proc") else { return 0 };
    let mut others: Vec<_> = entries.filter_map(|entry| process_at(&entry.ok()?)).collect();

    let mut found: Vec<_> =
        others.extract_if(.., |process| process.pid == root.cast_signed()).collect();
    let mut pages = 0;
    while let Some(process) = found.pop() {
        pages += process.rss;
        found.extend(others.extract_if(.., |other| other.ppid == process.pid));
    }
    pages * rustix::param::page_size() as u64
}

/// Reads an entry of `/proc`. `None` if it is not a process, or no longer exists.
fn process_at(entry: &fs::DirEntry) -> Option<Stat> {
    entry.file_name().to_str()?.parse::<u32>().ok()?;
    // The parser of `status` refuses a name that is not UTF-8, so a process could hide from it.
    Stat::from_file(entry.path().join("stat")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn program_ends_by_itself_or_at_a_limit() {
        let shell = |script, timeout| {
            run(limited(".".as_ref(), "sh".as_ref()).args(["-c", script]), "fine\n", timeout)
                .unwrap()
        };
        let ended = shell("cat; exit 3", MINUTE);
        assert_eq!((ended.code, &*ended.text), (Some(3), "fine\n"));
        for endless in ["while :; do :; done", "exec >&-; while :; do :; done"] {
            assert_eq!(shell(endless, Duration::from_millis(50)).code, None);
        }
        assert!(!shell("echo 'running 1 test'; exit 0", MINUTE).has_passed());
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn memory_of_a_descendant_counts_whatever_its_name() {
        let script = r"(printf '\377) 1\n(' > /proc/self/comm || exit
            text=$(printf %8000000s x); echo; read end); true";
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = shell.spawn().unwrap();
        child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();

        let bytes = memory_of(child.id());
        child.wait().unwrap();
        assert!((6 << 20..200 << 20).contains(&bytes), "{bytes}");
    }
}
