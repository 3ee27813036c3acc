//! A cycle of dependencies in words.

use super::{
    analysis::Analysis,
    anomaly::{Cycle, Order},
    cycles::{Link, classify},
    graph::Kind,
    order::Refutation,
    transaction::{Datatype, Step, TransactionId},
    visibility::Violation,
};
use crate::{
    value::Value,
    verdict::{Dependency, Evidence},
};

/// The transactions of some evidence, in the order of their invocations. They are called T1, T2 and
/// so on.
struct Members<'a, 'h> {
    analysis: &'a Analysis<'h>,
    ids: Vec<TransactionId>,
}

impl<'a, 'h> Members<'a, 'h> {
    /// The transactions of these links and `others`, and the readers that show the order of
    /// appends.
    fn new(analysis: &'a Analysis<'h>, links: &[Link], others: &[TransactionId]) -> Self {
        let mut ids: Vec<TransactionId> =
            links.iter().flat_map(|link| [link.from, link.to]).collect();
        ids.extend(others);
        for &link in links {
            let reader = Words { analysis, link }.shown(&ids).map(|(reader, _)| reader);
            ids.extend(reader);
        }
        ids.sort_unstable();
        ids.dedup();
        Self { analysis, ids }
    }

    fn place(&self, id: TransactionId) -> usize {
        self.ids.partition_point(|member| *member < id)
    }

    fn name(&self, id: TransactionId) -> String {
        format!("T{}", self.place(id) + 1)
    }

    fn dependency(&self, link: Link) -> Dependency {
        let (kind, why) = Words { analysis: self.analysis, link }.explain_link(self);
        Dependency {
            from: self.place(link.from),
            to: self.place(link.to),
            kind: kind.to_owned(),
            why,
        }
    }

    /// A path in short form: `T1 -wr(x)-> T2 -session-> T3`.
    fn arrows(&self, path: &[Link]) -> String {
        let mut text = self.name(path[0].from);
        for &link in path {
            let mut label = self.dependency(link).kind;
            if link.edge.kind != Kind::Client {
                label += &format!("({})", self.analysis.short_key_name(link.edge.key));
            }
            text += &format!(" -{label}-> {}", self.name(link.to));
        }
        text
    }

    fn evidence(&self, meaning: &str, cycle: &[Link], premises: Vec<String>) -> Evidence {
        let mut links = cycle.to_vec();
        let first = (0..links.len()).min_by_key(|&place| links[place].from);
        links.rotate_left(first.unwrap_or(0));

        let later: Vec<String> = links.iter().map(|link| self.name(link.to)).collect();
        let why = format!(
            "{} must come before {} ({meaning})",
            self.name(links[0].from),
            later.join(", which must come before ")
        );
        let operations = self.ids.iter().map(|id| self.analysis.operation(*id));
        Evidence {
            cycle: links.into_iter().map(|link| self.dependency(link)).collect(),
            premises,
            ..self.analysis.history.evidence(why, operations)
        }
    }

    /// Writes a line for each order of writes that a proof rules out, and returns its last cycle.
    fn go_through<'r>(
        &self,
        mut proof: &'r Refutation,
        indent: &str,
        lines: &mut Vec<String>,
    ) -> &'r [Link] {
        loop {
            let (key, writers, proofs) = match proof {
                Refutation::Cycle(links) => return links,
                Refutation::Cases { key, writers, proofs } => (key, writers, proofs),
            };
            let (key, [one, other]) =
                (self.analysis.key_name(*key), writers.map(|id| self.name(id)));
            let conclusion = format!("{other} wrote {key} before {one}");

            if let Refutation::Cycle(links) = &proofs[0] {
                lines.push(format!("{indent}{conclusion}, since otherwise {}", self.arrows(links)));
            } else {
                lines.push(format!("{indent}suppose that {one} wrote {key} before {other}:"));
                let links = self.go_through(&proofs[0], &format!("{indent}  "), lines);
                lines.push(format!("{indent}  then {}", self.arrows(links)));
                lines.push(format!("{indent}so {conclusion}"));
            }
            proof = &proofs[1];
        }
    }
}

