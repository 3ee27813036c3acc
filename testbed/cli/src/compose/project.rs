//! The output of `compose config`. Version 2 prints the long form of each field, and version 1
//! often the short one.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::{Map, Value};

use super::{ComposeError, EXTENSION, fields};

/// The services that would start, with what they refer to.
#[derive(Deserialize)]
pub(super) struct Project {
    /// Version 1 does not print it.
    name: Option<String>,
    /// The directory of the file.
    #[serde(skip)]
    pub(super) dir: PathBuf,
    #[serde(skip)]
    pub(super) services: BTreeMap<String, Service>,
    #[serde(default)]
    networks: BTreeMap<String, Value>,
    #[serde(default)]
    pub(super) volumes: BTreeMap<String, Value>,
    #[serde(default)]
    pub(super) secrets: BTreeMap<String, Content>,
    #[serde(default)]
    pub(super) configs: BTreeMap<String, Content>,
    /// Fields of a system file.
    #[serde(default, rename = "x-splitbrain")]
    pub(super) extension: Map<String, Value>,
}

/// The fields of a service that a run obeys.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Service {
    image: Option<String>,
    pub(super) build: Option<Value>,
    pub(super) entrypoint: Option<OneOrMany>,
    pub(super) command: Option<OneOrMany>,
    pub(super) environment: BTreeMap<String, Option<String>>,
    pub(super) user: Option<Scalar>,
    pub(super) group_add: Vec<Scalar>,
    pub(super) working_dir: Option<String>,
    pub(super) stop_signal: Option<Scalar>,
    pub(super) stop_grace_period: Option<String>,
    pub(super) healthcheck: HealthCheck,
    pub(super) stdin_open: bool,
    pub(super) tty: bool,

    pub(super) hostname: Option<String>,
    pub(super) container_name: Option<String>,
    pub(super) networks: BTreeMap<String, Option<Network>>,
    pub(super) links: Vec<String>,
    pub(super) ports: Vec<Port>,
    pub(super) expose: Vec<Scalar>,
    extra_hosts: Value,

    pub(super) read_only: bool,
    pub(super) volumes: Vec<ShortOr<Volume>>,
    pub(super) tmpfs: Option<OneOrMany>,
    pub(super) secrets: Vec<ShortOr<Grant>>,
    pub(super) configs: Vec<ShortOr<Grant>>,

    pub(super) depends_on: BTreeMap<String, Dependency>,
    pub(super) restart: Option<String>,
    pub(super) deploy: Deploy,
    scale: Option<u16>,
    profiles: Vec<String>,

    #[serde(rename = "x-splitbrain")]
    pub(super) extension: Extension,
    /// Its other fields that could change what it does.
    #[serde(skip)]
    pub(super) left_out: Vec<String>,
}

/// Our settings of a service.
#[derive(Default, Deserialize)]
pub(super) struct Extension {
    /// Fields, and targets of mounts, that a run leaves out.
    #[serde(default)]
    pub(super) ignore: Vec<String>,
    /// Fields of a kind or a service of a system file.
    #[serde(flatten)]
    pub(super) fields: Map<String, Value>,
}

#[derive(Deserialize)]
#[serde(untagged)]
pub(super) enum OneOrMany {
    One(String),
    Many(Vec<String>),
}

#[derive(Deserialize)]
#[serde(untagged)]
pub(super) enum ShortOr<T> {
    Short(String),
    Long(T),
}

/// A text that may be written as a number.
#[derive(Deserialize)]
#[serde(from = "Value")]
pub(super) struct Scalar(pub(super) String);

