//! Docker, used through its command line, so that contexts, permissions and remote engines work as
//! the user has configured them.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Output};

use super::compose::LABEL;
use crate::backend::error::BackendError;

/// A Docker engine that answers, with its compose tool.
#[derive(Clone, Copy, Debug)]
pub struct Docker {
    compose: &'static [&'static str],
}

/// Compose v2 is a plugin of Docker; v1 is a separate program.
const COMPOSE: [&[&str]; 2] = [&["docker", "compose"], &["docker-compose"]];

/// Maximum attempts of `docker pause` while the kernel cannot freeze the container.
const PAUSE_ATTEMPTS: usize = 10;

impl Docker {
    /// Finds the engine of this machine.
    ///
    /// # Errors
    /// If there is none, it does not answer, or the user may not use it.
    pub fn find() -> Result<Self, BackendError> {
        let asked =
            Command::new("docker").args(["version", "--format", "{{.Server.Version}}"]).output();
        let docker = |what: &str, remedy| BackendError::Docker { what: what.to_owned(), remedy };
        let output = asked.map_err(|_| {
            let remedy = "run `apt-get install docker.io docker-compose`, or see docs.docker.com/engine/install";
            docker("Docker is not installed", remedy)
        })?;
        if !output.status.success() {
            let said = said(&output);
            return Err(if said.contains("permission denied") {
                docker(
                    "you have no permission to use the Docker engine",
                    "become a member of the group `docker` and log in again, or run it as root",
                )
            } else {
                docker(
                    &format!("no Docker engine answers ({said})"),
                    "start it with `systemctl start docker`",
                )
            });
        }
        let works = |program: &&&[&str]| run(program, &["version"]).is_ok();
        match COMPOSE.iter().find(works) {
            Some(compose) => Ok(Self { compose }),
            None => Err(docker(
                "Docker has no compose tool",
                "run `apt-get install docker-compose`, or install Compose v2",
            )),
        }
    }

    /// Checks that an image exists.
    ///
    /// # Errors
    /// If it does not.
    pub(super) fn has_image(self, image: &str) -> Result<(), BackendError> {
        let asked = docker(&["image", "inspect", "--format", "{{.Id}}", image]);
        asked.map(drop).map_err(|_| BackendError::Docker {
            what: format!("there is no image {image}"),
            remedy: "build it with `docker compose build` and `docker compose pull`, or without a registry with `docker/offline-images.sh`",
        })
    }

    /// Projects that have containers or networks of test clusters.
    ///
    /// # Errors
    /// If the engine does not answer.
    pub fn projects(self) -> Result<BTreeSet<String>, BackendError> {
        let filter = format!("label={LABEL}");
        let value = format!("{{{{.Label \"{LABEL}\"}}}}");
        let containers = docker(&["ps", "--all", "--filter", &filter, "--format", &value])?;
        let networks = docker(&["network", "ls", "--filter", &filter, "--format", &value])?;
        let lines = containers.lines().chain(networks.lines());
        Ok(lines.map(str::to_owned).filter(|line| !line.is_empty()).collect())
    }

    /// Starts all services of a compose file.
    pub(super) fn up(self, project: &str, file: &Path) -> Result<(), BackendError> {
        let file = file.display().to_string();
        run(self.compose, &["-p", project, "-f", &file, "up", "-d"]).map(drop)
    }

    /// Removes every container and network of a project.
    ///
    /// # Errors
    /// If a container or network cannot be removed.
    pub fn remove(self, project: &str) -> Result<(), BackendError> {
        let filter = format!("label={LABEL}={project}");
        let containers = docker(&["ps", "--all", "--quiet", "--filter", &filter])?;
        let containers: Vec<&str> = containers.lines().collect();
        if !containers.is_empty() {
            docker(&[&["rm", "--force", "--volumes"], &containers[..]].concat())?;
        }
        let networks = docker(&["network", "ls", "--quiet", "--filter", &filter])?;
        for network in networks.lines() {
            docker(&["network", "rm", network])?;
        }
        Ok(())
    }

    /// Sends a signal, such as KILL. It is no error if the container has ended by itself.
    pub(super) async fn signal(self, signal: &str, container: &str) -> Result<(), BackendError> {
        let sent = in_background(&["kill", "--signal", signal, container]).await;
        if self.is_up(container) { sent } else { Ok(()) }
    }

    pub(super) async fn start(self, container: &str) -> Result<(), BackendError> {
        in_background(&["start", container]).await
    }

    /// Freezes a container. The kernel may need several attempts when its processes are busy.
    pub(super) async fn pause(self, container: &str) -> Result<(), BackendError> {
        for _ in 1..PAUSE_ATTEMPTS {
            match in_background(&["pause", container]).await {
                Err(error) if error.to_string().contains("unable to freeze") => {}
                done => return done,
            }
        }
        in_background(&["pause", container]).await
    }

    pub(super) async fn unpause(self, container: &str) -> Result<(), BackendError> {
        in_background(&["unpause", container]).await
    }

    /// Process id of a container's first process on the host, if it runs.
    pub(super) fn pid(self, container: &str) -> Option<String> {
        let pid = docker(&["inspect", "--format", "{{.State.Pid}}", container]).ok()?;
        let pid = pid.trim();
        (pid != "0").then(|| pid.to_owned())
    }

    /// Whether a container is running or paused.
    pub(super) fn is_up(self, container: &str) -> bool {
        self.pid(container).is_some()
    }

    /// Complete log of a container.
    pub(super) fn log(self, container: &str) -> Vec<u8> {
        let output = Command::new("docker").args(["logs", container]).output();
        output.map_or_else(|_| Vec::new(), |output| [output.stdout, output.stderr].concat())
    }

    /// Last line of a container's log that is not empty.
    pub(super) fn last_words(self, container: &str) -> String {
        let said = self.log(container);
        let said = String::from_utf8_lossy(&said);
        let last = said.lines().rev().find(|line| !line.trim().is_empty());
        last.unwrap_or("no output").trim().to_owned()
    }
}

async fn in_background(arguments: &[&str]) -> Result<(), BackendError> {
    let arguments: Vec<String> = arguments.iter().map(|word| (*word).to_owned()).collect();
    let done = tokio::task::spawn_blocking(move || {
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        docker(&arguments).map(drop)
    });
    done.await.expect("a command does not panic")
}

fn docker(arguments: &[&str]) -> Result<String, BackendError> {
    run(&["docker"], arguments)
}

/// Runs a command to its end. Returns its output on stdout.
pub(super) fn run(program: &[&str], arguments: &[&str]) -> Result<String, BackendError> {
    let (name, first) = program.split_first().expect("a program has a name");
    let output = Command::new(name).args(first).args(arguments).output();
    let output = output
        .map_err(|source| BackendError::NotStarted { program: (*name).to_owned(), source })?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(BackendError::Docker {
        what: format!("`{} {}` failed: {}", program.join(" "), arguments.join(" "), said(&output)),
        remedy: "see `docker info`, and run `cargo scenarios down` to remove any remains",
    })
}

/// Output of a failed command on stderr, in one line.
fn said(output: &Output) -> String {
    let said = String::from_utf8_lossy(&output.stderr);
    let lines: Vec<&str> = said.lines().map(str::trim).collect();
    lines.join("; ")
}
