//! Where an image comes from. Docker, Podman and skopeo know the user's registries, mirrors and
//! credentials, so this program never speaks to a registry itself.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use checker::text::printable;
use testbed::notice;

use crate::error::ImageError;

/// The programs that keep images, in the order in which they are asked.
const ENGINES: [&str; 2] = ["docker", "podman"];
const SKOPEO: &str = "skopeo";

/// How Podman and skopeo name an image in a file or a directory.
const TRANSPORTS: [&str; 3] = ["docker-archive:", "oci-archive:", "oci:"];
const ARCHIVE_ENDINGS: [&str; 4] = [".tar", ".tar.gz", ".tgz", ".tar.zst"];

/// The origin of an image. Equal ones have the same image.
#[derive(Hash)]
pub(super) enum Source {
    /// An archive, or a directory with the same content.
    File { path: PathBuf, changed: [i64; 2] },
    /// An image of Docker or Podman.
    Engine { program: &'static str, id: String },
    /// One that skopeo has yet to fetch, or has fetched once. As with Docker, it is not renewed.
    Registry { name: String },
}

impl Source {
    /// Finds the source of a name. An engine pulls the image if none has it.
    pub(super) fn of(
        name: &str,
        dir: &Path,
        is_cached: impl Fn(&Self) -> bool,
    ) -> Result<Self, ImageError> {
        if let Some(path) = path_in(name) {
            return Self::of_file(dir.join(path));
        }
        if name.is_empty() || name.starts_with('-') {
            return Err(ImageError::Unavailable("that is no name of an image".to_owned()));
        }

        let inspect = |program| {
            let id = output(program, &["image", "inspect", "--format", "{{.Id}}", name])?;
            Ok(Self::Engine { program, id })
        };
        if let Some(local) = ENGINES.into_iter().find_map(|program| inspect(program).ok()) {
            return Ok(local);
        }
        let in_registry = Self::Registry { name: name.to_owned() };
        if is_cached(&in_registry) {
            return Ok(in_registry);
        }

        // `version` also fails if the engine does not run, or is not for this user.
        let engine = ENGINES.into_iter().find(|program| output(program, &["version"]).is_ok());
        if engine.is_none() && output(SKOPEO, &["--version"]).is_err() {
            return Err(ImageError::NoProgram);
        }

        notice!("pulling the image {name}");
        match engine {
            Some(program) => output(program, &["pull", name]).and_then(|_| inspect(program)),
            None => Ok(in_registry),
        }
    }

    fn of_file(path: PathBuf) -> Result<Self, ImageError> {
        let indexes = ["index.json", "manifest.json"].map(|name| path.join(name));
        let newest = indexes.iter().chain([&path]).flat_map(|file| file.metadata());
        match newest.map(|file| [file.ctime(), file.ctime_nsec()]).max() {
            Some(changed) => Ok(Self::File { path, changed }),
            None => Err(ImageError::NoFile(path)),
        }
    }

    /// Returns the path of an archive with the image, which may be a new one in `work`.
    pub(super) fn export(&self, work: &Path) -> Result<PathBuf, ImageError> {
        let archive = work.join("exported");
        let path = archive.to_string_lossy();

        match self {
            Self::File { path, .. } => return Ok(path.clone()),
            Self::Engine { program, id } => output(program, &["save", "--output", &path, id])?,
            // OCI's format would lose the health check.
            Self::Registry { name } => {
                let [from, to] = [format!("docker://{name}"), format!("docker-archive:{path}")];
                output(SKOPEO, &["copy", "--quiet", &from, &to])?
            }
        };
        Ok(archive)
    }
}

/// The path in the name of an image, if it is one.
fn path_in(name: &str) -> Option<&str> {
    let is_path =
        name.starts_with(['.', '/']) || ARCHIVE_ENDINGS.iter().any(|end| name.ends_with(end));
    let of_transport = TRANSPORTS.iter().find_map(|transport| name.strip_prefix(transport));
    of_transport.or(is_path.then_some(name))
}

/// What a program prints. If it fails, the error has its last line.
fn output(program: &str, arguments: &[&str]) -> Result<String, ImageError> {
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let output = output.map_err(|_| ImageError::NoProgram)?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }

    let errors = String::from_utf8_lossy(&output.stderr);
    let last = errors.lines().rfind(|line| !line.is_empty() && !line.starts_with("Run '"));
    let message = last.map(|line| line.split_once(" msg=").map_or(line, |(_, message)| message));
    let why = message.map_or(output.status.to_string(), |line| printable(line).into_owned());
    Err(ImageError::Unavailable(format!("{program} says: {why}")))
}
