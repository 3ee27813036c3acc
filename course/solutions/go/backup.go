package main

import "time"

const (
	aliveInterval = 200 * time.Millisecond
	// A node that is silent for this long is dead. A partition makes that false: see break.toml.
	deadAfter = 1500 * time.Millisecond
)

// Update goes from the primary to the backups.
type Update struct {
	Seq     int
	Command *Command // the next operation, or nil if Data replaces everything
	Data    KV
}

// heldReply waits until all backups have the update Seq.
type heldReply struct {
	seq  int
	send func()
}

// Replica is a node of stage 3.
type Replica struct {
	node    *Node
	members []string // the nodes that are alive and have all data; the first is the primary
	heard   map[string]time.Time
	kv      KV
	seq     int // the last update in kv

	// Only at the primary.
	leading bool
	acked   map[string]int
	held    []heldReply
}

func startBackup(n *Node, disk *Disk) {
	r := &Replica{
		node: n, members: n.IDs, heard: map[string]time.Time{}, kv: KV{}, acked: map[string]int{},
	}
	for _, id := range n.IDs {
		r.heard[id] = n.Now
	}
	boot := disk.CountBoot()
	n.SetBoot(boot)
	if boot > 1 {
		r.retire() // A restarted node has lost its data, and its role.
	}
	handleClients(n, r.onClient, OpRead, OpWrite, OpCas)
	n.Handle("forward", r.onForward)
	n.Handle("update", r.onUpdate)
	n.Handle("alive", r.onAlive)
	n.Handle("primary", r.onPrimary)
	n.Handle("expelled", func(*Message) { r.retire() })
	n.After(0, r.tick)
}

func (r *Replica) others() []string { return without(r.members, r.node.ID) }

// retire leaves the members for good. The node falls silent, and only forwards requests. It
// guesses the primary until that introduces itself.
func (r *Replica) retire() {
	r.members = without(r.node.IDs, r.node.ID)
	if r.leading {
		r.leading, r.held = false, nil
		r.node.Send("splitbrain", "follower", nil)
	}
}

// tick sends heartbeats, and removes the dead.
func (r *Replica) tick() {
	if !contains(r.members, r.node.ID) {
		return
	}
	for _, id := range r.others() {
		if r.node.Now.Sub(r.heard[id]) > deadAfter {
			r.members = without(r.members, id)
		} else {
			r.node.Send(id, "alive", nil)
		}
	}
	if r.members[0] == r.node.ID && !r.leading {
		r.takeOver()
	}
	for _, id := range r.node.IDs {
		if r.leading && !contains(r.members, id) {
			r.node.Send(id, "primary", nil)
		}
	}
	r.release() // Replies do not wait for a dead backup.
	r.node.After(aliveInterval, r.tick)
}

func (r *Replica) onAlive(m *Message) {
	r.heard[m.Src] = r.node.Now
	if !contains(r.members, m.Src) {
		r.node.Send(m.Src, "expelled", nil)
	}
}

// onPrimary tells a retired node where to forward requests.
func (r *Replica) onPrimary(m *Message) {
	if !contains(r.members, r.node.ID) {
		r.members = []string{m.Src}
	}
}

func (r *Replica) takeOver() {
	r.leading = true
	r.node.Send("splitbrain", "leader", nil)
	// The last updates of the old primary may have reached only one backup.
	r.replicate(Update{Data: r.kv})
}

func (r *Replica) onClient(request *Message, cmd Command) {
	if r.leading {
		r.execute(cmd, func(result Result) { answer(r.node, request, result) })
		return
	}
	// The request is forwarded once. Without a reply, its outcome is unknown.
	r.node.Call(r.members[0], "forward", cmd, func(m *Message) {
		var result Result
		m.Decode(&result)
		answer(r.node, request, result)
	})
}

func (r *Replica) onForward(m *Message) {
	var cmd Command
	m.Decode(&cmd)
	reply := func(result Result) { r.node.Reply(m, "forward_ok", result) }
	if r.leading {
		r.execute(cmd, reply)
	} else {
		reply(Result{Err: ErrWrongLeader})
	}
}

// execute holds back every result, also that of a read, until the backups have all it depends on.
func (r *Replica) execute(cmd Command, reply func(Result)) {
	result := r.kv.Execute(cmd)
	r.replicate(Update{Command: &cmd})
	r.held = append(r.held, heldReply{r.seq, func() { reply(result) }})
	r.release()
}

func (r *Replica) replicate(update Update) {
	r.seq++
	update.Seq = r.seq
	for _, id := range r.others() {
		r.node.Call(id, "update", update, func(m *Message) {
			r.acked[m.Src] = update.Seq
			r.release()
		})
	}
}

// release sends the replies whose updates all living backups have.
func (r *Replica) release() {
	safe := r.seq
	for _, id := range r.others() {
		safe = min(safe, r.acked[id])
	}
	for len(r.held) > 0 && r.held[0].seq <= safe {
		r.held[0].send()
		r.held = r.held[1:]
	}
}

func (r *Replica) onUpdate(m *Message) {
	if !contains(r.members, r.node.ID) || !contains(r.members, m.Src) {
		return
	}
	var update Update
	m.Decode(&update)
	switch {
	case update.Command == nil:
		r.kv = update.Data
	case update.Seq == r.seq+1:
		r.kv.Execute(*update.Command)
	default:
		r.retire() // This node was down before its first start, and has missed updates.
		return
	}
	r.seq = update.Seq
	r.node.Reply(m, "update_ok", nil)
}
