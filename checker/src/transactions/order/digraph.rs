//! A directed graph with a topological order, which it keeps while edges come and go (Pearce and
//! Kelly, *A dynamic topological sort algorithm for directed acyclic graphs*, 2006).

use std::{cmp::Reverse, collections::BinaryHeap};

pub(super) type Node = u32;

/// Edges are numbered in the order in which they were added.
pub(super) type EdgeId = u32;

/// The end of a list of edges.
const NONE: EdgeId = EdgeId::MAX;

/// The direction in which edges are followed.
#[derive(Clone, Copy)]
pub(super) enum Direction {
    Forward = 0,
    Backward = 1,
}

const FORWARD: usize = Direction::Forward as usize;
const BACKWARD: usize = Direction::Backward as usize;

struct Edge {
    /// The node that it leads to, by direction.
    ends: [Node; 2],
    /// The next older edge from the same node, by direction.
    next: [EdgeId; 2],
}

/// How a node was last reached.
#[derive(Clone, Copy)]
struct Arrival {
    /// The number of the walk. It saves clearing the table for each one.
    walk: u64,
    edge: EdgeId,
}

/// A graph whose edges are in linked lists, newest first, so that the newest are cheap to remove.
#[derive(Default)]
pub(super) struct Digraph {
    edges: Vec<Edge>,
    /// The newest edge from each node, by direction.
    newest: Vec<[EdgeId; 2]>,
    /// The place of each node in the order, once the graph is sorted.
    places: Vec<u32>,
    reached: Vec<Arrival>,
    walks: u64,
}

impl Digraph {
    pub(super) fn add_node(&mut self) -> Node {
        self.newest.push([NONE; 2]);
        self.newest.len() as Node - 1
    }

    pub(super) fn node_count(&self) -> usize {
        self.newest.len()
    }

    pub(super) fn edge_count(&self) -> EdgeId {
        self.edges.len() as EdgeId
    }

    /// The nodes from which and to which an edge leads.
    pub(super) fn ends(&self, edge: EdgeId) -> (Node, Node) {
        let [to, from] = self.edges[edge as usize].ends;
        (from, to)
    }

    pub(super) fn place(&self, node: Node) -> u32 {
        self.places[node as usize]
    }

    /// All nodes in their order.
    pub(super) fn in_order(&self) -> Vec<Node> {
        let mut nodes = vec![0; self.node_count()];
        for (node, place) in (0..).zip(&self.places) {
            nodes[*place as usize] = node;
        }
        nodes
    }

    /// The edges of a node in one direction, each with the node at its other end.
    pub(super) fn neighbours(
        &self,
        node: Node,
        direction: Direction,
    ) -> impl Iterator<Item = (EdgeId, Node)> {
        let side = direction as usize;
        let mut next = self.newest[node as usize][side];
        std::iter::from_fn(move || {
            let edge = self.edges.get(next as usize)?;
            Some((std::mem::replace(&mut next, edge.next[side]), edge.ends[side]))
        })
    }

    /// Adds an edge without regard to the order.
    pub(super) fn add_edge(&mut self, from: Node, to: Node) {
        let id = self.edge_count();
        let next = [
            std::mem::replace(&mut self.newest[from as usize][FORWARD], id),
            std::mem::replace(&mut self.newest[to as usize][BACKWARD], id),
        ];
        self.edges.push(Edge { ends: [to, from], next });
    }

    /// Removes the newest edges, so that `count` are left. The order stays valid.
    pub(super) fn truncate(&mut self, count: EdgeId) {
        for Edge { ends: [to, from], next } in self.edges.drain(count as usize..).rev() {
            self.newest[from as usize][FORWARD] = next[FORWARD];
            self.newest[to as usize][BACKWARD] = next[BACKWARD];
        }
    }

    /// Sorts the graph from one end. Of the nodes that may come next, it takes the one with the
    /// least priority.
    ///
    /// # Errors
    /// The edges of a cycle.
    pub(super) fn sort(
        &mut self,
        direction: Direction,
        priority: impl Fn(&Self, Node) -> u64,
    ) -> Result<(), Vec<EdgeId>> {
        let mut waiting_for = vec![0_u32; self.node_count()];
        for edge in &self.edges {
            waiting_for[edge.ends[direction as usize] as usize] += 1;
        }

        let entry = |node: Node| Reverse((priority(self, node), node));
        let mut ready: BinaryHeap<_> = (0..self.node_count() as Node)
            .filter(|node| waiting_for[*node as usize] == 0)
            .map(entry)
            .collect();

        let mut places = vec![0; self.node_count()];
        let mut placed = 0;
        while let Some(Reverse((_, node))) = ready.pop() {
            places[node as usize] = match direction {
                Direction::Forward => placed,
                Direction::Backward => self.node_count() as u32 - 1 - placed,
            };
            placed += 1;
            for (_, next) in self.neighbours(node, direction) {
                waiting_for[next as usize] -= 1;
                if waiting_for[next as usize] == 0 {
                    ready.push(entry(next));
                }
            }
        }

        if (placed as usize) < self.node_count() {
            return Err(self.cycle_among(|node| waiting_for[node as usize] > 0, direction));
        }
        self.places = places;
        Ok(())
    }

