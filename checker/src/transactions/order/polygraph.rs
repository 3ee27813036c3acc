//! The dependencies that every order has, and the choices that are left (Papadimitriou, *The
//! serializability of concurrent database updates*, 1979).
//!
//! Under snapshot isolation a transaction is two nodes, its begin and its commit; otherwise one. An
//! anti-dependency leads from a begin to a commit, and every other dependency from a commit to a
//! begin. The level is met if the writes of each key have an order without a cycle.
//!
//! A transaction that reads a key and writes it replaces exactly the version that it has read. So
//! the versions of a key form *chains*, and only whole chains must be ordered. One chain comes
//! before another if its last version, with all its reads, comes before the other's first.

use std::ops::Range;

use super::{
    Failure, Point, Rules,
    digraph::{Digraph, Direction, EdgeId, Node},
};
use crate::{
    history::NEVER,
    map::{Map, Set},
    transactions::{
        analysis::Analysis,
        anomaly::Order,
        cycles::Link,
        flow::{Flow, OfKey, Version},
        graph::{Edge, Kind},
        transaction::TransactionId,
    },
};

/// An index of [`Polygraph::chains`].
pub(super) type ChainId = u32;

/// Versions of a key that follow each other directly.
pub(super) struct Chain {
    pub(super) key: u32,
    /// The nodes of the first writer.
    pub(super) first_begin: Node,
    pub(super) first_commit: Node,
    pub(super) last_commit: Node,
    /// A node after the last writer and after all readers of its version.
    pub(super) end: Node,
    /// The places of its writers in [`Polygraph::writers`].
    writers: Range<u32>,
}

/// The last nodes of a chain, as in [`Chain`]. The chain of the initial state may lack both.
#[derive(Clone, Copy)]
struct Tail {
    last_commit: Option<Node>,
    end: Option<Node>,
}

impl Tail {
    /// The edges that put this chain before the first writer of another.
    fn edges_to(
        self,
        key: u32,
        first_begin: Node,
        first_commit: Node,
    ) -> impl Iterator<Item = (Node, Node, Edge)> {
        let Self { last_commit, end } = self;
        let of_writer =
            last_commit.map(|from| (from, first_begin, Edge::data(Kind::WriteWrite, key)));

        // The end is a node of its own only if the last version has readers.
        let continuation = Edge { key, ..Edge::CONTINUATION };
        let of_readers =
            end.filter(|_| end != last_commit).map(|from| (from, first_commit, continuation));
        of_writer.into_iter().chain(of_readers)
    }
}

/// The decision that one chain comes before another.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(super) struct Choice {
    pub(super) earlier: ChainId,
    pub(super) later: ChainId,
}

impl Choice {
    pub(super) fn opposite(self) -> Self {
        Self { earlier: self.later, later: self.earlier }
    }
}

/// What a proof that there is no order has used.
#[derive(Default)]
pub(super) struct Core {
    /// Edges that are known, or that pruning has added.
    pub(super) edges: Set<EdgeId>,
    pub(super) chains: Set<ChainId>,
}

/// The graph of the known dependencies and of the choices made so far.
pub(super) struct Polygraph {
    /// The nodes of the transactions come first. The others only join edges.
    pub(super) graph: Digraph,
    /// What each edge stands for.
    labels: Vec<Edge>,
    pub(super) chains: Vec<Chain>,
    /// For each key with a choice: its chains, without the one of the initial state.
    pub(super) rivals: Vec<Vec<ChainId>>,
    /// The choices that were made, each with its first edge.
    pub(super) choices: Vec<(Choice, EdgeId)>,
    /// The writers of all chains, one chain after the other.
    writers: Vec<TransactionId>,
    /// For each key: the places of the writers that follow the initial state directly.
    first_writers: Map<u32, Range<u32>>,
    transactions: Vec<TransactionId>,
    /// The likely rank of each transaction in the order.
    hints: Vec<u32>,
    /// The index of each transaction among them, by its id.
    indexes: Vec<u32>,
    /// Number of nodes of a transaction: 1, or 2 with snapshots.
    nodes_each: u32,
    /// The order of the clients that the edges include.
    pub(super) order: Order,
}

