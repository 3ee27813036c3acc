//! `splitbrain init`: its files run, or say what they lack.

use std::fs;
use std::process::Command;

use testbed::spec::system::{Marks, System};

use crate::program::{Ended, Site};

fn convert(services: &str) -> (Site, Ended) {
    let site = Site::new();
    site.write("compose.yaml", &format!("services: {{ {services} }}"));
    let ended = site.line("init compose.yaml");
    (site, ended)
}

fn written(site: &Site) -> String {
    fs::read_to_string(site.path("system.toml")).unwrap()
}

#[test]
fn no_file_is_overwritten() {
    let (site, _) = convert("db: { image: redis }");
    let first = written(&site);
    site.write("system.schema.json", "mine");

    site.line("init").explains(2, &[]);
    site.line("init -o other.toml").assert(0, &["splitbrain init compose.yaml"]);
    assert_eq!(written(&site), first);
    assert_eq!(fs::read_to_string(site.path("system.schema.json")).unwrap(), "mine");
}

#[test]
fn images_become_their_systems() {
    for (image, system) in [
        ("docker.io/bitnami/postgresql:16", "postgres"),
        ("localhost:5000/redis@sha256:00", "redis-single"),
        ("mysql/mysql-server", "mysql"),
        ("mariadb:${NO_SUCH_TAG:-11}", "mariadb"),
        ("quay.io/coreos/etcd:v3.5.0", "etcd"),
        ("nats:2-alpine", "nats"),
        ("confluentinc/cp-zookeeper", "zookeeper"),
    ] {
        // Neither name is valid for a table.
        let program = "node: { image: debian, command: sleep 9 }";
        let (site, _) = convert(&format!("my-db: {{ image: '{image}' }}, {program}"));
        System::parse("x", "x", &[&written(&site)]).unwrap();
        assert!(written(&site).contains(&format!("system = \"{system}\"")), "{image}");
    }
}

#[test]
fn file_is_refused_until_its_marks_are_gone() {
    let (site, ended) = convert(
        "mail: { image: mailhog/mailhog }, db: { image: redis, command: --port 7000 }, \
         web: { image: node, command: 'no-such-program $NO_SUCH_VALUE', volumes: ['a:/uploads'] }",
    );
    let tasks = ["mailhog/mailhog", "--port 7000", "no-such-program", "NO_SUCH_VALUE", "/uploads"];
    ended.assert(0, &tasks);
    site.line("run -s system.toml").assert(2, &tasks);

    System::parse("x", "x", &[&written(&site).replace(Marks::PREFIX, "#")]).unwrap();
}

#[test]
fn invalid_compose_file_gets_one_message_and_no_system_file() {
    for services in [
        "a: { depends_on: [b] }, b: { depends_on: [c] }, c: { depends_on: [b] }",
        "a: { extends: a }",
        "web: { depends_on: [cahce] }, cache: {}",
        "web: 3",
        "web: [",
        "",
    ] {
        let (site, ended) = convert(services);
        ended.explains(2, &[]);
        assert_eq!(ended.text.lines().count(), 1);
        assert!(!site.path("system.toml").exists());
    }
}

#[test]
fn later_file_overrides_an_earlier_one() {
    let site = Site::new();
    site.write("a.yml", "services: { x: { image: node, command: [ls], environment: [A=1, B=1] } }");
    site.write("b.yml", "services: { x: { command: [cat], environment: { B: 2 } } }");
    site.line("init a.yml b.yml").assert(0, &[]);
    assert!(written(&site).contains("export A=1\nexport B=2\nexec cat\""), "{}", written(&site));
}

#[test]
#[ignore = "long, needs virtual time"]
fn example_runs_and_loses_writes_only_without_syncs() {
    let site = Site::new();
    site.line("init").assert(0, &[]);
    let fault = "[[fault]]\nat = '2s'\npower_loss = 'all'\nfor = '1s'";
    site.write("loss.toml", &format!("name = 'x'\nworkload.duration = '8s'\n{fault}"));

    site.line("run loss.toml -s system.toml").assert(0, &[]);
    site.line("run loss.toml -s system.toml --set synchronous=off").fails(&["no_lost_write"], &[]);
}

#[test]
#[ignore = "nightly, needs applications"]
fn converted_application_runs_with_its_own_urls() {
    let site = Site::new();
    let files = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/files/init");
    assert!(Command::new("cp").args(["-r", files]).arg(site.path("")).status().unwrap().success());
    site.line("init init/compose.yaml").assert(0, &[]);

    site.write("test.py", "import socket\nsocket.create_connection(('web-2', 8000))");
    site.line("run no-faults -s system.toml -- python3 test.py").assert(0, &[]);
}
