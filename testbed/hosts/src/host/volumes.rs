//! Where the mounts of images are during a run.
//!
//! | Mount | Place |
//! |---|---|
//! | a volume that one host writes | `{dir}/data/NAME`, on its disk. Jobs and readers may use it, too |
//! | a volume that several write | `{shared}/NAME`, which no fault reaches: they would not fail together |
//! | a writable directory of the user | a volume that begins as a copy of it |
//! | any other file of the user | an overlay, whose changes stay on the machine |

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use testbed::cluster::Endpoint;
use testbed::paths::real_path;
use testbed::spec::scenario::Scenario;
use testbed::spec::system::{Mount, MountSource};
use walkdir::WalkDir;

use super::sandbox::Sandbox;
use crate::error::{Error, unusable};
use crate::image::Image;

/// Each run copies a directory up to this size. A larger one is copied only if hosts share it,
/// and then up to the second size.
const COPIED: Size = Size { files: 5_000, bytes: 64 << 20 };
const COPIED_IF_SHARED: Size = Size { files: 100_000, bytes: 1 << 30 };

/// What no copy has. Compiled modules would not fit the times of the copies.
const NOT_COPIED: [&str; 2] = [".git", "__pycache__"];

/// The directories whose content is not in files.
const OF_KERNEL: [&str; 3] = ["/dev", "/proc", "/sys"];

#[derive(Clone, Copy)]
struct Size {
    files: usize,
    bytes: u64,
}

/// The volumes of a run, and the mounts of its hosts.
#[derive(Default)]
pub(crate) struct Volumes {
    volumes: Vec<Volume>,
    /// Those of a host are sorted, so that each comes after the ones above it.
    mounts: BTreeMap<Endpoint, Vec<Attachment>>,
}

struct Volume {
    /// Its path in the sandbox.
    dir: PathBuf,
    /// The directory with whose content it begins, and the paths of that content in it.
    origin: PathBuf,
    content: Vec<PathBuf>,
    /// Whether that directory is the user's, and not one of an image.
    is_bind: bool,
}

/// A mount of one host.
pub(crate) struct Attachment {
    pub(crate) place: Place,
    pub(crate) target: PathBuf,
    pub(crate) is_read_only: bool,
    /// Whether the files come from the user, and not from the image.
    pub(crate) is_bind: bool,
}

/// Where the files of a mount are.
pub(crate) enum Place {
    /// At this path in the sandbox.
    Sandbox(PathBuf),
    /// At this path of the host.
    Host(PathBuf),
    Memory,
}

/// What makes the sources of two mounts the same volume.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Identity {
    Anonymous {
        host: Endpoint,
        target: PathBuf,
    },
    Named {
        shared: PathBuf,
        name: String,
    },
    /// The topmost writable directory of the user that has the source.
    Directory(PathBuf),
}

/// The image of a host, and where its volumes may go.
pub(crate) struct Candidate<'a> {
    pub(crate) host: Endpoint,
    pub(crate) image: &'a Image,
    /// The paths in the sandbox of its data directory, and of its `{shared}`.
    pub(crate) data: PathBuf,
    pub(crate) shared: PathBuf,
}

/// A mount that a host asks for. Its paths are absolute, and have no links.
struct Use<'a> {
    by: &'a Candidate<'a>,
    is_job: bool,
    mount: Mount,
}

impl Use<'_> {
    fn bound_path(&self) -> Option<&Path> {
        if let MountSource::Bind(path) = &self.mount.source { Some(path) } else { None }
    }
}

