//! Docker is the reference: each row of `tests/images/like_docker.toml` runs under both.

use std::collections::BTreeMap;
use std::net::TcpListener;

use serde::Deserialize;

use super::{NEW_COMPOSE, site};
use crate::program::{Ended, Site};

const ASK: &str = "ask() { timeout 1 nc $1 ${2:-80} < /dev/null 2> /dev/null | grep . || echo -; }";

/// What Compose says of such a service, and what a run says.
const UNHEALTHY: [&str; 2] = ["dependency failed to start", "so its dependents do not start"];

/// Docker starts the tests at once, so they wait there until the services listen.
const TEST: &str = r#"
for _ in $(seq $1); do
    seen=$(echo $(export $(cat .env); bash outside.sh 2> /dev/null))
    test "$seen" = "$(cat expected)" && exit
    sleep 0.3
done
echo "seen: $seen"; exit 1
"#;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Table {
    base: String,
    rows: BTreeMap<String, Row>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Row {
    compose: String,
    files: BTreeMap<String, String>,
    observe: String,
    outside: Option<String>,
    restarts: Option<String>,
    expect: Option<String>,
}

impl Row {
    fn write(&self, site: &Site) {
        let ports = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let [port, other] = ports.map(|listener| listener.local_addr().unwrap().port());
        site.write(".env", &format!("PORT={port}\nOTHER={other}\nTOKEN=swordfish4711\n"));

        let connect = "cat < /dev/tcp/127.0.0.1/$PORT";
        site.write("outside.sh", self.outside.as_deref().unwrap_or(connect));
        site.write("observe.sh", &format!("{ASK}\n{}", self.observe));
        site.write("expected", self.expect.as_deref().unwrap_or_default());
        site.write("compose.override.yaml", &self.compose);
        self.files.iter().for_each(|(name, text)| site.write(name, text));
    }

    /// Exits with 2 if the deployment does not start, as a run does.
    fn under_docker(&self, site: &Site) -> Ended {
        let restart = self.restarts.iter().map(|name| format!("sleep 1; compose restart {name}"));
        site.shell(&format!(
            "{NEW_COMPOSE}
             compose() {{
                 if docker compose version; then docker compose \"$@\"; else docker-compose \"$@\"; fi
             }}
             trap 'compose down --volumes --timeout 0' EXIT
             compose up --detach || exit 2
             {}
             bash test.sh 100",
            String::from_iter(restart)
        ))
    }

    fn in_virtual_time(&self, site: &Site) -> Ended {
        let stop = |name| format!("[[fault]]\nat = '0s'\nstop = '{name}'\nfor = '3s'");
        let faults = String::from_iter(self.restarts.iter().map(stop));
        site.write("row.toml", &format!("name = 'row'\n{faults}"));

        let attempts = if self.restarts.is_some() { 100 } else { 1 };
        site.shell(&format!(
            "{NEW_COMPOSE}
             bin/splitbrain run row.toml --seed 1 -s compose.yaml --judge throughout -- \
                 bash test.sh {attempts}"
        ))
    }
}

#[test]
#[ignore = "long, needs images"]
fn each_row_does_the_same_under_docker_and_in_virtual_time() {
    let table: Table = toml::from_str(include_str!("../../images/like_docker.toml")).unwrap();
    let site = site(&["shell", "settings", "musl"]);
    site.write("compose.yaml", &table.base);
    site.write("test.sh", TEST);

    let mut wrong = Vec::new();
    for (name, row) in &table.rows {
        row.write(&site);
        let ends =
            [("Docker", row.under_docker(&site)), ("virtual time", row.in_virtual_time(&site))];
        for (runner, Ended { code, text, .. }) in ends {
            let is_right = match row.expect {
                Some(_) => code == 0,
                None => code == 2 && UNHEALTHY.iter().any(|words| text.contains(words)),
            };
            wrong.extend((!is_right).then(|| format!("── {name}, {runner}: {code}\n{text}")));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
