package main

// The number of entries that may be on their way to one follower.
const maxInFlight = 32

// A Peer is what the leader knows about another member.
type Peer struct {
	id        int
	match     int  // its log agrees with ours up to here
	next      int  // the first entry that was not sent
	commit    int  // the commit index that it was told
	round     int  // the last heartbeat that it has answered
	isProbing bool // it gets no entries until we know where the logs agree
	isActive  bool // it has spoken since the last check of the quorum
	transfer  *Transfer
}

func (n *Node) propose(entry Entry) {
	entry.Index = n.log.last() + 1
	entry.Term = n.log.Term
	n.appendEntry(entry)
}

func (n *Node) appendEntry(entry Entry) {
	// The entries that this one replaces may have changed the members, too.
	affectsMembers := entry.Members != nil || entry.Index <= n.log.last()
	n.log.append(entry)
	if affectsMembers {
		n.refreshMembers()
	}
}

// heartbeat also reveals lost entries, because a follower that lacks them rejects it.
func (n *Node) heartbeat() {
	n.round++
	for _, peer := range n.peers {
		n.sendAppend(peer)
	}
}

func (n *Node) replicate() {
	for _, peer := range n.peers {
		if !peer.isProbing && peer.next <= n.windowEnd(peer) {
			n.sendAppend(peer)
		}

		// The clients of a follower should not have to wait for the next heartbeat.
		if commit := min(n.log.Commit, peer.match); commit > peer.commit {
			peer.commit = commit
			n.send(peer.id, Message{Kind: msgCommit, Commit: commit})
		}
	}
}

func (n *Node) windowEnd(peer *Peer) int {
	return min(n.log.last(), peer.match+maxInFlight)
}

func (n *Node) sendAppend(peer *Peer) {
	if peer.next <= n.log.base() {
		peer.next = n.log.base() + 1
		peer.isProbing = true
	}

	m := Message{Kind: msgAppend, Index: peer.next - 1, Commit: n.log.Commit, Round: n.round}
	m.LogTerm = n.log.at(m.Index).Term
	for ; !peer.isProbing && peer.next <= n.windowEnd(peer); peer.next++ {
		m.Entries = append(m.Entries, n.log.at(peer.next))
	}
	n.send(peer.id, m)
}

func (n *Node) onAppend(m Message) {
	// What is compacted was committed, so it agrees with every leader.
	if m.Index < n.log.base() {
		n.send(m.From, Message{Kind: msgAccepted, Index: n.log.Commit, Round: m.Round})
		return
	}
	if !n.log.has(m.Index, m.LogTerm) {
		n.send(m.From, Message{
			Kind: msgRejected, Index: m.Index, Commit: n.log.Commit, Round: m.Round,
		})
		return
	}

	for _, entry := range m.Entries {
		if !n.log.has(entry.Index, entry.Term) {
			n.appendEntry(entry)
		}
	}

	// Entries beyond this message may be left over from another leader.
	match := m.Index + len(m.Entries)
	n.log.commitTo(min(m.Commit, match))
	n.send(m.From, Message{Kind: msgAccepted, Index: match, Round: m.Round})
}

func (peer *Peer) onAccepted(index int) {
	peer.match = max(peer.match, index)
	if peer.match+1 >= peer.next {
		peer.next = peer.match + 1
		peer.isProbing = false
		peer.transfer = nil
	}
}

func (n *Node) onRejected(peer *Peer, m Message) {
	isOutdated := m.Index <= peer.match || peer.isProbing && m.Index != peer.next-1
	if isOutdated || peer.transfer != nil {
		return
	}

	peer.isProbing = true
	if m.Index <= n.log.base() {
		n.startTransfer(peer)
		return
	}
	peer.next = max(peer.match, m.Commit) + 1
	n.sendAppend(peer)
}

// advanceCommit needs a synced log. Copies prove nothing about an entry of an earlier term.
func (n *Node) advanceCommit() {
	for index := n.log.last(); index > n.log.Commit && index >= n.termStart; index-- {
		hasEntry := func(id int) bool { return id == n.id || n.peers[id].match >= index }
		if n.members.hasQuorum(hasEntry) {
			n.log.commitTo(index)
		}
	}
}
