//! Docker, used through its command line, so that contexts, permissions and remote engines work as
//! the user has configured them.

use std::path::Path;
use std::process::{Command, Output};

use crate::error::{DockerError, Error};

/// Label of all containers, networks and volumes of test clusters. Its value is the project.
pub(super) const LABEL: &str = "splitbrain.cluster";

/// Name of the compose project of a sandbox.
pub(super) fn project(number: u8) -> String {
    format!("splitbrain-{}-{number}", nix::unistd::getuid())
}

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
    pub fn find() -> Result<Self, DockerError> {
        let output = Command::new("docker")
            .args(["version", "--format", "{{.Server.Version}}"])
            .output()
            .map_err(|_| DockerError::NotInstalled)?;
        if !output.status.success() {
            let stderr = stderr_line(&output);
            if stderr.contains("permission denied") {
                return Err(DockerError::PermissionDenied);
            }
            return Err(DockerError::Unresponsive { stderr });
        }

        let compose = COMPOSE.into_iter().find(|program| run(program, &["version"]).is_ok());
        Ok(Self { compose: compose.ok_or(DockerError::NoCompose)? })
    }

    /// Reads a compose file through the compose tool, which fills in its variables.
    pub(super) fn read_config(
        self,
        dir: &Path,
        file: &Path,
    ) -> Result<serde_json::Value, DockerError> {
        let config = self.compose(dir, file, &["config"])?;
        serde_norway::from_str(&config)
            .map_err(|error| DockerError::InvalidFile { file: file.to_owned(), error })
    }

    /// Runs the compose tool on a file. Variables come from the environment and from `dir/.env`.
    pub(super) fn compose(
        self,
        dir: &Path,
        file: &Path,
        arguments: &[&str],
    ) -> Result<String, DockerError> {
        let dir = dir.to_string_lossy();
        let file = file.to_string_lossy();
        run(self.compose, &[&["--project-directory", &dir, "-f", &file], arguments].concat())
    }

    /// A shell command that removes everything of a project.
    pub(super) fn removal(project: &str) -> String {
        let networks = format!("docker network ls --quiet --filter label={LABEL}={project}");
        format!("{} && {networks} | xargs -r docker network rm", Self::clearing(project))
    }

    /// A shell command that removes the containers and volumes of a project. It removes one
    /// container at a time: otherwise Docker can miscount the endpoints of their network, and then
    /// refuses to remove that network until the engine restarts.
    fn clearing(project: &str) -> String {
        let of_project = format!("--quiet --filter label={LABEL}={project}");
        format!(
            "docker ps --all {of_project} | xargs -r -n 1 docker rm --force --volumes && \
             docker volume ls {of_project} | xargs -r docker volume rm"
        )
    }

    /// Removes the containers and volumes that an earlier cluster has left. Its network can be used
    /// again, because the addresses depend only on the project.
    pub(super) fn clear(self, project: &str) -> Result<(), DockerError> {
        run(&["sh", "-c"], &[&Self::clearing(project)]).map(drop)
    }

    /// Removes the containers, networks and volumes of a sandbox.
    ///
    /// # Errors
    /// If Docker cannot remove one of them.
    pub fn remove(self, sandbox: u8) -> Result<(), Error> {
        run(&["sh", "-c"], &[&Self::removal(&project(sandbox))])?;
        Ok(())
    }

    /// Freezes a container. The kernel may need several attempts when its processes are busy.
    pub(super) fn pause(self, container: &str) -> Result<(), DockerError> {
        for _ in 1..PAUSE_ATTEMPTS {
            match docker(&["pause", container]) {
                Err(DockerError::Failed { stderr, .. }) if stderr.contains("unable to freeze") => {}
                done => return done.map(drop),
            }
        }
        docker(&["pause", container]).map(drop)
    }

    /// Ends the pause of a container.
    pub(super) fn resume(self, container: &str) -> Result<(), DockerError> {
        docker(&["unpause", container]).map(drop)
    }

    /// Complete log of a container.
    pub(super) fn log(self, container: &str) -> Vec<u8> {
        let output = Command::new("sh").args(["-c", "docker logs \"$0\" 2>&1", container]).output();
        output.map_or_else(|_| Vec::new(), |output| output.stdout)
    }
}

/// Runs `docker` to its end. Returns its output on stdout.
pub(super) fn docker(arguments: &[&str]) -> Result<String, DockerError> {
    run(&["docker"], arguments)
}

/// Runs a command to its end. Returns its output on stdout.
pub(super) fn run(program: &[&str], arguments: &[&str]) -> Result<String, DockerError> {
    let (&name, first) = program.split_first().expect("a program has a name");
    let output = Command::new(name)
        .args(first)
        .args(arguments)
        .output()
        .map_err(|error| DockerError::Spawn { program: name.to_owned(), error })?;

    if !output.status.success() {
        let command = format!("{} {}", program.join(" "), arguments.join(" "));
        return Err(DockerError::Failed { command, stderr: stderr_line(&output) });
    }
    Ok(String::from_utf8_lossy_owned(output.stdout))
}

/// Output of a failed command on stderr, in one line.
fn stderr_line(output: &Output) -> String {
    let stderr = String::from_utf8_lossy(&output.stderr);
    let lines: Vec<&str> = stderr.lines().map(str::trim).collect();
    lines.join("; ")
}
