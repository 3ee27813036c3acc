//! The sessions of the HTTP client.
//!
//! Goal: a lost session is no lost write, and a login that cannot work is no verdict.

use crate::program::{Ended, Site};

const SYSTEM: &str = r#"
nodes = 1
start_timeout = "3s"
process = [{ run = "exec python3 -S login.py {dir}/data/db" }]

[client]
builtin = "http"
address = "{ip}:8000"
headers.Authorization = "Bearer {token}"
setup = [{ post = "/lists", save = { list = "/id", place.header = "Location" } }]
login = [
    { get = "/login", save.guard.pattern = 'value="(.*?)"' },
    { post = "/login", form = { guard = "{guard}", password = "pw" }, save.token = "/token" },
]
requests.set.add = { post = "{place}", form.n = "{element}" }
requests.set.read.get = "/old/{list}"
"#;

const RESTART: &str = "name = 'restart'\n\
    workload = { duration = '3s', clients = 3, ops_per_second = 10.0, min_ok = 5 }\n\
    [[fault]]\nat = '1s'\nkill = 'all'\nfor = '200ms'";

fn run(system: &str) -> Ended {
    let site = Site::new();
    site.write("login.py", include_str!("../files/login.py"));
    site.write("system.toml", system);
    site.write("restart.toml", RESTART);
    site.line("run restart.toml -s system.toml --seed 1")
}

#[test]
#[ignore = "long, needs virtual time"]
fn sessions_log_in_again_after_a_restart() {
    run(SYSTEM).assert(0, &[]);
}

#[test]
#[ignore = "long, needs virtual time"]
fn login_that_cannot_work_is_an_error() {
    for (old, new) in [
        ("\"pw\"", "\"wrong\""),
        ("\"/token\"", "\"/tokem\""),
        ("Bearer {token}", "Basic {token}"),
        ("{guard}", "{gaurd}"),
    ] {
        run(&SYSTEM.replace(old, new)).explains(2, &[]);
    }
}
