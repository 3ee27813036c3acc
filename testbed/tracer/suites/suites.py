"""The third-party suites: where each comes from, how it runs, and how its log is read."""

import os
import re
import shlex
import subprocess
from pathlib import Path

# An ordinary user must be able to reach it. It keeps the builds, and the logs of Linux.
WORK = Path(os.environ.get("SUITES_DIR", "/var/tmp/splitbrain-suites"))

PACKAGES = (
    "libpython3.11-testsuite python3-venv golang-go golang-github-hashicorp-raft-dev "
    "libuv1-dev redis-server tcl procps curl"
)
DEBIAN = "http://deb.debian.org/debian/pool/main"


def shell(script, directory):
    ran = subprocess.run(["sh", "-ec", script], cwd=directory, stdout=subprocess.PIPE, text=True)
    ran.check_returncode()
    return ran.stdout


class Suite:
    build = ""
    """The shell script that fills its directory."""
    passing = None
    """Matches a test that has passed, and captures its name."""
    end = None
    """Matches the log of a suite that has reached its end."""

    def __init__(self, name):
        self.name = name
        self.dir = WORK / name

    def prepare(self):
        if not (self.dir / "built").exists():
            self.dir.mkdir(parents=True, exist_ok=True)
            shell(f"{self.build}\ntouch built", self.dir)

    def command(self, skipped):
        """The shell command that runs all tests but those with some names."""
        raise NotImplementedError

    def passed(self, log):
        return set(re.findall(self.passing, log, re.M))


class CPython(Suite):
    # A test may print its description, or anything else, before its result.
    passing = r"^test\w* \(([\w.]+)\)(?:(?!^test\w* \([\w.]+\))[\s\S])*?(?:\.\.\. |^)ok$"
    end = r"^Tests result: "

    def __init__(self, name, modules):
        super().__init__(f"cpython-{name}")
        self.modules = " ".join(f"test_{module}" for module in modules.split())

    def command(self, skipped):
        ignored = "".join(f" -i {name}" for name in skipped)
        return f"/usr/bin/python3 -u -m test -v{ignored} {self.modules}"


class Go(Suite):
    passing = r"^ *--- PASS: (\S+)"
    end = r"^(PASS|FAIL)$"

    def __init__(self, version, package):
        super().__init__(f"go{version}-{package.replace('/', '-')}")
        self.root = Path(f"/usr/lib/go-{version}")
        if version != "1.19":
            prefix = WORK / f"go{version}"
            self.root = prefix / "go"
            create = f"micromamba create -qy -p {prefix} -c conda-forge go-nocgo={version}"
            self.build = f"[ -d {prefix} ] || {create}\n"

        self.source = self.root / "src" / package
        self.build += f"CGO_ENABLED=0 {self.root}/bin/go test -c -o suite.test "
        self.build += f"-vet=off -tags timetzdata {package}"

    def command(self, skipped):
        program = f"cd {self.source} && GOROOT={self.root} {self.dir}/suite.test"
        flags = "-test.v -test.short"
        if skipped:
            names = shell(f"{program} -test.list '^(Test|Example|Fuzz)'", self.dir).split()
            flags += f" -test.run '^({'|'.join(name for name in names if name not in skipped)})$'"
        return f"{program} {flags}"


class Raft(Go):
    def __init__(self):
        super().__init__("1.19", "github.com/hashicorp/raft")
        self.name = "hashicorp-raft"
        self.dir = self.source = WORK / self.name
        self.build = f"GO111MODULE=off GOPATH=/usr/share/gocode {self.build}"


class Libuv(Suite):
    build = f"""
        curl -fsS {DEBIAN}/libu/libuv1/libuv1_1.44.2.orig.tar.gz | tar xz --strip-components=1
        cd test
        cc -w -D_GNU_SOURCE -I../src -o ../run-tests test-*.c run-tests.c runner.c runner-unix.c \
            *-server.c -luv -lm"""
    passing = r"^ok \d+ - (\w+)$"
    end = r"^(not )?ok \d+ - watcher_cross_stop"

    def command(self, skipped):
        return "./run-tests"


