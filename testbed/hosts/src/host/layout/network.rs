//! The network of hosts with images: who reaches whom, and at which addresses.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};

use testbed::cluster::Endpoint;
use testbed::spec::system::{ContainerSection, ExtraHost, PublishedPort};

use super::Layout;
use crate::error::Error;

impl Layout {
    fn container_section(&self, host: Endpoint) -> Option<&ContainerSection> {
        let section = self.section(host).filter(|section| section.image.is_some())?;
        Some(section.container())
    }

    /// The address that the section of a host states.
    pub(super) fn fixed_address(&self, host: Endpoint) -> Option<Ipv4Addr> {
        self.container_section(host)?.ipv4_address
    }

    /// Refuses a fixed address that a host cannot have to itself.
    pub(super) fn check_addresses(&self) -> Result<(), Error> {
        let (fixed, others): (Vec<_>, Vec<_>) =
            self.hosts().partition(|host| self.fixed_address(*host).is_some());
        let chosen = others.into_iter().chain([Endpoint::Clients]);
        let mut taken = BTreeSet::from_iter(chosen.map(|host| self.ip(host)));

        for host in fixed {
            let address = self.ip(host);
            let is_special = address.is_loopback()
                || address.is_unspecified()
                || address.is_multicast()
                || address.is_broadcast();
            if is_special || !taken.insert(address) {
                return Err(Error::Address { host, address });
            }
        }
        Ok(())
    }

    /// Whether two hosts have a network in common. One without an image is in all.
    pub(crate) fn are_linked(&self, one: Endpoint, other: Endpoint) -> bool {
        match self.container_section(one).zip(self.container_section(other)) {
            Some((own, others)) if one != other => {
                own.networks().any(|name| others.networks().any(|same| same == name))
            }
            _ => true,
        }
    }

    /// The pairs of hosts without such a network, in both orders.
    pub(crate) fn unlinked_pairs(&self) -> Vec<(Endpoint, Endpoint)> {
        let images = Vec::from_iter(self.hosts().filter(|host| self.has_image(*host)));
        let pairs = images.iter().flat_map(|one| images.iter().map(|other| (*one, *other)));
        pairs.filter(|(one, other)| !self.are_linked(*one, *other)).collect()
    }

    /// The `extra_hosts` of a host.
    pub(super) fn extra_hosts(&self, at: Endpoint) -> Vec<(String, Ipv4Addr)> {
        let entries = self.container_section(at).into_iter().flat_map(|own| &own.extra_hosts);
        let address = |host: &ExtraHost| match *host {
            ExtraHost::Gateway => self.ip(Endpoint::Clients),
            ExtraHost::Address(address) => address,
        };
        entries.map(|(name, host)| (name.clone(), address(host))).collect()
    }

    /// The ports that the machine of the clients publishes, and where each leads.
    pub(crate) fn published_ports(&self) -> Vec<(PublishedPort, SocketAddrV4)> {
        let mut all = Vec::new();
        for part in self.scenario().topology().scope().parts() {
            let ports = &part.section.container().ports;
            for (index, port) in ports.iter().enumerate() {
                let is_like = |other: &&PublishedPort| {
                    (other.target, other.is_udp) == (port.target, port.is_udp)
                };
                let turn = ports[..index].iter().filter(is_like).count();
                let host = part.hosts[turn % part.hosts.len()];
                all.push((*port, SocketAddrV4::new(self.ip(host), port.target)));
            }
        }
        all
    }
}