impl Polygraph {
    pub(super) fn new(analysis: &Analysis<'_>, flow: &Flow, rules: Rules) -> Self {
        let mut polygraph = Self {
            graph: Digraph::default(),
            labels: Vec::new(),
            chains: Vec::new(),
            rivals: Vec::new(),
            choices: Vec::new(),
            writers: Vec::new(),
            first_writers: Map::default(),
            transactions: flow.transactions.clone(),
            hints: hints(analysis, &flow.transactions),
            indexes: vec![0; flow.transactions.last().map_or(0, |id| *id as usize + 1)],
            order: rules.order,
            nodes_each: if rules.has_snapshots { 2 } else { 1 },
        };

        for (index, id) in (0..).zip(&flow.transactions) {
            polygraph.indexes[*id as usize] = index;
            let begin = polygraph.graph.add_node();
            if rules.has_snapshots {
                let commit = polygraph.graph.add_node();
                polygraph.add(begin, commit, Edge::CONTINUATION);
            }
        }

        for of_key in flow.keys() {
            polygraph.add_key(&of_key);
        }

        match rules.order {
            Order::None => {}
            Order::Session => {
                for session in analysis.sessions(&flow.transactions).values() {
                    polygraph.add_client_order(analysis, session, Order::Session);
                }
            }
            Order::Realtime => {
                polygraph.add_client_order(analysis, &flow.transactions, Order::Realtime)
            }
        }
        polygraph
    }

    fn begin(&self, id: TransactionId) -> Node {
        self.indexes[id as usize] * self.nodes_each
    }

    fn commit(&self, id: TransactionId) -> Node {
        self.begin(id) + self.nodes_each - 1
    }

    /// The transaction of a node, unless the node only joins edges.
    pub(super) fn transaction(&self, node: Node) -> Option<TransactionId> {
        self.transactions.get((node / self.nodes_each) as usize).copied()
    }

    fn add(&mut self, from: Node, to: Node, label: Edge) {
        self.graph.add_edge(from, to);
        self.labels.push(label);
    }

    /// Orders each transaction after those that ended before it began.
    fn add_client_order(&mut self, analysis: &Analysis<'_>, ids: &[TransactionId], order: Order) {
        // The junction of a transaction leads to it, and to all that began later.
        let first_junction = self.graph.node_count() as Node;
        for &id in ids {
            let junction = self.graph.add_node();
            self.add(junction, self.begin(id), Edge::CONTINUATION);
            if junction > first_junction {
                self.add(junction - 1, junction, Edge::CONTINUATION);
            }
        }

        for (place, &id) in ids.iter().enumerate() {
            let next = analysis.first_after(ids, place);
            if next < ids.len() {
                self.add(self.commit(id), first_junction + next as Node, Edge::client(order));
            }
        }
    }

    /// Adds the read dependencies and the chains of a key.
    fn add_key(&mut self, of_key: &OfKey<'_>) {
        let key = of_key.key;
        let mut readers: Map<Version, Vec<TransactionId>> = Map::default();
        for read in of_key.reads {
            readers.entry(read.version).or_default().push(read.reader);
            if let Some(writer) = read.version {
                self.add(
                    self.commit(writer),
                    self.begin(read.reader),
                    Edge::data(Kind::WriteRead, key),
                );
            }
        }

        let (successors, followers) = successions(of_key);
        let first_writer = self.writers.len() as u32;
        let initial = self.add_chain(key, None, &successors, &readers);
        self.first_writers.insert(key, first_writer..self.writers.len() as u32);

        // Each writer that follows no known version starts a chain, after the initial one.
        let mut rivals = Vec::new();
        for &(_, head) in of_key.writes.iter().filter(|(_, id)| !followers.contains(id)) {
            let first_begin = self.begin(head);
            let first_commit = self.commit(head);
            for (from, to, label) in initial.edges_to(key, first_begin, first_commit) {
                self.add(from, to, label);
            }

            let first_writer = self.writers.len() as u32;
            let tail = self.add_chain(key, Some(head), &successors, &readers);
            let Tail { last_commit: Some(last_commit), end: Some(end) } = tail else {
                unreachable!("the chain has a writer");
            };
            let writers = first_writer..self.writers.len() as u32;
            rivals.push(self.chains.len() as ChainId);
            self.chains.push(Chain { key, first_begin, first_commit, last_commit, end, writers });
        }

        if rivals.len() > 1 {
            self.rivals.push(rivals);
        }
    }

