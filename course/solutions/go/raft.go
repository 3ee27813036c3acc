package main

// Raft, after figures 2 and 13 of the paper.

import (
	cryptorand "crypto/rand"
	"encoding/binary"
	"math/rand"
	"time"
)

const (
	heartbeatInterval  = 100 * time.Millisecond
	minElectionTimeout = 800 * time.Millisecond
	maxElectionTimeout = 1600 * time.Millisecond
	maxEntriesPerRPC   = 100
	// No snapshot can remove uncommitted entries, so a leader accepts only this many.
	maxUncommitted = 100
)

type Role int

const (
	Follower Role = iota
	Candidate
	Leader
)

type LogEntry struct {
	Index   int
	Term    int
	Command Command
}

type RequestVoteArgs struct {
	Term         int
	CandidateId  string
	LastLogIndex int
	LastLogTerm  int
}

type RequestVoteReply struct {
	Term        int
	VoteGranted bool
}

type AppendEntriesArgs struct {
	Term         int
	LeaderId     string
	PrevLogIndex int
	PrevLogTerm  int
	Entries      []LogEntry
	LeaderCommit int
}

type AppendEntriesReply struct {
	Term    int
	Success bool
	// Hints after a refusal: the follower's term at PrevLogIndex, and its first index of that
	// term. If it has no such entry, they are 0 and the index that it needs next.
	ConflictTerm  int
	ConflictIndex int
}

type InstallSnapshotArgs struct {
	Term              int
	LeaderId          string
	LastIncludedIndex int
	LastIncludedTerm  int
	Data              []byte
}

type InstallSnapshotReply struct {
	Term int
}

// Service is the state machine on top of Raft. Its methods must not call Start.
type Service interface {
	Apply(Command)
	Snapshot() []byte
	Restore([]byte)
}

type Raft struct {
	node      *Node
	me        string
	peers     []string // the other nodes of the group
	persister *Persister
	service   Service
	random    *rand.Rand

	// Persistent state.
	currentTerm int
	votedFor    string
	snapshot    Snapshot
	log         []LogEntry // the entries after the snapshot

	// Volatile state.
	role        Role
	leaderId    string // the leader of currentTerm, if known
	commitIndex int
	lastApplied int
	timer       *Timer // the next heartbeat of a leader, or else the election timeout

	// Volatile state of a leader.
	nextIndex  map[string]int
	matchIndex map[string]int
	inFlight   map[string]bool // whether a reply is expected; this only saves messages
}

// MakeRaft recovers the state of a node, and starts it as a follower.
func MakeRaft(n *Node, group []string, persister *Persister, service Service) *Raft {
	var seed int64
	check(binary.Read(cryptorand.Reader, binary.LittleEndian, &seed))
	rf := &Raft{
		node: n, me: n.ID, peers: without(group, n.ID), persister: persister, service: service,
		random: rand.New(rand.NewSource(seed)),
	}
	var hard HardState
	hard, rf.snapshot, rf.log = persister.Recover()
	rf.currentTerm, rf.votedFor = hard.CurrentTerm, hard.VotedFor
	if rf.snapshot.Index > 0 {
		rf.restoreSnapshot()
	}
	serveRPC(n, "RequestVote", rf.RequestVote)
	serveRPC(n, "AppendEntries", rf.AppendEntries)
	serveRPC(n, "InstallSnapshot", rf.InstallSnapshot)
	rf.resetElectionTimer()
	return rf
}

// serveRPC registers a handler. Its reply is sent when it returns.
func serveRPC[Args, Reply any](n *Node, method string, handler func(*Args, *Reply)) {
	n.Handle(method, func(m *Message) {
		var args Args
		var reply Reply
		m.Decode(&args)
		handler(&args, &reply)
		n.Reply(m, method+"Reply", reply)
	})
}

// callRPC sends a request. The callback runs at most once, and perhaps much later.
func callRPC[Reply any](n *Node, peer, method string, args any, callback func(*Reply)) {
	n.Call(peer, method, args, func(m *Message) {
		var reply Reply
		m.Decode(&reply)
		callback(&reply)
	})
}

// The log.

func (rf *Raft) lastIndex() int { return rf.snapshot.Index + len(rf.log) }

// position returns where the entry with an index is in rf.log.
func (rf *Raft) position(index int) int { return index - rf.snapshot.Index - 1 }

// termAt needs an index from that of the snapshot to the last.
func (rf *Raft) termAt(index int) int {
	if index == rf.snapshot.Index {
		return rf.snapshot.Term
	}
	return rf.log[rf.position(index)].Term
}

