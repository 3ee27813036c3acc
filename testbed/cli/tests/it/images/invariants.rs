//! The `invariants` of a service judge its data, whatever the tests have seen.

use super::{run, site};

/// A ledger that `web` writes in two steps. With `REPAIRS`, a slow job completes the second one.
const LEDGER: &str = r#"
services:
  web:
    image: splitbrain-test/shell
    command: sh -c 'touch /d/debits /d/credits; nc -ll -p 80 -e sh /transfer.sh &
      while sleep 30; do test -z "${REPAIRS:-}" || cp /d/debits /d/credits; done'
    volumes: ["./transfer.sh:/transfer.sh:ro", "/d"]
    ports: ["18080:80"]
    x-splitbrain:
      invariants: { balanced: "diff /d/debits /d/credits | grep ^- || true" }
"#;

#[test]
#[ignore = "long, needs images"]
fn invariant_fails_the_run_unless_it_is_restored() {
    let site = site(&["shell"]);
    site.write("transfer.sh", "echo 5 >> /d/debits; sleep 1; echo 5 >> /d/credits; echo done");
    site.write("kill.toml", "name = 'kill'\n[[fault]]\nat = '500ms'\nkill = 'web'\nfor = '1s'");
    site.write("test.sh", "grep done < /dev/tcp/localhost/18080");
    let killed = || site.line("run kill.toml --seed 1 -s compose.yaml -- bash test.sh");

    run(&site, LEDGER, "bash test.sh").assert(0, &["the invariant balanced holds on n1"]);
    killed().fails(&["invariant"], &["the invariant balanced is broken", "| -5"]);

    site.write(".env", "REPAIRS=yes");
    killed().assert(0, &["the invariant balanced holds on n1"]);

    let with = |command| {
        run(&site, &LEDGER.replace("diff /d/debits /d/credits | grep ^- || true", command), "true")
    };
    with("false").fails(&["invariant"], &["exit"]);
    with("cat /absent | sort").fails(&["invariant"], &["No such file"]);
    with("sleep 70").assert(0, &[]);
    with("").assert(2, &["without a command"]);
    with("absent | cat").assert(2, &["the invariant balanced cannot run"]);
}
