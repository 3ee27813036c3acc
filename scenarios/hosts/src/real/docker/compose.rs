//! The compose file of one cluster, made from the file that the system names.
//!
//! Each host gets a copy of its service, with a fixed address in one network, and with its
//! directory mounted at the same path. Published ports, dependencies and restart policies are
//! removed: the runner starts the containers, and several clusters may run side by side. Other
//! services of the file run as they are, in the same network.

use serde_json::{Map, Value, json};

use super::engine::LABEL;
use crate::real::layout::Layout;
use testbed::cluster::Endpoint;
use testbed::problem::listed;
use testbed::spec::system::{Container, Docker};

/// Converts a compose file, as `compose config` prints it. Also returns the services that are not
/// hosts.
pub(super) fn file(
    mut file: Value,
    (layout, docker): (&Layout, &Docker),
    project: &str,
) -> Result<(Value, Vec<String>), String> {
    let originals = file["services"].as_object().cloned().unwrap_or_default();
    let (mut others, mut services, mut volumes) = (originals.clone(), Map::new(), Map::new());
    let mut adopt = |name: &str, mut service: Value, network: Value| {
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
            if file["volumes"].get(named).is_some() {
                volumes.insert(format!("{name}-{named}"), json!({ "labels": { LABEL: project } }));
                *source = format!("{name}-{text}").into();
            }
        }
        service.as_object_mut().into_iter().for_each(|it| it.retain(|_, value| !value.is_null()));
        service["container_name"] = format!("{project}-{name}").into();
        service["labels"] = json!({ LABEL: project });
        service["networks"] = json!({ "cluster": network });
        services.insert(name.to_owned(), service);
    };

    for host in layout.hosts() {
        let container = match host {
            Endpoint::Service(name) => docker.services.get(name).ok_or_else(|| {
                format!("the service {name} has no container; add [docker.services.{name}]")
            })?,
            _ => &docker.node,
        };
        let name = layout.render(&container.service, host, &[]);
        let service = originals.get(&name).ok_or_else(|| {
            format!(
                "{} has no service {name} for {host}; it has: {}",
                docker.compose,
                listed(originals.keys())
            )
        })?;
        others.remove(&name);
        let network = json!({ "ipv4_address": layout.ip(host), "aliases": [name] });
        adopt(&host.to_string(), changed(service.clone(), container, layout, host), network);
    }
    for (name, service) in &others {
        adopt(name, service.clone(), json!({}));
    }

    let gateway = layout.ip(Endpoint::Clients);
    let [a, b, c, _] = gateway.octets();
    // Docker gives the other services addresses from the range, which no host has.
    let config = json!({ "subnet": format!("{a}.{b}.{c}.0/24"), "ip_range": format!("{a}.{b}.{c}.224/27"), "gateway": gateway });
    file["networks"] =
        json!({ "cluster": { "labels": { LABEL: project }, "ipam": { "config": [config] } } });
    (file["services"], file["volumes"]) = (services.into(), volumes.into());
    file.as_object_mut()
        .into_iter()
        .for_each(|it| it.retain(|field, _| field != "name" && field != "version"));
    Ok((file, others.into_iter().map(|(name, _)| name).collect()))
}

fn changed(mut service: Value, container: &Container, layout: &Layout, host: Endpoint) -> Value {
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