func (rf *Raft) appendToLog(entries ...LogEntry) {
	rf.log = append(rf.log, entries...)
	rf.persister.Append(entries)
}

// truncateLog removes the entry with an index, and all that follow.
func (rf *Raft) truncateLog(index int) {
	rf.log = rf.log[:rf.position(index)]
	rf.persister.Truncate(len(rf.log))
}

// Unapplied returns the entries that the service has not seen yet.
func (rf *Raft) Unapplied() []LogEntry { return rf.log[rf.position(rf.lastApplied+1):] }

// Terms and elections.

func (rf *Raft) isMajority(count int) bool { return 2*count > len(rf.peers)+1 }

// persist saves the term and the vote. It comes before any message that depends on them.
func (rf *Raft) persist() {
	rf.persister.SaveHardState(HardState{rf.currentTerm, rf.votedFor})
}

// observeTerm is called with the term of every request and reply.
func (rf *Raft) observeTerm(term int) {
	if term <= rf.currentTerm {
		return
	}
	rf.currentTerm, rf.votedFor, rf.leaderId = term, "", ""
	rf.persist()
	if rf.role == Leader {
		rf.node.Send("splitbrain", "follower", nil)
		rf.resetElectionTimer()
	}
	rf.role = Follower
}

// stillCurrent says whether the node has the role and the term in which it sent a request.
// Otherwise the reply means nothing.
func (rf *Raft) stillCurrent(role Role, requestTerm int) bool {
	return rf.role == role && rf.currentTerm == requestTerm
}

func (rf *Raft) setTimer(delay time.Duration, fire func()) {
	rf.node.Cancel(rf.timer)
	rf.timer = rf.node.After(delay, fire)
}

func (rf *Raft) resetElectionTimer() {
	jitter := time.Duration(rf.random.Int63n(int64(maxElectionTimeout - minElectionTimeout)))
	rf.setTimer(minElectionTimeout+jitter, rf.startElection)
}

func (rf *Raft) startElection() {
	rf.role, rf.leaderId = Candidate, ""
	rf.currentTerm++
	rf.votedFor = rf.me
	rf.persist()
	rf.resetElectionTimer()

	args := RequestVoteArgs{
		Term:         rf.currentTerm,
		CandidateId:  rf.me,
		LastLogIndex: rf.lastIndex(),
		LastLogTerm:  rf.termAt(rf.lastIndex()),
	}
	votes := 0
	countVote := func() {
		votes++
		if rf.isMajority(votes) {
			rf.becomeLeader()
		}
	}
	countVote() // its own
	for _, peer := range rf.peers {
		callRPC(rf.node, peer, "RequestVote", args, func(reply *RequestVoteReply) {
			rf.observeTerm(reply.Term)
			if rf.stillCurrent(Candidate, args.Term) && reply.VoteGranted {
				countVote()
			}
		})
	}
}

func (rf *Raft) RequestVote(args *RequestVoteArgs, reply *RequestVoteReply) {
	rf.observeTerm(args.Term)
	reply.Term = rf.currentTerm
	if args.Term < rf.currentTerm {
		return
	}
	// One vote in a term.
	if rf.votedFor != "" && rf.votedFor != args.CandidateId {
		return
	}
	if !rf.isUpToDate(args.LastLogIndex, args.LastLogTerm) {
		return
	}
	if rf.votedFor != args.CandidateId {
		rf.votedFor = args.CandidateId
		rf.persist()
	}
	reply.VoteGranted = true
	rf.resetElectionTimer()
}

// isUpToDate is the election restriction of section 5.4.1.
func (rf *Raft) isUpToDate(lastLogIndex, lastLogTerm int) bool {
	myTerm := rf.termAt(rf.lastIndex())
	return lastLogTerm > myTerm || lastLogTerm == myTerm && lastLogIndex >= rf.lastIndex()
}

func (rf *Raft) becomeLeader() {
	rf.role, rf.leaderId = Leader, rf.me
	rf.nextIndex, rf.matchIndex = map[string]int{}, map[string]int{}
	rf.inFlight = map[string]bool{}
	for _, peer := range rf.peers {
		rf.nextIndex[peer] = rf.lastIndex() + 1
	}
	rf.node.Send("splitbrain", "leader", map[string]int{"term": rf.currentTerm})
	rf.setTimer(heartbeatInterval, rf.heartbeat)
	rf.Start(Command{Op: OpNoop}) // It commits the entries of older terms.
}

