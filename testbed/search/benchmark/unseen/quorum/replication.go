package main

const (
	batchEntries        = 32
	appendResendTicks   = 4
	snapshotResendTicks = 20
)

// Progress is what the leader has learned about a peer in its term.
type Progress struct {
	match      int
	next       int
	toldCommit int
	round      int
	heardAt    int

	// One batch or snapshot is under way at a time.
	inFlight bool
	resendAt int
}

func (n *Node) propose(entry Entry) {
	entry.Position = Position{Index: n.log.last().Index + 1, Term: n.ballot.Term}
	n.addEntry(entry)
}

func (n *Node) addEntry(entry Entry) {
	n.log.add(entry)
	if entry.Voters != nil {
		n.config = Config{Index: entry.Index, Voters: entry.Voters}
	}
}

func (n *Node) replicate(peer *Peer) {
	if commit := n.commitFor(peer); commit > peer.toldCommit {
		n.send(peer.id, Message{Kind: Committed, Commit: commit})
		peer.toldCommit = commit
	}

	last := n.log.last().Index
	if peer.inFlight || peer.next > last {
		return
	}
	peer.inFlight = true

	if peer.next <= n.log.base.Index {
		n.send(peer.id, Message{Kind: InstallSnapshot, Snapshot: &n.snapshot})
		peer.resendAt = n.now + snapshotResendTicks
		return
	}

	previous := n.log.position(peer.next - 1)
	message := Message{Kind: Append, Position: &previous}
	for index := peer.next; index <= min(last, previous.Index+batchEntries); index++ {
		message.Entries = append(message.Entries, n.log.entry(index))
	}
	n.send(peer.id, message)
	peer.resendAt = n.now + appendResendTicks
}

// commitFor stops where the peer's log may differ from ours.
func (n *Node) commitFor(peer *Peer) int {
	return min(n.commit, peer.match)
}

func (n *Node) sendHeartbeats() {
	n.round++
	for _, peer := range n.peers {
		n.send(peer.id, Message{Kind: Heartbeat, Round: n.round, Commit: n.commitFor(peer)})
	}
}

func (n *Node) onCommitted(message Message) {
	n.follow(message.From)
	n.commit = max(n.commit, min(message.Commit, n.log.last().Index))
}

func (n *Node) onAppend(message Message) {
	n.follow(message.From)

	// Committed entries are the same everywhere, so the leader can always resume after them.
	previous := *message.Position
	if previous.Index < n.commit || !n.log.contains(previous) {
		isKnown := previous.Index < n.commit
		n.send(message.From, Message{Kind: AppendReply, Accepted: isKnown, Index: n.commit})
		return
	}

	for _, entry := range message.Entries {
		if n.log.contains(entry.Position) {
			continue
		}
		if entry.Index <= n.log.last().Index {
			n.log.continueAfter(n.log.position(entry.Index - 1))
			n.config = n.configAt(entry.Index - 1)
		}
		n.addEntry(entry)
	}

	match := previous.Index + len(message.Entries)
	n.send(message.From, Message{Kind: AppendReply, Accepted: true, Index: match})
}

func (n *Node) onAppendReply(reply Message) {
	if n.role != Leader {
		return
	}

	peer := n.peer(reply.From)
	peer.heardAt = n.now
	if reply.Accepted {
		peer.match = max(peer.match, reply.Index)
	}

	// A reply without news answers a repeated message, and must not start a second stream.
	if next := max(peer.match, reply.Index) + 1; next != peer.next {
		peer.next = next
		peer.inFlight = false
	}
}

func (n *Node) onHeartbeatReply(reply Message) {
	if n.role != Leader {
		return
	}

	peer := n.peer(reply.From)
	peer.heardAt = n.now
	peer.round = max(peer.round, reply.Round)

	// The peer is alive, so what it has not answered by now is probably lost.
	if n.now >= peer.resendAt {
		peer.inFlight = false
	}
}

func (n *Node) advanceCommit() {
	for index := n.log.last().Index; index > n.commit; index-- {
		isStored := n.hasQuorum(func(peer *Peer) bool { return peer.match >= index })
		if isStored && n.log.entry(index).Term == n.ballot.Term {
			n.commit = index
		}
	}
}

func (n *Node) hasCommittedInTerm() bool {
	return n.log.position(n.commit).Term == n.ballot.Term
}
