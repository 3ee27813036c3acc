//! Read atomicity and causal consistency (Biswas and Enea, *On the complexity of checking
//! transactional consistency*, OOPSLA 2019), checked as in AWDIT (Møldrup and Pavlogiannis, PLDI
//! 2025).
//!
//! A transaction *sees* the earlier ones of its session, and those whose writes it reads. Under
//! causal consistency it also sees all that these have seen. If it sees a writer of a key, and
//! reads that key from another writer, the one that it sees must have committed first. A level
//! holds if these dependencies have no cycle: any order of them is then a valid order of commits.

use std::collections::VecDeque;

use super::{
    analysis::Analysis,
    anomaly::Order,
    cycles::Link,
    flow::{Flow, Read},
    graph::{Edge, Kind},
    transaction::TransactionId,
    undecided::UnknownReason,
};
use crate::{
    history::Session,
    limits::Limits,
    map::{Map, Set},
};

/// Which transactions one sees.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    /// In each read, those whose writes its earlier steps have read: monotonic atomic view (Bailis
    /// et al., *Highly available transactions*, VLDB 2014).
    Earlier,
    /// The earlier ones of its session, and those whose writes it reads: read atomicity.
    Direct,
    /// Also all that these have seen: causal consistency.
    Causal,
}

/// A cycle in the order of commits.
pub(super) struct Violation {
    pub(super) cycle: Vec<Link>,
    /// One for each order of two writes in the cycle that was inferred.
    pub(super) sightings: Vec<Sighting>,
}

/// The reason for an inferred order of two writes.
pub(super) struct Sighting {
    pub(super) link: Link,
    /// The path on which a reader of the second write saw the first.
    pub(super) path: Vec<Link>,
}

/// A dependency between two commits.
#[derive(Clone, Copy)]
struct Constraint {
    link: Link,
    /// The reader from which it was inferred, unless the history shows it directly.
    reader: Option<TransactionId>,
}

impl Constraint {
    fn known(link: Link) -> Self {
        Self { link, reader: None }
    }
}

struct Visibility<'a, 'h> {
    analysis: &'a Analysis<'h>,
    flow: &'a Flow,
    /// Whether a transaction sees the earlier ones of its session.
    has_sessions: bool,
    /// For each transaction: the links from those that it sees directly.
    sees: Vec<Vec<Link>>,
    /// For each transaction: the links from those that must commit before it.
    follows: Vec<Vec<Constraint>>,
}

/// Checks a history in which no read is wrong by itself.
///
/// # Errors
/// A session has concurrent transactions, or the causal pasts exceed the memory limit.
pub(super) fn check(
    analysis: &Analysis<'_>,
    flow: &Flow,
    scope: Scope,
    client_order: Order,
    limits: &Limits,
) -> Result<Option<Violation>, UnknownReason> {
    let count = analysis.steps.len();
    let mut visibility = Visibility {
        analysis,
        flow,
        has_sessions: client_order == Order::Session,
        sees: vec![Vec::new(); count],
        follows: vec![Vec::new(); count],
    };
    if visibility.has_sessions {
        visibility.add_sessions()?;
    }
    visibility.add_data();

    let order = match visibility.sort() {
        Ok(order) => order,
        Err(cycle) => return Ok(Some(visibility.explain(&cycle))),
    };
    let seen_writers = match scope {
        Scope::Earlier => visibility.seen_earlier(),
        Scope::Direct => visibility.seen_directly(),
        Scope::Causal => visibility.seen_in_the_past(&order, limits)?,
    };

    for (writer, read) in seen_writers {
        let Read { key, reader, version } = read;
        let Some(version) = version else {
            // Nothing comes before the initial state.
            let mut cycle = visibility.path(writer, reader);
            cycle.push(Link { from: reader, to: writer, edge: Edge::data(Kind::ReadWrite, key) });
            return Ok(Some(Violation { cycle, sightings: Vec::new() }));
        };

        let edge = Edge { is_assumed: true, ..Edge::data(Kind::WriteWrite, key) };
        let link = Link { from: writer, to: version, edge };
        visibility.follows[version as usize].push(Constraint { link, reader: Some(reader) });
    }

    Ok(visibility.sort().err().map(|cycle| visibility.explain(&cycle)))
}

