//! Compose file of one cluster: the services of `docker-compose.yml` with fixed addresses, and as
//! many nodes as a scenario needs.
//!
//! The file is JSON, which is also valid YAML.

use std::net::Ipv4Addr;
use std::path::Path;

use serde_json::{Map, Value, json};

use crate::backend::real::sandbox::Found;

/// Ports of the nodes for gRPC and HTTP, and of ZooKeeper.
pub(super) const FRONT_PORT: u16 = 7001;
pub(super) const HTTP_PORT: u16 = 8001;
pub(super) const CLIENT_PORT: u16 = 2181;
/// Path in ZooKeeper that belongs to the cluster.
pub(super) const CHROOT: &str = "splitbrain";
/// Path in a container at which the directory of its node is mounted.
pub(super) const NODE_DIR: &str = "/node";
/// Label of all containers and networks of test clusters. Its value is the project.
pub(super) const LABEL: &str = "splitbrain.site";

/// Images of the containers.
#[derive(Clone, Debug)]
pub struct Images {
    /// Image of the store.
    pub kv: String,
    /// Image of ZooKeeper.
    pub zookeeper: String,
}

/// Addresses of a sandbox.
#[derive(Clone, Copy, Debug)]
pub(super) struct Subnet(pub(super) u8);

impl Subnet {
    fn host(self, host: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 77, self.0, host)
    }

    /// Address of the host that runs the containers, from which clients connect.
    pub(super) fn clients(self) -> Ipv4Addr {
        self.host(1)
    }

    pub(super) fn zookeeper(self) -> Ipv4Addr {
        self.host(2)
    }

    pub(super) fn node(self, node: u64) -> Ipv4Addr {
        self.host(u8::try_from(10 + node).unwrap_or(u8::MAX))
    }
}

/// Project name of a sandbox, which its containers and its network share.
pub(super) fn project(number: u8) -> String {
    format!("splitbrain-{number}")
}

/// Name of a service's container.
pub(super) fn container(project: &str, service: &str) -> String {
    format!("{project}-{service}")
}

/// Project names of all sandboxes that have containers.
pub(super) fn sites(sites: &Path) -> impl Iterator<Item = String> {
    Found::all(sites).into_iter().filter_map(|sandbox| sandbox.project().map(str::to_owned))
}

/// Text of the compose file.
pub(super) fn file(
    images: &Images,
    project: &str,
    subnet: Subnet,
    dir: &Path,
    nodes: &[u64],
) -> String {
    // Containers run as the current user, so that this user can remove their files.
    let (user, group) = (rustix::process::getuid(), rustix::process::getgid());
    let user = format!("{}:{}", user.as_raw(), group.as_raw());
    let service = |name: &str, image: &str, address: Ipv4Addr, volumes: Vec<String>| {
        json!({
            "image": image,
            "container_name": container(project, name),
            "hostname": name,
            "user": user,
            "labels": { LABEL: project },
            "networks": { "cluster": { "ipv4_address": address.to_string() } },
            "volumes": volumes,
            "stop_grace_period": "0s",
        })
    };
    let mount = |from: &Path, to: &str| format!("{}:{to}", from.display());
    let mut services = Map::new();
    let zookeeper = dir.join(super::ZOOKEEPER);
    let volumes =
        vec![mount(&zookeeper.join("conf"), "/conf"), mount(&zookeeper.join("data"), "/data")];
    let service_of_zookeeper =
        service(super::ZOOKEEPER, &images.zookeeper, subnet.zookeeper(), volumes);
    services.insert(super::ZOOKEEPER.to_owned(), service_of_zookeeper);
    for node in nodes {
        let name = format!("n{node}");
        let volumes = vec![mount(&dir.join(&name), NODE_DIR)];
        let mut service = service(&name, &images.kv, subnet.node(*node), volumes);
        service["command"] = json!(["serve", "--config", format!("{NODE_DIR}/kv.toml")]);
        services.insert(name, service);
    }
    let range = format!("{}/24", subnet.host(0));
    let file: Value = json!({
        "services": services,
        "networks": {
            "cluster": {
                "name": project,
                "labels": { LABEL: project },
                "ipam": { "config": [{ "subnet": range, "gateway": subnet.clients().to_string() }] },
            }
        },
    });
    format!("{file:#}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_service_has_an_address_and_a_label_of_its_site() {
        let images = Images { kv: "store".to_owned(), zookeeper: "service".to_owned() };
        let nodes = [1, 2, 3];
        let text = file(&images, "splitbrain-9", Subnet(9), Path::new("/site"), &nodes);
        let file: Value = serde_json::from_str(&text).unwrap();
        let services = file["services"].as_object().unwrap();
        assert_eq!(services.len(), 4);
        for service in services.values() {
            assert_eq!(service["labels"][LABEL], "splitbrain-9");
        }
        let address = |name: &str| &services[name]["networks"]["cluster"]["ipv4_address"];
        assert_eq!(address("n3"), "10.77.9.13");
        assert_eq!(address("zookeeper"), "10.77.9.2");
        assert_eq!(services["n1"]["volumes"][0], "/site/n1:/node");
    }
}
