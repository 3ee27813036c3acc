//! Images and Compose files. `tests/images/build.sh` makes the images from Debian's packages.
//!
//! Goal: a container sees what it would under Docker, and what a run cannot obey is refused.

mod deployments;
mod invariants;
mod like_docker;

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::MetadataExt as _;
use std::process::{Command, Stdio};

use crate::program::{Ended, Site, wait_until};

const IMAGES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/images");

/// Lets a script find the Compose of `.ci/install`, in place of version 1 from Debian.
const NEW_COMPOSE: &str = "PATH=/opt/compose/bin:$PATH";

/// A Redis on a volume, which syncs its log as the variable `SYNC` says.
const REDIS: &str = r#"
services:
  db:
    image: splitbrain-test/redis
    command: redis-server --appendonly yes --appendfsync ${SYNC:-always}
    volumes: ["data:/data"]
    ports: ["16379:6379"]
volumes: { data: {} }
x-splitbrain:
  client: { builtin: redis, address: "{ip}:6379" }
"#;

const POWER_LOSS: &str = "name = 'loss'\nworkload = { kind = 'set', duration = '3s' }\n\
    [[fault]]\nat = '1500ms'\npower_loss = 'all'\nfor = '500ms'";

/// A site whose user may use Docker, which has these images.
fn site(images: &[&str]) -> Site {
    let built = Command::new(format!("{IMAGES}/build.sh")).args(images).output().unwrap();
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));

    let mut site = Site::new();
    site.group = fs::metadata("/var/run/docker.sock").unwrap().gid();
    site.write("loss.toml", POWER_LOSS);
    site
}

/// Runs a Compose file without faults, with a shell script as its test.
fn run(site: &Site, compose: &str, test: &str) -> Ended {
    site.write("compose.yaml", compose);
    site.run(&["run", "no-faults", "--seed", "1", "-s", "compose.yaml", "--", "sh", "-ec", test])
}

#[test]
#[ignore = "long, needs images"]
fn volume_loses_only_what_is_not_synced() {
    let site = site(&["redis"]);
    site.write("compose.yaml", REDIS);
    site.line("run loss.toml -s compose.yaml --seed 1").assert(0, &[]);

    site.write(".env", "SYNC=no");
    site.line("shrink loss.toml -s compose.yaml --seed 1 --runs 1 --out bug").assert(0, &[]);
    site.line("replay bug").fails(&["no_lost_write"], &["has the same operations"]);

    let digest = site.shell("docker image inspect --format '{{.Id}}' splitbrain-test/redis").text;
    let manifest = fs::read_to_string(site.path("bug/finding.json")).unwrap();
    assert!(manifest.contains(digest.trim()), "{manifest}");

    // No fault reaches this directory, so a pass would mean nothing.
    site.write("compose.yaml", &REDIS.replace("--appendonly", "--dir /opt --appendonly"));
    site.line("run loss.toml -s compose.yaml --seed 1").explains(3, &["/opt/appendonlydir"]);
}

/// Regression: with `..` in the path of the file, its mounts were empty directories.
#[test]
#[ignore = "long, needs images"]
fn mounts_do_not_depend_on_how_the_file_is_named() {
    let site = site(&["redis"]);
    site.write("redis.conf", "maxclients 77");
    site.write(
        "compose.yaml",
        "services:\n  db:\n    image: splitbrain-test/redis\n    ports: ['16379:6379']\n    \
         command: redis-server /redis.conf --protected-mode no\n    \
         volumes: ['./redis.conf:/redis.conf:ro', './typo:/typo:ro']",
    );

    let test = "redis-cli -p 16379 config get maxclients | grep 77";
    site.shell(&format!(
        "mkdir tests && cd tests && \
         ../bin/splitbrain run no-faults --seed 1 -s ../compose.yaml -- sh -c '{test}'"
    ))
    .assert(0, &["typo does not exist"]);
}

