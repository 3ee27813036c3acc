//! Writes the system file of a Compose project.
//!
//! Each service becomes a service with an image, and keeps its name. But a system needs nodes, at
//! which its clients arrive. So the **entry** service becomes a kind, with its peers, and with all
//! that depends on it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use checker::text::printable;
use serde_json::{Map, Value, json};
use testbed::notice;
use testbed::paths::relative;
use testbed::run::variables::Variables;
use testbed::spec::system::{System, Template};

use super::project::{
    Condition, Content, Grant, OneOrMany, Port, Project, Service, ShortOr, Volume,
};
use super::{ComposeError, EXTENSION};

/// Where Compose puts a secret, and a config, that has no absolute target.
const SECRETS: &str = "/run/secrets";
const CONFIGS: &str = "/";

struct Converter<'a> {
    project: &'a Project,
    /// The values from outside the file.
    variables: &'a Variables,
    /// The name of each service in the system file.
    names: BTreeMap<&'a str, String>,
}

/// The mounts of one service, as the fields of a system file.
#[derive(Default)]
struct Mounts {
    volumes: Vec<String>,
    tmpfs: Vec<String>,
    files: BTreeMap<String, String>,
}

/// The text of the system file.
pub(super) fn system_file(
    project: &Project,
    variables: &Variables,
) -> Result<String, ComposeError> {
    let kinds = kinds(project);
    let converter = Converter { project, variables, names: names(project, &kinds) };

    let mut file = json!({ "kinds": {}, "services": {} });
    let others = project.services.keys().map(String::as_str).filter(|name| !kinds.contains(name));
    for name in kinds.iter().copied().chain(others) {
        let is_kind = kinds.contains(&name);
        let table = if is_kind { "kinds" } else { "services" };
        file[table][&converter.names[name]] = converter.section(name, is_kind)?;
    }

    merge(&mut file, project.extension.clone());
    if let Some(kind) = file.pointer_mut("/client/kind")
        && let Some(name) = kind.as_str().and_then(|name| converter.names.get(name))
    {
        *kind = name.as_str().into();
    }

    toml::to_string(&without_nulls(file))
        .map_err(|error| ComposeError::Invalid(format!("in {EXTENSION}: {error}")))
}

/// The services that become kinds, the entry first.
fn kinds(project: &Project) -> Vec<&str> {
    let entry = entry(project);
    let is_peer = |name: &&String| {
        !project.services[*name].ports.is_empty()
            && project.image_of(name) == project.image_of(entry)
    };

    let mut others = project.with_dependents(entry);
    for peer in project.services.keys().filter(is_peer) {
        others.extend(project.with_dependents(peer));
    }
    others.remove(entry);
    [entry].into_iter().chain(others).collect()
}

/// The service that the client names. Otherwise it is the outermost one with a published port.
fn entry(project: &Project) -> &str {
    let client = project.extension.get("client").unwrap_or(&Value::Null);
    let address = client["address"].as_str().unwrap_or_default().trim_start_matches("http://");
    let (host, port) = address.trim_end_matches('/').split_once(':').unwrap_or((address, "80"));

    let is_named = |name: &String, service: &Service| {
        let has_port = |[published, target]: [u16; 2]| match host {
            "localhost" | "127.0.0.1" => published.to_string() == port,
            "{ip}" => client["kind"].is_null() && target.to_string() == port,
            _ => false,
        };
        client["kind"] == **name
            || host == name
            || service.ports.iter().flat_map(Port::pairs).any(has_port)
    };
    let rank = |(name, service): &(&String, &Service)| {
        let dependents = project.with_dependents(name).len();
        (!is_named(name, service), service.ports.is_empty(), dependents, service.build.is_none())
    };
    project.services.iter().min_by_key(rank).expect("a project has a service").0
}

