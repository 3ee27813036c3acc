//! Finds short cycles of each kind in the dependency graph.
//!
//! Whether a level is ruled out is decided exactly, in linear time: by the strongly connected
//! components of the edges that its cycles may use. For cycles without two anti-dependencies in a
//! row, each node is doubled: once as it is reached by an anti-dependency, and then cannot be left
//! by one, and once otherwise (Cerone and Gotsman 2016). Only the search for the shortest cycle, by
//! breadth-first searches within a component, has a budget.

use std::collections::{BTreeMap, VecDeque};

use petgraph::{
    graph::DiGraph,
    visit::{Dfs, DfsPostOrder, EdgeRef, Reversed, VisitMap},
};

use super::{
    anomaly::{Cycle, Order},
    graph::{Edge, Graph, Kind},
};
use crate::map::Map;

/// Number of edges that the searches for a shorter cycle may visit, for each forbidden kind.
const VISITS_MAX: usize = 2_000_000;
/// The same for each kind that is allowed, and so only worth a remark.
const VISITS_IF_ALLOWED: usize = 50_000;

/// An edge between two nodes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Link {
    pub(super) from: u32,
    pub(super) to: u32,
    pub(super) edge: Edge,
}

/// The shortest cycle that was found of each kind.
pub(super) type Cycles = BTreeMap<(Order, Cycle), Vec<Link>>;

/// Searches for the forbidden kinds of cycles, and with `wants_allowed` briefly for the others.
pub(super) fn find(
    graph: &Graph,
    is_forbidden: impl Fn(Order, Cycle) -> bool,
    wants_allowed: bool,
) -> Cycles {
    // Only edges within a component can be on a cycle.
    let component = components(&graph.0);
    let cyclic: Vec<Link> = graph
        .0
        .edge_references()
        .map(|edge| Link {
            from: edge.source().index() as u32,
            to: edge.target().index() as u32,
            edge: *edge.weight(),
        })
        .filter(|link| component[link.from as usize] == component[link.to as usize])
        .collect();

    let mut cycles = Cycles::new();
    for order in [Order::None, Order::Session, Order::Realtime] {
        let mut links: Vec<Link> =
            cyclic.iter().filter(|link| link.edge.order <= order).copied().collect();

        // Each kind uses a part of the edges of the one before.
        for cycle in [Cycle::G2, Cycle::GNonadjacent, Cycle::GSingle, Cycle::G1c, Cycle::G0] {
            links.retain(|link| may_use(cycle, link.edge));
            let visits_max = if is_forbidden(order, cycle) {
                VISITS_MAX
            } else if wants_allowed {
                VISITS_IF_ALLOWED
            } else {
                continue;
            };

            let mut search = Search::new(&links, cycle);
            search.run(order, visits_max, &mut cycles);
            links = search.cyclic_links();
        }
    }
    cycles
}

/// Whether a cycle of this kind may contain the edge.
fn may_use(cycle: Cycle, edge: Edge) -> bool {
    match cycle {
        Cycle::G0 => !edge.is_assumed && !matches!(edge.kind, Kind::ReadWrite | Kind::WriteRead),
        Cycle::G1c => !edge.is_assumed && edge.kind != Kind::ReadWrite,
        _ => true,
    }
}

/// The strongly connected component of each node. Edges never lead to one with a higher number.
///
/// This is Kosaraju's algorithm. That of `petgraph` allocates a list for each component, which for
/// a graph without cycles takes almost as much memory as the graph.
fn components<E>(graph: &DiGraph<(), E>) -> Vec<u32> {
    let mut finished = Vec::with_capacity(graph.node_count());
    let mut backward = DfsPostOrder::empty(graph);
    for root in graph.node_indices() {
        if !backward.discovered.is_visited(&root) {
            backward.move_to(root);
            finished.extend(std::iter::from_fn(|| backward.next(Reversed(graph))));
        }
    }

    let mut component = vec![0; graph.node_count()];
    let mut forward = Dfs::empty(graph);
    let mut number = 0;
    for root in finished.into_iter().rev() {
        if !forward.discovered.is_visited(&root) {
            forward.move_to(root);
            while let Some(node) = forward.next(graph) {
                component[node.index()] = number;
            }
            number += 1;
        }
    }
    component
}