/// The same script must pass under Docker, so that it states only what is true there.
#[test]
#[ignore = "long, needs images"]
fn container_sees_what_it_does_under_docker() {
    let site = site(&["shell"]);
    site.write("probe.sh", include_str!("../images/probe.sh"));
    site.write("secret.txt", "hush");
    let compose = r#"
services:
  probe:
    image: splitbrain-test/shell
    hostname: own-name
    entrypoint: [sh, -ex, /probe.sh]
    command: '"two words" $$HOME {ip}'
    environment: { STATED: "{id} $$x" }
    volumes: ["./probe.sh:/probe.sh:ro", "fresh:/opt/filled"]
    tmpfs: /scratch
    secrets: [word]
    network_mode: none
    x-splitbrain: { ignore: [network_mode] }
  server:
    image: splitbrain-test/shell
    command: nc -ll -p 80 -e true
    ports: ["18080:80"]
    depends_on: { probe: { condition: service_completed_successfully } }
volumes: { fresh: {} }
secrets: { word: { file: ./secret.txt } }
"#;
    run(&site, compose, "true").assert(0, &[]);

    let compose = "compose() { if docker compose version; then docker compose \"$@\"; \
                   else docker-compose \"$@\"; fi; }";
    let in_docker = "compose -p probe$$ run --rm -T probe; code=$?; compose -p probe$$ down -v";
    site.shell(&format!("{compose}; {in_docker}; exit $code")).assert(0, &[]);
}

#[test]
#[ignore = "long, needs images"]
fn services_start_in_order_and_jobs_run_once() {
    let site = site(&["redis", "musl"]);
    let compose = r#"
services:
  the.db:
    image: splitbrain-test/redis
    entrypoint: [sh, -c, "sleep 40 && exec redis-entrypoint.sh redis-server --appendonly yes"]
    healthcheck: { test: redis-cli ping }
    networks: { default: { aliases: [store] } }
    ports: ["16379:6379"]
  migrate:
    image: splitbrain-test/musl
    command: store
    depends_on: { the.db: { condition: service_healthy } }
  web-app:
    image: splitbrain-test/shell
    command:
      - sh
      - -ec
      - nslookup -type=a store 127.0.0.11; test $$(redis-cli -h the.db get count) = 1;
        exec redis-server --protected-mode no
    deploy: { replicas: 2 }
    ports: ["17001-17002:6379"]
    depends_on: { migrate: { condition: service_completed_successfully } }
"#;
    let test = "test $(redis-cli -p 16379 get count) = 1
                redis-cli -p 17001 set seen yes
                test $(redis-cli -h web-app exists seen) = 1
                test $(redis-cli -p 17002 exists seen) = 0";
    run(&site, compose, test).assert(0, &[]);
    run(&site, &compose.replace("command: store", "command: nowhere"), test).explains(2, &[]);
}

#[test]
#[ignore = "long, needs images"]
fn replicas_share_a_name_and_must_be_healthy_in_the_end() {
    let site = site(&["shell"]);
    let compose = r#"
services:
  proxy:
    image: splitbrain-test/shell
    command: nc -ll -p 80 -e nc web 80
    ports: ["18080:80"]
    depends_on: [web]
    healthcheck: { test: test ! -e /opt/spoiled }
  web:
    image: splitbrain-test/shell
    command: nc -ll -p 80 -e hostname
    deploy: { replicas: 2 }
"#;
    let test = "for _ in $(seq 12); do bash -c 'cat < /dev/tcp/localhost/18080'; done > names
                test $(sort -u names | wc -l) = 2";
    run(&site, compose, test).assert(0, &[]);

    site.write("test.sh", "bash -c 'cat < /dev/tcp/localhost/18080'");
    site.write("stop.toml", "name = 'x'\n[[fault]]\nat = '1s'\nstop = 'proxy'\nfor = '1s'");
    let stop = || site.line("run stop.toml -s compose.yaml --seed 1 -- sh test.sh");
    stop().assert(0, &[]);

    let spoils = r#"sh -c 'trap "touch spoiled; exit" TERM; nc -ll -p 80 -e true & wait'"#;
    site.write("compose.yaml", &compose.replace("nc -ll -p 80 -e nc web 80", spoils));
    stop().assert(1, &["the health check of n1 fails"]);
}

/// Regression: `init` copied secrets, and its command deleted the real files.
#[test]
#[ignore = "long, needs images"]
fn container_changes_no_file_of_the_user_and_shows_no_secret() {
    let site = site(&["shell"]);
    site.shell("mkdir uploads && touch uploads/kept && echo API_TOKEN=swordfish4711 > .env")
        .assert(0, &[]);
    site.write("word.txt", "marlin0815\n");
    let compose = r#"
services:
  web:
    image: splitbrain-test/shell
    command: sh -ec 'rm -r /app/uploads /opt/owned; echo $$API_TOKEN; cat /run/secrets/word;
      exec nc -ll -p 80 -e true'
    environment: [API_TOKEN]
    volumes: [".:/app"]
    secrets: [word]
secrets: { word: { file: ./word.txt } }
"#;
    for _ in 0..2 {
        run(&site, compose, "false").fails(&["exit_code"], &[]);
    }
    site.shell("test -e uploads/kept && ! grep -r -e swordfish4711 -e marlin0815 runs")
        .assert(0, &[]);
}