impl Volumes {
    /// Decides where the mounts of some hosts are. No copy has the `hidden` directories.
    pub(crate) fn place(
        scenario: &Scenario,
        candidates: &[Candidate<'_>],
        hidden: &[PathBuf],
    ) -> Result<Self, Error> {
        let mut volumes = Self::default();
        let mut all = Vec::new();
        for candidate in candidates {
            all.extend(volumes.add_host(scenario, candidate)?);
        }

        let mut groups: BTreeMap<Identity, Vec<&Use<'_>>> = BTreeMap::new();
        for used in &all {
            match identity(used, &all) {
                Some(identity) => groups.entry(identity).or_default().push(used),
                None => volumes.attach_directly(used),
            }
        }
        for (identity, group) in groups {
            let is_skipped = |path: &Path| {
                NOT_COPIED.iter().any(|name| path.ends_with(name))
                    || hidden.iter().any(|dir| dir == path)
                    || group.iter().all(|used| is_covered(path, used, &all))
            };
            volumes.add_volume(identity, &group, is_skipped)?;
        }

        for mounts in volumes.mounts.values_mut() {
            mounts.sort_by(|one, other| one.target.cmp(&other.target));
        }
        Ok(volumes)
    }

    /// The mounts of a host.
    pub(crate) fn of(&self, host: Endpoint) -> &[Attachment] {
        self.mounts.get(&host).map_or(&[], Vec::as_slice)
    }

    /// The pairs of hosts that mount the same volume, in both orders.
    pub(crate) fn sharers(&self) -> Vec<(Endpoint, Endpoint)> {
        let mut pairs = Vec::new();
        for Volume { dir, .. } in &self.volumes {
            let is_in = |mount: &Attachment| matches!(&mount.place, Place::Sandbox(path) if path.starts_with(dir));
            let users = self.mounts.iter().filter(|(_, mounts)| mounts.iter().any(is_in));
            let hosts = Vec::from_iter(users.map(|(host, _)| *host));
            pairs.extend(hosts.iter().flat_map(|one| hosts.iter().map(|other| (*one, *other))));
        }
        pairs
    }

    /// The user's files that the volumes begin with.
    pub(crate) fn inputs(&self) -> impl Iterator<Item = PathBuf> {
        let binds = self.volumes.iter().filter(|volume| volume.is_bind);
        binds.flat_map(|volume| volume.content.iter().map(|path| volume.origin.join(path)))
    }

    /// Creates the volumes that are missing, as at first, or after a disk was replaced.
    pub(crate) fn create_missing(&self, sandbox: &Sandbox) -> Result<(), Error> {
        for volume in &self.volumes {
            let dir = sandbox.dir().join(&volume.dir);
            if dir.symlink_metadata().is_err() {
                // This refuses a link that a program has put on the way.
                sandbox.open().and_then(|root| root.descend(&dir)).map_err(unusable(&dir))?;
                volume.copy_to(&dir).map_err(unusable(&volume.origin))?;
            }
        }
        Ok(())
    }

    /// Adds the directories in memory of a host, and returns its other mounts.
    fn add_host<'a>(
        &mut self,
        scenario: &Scenario,
        by: &'a Candidate<'a>,
    ) -> Result<Vec<Use<'a>>, Error> {
        let topology = scenario.topology();
        let section = topology.section_of(by.host).expect("only a part has an image");
        let mut mounts = section.container().volumes.clone();
        for mount in &mut mounts {
            if let MountSource::Bind(path) = &mut mount.source {
                *path = real_path(&topology.scope_of(by.host).dir().join(&path));
                check_bound(by.host, path, &mount.target)?;
            }
            mount.target = by.image.resolve(&mount.target);
        }

        let in_memory =
            Vec::from_iter(section.container().tmpfs.iter().map(|dir| by.image.resolve(dir)));
        for declared in BTreeSet::from_iter(by.image.config.volumes().iter().flatten()) {
            let target = by.image.resolve(declared.as_ref());
            let mut taken = mounts.iter().map(|mount| &mount.target).chain(&in_memory);
            if !taken.any(|other| *other == target) && target.parent().is_some() {
                mounts.push(Mount { source: MountSource::Anonymous, target, is_read_only: false });
            }
        }

