//! DNS queries (RFC 1035, section 4.1). Their names are noted for messages, and those of an image
//! are answered, as Docker does.

use std::net::{Ipv4Addr, SocketAddr};

use rand::seq::SliceRandom as _;
use world::SocketId;
use world::network::{Family, Protocol};

use crate::call::{Call, Failure};

const HEADER_BYTES: usize = 12;

/// The type and the class of a question for an IPv4 address.
const ADDRESS: [u8; 4] = [0, 1, 0, 1];

/// The flags of a reply from a recursive server, and its code for an unknown name.
const REPLY: u16 = 0x8180;
const NO_SUCH_NAME: u16 = 3;

/// Stands for the name in the question.
const SAME_NAME: [u8; 2] = [0xc0, HEADER_BYTES as u8];
const TTL_SECONDS: u32 = 600;

/// A reply must fit into 512 bytes.
const ANSWERS_MAX: usize = 14;

struct Query<'a> {
    id: &'a [u8],
    name: String,
    /// The bytes of its question, up to the end of the type and the class.
    question: &'a [u8],
}

impl<'a> Query<'a> {
    fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (header, body) = bytes.split_at_checked(HEADER_BYTES)?;
        let mut rest = body;
        let mut labels = Vec::new();
        while let [length @ 1..=63, tail @ ..] = rest {
            let (label, after) = tail.split_at_checked(usize::from(*length))?;
            labels.push(str::from_utf8(label).ok()?);
            rest = after;
        }

        let question = body.get(..body.len() - rest.len() + 1 + ADDRESS.len())?;
        Some(Self { id: &header[..2], name: labels.join("."), question })
    }

    fn reply(&self, addresses: &[Ipv4Addr]) -> Vec<u8> {
        let flags = if addresses.is_empty() { REPLY | NO_SUCH_NAME } else { REPLY };
        let answers = if self.question.ends_with(&ADDRESS) { addresses } else { &[] };
        let header = [flags, 1, answers.len() as u16, 0, 0].map(u16::to_be_bytes);

        let mut bytes = [self.id, header.as_flattened(), self.question].concat();
        for address in answers {
            let ttl = TTL_SECONDS.to_be_bytes();
            bytes.extend([&SAME_NAME[..], &ADDRESS, &ttl, &[0, 4], &address.octets()].concat());
        }
        bytes
    }
}

/// Lets a socket `send` a datagram to the server of its machine.
pub(super) fn serve(
    call: &mut Call,
    client: SocketId,
    bytes: &[u8],
    send: impl FnOnce(&mut Call) -> Result<usize, Failure>,
) -> Result<usize, Failure> {
    let Some(query) = Query::parse(bytes) else { return send(call) };
    let machine = call.machine();
    let (own, server_address, has_image) = (machine.address, machine.dns(), machine.has_image());

    let known = machine.known_hosts.iter().flatten();
    let named = known.filter(|(name, _)| name.eq_ignore_ascii_case(&query.name));
    let mut found = Vec::from_iter(named.map(|(_, address)| *address));
    if found.is_empty() && !query.name.is_empty() && !query.name.ends_with(".arpa") {
        call.tracee.looked_up.insert(query.name.clone());
    }
    if !has_image {
        return send(call);
    }

    found.shuffle(&mut call.tracee.random);
    found.truncate(ANSWERS_MAX);

    // The server exists only for this query. If a program has its port, that answers instead.
    let server = call.network().open(own, Family::V4, Protocol::Udp);
    let is_bound = call.network().bind(server, server_address.into()).is_ok();
    let sent = send(call);

    let network = call.network();
    if is_bound && sent.is_ok() {
        network.settle();
        let from = network.local_address(client);
        let ip = from.ip().to_canonical();
        let ip = if ip.is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { ip };
        let _ = network.send(server, &query.reply(&found), Some(SocketAddr::new(ip, from.port())));
    }
    network.close(server);
    sent
}
