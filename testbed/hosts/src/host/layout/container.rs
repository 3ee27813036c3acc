//! The hosts that have an image: their roots, and what their programs are started with.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::sys::signal::Signal;
use root::{Root, Volume, VolumeSource};
use testbed::cluster::Endpoint;
use testbed::run::variables::Variables;
use testbed::spec::system::{ContainerSection, Template};

use super::{DATA, Layout, shared_dir};
use crate::error::{Error, ImageError};
use crate::host::data;
use crate::host::files;
use crate::host::volumes::{Candidate, Place, Volumes};
use crate::image::{Account, HealthCheck, Image};

/// Where a container has the user's files, before they are mounted at their targets.
const BOUND: &str = "/splitbrain/bound";

/// The `PATH` of an image that has none.
const SEARCH_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The real-time signals, as Docker numbers them.
const SIGRTMIN: i32 = 34;
const SIGRTMAX: i32 = 64;

/// An image with the changes of a host's section.
pub(crate) struct Container {
    pub(crate) image: Arc<Image>,
    /// Its entry point with all arguments. It is empty only if the section has `run` or `process`.
    pub(crate) command: Vec<String>,
    pub(crate) health_check: Option<HealthCheck>,
    pub(crate) environment: Variables,
    pub(crate) account: Account,
    pub(crate) working_dir: PathBuf,
    pub(crate) host_name: String,
    /// The number of the signal that asks it to stop.
    pub(crate) stop_signal: i32,
    pub(crate) has_input: bool,
    is_read_only: bool,
}

impl Layout {
    /// Whether a host runs an image.
    pub(crate) fn has_image(&self, host: Endpoint) -> bool {
        self.containers.lock().contains_key(&host)
    }

    /// The container of such a host, with its present parameters.
    pub(crate) fn container(&self, host: Endpoint) -> Option<Arc<Container>> {
        self.containers.lock().get(&host).cloned()
    }

    /// Finds the image of a host, if it has one, and applies its section.
    pub(super) fn renew_container(&self, host: Endpoint) -> Result<(), Error> {
        let Some(section) = self.section(host) else { return Ok(()) };
        let Some(name) = &section.image else { return Ok(()) };
        let name = self.render_own(name, host);

        let of_image = |error| Error::Image { name: name.clone(), error };
        let image = Image::find(&name, self.scope(host).dir()).map_err(of_image)?;
        let container = self.apply(section.container(), image, host);
        let container = container.map_err(|error| of_image(error.into()))?;
        if container.command.is_empty() && section.commands().next().is_none() {
            return Err(of_image(ImageError::NoCommand.into()));
        }

        self.containers.lock().insert(host, Arc::new(container));
        Ok(())
    }

