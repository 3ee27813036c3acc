//! The tools that some tests need. Such a test has the attribute `#[ignore = "needs NAME"]`.

use std::collections::BTreeMap;
use std::process::{Command, Stdio};

use anyhow::Context;
use grader::files::root;
use parking_lot::Mutex;

use crate::rocksdb::Library;

/// Something that a machine may lack.
struct Tool {
    name: &'static str,
    /// A shell command that succeeds if it is there.
    probe: &'static str,
}

const TOOLS: &[Tool] = &[
    Tool {
        // With virtual time inside it.
        name: "bubblewrap",
        probe: "test \"$(uname -sm)\" = 'Linux x86_64' && /usr/bin/python3 -c '' && \
                bwrap --unshare-all --dev-bind / / unshare -Urmpf true",
    },
    Tool { name: "Chromium", probe: "test -x /usr/bin/chromium" },
    Tool {
        // From version 2 on. `.ci/install` puts one where only its test looks.
        name: "Compose",
        probe: "docker info && \
                { docker compose version || test -x /opt/compose/bin/docker-compose; }",
    },
    Tool { name: "Docker", probe: "docker info" },
    Tool { name: "Docker and Redis", probe: "docker info && command -v redis-server" },
    Tool { name: "git", probe: "command -v git" },
    Tool { name: "nextest", probe: "cargo nextest --version" },
    Tool {
        name: "linters",
        probe: "ruff --version && mypy --version && shellcheck --version && command -v gofmt",
    },
    Tool { name: "ZooKeeper", probe: "test -f /usr/share/java/zookeeper.jar && command -v java" },
    Tool { name: "grpcio-reflection", probe: "python3 -c 'import grpc_reflection'" },
    Tool { name: "grpcio-tools", probe: "python3 -c 'import grpc_tools'" },
    Tool {
        // With virtual time to run it in.
        name: "antithesis",
        probe: "test \"$(uname -sm)\" = 'Linux x86_64' && unshare -Urmpf true && \
                python3 -c 'import antithesis'",
    },
    Tool { name: "Python", probe: "python3 -c 'import sqlite3'" },
    Tool {
        // Servers of each system, in networks that an ordinary user may create.
        name: "servers",
        probe: "test -f /usr/share/java/zookeeper.jar && command -v java && command -v etcd && \
                command -v etcdctl && command -v redis-server && test -x /usr/sbin/nats-server && \
                python3 -c 'import nats' && unshare -Urn true && stat -c %a /dev/net/tun | grep 6$",
    },
    Tool {
        name: "virtual time",
        probe: "test \"$(uname -sm)\" = 'Linux x86_64' && unshare -Urmpf true && python3 -c ''",
    },
    Tool {
        name: "virtual time and Chromium",
        probe: "test \"$(uname -sm)\" = 'Linux x86_64' && unshare -Urmpf true && \
                python3 -c '' && test -x /usr/bin/chromium",
    },
    Tool {
        name: "virtual time and IPv6",
        probe: "test \"$(uname -sm)\" = 'Linux x86_64' && unshare -Urmpf true && \
                python3 -c '' && grep -w lo /proc/net/if_inet6",
    },
    Tool {
        name: "Go and Node.js and Java",
        probe: "test \"$(uname -sm)\" = 'Linux x86_64' && unshare -Urmpf true && \
                command -v go && command -v node && command -v javac",
    },
    Tool {
        name: "databases",
        probe: "ls /usr/lib/postgresql/*/bin/initdb && test -x /usr/sbin/mariadbd && \
                test \"$(uname -sm)\" = 'Linux x86_64' && unshare -Urmpfn true",
    },
    Tool {
        // A web application in Python, with its databases and its tests.
        name: "applications",
        probe: "ls /usr/lib/postgresql/*/bin/initdb && command -v redis-server && \
                python3 -c 'import flask, psycopg2, pytest, redis' && \
                test \"$(uname -sm)\" = 'Linux x86_64' && unshare -Urmpfn true",
    },
    Tool {
        name: "engines",
        probe: "cd /usr/include && ls jansson.h sqlite3.h lmdb.h leveldb/c.h rocksdb/c.h && \
                test -d /usr/share/gocode/src/go.etcd.io/bbolt && command -v go && \
                test \"$(uname -sm)\" = 'Linux x86_64' && unshare -Urmpf true",
    },
    Tool {
        // The packages of examples/findings/README.md.
        name: "gallery",
        probe: "command -v micromamba && python3 -m pip --version && unshare -Urmpfn true && \
                dpkg -s etcd-server redis-server postgresql mariadb-server zookeeper beanstalkd \
                gcc make pkg-config libraft-dev libuv1-dev libjansson-dev libsqlite3-dev \
                liblmdb-dev libgdbm-dev golang-go golang-github-coreos-bbolt-dev",
    },
    Tool {
        // What builds them, fetches them, and runs them.
        name: "images",
        probe: "docker info && { docker compose version || docker-compose version; } && \
                dpkg -s mmdebstrap musl-tools skopeo docker-registry && \
                test \"$(uname -sm)\" = 'Linux x86_64' && unshare -Urmpf true",
    },
    Tool {
        name: "images and micromamba",
        probe: "docker info && dpkg -s mmdebstrap && command -v micromamba && unshare -Urmpf true",
    },
    Tool { name: "jsonschema", probe: "python3 -c 'import jsonschema'" },
    Tool {
        // With the right to mount ext4 on them, and virtual time to compare it with.
        name: "loop devices",
        probe: "test \"$(uname -sm)\" = 'Linux x86_64' && unshare -Urmpf true && \
                unshare -m true && test -x /sbin/mkfs.ext4 && test -w \"$(/sbin/losetup -f)\"",
    },
    Tool { name: "micromamba", probe: "command -v micromamba" },
    Tool {
        name: "tried servers",
        probe: "command -v micromamba && dpkg -s $(examples/servers/tried.py --packages all)",
    },
    Tool {
        name: "third-party suites",
        probe: "command -v micromamba && dpkg -s $(testbed/tracer/suites/compare.py --packages)",
    },
    Tool { name: "promtool", probe: "command -v promtool" },
    Tool { name: "user namespaces", probe: "unshare -Urmpf --kill-child true" },
];

/// Whether this machine has a tool.
///
/// # Errors
/// If there is no tool of this name.
pub(crate) fn is_there(name: &str) -> anyhow::Result<bool> {
    if name == "RocksDB" {
        return Ok(Library::for_tests().is_some());
    }

    // Hundreds of tests ask, and a probe can take a second.
    static ANSWERS: Mutex<BTreeMap<&str, bool>> = Mutex::new(BTreeMap::new());
    if let Some(is_there) = ANSWERS.lock().get(name) {
        return Ok(*is_there);
    }

    let tool = TOOLS.iter().find(|tool| tool.name == name);
    let tool = tool.with_context(|| format!("a test needs `{name}`; add it to {}", file!()))?;

    let mut probe = Command::new("sh");
    probe.args(["-c", tool.probe]).current_dir(root()).stdout(Stdio::null()).stderr(Stdio::null());
    let is_there = probe.status().context("cannot start sh")?.success();
    ANSWERS.lock().insert(tool.name, is_there);
    Ok(is_there)
}
