//! A cycle of dependencies in words.

use super::{
    analysis::Analysis,
    anomaly::{Cycle, Order},
    cycles::{Link, classify},
    graph::Kind,
    order::Refutation,
    transaction::{Datatype, Step, TransactionId},
    visibility::{Sighting, Violation},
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
            let reader = Facts { analysis, link }.shown(&ids).map(|(reader, _)| reader);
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
        let (kind, why) = Facts { analysis: self.analysis, link }.explain_link(self);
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
        // The text starts with the earliest transaction of the cycle.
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
    fn write_cases<'r>(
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
            let key = self.analysis.key_name(*key);
            let [one, other] = writers.map(|id| self.name(id));
            let conclusion = format!("{other} wrote {key} before {one}");

            if let Refutation::Cycle(links) = &proofs[0] {
                lines.push(format!("{indent}{conclusion}, since otherwise {}", self.arrows(links)));
            } else {
                lines.push(format!("{indent}suppose that {one} wrote {key} before {other}:"));
                let links = self.write_cases(&proofs[0], &format!("{indent}  "), lines);
                lines.push(format!("{indent}  then {}", self.arrows(links)));
                lines.push(format!("{indent}so {conclusion}"));
            }

            // The longer proof continues at the same depth, which keeps the nesting shallow.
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
    let cycle = members.write_cases(refutation, "", &mut premises);

    let meaning = match refutation {
        Refutation::Cycle(links) => meaning(classify(links).1),
        Refutation::Cases { .. } => "every other order of the writes gives a cycle, too",
    };
    members.evidence(meaning, cycle, premises)
}

/// The evidence that a transaction has missed a write that it had to see.
pub(super) fn of_visibility(analysis: &Analysis<'_>, violation: Violation) -> Evidence {
    let Violation { cycle, sightings } = violation;
    let paths = sightings.iter().flat_map(|sighting| &sighting.path);
    let members = Members::new(analysis, &Vec::from_iter(paths.chain(&cycle).copied()), &[]);

    let premise = |Sighting { link, path }: &Sighting| {
        let first = members.name(link.from);
        let second = members.name(link.to);
        let key = analysis.key_name(link.edge.key);
        let reader = members.name(path[path.len() - 1].to);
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
struct Facts<'a, 'h> {
    analysis: &'a Analysis<'h>,
    link: Link,
}

impl<'h> Facts<'_, 'h> {
    /// The steps of a transaction on the key of the dependency.
    fn steps(&self, id: TransactionId) -> impl DoubleEndedIterator<Item = &Step<'h>> {
        self.analysis.steps[id as usize].iter().filter(|step| step.key == self.link.edge.key)
    }

    fn reads(&self, id: TransactionId) -> impl Iterator<Item = &Step<'h>> {
        self.steps(id).filter(|step| !step.is_write)
    }

    fn is_by(&self, id: TransactionId, value: &Value) -> bool {
        self.analysis.write(self.link.edge.key, value).is_some_and(|write| write.by == id)
    }

    /// The first write of a transaction that is not among these; of a register, its last one.
    fn write_after(&self, id: TransactionId, seen: &[Value]) -> String {
        let mut writes = self.steps(id).filter(|step| step.is_write).map(|step| step.value);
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
            let earlier = self.reads(id).find_map(|read| shows(read.seen(Datatype::List)))?;
            Some((id, earlier))
        })
    }

    /// For a dependency between writes of a register: the value of the first that the second has
    /// read, and its next write.
    fn overwritten(&self) -> Option<(&'h Value, &'h Value)> {
        let mut steps = self.steps(self.link.to);
        let read = steps.find(|step| !step.is_write && self.is_by(self.link.from, step.value))?;
        Some((read.value, steps.find(|step| step.is_write)?.value))
    }

    /// The kind of the dependency, and its reason.
    fn explain_link(&self, members: &Members<'_, '_>) -> (&'static str, String) {
        let Link { from, to, edge } = self.link;
        let first = members.name(from);
        let second = members.name(to);

        match edge.kind {
            Kind::WriteWrite => ("ww", self.write_write(&first, &second, members)),
            Kind::WriteRead => ("wr", self.write_read(&first, &second)),
            Kind::ReadWrite => ("rw", self.read_write(&first, &second)),
            _ if edge.order == Order::Session => {
                let session = self.analysis.operation(from).session();
                ("session", format!("{session} ran {first}, and then {second}"))
            }
            _ => ("realtime", format!("{first} ended before {second} began")),
        }
    }

    /// Explains the order of two writes, if possible by a read that shows it.
    fn write_write(&self, first: &str, second: &str, members: &Members<'_, '_>) -> String {
        let Link { from, to, edge } = self.link;
        let key = self.analysis.key_name(edge.key);

        if let Some((reader, earlier)) = self.shown(&members.ids) {
            let before = earlier[earlier.len() - 1].brief();
            let after = self.write_after(to, earlier);
            return format!(
                "{first} appended {before} to {key}, and {second} appended {after} after that, as \
                 the read of {} shows",
                members.name(reader)
            );
        }

        if let Some((before, after)) = self.overwritten() {
            return format!(
                "{first} wrote {} to {key}, and {second} read that and then wrote {}",
                before.brief(),
                after.brief()
            );
        }

        let wrote = self.verb();
        let before = self.write_after(from, &[]);
        let after = self.write_after(to, &[]);
        let order = order_suffix(edge.order);
        format!("{first} {wrote} {before} to {key}, and {second} {wrote} {after} after that{order}")
    }

    fn write_read(&self, first: &str, second: &str) -> String {
        let Link { from, to, edge } = self.link;
        let datatype = self.analysis.datatype;
        let value_in =
            |read: &Step<'h>| read.seen(datatype).iter().rfind(|value| self.is_by(from, value));
        let read = self.reads(to).find(|read| value_in(read).is_some());

        let value = read.and_then(value_in).map(Value::brief).unwrap_or_default();
        let key = self.analysis.key_name(edge.key);
        format!("{first} {} {value} to {key}, and {second} read {}", self.verb(), result_of(read))
    }

    fn read_write(&self, first: &str, second: &str) -> String {
        let Link { from, to, edge } = self.link;
        let datatype = self.analysis.datatype;

        // Of several reads, the one that has seen the least of the writer shows the missed write.
        let read = self.reads(from).min_by_key(|read| {
            read.seen(datatype).iter().filter(|value| self.is_by(to, value)).count()
        });
        let after = self.write_after(to, read.map_or(&[], |read| read.seen(datatype)));

        let result = result_of(read);
        let key = self.analysis.key_name(edge.key);
        let wrote = self.verb();
        let order = order_suffix(edge.order);
        format!("{first} read {result} from {key}, and {second} {wrote} {after} after that{order}")
    }

    fn verb(&self) -> &'static str {
        match self.analysis.datatype {
            Datatype::List => "appended",
            Datatype::Register => "wrote",
        }
    }
}

fn result_of(read: Option<&Step<'_>>) -> String {
    match read {
        Some(read) if !read.value.is_null() => read.value.brief(),
        _ => "nothing".to_owned(),
    }
}

fn order_suffix(order: Order) -> &'static str {
    match order {
        Order::None => "",
        Order::Session => ", in session order",
        Order::Realtime => ", in real-time order",
    }
}