    fn apply(
        &self,
        section: &ContainerSection,
        image: Arc<Image>,
        host: Endpoint,
    ) -> Result<Container, ImageError> {
        let config = &image.config;
        let words = |stated: &Option<Vec<Template>>| {
            Some(Vec::from_iter(stated.as_ref()?.iter().map(|word| self.render_own(word, host))))
        };

        // Docker takes one empty word for no entry point.
        let entrypoint = words(&section.entrypoint).or(config.entrypoint().clone());
        let entrypoint = entrypoint.filter(|words| *words != [""]);
        let usual_arguments = config.cmd().clone().filter(|_| section.entrypoint.is_none());
        let arguments = words(&section.command).or(usual_arguments);

        let account = image.account(section.user.as_deref(), &section.group_add)?;
        let host_name = section.hostname.clone().unwrap_or_else(|| host.to_string());

        // A later variable overrides an earlier one.
        let defaults = [("PATH", SEARCH_PATH), ("HOME", &account.home), ("HOSTNAME", &host_name)];
        let of_image = config.env().iter().flatten().filter_map(|line| line.split_once('='));
        let pairs = defaults.into_iter().chain(of_image);
        let mut environment =
            Variables::from_iter(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
        for (name, value) in &section.environment {
            environment.insert(name.clone(), self.render_own(value, host));
        }

        let of_image = config.working_dir().as_deref().map(Path::new);
        let working_dir = section.working_dir.as_deref().or(of_image).unwrap_or("/".as_ref());
        let stop_signal = section.stop_signal.as_ref().or(config.stop_signal().as_ref());
        Ok(Container {
            command: entrypoint.into_iter().chain(arguments).flatten().collect(),
            health_check: image.health.with(section, words(&section.healthcheck)),
            environment,
            account,
            working_dir: Path::new("/").join(working_dir),
            host_name,
            stop_signal: signal(stop_signal.map_or("SIGTERM", String::as_str))?,
            has_input: section.stdin_open,
            is_read_only: section.read_only,
            image,
        })
    }

    /// Decides where the volumes of all hosts are.
    pub(super) fn place_volumes(&self) -> Result<Volumes, Error> {
        let containers = self.containers.lock().clone();
        if containers.is_empty() {
            return Ok(Volumes::default());
        }

        let candidates = Vec::from_iter(containers.iter().map(|(&host, container)| Candidate {
            host,
            image: &container.image,
            data: Path::new(&host.to_string()).join(DATA),
            shared: shared_dir(self.scope(host)),
        }));
        Volumes::place(self.scenario(), &candidates, &self.hidden())
    }

    /// The pairs of hosts that may use each other without the network. `None` if any two may, since
    /// `{shared}` has a Unix socket.
    pub(crate) fn local_uses(&self) -> Option<Vec<(Endpoint, Endpoint)>> {
        let shared = self.sandbox.dir().join(Endpoint::Clients.to_string());
        (!data::has_socket(&shared)).then(|| self.volumes.sharers())
    }

    /// The user's files that the volumes begin with.
    pub(crate) fn copied_files(&self) -> impl Iterator<Item = PathBuf> {
        self.volumes.inputs()
    }

    fn hidden(&self) -> Vec<PathBuf> {
        files::hidden(self.scenario(), self.sandbox.dir())
    }

    /// The root of a host with this container.
    pub(crate) fn root_of(&self, host: Endpoint, container: &Container) -> Root {
        let mut bound = Vec::new();
        let mut volumes = Vec::new();
        for (number, mount) in self.volumes.of(host).iter().enumerate() {
            let source = match &mount.place {
                Place::Memory => VolumeSource::Memory,
                Place::Sandbox(path) => {
                    source(Path::new(root::RUN).join(path), &self.sandbox.dir().join(path))
                }
                Place::Host(real) => {
                    let seen = Path::new(BOUND).join(number.to_string());
                    bound.push((real, seen.clone()));
                    source(seen, real)
                }
            };

            // On the host, such files must belong to whoever runs the container.
            let owner = mount.is_bind.then_some(container.account.owner);
            let target = mount.target.clone();
            volumes.push(Volume { source, target, is_read_only: mount.is_read_only, owner });
        }

        let mut root = Root::of_container(root::Container {
            image: container.image.files(),
            owners: container.image.owners.clone(),
            volumes,
            working_dir: container.working_dir.clone(),
            is_read_only: container.is_read_only,
        });
        for (real, seen) in bound {
            root.show(real, &seen);
        }
        for dir in self.hidden() {
            root.hide(&dir);
        }
        root
    }

    /// The entries of the sandbox in which a host has volumes.
    pub(super) fn dirs_with_volumes(&self, host: Endpoint) -> impl Iterator<Item = PathBuf> {
        self.volumes.of(host).iter().filter_map(|mount| match &mount.place {
            Place::Sandbox(path) => path.iter().next().map(PathBuf::from),
            Place::Host(_) | Place::Memory => None,
        })
    }
}

/// The source of a volume that programs see at a path, by what the host has at `real`.
fn source(seen: PathBuf, real: &Path) -> VolumeSource {
    if real.is_file() { VolumeSource::File(seen) } else { VolumeSource::Directory(seen) }
}

/// A signal by its number, or by its name with or without `SIG`, such as `SIGRTMIN+3`.
fn signal(written: &str) -> Result<i32, ImageError> {
    let upper_case = written.to_uppercase();
    let name = upper_case.trim_prefix("SIG");
    let real_time = |bound: &str, number: i32| match name.strip_prefix(bound)? {
        "" => Some(number),
        offset => number.checked_add(offset.parse().ok()?),
    };

    let number = (name.parse().ok())
        .or_else(|| real_time("RTMIN", SIGRTMIN))
        .or_else(|| real_time("RTMAX", SIGRTMAX))
        .or_else(|| Some(format!("SIG{name}").parse::<Signal>().ok()? as i32));
    match number {
        Some(number @ 1..=SIGRTMAX) => Ok(number),
        _ => Err(ImageError::NoSignal(written.to_owned())),
    }
}
