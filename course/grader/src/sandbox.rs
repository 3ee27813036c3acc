//! Runs foreign code in isolation.
//!
//! A [`Sandbox`] is made by bubblewrap, with new namespaces of all kinds. A program in it has no
//! network, and sees only the system's directories, the toolchains, and what its caller mounts.

use std::ffi::OsString;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

use anyhow::Context;

use crate::process::{cores, in_path, memory_max};

/// Maximum size in bytes of a file that is written in a sandbox, and of its `/tmp`.
const FILE_MAX: u64 = 1 << 30;
/// The user whom root becomes for foreign code. No limit on processes applies to root.
const NOBODY: u32 = 65_534;
/// A directory that only root can enter. It is below `/tmp`, since `/` is read-only.
const UNMASKED: &str = "/tmp/.unmasked";
/// The directories of the system that every sandbox has, read-only.
const SYSTEM: [&str; 7] = ["/usr", "/bin", "/sbin", "/lib", "/lib32", "/lib64", "/etc"];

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
        // Cargo is `TOOLCHAIN/bin/cargo`.
        let rust = Path::new(env!("CARGO")).ancestors().nth(2);
        let toolchains = toolchains.iter().map(PathBuf::as_path).chain(rust);
        let home = || env::home_dir().unwrap_or_default().join(".cargo");
        let sandbox = Self {
            toolchains: toolchains.map(real).collect::<Result<_, _>>()?,
            secrets: secrets.iter().map(|secret| real(secret)).collect::<Result<_, _>>()?,
            bwrap: in_path("bwrap").unwrap_or_default(),
            cargo_home: env::var_os("CARGO_HOME").map_or_else(home, PathBuf::from),
            is_root: fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0),
        };

        // Bubblewrap may be installed, yet not be allowed to create namespaces.
        let why = match sandbox.command(&[], "/".as_ref(), "true".as_ref()).output() {
            Ok(output) if output.status.success() => return Ok(sandbox),
            Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
            Err(error) => format!("bwrap: {error}"),
        };
        anyhow::bail!(
            "submissions cannot be isolated here ({why}); install bubblewrap 0.8 or later and \
             allow user namespaces, or pass --no-sandbox to run them with all your rights"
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
            // For root, bubblewrap masks parts of `/proc`. Linux lets each node mount its own only
            // if an unmasked one exists, so there is one in a directory that `nobody` cannot enter.
            command.args(["--perms", "0700", "--dir", UNMASKED, "--bind", "/proc"]);
            command.arg(format!("{UNMASKED}/proc"));

            command.args(["--cap-add", "CAP_SETUID", "--cap-add", "CAP_SETGID", "--", "setpriv"]);
            command.args([format!("--reuid={NOBODY}"), format!("--regid={NOBODY}")]);
            command.args(["--clear-groups", "--inh-caps=-all"]);
        }

        let processes = 512 * cores().max(2);
        let memory = memory_max();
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

        // A later mount covers an earlier one: secrets are hidden within the visible directories,
        // and the caller's mounts are visible even within a secret.
        mount_scratch(&mut bwrap, "/tmp".as_ref());
        let visible = self.visible();
        for path in &visible {
            bind(&mut bwrap, "--ro-bind-try", path, path);
        }
        for secret in &self.secrets {
            if visible.iter().any(|path| secret.starts_with(path)) {
                bwrap.arg("--tmpfs").arg(secret);
            }
        }
        for mount in mounts {
            match mount {
                Mount::Read(from, to) => bind(&mut bwrap, "--ro-bind-try", from, to),
                Mount::Write(from, to) => bind(&mut bwrap, "--bind", from, to),
                Mount::Scratch(path) => mount_scratch(bwrap.arg("--dir").arg(path), path),
            }
        }
        bwrap.arg("--dir").arg(directory).args(["--remount-ro", "/", "--chdir"]).arg(directory);

        bwrap.env_clear().env("PATH", self.search_path()).env("CARGO_HOME", &self.cargo_home);
        bwrap.envs([("HOME", "/tmp"), ("LANG", "C.UTF-8"), ("CARGO_NET_OFFLINE", "true")]);
        bwrap
    }

    /// The paths that every program may read.
    fn visible(&self) -> Vec<PathBuf> {
        let mut visible = SYSTEM.map(PathBuf::from).to_vec();
        visible.extend_from_slice(&self.toolchains);
        // Only what an offline build needs: cargo's home may also hold credentials.
        visible.extend(["registry", "config.toml"].map(|name| self.cargo_home.join(name)));
        visible
    }

    /// The value of `PATH` inside.
    fn search_path(&self) -> OsString {
        let mut path = OsString::new();
        for toolchain in &self.toolchains {
            path.push(toolchain);
            path.push("/bin:");
        }
        path.push("/usr/local/bin:/usr/bin:/bin");
        path
    }
}

fn mount_scratch(bwrap: &mut Command, path: &Path) {
    bwrap.args(["--perms", "1777", "--size", &FILE_MAX.to_string(), "--tmpfs"]).arg(path);
}

fn bind(bwrap: &mut Command, flag: &str, from: &Path, to: &Path) {
    // Bubblewrap would create the parents with a mode that admits only their owner.
    bwrap.arg("--dir").arg(to.parent().unwrap_or(to)).arg(flag).args([from, to]);
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::process::run;

    const MINUTE: Duration = Duration::from_secs(60);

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