    /// Adds the edges within the chain that begins with a version.
    fn add_chain(
        &mut self,
        key: u32,
        mut version: Version,
        successors: &Map<Version, TransactionId>,
        readers: &Map<Version, Vec<TransactionId>>,
    ) -> Tail {
        let ww = Edge::data(Kind::WriteWrite, key);
        let rw = Edge::data(Kind::ReadWrite, key);
        let readers_of = |version: Version| readers.get(&version).map_or(&[][..], Vec::as_slice);

        self.writers.extend(version);
        while let Some(&next) = successors.get(&version) {
            if let Some(writer) = version {
                self.add(self.commit(writer), self.begin(next), ww);
            }
            for &reader in readers_of(version).iter().filter(|reader| **reader != next) {
                self.add(self.begin(reader), self.commit(next), rw);
            }
            self.writers.push(next);
            version = Some(next);
        }

        let last_commit = version.map(|writer| self.commit(writer));
        if readers_of(version).is_empty() {
            return Tail { last_commit, end: last_commit };
        }

        // One node joins all readers of the last version, so a choice adds at most two edges.
        let end = self.graph.add_node();
        for &reader in readers_of(version) {
            self.add(self.begin(reader), end, rw);
        }
        Tail { last_commit, end: Some(end) }
    }

    pub(super) fn chain(&self, id: ChainId) -> &Chain {
        &self.chains[id as usize]
    }

    /// The edges that a choice adds.
    fn edges_of(&self, choice: Choice) -> impl Iterator<Item = (Node, Node, Edge)> + use<> {
        let earlier = self.chain(choice.earlier);
        let later = self.chain(choice.later);
        let tail = Tail { last_commit: Some(earlier.last_commit), end: Some(earlier.end) };
        tail.edges_to(earlier.key, later.first_begin, later.first_commit)
    }

    /// Makes a choice. The graph must be sorted again afterwards.
    pub(super) fn force(&mut self, choice: Choice) {
        self.choices.push((choice, self.graph.edge_count()));
        for (from, to, label) in self.edges_of(choice) {
            self.add(from, to, label);
        }
    }

    /// Makes a choice, and keeps the graph sorted.
    ///
    /// # Errors
    /// The cycle that it closes. The choice is then made in part, and must be undone.
    pub(super) fn choose(&mut self, choice: Choice) -> Result<(), Vec<EdgeId>> {
        self.choices.push((choice, self.graph.edge_count()));
        for (from, to, label) in self.edges_of(choice) {
            let edge = self.graph.edge_count();
            self.labels.push(label);
            if let Err(mut cycle) = self.graph.insert_edge(from, to) {
                // The caller looks up each edge of the cycle, so this one must exist, too.
                self.graph.add_edge(from, to);
                cycle.push(edge);
                return Err(cycle);
            }
        }
        Ok(())
    }

    /// Takes back the newest choices, so that `count` are left.
    pub(super) fn undo(&mut self, count: usize) {
        if let Some(&(_, first_edge)) = self.choices.get(count) {
            self.graph.truncate(first_edge);
            self.labels.truncate(first_edge as usize);
            self.choices.truncate(count);
        }
    }

