//! ZooKeeper of a cluster: one server, with its own directory.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tokio::time::sleep;

use super::process::Process;
use crate::backend::error::BackendError;
use crate::backend::real::sandbox::Sandbox;
use crate::backend::real::zookeeper::serves;

/// File name of its log, in the directory of the sandbox.
pub(super) const LOG: &str = "zookeeper.log";
/// Directory in which Debian installs the jars.
const DEBIAN: &str = "/usr/share/java";
/// ZooKeeper's tick in milliseconds. A session lasts at least two ticks, and its end is noticed at
/// most one tick late.
const TICK_MS: u32 = 500;
/// Time within which ZooKeeper must answer.
const UP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Class path of ZooKeeper.
#[derive(Clone, Debug)]
pub(super) struct Jars(String);

impl Jars {
    /// Finds the jars in a directory. The default is the directory of Debian's packages.
    pub(super) fn find(dir: Option<&Path>) -> Result<Self, BackendError> {
        let missing = |what: String| BackendError::NoZooKeeper { missing: what };
        let java = Command::new("java").arg("-version").output();
        if !java.is_ok_and(|output| output.status.success()) {
            return Err(missing("no java".to_owned()));
        }
        let path = dir.unwrap_or(Path::new(DEBIAN));
        let mut names = std::fs::read_dir(path)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.file_name().to_string_lossy().into_owned());
        let is_it = |name: String| name.starts_with("zookeeper") && name.ends_with(".jar");
        if !names.any(is_it) {
            return Err(missing(format!("no zookeeper.jar in {}", path.display())));
        }
        let all = format!("{}/*", path.display());
        Ok(Self(match dir {
            Some(_) => all,
            // Debian has several libraries that write logs. The first one counts, so the simplest
            // comes first.
            None => format!("{DEBIAN}/slf4j-simple.jar:{all}"),
        }))
    }
}

/// ZooKeeper server, which may be down.
#[derive(Debug)]
pub(super) struct ZooKeeper {
    jars: Jars,
    config: PathBuf,
    log: PathBuf,
    process: Option<Process>,
}

impl ZooKeeper {
    /// Starts a server at that address, and waits until it answers.
    pub(super) async fn start(
        jars: Jars,
        sandbox: &Sandbox,
        address: &str,
    ) -> Result<Self, BackendError> {
        let data = sandbox.dir().join("zookeeper");
        let (host, port) = address.rsplit_once(':').expect("it is HOST:PORT");
        let config = sandbox.dir().join("zoo.cfg");
        let text = format!(
            "tickTime={TICK_MS}\ndataDir={}\nclientPort={port}\nclientPortAddress={host}\nadmin.enableServer=false\n\
             4lw.commands.whitelist=srvr\nmaxClientCnxns=0\n",
            data.display()
        );
        let written = std::fs::create_dir(&data).and_then(|()| std::fs::write(&config, text));
        written.map_err(|source| BackendError::Unusable { path: config.clone(), source })?;
        let mut zookeeper = Self { jars, config, log: sandbox.dir().join(LOG), process: None };
        zookeeper.restart(sandbox)?;
        zookeeper.wait(address).await?;
        Ok(zookeeper)
    }

    /// Starts the process, if it is down. Does not wait until it answers.
    pub(super) fn restart(&mut self, sandbox: &Sandbox) -> Result<(), BackendError> {
        if self.process.is_some() {
            return Ok(());
        }
        let mut command = Command::new("java");
        command.args(["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]);
        command.args(["-cp", &self.jars.0]);
        command.arg("org.apache.zookeeper.server.quorum.QuorumPeerMain");
        command.arg(&self.config);
        self.process = Some(Process::start("ZooKeeper", command, &self.log, sandbox)?);
        Ok(())
    }

    async fn wait(&self, address: &str) -> Result<(), BackendError> {
        let began = Instant::now();
        while !serves(address).await {
            let process = self.process.as_ref().expect("it was started");
            if process.has_ended() || began.elapsed() > UP_TIMEOUT {
                return Err(BackendError::NotUp {
                    what: format!("ZooKeeper at {address}"),
                    why: process.last_words(),
                });
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Sends SIGKILL. Everything that the server has acknowledged is on its disk.
    pub(super) fn kill(&mut self) {
        self.process = None;
    }

    pub(super) fn signal(&self, signal: Signal) {
        if let Some(process) = &self.process {
            process.signal(signal);
        }
    }
}