impl Visibility<'_, '_> {
    fn see(&mut self, link: Link) {
        self.sees[link.to as usize].push(link);
        self.follows[link.to as usize].push(Constraint::known(link));
    }

    /// Lets each transaction see the last `ok` one of its session.
    fn add_sessions(&mut self) -> Result<(), UnknownReason> {
        let edge = Edge::client(Order::Session);
        let mut last_ok: Map<Session, TransactionId> = Map::default();
        for &id in &self.flow.transactions {
            let operation = self.analysis.operation(id);
            if let Some(&last) = last_ok.get(&operation.session()) {
                if !self.analysis.operation(last).precedes(operation) {
                    return Err(UnknownReason::ConcurrentSession {
                        session: operation.session(),
                        line: operation.invocation.line,
                    });
                }
                self.see(Link { from: last, to: id, edge });
            }

            // One with an unknown outcome may commit after its session has moved on.
            if operation.is_ok() {
                last_ok.insert(operation.session(), id);
            }
        }
        Ok(())
    }

    /// Adds the writers of all that each transaction has read, and the order of each list.
    fn add_data(&mut self) {
        let analysis = self.analysis;
        for &id in &self.flow.transactions {
            // One link for each writer, and none from the reader itself.
            let mut writers = Set::from_iter([id]);
            for read in analysis.steps[id as usize].iter().filter(|step| !step.is_write) {
                let writes = read
                    .seen(analysis.datatype)
                    .iter()
                    .filter_map(|value| analysis.write(read.key, value));
                for write in writes.filter(|write| writers.insert(write.by)) {
                    self.see(Link {
                        from: write.by,
                        to: id,
                        edge: Edge::data(Kind::WriteRead, read.key),
                    });
                }
            }
        }

        // The appends that no read shows come after the last one that is shown.
        for of_key in self.flow.keys() {
            let Some(&(key, last)) = of_key.shown.last() else { continue };
            let shown: Set<TransactionId> = of_key.shown.iter().map(|(_, id)| *id).collect();
            let unread = of_key.writes.iter().filter(|(_, id)| !shown.contains(id));
            let pairs = of_key.shown.windows(2).map(|pair| (pair[0].1, pair[1].1));
            for (from, to) in pairs.chain(unread.map(|(_, id)| (last, *id))) {
                let edge = Edge::data(Kind::WriteWrite, key);
                self.follows[to as usize].push(Constraint::known(Link { from, to, edge }));
            }
        }
    }

    /// For each read, the other writers of its key from which the reader has read before.
    fn seen_earlier(&self) -> Vec<(TransactionId, Read)> {
        let analysis = self.analysis;
        let mut seen = Vec::new();
        for &reader in &self.flow.transactions {
            let mut earlier = Set::default();
            for step in analysis.steps[reader as usize].iter().filter(|step| !step.is_write) {
                let key = step.key;
                let values = step.seen(analysis.datatype).iter();
                let writers: Vec<TransactionId> =
                    values.filter_map(|value| Some(analysis.write(key, value)?.by)).collect();

                // The reader's own write comes after all that it has read from.
                let version = writers.last().copied();
                if version != Some(reader) {
                    let missed = earlier.iter().copied().filter(|&id| {
                        Some(id) != version && self.flow.writes.binary_search(&(key, id)).is_ok()
                    });
                    seen.extend(missed.map(|id| (id, Read { key, reader, version })));
                }
                earlier.extend(writers.into_iter().filter(|id| *id != reader));
            }
        }
        seen
    }

