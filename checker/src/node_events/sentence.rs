//! Node events as text for people, for the timeline and the report of a run.

use kv_core::{Event, ShardEvent, Version};
use serde_json::{Map, Value};

use super::NodeEventKind;

impl NodeEventKind {
    /// The event as text for people, without the node. Events that happen for every entry on every
    /// node have a text only if they are evidence.
    pub fn sentence(&self, is_evidence: bool) -> Option<String> {
        match self {
            Self::Node(recorded) => node_event(self, recorded, is_evidence),
            _ => test_event(self, is_evidence),
        }
    }
}

fn node_event(kind: &NodeEventKind, recorded: &ShardEvent, is_evidence: bool) -> Option<String> {
    let shard = recorded.shard.unwrap_or_default().0;
    let entry = |version: &Version| format!("{}.{}", version.epoch.0, version.offset.0);
    Some(match &recorded.event {
        Event::Synced(_) | Event::Committed { .. } if !is_evidence => return None,
        Event::Synced(version) => format!("has synced its log up to entry {}", entry(version)),
        Event::Committed { version, chain } => {
            format!("commits entry {} (chain {chain:08x})", entry(version))
        }
        Event::Acknowledged { version, members } => {
            let members = nodes(members.iter().map(|member| member.0));
            format!("acknowledges entry {}, committed by {members}", entry(version))
        }
        Event::ShardRecord(published) => {
            let writer = published.writer;
            let writer =
                writer.map_or("no writer".to_owned(), |node| format!("the writer is {node}"));
            format!("record of shard {shard}: epoch {}, {writer}", published.epoch.0)
        }
        Event::Started { .. } => "starts".to_owned(),
        Event::Truncated { after } => {
            format!("removes all entries above offset {after} from its log", after = after.0)
        }
        Event::DataLost { after } => {
            format!("may have lost synced entries above offset {}", after.0)
        }
        Event::Promoted(epoch) => {
            format!("BECOMES THE WRITER of shard {shard} in epoch {}", epoch.0)
        }
        Event::Demoted(epoch) => format!("is no longer the writer of epoch {}", epoch.0),
        Event::Released(epoch) => format!("releases the writer role of epoch {}", epoch.0),
        Event::Promised(epoch) => {
            format!("promises epoch {}: it refuses messages of older epochs", epoch.0)
        }
        Event::Elected { epoch, writer } => {
            format!("elects {writer} as the writer of epoch {}", epoch.0)
        }
        Event::RolledBack { epoch, after } => {
            let (epoch, after) = (epoch.0, after.0);
            format!("rolls back all entries above offset {after}, and continues in epoch {epoch}")
        }
        Event::CommittedTruncated { after } => {
            format!("REMOVES COMMITTED ENTRIES above offset {}", after.0)
        }
        Event::RefusedStale { epoch, from } => {
            format!("refuses a message of {from}, which is still in epoch {}", epoch.0)
        }
        _ => kind.to_string(),
    })
}

/// Text of an event of the nemesis or of the end of the run.
fn test_event(kind: &NodeEventKind, is_evidence: bool) -> Option<String> {
    Some(match kind {
        NodeEventKind::FinalLog { runs, committed, .. } => {
            let run = |(epoch, first, last): &_| format!("{epoch}.{first} to {epoch}.{last}");
            let runs: Vec<String> = runs.iter().map(run).collect();
            let runs = runs.join(", ");
            format!("final log: {runs}; committed up to {committed}")
        }
        NodeEventKind::FinalState { live: false, .. } => "is down at the end".to_owned(),
        NodeEventKind::FinalState { epoch, committed, digest, .. } => {
            format!("final state: applied up to {epoch}.{committed} (digest {digest:08x})")
        }
        NodeEventKind::Other { kind, fields } if kind == "fault" => fault(fields),
        NodeEventKind::Other { kind, fields } if kind == "directed_step" => {
            let what = fields.get("what").and_then(Value::as_str);
            let what = what.unwrap_or("?").replace(['"', '='], "");
            format!("#### STEP {}: {}", number(fields, "step"), what.replace("  ", " "))
        }
        NodeEventKind::Other { kind, .. } if kind == "healed" => {
            "==== the workload is over and all faults are healed".to_owned()
        }
        NodeEventKind::Other { .. } => kind.to_string(),
        _ => return is_evidence.then(|| kind.to_string()),
    })
}

/// Value of a numeric field; 0 if there is none.
fn number(fields: &Map<String, Value>, name: &str) -> u64 {
    fields.get(name).and_then(Value::as_u64).unwrap_or(0)
}

fn nodes(ids: impl Iterator<Item = u64>) -> String {
    let ids: Vec<String> = ids.map(|id| format!("n{id}")).collect();
    ids.join(", ")
}

fn fault(fields: &Map<String, Value>) -> String {
    let text = |name: &str| fields.get(name).and_then(Value::as_str).unwrap_or("?");
    let roles = fields.get("roles").and_then(Value::as_object);
    let role = |(role, ids): (&String, &Value)| {
        let ids = ids.as_array().into_iter().flatten().filter_map(Value::as_u64);
        format!("{role} is {}", nodes(ids))
    };
    let roles: Vec<String> = roles.into_iter().flatten().map(role).collect();
    let roles = match roles.as_slice() {
        [] => String::new(),
        roles => format!(" [{}]", roles.join("; ")),
    };
    let phase = match text("phase") {
        "begin" => String::new(),
        "hit" => format!(" HITS n{}", number(fields, "target")),
        "refusal" => format!(" LEAVES n{} DOWN", number(fields, "target")),
        _ => " IS OVER".to_owned(),
    };
    format!("#### FAULT {}{phase}: {}{roles}", number(fields, "fault"), text("what"))
}