        let attachments = in_memory.into_iter().map(|target| Attachment {
            place: Place::Memory,
            target,
            is_read_only: false,
            is_bind: false,
        });
        self.mounts.insert(by.host, attachments.collect());
        Ok(mounts.into_iter().map(|mount| Use { by, is_job: section.job, mount }).collect())
    }

    fn attach(&mut self, used: &Use<'_>, place: Place) {
        let Mount { source, target, is_read_only } = used.mount.clone();
        let is_bind = matches!(source, MountSource::Bind(_) | MountSource::OwnFile(_));
        let attachment = Attachment { place, target, is_read_only, is_bind };
        self.mounts.entry(used.by.host).or_default().push(attachment);
    }

    /// Adds a mount that is no volume. Docker creates a directory for a source that is missing.
    fn attach_directly(&mut self, used: &Use<'_>) {
        let place = match &used.mount.source {
            MountSource::OwnFile(file) => {
                Place::Sandbox(Path::new(&used.by.host.to_string()).join(file))
            }
            MountSource::Bind(path) if path.exists() => Place::Host(path.clone()),
            _ => Place::Memory,
        };
        self.attach(used, place);
    }

    /// Adds the volume that some mounts have in common.
    fn add_volume(
        &mut self,
        identity: Identity,
        group: &[&Use<'_>],
        is_skipped: impl Fn(&Path) -> bool,
    ) -> Result<(), Error> {
        let hosts = BTreeSet::from_iter(group.iter().map(|used| used.by.host));
        let main = group.iter().min_by_key(|used| (used.is_job, used.mount.is_read_only));
        let main = main.expect("a volume has a user").by;
        let is_other_writer =
            |used: &&Use<'_>| !used.is_job && !used.mount.is_read_only && used.by.host != main.host;
        let is_shared = group.iter().any(is_other_writer);

        let (name, (origin, content)) = match &identity {
            Identity::Anonymous { target, .. } => (target.as_path(), first_content(group)),
            Identity::Named { name, .. } => (name.as_ref(), first_content(group)),
            Identity::Directory(dir) => {
                let limit = if hosts.len() > 1 { COPIED_IF_SHARED } else { COPIED };
                let listed = list(dir, is_skipped, Some(limit));
                let refuse =
                    |why: &str| refusal(group[0].by.host, dir, &group[0].mount.target, why);
                match listed.map_err(|error| refuse(&error.to_string()))? {
                    Some(content) => (dir.as_path(), (dir.clone(), content)),
                    None if hosts.len() > 1 => {
                        return Err(refuse("it is too large to be copied for each run"));
                    }
                    None => {
                        group.iter().for_each(|used| self.attach_directly(used));
                        return Ok(());
                    }
                }
            }
        };

        // The name of the user's directory would differ from checkout to checkout.
        let is_bind = matches!(identity, Identity::Directory(_));
        let name = if is_bind { &group[0].mount.target } else { name };
        let dir = self.free_name(if is_shared { &main.shared } else { &main.data }, name);
        for used in group {
            let below = used.bound_path().and_then(|path| path.strip_prefix(&origin).ok());
            self.attach(
                used,
                Place::Sandbox(dir.iter().chain(below.into_iter().flatten()).collect()),
            );
        }
        self.volumes.push(Volume { dir, origin, content, is_bind });
        Ok(())
    }

    /// A path in a directory that ends like `name`, and that no volume has yet.
    fn free_name(&self, dir: &Path, name: &Path) -> PathBuf {
        let name = name.file_name().unwrap_or_default().to_string_lossy();
        let numbered = (2..).map(|number| dir.join(format!("{name}-{number}")));
        let is_free = |path: &PathBuf| self.volumes.iter().all(|volume| volume.dir != *path);
        [dir.join(&*name)].into_iter().chain(numbered).find(is_free).expect("the numbers never end")
    }
}

impl Volume {
    /// Gives a new directory the first content.
    fn copy_to(&self, dir: &Path) -> io::Result<()> {
        // The runner must be able to fill each directory, and to empty it.
        let writable = |mode: u32| Permissions::from_mode(mode | 0o700);
        let top = self.origin.metadata().map_or(0o755, |origin| origin.permissions().mode());
        fs::set_permissions(dir, writable(top))?;

        for path in &self.content {
            let (from, to) = (self.origin.join(path), dir.join(path));
            let file = from.symlink_metadata()?;
            if file.is_dir() {
                fs::create_dir(&to)?;
                fs::set_permissions(&to, writable(file.permissions().mode()))?;
            } else if file.is_symlink() {
                symlink(from.read_link()?, &to)?;
            } else if file.is_file() {
                let mut copy = File::create_new(&to)?;
                io::copy(&mut File::open(from)?, &mut copy)?;
                copy.set_permissions(file.permissions())?;
            }
        }
        Ok(())
    }
}

