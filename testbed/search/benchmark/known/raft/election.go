package main

import (
	"log"
	"math/rand"
)

// A follower waits for between once and twice this long before it campaigns.
const electionTicks = 5

// checkTerm adopts a newer term, and returns whether the message should be handled.
func (n *Node) checkTerm(m Message) bool {
	if m.Term < n.log.Term {
		// The sender may have no other way to learn the term.
		if m.Kind == msgAppend || m.Kind == msgPreVote {
			n.send(m.From, Message{Kind: msgRefused})
		}
		return false
	}

	// A node that was cut off or removed must not depose a working leader.
	hasLeader := n.role == leader || n.leader != 0 && n.elapsed < electionTicks
	if hasLeader && (m.Kind == msgPreVote || m.Kind == msgVote) && !m.IsHandover {
		return false
	}

	// A pre-vote is about a term that has not begun.
	if m.Term > n.log.Term && m.Kind != msgPreVote && m.Kind != msgPreVoteGranted {
		n.becomeFollower(m.Term)
	}
	return true
}

func (n *Node) resetRole(role Role) {
	n.role = role
	n.leader = 0
	n.elapsed = 0
	n.timeout = electionTicks + 1 + rand.Intn(electionTicks)
	n.votes = map[int]bool{n.id: true}
	n.peers = nil
	n.reads = nil
}

func (n *Node) becomeFollower(term int) {
	if term > n.log.Term {
		n.log.setVote(term, 0)
	}
	n.resetRole(follower)
	log.Printf("became follower at term %d", term)
}

func (n *Node) follow(id int) {
	if n.role != follower {
		n.becomeFollower(n.log.Term)
	}
	n.leader = id
	n.elapsed = 0
}

func (n *Node) startPreVote() {
	n.leader = 0
	if n.mayLead() {
		n.resetRole(preCandidate)
		n.askVoters(Message{Kind: msgPreVote, Term: n.log.Term + 1})
	}
}

func (n *Node) startElection(isHandover bool) {
	n.resetRole(candidate)
	n.log.setVote(n.log.Term+1, n.id)
	log.Printf("became candidate at term %d", n.log.Term)
	n.askVoters(Message{Kind: msgVote, IsHandover: isHandover})
}

func (n *Node) askVoters(m Message) {
	m.Index = n.log.last()
	m.LogTerm = n.log.at(m.Index).Term
	for id, status := range n.members {
		if status == voter && id != n.id {
			n.send(id, m)
		}
	}
}

// onVoteRequest does not look at the members, since the candidate may know newer ones.
func (n *Node) onVoteRequest(m Message) {
	last := n.log.at(n.log.last())
	isUpToDate := m.LogTerm > last.Term || m.LogTerm == last.Term && m.Index >= last.Index
	isFree := m.Term > n.log.Term || n.log.Vote == 0 || n.log.Vote == m.From

	switch {
	case !isUpToDate || !isFree:
		n.send(m.From, Message{Kind: msgRefused})
	case m.Kind == msgPreVote:
		n.send(m.From, Message{Kind: msgPreVoteGranted, Term: m.Term})
	default:
		n.log.setVote(m.Term, m.From)
		n.elapsed = 0
		n.send(m.From, Message{Kind: msgVoteGranted})
	}
}

func (n *Node) onVoteGranted(m Message) {
	isPreVote := n.role == preCandidate && m.Kind == msgPreVoteGranted && m.Term == n.log.Term+1
	isVote := n.role == candidate && m.Kind == msgVoteGranted
	if !isPreVote && !isVote {
		return
	}

	n.votes[m.From] = true
	if !n.members.hasQuorum(func(id int) bool { return n.votes[id] }) {
		return
	}

	if isPreVote {
		n.startElection(false)
	} else {
		n.becomeLeader()
	}
}

func (n *Node) becomeLeader() {
	n.resetRole(leader)
	n.leader = n.id
	n.peers = map[int]*Peer{}
	n.refreshPeers()
	log.Printf("became leader at term %d", n.log.Term)

	// An empty entry commits those of earlier terms.
	n.propose(Entry{})
	n.termStart = n.log.last()
	n.heartbeat()
}

// checkQuorum ends a leadership that hears too few voters, so that they can elect another.
func (n *Node) checkQuorum() {
	if n.elapsed < 2*electionTicks {
		return
	}
	n.elapsed = 0

	if !n.members.hasQuorum(func(id int) bool { return id == n.id || n.peers[id].isActive }) {
		n.becomeFollower(n.log.Term)
	}
	for _, peer := range n.peers {
		peer.isActive = false
	}
}
