//! Nodes in several groups, each with a leader of its own.

use checker::outcome::one_leader_per_term;

use super::site;

const SCENARIO: &str = "name = 'two groups'\n[cluster]\nnodes = 4\ngroups = 2\n\
                        [workload]\nkind = 'echo'\nduration = '2s'\n";

/// The nodes that its arguments name report that they lead term 1.
const NODE: &str = r#"#!/usr/bin/env python3
import sys
from node import Node

node = Node()
node.handlers["init"] = lambda _: node.id in sys.argv and node.report("leader", 1)
node.handlers["echo"] = lambda request: node.reply(request, echo=request["echo"])
node.run()
"#;

#[test]
#[ignore = "needs virtual time"]
fn leaders_may_share_a_term_only_in_different_groups() {
    for (leaders, verdict) in [("n1 n3", "holds"), ("n3 n4", "violated")] {
        let site = site();
        site.write("groups.toml", SCENARIO);
        site.script("leads.py", NODE);
        let ended = site
            .line(&format!("run groups.toml --seed 1 --keep all --bin ./leads.py -- {leaders}"));

        let events = checker::node_events::read(&site.path("runs/groups/leads.py/1/events.jsonl"));
        let events = events.unwrap_or_else(|error| panic!("{error}\n{}", ended.text));
        assert_eq!(events.iter().filter(|event| event.kind.has_name("leader")).count(), 2);
        assert_eq!(one_leader_per_term(&events).word(), verdict, "{leaders}");
    }
}

#[test]
#[ignore = "needs virtual time"]
fn groups_are_shards_in_targets() {
    let site = site();
    site.script("leads.py", NODE);

    for target in ["leader(1)", "majority(1)"] {
        let fault = format!("min_ok = 1\n[[fault]]\nat = '1s'\nkill = '{target}'");
        site.write("groups.toml", &format!("{SCENARIO}{fault}"));
        site.line("run groups.toml --seed 1 --bin ./leads.py -- n1 n3").assert(0, &[]);

        let history = checker::History::read(&site.path("runs/groups/leads.py/1/history.jsonl"));
        let history = history.unwrap();
        let failed = history.operations().iter().filter(|echo| !echo.is_ok());
        assert_eq!(failed.filter_map(|echo| echo.node()).min(), Some(3), "{target}");
    }
}