    /// For each read, the other writers of its key that the reader sees directly. Of its session,
    /// the last one is enough.
    fn seen_directly(&self) -> Vec<(TransactionId, Read)> {
        let mut seen = Vec::new();
        for of_key in self.flow.keys() {
            let acknowledged: Vec<_> = of_key
                .writes
                .iter()
                .map(|(_, id)| *id)
                .filter(|id| self.has_sessions && self.analysis.operation(*id).is_ok())
                .collect();
            let by_session = self.analysis.sessions(&acknowledged);

            for read in of_key.reads {
                let own = by_session.get(&self.analysis.operation(read.reader).session());
                let last_own =
                    own.and_then(|ids| ids[..ids.partition_point(|id| *id < read.reader)].last());

                let others = self.sees[read.reader as usize]
                    .iter()
                    .map(|link| link.from)
                    .filter(|id| of_key.is_written_by(*id))
                    .chain(last_own.copied())
                    .filter(|id| Some(*id) != read.version);
                seen.extend(others.map(|id| (id, *read)));
            }
        }
        seen
    }

    /// For each read, the other writers of its key in the causal past of the reader. Of each line
    /// of transactions the last one is enough, and none that the returned write has seen itself.
    fn seen_in_the_past(
        &self,
        order: &[TransactionId],
        limits: &Limits,
    ) -> Result<Vec<(TransactionId, Read)>, UnknownReason> {
        let pasts = VectorClocks::new(self, order, limits)?;
        let mut seen = Vec::new();
        for of_key in self.flow.keys() {
            let mut writers: Vec<_> =
                of_key.writes.iter().map(|(_, id)| (pasts.places[*id as usize], *id)).collect();
            writers.sort_unstable();
            let by_line: Vec<_> =
                writers.chunk_by(|(one, _), (other, _)| one.line == other.line).collect();

            for read in of_key.reads {
                for line in &by_line {
                    let count = line.partition_point(|(_, id)| pasts.has_seen(read.reader, *id));
                    let Some(&(_, last)) = line[..count].last() else { continue };
                    if read
                        .version
                        .is_none_or(|version| version != last && !pasts.has_seen(version, last))
                    {
                        seen.push((last, *read));
                    }
                }
            }
        }
        Ok(seen)
    }

    /// Sorts the transactions by `follows`, or finds a short cycle.
    fn sort(&self) -> Result<Vec<TransactionId>, Vec<Constraint>> {
        #[derive(Clone, Copy, PartialEq)]
        enum State {
            New,
            Open,
            Placed,
        }

        let mut states = vec![State::New; self.follows.len()];
        let mut order = Vec::new();
        for &root in &self.flow.transactions {
            // A depth-first search without recursion, since a path can be as long as the history.
            // Each entry has the number of the constraints that are done.
            let mut stack = vec![(root, 0)];
            while let Some((id, done)) =
                stack.pop().filter(|(id, _)| states[*id as usize] != State::Placed)
            {
                states[id as usize] = State::Open;
                let Some(&constraint) = self.follows[id as usize].get(done) else {
                    states[id as usize] = State::Placed;
                    order.push(id);
                    continue;
                };

                stack.push((id, done + 1));
                let link = constraint.link;
                match states[link.from as usize] {
                    State::New => stack.push((link.from, 0)),
                    State::Open => {
                        let mut cycle = shortest_path(link.to, link.from, |id| {
                            self.follows[id as usize].clone()
                        });
                        cycle.push(constraint);
                        return Err(cycle);
                    }
                    State::Placed => {}
                }
            }
        }
        Ok(order)
    }

    /// How one transaction has come to see another.
    fn path(&self, seen: TransactionId, by: TransactionId) -> Vec<Link> {
        let into = |id: TransactionId| {
            self.sees[id as usize].iter().copied().map(Constraint::known).collect()
        };

        let mut path: Vec<Link> = Vec::new();
        for Constraint { link, .. } in shortest_path(seen, by, into) {
            match path.last_mut() {
                // Several steps within a session read better as one.
                Some(last) if [last.edge.kind, link.edge.kind] == [Kind::Client; 2] => {
                    last.to = link.to
                }
                _ => path.push(link),
            }
        }
        path
    }

    fn explain(&self, cycle: &[Constraint]) -> Violation {
        let sighting = |&Constraint { link, reader }: &Constraint| {
            Some(Sighting { link, path: self.path(link.from, reader?) })
        };
        Violation {
            cycle: cycle.iter().map(|constraint| constraint.link).collect(),
            sightings: cycle.iter().filter_map(sighting).collect(),
        }
    }
}