// Replication: the leader.

func (rf *Raft) IsLeader() bool { return rf.role == Leader }

// LeaderId returns the leader of the current term, or "".
func (rf *Raft) LeaderId() string { return rf.leaderId }

// HasRoom says whether the log can take another command.
func (rf *Raft) HasRoom() bool { return rf.lastIndex()-rf.commitIndex < maxUncommitted }

// Start adds a command to the log of a leader. It may never be committed.
func (rf *Raft) Start(cmd Command) {
	rf.appendToLog(LogEntry{Index: rf.lastIndex() + 1, Term: rf.currentTerm, Command: cmd})
	for _, peer := range rf.peers {
		rf.replicateIfIdle(peer)
	}
	rf.persister.Sync() // The leader's own copy counts only after this.
	rf.matchIndex[rf.me] = rf.lastIndex()
	rf.advanceCommitIndex()
}

// heartbeat also repeats whatever was lost.
func (rf *Raft) heartbeat() {
	for _, peer := range rf.peers {
		rf.replicate(peer)
	}
	rf.setTimer(heartbeatInterval, rf.heartbeat)
}

func (rf *Raft) replicateIfIdle(peer string) {
	if !rf.inFlight[peer] && rf.nextIndex[peer] <= rf.lastIndex() {
		rf.replicate(peer)
	}
}

func (rf *Raft) replicate(peer string) {
	rf.inFlight[peer] = true
	if rf.nextIndex[peer] <= rf.snapshot.Index {
		rf.sendInstallSnapshot(peer)
	} else {
		rf.sendAppendEntries(peer)
	}
}

func (rf *Raft) sendAppendEntries(peer string) {
	next := rf.nextIndex[peer]
	entries := rf.log[rf.position(next):]
	args := AppendEntriesArgs{
		Term:         rf.currentTerm,
		LeaderId:     rf.me,
		PrevLogIndex: next - 1,
		PrevLogTerm:  rf.termAt(next - 1),
		Entries:      append([]LogEntry{}, entries[:min(len(entries), maxEntriesPerRPC)]...),
		LeaderCommit: rf.commitIndex,
	}
	callRPC(rf.node, peer, "AppendEntries", args, func(reply *AppendEntriesReply) {
		rf.observeTerm(reply.Term)
		if !rf.stillCurrent(Leader, args.Term) {
			return
		}
		if reply.Success {
			// What the follower has follows from the request, not from the log as it is now.
			rf.acknowledged(peer, args.PrevLogIndex+len(args.Entries))
		} else if rf.nextIndex[peer] == args.PrevLogIndex+1 { // Otherwise the refusal is old.
			rf.backUp(peer, reply)
		}
	})
}

// acknowledged notes that the log of a peer matches up to an index.
func (rf *Raft) acknowledged(peer string, index int) {
	// Replies arrive in any order, and matchIndex never goes back.
	if index < rf.matchIndex[peer] {
		return
	}
	rf.matchIndex[peer] = index
	rf.nextIndex[peer] = index + 1
	rf.inFlight[peer] = false
	rf.advanceCommitIndex()
	rf.replicateIfIdle(peer)
}

// backUp lowers nextIndex after a refusal, by a whole term at a time.
func (rf *Raft) backUp(peer string, reply *AppendEntriesReply) {
	next := reply.ConflictIndex
	for index := rf.nextIndex[peer] - 1; index > rf.snapshot.Index; index-- {
		if rf.termAt(index) == reply.ConflictTerm {
			next = index + 1
			break
		}
	}
	if next <= rf.matchIndex[peer] {
		next = rf.matchIndex[peer] + 1
	}
	if next < rf.nextIndex[peer] {
		rf.nextIndex[peer] = next
		rf.replicate(peer)
	}
}

func (rf *Raft) advanceCommitIndex() {
	for index := rf.lastIndex(); index > rf.commitIndex; index-- {
		// Counting copies commits only entries of the current term (figure 8).
		if rf.termAt(index) != rf.currentTerm {
			break
		}
		copies := 0
		for _, match := range rf.matchIndex {
			if match >= index {
				copies++
			}
		}
		if rf.isMajority(copies) {
			rf.commit(index)
			break
		}
	}
}

// Replication: the follower.

// acceptLeader says whether a request comes from the leader of the current term.
func (rf *Raft) acceptLeader(term int, leaderId string) bool {
	rf.observeTerm(term)
	if term < rf.currentTerm {
		return false
	}
	rf.role, rf.leaderId = Follower, leaderId
	rf.resetElectionTimer()
	return true
}