/// Regression: a value of `.env` in a command was in the system file of a finding.
#[test]
#[ignore = "long, needs images"]
fn finding_refers_to_the_values_of_a_compose_file() {
    let site = site(&["shell"]);
    let dot_env = |mode: &str| site.write(".env", &format!("A=Xk29-made-up\nMODE={mode}\n"));
    dot_env("q7");
    site.write("web.env", "B='Yk30 {ip} made-up'\nC=12e45\n");
    let compose = r#"
services:
  web:
    image: splitbrain-test/shell
    command: [sh, -c, 'echo $$0 $$B; exec nc -ll -p 80 -e echo $$1', "${A}", "${MODE}"]
    env_file: web.env
    ports: ["18080:80"]
"#;
    site.write("compose.yaml", compose);
    site.write("test.sh", "grep fine < /dev/tcp/localhost/18080");
    site.line("shrink no-faults -s compose.yaml --seed 1 --out bug -- bash test.sh").assert(0, &[]);
    site.shell("grep -r -e made-up -e 12e45 bug || grep q7 bug/*.toml bug/*.json").assert(1, &[]);
    site.line("replay bug").assert(1, &["seed 1: exit_code", "has the same operations"]);

    dot_env("fine");
    site.line("run bug --runs 1").assert(3, &["recorded run: MODE"]);
    site.write(".env", "MODE=q7");
    site.line("replay bug").assert(2, &["needs A"]);
}

#[test]
#[ignore = "long, needs images"]
fn each_command_tests_the_present_code() {
    let site = site(&["shell"]);
    site.write("Dockerfile", "FROM splitbrain-test/shell\nCOPY version /\n");
    site.write(".dockerignore", "*\n!version");
    let compose = r#"
services:
  web:
    build: .
    image: splitbrain-test/built
    command: nc -ll -p 80 -e cat /version
    ports: ["18080:80"]
"#;
    for version in ["one", "two"] {
        site.write("version", version);
        let test = format!("test $(bash -c 'cat < /dev/tcp/localhost/18080') = {version}");
        run(&site, compose, &test).assert(0, &[]);
    }

    site.write("Dockerfile", "FROM splitbrain-test/shell\nRUN echo no compiler && false\n");
    run(&site, compose, "true").assert(2, &["build web` fails", "no compiler"]);
}

#[test]
#[ignore = "nightly, needs images"]
fn archives_and_registries_need_no_docker() {
    let site = site(&["redis"]);
    let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let pushed = format!("127.0.0.1:{port}/redis:7");

    let storage = format!("{{ filesystem: {{ rootdirectory: {:?} }} }}", site.path("registry"));
    let config = format!("version: 0.1\nstorage: {storage}\nhttp: {{ addr: '127.0.0.1:{port}' }}");
    site.write("registry.yml", &config);
    let mut registry = Command::new("timeout");
    registry.args(["600", "docker-registry", "serve"]).arg(site.path("registry.yml"));
    let mut registry = registry.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    wait_until("the registry listens", || TcpStream::connect(("127.0.0.1", port)).is_ok());

    site.shell(&format!(
        "set -e; mkdir -p .config/containers basics skopeo
         ln -s /bin/sh /bin/rm /bin/sleep basics; ln -s $(command -v skopeo) skopeo
         printf '[[registry]]\\nlocation = \"127.0.0.1:{port}\"\\ninsecure = true' \
             > .config/containers/registries.conf
         docker save --output saved.tar splitbrain-test/redis
         skopeo copy --quiet docker-archive:saved.tar oci:layout
         skopeo copy --quiet oci:layout docker://{pushed}"
    ))
    .assert(0, &[]);

    let run_of = |image: &str, path: &str| {
        let system = format!(
            "[kinds.db]\nimage = '{image}'\n[client]\nbuiltin = 'redis'\naddress = '{{ip}}:6379'"
        );
        site.write("db.toml", &system);
        site.write("brief.toml", "name = 'brief'\nworkload.duration = '1s'");
        site.shell(&format!(
            "PATH=$PWD/basics:$PWD/{path} bin/splitbrain run brief.toml -s db.toml"
        ))
    };
    run_of(&pushed, "basics").explains(2, &[]);
    for (image, path) in [("./saved.tar", "basics"), ("./layout", "basics"), (&pushed, "skopeo")] {
        run_of(image, path).assert(0, &[]);
    }

    // Docker pulls it if it may, and if skopeo has not done so before.
    site.write("compose.yaml", &REDIS.replace("splitbrain-test/redis", &pushed));
    site.shell("XDG_CACHE_HOME=$PWD/other bin/splitbrain run loss.toml -s compose.yaml --seed 1")
        .assert(0, &["pulling"]);
    site.shell(&format!("docker rmi {pushed}")).assert(0, &[]);

    let _ = Command::new("kill").arg(registry.id().to_string()).status();
    registry.wait().unwrap();
    assert!(!run_of("./saved.tar", "basics").text.contains("unpacking"));
}

