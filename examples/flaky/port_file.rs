//! A server whose file with its port is empty for a moment, and its fixed twin.

use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::time::Duration;
use std::{env, fs, process, thread};

fn write_in_place(path: &Path, port: u16) {
    fs::write(path, port.to_string()).unwrap();
}

fn write_and_rename(path: &Path, port: u16) {
    let draft = path.with_extension("draft");
    write_in_place(&draft, port);
    fs::rename(draft, path).unwrap();
}

fn start_and_connect(name: &str, publish: fn(&Path, u16)) {
    let path = env::temp_dir().join(format!("{name}-{}.port", process::id()));
    let published = path.clone();
    thread::spawn(move || {
        let listener = TcpListener::bind("localhost:0").unwrap();
        publish(&published, listener.local_addr().unwrap().port());
        listener.accept().unwrap();
    });

    while !path.exists() {
        thread::sleep(Duration::from_millis(5));
    }
    let text = fs::read_to_string(&path).unwrap();
    fs::remove_file(path).unwrap();

    let port: u16 = text.parse().expect("the file has a port");
    TcpStream::connect(("localhost", port)).unwrap();
}

#[test]
fn racy() {
    start_and_connect("racy", write_in_place);
}

#[test]
fn fixed() {
    start_and_connect("fixed", write_and_rename);
}
