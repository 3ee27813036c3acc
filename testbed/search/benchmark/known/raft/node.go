package main

import (
	cryptorand "crypto/rand"
	"encoding/binary"
	"math/rand"
	"time"
)

const tickInterval = 100 * time.Millisecond

type Role int

const (
	follower Role = iota
	preCandidate
	candidate
	leader
)

// A Node belongs to the goroutine of run. Other goroutines send functions to its events.
type Node struct {
	id     int
	dir    string
	events chan func()
	links  []*Link // by id, less one

	log      *Log
	state    State
	members  Members // the newest in the log, committed or not
	snapshot Snapshot
	incoming *Incoming
	requests []*Request

	role    Role
	leader  int // 0 if unknown
	elapsed int // ticks since the last sign of a leader, or the last check of the quorum
	timeout int
	votes   map[int]bool

	// Only a leader uses these.
	peers     map[int]*Peer
	termStart int // index of its first entry
	round     int // number of its last heartbeat
	reads     []PendingRead
	orders    int // number of requests that it has taken from operators
}

func newNode(id int, hosts []string, dir string) *Node {
	var seed int64
	must(binary.Read(cryptorand.Reader, binary.BigEndian, &seed))
	rand.Seed(seed)

	n := &Node{id: id, dir: dir, events: make(chan func(), 256)}
	n.state = State{Data: map[string]string{}, Members: Members{}}
	for i, host := range hosts {
		n.links = append(n.links, newLink(host))
		n.state.Members[i+1] = voter
	}

	n.log = openLog(dir)
	n.loadSnapshot()
	n.refreshMembers()
	n.becomeFollower(n.log.Term)
	return n
}

func (n *Node) run() {
	ticker := time.NewTicker(tickInterval)
	for {
		select {
		case <-ticker.C:
			n.tick()
		case event := <-n.events:
			event()
		}

		// Events that have piled up share one sync.
		for waiting := len(n.events); waiting > 0; waiting-- {
			(<-n.events)()
		}
		n.finishBatch()
	}
}

// finishBatch makes the effects of some events durable, and only then lets others see them.
func (n *Node) finishBatch() {
	n.submitRequests()
	n.log.sync()

	if n.role == leader {
		n.advanceCommit()
		n.replicate()
		n.confirmReads()
	}
	n.applyCommitted()
	n.answerReads()
	if n.role == leader && !n.mayLead() {
		n.becomeFollower(n.log.Term)
	}

	for _, link := range n.links {
		link.flush()
	}
	n.compact()
}

func (n *Node) tick() {
	n.elapsed++
	n.expireRequests()

	if n.role == leader {
		n.expireTransfers()
		n.promoteLearners()
		n.heartbeat()
		n.checkQuorum()
	} else if n.elapsed >= n.timeout {
		n.startPreVote()
	}
}

func (n *Node) receive(m Message) {
	if !n.checkTerm(m) {
		return
	}

	switch m.Kind {
	case msgPreVote, msgVote:
		n.onVoteRequest(m)
	case msgPreVoteGranted, msgVoteGranted:
		n.onVoteGranted(m)
	case msgTakeOver:
		n.startElection(true)
	case msgAppend:
		n.follow(m.From)
		n.onAppend(m)
	case msgCommit:
		n.log.commitTo(m.Commit)
	case msgChunk:
		n.follow(m.From)
		n.onChunk(m)
	case msgReadIndex:
		n.onReadIndex(m.ID, m.Index)
	default:
		n.receiveAsLeader(m)
	}
}

func (n *Node) receiveAsLeader(m Message) {
	peer := n.peers[m.From]
	if peer == nil {
		return
	}
	peer.isActive = true
	peer.round = max(peer.round, m.Round)

	switch m.Kind {
	case msgAccepted:
		peer.onAccepted(m.Index)
	case msgRejected:
		n.onRejected(peer, m)
	case msgChunkStored:
		n.onChunkStored(peer, m)
	case msgPropose:
		n.propose(Entry{ID: m.ID, Command: m.Command})
	case msgRead:
		n.startRead(m.From, m.ID)
	}
}

// send queues a message until the end of the batch. Its term defaults to the current one.
func (n *Node) send(to int, m Message) {
	m.From = n.id
	if m.Term == 0 {
		m.Term = n.log.Term
	}
	n.links[to-1].add(m)
}