/// The evidence of a cycle of known dependencies.
pub(super) fn evidence(analysis: &Analysis<'_>, cycle: Cycle, links: &[Link]) -> Evidence {
    Members::new(analysis, links, &[]).evidence(meaning(cycle), links, Vec::new())
}

/// The evidence that each order of the writes gives a cycle. All but one are in its premises.
pub(super) fn of_refutation(
    analysis: &Analysis<'_>,
    refutation: &Refutation,
    ids: &[TransactionId],
) -> Evidence {
    let members = Members::new(analysis, &refutation.cycles().concat(), ids);
    let mut premises = Vec::new();
    let cycle = members.go_through(refutation, "", &mut premises);
    let meaning = match refutation {
        Refutation::Cycle(links) => meaning(classify(links).1),
        Refutation::Cases { .. } => "every other order of the writes gives a cycle, too",
    };
    members.evidence(meaning, cycle, premises)
}

/// The evidence that a transaction has missed a write that it had to see.
pub(super) fn of_visibility(analysis: &Analysis<'_>, violation: Violation) -> Evidence {
    let Violation { cycle, sightings } = violation;
    let paths = sightings.iter().flat_map(|(_, path)| path);
    let members = Members::new(analysis, &Vec::from_iter(paths.chain(&cycle).copied()), &[]);

    let premise = |(link, path): &(Link, Vec<Link>)| {
        let first = members.name(link.from);
        let second = members.name(link.to);
        let (key, reader) =
            (analysis.key_name(link.edge.key), members.name(path[path.len() - 1].to));
        format!(
            "{first} wrote {key} before {second}, since {reader} read it from {second}, and \
             sees {first}: {}",
            members.arrows(path)
        )
    };
    let meaning = "a transaction misses a write of one that it has seen";
    members.evidence(meaning, &cycle, sightings.iter().map(premise).collect())
}

fn meaning(cycle: Cycle) -> &'static str {
    match cycle {
        Cycle::G0 => "a cycle of writes",
        Cycle::G1c => "a cycle of writes and reads",
        Cycle::GSingle => "a cycle in which one read misses a write",
        Cycle::GNonadjacent => "a cycle in which several reads miss writes, never two in a row",
        Cycle::G2 => "a cycle in which two reads in a row miss writes",
    }
}

/// The facts behind one dependency.
struct Words<'a, 'h> {
    analysis: &'a Analysis<'h>,
    link: Link,
}

