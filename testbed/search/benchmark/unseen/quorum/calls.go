package main

const callTicks = 15

type Stage int

const (
	AwaitsLeader Stage = iota
	Submitted
	AwaitsReadIndex
	Answered
)

// A Call is a request of a client of this node, which answers it from its own store.
type Call struct {
	command   Command
	reply     chan Reply
	stage     Stage
	deadline  int
	readIndex int
}

// A Read waits at the leader until a round of heartbeats proves that no other has taken over.
type Read struct {
	origin  int
	command *Command
	index   int
	round   int // Zero until the read has started.
}

func (call *Call) answer(reply Reply) {
	call.reply <- reply
	call.stage = Answered
}

func (n *Node) admit(call *Call) {
	switch call.command.Type {
	case "read", "write", "delete", "cas":
		n.lastCallID++
		call.command.ID = n.lastCallID
		call.deadline = n.now + callTicks
		n.calls = append(n.calls, call)
	case "status":
		call.answer(Reply{Type: "status_ok", Text: string(n.role)})
	case "replace":
		call.answer(n.replace(call.command.Voter))
	default:
		call.answer(failure(notSupported, "unknown request"))
	}
}

// dispatchCalls passes on each call only once, since a repeated write could apply twice.
func (n *Node) dispatchCalls() {
	for _, call := range n.calls {
		if call.stage != AwaitsLeader || n.leader == nobody {
			continue
		}

		call.stage = Submitted
		if n.role == Leader {
			n.submit(n.id, &call.command)
		} else {
			n.send(n.leader, Message{Kind: Forward, Command: &call.command})
		}
	}
}

func (n *Node) submit(origin int, command *Command) {
	if n.role != Leader {
		return
	}

	if command.Type == "read" {
		n.reads = append(n.reads, &Read{origin: origin, command: command})
	} else {
		n.propose(Entry{Command: command})
	}
}

func (n *Node) startReads() {
	// A new leader does not know yet how much its predecessors have committed.
	if !n.hasCommittedInTerm() {
		return
	}

	needsRound := false
	for _, read := range n.reads {
		if read.round == 0 {
			read.index = n.commit
			read.round = n.round + 1
			needsRound = true
		}
	}
	if needsRound {
		n.sendHeartbeats()
	}
}

func (n *Node) confirmReads() {
	for len(n.reads) > 0 && n.reads[0].round != 0 {
		read := n.reads[0]
		if !n.hasQuorum(func(peer *Peer) bool { return peer.round >= read.round }) {
			return
		}

		n.reads = n.reads[1:]
		if read.origin == n.id {
			n.allowRead(read.command.ID, read.index)
		} else {
			n.send(read.origin, Message{Kind: ReadIndex, Command: read.command, Index: read.index})
		}
	}
}

func (n *Node) allowRead(id, index int) {
	if call := n.submittedCall(id); call != nil {
		call.stage = AwaitsReadIndex
		call.readIndex = index
	}
}

func (n *Node) submittedCall(id int) *Call {
	for _, call := range n.calls {
		if call.command.ID == id && call.stage == Submitted {
			return call
		}
	}
	return nil
}

func (n *Node) applyCommitted() {
	for n.applied < n.commit {
		n.applied++
		command := n.log.entry(n.applied).Command
		if command == nil {
			continue
		}

		reply := n.store.execute(*command)
		if call := n.submittedCall(command.ID); call != nil {
			call.answer(reply)
		}
	}
}

// settleCalls answers the reads that the store has caught up with, and the calls that are overdue.
func (n *Node) settleCalls() {
	var open []*Call
	for _, call := range n.calls {
		switch {
		case call.stage == Answered:
		case call.stage == AwaitsReadIndex && n.applied >= call.readIndex:
			call.answer(n.store.execute(call.command))
		case n.now < call.deadline:
			open = append(open, call)
		case call.stage == AwaitsLeader:
			call.answer(failure(unavailable, "no leader"))
		default:
			call.answer(failure(unknownOutcome, "timed out"))
		}
	}
	n.calls = open
}
