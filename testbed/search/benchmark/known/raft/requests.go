package main

import "net/http"

const requestTicks = 15

type Reply struct {
	status int
	body   string
}

// A Request waits at the node that its client has asked.
type Request struct {
	id         uint64   // random, so that it differs from those of other nodes and earlier starts
	command    *Command // nil for the order of an operator
	reply      chan Reply
	age        int // in ticks
	sentInTerm int // 0 until it goes to a leader
	readIndex  int // 0 until the leader names it
	isAnswered bool
}

// A PendingRead waits at the leader until a quorum has answered a later heartbeat.
type PendingRead struct {
	from  int
	id    uint64
	index int
	round int
}

func (request *Request) isRead() bool {
	return request.command != nil && request.command.Method == http.MethodGet
}

func (request *Request) answer(reply Reply) {
	if !request.isAnswered {
		request.isAnswered = true
		request.reply <- reply
	}
}

func (n *Node) submitRequests() {
	if n.leader == 0 {
		return
	}

	for _, request := range n.requests {
		// A write is sent only once, since the old leader may have replicated it.
		maySend := request.sentInTerm == 0 || request.isRead()
		if !maySend || request.isAnswered || request.sentInTerm == n.log.Term {
			continue
		}
		request.sentInTerm = n.log.Term

		switch {
		case request.isRead() && n.role == leader:
			n.startRead(n.id, request.id)
		case request.isRead():
			n.send(n.leader, Message{Kind: msgRead, ID: request.id})
		case n.role == leader:
			n.propose(Entry{ID: request.id, Command: request.command})
		default:
			n.send(n.leader, Message{Kind: msgPropose, ID: request.id, Command: request.command})
		}
	}
}

func (n *Node) expireRequests() {
	var open []*Request
	for _, request := range n.requests {
		request.age++
		switch {
		case request.isAnswered:
		case request.age < requestTicks:
			open = append(open, request)
		case request.sentInTerm == 0:
			request.answer(Reply{http.StatusServiceUnavailable, "no leader"})
		default:
			request.answer(Reply{http.StatusGatewayTimeout, "the outcome is unknown"})
		}
	}
	n.requests = open
}

func (n *Node) applyCommitted() {
	for n.state.Index < n.log.Commit {
		entry := n.log.at(n.state.Index + 1)
		reply := n.state.apply(entry)
		for _, request := range n.requests {
			if request.id == entry.ID {
				request.answer(reply)
			}
		}
	}
}

func (n *Node) startRead(from int, id uint64) {
	// A new leader does not know yet how much of its log is committed.
	index := max(n.log.Commit, n.termStart)
	n.reads = append(n.reads, PendingRead{from: from, id: id, index: index, round: n.round + 1})
}

func (n *Node) confirmReads() {
	if len(n.reads) > 0 && n.reads[len(n.reads)-1].round > n.round {
		n.heartbeat()
	}

	for ; len(n.reads) > 0; n.reads = n.reads[1:] {
		read := n.reads[0]
		hasAnswered := func(id int) bool { return id == n.id || n.peers[id].round >= read.round }
		if !n.members.hasQuorum(hasAnswered) {
			return
		}

		if read.from == n.id {
			n.onReadIndex(read.id, read.index)
		} else {
			n.send(read.from, Message{Kind: msgReadIndex, ID: read.id, Index: read.index})
		}
	}
}

func (n *Node) onReadIndex(id uint64, index int) {
	for _, request := range n.requests {
		if request.id == id {
			request.readIndex = index
		}
	}
}

func (n *Node) answerReads() {
	for _, request := range n.requests {
		if request.readIndex != 0 && request.readIndex <= n.state.Index {
			request.answer(n.state.execute(request.command))
		}
	}
}
