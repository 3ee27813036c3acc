//! Time that the router adds to a packet:
//! `cargo bench --profile dist -p splitbrain --bench router`.
//!
//! It measures round trips of one byte over TCP, in turns: between two namespaces, and on the
//! loopback device of one.
#![allow(clippy::unwrap_used, reason = "a benchmark fails by panicking")]

#[cfg(all(target_os = "linux", not(madsim)))]
fn main() -> std::process::ExitCode {
    use std::io::{Read as _, Write as _};
    use std::net::{Ipv4Addr, TcpListener, TcpStream};
    use std::time::Instant;

    use hosts::real::namespaces;
    use hosts::real::router::Router;

    const TRIPS: usize = 20_000;

    if let Some(code) = namespaces::enter().unwrap() {
        return code;
    }

    let own = Ipv4Addr::new(10, 77, 0, 254);
    let host = Ipv4Addr::new(10, 77, 0, 1);
    let router = Router::start(own, &[host], 1).unwrap();
    let routed = router.at(host, || TcpListener::bind((host, 0))).unwrap();
    let mut streams =
        [TcpListener::bind("127.0.0.1:0").unwrap(), routed.unwrap()].map(|listener| {
            let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (echo, _) = listener.accept().unwrap();
            std::thread::spawn(move || std::io::copy(&mut &echo, &mut &echo));
            (stream, Vec::new())
        });

    for _ in 0..TRIPS {
        for (stream, times) in &mut streams {
            let began = Instant::now();
            stream.write_all(&[0]).and_then(|()| stream.read_exact(&mut [0])).unwrap();
            times.push(began.elapsed());
        }
    }

    for (name, (_, mut times)) in ["loopback", "router"].into_iter().zip(streams) {
        times.sort();
        let median = times[TRIPS / 2];
        let slow = times[TRIPS * 99 / 100];
        println!("{name:<9} round trip: median {median:.1?}, 99th percentile {slow:.1?}");
    }
    std::process::ExitCode::SUCCESS
}

#[cfg(not(all(target_os = "linux", not(madsim))))]
fn main() {
    eprintln!("the router needs Linux, and a build without the simulator");
}