/// The volume of a mount, if it has one.
fn identity(used: &Use<'_>, all: &[Use<'_>]) -> Option<Identity> {
    Some(match &used.mount.source {
        MountSource::OwnFile(_) => return None,
        MountSource::Anonymous => {
            Identity::Anonymous { host: used.by.host, target: used.mount.target.clone() }
        }
        MountSource::Named(name) => {
            Identity::Named { shared: used.by.shared.clone(), name: name.clone() }
        }
        // A config file beside the sources is no reason to share those.
        MountSource::Bind(path) if path.is_file() => return None,
        MountSource::Bind(path) => {
            // What does not exist is in no copy, so it gets a volume of its own.
            let writable = all.iter().filter(|other| !other.mount.is_read_only);
            let above = writable.filter_map(Use::bound_path).filter(|dir| {
                !dir.is_file() && (dir == path || (path.starts_with(dir) && path.exists()))
            });
            Identity::Directory(above.min()?.to_owned())
        }
    })
}

/// Whether a mount does not show a path of the user, since another mount of its host covers it.
fn is_covered(path: &Path, used: &Use<'_>, all: &[Use<'_>]) -> bool {
    let Some(source) = used.bound_path() else { return false };
    let Ok(below) = path.strip_prefix(source) else { return !source.starts_with(path) };

    let seen = used.mount.target.join(below);
    let mut of_host = all.iter().filter(|other| other.by.host == used.by.host);
    seen != used.mount.target && of_host.any(|other| other.mount.target == seen)
}

/// A new volume gets the files of the first image that has any at its mount point.
fn first_content(group: &[&Use<'_>]) -> (PathBuf, Vec<PathBuf>) {
    let dirs = group.iter().filter_map(|used| used.by.image.on_host(&used.mount.target));
    let listed = dirs.filter_map(|dir| Some((dir.clone(), list(&dir, |_| false, None).ok()??)));
    listed.min_by_key(|(_, content)| content.is_empty()).unwrap_or_default()
}

/// The relative paths in a tree, each after its directory. `None` if it exceeds the limit.
fn list(
    dir: &Path,
    is_skipped: impl Fn(&Path) -> bool,
    limit: Option<Size>,
) -> io::Result<Option<Vec<PathBuf>>> {
    let mut paths = Vec::new();
    let mut bytes = 0;
    if !dir.exists() {
        return Ok(Some(paths));
    }

    let entries = WalkDir::new(dir).min_depth(1).sort_by_file_name().into_iter();
    for entry in entries.filter_entry(|entry| !is_skipped(entry.path())) {
        let entry = entry?;
        bytes += entry.metadata()?.len();
        paths.push(entry.relative_path().to_owned());
        if limit.is_some_and(|limit| paths.len() > limit.files || bytes > limit.bytes) {
            return Ok(None);
        }
    }
    Ok(Some(paths))
}

/// Refuses a source through which a container would use the real machine.
fn check_bound(host: Endpoint, path: &Path, target: &Path) -> Result<(), Error> {
    let is_special = path.exists() && !path.is_file() && !path.is_dir();
    let is_of_machine = path.parent().is_none()
        || OF_KERNEL.iter().any(|dir| path.starts_with(dir))
        || path.ends_with("docker.sock");
    if is_special || is_of_machine {
        let why = "a run cannot reach the devices and sockets of your machine";
        return Err(refusal(host, path, target, why));
    }
    Ok(())
}

fn refusal(host: Endpoint, path: &Path, target: &Path, why: impl ToString) -> Error {
    Error::Mount { host, path: path.to_owned(), target: target.into(), why: why.to_string() }
}
