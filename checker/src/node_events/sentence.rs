//! Human-readable descriptions of node events, for timelines and reports.

use serde_json::{Map, Value};

use super::{NodeEventKind, ShardEvent, Transition};
use crate::history::Version;
use crate::text::host_name;

impl NodeEventKind {
    /// Describes the event, without its node. Returns `None` for events that occur for every log
    /// entry, unless they are evidence.
    pub fn sentence(&self, is_evidence: bool) -> Option<String> {
        match self {
            Self::Node(recorded) => node_event(self, recorded, is_evidence),
            _ => test_event(self, is_evidence),
        }
    }
}

fn node_event(kind: &NodeEventKind, recorded: &ShardEvent, is_evidence: bool) -> Option<String> {
    let shard = recorded.shard.unwrap_or_default();
    let entry = |version: &Version| format!("{}.{}", version.epoch, version.offset);

    Some(match &recorded.event {
        Transition::Synced(_) | Transition::Committed { .. } if !is_evidence => return None,
        Transition::Synced(version) => format!("has synced its log up to entry {}", entry(version)),
        Transition::Committed { version, chain } => {
            format!("commits entry {} (chain {chain:08x})", entry(version))
        }
        Transition::Acknowledged { version, members } => {
            let members = nodes(members.iter().copied());
            format!("acknowledges entry {}, committed by {members}", entry(version))
        }
        Transition::ShardRecord(published) => {
            let writer = match published.writer {
                Some(node) => format!("the writer is n{node}"),
                None => "no writer".to_owned(),
            };
            format!("record of shard {shard}: epoch {}, {writer}", published.epoch)
        }
        Transition::Started => "starts".to_owned(),
        Transition::Truncated { after } => {
            format!("removes all entries above offset {after} from its log")
        }
        Transition::DataLost { after } => {
            format!("may have lost synced entries above offset {after}")
        }
        Transition::Promoted { epoch } => {
            format!("BECOMES THE WRITER of shard {shard} in epoch {epoch}")
        }
        Transition::Demoted { epoch } => format!("is no longer the writer of epoch {epoch}"),
        Transition::Released { epoch } => format!("releases the writer role of epoch {epoch}"),
        Transition::Promised { epoch } => {
            format!("promises epoch {epoch}: it refuses messages of older epochs")
        }
        Transition::Elected { epoch, writer } => {
            format!("elects n{writer} as the writer of epoch {epoch}")
        }
        Transition::RolledBack { epoch, after } => {
            format!("rolls back all entries above offset {after}, and continues in epoch {epoch}")
        }
        Transition::CommittedTruncated { after } => {
            format!("REMOVES COMMITTED ENTRIES above offset {after}")
        }
        Transition::RefusedStale { epoch, from } => {
            format!("refuses a message from n{from}, which is still in epoch {epoch}")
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
            format!("final log: {}; committed up to {committed}", runs.join(", "))
        }
        NodeEventKind::FinalState { live: false, .. } => "is down at the end".to_owned(),
        NodeEventKind::FinalState { epoch, committed, digest, .. } => {
            format!("final state: applied up to {epoch}.{committed} (digest {digest:08x})")
        }
        NodeEventKind::Other { kind, fields } if kind == "fault" => fault(fields),
        NodeEventKind::Other { kind, fields } if kind == "directed_step" => {
            let what = text(fields, "what").unwrap_or("?").replace(['"', '='], "");
            format!("#### STEP {}: {}", number(fields, "step"), what.replace("  ", " "))
        }
        NodeEventKind::Other { kind, fields } if kind == "disk_loss" => {
            let what = text(fields, "what").unwrap_or("loses data");
            match text(fields, "service") {
                Some(service) => format!("the disk of {service} {what}"),
                None => format!("its disk {what}"),
            }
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

fn text<'f>(fields: &'f Map<String, Value>, name: &str) -> Option<&'f str> {
    fields.get(name)?.as_str()
}

fn nodes(ids: impl Iterator<Item = u64>) -> String {
    let ids: Vec<String> = ids.map(|id| format!("n{id}")).collect();
    ids.join(", ")
}

fn fault(fields: &Map<String, Value>) -> String {
    let target = fields.get("target").map(host_name).unwrap_or_default();
    let phase = match text(fields, "phase").unwrap_or_default() {
        "begin" => String::new(),
        "hit" => format!(" HITS {target}"),
        "refusal" => format!(" LEAVES {target} DOWN"),
        "stays" => " NEVER ENDS".to_owned(),
        "missed" => " WAS NOT POSSIBLE".to_owned(),
        _ => " IS OVER".to_owned(),
    };

    let what = text(fields, "what").unwrap_or("?");
    format!("#### FAULT {}{phase}: {what}", number(fields, "fault"))
}