/// An edge of [`Search::graph`] that is on a cycle. Edges are ordered by their ids.
#[derive(Eq, Ord, PartialEq, PartialOrd)]
struct CyclicEdge {
    id: u32,
    from: usize,
    to: usize,
    /// An index of [`Search::links`].
    link: u32,
}

/// How a node was last reached.
#[derive(Clone, Copy, Default)]
struct Arrival {
    /// The number of the search. It saves clearing the table for each one.
    search: u32,
    distance: u32,
    edge: u32,
}

/// The search for cycles of one kind, or of a worse one.
struct Search<'l> {
    links: &'l [Link],
    cycle: Cycle,
    /// Each edge has the index of its link.
    graph: DiGraph<(), u32>,
    component: Vec<u32>,
    /// For G-single: no path without anti-dependencies leads to a node of a higher rank.
    rank: Vec<u32>,
    reached: Vec<Arrival>,
    searches: u32,
    visits: usize,
}

impl<'l> Search<'l> {
    fn new(links: &'l [Link], cycle: Cycle) -> Self {
        let is_doubled = matches!(cycle, Cycle::GSingle | Cycle::GNonadjacent);
        let size = links.iter().map(|link| link.from.max(link.to) as usize + 1).max().unwrap_or(0);

        let mut nodes = vec![[None; 2]; size];
        let mut graph = DiGraph::new();
        for (index, link) in (0..).zip(links) {
            // The copies of its two nodes that the link connects. Copy 1 is the one that an
            // anti-dependency reaches, and a junction passes that on.
            let moves: &[(usize, usize)] = match link.edge.kind {
                _ if !is_doubled => &[(0, 0)],
                Kind::ReadWrite => &[(0, 1)],
                Kind::Continuation => &[(0, 0), (1, 1)],
                _ => &[(0, 0), (1, 0)],
            };
            for &(before, after) in moves {
                let mut node = |node: u32, copy: usize| {
                    *nodes[node as usize][copy].get_or_insert_with(|| graph.add_node(()))
                };
                let from = node(link.from, before);
                let to = node(link.to, after);
                graph.add_edge(from, to, index);
            }
        }

        let component = components(&graph);
        let reached = vec![Arrival::default(); graph.node_count()];
        let rank = if cycle == Cycle::GSingle {
            let is_kept =
                |_, link: &u32| (links[*link as usize].edge.kind != Kind::ReadWrite).then_some(());
            components(&graph.filter_map(|_, ()| Some(()), is_kept))
        } else {
            vec![0; graph.node_count()]
        };
        Self { links, cycle, graph, component, rank, reached, searches: 0, visits: 0 }
    }

    fn cyclic_edges(&self) -> impl Iterator<Item = CyclicEdge> {
        self.graph
            .edge_references()
            .map(|edge| CyclicEdge {
                id: edge.id().index() as u32,
                from: edge.source().index(),
                to: edge.target().index(),
                link: *edge.weight(),
            })
            .filter(|edge| self.component[edge.from] == self.component[edge.to])
    }

    fn cyclic_links(&self) -> Vec<Link> {
        let mut indexes: Vec<u32> = self.cyclic_edges().map(|edge| edge.link).collect();
        // A link between doubled nodes can have two edges.
        indexes.dedup();
        indexes.into_iter().map(|index| self.links[index as usize]).collect()
    }

    /// Searches from each edge that every cycle of this kind has one of. The first search succeeds,
    /// except for G-single; the others look for shorter cycles, and for other kinds.
    fn run(&mut self, order: Order, visits_max: usize, cycles: &mut Cycles) {
        let needed = match self.cycle {
            Cycle::G0 => Kind::WriteWrite,
            Cycle::G1c => Kind::WriteRead,
            _ => Kind::ReadWrite,
        };

        // One edge of each component comes before the second of any.
        let mut counts: Map<u32, u32> = Map::default();
        let mut starts = Vec::new();
        for edge in self.cyclic_edges() {
            if self.links[edge.link as usize].edge.kind == needed {
                let turn = counts.entry(self.component[edge.from]).or_default();
                *turn += 1;
                starts.push((*turn, edge));
            }
        }
        starts.sort_unstable();

        for (_, CyclicEdge { from, to, link, .. }) in starts {
            let length_max =
                cycles.get(&(order, self.cycle)).map_or(usize::MAX, |known| known.len() - 1);
            if length_max < 2 || self.visits > visits_max {
                return;
            }

            let Some(mut path) = self.path(to, from, length_max - 1) else { continue };
            path.insert(0, self.links[link as usize]);
            let found = simplified(&path);
            let known = cycles.entry(classify(&found)).or_insert_with(|| found.clone());
            if found.len() < known.len() {
                *known = found;
            }
        }
    }

