//! The offsets that consumers commit, and that nodes list.
//!
//! A node may list a committed offset or the one after it. It may keep the highest commit or the
//! last, and may learn of commits at other nodes late.

use super::offsets;
use crate::{
    error::Invalid,
    history::{History, Operation},
    maelstrom::{node, time},
    map::Map,
    value::Value,
    verdict::Verdict,
};

/// The part of a `commit_offsets` that concerns one key.
struct Commit<'h> {
    offset: i64,
    operation: &'h Operation,
}

/// Reason why a node must not have listed an offset.
struct Objection<'h> {
    /// The end of a sentence.
    but: String,
    witness: Option<&'h Operation>,
}

/// Checks that the commits explain each offset that a node has listed.
pub(in crate::maelstrom) fn committed_offsets(history: &History) -> Result<Verdict, Invalid> {
    let called = |f| history.operations().iter().filter(move |operation| operation.f() == f);

    let mut commits: Map<&Value, Vec<Commit<'_>>> = Map::default();
    for operation in called("commit_offsets").filter(|operation| !operation.is_failed()) {
        let committed =
            offsets(operation.input()).ok_or_else(|| operation.invalid_input("offsets by key"))?;
        for (key, offset) in committed {
            commits.entry(key).or_default().push(Commit { offset, operation });
        }
    }

    for list in called("list_committed_offsets").filter(|list| list.is_ok()) {
        let listed = offsets(&list.output).ok_or_else(|| list.invalid_output("offsets by key"))?;
        for key in list.input().as_list().ok_or_else(|| list.invalid_input("a list of keys"))? {
            let offset = listed.iter().find(|(of, _)| *of == key).map(|(_, offset)| *offset);
            let of_key = commits.get(key).map_or(&[][..], Vec::as_slice);
            let Some(Objection { but, witness }) = objection(list, offset, of_key) else {
                continue;
            };

            let offset = offset.map_or("no offset".to_owned(), |offset| format!("offset {offset}"));
            let why = format!(
                "{} listed {offset} for key {key} at {}, but {but}",
                node(list),
                time(list)
            );
            return Ok(Verdict::Violated(history.evidence(why, witness.into_iter().chain([list]))));
        }
    }
    Ok(Verdict::Holds)
}

/// Compares the offset that `list` has returned for a key with the commits of that key.
fn objection<'h>(
    list: &Operation,
    offset: Option<i64>,
    commits: &[Commit<'h>],
) -> Option<Objection<'h>> {
    let begun = || commits.iter().filter(|commit| !list.precedes(commit.operation));
    match (offset, begun().max_by_key(|commit| commit.offset)) {
        (Some(1..), None) => {
            let but = "no client had committed one".to_owned();
            return Some(Objection { but, witness: None });
        }
        (Some(offset), Some(highest)) if offset > highest.offset.saturating_add(1) => {
            let but = format!("no client had committed more than {}", highest.offset);
            return Some(Objection { but, witness: Some(highest.operation) });
        }
        _ => {}
    }

    // The node knows the last commit that it has acknowledged itself. Any other commit may have
    // replaced that one, unless the node had acknowledged it earlier.
    let is_before = |commit: &Commit<'_>, later: &Operation| {
        let earlier = commit.operation;
        earlier.is_ok() && earlier.node() == later.node() && earlier.precedes(later)
    };
    let own = begun().rfind(|commit| is_before(commit, list))?;
    let least = begun()
        .filter(|commit| !is_before(commit, own.operation))
        .map(|commit| commit.offset)
        .min()
        .unwrap_or(own.offset);
    if offset.unwrap_or(0) >= least {
        return None;
    }

    let but = format!("it had acknowledged a commit of {} at {}", own.offset, time(own.operation));
    Some(Objection { but, witness: Some(own.operation) })
}