#[test]
#[ignore = "long, needs images"]
fn each_mistake_gets_one_message() {
    let site = site(&["shell", "musl"]);
    let for_arm = "mkdir arm && docker save splitbrain-test/musl | tar -x -C arm && \
                   grep -rl architecture arm | xargs sed -i 's/\"amd64\"/\"arm64\"/'";
    site.shell(for_arm).assert(0, &[]);

    let shell = "image: splitbrain-test/shell, command: sleep 999";
    for (service, evidence) in [
        (
            "image: '127.0.0.1:1/missing'".to_owned(),
            "error: cannot use the image 127.0.0.1:1/missing",
        ),
        ("image: ./arm".to_owned(), "it is for linux/arm64"),
        ("image: splitbrain-test/shell".to_owned(), "no command"),
        ("image: splitbrain-test/shell, command: absent".to_owned(), "absent: No such file"),
        (format!("{shell}, user: ann"), "\"ann\""),
        (format!("{shell}, privileged: true"), "`privileged`"),
        (format!("{shell}, cap_add: [NET_ADMIN]"), "`NET_ADMIN`"),
        (format!("{shell}, volumes: ['/var/run/docker.sock:/d.sock']"), "ignore: [/d.sock]"),
        (format!("{shell}, scale: 2, ports: ['18080:80']"), "a port for each replica"),
        (
            format!("{shell}, ports: ['80:80'] }}, api: {{ {shell}, ports: ['80:81']"),
            "both publish",
        ),
        (format!("{shell}, stop_signal: SIGRTMIN+31"), "is no signal"),
        (format!("{shell}, x-splitbrain: {{ tolerate: [] }}"), "`tolerate`"),
        (format!("{shell}, depends_on: [nobody]"), "config` fails"),
    ] {
        let ended = run(&site, &format!("services: {{ web: {{ {service} }} }}"), "true");
        ended.assert(2, &[]);
        assert_eq!(ended.text.matches(evidence).count(), 1, "{}", ended.text);
    }

    site.write("compose.yaml", REDIS);
    site.line("run no-faults -s compose.yaml --backend local").explains(2, &[]);
}

#[test]
#[ignore = "long, needs images"]
fn files_are_merged_and_no_field_is_left_out_in_silence() {
    let site = site(&["shell"]);
    let says = |word| format!("services: {{ web: {{ command: nc -ll -p 80 -e echo {word} }} }}");
    site.write("compose.override.yaml", &says("override"));
    site.write("other.yaml", &says("other"));
    site.write(
        "compose.yaml",
        "services: { web: { image: splitbrain-test/shell, command: nc -ll -p 80 -e echo base, \
         ports: ['18080:80'], mem_limit: 1g, labels: { a: b } } }",
    );

    for (files, word) in [
        ("compose.yaml", "override"),
        ("compose.yaml:", "base"),
        ("compose.yaml:other.yaml", "other"),
    ] {
        site.write("test.sh", &format!("grep {word} < /dev/tcp/localhost/18080"));
        site.line(&format!("run no-faults --seed 1 -s {files} -- bash test.sh"))
            .assert(0, &["a run leaves out mem_limit of web\n"]);
    }
    site.line("shrink no-faults --seed 1 -s compose.yaml:other.yaml --out bug -- false")
        .assert(0, &[]);
    site.line("replay bug").assert(1, &["has the same operations"]);

    // What these programs print cannot be trusted, or has a field that a run cannot obey.
    let with_compose = |script: &str| {
        site.script("bin/docker", &format!("#!/bin/sh\n{script}"));
        site.shell("PATH=$PWD/bin bin/splitbrain run no-faults -s compose.yaml -- true")
    };
    with_compose("echo podman-compose version 1.6.0").assert(2, &["install Docker Compose, which"]);
    with_compose("echo '{ name: a, services: {}, jobs: { b: { image: c } } }'")
        .assert(2, &["it has `jobs`"]);
}