    /// The index of the choice that has added an edge.
    pub(super) fn choice_of(&self, edge: EdgeId) -> Option<usize> {
        self.choices.partition_point(|(_, first_edge)| *first_edge <= edge).checked_sub(1)
    }

    /// Sorts the graph so that the transactions stay as close as possible to their hints.
    pub(super) fn sort_by_hints(&mut self) -> Result<(), Failure> {
        let hint = |node: Node| self.hints.get((node / self.nodes_each) as usize);

        // A transaction takes effect before its completion, so one that has to come earlier is
        // moved, and the others stay. That is a sort from the end. The second sort then moves each
        // end of a chain directly behind its last reader.
        let latest_first =
            |_: &Digraph, node| hint(node).map_or(0, |hint| u64::MAX - u64::from(*hint));
        let as_before =
            |graph: &Digraph, node| hint(node).map_or(0, |_| u64::from(graph.place(node)) + 1);
        let impossible = |cycle: Vec<EdgeId>| {
            let core = Core { edges: cycle.into_iter().collect(), ..Core::default() };
            Failure::Impossible(Box::new(core))
        };

        self.graph.sort(Direction::Backward, latest_first).map_err(impossible)?;
        self.graph.sort(Direction::Forward, as_before).map_err(impossible)
    }

    /// The number of places by which a node must move for a choice. It is 0 if the present order
    /// agrees with the choice.
    pub(super) fn displacement(&self, choice: Choice) -> u32 {
        let backwards =
            |(from, to, _)| (self.graph.place(from) + 1).saturating_sub(self.graph.place(to));
        self.edges_of(choice).map(backwards).max().unwrap_or(0)
    }

    /// The place of the first commit of a chain.
    pub(super) fn first_place(&self, id: ChainId) -> u32 {
        self.graph.place(self.chain(id).first_commit)
    }

    /// Sorts the chains of a key by their first commits.
    pub(super) fn sort_rivals(&mut self, index: usize) {
        let mut rivals = std::mem::take(&mut self.rivals[index]);
        rivals.sort_by_key(|id| self.first_place(*id));
        self.rivals[index] = rivals;
    }

    /// The neighbours among sorted chains of a key that the present order does not keep apart.
    pub(super) fn overlaps(&self, rivals: &[ChainId]) -> impl Iterator<Item = Choice> {
        rivals
            .windows(2)
            .map(|pair| Choice { earlier: pair[0], later: pair[1] })
            .filter(|choice| self.displacement(*choice) > 0)
    }

    /// Whether any chains overlap. If none do, the present order is a solution.
    pub(super) fn has_overlaps(&mut self) -> bool {
        (0..self.rivals.len()).any(|index| {
            self.sort_rivals(index);
            self.overlaps(&self.rivals[index]).next().is_some()
        })
    }

    /// The present order.
    pub(super) fn points(&self) -> Vec<Point> {
        let mut points = Vec::with_capacity(2 * self.transactions.len());
        for node in self.graph.in_order() {
            let Some(id) = self.transaction(node) else { continue };

            // Without snapshots, one node is both points.
            if node % self.nodes_each == 0 {
                points.push(Point::Begin(id));
            }
            if (node + 1) % self.nodes_each == 0 {
                points.push(Point::Commit(id));
            }
        }
        points
    }

    /// The dependencies of a cycle, without the nodes that only join edges.
    pub(super) fn links(&self, cycle: &[EdgeId]) -> Vec<Link> {
        let starts: Vec<(TransactionId, Edge)> = cycle
            .iter()
            .map(|edge| (self.graph.ends(*edge).0, self.labels[*edge as usize]))
            .filter(|(_, label)| label.kind != Kind::Continuation)
            .filter_map(|(from, label)| Some((self.transaction(from)?, label)))
            .collect();

        // Each dependency ends where the next one starts.
        let ends = starts.iter().cycle().skip(1);
        starts.iter().zip(ends).map(|(&(from, edge), &(to, _))| Link { from, to, edge }).collect()
    }

