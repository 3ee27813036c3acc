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
            .line(&format!("run groups.toml --seed 1 --keep-all --bin ./leads.py -- {leaders}"));

        let events = checker::node_events::read(&site.path("runs/groups/leads.py/1/events.jsonl"));
        let events = events.unwrap_or_else(|error| panic!("{error}\n{}", ended.text));
        assert_eq!(events.iter().filter(|event| event.kind.has_name("leader")).count(), 2);
        assert_eq!(one_leader_per_term(&events).word(), verdict, "{leaders}");
    }
}