/// Names that a system file allows. The original stays as an alias.
fn names<'a>(project: &'a Project, kinds: &[&str]) -> BTreeMap<&'a str, String> {
    let mut names = BTreeMap::new();
    for original in project.services.keys() {
        let mut name =
            original.to_lowercase().replace(|sign: char| !sign.is_ascii_alphanumeric(), "_");
        if !name.starts_with(|first: char| first.is_ascii_lowercase()) {
            name.insert(0, 's');
        }

        // `n2` must be the second node.
        let node = name.strip_prefix('n').and_then(|id| id.parse::<usize>().ok());
        let is_that_node = |id: usize| {
            kinds.get(id.wrapping_sub(1)) == Some(&original.as_str())
                && kinds[..id].iter().all(|kind| project.services[*kind].replicas() == 1)
        };
        if System::reserves(&name) || node.is_some_and(|id| !is_that_node(id)) {
            name.push('_');
        }

        while (name != *original && project.services.contains_key(&name))
            || names.values().any(|taken| *taken == name)
        {
            name.push('_');
        }
        names.insert(original.as_str(), name);
    }
    names
}

impl Converter<'_> {
    /// The entry of a service in `[kinds]` or `[services]`.
    fn section(&self, name: &str, is_kind: bool) -> Result<Value, ComposeError> {
        let service = &self.project.services[name];
        let mounts = self.mounts(name, service)?;
        let container = self.container(name, service, &mounts)?;

        let needed = |is_awaited: bool| {
            let all = service.depends_on.iter();
            let fitting =
                all.filter(|(_, own)| (own.condition != Condition::Started) == is_awaited);
            Vec::from_iter(fitting.map(|(other, _)| &self.names[other.as_str()]))
        };
        let mut dependencies = self.project.dependencies_on(name);
        let is_job = dependencies.any(|own| own.condition == Condition::Completed)
            || service.extension.fields.get("job") == Some(&true.into());

        let mut section = json!({
            "image": Template::escape(&self.project.image_of(name)),
            "nodes": Some(service.replicas()).filter(|count| *count > 1),
            "aliases": unless_empty(self.aliases(name, service)),
            "depends_on": needed(true),
            "after": unless_empty(needed(false)),
            "restart": restart(service),
            "job": is_job.then_some(true),
            // It is gone before the first fault.
            "tolerates": (is_job && !is_kind).then_some([""; 0]),
            "files": Some(mounts.files).filter(|files| !files.is_empty()),
            "container": container,
        });
        merge(&mut section, service.extension.fields.clone());
        Ok(section)
    }

    /// The field `container` of that entry.
    fn container(
        &self,
        name: &str,
        service: &Service,
        mounts: &Mounts,
    ) -> Result<Value, ComposeError> {
        let variables = service.environment.iter();
        let environment =
            variables.filter_map(|(name, value)| Some((name, Template::escape(value.as_ref()?))));
        let health = &service.healthcheck;
        let mut dependencies = self.project.dependencies_on(name);
        let is_awaited = dependencies
            .any(|own| own.condition == Condition::Healthy && own.required != Some(false));
        let mut networks = service.networks.values().flatten();

        Ok(json!({
            "entrypoint": words(name, service.entrypoint.as_ref())?,
            "command": words(name, service.command.as_ref())?,
            "user": service.user.as_ref().map(|user| &user.0),
            "group_add": unless_empty(service.group_add.iter().map(|group| &group.0)),
            "working_dir": service.working_dir,
            "hostname": service.hostname,
            "stop_signal": service.stop_signal.as_ref().map(|signal| &signal.0),
            "stop_grace_period": service.stop_grace_period,
            // Nobody closes a terminal.
            "stdin_open": (service.stdin_open || service.tty).then_some(true),
            "healthcheck": health_words(service),
            "healthcheck_timeout": health.timeout,
            "healthcheck_required": is_awaited.then_some(true),
            "healthcheck_interval": health.interval,
            "healthcheck_retries": health.retries.filter(|count| *count > 0),
            "healthcheck_start_period": health.start_period,
            "read_only": service.read_only.then_some(true),
            "volumes": unless_empty(&mounts.volumes),
            "tmpfs": unless_empty(&mounts.tmpfs),
            "ports": unless_empty(self.ports(service)),
            "expose": (!service.expose.is_empty()).then_some(true),
            "networks": unless_empty(service.networks.keys()).filter(|all| *all != ["default"]),
            "ipv4_address": networks.find_map(|network| network.ipv4_address.as_ref()),
            "extra_hosts": Some(service.extra_hosts()).filter(|all| !all.is_empty()),
            "environment": Some(BTreeMap::from_iter(environment)).filter(|all| !all.is_empty()),
        }))
    }

    fn ports(&self, service: &Service) -> BTreeSet<String> {
        let mut ports = BTreeSet::new();
        for port in service.ports.iter().filter(|_| self.project.publishes(service)) {
            let protocol = if port.is_udp() { "/udp" } else { "" };
            let entry = |[published, target]: [u16; 2]| format!("{published}:{target}{protocol}");
            ports.extend(port.pairs().into_iter().map(entry));
        }
        ports
    }

    /// The further host names of a service.
    fn aliases(&self, name: &str, service: &Service) -> BTreeSet<String> {
        let in_networks = service.networks.values().flatten().flat_map(|network| &network.aliases);
        let mut aliases = BTreeSet::from_iter(in_networks.cloned());

        // Each replica adds its own number to an alias.
        let words: &[&str] = if service.replicas() > 1 { &[name] } else { &[name, "1"] };
        aliases.insert(service.container_name.clone().unwrap_or(self.project.made_up(words)));
        for network in service.networks.keys() {
            aliases.insert(format!("{name}.{}", self.project.network_name(network)));
        }

        let links = self.project.services.values().flat_map(|other| &other.links);
        let linked = links.filter_map(|link| link.strip_prefix(name)?.strip_prefix(':'));
        aliases.extend(linked.chain([name]).map(str::to_owned));
        aliases.remove(&self.names[name]);
        aliases
    }

    fn mounts(&self, name: &str, service: &Service) -> Result<Mounts, ComposeError> {
        let mut mounts = Mounts::default();
        let is_ignored =
            |target: &str| service.extension.ignore.iter().any(|ignored| ignored == target);
        let refusal = |what: String, target: &str| ComposeError::Refused {
            service: name.to_owned(),
            what,
            ignored: target.to_owned(),
        };

        for written in &service.volumes {
            let volume = long_volume(written);
            if !is_ignored(&volume.target) {
                self.add_volume(&mut mounts, &volume)
                    .map_err(|what| refusal(what, &volume.target))?;
            }
        }

        let in_memory = match &service.tmpfs {
            Some(OneOrMany::One(entry)) => std::slice::from_ref(entry),
            Some(OneOrMany::Many(entries)) => entries,
            None => &[],
        };
        mounts.tmpfs.extend(
            in_memory.iter().filter_map(|entry| entry.split(':').next()).map(str::to_owned),
        );

        let secrets = service.secrets.iter().map(|grant| (grant, &self.project.secrets, SECRETS));
        let configs = service.configs.iter().map(|grant| (grant, &self.project.configs, CONFIGS));
        for (grant, contents, dir) in secrets.chain(configs) {
            let (source, target) = match grant {
                ShortOr::Short(source) => (source, source),
                ShortOr::Long(Grant { source, target }) => {
                    (source, target.as_ref().unwrap_or(source))
                }
            };
            let target = Path::new(dir).join(target).display().to_string();
            if !is_ignored(&target) {
                let added =
                    contents.get(source).and_then(|own| self.add_file(&mut mounts, own, &target));
                added.ok_or_else(|| refusal(format!("the external file `{source}`"), &target))?;
            }
        }
        Ok(mounts)
    }

    /// Adds an entry of `volumes`. The error names what is refused.
    fn add_volume(&self, mounts: &mut Mounts, volume: &Volume) -> Result<(), String> {
        let Volume { kind, source, target, .. } = volume;
        let mode = if volume.read_only { ":ro" } else { "" };

        match (kind.as_str(), source) {
            ("tmpfs", _) => mounts.tmpfs.push(target.clone()),
            ("bind", Some(path)) => {
                // Docker does the same, but nobody means to read an empty directory.
                if volume.read_only && !Path::new(path).exists() {
                    let path = printable(path);
                    notice!("warning: {path} does not exist, so an empty directory is mounted");
                }
                mounts.volumes.push(format!("{}:{target}{mode}", self.path(path)))
            }
            ("volume", None) => mounts.volumes.push(format!("{target}{mode}")),
            ("volume", Some(name)) => {
                // These would begin with other data.
                let declared = self.project.volumes.get(name).unwrap_or(&Value::Null);
                let fields = [
                    (declared, "external"),
                    (declared, "driver_opts"),
                    (&volume.volume, "subpath"),
                    (&volume.volume, "nocopy"),
                ];
                let is_set = |(table, field): &(&Value, &str)| {
                    table.get(field).is_some_and(|value| *value != false)
                };
                if let Some((_, field)) = fields.into_iter().find(is_set) {
                    return Err(format!("the volume `{name}` with `{field}`"));
                }
                mounts.volumes.push(format!("{name}:{target}{mode}"));
            }
            _ => return Err(format!("a mount of the type `{kind}`")),
        }
        Ok(())
    }

    /// Adds a secret or a config, unless its content is not known.
    fn add_file(&self, mounts: &mut Mounts, content: &Content, target: &str) -> Option<()> {
        let source = match &content.file {
            Some(path) => self.path(path),
            None => {
                let text = content
                    .content
                    .clone()
                    .or_else(|| self.variables.get(content.environment.as_ref()?).cloned())?;
                let name = format!("files{target}");
                mounts.files.insert(name.clone(), Template::escape(&text));
                format!("{{dir}}/{name}")
            }
        };
        mounts.volumes.push(format!("{source}:{target}:ro"));
        Some(())
    }

    /// A path from the file if it is near that, so that the text is the same in each checkout.
    fn path(&self, absolute: &str) -> String {
        let path = Path::new(absolute);
        let is_near = path.iter().take(2).eq(self.project.dir.iter().take(2));
        if is_near {
            format!("./{}", relative(path, &self.project.dir).display())
        } else {
            absolute.to_owned()
        }
    }
}

