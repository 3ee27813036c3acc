//! Runs programs within limits, and foreign code in isolation.
//!
//! A [`Sandbox`] is made by bubblewrap, with new namespaces of all kinds. A program in it has no
//! network, and sees only the system's directories, the toolchains, and what its caller mounts.

use std::ffi::OsString;
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use anyhow::Context;

/// Maximum size in bytes of the output that is kept.
const OUTPUT_MAX: u64 = 16 << 20;
/// Maximum size in bytes of a file that is written in a sandbox, and of its `/tmp`.
const FILE_MAX: u64 = 1 << 30;
/// Time between two looks at the memory of a program.
const WATCH_INTERVAL: Duration = Duration::from_millis(100);
/// The user whom root becomes for foreign code. No limit on processes applies to root.
const NOBODY: u32 = 65_534;
/// The directories of the system that every sandbox has, read-only.
const SYSTEM: [&str; 7] = ["/usr", "/bin", "/sbin", "/lib", "/lib32", "/lib64", "/etc"];

fn cores() -> u64 {
    thread::available_parallelism().map_or(1, |it| it.get() as u64)
}

/// Maximum memory in bytes of a program with all its processes. The model checker needs less than
/// 2 GiB for the bounds of the labs, and builds and runs use all cores.
fn memory_max() -> u64 {
    cores().max(4) << 30
}

/// Finds a program in `PATH`.
pub(crate) fn in_path(name: &str) -> Option<PathBuf> {
    let found =
        env::split_paths(&env::var_os("PATH")?).map(|it| it.join(name)).find(|it| it.is_file());
    std::path::absolute(found?).ok()
}

/// Result of a program.
pub(crate) struct Ended {
    /// The exit code. `None` after a limit of time or memory, or a signal.
    pub(crate) code: Option<i32>,
    /// Standard output.
    pub(crate) text: String,
}

impl Ended {
    /// Whether a single test has passed. A test that ends its process with 0 has not.
    pub(crate) fn has_passed(&self) -> bool {
        self.code == Some(0) && self.text.contains("\ntest result: ok. 1 passed;")
    }
}

/// A directory or a file that a sandbox has, with its path outside and inside.
pub(crate) enum Mount<'a> {
    Read(&'a Path, &'a Path),
    Write(&'a Path, &'a Path),
    /// An empty directory in memory.
    Scratch(&'a Path),
}

/// The isolation of a grader.
#[derive(Clone)]
pub(crate) struct Sandbox {
    /// Directories that are visible beside those of the system. Their `bin` is in `PATH`.
    toolchains: Vec<PathBuf>,
    /// Directories that stay hidden even if they are below a visible one.
    secrets: Vec<PathBuf>,
    bwrap: PathBuf,
    cargo_home: PathBuf,
    is_root: bool,
}

impl Sandbox {
    /// Checks that this machine can isolate programs. Rust is always among the toolchains.
    ///
    /// # Errors
    /// If it cannot, or a directory does not exist.
    pub(crate) fn new(toolchains: &[PathBuf], secrets: &[&Path]) -> anyhow::Result<Self> {
        let real = |path: &Path| fs::canonicalize(path).with_context(|| path.display().to_string());
        let rust = Path::new(env!("CARGO")).ancestors().nth(2);
        let toolchains = toolchains.iter().map(PathBuf::as_path).chain(rust);
        let home = || env::home_dir().unwrap_or_default().join(".cargo");
        let sandbox = Self {
            toolchains: toolchains.map(real).collect::<Result<_, _>>()?,
            secrets: secrets.iter().map(|it| real(it)).collect::<Result<_, _>>()?,
            bwrap: in_path("bwrap").unwrap_or_default(),
            cargo_home: env::var_os("CARGO_HOME").map_or_else(home, PathBuf::from),
            is_root: fs::metadata("/proc/self").is_ok_and(|it| it.uid() == 0),
        };
        let why = match sandbox.command(&[], "/".as_ref(), "true".as_ref()).output() {
            Ok(output) if output.status.success() => return Ok(sandbox),
            Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
            Err(error) => format!("bwrap: {error}"),
        };
        anyhow::bail!(
            "submissions cannot be isolated here ({why}); install bubblewrap 0.8 or later and allow user \
             namespaces, or pass --no-sandbox to run them with all your rights"
        )
    }

