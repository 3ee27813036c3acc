//! Writes the packets of a run as a pcap file, with the headers that they would have on Ethernet.

use std::io::{self, BufWriter, Write};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use etherparse::{PacketBuilder, TcpHeader, TcpOptionElement};
use pcap_file::pcap::{PcapHeader, PcapPacket, PcapWriteError, PcapWriter};
use world::network::{Body, MSS, Packet, Segment};

/// Maximum length of a frame, as in tcpdump.
const FRAME_MAX: u32 = 1 << 18;
const TIME_TO_LIVE: u8 = 64;

/// A header has its window in units of 2 to this power (RFC 7323).
const WINDOW_SCALE: u8 = 7;

/// The Ethernet address of a machine: a locally administered one that ends with its IP address.
pub(crate) fn hardware_address(machine: Ipv4Addr) -> [u8; 6] {
    let mut address = [2, 0, 0, 0, 0, 0];
    address[2..].copy_from_slice(&machine.octets());
    address
}

/// A pcap file that is being written.
pub(crate) struct Capture {
    /// An error ends the capture, but not the run.
    writer: Result<PcapWriter<BufWriter<Box<dyn Write + Send>>>, PcapWriteError>,
    /// The time since 1970 at which the run begins.
    date: Duration,
}

impl Capture {
    pub(crate) fn new(output: Box<dyn Write + Send>, date: Duration) -> io::Result<Self> {
        let header = PcapHeader { snaplen: FRAME_MAX, ..PcapHeader::default() };
        let mut writer = PcapWriter::with_header(BufWriter::new(output), header).map_err(cause)?;
        writer.flush().map_err(cause)?;
        Ok(Self { writer: Ok(writer), date })
    }

    /// Appends packets, each with its time in the run.
    pub(crate) fn write(&mut self, packets: Vec<(Duration, Packet)>) {
        for (time, packet) in packets {
            let Ok(writer) = &mut self.writer else { return };
            let Some(frame) = frame(&packet) else { continue };

            let wall_time = self.date + time;
            let record = PcapPacket::new(wall_time, frame.len() as u32, frame);
            let written =
                record.map_err(Into::into).and_then(|record| writer.write_packet(&record));
            if let Err(error) = written {
                self.writer = Err(error);
            }
        }
    }

    pub(crate) fn finish(self) -> io::Result<()> {
        self.writer.and_then(|mut writer| writer.flush()).map_err(cause)
    }
}

fn cause(error: PcapWriteError) -> io::Error {
    match error {
        PcapWriteError::Io(error) | PcapWriteError::FieldWriteFailed(_, error) => error,
        other => io::Error::other(other),
    }
}

/// The Ethernet frame of a TCP or UDP packet.
fn frame(packet: &Packet) -> Option<Vec<u8>> {
    let link = PacketBuilder::ethernet2(hardware_address(packet.from), hardware_address(packet.to));
    let ip = match (packet.source.ip(), packet.destination.ip()) {
        (IpAddr::V4(from), IpAddr::V4(to)) => link.ipv4(from.octets(), to.octets(), TIME_TO_LIVE),
        (IpAddr::V6(from), IpAddr::V6(to)) => link.ipv6(from.octets(), to.octets(), TIME_TO_LIVE),
        _ => unreachable!("the addresses of a packet have one family"),
    };

    let mut frame = Vec::new();
    let written = match &packet.body {
        Body::Tcp(segment) => {
            ip.tcp_header(tcp_header(packet, segment)).write(&mut frame, &segment.payload)
        }
        Body::Udp(payload, _) => {
            ip.udp(packet.source.port(), packet.destination.port()).write(&mut frame, payload)
        }
        Body::PortUnreachable => return None,
    };
    written.expect("a payload fits into an IP packet");
    Some(frame)
}

fn tcp_header(packet: &Packet, segment: &Segment) -> TcpHeader {
    // The window of a SYN is not scaled.
    let window = segment.window.div_ceil(if segment.syn { 1 } else { 1 << WINDOW_SCALE });
    let mut header = TcpHeader {
        source_port: packet.source.port(),
        destination_port: packet.destination.port(),
        sequence_number: segment.sequence as u32,
        acknowledgment_number: segment.ack.unwrap_or(0) as u32,
        window_size: window.try_into().unwrap_or(u16::MAX),
        ack: segment.ack.is_some(),
        psh: !segment.payload.is_empty(),
        syn: segment.syn,
        fin: segment.fin,
        rst: segment.rst,
        ..TcpHeader::default()
    };

    if segment.syn {
        let options = [
            TcpOptionElement::MaximumSegmentSize(MSS as u16),
            TcpOptionElement::Noop,
            TcpOptionElement::WindowScale(WINDOW_SCALE),
        ];
        header.set_options(&options).expect("the options fit");
    }
    header
}
