package main

import (
	"fmt"
	"log"
	"net/http"
)

// With fewer voters, the cluster would not survive the loss of one.
const minVoters = 3

type Status string

const (
	absent  Status = ""
	learner Status = "learner"
	voter   Status = "voter"
)

// Members change by one node at a time, and count as soon as they are in the log.
type Members map[int]Status

func (members Members) with(id int, status Status) Members {
	changed := Members{}
	for other := range members {
		changed[other] = members[other]
	}

	changed[id] = status
	if status == absent {
		delete(changed, id)
	}
	return changed
}

func (members Members) voters() (ids []int) {
	for id, status := range members {
		if status == voter {
			ids = append(ids, id)
		}
	}
	return ids
}

func (members Members) hasQuorum(agrees func(id int) bool) bool {
	voters := members.voters()
	count := 0
	for _, id := range voters {
		if agrees(id) {
			count++
		}
	}
	return count > len(voters)/2
}

// mayLead holds until a removal is committed, because no other node may be able to commit it.
func (n *Node) mayLead() bool {
	return n.members[n.id] == voter || n.state.Members[n.id] == voter
}

// pendingMembers returns the newest members that are not applied yet, if any.
func (n *Node) pendingMembers() Members {
	for index := n.log.last(); index > n.state.Index; index-- {
		if members := n.log.at(index).Members; members != nil {
			return members
		}
	}
	return nil
}

func (n *Node) refreshMembers() {
	n.members = n.pendingMembers()
	if n.members == nil {
		n.members = n.state.Members
	}
	log.Printf("members are %v", n.members)

	if n.role == leader {
		n.refreshPeers()
	}
}

func (n *Node) refreshPeers() {
	for id := range n.members {
		if id != n.id && n.peers[id] == nil {
			n.peers[id] = &Peer{id: id, next: n.log.last() + 1, isProbing: true}
		}
	}
	for id := range n.peers {
		if n.members[id] == absent {
			delete(n.peers, id)
		}
	}
}

// mayChangeMembers waits for a commit in this term, which rules out changes of earlier leaders.
func (n *Node) mayChangeMembers() bool {
	return n.role == leader && n.log.Commit >= n.termStart && n.pendingMembers() == nil
}

func (n *Node) promoteLearners() {
	for id, peer := range n.peers {
		hasCaughtUp := !peer.isProbing && peer.match+maxInFlight >= n.log.last()
		if n.members[id] == learner && hasCaughtUp && n.mayChangeMembers() {
			log.Printf("promoting node %d", id)
			n.propose(Entry{Members: n.members.with(id, voter)})
		}
	}
}

// ticket is good for one order of an operator, so that a late order cannot undo a newer one.
func (n *Node) ticket() string {
	return fmt.Sprintf("%d.%d", n.log.Term, n.orders)
}

func (n *Node) onOrder(request *Request, verb string, id int, ticket string) {
	if ticket != n.ticket() || !n.mayChangeMembers() {
		request.answer(Reply{status: http.StatusServiceUnavailable})
		return
	}
	n.orders++

	// An order that changes nothing still commits an entry, to show that this node leads.
	entry := Entry{ID: request.id}
	switch {
	case verb == "lead" && id != n.id:
		request.answer(n.handOver(id))
		return
	case verb == "add" && n.members[id] == absent:
		entry.Members = n.members.with(id, learner)
	case verb == "remove" && n.members[id] != absent:
		entry.Members = n.members.with(id, absent)
		if len(entry.Members.voters()) < minVoters {
			request.answer(Reply{http.StatusConflict, "too few voters would be left"})
			return
		}
	}

	n.propose(entry)
	request.sentInTerm = n.log.Term
	n.requests = append(n.requests, request)
}

func (n *Node) handOver(id int) Reply {
	if n.members[id] != voter {
		return Reply{http.StatusConflict, "only a voter can lead"}
	}
	if n.peers[id].match == n.log.last() {
		n.send(id, Message{Kind: msgTakeOver})
	}
	return Reply{http.StatusServiceUnavailable, "ask again until that node leads"}
}
