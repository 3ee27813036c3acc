package main

import (
	"crypto/rand"
	"encoding/json"
	"log"
	"math"
	"math/big"
	"os"
	"path/filepath"
	"time"
)

const (
	tickInterval   = 100 * time.Millisecond
	heartbeatTicks = 2
	electionTicks  = 8

	nobody = 0
)

type Role string

const (
	Follower     Role = "follower"
	PreCandidate Role = "pre-candidate"
	Candidate    Role = "candidate"
	Leader       Role = "leader"
)

type Peer struct {
	Progress
	id     int
	link   Link
	outbox []byte
}

// Node belongs to the goroutine of run. Others use only its channels. Times are in ticks.
type Node struct {
	id       int
	dir      string
	peers    []*Peer
	inbox    chan Message
	newCalls chan *Call
	now      int

	ballot     Ballot
	role       Role
	leader     int
	leaderSeen int
	electionAt int
	votes      map[int]bool

	log      *Log
	snapshot Snapshot
	config   Config
	commit   int
	applied  int
	store    Store

	calls      []*Call
	lastCallID int
	reads      []*Read
	round      int
}

func openNode(id int, dir string) *Node {
	n := &Node{
		id:       id,
		dir:      dir,
		inbox:    make(chan Message, 256),
		newCalls: make(chan *Call, 256),
		role:     Follower,
		store:    Store{},

		// Ids must differ from those of other nodes, and of earlier processes.
		lastCallID: randomBelow(math.MaxInt / 2),
	}

	// The previous process may have died between a rename and its sync.
	syncDirectory(dir)
	snapshot := Snapshot{Config: Config{Voters: firstVoters}}
	loadFile(filepath.Join(dir, "snapshot"), &snapshot)
	loadFile(filepath.Join(dir, "ballot"), &n.ballot)

	n.log = openLog(dir)
	if n.log.base.Index > snapshot.Index {
		log.Fatalf("fatal: entries %d to %d are missing", snapshot.Index+1, n.log.base.Index)
	}
	n.restore(snapshot)

	n.postponeElection()
	log.Printf("starts in term %d with entries up to %d", n.ballot.Term, n.log.last().Index)
	return n
}

func (n *Node) run(stop <-chan os.Signal) {
	ticker := time.NewTicker(tickInterval)
	for {
		select {
		case <-stop:
			return
		case <-ticker.C:
			n.tick()
		case message := <-n.inbox:
			n.receive(message)
		case call := <-n.newCalls:
			n.admit(call)
		}

		// All that has arrived shares one sync.
		for count := len(n.inbox); count > 0; count-- {
			n.receive(<-n.inbox)
		}
		for count := len(n.newCalls); count > 0; count-- {
			n.admit(<-n.newCalls)
		}
		n.finishBatch()
	}
}

// finishBatch makes the log durable before anything that depends on it leaves the node.
func (n *Node) finishBatch() {
	n.dispatchCalls()
	n.log.sync()

	if n.role == Leader {
		n.advanceCommit()
		n.startReads()
		n.confirmReads()
		for _, peer := range n.peers {
			n.replicate(peer)
		}
		if !n.mayLead() {
			n.follow(nobody)
		}
	}

	for _, peer := range n.peers {
		if len(peer.outbox) > 0 {
			peer.link.send(peer.outbox)
			peer.outbox = nil
		}
	}

	n.applyCommitted()
	n.settleCalls()
	n.snapshotIfDue()
}

func (n *Node) tick() {
	n.now++

	switch {
	case n.role != Leader:
		if n.now >= n.electionAt {
			n.startPreVote()
		}
	case !n.hasQuorum(func(peer *Peer) bool { return n.now-peer.heardAt <= 2*electionTicks }):
		n.follow(nobody)
	case n.now%heartbeatTicks == 0:
		n.sendHeartbeats()
	}
}

func (n *Node) receive(message Message) {
	if !n.checkTerm(message) {
		return
	}

	switch message.Kind {
	case PreVote:
		n.onPreVote(message)
	case Vote:
		n.onVote(message)
	case PreVoteReply:
		if n.role == PreCandidate && n.countVote(message) {
			n.startElection()
		}
	case VoteReply:
		if n.role == Candidate && n.countVote(message) {
			n.lead()
		}
	case Append:
		n.onAppend(message)
	case InstallSnapshot:
		n.onInstallSnapshot(message)
	case AppendReply:
		n.onAppendReply(message)
	case Heartbeat:
		n.onCommitted(message)
		n.send(message.From, Message{Kind: HeartbeatReply, Round: message.Round})
	case HeartbeatReply:
		n.onHeartbeatReply(message)
	case Committed:
		n.onCommitted(message)
	case Forward:
		n.submit(message.From, message.Command)
	case ReadIndex:
		n.allowRead(message.Command.ID, message.Index)
	}
}

// send queues a message until the end of the batch. Its term defaults to the current one.
func (n *Node) send(to int, message Message) {
	message.From = n.id
	if message.Term == 0 {
		message.Term = n.ballot.Term
	}
	line, err := json.Marshal(message)
	check(err)

	peer := n.peer(to)
	peer.outbox = append(append(peer.outbox, line...), '\n')
}

func (n *Node) peer(id int) *Peer {
	for _, peer := range n.peers {
		if peer.id == id {
			return peer
		}
	}
	panic("unknown peer")
}

func randomBelow(limit int) int {
	value, err := rand.Int(rand.Reader, big.NewInt(int64(limit)))
	check(err)
	return int(value.Int64())
}