/// Regression: only second starts were tested, so this passed.
#[test]
#[ignore = "long, needs images"]
fn bug_of_the_first_start_is_not_hidden_by_the_cache() {
    let compose = r#"
services:
  web:
    image: splitbrain-test/shell
    command: sh -c 'cp -r /d /www; touch /d/ok; exec httpd -f -p 80 -h /www'
    volumes: ["/d"]
    ports: ["18080:80"]
"#;
    run(&site(&["shell"]), compose, "curl --fail localhost:18080/ok").fails(&["exit_code"], &[]);
}

/// Regressions: each of these was a failure.
#[test]
#[ignore = "long, needs images"]
fn slow_stop_slow_health_check_and_late_job_are_no_failures() {
    let site = site(&["shell"]);
    site.write(
        "compose.yaml",
        r#"
services:
  seed: { image: splitbrain-test/shell, command: sleep 40 }
  web:
    image: splitbrain-test/shell
    command: sh -ec 'mkdir /d/busy; trap "sleep 20; rmdir /d/busy; exit" TERM; httpd -h /d;
      sleep 9999 & wait'
    stop_grace_period: 1m
    healthcheck: { test: sleep 35, timeout: 40s }
    volumes: ["/d"]
    ports: ["18080:80"]
"#,
    );
    site.write("stop.toml", "name = 'stop'\n[[fault]]\nat = '0s'\nstop = 'web'\nfor = '30s'");
    site.line("run stop.toml --seed 1 -s compose.yaml -- curl localhost:18080").assert(0, &[]);
}

/// Regression: a second user put a volume out of the reach of faults, and the run passed.
#[test]
#[ignore = "long, needs images"]
fn second_user_of_a_volume_hides_no_loss() {
    let site = site(&["redis", "shell"]);
    site.write(".env", "SYNC=no");
    let run = |mount: &str| {
        let backup =
            format!("image: splitbrain-test/shell, command: sleep 999, volumes: [{mount}]");
        let services = format!("services:\n  backup: {{ {backup} }}");
        site.write("compose.yaml", &REDIS.replace("services:", &services));
        site.line("run loss.toml -s compose.yaml --seed 1")
    };
    run("'data:/data:ro'").fails(&["no_lost_write"], &[]);
    run("'data:/data'").assert(3, &["cannot reach"]);
}

#[test]
#[ignore = "long, needs images"]
fn worker_that_gives_up_with_success_is_no_job() {
    let site = site(&["redis", "shell"]);
    let worker = "image: splitbrain-test/shell, depends_on: [db], \
                  command: sh -c 'while redis-cli -h db ping; do sleep 0.2; done'";
    let services = format!("services:\n  worker: {{ {worker} }}");
    site.write("compose.yaml", &REDIS.replace("services:", &services));
    site.write("kill.toml", &POWER_LOSS.replace("power_loss = 'all'", "kill = 'db'"));
    site.line("run kill.toml -s compose.yaml --seed 1")
        .assert(1, &["keeps running without faults"]);
}

#[test]
#[ignore = "long, needs images"]
fn upgrade_replaces_the_image_and_keeps_the_volume() {
    let site = site(&["redis", "shell"]);
    let system = r#"
parameters.base = "shell"
client = { builtin = "redis", address = "{ip}:6379" }

[kinds.db]
image = "splitbrain-test/{base}"
container.volumes = ["data:/data"]
container.command = ["sh", "-c", """
  if test -e /usr/local/bin/redis-entrypoint.sh; then echo the new image; fi
  exec redis-server --protected-mode no --dir /data --appendonly yes"""]
"#;
    site.write("system.toml", system);
    site.line(
        "replay rolling-upgrade -s system.toml --upgrade base=redis -w set --seed 1 --report",
    )
    .assert(0, &[]);
    site.shell("grep -r 'the new image' runs --include '*.jsonl'").assert(0, &[]);
}
