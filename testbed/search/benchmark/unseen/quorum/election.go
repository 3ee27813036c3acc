package main

import (
	"log"
	"path/filepath"
)

type Ballot struct {
	Term     int
	VotedFor int
}

func (n *Node) saveBallot(ballot Ballot) {
	saveFile(filepath.Join(n.dir, "ballot"), ballot)
	n.ballot = ballot
}

// checkTerm adopts a newer term, and returns whether the message is still of interest.
func (n *Node) checkTerm(message Message) bool {
	if message.Term < n.ballot.Term {
		// The sender may have no other way to learn that it is behind.
		switch message.Kind {
		case Heartbeat:
			n.send(message.From, Message{Kind: HeartbeatReply})
		case PreVote:
			n.send(message.From, Message{Kind: PreVoteReply})
		}
		return false
	}

	// A pre-vote is about a term that has not begun.
	tentative := message.Kind == PreVote || message.Kind == PreVoteReply && message.Accepted
	if message.Term > n.ballot.Term && !tentative {
		n.saveBallot(Ballot{Term: message.Term})
		n.follow(nobody)
	}
	return true
}

func (n *Node) follow(leader int) {
	if n.role == Leader {
		log.Print("steps down")
		n.reads = nil
	}

	n.role = Follower
	n.leader = leader
	n.leaderSeen = n.now
	n.postponeElection()
}

func (n *Node) postponeElection() {
	n.electionAt = n.now + electionTicks + randomBelow(electionTicks)
}

// startPreVote asks whether an election could succeed, so that a lone node deposes no leader.
func (n *Node) startPreVote() {
	n.follow(nobody)
	if n.mayLead() {
		n.role = PreCandidate
		n.askVoters(PreVote, n.ballot.Term+1)
	}
}

func (n *Node) startElection() {
	n.saveBallot(Ballot{Term: n.ballot.Term + 1, VotedFor: n.id})
	n.role = Candidate
	n.postponeElection()
	n.askVoters(Vote, n.ballot.Term)
}

func (n *Node) askVoters(kind Kind, term int) {
	n.votes = map[int]bool{}

	last := n.log.last()
	for _, voter := range n.config.Voters.without(n.id) {
		n.send(voter, Message{Kind: kind, Term: term, Position: &last})
	}
}

func (n *Node) onPreVote(request Message) {
	hasLeader := n.role == Leader || n.leader != nobody && n.now-n.leaderSeen < electionTicks-1

	reply := Message{Kind: PreVoteReply}
	if !hasLeader && request.Term > n.ballot.Term && n.supports(*request.Position) {
		reply.Accepted = true
		reply.Term = request.Term
	}
	n.send(request.From, reply)
}

func (n *Node) onVote(request Message) {
	if n.ballot.VotedFor == nobody && n.supports(*request.Position) {
		n.saveBallot(Ballot{Term: request.Term, VotedFor: request.From})
		n.postponeElection()
	}
	n.send(request.From, Message{Kind: VoteReply, Accepted: n.ballot.VotedFor == request.From})
}

// supports returns whether a candidate whose log ends at that position can get our vote.
func (n *Node) supports(theirs Position) bool {
	ours := n.log.last()
	return theirs.Term > ours.Term || theirs.Term == ours.Term && theirs.Index >= ours.Index
}

func (n *Node) countVote(reply Message) (won bool) {
	n.votes[reply.From] = reply.Accepted
	return n.hasQuorum(func(peer *Peer) bool { return n.votes[peer.id] })
}

func (n *Node) lead() {
	log.Printf("leads term %d", n.ballot.Term)
	n.role = Leader
	n.leader = n.id
	for _, peer := range n.peers {
		peer.Progress = Progress{next: n.log.last().Index + 1, heardAt: n.now}
	}

	// Entries of earlier terms commit only together with one of this term.
	n.propose(Entry{})
}
