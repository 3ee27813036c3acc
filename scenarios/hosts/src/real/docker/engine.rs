//! Docker, used through its command line, so that contexts, permissions and remote engines work as
//! the user has configured them.

use std::path::Path;
use std::process::{Command, Output};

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
    pub fn find() -> Result<Self, String> {
        let asked =
            Command::new("docker").args(["version", "--format", "{{.Server.Version}}"]).output();
        let docker = |what: &str, remedy: &str| format!("{what}; {remedy}");
        let output = asked.map_err(|_| {
            let remedy = "run `apt-get install docker.io docker-compose`, or see docs.docker.com/engine/install";
            docker("Docker is not installed", remedy)
        })?;
        if !output.status.success() {
            let stderr_line = stderr_line(&output);
            return Err(if stderr_line.contains("permission denied") {
                docker(
                    "you do not have permission to use the Docker engine",
                    "join the group `docker` and log in again, or run as root",
                )
            } else {
                docker(
                    &format!("the Docker engine does not respond ({stderr_line})"),
                    "start it with `systemctl start docker`",
                )
            });
        }
        let works = |program: &&&[&str]| run(program, &["version"]).is_ok();
        match COMPOSE.iter().find(works) {
            Some(compose) => Ok(Self { compose }),
            None => Err(docker(
                "Docker Compose is not installed",
                "run `apt-get install docker-compose`, or install Compose v2",
            )),
        }
    }

    /// Runs the compose tool on a file. Variables come from the environment and from `dir/.env`.
    pub(super) fn compose(
        self,
        dir: &Path,
        file: &Path,
        arguments: &[&str],
    ) -> Result<String, String> {
        let (dir, file) = (dir.to_string_lossy(), file.to_string_lossy());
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
    pub(super) fn clear(self, project: &str) -> Result<(), String> {
        run(&["sh", "-c"], &[&Self::clearing(project)]).map(drop)
    }

    /// Removes the containers, networks and volumes of a sandbox.
    pub fn remove(self, sandbox: u8) -> Result<(), String> {
        run(&["sh", "-c"], &[&Self::removal(&project(sandbox))]).map(drop)
    }

    /// Freezes a container. The kernel may need several attempts when its processes are busy.
    pub(super) fn pause(self, container: &str) -> Result<String, String> {
        for _ in 1..PAUSE_ATTEMPTS {
            match docker(&["pause", container]) {
                Err(error) if error.contains("unable to freeze") => {}
                done => return done,
            }
        }
        docker(&["pause", container])
    }

    /// Complete log of a container.
    pub(super) fn log(self, container: &str) -> Vec<u8> {
        let output = Command::new("sh").args(["-c", "docker logs \"$0\" 2>&1", container]).output();
        output.map_or_else(|_| Vec::new(), |output| output.stdout)
    }
}

pub(super) fn docker(arguments: &[&str]) -> Result<String, String> {
    run(&["docker"], arguments)
}

/// Runs a command to its end. Returns its output on stdout.
pub(super) fn run(program: &[&str], arguments: &[&str]) -> Result<String, String> {
    let (name, first) = program.split_first().expect("a program has a name");
    let output = Command::new(name).args(first).args(arguments).output();
    let output = output.map_err(|error| format!("cannot start {name}: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(format!("`{} {}` failed: {}", program.join(" "), arguments.join(" "), stderr_line(&output)))
}

/// Output of a failed command on stderr, in one line.
fn stderr_line(output: &Output) -> String {
    let stderr_line = String::from_utf8_lossy(&output.stderr);
    let lines: Vec<&str> = stderr_line.lines().map(str::trim).collect();
    lines.join("; ")
}