/// An entry of `volumes` in the long form.
fn long_volume(written: &ShortOr<Volume>) -> Volume {
    let text = match written {
        ShortOr::Long(volume) => return volume.clone(),
        ShortOr::Short(text) => text,
    };
    let (source, target, mode) = match Vec::from_iter(text.split(':'))[..] {
        [source, target, mode] => (Some(source), target, mode),
        [source, target] => (Some(source), target, ""),
        _ => (None, text.as_str(), ""),
    };

    let is_bind = source.is_some_and(|source| source.starts_with(['/', '.']));
    Volume {
        kind: if is_bind { "bind" } else { "volume" }.to_owned(),
        source: source.map(str::to_owned),
        target: target.to_owned(),
        read_only: mode.split(',').any(|option| option == "ro"),
        volume: Value::Null,
    }
}

/// The words of a command. Compose splits a text as a shell would, but starts none.
fn words(service: &str, written: Option<&OneOrMany>) -> Result<Option<Vec<String>>, ComposeError> {
    let words = match written {
        None => return Ok(None),
        Some(OneOrMany::Many(words)) => words.clone(),
        Some(OneOrMany::One(text)) => shlex::split(text).ok_or_else(|| {
            ComposeError::Invalid(format!("a command of {service} has an open quote"))
        })?,
    };
    Ok(Some(words.iter().map(|word| Template::escape(word)).collect()))
}