    /// Finds a short cycle among the nodes that a sort has left.
    fn cycle_among(&mut self, is_left: impl Fn(Node) -> bool, sorted: Direction) -> Vec<EdgeId> {
        let back = match sorted {
            Direction::Forward => Direction::Backward,
            Direction::Backward => Direction::Forward,
        };

        // Each of them waits for another one, so a walk against the sort meets a node twice.
        let mut is_visited = vec![false; self.node_count()];
        let mut node = (0..).find(|node| is_left(*node)).expect("a node is left");
        let closing = loop {
            let (edge, next) = self
                .neighbours(node, back)
                .find(|(_, other)| is_left(*other))
                .expect("it waits for a node that is left");
            is_visited[node as usize] = true;
            if is_visited[next as usize] {
                break edge;
            }
            node = next;
        };

        let (from, to) = self.ends(closing);
        let mut cycle = self.path(to, from, NONE).expect("the edge is on a cycle");
        cycle.push(closing);
        cycle
    }

    /// Adds an edge to a sorted graph, and moves the nodes that are then out of order.
    ///
    /// # Errors
    /// The path from `to` to `from`, if there is one. The edge is not added then.
    pub(super) fn insert_edge(&mut self, from: Node, to: Node) -> Result<(), Vec<EdgeId>> {
        let low = self.place(to);
        let high = self.place(from);
        if low <= high {
            // The edge points backwards. Only nodes between its two ends can have to move.
            let mut later =
                self.walk(to, from, Direction::Forward, |graph, _, node| graph.place(node) <= high);
            if later.last() == Some(&from) {
                return Err(self.path_of_last_walk(to, from));
            }
            let mut earlier =
                self.walk(from, to, Direction::Backward, |graph, _, node| graph.place(node) > low);

            // Both groups keep their inner order, and share out the places that they had.
            later.sort_unstable_by_key(|node| self.place(*node));
            earlier.sort_unstable_by_key(|node| self.place(*node));
            earlier.append(&mut later);
            let mut places: Vec<u32> = earlier.iter().map(|node| self.place(*node)).collect();
            places.sort();
            for (node, place) in earlier.into_iter().zip(places) {
                self.places[node as usize] = place;
            }
        }

        self.add_edge(from, to);
        Ok(())
    }

    /// A shortest path that has only edges older than `before`.
    pub(super) fn path(&mut self, from: Node, to: Node, before: EdgeId) -> Option<Vec<EdgeId>> {
        let reached = self.walk(from, to, Direction::Forward, |_, edge, _| edge < before);
        (reached.last() == Some(&to)).then(|| self.path_of_last_walk(from, to))
    }

    /// The nodes that a breadth-first walk reaches. If it reaches the goal, that is the last.
    fn walk(
        &mut self,
        start: Node,
        goal: Node,
        direction: Direction,
        may_follow: impl Fn(&Self, EdgeId, Node) -> bool,
    ) -> Vec<Node> {
        let mut reached = std::mem::take(&mut self.reached);
        reached.resize(self.node_count(), Arrival { walk: 0, edge: NONE });
        self.walks += 1;
        reached[start as usize] = Arrival { walk: self.walks, edge: NONE };

        // The nodes from `done` on are the queue.
        let mut nodes = vec![start];
        let mut done = 0;
        while done < nodes.len() && nodes.last() != Some(&goal) {
            for (edge, next) in self.neighbours(nodes[done], direction) {
                if reached[next as usize].walk != self.walks && may_follow(self, edge, next) {
                    reached[next as usize] = Arrival { walk: self.walks, edge };
                    nodes.push(next);
                    if next == goal {
                        break;
                    }
                }
            }
            done += 1;
        }

        self.reached = reached;
        nodes
    }

    fn path_of_last_walk(&self, start: Node, goal: Node) -> Vec<EdgeId> {
        let mut path = Vec::new();
        let mut node = goal;
        while node != start {
            let edge = self.reached[node as usize].edge;
            path.push(edge);
            node = self.ends(edge).0;
        }
        path.reverse();
        path
    }
}