    fn writers(&self, places: &Range<u32>) -> &[TransactionId] {
        &self.writers[places.start as usize..places.end as usize]
    }

    /// The transactions behind a proof: those on its edges, and on the paths that made pruning add
    /// some of them. They have no order either.
    pub(super) fn transactions_of(&mut self, mut core: Core, flow: &Flow) -> Set<TransactionId> {
        let mut transactions = Set::default();
        let mut keys = Set::default();
        let mut explained = Set::default();

        // The edges are a work list: the reason for a choice adds more of them.
        let mut done = 0;
        while let Some(&edge) = core.edges.get_index(done) {
            done += 1;
            let (from, to) = self.graph.ends(edge);
            transactions.extend([from, to].into_iter().filter_map(|node| self.transaction(node)));
            keys.insert(self.labels[edge as usize].key);

            let Some(index) = self.choice_of(edge).filter(|index| explained.insert(*index)) else {
                continue;
            };
            let (choice, first_edge) = self.choices[index];
            core.chains.extend([choice.earlier, choice.later]);

            // The choice was forced because its opposite closes a cycle with older edges.
            let reason = self
                .edges_of(choice.opposite())
                .find_map(|(from, to, _)| self.graph.path(to, from, first_edge));
            core.edges.extend(reason.expect("pruning has a reason for each choice"));
        }

        // An edge relies on the whole chain at its ends, and on the version that its reader saw.
        for &chain in &core.chains {
            transactions.extend(self.writers(&self.chain(chain).writers));
            keys.insert(self.chain(chain).key);
        }
        let versions: Vec<_> = flow
            .reads
            .iter()
            .filter(|read| keys.contains(&read.key) && transactions.contains(&read.reader))
            .filter_map(|read| read.version)
            .collect();
        transactions.extend(versions);
        for places in keys.iter().filter_map(|key| self.first_writers.get(key)) {
            transactions.extend(self.writers(places));
        }
        transactions
    }
}

/// The writer that directly follows each version, where that is known, and all such writers.
fn successions(of_key: &OfKey<'_>) -> (Map<Version, TransactionId>, Set<TransactionId>) {
    let shown = of_key.shown.iter().map(|(_, id)| *id);
    let in_list = [None].into_iter().chain(shown.clone().map(Some)).zip(shown);
    let updates = of_key.reads.iter().filter(|read| of_key.is_written_by(read.reader));

    // Two successors of one version are a lost update. The edges of their reads then form a cycle.
    let mut successors = Map::default();
    let mut followers = Set::default();
    for (version, next) in in_list.chain(updates.map(|read| (read.version, read.reader))) {
        if !successors.contains_key(&version) && followers.insert(next) {
            successors.insert(version, next);
        }
    }
    (successors, followers)
}

/// Guesses when each transaction took effect: at its completion. If the file has one session after
/// the other, its lines say nothing of that, and the sessions are taken to run at the same speed.
fn hints(analysis: &Analysis<'_>, ids: &[TransactionId]) -> Vec<u32> {
    let sessions = analysis.sessions(ids);
    let is_in_one_piece = |session: &Vec<TransactionId>| {
        let index = |id: Option<&TransactionId>| ids.partition_point(|other| Some(other) < id);
        index(session.last()) - index(session.first()) + 1 == session.len()
    };
    let is_grouped = sessions.len() * 4 < ids.len() && sessions.values().all(is_in_one_piece);

    if !is_grouped {
        let last_event = |id: &TransactionId| {
            let operation = analysis.operation(*id);
            if operation.completed == NEVER { operation.invoked } else { operation.completed }
        };
        return ids.iter().map(last_event).collect();
    }

    let shares = |session: &Vec<TransactionId>| {
        let length = session.len() as u64;
        (0..length).map(move |place| (place * u64::from(u32::MAX) / length) as u32)
    };
    sessions.values().flat_map(shares).collect()
}
