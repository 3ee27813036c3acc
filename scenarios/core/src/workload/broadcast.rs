//! The workloads `broadcast` and `g-set`: a client gives a new number to one node, and in the end
//! every node has it. Both differ only in their messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use rand::Rng as _;
use rand::rngs::StdRng;

use super::Generator;
use crate::cluster::Invocation;
use crate::cluster::record::RunRecorder;
use crate::spec::scenario::Function;

/// Has the function that adds a number.
pub(super) struct Spread(pub(super) Arc<RunRecorder>, pub(super) Function);

impl Generator for Spread {
    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        if rng.random_bool(0.5) {
            Invocation::new(self.1, None, self.0.next_value() - 1)
        } else {
            Invocation::new(Function::Read, None, ())
        }
    }
}

/// The neighbours that `broadcast` proposes to each node, in the shape of that name: `line`,
/// `total`, `tree` to `tree4`, or else a grid.
#[must_use]
pub fn topology<'n>(shape: &str, nodes: &'n [String]) -> BTreeMap<&'n str, Vec<&'n str>> {
    let side = (nodes.len() as f64).sqrt().ceil() as usize;
    let are_linked = |low: usize, high: usize| match shape.strip_prefix("tree") {
        Some(children) => (high - 1) / children.parse().unwrap_or(2) == low,
        None if shape == "total" => true,
        None if shape == "line" => high == low + 1,
        None => high == low + side || (high == low + 1 && !high.is_multiple_of(side)),
    };
    let neighbours = |one: usize| {
        let others =
            (0..nodes.len()).filter(|it| *it != one && are_linked(one.min(*it), one.max(*it)));
        others.map(|it| &*nodes[it]).collect()
    };
    nodes.iter().enumerate().map(|(index, node)| (&**node, neighbours(index))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shapes_are_those_of_maelstrom() {
        let nodes = ["a", "b", "c", "d", "e"].map(str::to_owned);
        let text = |shape| Vec::from_iter(topology(shape, &nodes).values().map(|it| it.concat()));
        assert_eq!(text("grid"), ["bd", "ace", "b", "ae", "bd"]);
        assert_eq!(text("line"), ["b", "ac", "bd", "ce", "d"]);
        assert_eq!(text("tree"), ["bc", "ade", "a", "b", "b"]);
        assert_eq!(text("tree3"), ["bcd", "ae", "a", "a", "b"]);
        assert_eq!(text("total")[2], "abde");
    }
}
