//! Errors of the backend `docker`.

use std::io;
use std::path::PathBuf;

use testbed::cluster::Endpoint;
use testbed::name::Name;
use testbed::problem::listed;

/// Error of the Docker engine, of a command that controls containers, or of a compose file.
#[derive(Debug, thiserror::Error)]
pub enum DockerError {
    #[error(
        "Docker is not installed; run `apt-get install docker.io docker-compose`, or see \
         docs.docker.com/engine/install"
    )]
    NotInstalled,
    #[error(
        "you do not have permission to use the Docker engine; join the group `docker` and log in \
         again, or run as root"
    )]
    PermissionDenied,
    #[error(
        "the Docker engine does not respond ({stderr}); start it with `systemctl start docker`"
    )]
    Unresponsive { stderr: String },
    #[error(
        "Docker Compose is not installed; run `apt-get install docker-compose`, or install \
         Compose v2"
    )]
    NoCompose,

    #[error("cannot start {program}: {error}")]
    Spawn { program: String, error: io::Error },
    #[error("`{command}` failed: {stderr}")]
    Failed { command: String, stderr: String },
    #[error("{error}; build or pull the images of {file}")]
    Create { file: String, error: Box<Self> },

    #[error("cannot read {file}: {error}")]
    InvalidFile { file: PathBuf, error: serde_norway::Error },
    #[error("the service {service} has no container; add [docker.services.{service}]")]
    NoContainer { service: Name },
    #[error("{file} has no service {service} for {host}; it has: {}", listed(.known))]
    NoService { file: String, service: String, host: Endpoint, known: Vec<String> },
}
