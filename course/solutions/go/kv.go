package main

// The operations. The first four are also the types of the clients' requests.
const (
	OpRead    = "read"
	OpWrite   = "write"
	OpCas     = "cas"
	OpMove    = "move"
	OpInstall = "install" // The second group takes over the keys.
	OpNoop    = "noop"
)

// Command is an operation on the store. Client and MsgID identify it, however often it is sent.
type Command struct {
	Op     string
	Client string `json:",omitempty"`
	MsgID  int64  `json:",omitempty"`
	Key    int64  `json:",omitempty"`
	Value  int64  `json:",omitempty"`
	From   int64  `json:",omitempty"`
	To     int64  `json:",omitempty"`
	Data   []byte `json:",omitempty"` // OpInstall: the snapshot of the first group
}

// Err says why a command has failed.
type Err string

const (
	OK             Err = ""
	ErrNoKey       Err = "no such key"
	ErrMismatch    Err = "the key has another value"
	ErrWrongLeader Err = "not the leader"
	ErrWrongGroup  Err = "not the owner"
	ErrSuperseded  Err = "the client has moved on"
)

// Result is the outcome of a command.
type Result struct {
	Err   Err   `json:",omitempty"`
	Value int64 `json:",omitempty"`
}

// handleClients passes the requests of clients to serve.
func handleClients(n *Node, serve func(*Message, Command), ops ...string) {
	for _, op := range ops {
		n.Handle(op, func(m *Message) {
			cmd := Command{Op: m.Type, Client: m.Src, MsgID: *m.MsgID}
			m.Decode(&cmd) // key, value, from and to
			serve(m, cmd)
		})
	}
}

// answer replies to a client.
func answer(n *Node, request *Message, result Result) {
	code := 13 // The outcome is unknown.
	switch result.Err {
	case OK:
		var fields any
		if request.Type == OpRead {
			fields = map[string]any{"value": result.Value}
		}
		n.Reply(request, request.Type+"_ok", fields)
		return
	case ErrNoKey:
		code = 20
	case ErrMismatch:
		code = 22
	}
	n.Reply(request, "error", map[string]any{"code": code, "text": result.Err})
}

// KV maps keys to values.
type KV map[int64]int64

// Execute performs a read, a write or a cas.
func (kv KV) Execute(cmd Command) Result {
	value, exists := kv[cmd.Key]
	switch {
	case cmd.Op == OpWrite:
		kv[cmd.Key] = cmd.Value
	case !exists:
		return Result{Err: ErrNoKey}
	case cmd.Op == OpRead:
		return Result{Value: value}
	case value != cmd.From:
		return Result{Err: ErrMismatch}
	default:
		kv[cmd.Key] = cmd.To
	}
	return Result{}
}

// Session is the last write or cas of a client. A client has one request open at a time.
type Session struct {
	MsgID  int64
	Result Result
}

// Phase says whether a group owns the keys.
type Phase string

const (
	Serving  Phase = "serving"  // the first group, before the move
	Frozen   Phase = "frozen"   // the first group, for ever after
	Waiting  Phase = "waiting"  // the second group, before the move
	Received Phase = "received" // the second group, for ever after
)

// State is the state machine that Raft replicates. A snapshot has all of it.
type State struct {
	Data     KV
	Sessions map[string]Session
	Phase    Phase
}

func NewState(phase Phase) *State {
	return &State{Data: KV{}, Sessions: map[string]Session{}, Phase: phase}
}

func decodeState(snapshot []byte) *State {
	state := NewState("")
	fromJSON(snapshot, state)
	return state
}

// Apply performs a committed command.
func (s *State) Apply(cmd Command) Result {
	switch cmd.Op {
	case OpNoop:
		return Result{}
	case OpMove:
		return s.move()
	case OpInstall:
		return s.install(decodeState(cmd.Data))
	}
	// Ownership is decided here, in the order of the log, and not when a command is proposed.
	if s.Phase == Frozen || s.Phase == Waiting {
		return Result{Err: ErrWrongGroup}
	}
	if cmd.Op == OpRead {
		return s.Data.Execute(cmd) // Repeating a read does no harm.
	}
	// A write or a cas takes effect at most once, however often it is in the log.
	last, known := s.Sessions[cmd.Client]
	if known && cmd.MsgID == last.MsgID {
		return last.Result
	}
	if known && cmd.MsgID < last.MsgID {
		return Result{Err: ErrSuperseded}
	}
	result := s.Data.Execute(cmd)
	s.Sessions[cmd.Client] = Session{cmd.MsgID, result}
	return result
}

// move freezes the first group. It succeeds only in the second, once that has the keys.
func (s *State) move() Result {
	if s.Phase == Serving {
		s.Phase = Frozen
	}
	if s.Phase != Received {
		return Result{Err: ErrWrongGroup}
	}
	return Result{}
}

// install takes over the state of the frozen first group.
func (s *State) install(old *State) Result {
	// Only the first copy counts: a later one would undo new writes.
	if s.Phase == Waiting {
		s.Data = old.Data
		s.Sessions = old.Sessions // A retry must not repeat what the first group has applied.
		s.Phase = Received
	}
	return Result{}
}
