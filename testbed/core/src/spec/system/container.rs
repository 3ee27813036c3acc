//! `container` and `restart` of a kind or a service. Their fields mean what they do in Compose, and
//! `docs/testbed/compose.md` is the reference.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::num::NonZero;
use std::path::{Component, Path, PathBuf};

use serde::Deserialize;

use super::Template;
use crate::problem::Problem;
use crate::units::HumanDuration;

/// What a machine changes in its image. Each field replaces that of the image, or adds to its list.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ContainerSection {
    /// The program and its first arguments. It also discards the `command` of the image.
    pub entrypoint: Option<Vec<Template>>,
    /// The further arguments.
    pub command: Option<Vec<Template>>,
    /// Environment variables.
    #[serde(default)]
    pub environment: BTreeMap<String, Template>,
    /// `USER` or `USER:GROUP`, by names or by ids.
    pub user: Option<String>,
    /// Further groups of that user.
    #[serde(default)]
    pub group_add: Vec<String>,
    /// The directory in which its programs start.
    pub working_dir: Option<PathBuf>,
    /// The name that it gives for itself.
    pub hostname: Option<String>,
    /// The signal that the fault `stop` sends, such as `SIGINT`.
    pub stop_signal: Option<String>,
    /// The time that it gets after that signal, before it is killed. Default: 10 s.
    pub stop_grace_period: Option<HumanDuration>,
    /// Whether its stdin stays open. Otherwise that is at its end.
    #[serde(default)]
    pub stdin_open: bool,
    /// A program and its arguments that succeed once it is ready, or `CMD-SHELL` and a script. An
    /// empty list means none.
    pub healthcheck: Option<Vec<Template>>,
    /// The time after which that program has failed. Default: 30 s.
    pub healthcheck_timeout: Option<HumanDuration>,
    /// Whether its dependents start only if it has a health check, which passes within the limits
    /// below.
    #[serde(default)]
    pub healthcheck_required: bool,
    /// The time between two checks that count. Default: 30 s.
    pub healthcheck_interval: Option<HumanDuration>,
    /// The number of failed checks after which its dependents give up. Default: 3.
    pub healthcheck_retries: Option<NonZero<u16>>,
    /// The time after its start in which no failed check counts.
    pub healthcheck_start_period: Option<HumanDuration>,
    /// Whether programs can write only to its mounts.
    #[serde(default)]
    pub read_only: bool,
    /// Mounts, as `SOURCE:TARGET`, `SOURCE:TARGET:ro` or `TARGET`.
    #[serde(default)]
    pub volumes: Vec<Mount>,
    /// Directories in memory, which each start empties.
    #[serde(default)]
    pub tmpfs: Vec<PathBuf>,
    /// The ports of `localhost` that lead commands to it, as `PUBLISHED:TARGET` with an optional
    /// `/udp`.
    #[serde(default)]
    pub ports: Vec<PublishedPort>,
    /// Whether it will listen on a port, although it publishes none.
    #[serde(default)]
    pub expose: bool,
    /// Its networks. Two images reach each other only if they share one. Default: `default`.
    pub networks: Option<Vec<String>>,
    /// Its address, in place of one that the run chooses.
    pub ipv4_address: Option<Ipv4Addr>,
    /// Further host names that it resolves: to an address, or with `host-gateway` to the machine of
    /// the commands.
    #[serde(default)]
    pub extra_hosts: BTreeMap<String, ExtraHost>,
}

impl ContainerSection {
    /// All its texts with placeholders.
    pub(crate) fn templates(&self) -> impl Iterator<Item = &Template> {
        let lists = [&self.entrypoint, &self.command, &self.healthcheck];
        lists.into_iter().flatten().flatten().chain(self.environment.values())
    }

    /// The names of its networks.
    pub fn networks(&self) -> impl Iterator<Item = &str> {
        let default = self.networks.is_none().then_some("default");
        self.networks.iter().flatten().map(String::as_str).chain(default)
    }
}

/// A value of `extra_hosts`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(try_from = "String")]
pub enum ExtraHost {
    /// The machine of the commands, which stands for the host of Docker.
    Gateway,
    /// A fixed address.
    Address(Ipv4Addr),
}

impl TryFrom<String> for ExtraHost {
    type Error = Problem;

    fn try_from(text: String) -> Result<Self, Problem> {
        match text.parse() {
            Ok(address) => Ok(Self::Address(address)),
            Err(_) if text == "host-gateway" => Ok(Self::Gateway),
            Err(_) => Err(Problem::range("an extra host", text, "host-gateway, an IPv4 address")),
        }
    }
}

