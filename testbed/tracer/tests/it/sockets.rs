//! Sockets: on one machine as on Linux, and between two machines under faults.

use std::assert_matches;
use std::fs::File;
use std::net::Ipv4Addr;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::time::Duration;

use etherparse::{SlicedPacket, TransportSlice};
use pcap_file::pcap::PcapReader;
use splitbrain_tracer::{Command, Config, Error, TraceeId, Tracer};
use world::Network;

use crate::harness::{in_crate, machine, native, one_machine, start, traced};

const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);
const SERVER: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 2);

fn two_machines() -> Config {
    let machines = vec![machine(1), machine(2)];
    Config { network: Some(Network::new(1)), machines, ..one_machine() }
}

/// A script of `programs/sockets` with its arguments.
fn python(script: &str) -> Command {
    Command::shell(&format!("exec python3 -BS tests/programs/sockets/{script}"))
}

fn assert_same_as_linux(script: &str) {
    assert_command_is_as_on_linux(&python(script));
}

fn assert_command_is_as_on_linux(command: &Command) {
    let expected = native(command);
    let ran = traced(two_machines(), command).unwrap();

    let cases = ran.stdout.lines().zip(expected.lines());
    let different: Vec<_> = cases.filter(|(traced, native)| traced != native).collect();
    assert!(ran.stdout == expected, "traced and native: {different:#?}");
}

#[test]
#[ignore = "needs virtual time"]
fn tcp_connections_begin_as_on_linux() {
    assert_same_as_linux("tcp_setup.py");
}

#[test]
#[ignore = "needs virtual time"]
fn tcp_streams_flow_and_end_as_on_linux() {
    assert_same_as_linux("tcp_streams.py");
}

#[test]
#[ignore = "needs virtual time"]
fn test_needs_so_reuseaddr_as_on_linux() {
    assert_command_is_as_on_linux(&Command { is_test: true, ..python("time_wait.py") });
}

#[test]
#[ignore = "needs virtual time"]
fn udp_behaves_as_on_linux() {
    assert_same_as_linux("udp.py");
}

#[test]
#[ignore = "needs virtual time"]
fn unix_sockets_behave_as_on_linux() {
    assert_same_as_linux("unix.py");
}

#[test]
#[ignore = "needs virtual time"]
fn loopback_and_epoll_have_the_order_of_linux() {
    assert_same_as_linux("order.py");
}

#[test]
#[ignore = "needs virtual time"]
fn pipes_terminals_semaphores_and_stopped_processes_behave_as_on_linux() {
    assert_same_as_linux("processes.py");
}

#[test]
#[ignore = "needs virtual time and IPv6"]
fn ipv6_behaves_as_on_linux() {
    assert_same_as_linux("ipv6.py");
}

/// Many containers have no IPv6 to compare with.
#[test]
#[ignore = "needs virtual time"]
fn ipv6_works_whether_or_not_the_real_machine_has_it() {
    traced(two_machines(), &python("ipv6.py")).unwrap();
}

/// A client of `machines.py` on the first machine, and its echo server on the second.
struct Pair {
    tracer: Tracer,
    now: Duration,
    client: TraceeId,
    server: TraceeId,
}

impl Pair {
    fn start(client: &str) -> Self {
        let mut tracer = start(two_machines()).unwrap();
        let client = tracer.spawn(0, &in_crate(&python(&format!("machines.py {client}")))).unwrap();
        let server = tracer.spawn(1, &in_crate(&python("machines.py echo_server"))).unwrap();
        Self { tracer, now: Duration::ZERO, client, server }
    }

    fn run_until(&mut self, second: u64) {
        let end = Duration::from_secs(second);
        while self.now < end {
            self.now = self.tracer.run(self.now).unwrap().map_or(end, |next| next.min(end));
        }
        self.tracer.run(end).unwrap();
    }

    fn lose_power(&mut self) {
        self.tracer.network().power_off(SERVER);
        self.tracer.kill(self.server);
    }