impl<'h> Words<'_, 'h> {
    fn steps(
        &self,
        id: TransactionId,
        is_write: bool,
    ) -> impl DoubleEndedIterator<Item = &Step<'h>> {
        let steps = self.analysis.steps[id as usize].iter();
        steps.filter(move |step| step.key == self.link.edge.key && step.is_write == is_write)
    }

    fn is_by(&self, id: TransactionId, value: &Value) -> bool {
        self.analysis.write(self.link.edge.key, value).is_some_and(|write| write.by == id)
    }

    /// The first write of a transaction that is not among these; of a register, its last one.
    fn write_after(&self, id: TransactionId, seen: &[Value]) -> String {
        let mut writes = self.steps(id, true).map(|step| step.value);
        let write = match self.analysis.datatype {
            Datatype::List => writes.nth(seen.iter().filter(|value| self.is_by(id, value)).count()),
            Datatype::Register => writes.next_back(),
        };
        write.map_or("more".to_owned(), Value::brief)
    }

    /// For a dependency between appends: a transaction whose read shows their order, if possible
    /// one of `preferred`, and its list up to the first element of the earlier writer.
    fn shown(&self, preferred: &[TransactionId]) -> Option<(TransactionId, &'h [Value])> {
        let Link { from, to, edge } = self.link;
        if self.analysis.datatype != Datatype::List
            || edge.kind != Kind::WriteWrite
            || edge.is_assumed
        {
            return None;
        }

        // If all reads agree, an append that a read lacks comes after its elements.
        let do_reads_agree = self.analysis.longest.contains_key(&edge.key);
        let shows = |list: &'h [Value]| {
            let place = list.iter().position(|value| self.is_by(from, value))?;
            let (earlier, later) = list.split_at(place + 1);
            (do_reads_agree || later.iter().any(|value| self.is_by(to, value))).then_some(earlier)
        };
        let longest = self.analysis.longest.get(&edge.key).map(|(reader, _)| *reader);
        let mut readers =
            preferred.iter().copied().chain(longest).chain(0..self.analysis.steps.len() as u32);
        readers.find_map(|id| {
            let mut lists = self.steps(id, false).map(|read| read.seen(Datatype::List));
            Some((id, lists.find_map(shows)?))
        })
    }

    /// For a dependency between writes of a register: the value of the first that the second has
    /// read, and its next write.
    fn overwritten(&self) -> Option<(&'h Value, &'h Value)> {
        let steps = self.analysis.steps[self.link.to as usize].iter();
        let mut steps = steps.filter(|step| step.key == self.link.edge.key);
        let read = steps.find(|step| !step.is_write && self.is_by(self.link.from, step.value))?;
        Some((read.value, steps.find(|step| step.is_write)?.value))
    }

    /// The kind of the dependency, and its reason.
    fn explain_link(&self, members: &Members<'_, '_>) -> (&'static str, String) {
        let name = |id| members.name(id);
        let (Link { from, to, edge }, datatype) = (self.link, self.analysis.datatype);
        let (first, second, key) = (name(from), name(to), || self.analysis.key_name(edge.key));
        let wrote = if datatype == Datatype::List { "appended" } else { "wrote" };
        let text = |read: Option<&Step<'_>>| {
            read.filter(|it| !it.value.is_null())
                .map_or("nothing".to_owned(), |it| it.value.brief())
        };
        let by_order = match edge.order {
            Order::None => "",
            Order::Session => ", in session order",
            Order::Realtime => ", in real-time order",
        };
        match (edge.kind, self.shown(&members.ids)) {
            (Kind::WriteWrite, Some((reader, earlier))) => {
                let (before, after) =
                    (earlier[earlier.len() - 1].brief(), self.write_after(to, earlier));
                let shown = format!("as the read of {} shows", name(reader));
                (
                    "ww",
                    format!(
                        "{first} appended {before} to {}, and {second} appended {after} after that, {shown}",
                        key()
                    ),
                )
            }
            (Kind::WriteWrite, _) if let Some((before, after)) = self.overwritten() => {
                let (before, after, key) = (before.brief(), after.brief(), key());
                (
                    "ww",
                    format!(
                        "{first} wrote {before} to {key}, and {second} read that and then wrote {after}"
                    ),
                )
            }
            (Kind::WriteWrite, _) => {
                let (before, after) = (self.write_after(from, &[]), self.write_after(to, &[]));
                (
                    "ww",
                    format!(
                        "{first} {wrote} {before} to {}, and {second} {wrote} {after} after that{by_order}",
                        key()
                    ),
                )
            }
            (Kind::WriteRead, _) => {
                let value_in =
                    |read: &Step<'h>| read.seen(datatype).iter().rfind(|it| self.is_by(from, it));
                let read = self.steps(to, false).find(|read| value_in(read).is_some());
                let value = read.and_then(value_in).map(Value::brief).unwrap_or_default();
                (
                    "wr",
                    format!(
                        "{first} {wrote} {value} to {}, and {second} read {}",
                        key(),
                        text(read)
                    ),
                )
            }
            (Kind::ReadWrite, _) => {
                let missed = |step: &&Step<'_>| {
                    step.seen(datatype).iter().filter(|it| self.is_by(to, it)).count()
                };
                let read = self.steps(from, false).min_by_key(missed);
                let after = self.write_after(to, read.map_or(&[], |it| it.seen(datatype)));
                (
                    "rw",
                    format!(
                        "{first} read {} in {}, and {second} {wrote} {after} after that{by_order}",
                        text(read),
                        key()
                    ),
                )
            }
            _ if edge.order == Order::Session => (
                "session",
                format!(
                    "{} ran {first}, and then {second}",
                    self.analysis.operation(from).session()
                ),
            ),
            _ => ("realtime", format!("{first} ended before {second} began")),
        }
    }
}