    /// A path with the fewest dependencies, if it has at most `length_max`.
    fn path(&mut self, from: usize, to: usize, length_max: usize) -> Option<Vec<Link>> {
        self.searches += 1;
        self.reached[from] = Arrival { search: self.searches, distance: 0, edge: 0 };
        let mut queue = VecDeque::from([(from, 0)]);

        loop {
            let (node, distance) = queue.pop_front()?;
            if node == to {
                break;
            }
            if distance > self.reached[node].distance {
                continue;
            }

            for edge in self.graph.edges((node as u32).into()) {
                self.visits += 1;
                let next = edge.target().index();
                let kind = self.links[*edge.weight() as usize].edge.kind;
                let further = distance + u32::from(kind != Kind::Continuation);
                let known = self.reached[next];
                if self.component[next] != self.component[from]
                    || self.rank[next] < self.rank[to]
                    || further as usize > length_max
                    || (known.search == self.searches && known.distance <= further)
                    || (self.cycle == Cycle::GSingle && kind == Kind::ReadWrite)
                {
                    continue;
                }

                self.reached[next] = Arrival {
                    search: self.searches,
                    distance: further,
                    edge: edge.id().index() as u32,
                };
                // A continuation has length 0. At the front, it keeps the queue sorted by distance.
                if further == distance {
                    queue.push_front((next, further))
                } else {
                    queue.push_back((next, further))
                }
            }
        }
        Some(self.path_of_last_search(from, to))
    }

    fn path_of_last_search(&self, from: usize, to: usize) -> Vec<Link> {
        let mut path = Vec::new();
        let mut node = to;
        while node != from {
            let edge = &self.graph.raw_edges()[self.reached[node].edge as usize];
            path.push(self.links[edge.weight as usize]);
            node = edge.source().index();
        }
        path.reverse();
        path
    }
}

/// Leaves out the junctions. If a transaction occurs twice, as the doubled nodes allow, only the
/// loop between is kept.
fn simplified(walk: &[Link]) -> Vec<Link> {
    let mut links: Vec<Link> = Vec::new();
    for link in walk {
        match links.last_mut() {
            Some(last) if link.edge.kind == Kind::Continuation => last.to = link.to,
            _ => links.push(*link),
        }
    }

    let mut places = Map::default();
    for (place, link) in links.iter().enumerate() {
        places.insert(link.from, place);
        if let Some(&first) = places.get(&link.to) {
            return links[first..=place].to_vec();
        }
    }
    links
}

/// The strongest order of the clients that a cycle relies on, and its kind.
pub(super) fn classify(cycle: &[Link]) -> (Order, Cycle) {
    let is = |kind: Kind, place: usize| cycle[place % cycle.len()].edge.kind == kind;
    let count = |kind: Kind| (0..cycle.len()).filter(|&place| is(kind, place)).count();
    let is_pair = |place: usize| is(Kind::ReadWrite, place) && is(Kind::ReadWrite, place + 1);

    let kind = match count(Kind::ReadWrite) {
        0 if cycle.iter().any(|link| link.edge.is_assumed) => Cycle::GSingle,
        0 if count(Kind::WriteRead) == 0 => Cycle::G0,
        0 => Cycle::G1c,
        1 => Cycle::GSingle,
        _ if (0..cycle.len()).any(is_pair) => Cycle::G2,
        _ => Cycle::GNonadjacent,
    };
    let order = cycle.iter().map(|link| link.edge.order).max().unwrap_or(Order::None);
    (order, kind)
}