    /// All that the client prints.
    fn output(&mut self) -> String {
        self.run_until(60);
        let streams = self.tracer.streams(self.client);
        String::from_utf8([&streams.stdout[..], &streams.stderr].concat()).unwrap()
    }
}

#[test]
#[ignore = "needs virtual time"]
fn request_crosses_a_healed_partition_with_its_next_retransmission() {
    let mut pair = Pair::start("late_request");
    pair.run_until(5);
    pair.tracer.network().link(CLIENT, SERVER).is_cut = true;
    pair.run_until(10);
    pair.tracer.network().link(CLIENT, SERVER).is_cut = false;

    assert_eq!(pair.output(), "12 s: b'x'\n");
}

#[test]
#[ignore = "needs virtual time"]
fn kill_is_noticed_at_once_and_power_loss_only_by_keep_alive() {
    let after = |fault: fn(&mut Pair)| {
        let mut pair = Pair::start("idle_client");
        pair.run_until(5);
        fault(&mut pair);
        pair.output()
    };
    let reboot = |pair: &mut Pair| {
        pair.lose_power();
        pair.tracer.network().power_on(SERVER);
    };

    assert_eq!(after(|pair| pair.tracer.kill(pair.server)), "5 s: b''\n");
    assert_eq!(after(reboot), "11 s: ECONNRESET\n");
    assert_eq!(after(Pair::lose_power), "17 s: ETIMEDOUT\n");
    assert_eq!(after(|pair| pair.tracer.set_paused(pair.server, true)), "");
}

#[test]
#[ignore = "needs virtual time"]
fn each_machine_has_its_own_name_address_and_loopback() {
    assert_eq!(
        Pair::start("names").output(),
        "n1 n2 [(1, 'lo'), (2, 'eth0')]\nECONNREFUSED\n{'10.77.0.1'}\n1 s: no such name\n"
    );
}

#[test]
#[ignore = "needs virtual time"]
fn nothing_outside_the_run_is_reached() {
    let outside = python("machines.py outside_address");
    assert_eq!(traced(two_machines(), &outside).unwrap().stdout, "ETIMEDOUT\n");
    assert_matches!(traced(one_machine(), &outside), Err(Error::Unsupported(_)));

    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("service");
    let _service = UnixListener::bind(&path).unwrap();
    let mut config = two_machines();
    config.machines[0].root.move_to(dir.path(), "/splitbrain/sockets".as_ref());
    let ran = traced(config, &python(&format!("machines.py outside_service {path:?}")));
    assert_eq!(ran.unwrap().stdout, "ECONNREFUSED\n");
}

#[test]
#[ignore = "needs virtual time"]
fn storm_of_messages_stops_the_run() {
    let error = traced(two_machines(), &python("machines.py storm")).unwrap_err();
    assert!(matches!(error, Error::Storm), "{error}");
}

#[test]
#[ignore = "needs virtual time"]
fn capture_has_the_whole_stream_in_sequence() {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join("echo.pcap");
    let mut pair = Pair::start("bulk_client");
    pair.tracer.capture(Box::new(File::create(&path).unwrap())).unwrap();
    assert_eq!(pair.output(), "1 s: 200000\n");
    pair.tracer.finish_capture().unwrap();

    let mut reader = PcapReader::new(File::open(path).unwrap()).unwrap();
    let mut start = 0;
    let mut stream = Vec::new();
    while let Some(record) = reader.next_packet().transpose().unwrap() {
        let packet = SlicedPacket::from_ethernet(record.data()).unwrap();
        let Some(TransportSlice::Tcp(segment)) = packet.transport else { continue };
        if segment.destination_port() != 7000 {
            continue;
        }

        if segment.syn() {
            start = segment.sequence_number() + 1;
        } else if !segment.payload().is_empty() {
            assert_eq!((segment.sequence_number() - start) as usize, stream.len());
            stream.extend_from_slice(segment.payload());
        }
    }
    assert!(stream == (0..250).collect::<Vec<u8>>().repeat(800));
}
