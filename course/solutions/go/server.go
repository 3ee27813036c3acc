package main

// The store on top of Raft. Every operation, also a read, is an entry in the log of the group
// that owns the keys. The node that a client asks sends the command to the leader of that group
// until it has a result. The sessions in the state machine make those retries safe.
//
// A move has three steps, and each is an entry:
//  1. `move` in the first group freezes it.
//  2. `install` in the second group brings the frozen state.
//  3. `move` in the second group succeeds, and the operator gets its reply.

import (
	"os"
	"time"
)

const (
	retryInterval = 200 * time.Millisecond
	clientTimeout = time.Second // After this time, a client no longer waits.
	maxRedirects  = 3           // so many retries of a command do not wait for retryInterval
)

const (
	firstGroup  = 0
	secondGroup = 1
)

type ForwardArgs struct {
	Command Command
}

type ForwardReply struct {
	Result     Result
	LeaderHint string `json:",omitempty"`
}

// commandID is the same in all copies of a command.
type commandID struct {
	client string
	msgID  int64
}

func (c Command) id() commandID { return commandID{c.Client, c.MsgID} }

// submission is a command for which this node wants a result.
type submission struct {
	cmd       Command
	deadline  time.Time // zero if there is none
	done      func(Result)
	finished  bool
	redirects int
	timer     *Timer
}

type Server struct {
	node   *Node
	rf     *Raft
	state  *State
	groups [][]string
	group  int // the group of this node

	// Who waits for which command. An index would not do: another entry may take its place.
	waiters map[commandID][]func(Result)

	// These guide requests. Safety does not depend on them.
	firstIsFrozen bool // whether the first group has refused a command
	remoteLeader  int  // which node of the other group to ask
	handingOver   bool
}

func groupsFromEnv() [][]string {
	var groups [][]string
	fromJSON([]byte(os.Getenv("SPLITBRAIN_GROUPS")), &groups)
	return groups
}

// startServer starts a node of stage 4, 5 or 6. In stage 4, disk is nil.
func startServer(n *Node, groups [][]string, disk *Disk) {
	s := &Server{node: n, groups: groups, waiters: map[commandID][]func(Result){}}
	if contains(groups[firstGroup], n.ID) {
		s.group, s.state = firstGroup, NewState(Serving)
	} else {
		s.group, s.state = secondGroup, NewState(Waiting)
	}
	if disk != nil {
		n.SetBoot(disk.CountBoot())
	}
	s.rf = MakeRaft(n, groups[s.group], &Persister{disk: disk}, s)
	handleClients(n, s.onClient, OpRead, OpWrite, OpCas)
	if len(groups) > 1 {
		handleClients(n, s.onClient, OpMove)
	}
	n.Handle("Forward", s.onForward)
}

// The node that a client asks.

// onClient replies with the result, or not at all: without one, the outcome is unknown.
func (s *Server) onClient(request *Message, cmd Command) {
	s.attempt(&submission{
		cmd:      cmd,
		deadline: s.node.Now.Add(clientTimeout),
		done:     func(result Result) { answer(s.node, request, result) },
	})
}

// owner returns the group that owns the keys, or will next, as far as this node knows.
func (s *Server) owner() int {
	if s.firstIsFrozen || s.state.Phase == Frozen || s.state.Phase == Received {
		return secondGroup
	}
	return firstGroup
}

// attempt sends a command to the presumed leader of the owner, and plans the next attempt.
func (s *Server) attempt(sub *submission) {
	if !sub.deadline.IsZero() && !s.node.Now.Before(sub.deadline) {
		return
	}
	group, leader, guess := s.owner(), s.rf.LeaderId(), s.remoteLeader
	if group != s.group {
		leader = s.groups[group][guess]
	}
	answered := false
	sub.timer = s.node.After(retryInterval, func() {
		if group != s.group && !answered && s.remoteLeader == guess {
			s.remoteLeader = (guess + 1) % len(s.groups[group])
		}
		s.attempt(sub)
	})
	onReply := func(reply *ForwardReply) {
		answered = reply.Result.Err != ErrWrongLeader || reply.LeaderHint != ""
		s.onForwardReply(sub, group, reply)
	}
	switch leader {
	case "": // Wait for an election.
	case s.node.ID:
		s.propose(sub.cmd, func(result Result) { onReply(&ForwardReply{Result: result}) })
	default:
		callRPC(s.node, leader, "Forward", ForwardArgs{sub.cmd}, onReply)
	}
}

func (s *Server) onForwardReply(sub *submission, group int, reply *ForwardReply) {
	if sub.finished {
		return
	}
	// A refusal never reaches the client, as another copy of the command may take effect.
	switch reply.Result.Err {
	case ErrWrongLeader:
		for i, id := range s.groups[group] {
			if group != s.group && id == reply.LeaderHint {
				s.remoteLeader = i
				s.redirect(sub)
			}
		}
	case ErrWrongGroup:
		if group == firstGroup {
			s.firstIsFrozen = true
			s.redirect(sub)
		}
	default:
		sub.finished = true
		s.node.Cancel(sub.timer)
		sub.done(reply.Result)
	}
}

// redirect brings the next attempt forward, as there is a better place to ask.
func (s *Server) redirect(sub *submission) {
	if sub.redirects < maxRedirects {
		sub.redirects++
		s.node.Cancel(sub.timer)
		sub.timer = s.node.After(0, func() { s.attempt(sub) })
	}
}

// The leader.

func (s *Server) onForward(m *Message) {
	var args ForwardArgs
	m.Decode(&args)
	if !s.rf.IsLeader() {
		s.node.Reply(m, "ForwardReply", ForwardReply{Result{Err: ErrWrongLeader}, s.rf.LeaderId()})
		return
	}
	s.propose(args.Command, func(result Result) {
		s.node.Reply(m, "ForwardReply", ForwardReply{Result: result})
	})
}

// propose puts a command into the log of this leader, and calls done if it is applied.
func (s *Server) propose(cmd Command, done func(Result)) {
	if !s.rf.HasRoom() {
		return
	}
	s.waiters[cmd.id()] = append(s.waiters[cmd.id()], done)
	for _, entry := range s.rf.Unapplied() {
		if entry.Command.id() == cmd.id() {
			return // An earlier attempt is still on its way.
		}
	}
	s.rf.Start(cmd)
}

// handOver sends the frozen state to the second group, until that has committed it. Every new
// leader of the first group gets here through its no-op, so a move outlives its leader.
func (s *Server) handOver() {
	if s.state.Phase != Frozen || !s.rf.IsLeader() || s.handingOver {
		return
	}
	s.handingOver = true
	install := Command{Op: OpInstall, Client: s.node.ID, Data: s.Snapshot()}
	s.attempt(&submission{cmd: install, done: func(Result) {}})
}

// The Service of Raft.

func (s *Server) Apply(cmd Command) {
	result := s.state.Apply(cmd)
	s.handOver()
	waiters := s.waiters[cmd.id()]
	delete(s.waiters, cmd.id())
	for _, done := range waiters {
		done(result)
	}
	if !s.rf.IsLeader() && len(s.waiters) > 0 {
		s.waiters = map[commandID][]func(Result){} // They ask the new leader.
	}
}

func (s *Server) Snapshot() []byte { return toJSON(s.state) }

func (s *Server) Restore(snapshot []byte) { s.state = decodeState(snapshot) }