/// An entry of `volumes`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Mount {
    /// What is mounted.
    pub source: MountSource,
    /// The absolute path in the image.
    pub target: PathBuf,
    /// Whether programs cannot change it.
    pub is_read_only: bool,
}

/// The source of a [`Mount`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MountSource {
    /// A volume that each machine has to itself.
    Anonymous,
    /// A volume that is the same for all who name it.
    Named(String),
    /// A file or a directory of the user, by its path from the system file.
    Bind(PathBuf),
    /// One of the machine's `files`, by its path in `{dir}`.
    OwnFile(PathBuf),
}

impl TryFrom<String> for Mount {
    type Error = Problem;

    fn try_from(text: String) -> Result<Self, Problem> {
        let invalid = || {
            Problem::Invalid(format!(
                "\"{text}\" is no mount; write \"/TARGET\", \"NAME:/TARGET\" or \
                 \"./PATH:/TARGET\", with \":ro\" at the end if it is read-only"
            ))
        };
        let is_plain = |path: &Path| path.components().all(|part| part != Component::ParentDir);
        let is_name = |name: &str| {
            name.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '_')
                && name.chars().all(|sign| sign.is_ascii_alphanumeric() || "-_.".contains(sign))
        };

        let writable = text.strip_suffix(":ro");
        let paths = writable.unwrap_or(&text);
        let (source, target) = match paths.rsplit_once(':') {
            None => (MountSource::Anonymous, paths),
            Some((path, target)) if path.starts_with(['.', '/']) => {
                (MountSource::Bind(path.into()), target)
            }
            Some((name, target)) if is_name(name) => (MountSource::Named(name.to_owned()), target),
            Some((other, target)) => {
                let file = other.strip_prefix("{dir}/").map(Path::new);
                let file = file.filter(|file| file.is_relative() && is_plain(file));
                (MountSource::OwnFile(file.ok_or_else(invalid)?.into()), target)
            }
        };

        let target = Path::new(target);
        if target.is_relative() || target.parent().is_none() {
            return Err(invalid());
        }
        Ok(Self { source, target: target.into(), is_read_only: writable.is_some() })
    }
}

/// An entry of `ports`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct PublishedPort {
    /// The port of `localhost`.
    pub published: u16,
    /// The port of the machine. If several entries have the same, they lead to replicas in turn.
    pub target: u16,
    /// Whether both are ports of UDP, and not of TCP.
    pub is_udp: bool,
}

impl TryFrom<String> for PublishedPort {
    type Error = Problem;

    fn try_from(text: String) -> Result<Self, Problem> {
        let is_udp = text.ends_with("/udp");
        let ports = text.trim_suffix("/udp").split_once(':').and_then(|(published, target)| {
            Some(Self { published: published.parse().ok()?, target: target.parse().ok()?, is_udp })
        });
        ports
            .ok_or(Problem::Invalid(format!("\"{text}\" is no pair of ports, such as \"8080:80\"")))
    }
}

/// When a machine whose process has exited by itself is started again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum Restart {
    /// Never.
    #[default]
    No,
    /// After any exit.
    Always,
    /// After an exit that is no success.
    OnFailure {
        /// The maximum number of restarts, if there is one.
        times: Option<u32>,
    },
}

impl Restart {
    /// Whether it applies to an exit that follows this number of restarts.
    #[must_use]
    pub fn applies(self, has_succeeded: bool, restarts: u32) -> bool {
        match self {
            Self::No => false,
            Self::Always => true,
            Self::OnFailure { times } => !has_succeeded && times.is_none_or(|most| restarts < most),
        }
    }
}

impl TryFrom<String> for Restart {
    type Error = Problem;

    fn try_from(text: String) -> Result<Self, Problem> {
        let times = text.strip_prefix("on-failure:").and_then(|times| times.parse().ok());
        match &*text {
            "no" => Ok(Self::No),
            "always" | "unless-stopped" => Ok(Self::Always),
            "on-failure" | "on-failure:0" => Ok(Self::OnFailure { times: None }),
            _ if times.is_some() => Ok(Self::OnFailure { times }),
            _ => {
                let allowed = "no, always, unless-stopped, on-failure or on-failure:TIMES";
                Err(Problem::range("restart", &text, allowed))
            }
        }
    }
}
