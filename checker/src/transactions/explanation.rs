//! A cycle of dependencies in words.

use super::{
    analysis::Analysis,
    anomaly::{Cycle, Order},
    cycles::Link,
    graph::Kind,
    transaction::{Datatype, Step, TransactionId},
};
use crate::{
    value::Value,
    verdict::{Dependency, Evidence},
};

/// The evidence of a cycle: its transactions, and the reads that show the order of their appends.
pub(super) fn evidence(analysis: &Analysis<'_>, cycle: Cycle, mut links: Vec<Link>) -> Evidence {
    let first = (0..links.len()).min_by_key(|&place| links[place].from);
    links.rotate_left(first.unwrap_or(0));
    let mut members: Vec<TransactionId> = links.iter().map(|link| link.from).collect();
    let words: Vec<Words<'_, '_>> = links.iter().map(|&link| Words { analysis, link }).collect();
    for words in &words {
        let reader = words.reader(&members);
        members.extend(reader);
    }
    members.sort_unstable();
    members.dedup();
    let place = |id: TransactionId| members.partition_point(|member| *member < id);
    let name = |id: TransactionId| format!("T{}", place(id) + 1);
    let meaning = match cycle {
        Cycle::G0 => "a cycle of writes",
        Cycle::G1c => "a cycle of writes and reads",
        Cycle::GSingle => "a cycle in which one read misses a write",
        Cycle::GNonadjacent => "a cycle in which several reads miss writes, never two in a row",
        Cycle::G2 => "a cycle in which two reads in a row miss writes",
    };
    let later: Vec<String> = links.iter().map(|link| name(link.to)).collect();
    let why = format!(
        "{} must come before {} ({meaning})",
        name(links[0].from),
        later.join(", which must come before ")
    );
    let mut evidence =
        analysis.history.evidence(why, members.iter().map(|id| analysis.operation(*id)));
    let dependency = |words: &Words<'_, '_>| {
        let (kind, why) = words.explain_link(&name, words.reader(&members));
        Dependency {
            from: place(words.link.from),
            to: place(words.link.to),
            kind: kind.to_owned(),
            why,
        }
    };
    evidence.cycle = words.iter().map(dependency).collect();
    evidence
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

    /// For a dependency between appends: the list up to the first element of the first transaction.
    fn earlier(&self) -> Option<&'h [Value]> {
        let is_shown = self.link.edge.kind == Kind::WriteWrite && !self.link.edge.is_assumed;
        let (_, list) = self.analysis.longest.get(&self.link.edge.key).filter(|_| is_shown)?;
        Some(&list[..=list.iter().position(|value| self.is_by(self.link.from, value))?])
    }

    /// A transaction whose read shows the order of two appends; one of these if possible.
    fn reader(&self, preferred: &[TransactionId]) -> Option<TransactionId> {
        let earlier = self.earlier()?;
        let shows = |id: &TransactionId| {
            self.steps(*id, false).any(|it| it.seen(Datatype::List).starts_with(earlier))
        };
        preferred.iter().copied().find(shows).or(Some(self.analysis.longest[&self.link.edge.key].0))
    }

    /// The kind of the dependency, and its reason.
    fn explain_link(
        &self,
        name: &dyn Fn(TransactionId) -> String,
        reader: Option<TransactionId>,
    ) -> (&'static str, String) {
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
        match (edge.kind, self.earlier().zip(reader)) {
            (Kind::WriteWrite, Some((earlier, reader))) => {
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
            (Kind::WriteWrite, _) if datatype == Datatype::List => {
                let why = format!(
                    "{first} missed a write of {second}, so the other order is a G-single, too"
                );
                ("ww", format!("both appended to {}; {why}", key()))
            }
            (Kind::WriteWrite, _) => {
                let (before, after) = (self.write_after(from, &[]), self.write_after(to, &[]));
                (
                    "ww",
                    format!(
                        "{first} wrote {before} to {}, and {second} wrote {after} after that{by_order}",
                        key()
                    ),
                )
            }
            (Kind::WriteRead, _) => {
                let read = self
                    .steps(to, false)
                    .find(|it| it.seen(datatype).last().is_some_and(|it| self.is_by(from, it)));
                let value = read
                    .and_then(|it| it.seen(datatype).last())
                    .map(Value::brief)
                    .unwrap_or_default();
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
