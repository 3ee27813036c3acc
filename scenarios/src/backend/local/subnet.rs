//! Addresses of a cluster. Each endpoint has its own in 127.77.S.0/24.

use std::net::{IpAddr, Ipv4Addr, TcpListener};

use crate::backend::Endpoint;
use crate::backend::error::BackendError;

/// Ports of the nodes themselves, of the proxies in front of them, of their HTTP APIs, and of
/// ZooKeeper.
pub(super) const DIRECT_PORT: u16 = 17000;
pub(super) const FRONT_PORT: u16 = 17001;
pub(super) const HTTP_PORT: u16 = 18001;
pub(super) const CLIENT_PORT: u16 = 12181;

/// Addresses of a sandbox.
#[derive(Clone, Copy, Debug)]
pub(super) struct Subnet(pub(super) u8);

impl Subnet {
    fn host(self, host: u8) -> Ipv4Addr {
        Ipv4Addr::new(127, 77, self.0, host)
    }

    pub(super) fn node(self, node: u64) -> Ipv4Addr {
        self.host(u8::try_from(node).unwrap_or(u8::MAX))
    }

    pub(super) fn zookeeper_of(self, node: u64) -> Ipv4Addr {
        self.host(u8::try_from(100 + node).unwrap_or(u8::MAX))
    }

    pub(super) fn zookeeper(self) -> Ipv4Addr {
        self.host(254)
    }

    pub(super) fn clients(self) -> Ipv4Addr {
        self.host(200)
    }

    /// Endpoint of a caller, by its source address. A caller that is not a node is a client.
    pub(super) fn caller(self, source: IpAddr) -> Endpoint {
        match source {
            IpAddr::V4(address) if address.octets()[..3] == [127, 77, self.0] => {
                match address.octets()[3] {
                    host @ 1..=99 => Endpoint::Node(host.into()),
                    _ => Endpoint::Clients,
                }
            }
            _ => Endpoint::Clients,
        }
    }

    /// Checks that no other program on this machine uses the addresses of that number.
    pub(super) fn is_free(number: u8) -> Result<(), BackendError> {
        for port in [CLIENT_PORT, DIRECT_PORT, FRONT_PORT, HTTP_PORT] {
            let address = format!("{}:{port}", Self(number).zookeeper());
            if let Err(source) = TcpListener::bind(&address) {
                return Err(BackendError::NoAddress { address, source });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_is_known_by_its_address() {
        let subnet = Subnet(3);
        let node = 12;
        assert_eq!(subnet.caller(subnet.node(node).into()), Endpoint::Node(node));
        assert_eq!(subnet.caller(subnet.clients().into()), Endpoint::Clients);
        let elsewhere = [Subnet(4).node(node), Ipv4Addr::LOCALHOST];
        assert!(elsewhere.iter().all(|it| subnet.caller((*it).into()) == Endpoint::Clients));
    }

    #[test]
    fn an_address_that_somebody_listens_on_is_named() {
        // No sandbox has this number: the last one is 250.
        let subnet = Subnet(251);
        assert!(Subnet::is_free(251).is_ok());
        let address = format!("{}:{FRONT_PORT}", subnet.zookeeper());
        let taken = TcpListener::bind(&address).unwrap();
        let message = Subnet::is_free(251).unwrap_err().to_string();
        assert!(message.contains(&address) && message.contains("ss -ltnp"), "{message}");
        drop(taken);
    }
}
