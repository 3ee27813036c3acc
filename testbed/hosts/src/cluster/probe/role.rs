//! The probe of a role, for the nodes or for the members of a service.

use std::collections::BTreeSet;
use std::time::Duration;

use checker::text::shortened;
use testbed::cluster::Endpoint;
use testbed::spec::scenario::Scope;
use testbed::spec::system::Probe;

use super::{Output, Prober};
use crate::error::NotYet;

/// Time within which the probe of a role must end. A node that does not answer has no role.
const ROLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum length of what a message shows of a probe's answer.
const ANSWER_CHARS_MAX: usize = 300;

impl Prober<'_> {
    /// Runs the probe of a role on these hosts, and returns the numbers of its holders. A probe
    /// about one node succeeds if that has the role. Any other names the nodes that have it.
    pub(in crate::cluster) async fn query_role(
        self,
        scope: Scope<'_>,
        (name, probe): (&str, &Probe),
        shard: u16,
        hosts: Vec<Endpoint>,
        note: impl Fn(Endpoint, &Output),
    ) -> Result<BTreeSet<u64>, NotYet> {
        let members = scope.fixed_shards().into_iter().nth(shard.into()).unwrap_or_default();
        let is_of_nodes = probe.is_of_nodes(&scope.variant.node_placeholders());
        let outputs = self.until_clear(probe, hosts, ROLE_TIMEOUT, note).await;

        let mut holders = BTreeSet::new();
        for (host, output) in outputs.iter().filter(|(_, output)| output.is_ok()) {
            let printed = String::from_utf8_lossy(&output.stdout);
            for node in &members {
                let has_role =
                    if is_of_nodes { node == host } else { self.is_named(*node, &printed) };
                holders.extend(has_role.then(|| node.number()));
            }
        }

        // The probe fails on every node without the role. Show the failure that says the most.
        let clearest = outputs.into_iter().max_by_key(|(_, output)| {
            (output.lacks_program(), output.is_late, output.stderr.len())
        });
        if holders.is_empty()
            && let Some((host, output)) = clearest
        {
            return Err(NotYet::RoleCommand {
                role: name.to_owned(),
                shard: scope.variant.has_fixed_shards().then_some(shard),
                lacks_program: output.lacks_program(),
                how: why_no_holder(host, &output),
            });
        }
        Ok(holders)
    }

    /// Whether a word of a text is the name, the id or the address of a node.
    pub(in crate::cluster) fn is_named(self, node: Endpoint, text: &str) -> bool {
        // An included system may still call its nodes n1, n2 and so on.
        let id = node.number();
        let names = [
            node.to_string(),
            Endpoint::Node(id).to_string(),
            id.to_string(),
            self.layout.ip(node).to_string(),
        ];
        text.split_whitespace().any(|word| names.iter().any(|name| name == word))
    }
}

/// Completes "the probe for that role …" for a probe that has shown no node in the role.
fn why_no_holder(host: Endpoint, output: &Output) -> String {
    if output.is_ok() {
        let printed = String::from_utf8_lossy(output.stdout.trim_ascii());
        let answer = match &*printed {
            "" => "is empty".to_owned(),
            text => format!("is `{}`", shortened(text, ANSWER_CHARS_MAX)),
        };
        return format!("must answer with a node's name, id or address, but its answer {answer}");
    }

    match host {
        Endpoint::Clients => format!("fails: {}", output.how),
        _ => format!("succeeds on no node, and fails on {host}: {}", output.how),
    }
}