func (rf *Raft) AppendEntries(args *AppendEntriesArgs, reply *AppendEntriesReply) {
	accepted := rf.acceptLeader(args.Term, args.LeaderId)
	reply.Term = rf.currentTerm
	if !accepted {
		return
	}

	// The consistency check. What the snapshot covers is committed, and so it matches.
	if args.PrevLogIndex > rf.lastIndex() {
		reply.ConflictIndex = rf.lastIndex() + 1
		return
	}
	if args.PrevLogIndex > rf.snapshot.Index && rf.termAt(args.PrevLogIndex) != args.PrevLogTerm {
		reply.ConflictTerm = rf.termAt(args.PrevLogIndex)
		first := args.PrevLogIndex
		for first-1 > rf.snapshot.Index && rf.termAt(first-1) == reply.ConflictTerm {
			first--
		}
		reply.ConflictIndex = first
		return
	}

	// Only a conflict removes entries. A late request must leave newer ones alone.
	for i, entry := range args.Entries {
		if entry.Index <= rf.snapshot.Index {
			continue
		}
		if entry.Index <= rf.lastIndex() && rf.termAt(entry.Index) != entry.Term {
			rf.truncateLog(entry.Index)
		}
		if entry.Index > rf.lastIndex() {
			rf.appendToLog(args.Entries[i:]...)
			break
		}
	}
	rf.persister.Sync() // A follower syncs entries before it acknowledges them.
	reply.Success = true

	// Entries beyond those of this request may differ from the leader's.
	lastNewIndex := args.PrevLogIndex + len(args.Entries)
	rf.commit(min(args.LeaderCommit, lastNewIndex))
}

// commit applies the entries up to an index, and takes a snapshot if one is due.
func (rf *Raft) commit(index int) {
	if index <= rf.commitIndex {
		return
	}
	rf.commitIndex = index
	for rf.lastApplied < rf.commitIndex {
		rf.lastApplied++
		rf.service.Apply(rf.log[rf.position(rf.lastApplied)].Command)
	}
	if rf.persister.LogIsFull() {
		rf.saveSnapshot(Snapshot{rf.lastApplied, rf.termAt(rf.lastApplied), rf.service.Snapshot()})
	}
}

// Snapshots.

// entriesAfter returns the entries that follow a snapshot. They are kept, as the node may have
// acknowledged them, unless the log disagrees with the snapshot about its last entry.
func entriesAfter(snapshot Snapshot, entries []LogEntry) []LogEntry {
	for i, entry := range entries {
		if entry.Index == snapshot.Index && entry.Term == snapshot.Term {
			return append([]LogEntry{}, entries[i+1:]...)
		}
	}
	return nil
}

func (rf *Raft) saveSnapshot(snapshot Snapshot) {
	rf.log = entriesAfter(snapshot, rf.log)
	rf.snapshot = snapshot
	rf.persister.SaveSnapshot(rf.snapshot, rf.log)
}

func (rf *Raft) restoreSnapshot() {
	rf.service.Restore(rf.snapshot.Data)
	rf.commitIndex, rf.lastApplied = rf.snapshot.Index, rf.snapshot.Index
}

func (rf *Raft) sendInstallSnapshot(peer string) {
	args := InstallSnapshotArgs{
		Term:              rf.currentTerm,
		LeaderId:          rf.me,
		LastIncludedIndex: rf.snapshot.Index,
		LastIncludedTerm:  rf.snapshot.Term,
		Data:              rf.snapshot.Data,
	}
	callRPC(rf.node, peer, "InstallSnapshot", args, func(reply *InstallSnapshotReply) {
		rf.observeTerm(reply.Term)
		if rf.stillCurrent(Leader, args.Term) {
			rf.acknowledged(peer, args.LastIncludedIndex)
		}
	})
}

func (rf *Raft) InstallSnapshot(args *InstallSnapshotArgs, reply *InstallSnapshotReply) {
	accepted := rf.acceptLeader(args.Term, args.LeaderId)
	reply.Term = rf.currentTerm
	if !accepted {
		return
	}
	// A late snapshot must not take the state back.
	if args.LastIncludedIndex <= rf.commitIndex {
		return
	}
	rf.saveSnapshot(Snapshot{args.LastIncludedIndex, args.LastIncludedTerm, args.Data})
	rf.restoreSnapshot()
}
