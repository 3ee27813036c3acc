//! A service of a Compose file, in the long syntax. Its numbers and booleans are strings.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_norway::{Mapping, Value};

#[derive(Default, Deserialize)]
#[serde(default, expecting = "a mapping with `image` or `build`")]
pub(crate) struct Service {
    #[serde(skip)]
    pub(crate) name: String,
    pub(crate) image: Option<String>,
    pub(crate) build: Option<Build>,
    pub(crate) entrypoint: Option<Words>,
    pub(crate) command: Option<Words>,
    pub(crate) working_dir: Option<String>,
    /// A variable without a value has that of the project.
    pub(crate) environment: BTreeMap<String, Option<String>>,
    pub(crate) env_file: Vec<EnvFile>,
    pub(crate) ports: Vec<Port>,
    pub(crate) expose: Vec<Port>,
    pub(crate) volumes: Vec<Mount>,
    pub(crate) secrets: Vec<Mount>,
    pub(crate) configs: Vec<Mount>,
    pub(crate) depends_on: BTreeMap<String, Value>,
    pub(crate) healthcheck: Healthcheck,
    pub(crate) profiles: Vec<String>,
    pub(crate) scale: Option<String>,
    pub(crate) deploy: Value,
    pub(crate) hostname: Option<String>,
    pub(crate) container_name: Option<String>,
    pub(crate) links: Vec<String>,
    pub(crate) networks: BTreeMap<String, Value>,
    /// The fields that have no equivalent.
    #[serde(flatten)]
    pub(crate) others: BTreeMap<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Build {
    pub(crate) context: String,
    pub(crate) dockerfile: Option<String>,
    pub(crate) dockerfile_inline: Option<String>,
    pub(crate) target: Option<String>,
    pub(crate) args: BTreeMap<String, Option<String>>,
}

/// A program with its arguments.
#[derive(Clone, Deserialize)]
#[serde(try_from = "Value")]
pub(crate) struct Words(pub(crate) Vec<String>);

#[derive(Deserialize)]
pub(crate) struct EnvFile {
    pub(crate) path: String,
    pub(crate) required: Option<String>,
}

#[derive(Deserialize)]
pub(crate) struct Port {
    target: String,
    protocol: Option<String>,
}

/// A volume, a secret or a config.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Mount {
    #[serde(rename = "type")]
    kind: String,
    /// Empty for an anonymous volume.
    pub(crate) source: String,
    /// Empty for a secret or a config at its default path.
    pub(crate) target: String,
}

#[derive(Default, Deserialize)]
pub(crate) struct Healthcheck {
    /// `NONE`, `CMD` with words, or `CMD-SHELL` with a script.
    pub(crate) test: Option<Vec<String>>,
    pub(crate) disable: Option<String>,
}

impl Service {
    /// Its first TCP port, inside the container.
    pub(crate) fn port(&self) -> Option<u16> {
        let ports = self.ports.iter().chain(&self.expose);
        ports
            .filter(|port| port.protocol.as_deref().is_none_or(|name| name == "tcp"))
            .find_map(|port| port.target.split('-').next()?.parse().ok())
    }

    pub(crate) fn replicas(&self) -> Option<&str> {
        self.deploy["replicas"].as_str().or(self.scale.as_deref())
    }

    /// Whether it starts only when that service has exited.
    pub(crate) fn awaits_exit_of(&self, other: &Self) -> bool {
        let dependency = self.depends_on.get(&other.name);
        dependency.is_some_and(|fields| fields["condition"] == "service_completed_successfully")
    }
}

impl Mount {
    /// Whether it is a named volume, other than a cache of libraries.
    pub(crate) fn holds_data(&self) -> bool {
        !self.is_bind() && !self.source.is_empty() && !self.target.contains("node_modules")
    }

    /// Whether its source is a path, and not the name of a volume.
    pub(crate) fn is_bind(&self) -> bool {
        self.kind == "bind" || self.source.starts_with(['.', '/', '~'])
    }
}

impl TryFrom<Value> for Words {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Self, Self::Error> {
        let words = match value {
            Value::String(line) => shlex::split(&line),
            list => serde_norway::from_value(list).ok(),
        };
        words.map(Self).ok_or("a command is a list of words, or a line with balanced quotes")
    }
}

/// Replaces each short syntax in a service by the long one.
pub(super) fn lengthen(service: &mut Mapping) {
    service.retain(|_, value| *value != Value::Null);

    for (field, value) in service {
        let value = match value {
            Value::Tagged(tagged) => &mut tagged.value,
            plain => plain,
        };

        match field.as_str().unwrap_or_default() {
            "environment" | "depends_on" | "networks" => list_to_mapping(value),
            "extends" => replace_text(value, |name| mapping(&[("service", name)])),
            "build" => {
                replace_text(value, |dir| mapping(&[("context", dir)]));
                value.get_mut("args").into_iter().for_each(list_to_mapping);
            }
            "healthcheck" => {
                if let Some(test) = value.get_mut("test") {
                    replace_text(test, |script| vec!["CMD-SHELL", script].into());
                }
            }
            "env_file" => replace_items(value, |path| mapping(&[("path", path)])),
            "secrets" | "configs" => replace_items(value, |name| mapping(&[("source", name)])),
            "ports" | "expose" => replace_items(value, |text| {
                let inner = text.rsplit(':').next().unwrap_or(text);
                let (target, protocol) = inner.split_once('/').unwrap_or((inner, "tcp"));
                mapping(&[("target", target), ("protocol", protocol)])
            }),
            "volumes" => replace_items(value, |text| match Vec::from_iter(text.split(':'))[..] {
                [source, target, ..] => mapping(&[("source", source), ("target", target)]),
                _ => mapping(&[("target", text)]),
            }),
            _ => {}
        }
    }
}

fn mapping(fields: &[(&str, &str)]) -> Value {
    Value::Mapping(fields.iter().map(|&(name, text)| (name.into(), text.into())).collect())
}

fn replace_text(value: &mut Value, long: fn(&str) -> Value) {
    if let Value::String(text) = value {
        *value = long(text);
    }
}

fn replace_items(list: &mut Value, long: fn(&str) -> Value) {
    replace_text(list, |only| vec![only].into());
    for item in list.as_sequence_mut().into_iter().flatten() {
        replace_text(item, long);
    }
}

/// Converts a list of `NAME` and `NAME=VALUE`.
fn list_to_mapping(list: &mut Value) {
    let Value::Sequence(items) = list else { return };
    let entries =
        items.iter().map(|item| match item.as_str().and_then(|text| text.split_once('=')) {
            Some((name, value)) => (name.into(), value.into()),
            None => (item.clone(), Value::Null),
        });
    *list = Value::Mapping(entries.collect());
}