/// The words of the health check, unless that is left to the image.
fn health_words(service: &Service) -> Option<Vec<String>> {
    let words = match &service.healthcheck.test {
        _ if service.healthcheck.disable => Vec::new(),
        Some(OneOrMany::One(script)) => vec!["CMD-SHELL".to_owned(), script.clone()],
        Some(OneOrMany::Many(test)) => test.clone(),
        None => return None,
    };
    Some(words.iter().map(|word| Template::escape(word)).collect())
}

fn restart(service: &Service) -> Option<String> {
    let Some(policy) = &service.deploy.restart_policy else { return service.restart.clone() };
    Some(match (policy.condition.as_deref(), policy.max_attempts) {
        (Some("none"), _) => "no".to_owned(),
        (Some("on-failure"), times) => format!("on-failure:{}", times.unwrap_or(0)),
        _ => "always".to_owned(),
    })
}

fn unless_empty<T>(items: impl IntoIterator<Item = T>) -> Option<Vec<T>> {
    Some(Vec::from_iter(items)).filter(|items| !items.is_empty())
}

/// Merges mappings field by field. Any other value replaces the old one.
fn merge(base: &mut Value, changes: Map<String, Value>) {
    for (field, change) in changes {
        match change {
            Value::Object(inner) if base[&field].is_object() => merge(&mut base[&field], inner),
            other => base[&field] = other,
        }
    }
}

/// TOML has no null.
fn without_nulls(value: Value) -> Value {
    let Value::Object(fields) = value else { return value };
    let stated = fields.into_iter().filter(|(_, value)| !value.is_null());
    stated.map(|(field, value)| (field, without_nulls(value))).collect()
}
