package main

import (
	"bytes"
	"encoding/json"
	"os"
	"syscall"
	"time"
)

// An RPC without a reply is forgotten after this time. Its callback is then never called.
const rpcLifetime = 60 * time.Second

// Header has the fields that every body may have.
type Header struct {
	Type      string `json:"type"`
	MsgID     *int64 `json:"msg_id,omitempty"`
	InReplyTo *int64 `json:"in_reply_to,omitempty"`
}

// Message is one line of stdin or stdout.
type Message struct {
	Src    string          `json:"src"`
	Dest   string          `json:"dest"`
	Body   json.RawMessage `json:"body"`
	Header `json:"-"`
}

// Decode fills v from the body.
func (m *Message) Decode(v any) { fromJSON(m.Body, v) }

type call struct {
	sent     time.Time
	callback func(*Message)
}

// Node is the event loop. Handlers, callbacks and timers run one at a time, so nothing is locked.
type Node struct {
	ID  string
	IDs []string
	Now time.Time // when the loop last woke up; reading the clock is a traced system call

	handlers  map[string]func(*Message)
	calls     map[int64]call
	lastMsgID int64
	timers    []*Timer
}

func NewNode() *Node {
	return &Node{
		Now: time.Now(), handlers: map[string]func(*Message){}, calls: map[int64]call{},
	}
}

// Handle registers the handler for a type of message.
func (n *Node) Handle(kind string, handler func(*Message)) { n.handlers[kind] = handler }

// SetBoot gives each start of the node its own range of msg_ids. So a reply to an earlier
// process never matches a request of this one.
func (n *Node) SetBoot(boot int64) { n.lastMsgID = boot << 32 }

// Send sends a message that needs no reply. Its fields are a struct, a map, or nil.
func (n *Node) Send(dest, kind string, fields any) { n.write(dest, Header{Type: kind}, fields) }

// Reply answers a request.
func (n *Node) Reply(request *Message, kind string, fields any) {
	n.write(request.Src, Header{Type: kind, InReplyTo: request.MsgID}, fields)
}

// Call sends a request. The callback runs at most once, even if the reply is duplicated.
func (n *Node) Call(dest, kind string, args any, callback func(*Message)) {
	n.lastMsgID++
	id := n.lastMsgID
	n.calls[id] = call{n.Now, callback}
	n.write(dest, Header{Type: kind, MsgID: &id}, args)
}

func (n *Node) write(dest string, header Header, fields any) {
	body := toJSON(header)
	if more := toJSON(fields); fields != nil && len(more) > len("{}") {
		body[len(body)-1] = ',' // Join the two objects.
		body = append(body, more[1:]...)
	}
	_, err := os.Stdout.Write(append(toJSON(Message{Src: n.ID, Dest: dest, Body: body}), '\n'))
	check(err)
}

func toJSON(v any) []byte {
	data, err := json.Marshal(v)
	check(err)
	return data
}

func fromJSON(data []byte, v any) { check(json.Unmarshal(data, v)) }

// Timer calls a function once.
type Timer struct {
	due  time.Time
	fire func()
}

// After calls fire after the delay, unless the timer is cancelled.
func (n *Node) After(delay time.Duration, fire func()) *Timer {
	timer := &Timer{n.Now.Add(delay), fire}
	n.timers = append(n.timers, timer)
	return timer
}

// Cancel stops a timer, which may be nil or have fired.
func (n *Node) Cancel(timer *Timer) {
	for i, other := range n.timers {
		if other == timer {
			n.timers = append(n.timers[:i], n.timers[i+1:]...)
			return
		}
	}
}

// Run serves until stdin ends. It calls start at `init`; start must not send anything yet.
func (n *Node) Run(start func(*Node)) {
	n.Handle("init", func(m *Message) {
		var init struct {
			ID  string   `json:"node_id"`
			IDs []string `json:"node_ids"`
		}
		m.Decode(&init)
		n.ID, n.IDs = init.ID, init.IDs
		start(n)
		n.Reply(m, "init_ok", nil)
	})
	n.forgetOldCalls()

	var input []byte
	chunk := make([]byte, 64<<10)
	for {
		readable := waitForInput(n.nextTimer().due.Sub(n.Now))
		n.Now = n.Now.Add(time.Since(n.Now)) // Unlike time.Now, this reads only one clock.
		if readable {
			size, _ := os.Stdin.Read(chunk)
			if size == 0 {
				return
			}
			input = n.dispatchLines(append(input, chunk[:size]...))
		}
		for !n.nextTimer().due.After(n.Now) {
			timer := n.nextTimer()
			n.Cancel(timer)
			timer.fire()
		}
	}
}

// nextTimer returns the timer that is due first. There is always the one of forgetOldCalls.
func (n *Node) nextTimer() *Timer {
	next := n.timers[0]
	for _, timer := range n.timers {
		if timer.due.Before(next.due) {
			next = timer
		}
	}
	return next
}

func (n *Node) forgetOldCalls() {
	for id, c := range n.calls {
		if n.Now.Sub(c.sent) > rpcLifetime {
			delete(n.calls, id)
		}
	}
	n.After(rpcLifetime, n.forgetOldCalls)
}

// waitForInput sleeps until stdin can be read, or the time is over.
func waitForInput(limit time.Duration) bool {
	if limit < 0 {
		limit = 0
	}
	var stdin syscall.FdSet
	stdin.Bits[0] = 1
	timeout := syscall.NsecToTimeval(int64(limit))
	ready, err := syscall.Select(1, &stdin, nil, nil, &timeout)
	if err != syscall.EINTR {
		check(err)
	}
	return ready > 0
}

// dispatchLines handles all complete lines, and returns the rest.
func (n *Node) dispatchLines(input []byte) []byte {
	for {
		line, rest, complete := bytes.Cut(input, []byte("\n"))
		if !complete {
			return input
		}
		input = rest
		m := new(Message)
		fromJSON(line, m)
		m.Decode(&m.Header)
		n.dispatch(m)
	}
}

func (n *Node) dispatch(m *Message) {
	if m.InReplyTo != nil {
		if c, open := n.calls[*m.InReplyTo]; open {
			delete(n.calls, *m.InReplyTo)
			c.callback(m)
		}
	} else if handler := n.handlers[m.Type]; handler != nil {
		handler(m)
	}
}