/// Finds a path that is known to exist, from the links into each transaction.
fn shortest_path(
    from: TransactionId,
    to: TransactionId,
    into: impl Fn(TransactionId) -> Vec<Constraint>,
) -> Vec<Constraint> {
    // The search runs backwards, and notes for each transaction its next step towards `to`.
    let mut onwards: Map<TransactionId, Constraint> = Map::default();
    let mut queue = VecDeque::from([to]);
    while !onwards.contains_key(&from) {
        for constraint in into(queue.pop_front().expect("there is a path")) {
            let source = constraint.link.from;
            if source != to && !onwards.contains_key(&source) {
                onwards.insert(source, constraint);
                queue.push_back(source);
            }
        }
    }

    std::iter::successors(onwards.get(&from), |step| onwards.get(&step.link.to)).copied().collect()
}

/// The causal past of each transaction, as a vector clock. Its entries belong to *lines*: sequences
/// in which each transaction has seen the one before. A line continues beyond the end of a session,
/// so there are few of them, even if clients often reconnect.
struct VectorClocks {
    places: Vec<Place>,
    /// For each transaction: how many of each line it has seen. Zeros at the end are left out.
    clocks: Vec<Vec<u32>>,
}

/// The line of a transaction, and its index there.
#[derive(Clone, Copy, Default, Eq, Ord, PartialEq, PartialOrd)]
struct Place {
    line: u32,
    index: u32,
}

/// A line, as far as it has been built.
struct Line {
    length: u32,
    last: TransactionId,
}

impl VectorClocks {
    fn new(
        visibility: &Visibility<'_, '_>,
        order: &[TransactionId],
        limits: &Limits,
    ) -> Result<Self, UnknownReason> {
        let count = visibility.sees.len();
        let mut pasts =
            Self { places: vec![Place::default(); count], clocks: vec![Vec::new(); count] };
        let mut is_continued = vec![false; count];
        for link in visibility.sees.iter().flatten().filter(|link| link.edge.kind == Kind::Client) {
            is_continued[link.from as usize] = true;
        }

        let mut lines: Vec<Line> = Vec::new();
        let mut bytes = 0;
        for &id in order {
            let links = &visibility.sees[id as usize];
            let clock = pasts.merged(links);
            bytes += size_of_val(&*clock);
            if bytes > limits.memory {
                return Err(UnknownReason::PastsTooLarge);
            }

            // A line is kept free for the next transaction of its session.
            let of_session =
                links.iter().find(|link| link.edge.kind == Kind::Client).map(|link| link.from);
            let may_extend = |(seen, &Line { length, last }): (&u32, &Line)| {
                *seen == length
                    && of_session.map_or(!is_continued[last as usize], |before| before == last)
            };
            let line = clock.iter().zip(&lines).position(may_extend).unwrap_or(lines.len());
            if line == lines.len() {
                lines.push(Line { length: 0, last: id });
            }

            let index = lines[line].length;
            lines[line] = Line { length: index + 1, last: id };
            pasts.places[id as usize] = Place { line: line as u32, index };
            pasts.clocks[id as usize] = clock;
        }
        Ok(pasts)
    }

    /// The clock of a transaction that sees the sources of these links.
    fn merged(&self, links: &[Link]) -> Vec<u32> {
        let mut merged: Vec<u32> = Vec::new();
        for link in links {
            let clock = &self.clocks[link.from as usize];
            let Place { line, index } = self.places[link.from as usize];
            merged.resize(merged.len().max(clock.len()).max(line as usize + 1), 0);
            for (own, other) in merged.iter_mut().zip(clock) {
                *own = (*own).max(*other);
            }

            // The clock of the source does not count the source itself.
            merged[line as usize] = merged[line as usize].max(index + 1);
        }
        merged
    }

    fn has_seen(&self, id: TransactionId, other: TransactionId) -> bool {
        let Place { line, index } = self.places[other as usize];
        self.clocks[id as usize].get(line as usize).is_some_and(|seen| *seen > index)
    }
}
