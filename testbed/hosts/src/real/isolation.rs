//! What a host of the backend `local` has to itself besides its network: its root, its user, its
//! name and its System V IPC.

mod renames;

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, OnceLock};
use std::thread;

use checker::text::printable;
use nix::errno::Errno;
use nix::libc;
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::statfs::{OVERLAYFS_SUPER_MAGIC, fstatfs};
use root::{Entry, Mounts, RUN, Refusal};
use rustix::fs::{Mode, OFlags, ResolveFlags};
use rustix::path::Arg as _;
use rustix::process::geteuid;
use testbed::cluster::Endpoint;
use walkdir::WalkDir;
use walkdir::os::unix::FileTypeExt as _;

use crate::host::data::Listing;
use crate::host::files::USER_VARIABLES;
use crate::host::layout::Layout;

const HOSTS: &str = "/etc/hosts";

/// Variables that name directories which only the real machine has.
const OF_HOST: [&str; 2] = ["TMPDIR", "XDG_RUNTIME_DIR"];

/// Prints the first entry of some directories that the user can change, but does not wholly own.
const FIND_FOREIGN_FILE: &str = r#"
for dir; do
    for file in "$dir"/* "$dir"/.[!.]*; do
        [ -f "$file" ] || [ -d "$file" ] && [ -w "$file" ] || continue
        [ -O "$file" ] && [ -G "$file" ] || [ -L "$file" ] || [ "$file" = "$dir/.git" ] && continue
        exec printf %s "$file"
    done
done"#;

const MISSES_RENAMES: &str = "programs cannot rename your directories here, since a container has \
                              taken the listener of seccomp; use virtual time";

/// The namespaces of a node, of a service, or of the clients.
pub(super) struct Isolation {
    entrance: Arc<Entrance>,
    mounts: Mounts,
    layer: OwnedFd,
    /// Number of the files that the private layer hides from the start.
    whiteouts: usize,
    /// What the private layer had before the first start of the servers.
    given: OnceLock<Listing>,
}

/// What a process needs in order to enter a host.
struct Entrance {
    /// Those of the mounts, the IPC, the name and the user, in the order in which they are entered.
    namespaces: [File; 4],
    ignores_permissions: bool,
    root: File,
}

impl Isolation {
    /// Creates the namespaces of a host. It does not see what is mounted afterwards.
    pub(super) fn create(layout: &Layout, host: Endpoint) -> io::Result<Self> {
        let mut root = layout.root().clone();
        root.put("/sys", Entry::ReadOnly("/sys".into()));

        let known = layout.known_hosts(host).into_iter();
        let names = String::from_iter(known.map(|(name, ip)| format!("{ip} {name}\n")));
        root.put(HOSTS, Entry::File(names + &fs::read_to_string(HOSTS).unwrap_or_default()));

        for name in layout.dirs_seen_by(host) {
            root.put(Path::new(RUN).join(&name), Entry::Shared(layout.sandbox().dir().join(name)));
        }

        let user = create_user_namespace()?;
        let mounts = Mounts::of(&root);
        on_own_thread(|| {
            unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWIPC | CloneFlags::CLONE_NEWUTS)?;
            nix::unistd::sethostname(host.to_string())?;
            let layer = mounts.enter().map_err(|failure| mounts.explain(failure))?;

            let open = |kind| File::open(format!("/proc/thread-self/ns/{kind}"));
            let entrance = Arc::new(Entrance {
                namespaces: [open("mnt")?, open("ipc")?, open("uts")?, user],
                ignores_permissions: root.ignores_permissions,
                root: File::open("/")?,
            });
            Ok(Self {
                entrance,
                mounts,
                whiteouts: whiteouts(&layer),
                layer,
                given: OnceLock::new(),
            })
        })
    }

    /// Lets a command run on the host.
    pub(super) fn confine(&self, layout: &Layout, command: &mut Command) -> io::Result<()> {
        let is_stated = |name: &str| command.get_envs().any(|(stated, _)| stated == name);
        let defaults =
            Vec::from_iter(USER_VARIABLES.into_iter().filter(|(name, _)| !is_stated(name)));
        for name in Vec::from_iter(OF_HOST.into_iter().filter(|name| !is_stated(name))) {
            command.env_remove(name);
        }
        command.envs(defaults);

        let dir = layout.seen_path(command.get_current_dir().unwrap_or(".".as_ref()));
        let entrance = self.entrance.clone();
        entrance.admit(command, &dir)?;
        // If this fails, the program gets the error of its rename.
        renames::watch(command, move |old| _ = entrance.make_movable(old))
    }

    /// Empties the temporary directories.
    pub(super) fn reboot(&self) -> io::Result<()> {
        on_own_thread(|| {
            // Threads normally share their root.
            unshare(CloneFlags::CLONE_FS)?;
            setns(&self.entrance.namespaces[0], CloneFlags::CLONE_NEWNS)?;
            self.mounts.reboot().map_err(|failure| self.mounts.explain(failure))
        })
    }

    /// The path at which this process finds the root.
    pub(super) fn root(&self) -> PathBuf {
        path_of(&self.entrance.root)
    }

    /// What the private layer had at the first call.
    pub(super) fn given_files(&self) -> &Listing {
        self.given.get_or_init(|| self.list_layer())
    }

    /// The files of the private layer that have changed since then, as programs see them.
    pub(super) fn changed_files(&self) -> Vec<PathBuf> {
        let changed = self.list_layer().changes_since(self.given_files());
        changed.iter().map(|name| Path::new("/").join(name)).collect()
    }

    /// What the overlays may have refused to a program, with the remedy.
    pub(super) fn interference(&self) -> Option<String> {
        if !on_own_thread(renames::can_watch) {
            return Some(MISSES_RENAMES.to_owned());
        }
        if self.may_have_lacked_attribute() {
            return Some(Refusal::OldKernel.to_string());
        }

        let file = self.foreign_file().ok().filter(|name| !name.is_empty())?;
        Some(format!(
            "a program may have tried in vain to change {}, which has another user or group than \
             yours; use virtual time, or a copy that is yours",
            printable(&file)
        ))
    }

    /// Whether the kernel cannot hide a directory, and a program has removed something of the host.
    fn may_have_lacked_attribute(&self) -> bool {
        let layer = path_of(&self.layer).join(".");
        let asked = rustix::fs::getxattr(&layer, "user.overlay.opaque", &mut [0; 1]);
        asked == Err(rustix::io::Errno::NOTSUP) && whiteouts(&self.layer) > self.whiteouts
    }

    /// A file that an overlay may have failed to copy, or else nothing.
    ///
    /// No tracer sees that failure. But an overlay first copies the directories above a file, so
    /// the parent of such a file is in the private layer.
    fn foreign_file(&self) -> io::Result<String> {
        if geteuid().is_root() {
            return Ok(String::new()); // Root has an id for everybody.
        }

        let layer = path_of(&self.layer).join(".");
        let mut dirs = Vec::new();
        for entry in WalkDir::new(&layer).into_iter().flatten() {
            if entry.file_type().is_dir() {
                dirs.push(Path::new("/").join(entry.relative_path()));
            }
        }
        dirs.retain(|dir| self.entrance.is_in_overlay(dir));

        // Out here, the files of all others would look like those of the user `nobody`.
        let mut command = Command::new("/bin/sh");
        command.args(["-c", FIND_FOREIGN_FILE, "sh"]).args(dirs).stdin(Stdio::piped());
        self.entrance.admit(&mut command, "/".as_ref())?;
        Ok(String::from_utf8_lossy_owned(command.output()?.stdout))
    }

    fn list_layer(&self) -> Listing {
        Listing::of(&path_of(&self.layer).join("."), |_| false)
    }
}

impl Entrance {
    /// Lets a command start in a directory of the host.
    #[expect(unsafe_code)]
    fn admit(self: &Arc<Self>, command: &mut Command, dir: &Path) -> io::Result<()> {
        let dir = dir.into_c_str()?.into_owned();
        let entrance = self.clone();

        let enter = move || {
            for namespace in &entrance.namespaces {
                setns(namespace, CloneFlags::empty())?;
            }
            if entrance.ignores_permissions {
                root::user::ignore_permissions()?;
            }
            close_inherited_files()?;
            rustix::thread::set_no_new_privs(true)?;
            Ok(rustix::process::chdir(&*dir)?)
        };
        // SAFETY: The closure only makes system calls, and allocates nothing.
        unsafe { command.pre_exec(enter) };
        Ok(())
    }

    /// Whether a path leads to a directory of one of the overlays.
    fn is_in_overlay(&self, path: &Path) -> bool {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let dir =
            rustix::fs::openat2(&self.root, path, flags, Mode::empty(), ResolveFlags::IN_ROOT);
        let kind = dir.ok().and_then(|dir| Some(fstatfs(dir).ok()?.filesystem_type()));
        kind == Some(OVERLAYFS_SUPER_MAGIC) && !path.starts_with(RUN)
    }

    /// Brings a directory of an overlay into the private layer.
    fn make_movable(self: &Arc<Self>, path: &Path) -> io::Result<()> {
        if !self.is_in_overlay(path) {
            return Ok(());
        }

        // `mv` copies what it cannot rename. It runs inside, so that no link can lead it outside.
        let there_and_back = r#"mv -T "$0" "$0.$$~" && mv -T "$0.$$~" "$0""#;
        let mut command = Command::new("/bin/sh");
        command.args(["-c", there_and_back]).arg(path).stdin(Stdio::piped());
        self.admit(&mut command, "/".as_ref())?;
        command.output().map(drop)
    }
}

/// Counts the devices by which a layer marks the removed files of the host.
fn whiteouts(layer: &OwnedFd) -> usize {
    let entries = WalkDir::new(path_of(layer).join(".")).into_iter().flatten();
    entries.filter(|entry| entry.file_type().is_char_device()).count()
}

/// Creates a user namespace. Only a process with one thread can, so a shell does it.
///
/// Its programs have no rights over the mounts, and cannot reach the roots of other hosts through
/// `/proc`.
#[expect(unsafe_code)]
fn create_user_namespace() -> io::Result<File> {
    // In a container, /proc may have other ids than those that this process knows.
    let mut command = Command::new("/bin/sh");
    command.args(["-c", "read id rest < /proc/self/stat; echo $id; read rest"]);
    // SAFETY: The closure only makes a system call.
    unsafe { command.pre_exec(|| Ok(unshare(CloneFlags::CLONE_NEWUSER)?)) };
    let mut shell = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;

    let mut line = String::new();
    BufReader::new(shell.stdout.take().expect("it is a pipe")).read_line(&mut line)?;
    let namespace = line.trim().parse().map_err(io::Error::other).and_then(|id| {
        root::user::map_ids(id)?;
        File::open(format!("/proc/{id}/ns/user"))
    });

    shell.wait()?; // This closes its input first.
    namespace
}

/// Keeps a program from getting the descriptors that this one was started with, as by `flock`.
/// They lead to the host's files.
#[expect(unsafe_code)]
fn close_inherited_files() -> nix::Result<()> {
    let at_exec = libc::CLOSE_RANGE_CLOEXEC as usize;
    // SAFETY: The call takes only numbers, and closes nothing before the `exec`.
    Errno::result(unsafe {
        libc::syscall(libc::SYS_close_range, 3_usize, u32::MAX as usize, at_exec)
    })
    .map(drop)
}

/// Does work that changes the namespaces of its thread.
fn on_own_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    thread::scope(|scope| scope.spawn(work).join()).expect("the thread does not panic")
}

fn path_of(file: &impl AsRawFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}