impl From<Value> for Scalar {
    fn from(value: Value) -> Self {
        Self(value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct HealthCheck {
    pub(super) test: Option<OneOrMany>,
    pub(super) timeout: Option<String>,
    pub(super) interval: Option<String>,
    pub(super) retries: Option<u16>,
    pub(super) start_period: Option<String>,
    pub(super) disable: bool,
}

#[derive(Deserialize)]
pub(super) struct Network {
    #[serde(default)]
    pub(super) aliases: Vec<String>,
    pub(super) ipv4_address: Option<String>,
}

#[derive(Deserialize)]
#[serde(untagged)]
pub(super) enum Port {
    Long { published: Option<Scalar>, target: u16, protocol: Option<String> },
    Short(Scalar),
}

#[derive(Clone, Deserialize)]
pub(super) struct Volume {
    #[serde(rename = "type")]
    pub(super) kind: String,
    pub(super) source: Option<String>,
    pub(super) target: String,
    #[serde(default)]
    pub(super) read_only: bool,
    #[serde(default)]
    pub(super) volume: Value,
}

/// A secret or a config of a service.
#[derive(Deserialize)]
pub(super) struct Grant {
    pub(super) source: String,
    pub(super) target: Option<String>,
}

/// Where a secret or a config comes from.
#[derive(Deserialize)]
pub(super) struct Content {
    pub(super) file: Option<String>,
    pub(super) content: Option<String>,
    pub(super) environment: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct Dependency {
    pub(super) condition: Condition,
    pub(super) required: Option<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
pub(super) enum Condition {
    #[serde(rename = "service_started")]
    Started,
    #[serde(rename = "service_healthy")]
    Healthy,
    #[serde(rename = "service_completed_successfully")]
    Completed,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Deploy {
    replicas: Option<u16>,
    pub(super) restart_policy: Option<RestartPolicy>,
}

#[derive(Deserialize)]
pub(super) struct RestartPolicy {
    pub(super) condition: Option<String>,
    pub(super) max_attempts: Option<u32>,
}

impl Project {
    /// Reads the output for a file in `dir`, and refuses what a run cannot obey.
    pub(super) fn new(config: Value, dir: &Path) -> Result<Self, ComposeError> {
        let invalid = |place: &str, error| ComposeError::Invalid(format!("in {place}: {error}"));
        fields::check_file(&config)?;
        let mut project = Self::deserialize(&config).map_err(|error| invalid("the file", error))?;
        project.dir = dir.to_owned();

        for (name, written) in config["services"].as_object().into_iter().flatten() {
            let mut written = written.as_object().cloned().unwrap_or_default();
            let ignored = written.get(EXTENSION).and_then(|own| own["ignore"].as_array().cloned());
            let ignored = ignored.unwrap_or_default();
            written.retain(|field, value| {
                !value.is_null() && !ignored.contains(&field.as_str().into())
            });

            let mut service =
                Service::deserialize(&written).map_err(|error| invalid(name, error))?;
            service.left_out = fields::left_out(&written);
            if service.networks.is_empty() {
                service.networks.insert("default".to_owned(), None);
            }

            // Version 1 also prints the services of other profiles.
            if service.replicas() > 0 && (!project.is_of_version_1() || service.is_in_profile()) {
                fields::check(name, &written)?;
                project.services.insert(name.clone(), service);
            }
        }

        // Compose has checked that those which are left out are not required.
        let names = BTreeSet::from_iter(project.services.keys().cloned());
        for service in project.services.values_mut() {
            service.depends_on.retain(|other, _| names.contains(other));
        }
        project.check_ports()?;
        if names.is_empty() { Err(ComposeError::NoService) } else { Ok(project) }
    }

    /// Whether version 1 of Compose has printed it.
    pub(super) fn is_of_version_1(&self) -> bool {
        self.name.is_none()
    }

    fn name(&self) -> String {
        self.name.clone().unwrap_or_else(|| {
            let dir = self.dir.file_name().unwrap_or_default().to_string_lossy();
            let project = std::env::var("COMPOSE_PROJECT_NAME").unwrap_or(dir.into_owned());

            let is_kept = |sign: &char| sign.is_ascii_alphanumeric() || "-_".contains(*sign);
            let project = String::from_iter(project.to_lowercase().chars().filter(is_kept));
            project.trim_start_matches(['-', '_']).to_owned()
        })
    }

    /// The name that Compose makes up for an image or a container.
    pub(super) fn made_up(&self, words: &[&str]) -> String {
        let name = self.name();
        [&[&*name], words].concat().join(if self.is_of_version_1() { "_" } else { "-" })
    }

    /// The name of a service's image.
    pub(super) fn image_of(&self, service: &str) -> String {
        self.services[service].image.clone().unwrap_or_else(|| self.made_up(&[service]))
    }

    /// The name that Docker has for a network of the file.
    pub(super) fn network_name(&self, network: &str) -> String {
        let stated = self.networks.get(network).and_then(|own| own["name"].as_str());
        stated.map_or_else(|| format!("{}_{network}", self.name()), str::to_owned)
    }

    /// Whether Docker publishes the ports of a service: one of its networks must lead outside.
    pub(super) fn publishes(&self, service: &Service) -> bool {
        let is_internal = |name| self.networks.get(name).is_some_and(|own| own["internal"] == true);
        !service.networks.keys().all(is_internal)
    }

    /// What the other services say about one in their `depends_on`.
    pub(super) fn dependencies_on(&self, service: &str) -> impl Iterator<Item = &Dependency> {
        self.services.values().filter_map(move |other| other.depends_on.get(service))
    }

    /// Refuses a published port that two containers would need.
    fn check_ports(&self) -> Result<(), ComposeError> {
        let mut owners = BTreeMap::new();
        for (name, service) in self.services.iter().filter(|(_, own)| self.publishes(own)) {
            let mut by_target: BTreeMap<_, BTreeSet<u16>> = BTreeMap::new();
            for port in &service.ports {
                for [published, target] in port.pairs() {
                    by_target.entry((target, port.is_udp())).or_default().insert(published);
                    let owner = *owners.entry((published, port.is_udp())).or_insert(name);
                    if owner != name {
                        let why = format!("{owner} and {name} both publish the port {published}");
                        return Err(ComposeError::Invalid(why));
                    }
                }
            }

            if by_target.values().any(|published| published.len() < service.replicas().into()) {
                let why = format!("{name} needs a range in `ports`, with a port for each replica");
                return Err(ComposeError::Invalid(why));
            }
        }
        Ok(())
    }

    /// A service, and all that depend on it, directly or not.
    pub(super) fn with_dependents<'a>(&'a self, service: &'a str) -> BTreeSet<&'a str> {
        let mut found = BTreeSet::from([service]);
        let is_new_dependent = |found: &BTreeSet<&str>, name: &str, other: &Service| {
            !found.contains(name) && other.depends_on.keys().any(|needed| found.contains(&**needed))
        };
        while let Some((name, _)) =
            self.services.iter().find(|(name, other)| is_new_dependent(&found, name, other))
        {
            found.insert(name);
        }
        found
    }
}

impl Service {
    pub(super) fn replicas(&self) -> u16 {
        self.scale.or(self.deploy.replicas).unwrap_or(1)
    }

    /// Its `extra_hosts` by their names.
    pub(super) fn extra_hosts(&self) -> BTreeMap<String, String> {
        let pair = |line: String| {
            let (name, address) = line.split_once(['=', ':']).unwrap_or((&line, ""));
            (name.to_owned(), address.to_owned())
        };
        fields::entries(&self.extra_hosts).into_iter().map(pair).collect()
    }

    fn is_in_profile(&self) -> bool {
        let active = std::env::var("COMPOSE_PROFILES").unwrap_or_default();
        let is_active = |profile: &String| active.split(',').any(|name| name == profile);
        self.profiles.is_empty() || self.profiles.iter().any(is_active)
    }
}

impl Port {
    pub(super) fn is_udp(&self) -> bool {
        match self {
            Self::Long { protocol, .. } => protocol.as_deref() == Some("udp"),
            Self::Short(Scalar(text)) => text.ends_with("/udp"),
        }
    }

    /// The pairs of a published port and its target. Docker chooses any port for an entry that
    /// names none, so no test can rely on that.
    pub(super) fn pairs(&self) -> Vec<[u16; 2]> {
        let (published, targets) = match self {
            Self::Long { published, target, .. } => {
                (published.as_ref().map_or("", |ports| &ports.0), vec![*target])
            }
            Self::Short(Scalar(text)) => {
                let mut parts = text.split('/').next().unwrap_or_default().rsplit(':');
                let targets = range(parts.next().unwrap_or_default());
                (parts.next().unwrap_or_default(), targets)
            }
        };
        range(published).into_iter().zip(targets.into_iter().cycle()).map(<[_; 2]>::from).collect()
    }
}

/// The ports of `80` or `80-89`.
fn range(text: &str) -> Vec<u16> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse(), last.parse()) {
        (Ok(first @ 1..), Ok(last)) => (first..=last).collect(),
        _ => Vec::new(),
    }
}
