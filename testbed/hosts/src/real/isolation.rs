//! What a host of the backend `local` has to itself besides its network: its name, its System V
//! IPC, and directories such as `/tmp`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::{env, io, thread};

use nix::libc;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};
use testbed::cluster::Endpoint;
use world::PRIVATE_DIRECTORIES;

use crate::host::layout::Layout;
use crate::host::visible::{self, RUN};

const HOSTS: &str = "/etc/hosts";

/// The mount, IPC and UTS namespaces of the nodes and the services. Clients differ from the runner
/// only in their host names.
pub(super) struct Isolation {
    namespaces: BTreeMap<Endpoint, Vec<File>>,
}

impl Isolation {
    /// The hosts do not see what is mounted afterwards.
    pub(super) fn create(layout: &Layout) -> io::Result<Self> {
        let visible = visible_paths(layout)?;

        let of_machine = fs::read_to_string(HOSTS).unwrap_or_default();

        let mut namespaces = BTreeMap::new();
        for host in layout.hosts().chain([Endpoint::Clients]) {
            let known = layout.known_hosts(host).into_iter();
            let names = String::from_iter(known.map(|(name, ip)| format!("{ip} {name}\n")));
            let names = names + &of_machine;

            let create = || match host {
                Endpoint::Clients => enter_with_names(layout, &names),
                _ => enter_new_namespaces(host, &visible, &names),
            };
            let created = thread::scope(|scope| scope.spawn(create).join());
            namespaces.insert(host, created.expect("the thread does not panic")?);
        }
        Ok(Self { namespaces })
    }

    /// Moves the calling thread to a host for good.
    pub(super) fn enter(&self, host: Endpoint) -> io::Result<()> {
        let Some(namespaces) = self.namespaces.get(&host) else { return Ok(()) };

        // Entering a mount namespace resets the working directory, which threads normally share.
        let working_dir = env::current_dir()?;
        unshare(CloneFlags::CLONE_FS)?;
        for namespace in namespaces {
            setns(namespace, CloneFlags::empty())?;
        }
        env::set_current_dir(working_dir)
    }
}

fn visible_paths(layout: &Layout) -> io::Result<BTreeSet<PathBuf>> {
    let working_dir = fs::canonicalize(layout.working_dir())?;
    let environment = env::vars_os()
        .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
        .collect();
    let mut paths =
        visible::paths(&visible::sources(layout, &working_dir), &environment, &working_dir);

    for dir in [layout.sandbox().dir(), layout.working_dir(), Path::new(".")] {
        paths.extend(visible::mount_for(&std::path::absolute(dir)?));
        paths.extend(visible::mount_for(&fs::canonicalize(dir)?));
    }
    paths.retain(|path| path.is_dir() || path.is_file());
    Ok(paths)
}

/// Moves the calling thread into a mount namespace whose `/etc/hosts` is `names`, and returns that.
fn enter_with_names(layout: &Layout, names: &str) -> io::Result<Vec<File>> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    if Path::new(HOSTS).exists() {
        let own = layout.sandbox().dir().join(".hosts");
        fs::write(&own, names)?;
        bind(&own, Path::new(HOSTS))?;
    }
    Ok(vec![File::open("/proc/thread-self/ns/mnt")?])
}

/// Moves the calling thread into new namespaces, and returns them. `names` is their `/etc/hosts`.
fn enter_new_namespaces(
    host: Endpoint,
    visible: &BTreeSet<PathBuf>,
    names: &str,
) -> io::Result<Vec<File>> {
    unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWIPC | CloneFlags::CLONE_NEWUTS)?;

    // These are opened before they are covered.
    let open = |path| File::options().read(true).custom_flags(libc::O_PATH).open(path);
    let sources = visible.iter().map(open).collect::<io::Result<Vec<File>>>()?;
    cover_directories()?;

    if Path::new(HOSTS).exists() {
        let own = Path::new("/tmp/.splitbrain-hosts");
        fs::write(own, names)?;
        fs::set_permissions(own, Permissions::from_mode(0o644))?;
        bind(own, Path::new(HOSTS))?;
        nix::unistd::sethostname(host.to_string())?;
    }

    for (path, source) in visible.iter().zip(sources) {
        if source.metadata()?.is_dir() {
            fs::create_dir_all(path)?;
        } else if !path.exists() {
            fs::create_dir_all(path.parent().unwrap_or(path))?;
            File::create_new(path)?;
        }
        bind(format!("/proc/thread-self/fd/{}", source.as_raw_fd()).as_ref(), path)?;
    }

    ["mnt", "ipc", "uts"]
        .iter()
        .map(|kind| File::open(format!("/proc/thread-self/ns/{kind}")))
        .collect()
}

/// Replaces the private directories by empty ones. `/run` keeps its links, and the directories that
/// packages expect, such as `/run/mysqld`.
fn cover_directories() -> io::Result<()> {
    for dir in PRIVATE_DIRECTORIES.map(Path::new) {
        // A link, such as one from `/var/tmp` to `/tmp`, stays a link.
        if !dir.is_dir() || (dir.is_symlink() && dir != "/tmp") {
            continue;
        }

        let mut kept = Vec::new();
        if dir == RUN {
            let paths = fs::read_dir(dir)?.flatten().map(|entry| entry.path());
            let paths = paths.filter(|path| path.is_symlink() || path.is_dir());
            kept.extend(paths.map(|path| (fs::read_link(&path).ok(), path)));
        }

        mount(Some("tmpfs"), dir, Some("tmpfs"), MsFlags::empty(), None::<&str>)?;
        for (target, path) in kept {
            if let Some(target) = target {
                symlink(target, path)?;
            } else {
                fs::create_dir(&path)?;
                fs::set_permissions(path, Permissions::from_mode(0o1777))?;
            }
        }
    }
    Ok(())
}

fn bind(source: &Path, target: &Path) -> nix::Result<()> {
    mount(Some(source), target, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>)
}
