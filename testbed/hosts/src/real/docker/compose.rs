//! The compose file of one cluster, made from the file that the system names.
//!
//! Each host gets a copy of its service, with a fixed address in one network, and with its
//! directory mounted at the same path. Published ports, dependencies and restart policies are
//! removed: the runner starts the containers, and several clusters may run side by side. Other
//! services of the file run as they are, in the same network.

use serde_json::{Map, Value, json};
use testbed::cluster::Endpoint;
use testbed::spec::system::{Container, Docker};

use super::engine::LABEL;
use crate::error::DockerError;
use crate::host::layout::Layout;

/// The compose file of a cluster.
pub(super) struct ComposeFile {
    pub(super) file: Value,
    /// The names of its services that are not hosts.
    pub(super) other_services: Vec<String>,
}

/// Converts a compose file, as `compose config` prints it.
pub(super) fn convert(
    mut file: Value,
    layout: &Layout,
    docker: &Docker,
    project: &str,
) -> Result<ComposeFile, DockerError> {
    let originals = file["services"].as_object().cloned().unwrap_or_default();
    let mut others = originals.clone();
    let mut builder = Builder {
        project,
        named_volumes: &file["volumes"],
        services: Map::new(),
        volumes: Map::new(),
    };

    for host in layout.hosts() {
        let container = match host {
            Endpoint::Service(service) => {
                docker.services.get(&service).ok_or(DockerError::NoContainer { service })?
            }
            _ => &docker.node,
        };
        let name = layout.render(&container.service, host, &[]);
        let Some(service) = originals.get(&name) else {
            return Err(DockerError::NoService {
                file: docker.compose.clone(),
                service: name,
                host,
                known: originals.keys().cloned().collect(),
            });
        };

        others.remove(&name);
        let network = json!({ "ipv4_address": layout.ip(host), "aliases": [name] });
        builder.add(&host.to_string(), for_host(service.clone(), container, layout, host), network);
    }
    for (name, service) in &others {
        builder.add(name, service.clone(), json!({}));
    }

    let Builder { services, volumes, .. } = builder;
    file["networks"] = json!({ "cluster": cluster_network(layout, project) });
    file["services"] = services.into();
    file["volumes"] = volumes.into();
    if let Some(fields) = file.as_object_mut() {
        fields.retain(|field, _| field != "name" && field != "version");
    }
    Ok(ComposeFile { file, other_services: others.keys().cloned().collect() })
}

/// Collects the services and the volumes of the new file.
struct Builder<'a> {
    project: &'a str,
    /// The section `volumes` of the original.
    named_volumes: &'a Value,
    services: Map<String, Value>,
    volumes: Map<String, Value>,
}

impl Builder<'_> {
    /// Adds a service, with these settings for the network of the cluster.
    fn add(&mut self, name: &str, mut service: Value, network: Value) {
        let project = self.project;
        if let Some(fields) = service.as_object_mut() {
            for field in ["ports", "depends_on", "restart", "links", "profiles", "network_mode"] {
                fields.remove(field);
            }
        }

        // Each container has its own copy of a named volume.
        for volume in service["volumes"].as_array_mut().into_iter().flatten() {
            let source = if volume.is_object() { &mut volume["source"] } else { volume };
            let Some(text) = source.as_str() else { continue };
            let named = text.split(':').next().unwrap_or_default();
            if self.named_volumes.get(named).is_some() {
                let labelled = json!({ "labels": { LABEL: project } });
                self.volumes.insert(format!("{name}-{named}"), labelled);
                *source = format!("{name}-{text}").into();
            }
        }

        // If the service has no volumes, indexing has just added them as `null`.
        if let Some(fields) = service.as_object_mut() {
            fields.retain(|_, value| !value.is_null());
        }

        service["container_name"] = format!("{project}-{name}").into();
        service["labels"] = json!({ LABEL: project });
        service["networks"] = json!({ "cluster": network });
        self.services.insert(name.to_owned(), service);
    }
}

/// The network of all containers. This machine is its gateway.
fn cluster_network(layout: &Layout, project: &str) -> Value {
    let gateway = layout.ip(Endpoint::Clients);
    let [a, b, c, _] = gateway.octets();

    // Docker gives the other services addresses from the range, which no host has.
    let config = json!({
        "subnet": format!("{a}.{b}.{c}.0/24"),
        "ip_range": format!("{a}.{b}.{c}.224/27"),
        "gateway": gateway,
    });
    json!({ "labels": { LABEL: project }, "ipam": { "config": [config] } })
}

/// Gives a service the command, the user and the volumes of a host.
fn for_host(mut service: Value, container: &Container, layout: &Layout, host: Endpoint) -> Value {
    // To the compose tool, a single `$` begins a variable.
    let render = |template| Value::from(layout.render(template, host, &[]).replace('$', "$$"));
    if let Some(command) = &container.command {
        service["command"] = command.iter().map(render).collect();
    }
    if let Some(user) = &container.user {
        service["user"] = render(user);
    }

    let own = format!("{0}:{0}", layout.dir(host).display()).into();
    let stated = service["volumes"].as_array().cloned().unwrap_or_default();
    service["volumes"] =
        stated.into_iter().chain([own]).chain(container.volumes.iter().map(render)).collect();
    service
}