    /// A command that runs foreign code in a working directory.
    pub(crate) fn command(
        &self,
        mounts: &[Mount<'_>],
        directory: &Path,
        program: &Path,
    ) -> Command {
        let mut command = self.bwrap(mounts, directory);
        if self.is_root {
            command.args(["--cap-add", "CAP_SETUID", "--cap-add", "CAP_SETGID", "--", "setpriv"]);
            command.args([format!("--reuid={NOBODY}"), format!("--regid={NOBODY}")]);
            command.args(["--clear-groups", "--inh-caps=-all"]);
        }
        let (processes, memory) = (512 * cores().max(2), memory_max());
        command.args(["--", "prlimit", "--core=0"]);
        command.args([
            format!("--nproc={processes}"),
            format!("--data={memory}"),
            format!("--fsize={FILE_MAX}"),
        ]);
        command.arg("--").arg(program);
        command
    }

    /// A command that only compiles foreign code. It keeps the user, who owns the build directory.
    pub(crate) fn cargo(&self, mounts: &[Mount<'_>], directory: &Path) -> Command {
        let mut command = self.bwrap(mounts, directory);
        command.args(["--", env!("CARGO")]);
        command
    }

    /// Lets foreign code write to a file or a directory.
    pub(crate) fn give(&self, path: &Path) -> io::Result<()> {
        let owner = self.is_root.then_some(NOBODY);
        std::os::unix::fs::lchown(path, owner, owner)
    }

    fn bwrap(&self, mounts: &[Mount<'_>], directory: &Path) -> Command {
        let mut bwrap = Command::new(&self.bwrap);
        bwrap.args(["--unshare-net", "--unshare-pid", "--unshare-ipc", "--unshare-uts"]);
        bwrap.args(["--die-with-parent", "--new-session", "--cap-drop", "ALL"]);
        bwrap.args(["--proc", "/proc", "--dev", "/dev", "--remount-ro", "/dev"]);
        let scratch = |bwrap: &mut Command, path: &Path| {
            bwrap.args(["--perms", "1777", "--size", &FILE_MAX.to_string(), "--tmpfs"]).arg(path);
        };
        // Bubblewrap would create the parents with a mode that admits only their owner.
        let bind = |bwrap: &mut Command, flag: &str, from: &Path, to: &Path| {
            bwrap.arg("--dir").arg(to.parent().unwrap_or(to)).arg(flag).args([from, to]);
        };
        scratch(&mut bwrap, "/tmp".as_ref());
        let crates = ["registry", "config.toml"].map(|it| self.cargo_home.join(it));
        let visible = || {
            SYSTEM
                .iter()
                .map(Path::new)
                .chain(self.toolchains.iter().chain(&crates).map(PathBuf::as_path))
        };
        visible().for_each(|path| bind(&mut bwrap, "--ro-bind-try", path, path));
        for secret in self.secrets.iter().filter(|it| visible().any(|path| it.starts_with(path))) {
            bwrap.arg("--tmpfs").arg(secret);
        }
        for mount in mounts {
            match mount {
                Mount::Read(from, to) => bind(&mut bwrap, "--ro-bind-try", from, to),
                Mount::Write(from, to) => bind(&mut bwrap, "--bind", from, to),
                Mount::Scratch(path) => scratch(bwrap.arg("--dir").arg(path), path),
            }
        }
        bwrap.arg("--dir").arg(directory).args(["--remount-ro", "/", "--chdir"]).arg(directory);
        let mut path = OsString::new();
        self.toolchains.iter().for_each(|it| path.extend([it.as_os_str(), "/bin:".as_ref()]));
        path.push("/usr/local/bin:/usr/bin:/bin");
        bwrap.env_clear().env("PATH", path).env("CARGO_HOME", &self.cargo_home);
        bwrap.envs([("HOME", "/tmp"), ("LANG", "C.UTF-8"), ("CARGO_NET_OFFLINE", "true")]);
        bwrap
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
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut child = child.with_context(|| format!("cannot start {command:?}"))?;
    let _ = child.stdin.take().map(|mut it| it.write_all(input.as_bytes())); // It need not read.
    let mut output = child.stdout.take().context("the output is a pipe")?;
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        let mut kept = Vec::new();
        let read = output.by_ref().take(OUTPUT_MAX).read_to_end(&mut kept);
        let _ = read.and_then(|_| io::copy(&mut output, &mut io::sink()));
        let _ = sender.send(kept);
    });
    let (began, mut text) = (Instant::now(), None);
    let mut is_killed = false;
    // A program may close its output and go on.
    while text.is_none() || child.try_wait()?.is_none() {
        // Most programs end before the first look, which reads all of `/proc`.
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
    let text = text.or_else(|| receiver.recv_timeout(10 * WATCH_INTERVAL).ok()).unwrap_or_default();
    // Bubblewrap reports a signal as a shell does.
    let code = status.code().filter(|code| !is_killed && *code <= 128);
    Ok(Ended { code, text: String::from_utf8_lossy(&text).into_owned() })
}

/// The resident bytes of a process and its descendants. 0 where there is no `/proc`.
fn memory_of(root: u32) -> u64 {
    let read = |entry: io::Result<fs::DirEntry>| {
        let entry = entry.ok()?;
        let id: u32 = entry.file_name().to_str()?.parse().ok()?;
        let status = fs::read(entry.path().join("status")).ok()?;
        let status = String::from_utf8_lossy(&status);
        let field =
            |name| status.split_once(name)?.1.split_whitespace().next()?.parse::<u64>().ok();
        Some((u64::from(id), field("\nPPid:")?, field("\nVmRSS:").unwrap_or(0) << 10))
    };
    let mut others: Vec<_> = fs::read_dir("/proc").into_iter().flatten().filter_map(read).collect();
    let mut found: Vec<_> = others.extract_if(.., |it| it.0 == u64::from(root)).collect();
    let mut bytes = 0;
    while let Some((id, _, resident)) = found.pop() {
        bytes += resident;
        found.extend(others.extract_if(.., |it| it.1 == id));
    }
    bytes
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
    #[ignore = "long, needs bubblewrap"]
    fn processes_and_their_memory_are_limited_together() {
        let sandbox = Sandbox::new(&[], &[]).unwrap();
        let python = |script| {
            let mut command = sandbox.command(&[], "/".as_ref(), "python3".as_ref());
            run(command.args(["-c", script]), "", 10 * MINUTE).unwrap()
        };
        // Each process is below the limit, and shared pages escape `prlimit`.
        let hoard = "import mmap, os\nfor _ in range(3): os.fork()\nall = []\n\
                     while True: all.append(mmap.mmap(-1, 1 << 26, mmap.MAP_SHARED | mmap.MAP_POPULATE))";
        assert_eq!(python(hoard).code, None);
        let limit = python(
            "import os, resource as r; print(os.getuid() != 0, r.getrlimit(r.RLIMIT_NPROC)[1])",
        );
        assert_eq!(limit.text, format!("True {}\n", 512 * cores().max(2)));
    }

    #[test]
    #[ignore = "needs bubblewrap"]
    fn secrets_are_hidden_inside_visible_directories() {
        let sandbox = Sandbox::new(&[], &["/usr/share".as_ref()]).unwrap();
        let listed =
            run(sandbox.command(&[], "/usr".as_ref(), "ls".as_ref()).arg("share"), "", MINUTE)
                .unwrap();
        assert_eq!((listed.code, &*listed.text), (Some(0), ""));
    }
}