class Trio(Suite):
    build = """
        /usr/bin/python3 -m venv venv
        venv/bin/pip -q install trio==0.30.0 pytest==8.3.5 trustme==1.2.1 pyOpenSSL==25.0.0"""
    passing = r"^PASSED \S*?::(.*)"
    end = r"^\d+ (passed|failed).* in "

    def command(self, skipped):
        # `test_exports` and `tools` run type checkers and formatters.
        chosen = " and ".join(f"not {name}" for name in ["test_exports", "tools", *skipped])
        return (
            "venv/bin/pytest -q -rpf -p no:cacheprovider -p trio._tests.pytest_plugin "
            f"--pyargs trio --skip-optional-imports -k '{chosen}'"
        )


class Redis(Suite):
    build = f"""
        curl -fsS {DEBIAN}/r/redis/redis_7.0.15.orig.tar.gz | tar xz --strip-components=1
        ln -sf /usr/bin/redis-* src"""
    passing = r"^\[ok\]: (.*?)(?: \(\d+ ms\))?$"
    end = r"^ *The End$"
    FILES = """unit/auth unit/expire unit/limits unit/multi unit/networking unit/pause unit/protocol
        unit/pubsub unit/shutdown unit/tracking unit/wait integration/aof integration/failover"""

    def command(self, skipped):
        flags = [f"--single {file}" for file in self.FILES.split()]
        flags += [f"--skiptest {shlex.quote(name)}" for name in skipped]
        return f"tclsh tests/test_helper.tcl --clients 1 --durable {' '.join(flags)}"


class Crate(Suite):
    end = r"^all have run$"

    def __init__(self, name, version, flags):
        super().__init__(name)
        self.build = rf"""
            cargo info {name}@{version}
            cp -r ${{CARGO_HOME:-$HOME/.cargo}}/registry/src/*/{name}-{version}/. .
            RUSTFLAGS='--cap-lints allow -C debuginfo=0' cargo test --no-run --target-dir target \
                --message-format json-render-diagnostics {flags} > built.json
            grep '"profile":{{[^}}]*"test":true' built.json |
                sed -n 's/.*"executable":"\([^"]*\)".*/\1/p' | sort > programs"""

    def command(self, skipped):
        flags = "".join(f" --skip {name}" for name in skipped)
        each = f"echo program ${{program##*/}}; $program --test-threads 2{flags}"
        return f"for program in $(cat programs); do {each}; done; echo all have run"

    def passed(self, log):
        return {
            f"{part.split('-')[0]}::{test}"
            for part in re.split(r"^program ", log, flags=re.M)
            for test in re.findall(r"^test (\S+).* \.\.\. ok$", part, re.M)
        }


GO_PACKAGES = ["net", "net/http", "os", "os/exec", "os/signal", "sync", "time"]
OF_TOKIO = """fs fs_copy fs_dir fs_file fs_link io_async_fd io_driver net_unix_pipe process_smoke
    process_kill_on_drop rt_basic rt_common rt_threaded signal_twice signal_usr1 task_blocking tcp_*
    time_rt time_sleep udp uds_*"""

SUITES = [
    CPython("sockets", "socket socketserver"),
    CPython("selectors", "selectors select poll epoll"),
    CPython("signals", "signal threadsignals"),
    CPython("threads", "threading thread queue time"),
    CPython("processes", "subprocess fork1 wait3 wait4 pty"),
    CPython("files", "os posix fileio fcntl shutil tempfile"),
    CPython("asyncio", "asyncio"),
    *[Go(version, package) for version in ["1.19", "1.26"] for package in GO_PACKAGES],
    Libuv("libuv"),
    Trio("trio"),
    Redis("redis"),
    Raft(),
    # The packages of later versions have no integration tests.
    Crate("mio", "0.6.19", "--tests"),
    Crate("tokio", "1.47.1", "-F full,test-util " + re.sub(r"(\S+)\s*", r"--test '\1' ", OF_TOKIO)),
]
